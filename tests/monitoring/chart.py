"""Tests the rules and dashboards as the Helm chart renders them.

    chart.py CHART ROOT

The main property is isolation: the rules of a release read and write only series of its own
cluster, so that releases which share a Prometheus neither duplicate nor disturb each other.
"""

import json
import pathlib
import subprocess
import sys
import tempfile
import unittest

import sources
import witnesses
import yaml
from witnesses import expect

CHART, ROOT = sys.argv[1:]
ENABLED = [f"monitoring.{part}.enabled=true" for part in ("podMonitor", "rules", "dashboards")]
OWN = "one/annals"


def helm(*values, namespace="one"):
    command = ["helm", "template", "annals", CHART, "--namespace", namespace, "--set", ",".join([*ENABLED, *values])]
    return subprocess.run(command, capture_output=True, text=True)


def render(kind, *values, **options):
    """The objects of one kind, by name."""
    done = helm(*values, **options)
    assert done.returncode == 0, done.stderr
    objects = filter(None, yaml.safe_load_all(done.stdout))
    return {item["metadata"]["name"]: item for item in objects if item["kind"] == kind}


def rules_of(objects):
    return [rule for item in objects.values() for group in item["spec"]["groups"] for rule in group["rules"]]


def replay(cases, *values):
    with tempfile.TemporaryDirectory(prefix="annals-rules.") as directory:
        for name, item in render("PrometheusRule", *values).items():
            pathlib.Path(directory, f"{name}.yml").write_text(yaml.safe_dump(item["spec"]))
        return witnesses.replay(cases, directory)


def handwritten(file, series, expectations):
    """A case with constant series, which uses the rule files of a handwritten test."""
    witness = next(witness for witness in witnesses.read(ROOT) if witness.file.name == file)
    inputs = [{"series": name, "values": f"{value}x30"} for name, value in series.items()]
    return witness, witness.case(inputs, expectations)


def firing(alert):
    return f'ALERTS{{alertname="{alert}",alertstate="firing",cluster="{OWN}",namespace="one"}}'


class Rules(unittest.TestCase):
    def test_every_rule_is_deployed_and_selects_only_its_cluster(self):
        rules = rules_of(render("PrometheusRule", "connectors.enabled=true"))
        names = [rule.get("alert") or rule["record"] for rule in rules]
        self.assertCountEqual(names, [rule.name for rule in sources.rules(ROOT)])
        for rule in rules:
            self.assertEqual(sources.unscoped(rule["expr"], f'cluster="{OWN}"'), [], rule)

    def test_every_alert_fires_for_its_own_cluster_and_ignores_another(self):
        cases = []
        for witness in witnesses.read(ROOT):
            foreign = (
                f'count_over_time({{__name__="ALERTS",cluster!="{OWN}"}}[1d]) or {{__name__=~".+:.+",cluster!="{OWN}"}}'
            )
            expectations = [expect(witness.result(OWN), witness.time, True), expect(foreign, witness.time, False)]
            cases.append((witness, witness.case(witness.input(OWN) + witness.input("two/annals"), expectations)))
        self.assertTrue(replay(cases, "connectors.enabled=true"))

    def test_pods_that_never_started_are_reported(self):
        node = f'cluster="{OWN}",job="annals",instance='
        neighbour = {'up{cluster="two/annals",job="annals",instance="annals-0"}': 1}
        three = {f'up{{{node}"annals-{index}"}}': 1 for index in range(3)}
        three[f'annals_raft_voters{{{node}"annals-0"}}'] = 3
        three[f'annals_raft_learners{{{node}"annals-0"}}'] = 0
        cases = [
            handwritten("cluster.test.yml", neighbour, [expect(firing("AnnalsDown"), 300, True)]),
            handwritten("cluster.test.yml", three, [expect(firing("AnnalsMemberMissing"), 720, True)]),
            handwritten("connectors.test.yml", three, [expect(firing("AnnalsConnectorWorkerDown"), 300, True)]),
        ]
        self.assertTrue(replay(cases, "readReplicas.count=1", "connectors.enabled=true"))

    def test_the_age_of_backups_follows_the_values(self):
        def limit(*values):
            rules = rules_of(render("PrometheusRule", "backup.enabled=true", "backup.destination=s3://a/b", *values))
            [rule] = [rule for rule in rules if rule.get("record") == "cluster:annals_backup_age_seconds:limit"]
            return int(rule["expr"].split("* ")[-1])

        self.assertEqual(limit(), 8 * 86400)
        self.assertEqual(limit("monitoring.rules.backupMaxAgeSeconds=60"), 60)

    def test_what_is_not_meant_to_run_has_no_rules(self):
        self.assertEqual(render("PrometheusRule", "stopped=true"), {})
        self.assertNotIn("annals-connectors", render("PrometheusRule"))

    def test_alerts_can_be_disabled_and_labelled(self):
        values = ["monitoring.rules.disabledAlerts={AnnalsBackupMissing}", "monitoring.rules.alertLabels.team=orders"]
        alerts = {rule["alert"]: rule for rule in rules_of(render("PrometheusRule", *values)) if "alert" in rule}
        self.assertNotIn("AnnalsBackupMissing", alerts)
        self.assertEqual(alerts["AnnalsDown"]["labels"], {"severity": "critical", "namespace": "one", "team": "orders"})

    def test_values_that_cannot_work_are_rejected(self):
        for values in (
            ["monitoring.rules.disabledAlerts={AnnalsMisspelt}"],
            ["monitoring.podMonitor.enabled=false"],
            ["monitoring.podMonitor.basicAuthSecret=scrape", "tls.mode=disabled"],
            ["monitoring.rules.alertLabels.cluster=other"],
        ):
            self.assertNotEqual(helm(*values).returncode, 0, values)


class Dashboards(unittest.TestCase):
    def test_two_releases_share_no_file_uid_or_title(self):
        files = []
        for namespace in ("one", "two"):
            for item in render("ConfigMap", namespace=namespace).values():
                if item["metadata"]["labels"].get("grafana_dashboard") == "1":
                    files += [(name, json.loads(text)) for name, text in item["data"].items()]

        count = 2 * len(list(pathlib.Path(ROOT, "deploy/monitoring/dashboards").glob("*.json")))
        self.assertEqual(len({name for name, _ in files}), count)
        self.assertEqual(len({dashboard["uid"] for _, dashboard in files}), count)
        self.assertEqual(len({dashboard["title"] for _, dashboard in files}), count)
        # Grafana's limit.
        self.assertLessEqual(max(len(dashboard["uid"]) for _, dashboard in files), 40)


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
