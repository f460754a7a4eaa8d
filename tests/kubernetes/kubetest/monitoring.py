"""What scenarios expect of the rules, the dashboards and the runbooks.

The rules run unchanged, with their real `for` durations. A cluster is named by its label `cluster`.
"""

import math
import subprocess
import sys
import time
import uuid

from .layout import REPOSITORY
from .waiting import Failure, require, say, succeeds, wait_for

sys.path.append(str(REPOSITORY / "tests/monitoring"))
import runbooks
import sources

# The alerts that each outage must cause. Of those separated by "|", one is enough.
ALERTS = {
    "no-pods": ["AnnalsDown"],
    "all-pending": ["AnnalsDown"],
    "machine-down": ["AnnalsQuorumAtRisk", "AnnalsMemberDown|AnnalsMemberMissing"],
    "pod-missing": ["AnnalsQuorumAtRisk", "AnnalsMemberMissing"],
    "no-quorum": ["AnnalsQuorumLost", "AnnalsNoLeader"],
    "restart-blocked": ["AnnalsRestartBlocked"],
    "no-backup": ["AnnalsBackupMissing"],
    "backup-fails": ["AnnalsBackupOverdue"],  # needs a small monitoring.rules.backupMaxAgeSeconds
    "connector-down": ["AnnalsConnectorWorkerDown"],
}

# An alert with a longer `for` is not awaited. It must instead have been pending for PENDING_SECONDS.
FOR_SECONDS_MAX = 300
PENDING_SECONDS = 45

# Alerts that judge the test's host, which may be small and busy, or a cluster that needs no backup.
UNRELATED = {"AnnalsDiskFilling", "AnnalsFsyncSlow", "AnnalsAppendSlow", "AnnalsWriteStall", "AnnalsBackupMissing"}

# Panels that have no data in a healthy cluster under load.
EMPTY = {
    "Annals / Raft & storage: Block cache hit ratio": "everything that is read is still in memory",
    "Annals / Connectors: Retries": "the series appears with the first failure",
}

# --- queries ---


def check_queries(prometheus, clusters, busy=()):
    """Runs every rule and panel query. `clusters` maps each cluster to the names of its nodes' pods.

    The clusters in `busy` use every feature, so all their panels and recording rules must have data.
    """
    for cluster, pods in clusters.items():
        _check_nodes(prometheus, cluster, pods)
        _check_rules(prometheus, cluster)
        _check_panels(prometheus, cluster, cluster in busy)

    strays = prometheus.query('group by (__name__) ({__name__=~"ALERTS|annals_.+|.+:annals_.+",cluster=""})')
    require(not strays, f"series without a cluster: {strays}")
    say(f"all rules and panel queries work for {', '.join(clusters)}")


def _check_nodes(prometheus, cluster, pods):
    """Each pod is one node, however often it has been replaced, and the cluster has no others."""
    targets = f'up{{cluster="{cluster}",job="annals"}}'

    def instances(expression):
        return sorted(series["metric"]["instance"] for series in prometheus.query(expression))

    wait_for(f"Prometheus to scrape {pods} of {cluster}", lambda: instances(f"{targets} == 1") == sorted(pods))
    history = instances(f"last_over_time({targets}[1d])")
    require(len(history) == len(set(history)), f"a pod of {cluster} has had several identities: {history}")
    require(all(name.startswith(cluster.split("/")[1]) for name in history), f"not the names of pods: {history}")

    # If clusters were mixed, this would count the voters of both.
    voters = [pod for pod in pods if "-replica-" not in pod]
    counted = f'cluster:annals_voters_up:count{{cluster="{cluster}"}}'
    wait_for(f"{counted} to be {len(voters)}", lambda: _values(prometheus, counted) == [len(voters)])


def _check_rules(prometheus, cluster):
    def evaluated():
        rules = _rules(prometheus, cluster)
        return rules if all(rule["health"] != "unknown" for rule in rules) else []

    rules = wait_for(f"the rules of {cluster} to be evaluated", evaluated)
    errors = {rule["name"]: rule.get("lastError") for rule in rules if rule["health"] != "ok"}
    require(not errors, f"rules of {cluster} fail: {errors}")

    # A rule is loaded once, and alerts only about its own cluster.
    keys = [(rule["name"], rule.get("labels", {}).get("severity")) for rule in rules]
    require(len(keys) == len(set(keys)), f"rules of {cluster} are loaded twice: {keys}")
    foreign = [alert for rule in rules for alert in rule.get("alerts", []) if alert["labels"]["cluster"] != cluster]
    require(not foreign, f"rules of {cluster} alert about another cluster: {foreign}")


def _check_panels(prometheus, cluster, needs_data):
    queries = sources.queries(REPOSITORY)
    require(EMPTY.keys() <= {query.where for query in queries}, "EMPTY lists a panel that does not exist")
    records = [rule.name for rule in sources.rules(REPOSITORY) if rule.kind == "record"]
    waiting = [(query.where, query.expr) for query in queries]
    waiting += [(name, f'{name}{{cluster="$cluster"}}') for name in records]

    def has_data(where, expression):
        for variable, value in (("$cluster", cluster), ("$node", ".*"), ("$__rate_interval", "1m")):
            expression = expression.replace(variable, value)
        # Prometheus rejects a query with a many-to-many match, which raises a Failure.
        return bool(_values(prometheus, expression)) or not needs_data or where in EMPTY

    deadline = time.monotonic() + 180
    while waiting := [query for query in waiting if not has_data(*query)]:
        require(time.monotonic() < deadline, f"no data for {cluster}:\n" + "\n".join(map(": ".join, waiting)))
        time.sleep(5)


