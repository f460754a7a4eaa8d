"""Tests every rule with series that end, and with series that overlap.

    endings.py ROOT

Each witness is replayed in two clusters. In one, all series end while the rule has a result, as
they do when pods are deleted. In the other, every series exists twice under the same `instance`,
as it can just after a pod was replaced. A rule that no witness covers is an error.
"""

import pathlib
import sys

import sources
import witnesses
from witnesses import expect, seconds

# These must still have a result after their series have ended, because that is what they report.
# All other rules must not, except as listed in ENDS_WITHIN.
CONTINUES = {
    "AnnalsDown",
    "AnnalsCorruptionDetected",
    "AnnalsConnectorWorkerDown",
    "AnnalsConnectorNotRunning",
    "cluster:annals_connector_workers:expected",
}

# Rules that look at a period of time, and how long they may outlast their series.
ENDS_WITHIN = {
    "AnnalsAppendErrorBudget": "30m",
    "AnnalsAppendSlow": "5m",
    "AnnalsArchiveUnreadable": "3m",
    "AnnalsCatchUpFailing": "30m",
    "AnnalsConnectionsRefused": "5m",
    "AnnalsConnectorNotRunning": "1h",
    "AnnalsCorruptionDetected": "15m",
    "AnnalsFsyncSlow": "5m",
    "AnnalsGrpcErrors": "5m",
    "AnnalsOutdatedDisk": "15m",
    "AnnalsProjectionEngineKilled": "15m",
    "AnnalsRestarting": "15m",
    "AnnalsSubscribersStalled": "15m",
    "AnnalsWriteStall": "5m",
    "cluster:annals_append_duration_seconds:p99_5m": "5m",
    "cluster:annals_append_errors:ratio_rate5m": "5m",
    "cluster:annals_append_errors:ratio_rate30m": "30m",
    "cluster:annals_append_errors:ratio_rate1h": "1h",
    "cluster:annals_append_errors:ratio_rate6h": "6h",
    "cluster:annals_events_appended:rate5m": "5m",
    "cluster:annals_grpc_errors:ratio_rate5m": "5m",
    "instance:annals_log_fsync_duration_seconds:p99_5m": "5m",
}


def checks(witness, name, result):
    """What must hold for one rule. `result` returns its selector for a cluster."""
    step = max(witness.interval, seconds(witness.settings["evaluation_interval"]))
    ended = witness.time + 2 * step
    found = [expect(result("ending"), witness.time, True), expect(result("overlapping"), witness.time, True)]
    if name in CONTINUES:
        found.append(expect(result("ending"), ended, True))
    if name in ENDS_WITHIN or name not in CONTINUES:
        found.append(expect(result("ending"), ended + seconds(ENDS_WITHIN.get(name, "0s")), False))
    return found


def main(root):
    rules = {(rule.name, rule.keys.get("severity")): rule for rule in sources.rules(root)}
    covered = set()
    cases = []
    for witness in witnesses.read(root):
        key = (witness.rule, witness.severity)
        expectations = checks(witness, witness.rule, witness.result)
        covered.add(key)

        # A recording rule is tested along with the first alert that uses it.
        for name in sorted(sources.metrics(rules[key].expr)):
            if (name, None) in rules and (name, None) not in covered:
                expectations += checks(witness, name, lambda cluster, name=name: f'{name}{{cluster="{cluster}"}}')
                covered.add((name, None))

        series = witness.input("ending", suffix=" stale")
        series += witness.input("overlapping", ',machine="old"')
        series += witness.input("overlapping", ',machine="new"')
        cases.append((witness, witness.case(series, expectations)))

    problems = [f"no test has series of {name} ({severity}) that end" for name, severity in rules.keys() - covered]
    unknown = (CONTINUES | ENDS_WITHIN.keys()) - {name for name, _ in rules}
    problems += [f"{name} is listed in endings.py, but is not a rule" for name in unknown]
    if not witnesses.replay(cases, pathlib.Path(root, "deploy/monitoring/rules")):
        problems.append("a rule fails with series that end or overlap")

    for problem in sorted(problems):
        print(problem, file=sys.stderr)
    print(f"{len(covered)} rules in {len(cases)} cases")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