def _values(prometheus, expression):
    values = [float(series["value"][1]) for series in prometheus.query(expression)]
    return [value for value in values if not math.isnan(value)]


def _rules(prometheus, cluster):
    rules = [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
    return [rule for rule in rules if f'"{cluster}"' in rule["query"]]


# --- alerts ---


def expect_alert(prometheus, cluster, outage):
    """Waits for the alerts of an outage, which is a key of ALERTS."""
    for names in ALERTS[outage]:
        alert = wait_for(
            f"{names} for {cluster}",
            lambda names=names: _reported(prometheus, cluster, names.split("|")),
            FOR_SECONDS_MAX + 180,
            interval=5,
        )
        say(f"{outage}: {alert['labels']['alertname']} is {alert['state']} for {cluster}")


def _reported(prometheus, cluster, names):
    for rule in _rules(prometheus, cluster):
        for alert in rule.get("alerts", []) if rule["name"] in names else []:
            earlier = prometheus.query(
                f'ALERTS{{alertname="{rule["name"]}",cluster="{cluster}"}} offset {PENDING_SECONDS}s'
            )
            if alert["state"] == "firing" or (rule["duration"] > FOR_SECONDS_MAX and earlier):
                return alert
    return None


def expect_quiet(prometheus, cluster, since, *, stopped=False):
    """Requires that no alert has started to fire since a Unix time, and that none is about to."""
    require(stopped or _rules(prometheus, cluster), f"{cluster} has no rules, so nothing could fire")

    # Earlier outages may still be reported, and earlier restarts add up with later ones.
    ignored = UNRELATED | _names(prometheus.query(f'ALERTS{{cluster="{cluster}",alertstate="firing"}}', at=since))
    if prometheus.query(
        f'sum by (instance) (changes(annals_start_timestamp_seconds{{cluster="{cluster}"}}[15m])) > 1', at=since
    ):
        ignored.add("AnnalsRestarting")

    def fired():
        period = math.ceil(time.time() - since)
        return (
            _names(prometheus.query(f'count_over_time(ALERTS{{cluster="{cluster}",alertstate="firing"}}[{period}s])'))
            - ignored
        )

    # Let the latest state be scraped and evaluated. Then a pending alert must end without firing.
    time.sleep(45)
    wait_for(
        f"the pending alerts of {cluster} to end",
        lambda: fired() or not active(prometheus, cluster) - ignored,
        960,
        interval=5,
    )
    require(not fired(), f"alerts fired for {cluster}: {sorted(fired())}")
    say(f"no alert has fired for {cluster}")


def active(prometheus, cluster):
    """The names of the alerts that are pending or firing, except the unrelated ones."""
    labels = [alert["labels"] for alert in prometheus.alerts()]
    return {alert["alertname"] for alert in labels if alert.get("cluster") == cluster} - UNRELATED


def _names(result):
    return {series["metric"]["alertname"] for series in result}


# --- runbooks ---


def in_pod(installation):
    """Returns a function that runs `annals` in the first pod, in the form that the runbooks prescribe."""

    def annals(arguments, stdin):
        flags = ["-i"] if stdin else []
        return _kubectl(
            ["-n", installation.namespace, "exec", *flags, f"{installation.name}-0", "--", "annals", *arguments], stdin
        )

    return annals


def _kubectl(arguments, stdin):
    return subprocess.run(["kubectl", *arguments], input=stdin, capture_output=True, text=True, timeout=300)


def check_runbooks(installation, connector=None):
    """Runs the commands of all runbooks. The installation needs three voters and `backup.enabled`."""
    placeholders = {
        "NAMESPACE": installation.namespace,
        "FULLNAME": installation.name,
        "POD": f"{installation.name}-0",
        "NODE": f"{installation.name}-1",
        "JOB": f"runbook-{uuid.uuid4().hex[:6]}",
    }
    if connector:
        placeholders["CONNECTOR"] = connector

    # `annals doctor` looks up each member by name. For 30 s, the DNS cache remembers that a new pod did not exist.
    wait_for("doctor to reach all members", lambda: succeeds(lambda: installation.annals("doctor")), 60, interval=5)

    def kubectl(arguments, stdin):
        done = _kubectl(arguments, stdin)
        # A later command reads the logs of all backups, which fails while a container is being created.
        if done.returncode == 0 and placeholders["JOB"] in arguments and "create" in arguments:
            installation.kubectl("wait", "--for=condition=complete", "--timeout=5m", f"job/{placeholders['JOB']}")
        return done

    try:
        count = runbooks.run(REPOSITORY, in_pod(installation), kubectl, placeholders)
    except runbooks.Broken as broken:
        raise Failure(f"commands of the runbooks fail in {installation.namespace}:\n{broken}") from None
    say(f"{count} commands of the runbooks work in {installation.namespace}")
