"""Metrics, alerts and runbooks, with installations that share a Prometheus and the names of their pods.

The rules keep their real delays, so these scenarios mostly wait.
"""

import contextlib
import subprocess
import time
import uuid

from .. import guide, kube, machines, monitoring, s3
from ..installation import Installation
from ..load import Load
from ..prometheus import Prometheus
from ..scenario import scenario
from ..waiting import require, run, say, wait_for
from . import steps

MONITORED = [
    "monitoring.podMonitor.enabled=true",
    "monitoring.rules.enabled=true",
    "monitoring.dashboards.enabled=true",
]

# Several installations share three machines.
SMALL = [f"{part}resources.requests.cpu=50m" for part in ("", "backup.", "restore.", "connectors.")]

CONNECTORS = [
    "connectors.enabled=true",
    "connectors.replicaCount=1",
    f"connectors.s3Buckets={{{s3.BUCKET}}}",
    "connectors.envSecret=s3",
]
# The files must outlive the worker's pod, because a connector stops if they disappear.
CONNECTOR = f"""name = "orders"
[source]
from = "start"
[target]
kind = "files"
path = "s3://{s3.BUCKET}/orders"
format = "ndjson"
cut_seconds = 5
"""


@scenario()
def side_by_side():
    """Every rule and panel works for two installations, and a rolling restart fires no alert."""
    prometheus = Prometheus()
    main = _prepare("annals")
    _secret(main, "scrape", username="prometheus", password=uuid.uuid4().hex)
    account = [
        "auth.users[0].login=prometheus",
        "auth.users[0].groups={$monitoring}",
        "auth.users[0].existingSecret=scrape",
    ]
    archive = [f"archive.location=s3://{s3.BUCKET}/{uuid.uuid4().hex[:8]}", "archive.existingSecret=s3"]
    scrape = "monitoring.podMonitor.basicAuthSecret=scrape"
    main.helm(*MONITORED, *SMALL, *CONNECTORS, *_backups(), *archive, *account, scrape)
    other = _prepare("other")
    other.helm(*MONITORED, *SMALL, "replicaCount=1", "tls.mode=disabled")
    main.wait_until_healthy()
    clusters = {main.cluster_label: ["annals-0", "annals-1", "annals-2"], other.cluster_label: ["annals-0"]}

    # A backup of one cluster does not count for the other.
    monitoring.expect_alert(prometheus, main.cluster_label, "no-backup")
    _back_up(main)
    missing = 'ALERTS{alertname="AnnalsBackupMissing"}'

    def clusters_without_backup():
        return [series["metric"]["cluster"] for series in prometheus.query(missing)]

    wait_for("only the other cluster to lack a backup", lambda: clusters_without_backup() == [other.cluster_label])

    with _busy(main):
        monitoring.check_queries(prometheus, clusters, busy=[main.cluster_label])
        require(prometheus.query('annals_group_consumers{group="mailer"}'), "Prometheus does not see a group's name")
    main.annals("group", "delete", "$all", "mailer", "--yes")

    # The pods return with the same names and new addresses.
    load = Load().start(main.access("admin"))
    began = time.time()
    main.kubectl("rollout", "restart", "statefulset/annals", "deployment/annals-connector")
    main.wait_until_healthy()
    for cluster in clusters:
        monitoring.expect_quiet(prometheus, cluster, began)
    load.finish(main.access("admin"))
    monitoring.check_queries(prometheus, clusters)
    require(clusters_without_backup() == [other.cluster_label], "the restart has changed which cluster has a backup")


@scenario()
def missing_pods():
    """Pods that disappear fire their alerts, and a cluster that is stopped on purpose fires none."""
    prometheus = Prometheus()
    main = _prepare("annals")
    main.helm(*MONITORED, *SMALL, *CONNECTORS, *_backups(), "monitoring.rules.backupMaxAgeSeconds=30")
    pending = _prepare("pending")
    deleted = _prepare("deleted")
    stopped = _prepare("stopped")
    removed = _prepare("removed")
    for single in (pending, deleted, stopped, removed):
        single.helm(*MONITORED, *SMALL, "replicaCount=1", "tls.mode=disabled")
    main.wait_until_healthy()
    _back_up(main)
    clusters = {single.cluster_label: ["annals-0"] for single in (pending, deleted, stopped, removed)}
    monitoring.check_queries(prometheus, {**clusters, main.cluster_label: ["annals-0", "annals-1", "annals-2"]})

    say("stopping two clusters on purpose, and deleting pods that cannot be scheduled again")
    began = time.time()
    stopped.helm("stopped=true")
    run("helm", "uninstall", "annals", "--namespace", removed.namespace)
    deleted.kubectl("delete", "statefulset", "annals")
    _set_schedulable(False)
    machines.kill_and_delete([*pending.pods(), main.pod("annals-2"), *main.pods("connector")])
    # With one voter missing, the hook of this pod must wait.
    kube.delete("pods", "annals-1", main.namespace)

    monitoring.expect_alert(prometheus, pending.cluster_label, "all-pending")
    monitoring.expect_alert(prometheus, deleted.cluster_label, "no-pods")
    for outage in ("connector-down", "pod-missing", "backup-fails", "restart-blocked"):
        monitoring.expect_alert(prometheus, main.cluster_label, outage)
    critical = monitoring.active(prometheus, main.cluster_label) & {"AnnalsDown", "AnnalsQuorumLost", "AnnalsNoLeader"}
    require(not critical, f"a cluster that has its quorum has critical alerts: {critical}")

    say("releasing the blocked restart, as its runbook describes")
    main.annals("node", "drain", "--local", "--force", pod="annals-1")
    monitoring.expect_alert(prometheus, main.cluster_label, "no-quorum")
    for single in (stopped, removed):
        monitoring.expect_quiet(prometheus, single.cluster_label, began, stopped=True)

    # The alerts end with the outages.
    _set_schedulable(True)
    main.wait_until_healthy()
    outages = {name for names in monitoring.ALERTS.values() for either in names for name in either.split("|")}
    outages.remove("AnnalsBackupOverdue")
    for cluster in (main.cluster_label, pending.cluster_label):
        wait_for(
            f"the alerts of {cluster} to end",
            lambda cluster=cluster: not monitoring.active(prometheus, cluster) & outages,
        )


@scenario()
def no_quorum():
    """Two of three machines lose power."""
    installation = steps.install_with_monitoring()
    with installation.under_load(failures_allowed=True):
        down = [machines.of_pod(installation.pod(name)) for name in ("annals-0", "annals-1")]
        for machine in down:
            machine.power_off()
        monitoring.expect_alert(Prometheus(), installation.cluster_label, "no-quorum")

        for machine in down:
            machine.power_on()
        installation.wait_until_healthy()


@scenario(machines=4)
def missing_backups():
    """First there is no backup at all, and later the scheduled ones fail."""
    installation = steps.install_with_monitoring()
    monitoring.expect_alert(Prometheus(), installation.cluster_label, "no-backup")

    steps.write_s3_keys()
    guide.run("backup")
    missing = 'ALERTS{alertname="AnnalsBackupMissing"}'
    wait_for("the backup to end the alert", lambda: not Prometheus().query(missing), interval=5)

    kube.patch("secrets", "annals-s3", {"stringData": {"AWS_SECRET_ACCESS_KEY": "revoked"}}, "annals")
    installation.helm("backup.schedule=* * * * *", "monitoring.rules.backupMaxAgeSeconds=120")
    monitoring.expect_alert(Prometheus(), installation.cluster_label, "backup-fails")

    # The alert would also fire if no job had run. Its runbook looks for the cause in the logs of the jobs.
    log = installation.kubectl("logs", "--selector=app.kubernetes.io/component=backup", "--tail=20")
    require("403 Forbidden" in log, f"the logs of the backups do not say that the keys were rejected:\n{log}")


@scenario()
def runbooks():
    """The commands of the runbooks work without a password, on a secured cluster and on a restored one."""
    main = _prepare("annals")
    backups = _backups()
    main.helm(*SMALL, *CONNECTORS, *backups)
    main.wait_until_healthy()
    _add_connector(main)
    monitoring.check_runbooks(main, connector="orders")
    _back_up(main)
    main.helm("stopped=true")

    # The copy has another CA and other passwords than the cluster that the backup came from.
    copy = _prepare("copy")
    copy.helm(*SMALL, *CONNECTORS, *backups, "restore.enabled=true", "bootstrap=false", wait=False)
    copy.kubectl("wait", "--for=condition=complete", "--timeout=5m", "job/annals-restore")
    copy.helm("restore.enabled=false")
    copy.wait_until_healthy()
    require("orders" in copy.annals("connector", "ls"), "the copy was not restored from the backup")
    monitoring.check_runbooks(copy, connector="orders")


def _prepare(namespace):
    """Creates a namespace that has the keys of the object store."""
    kube.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    installation = Installation(namespace)
    _secret(installation, "s3", **s3.ENVIRONMENT)
    return installation


def _secret(installation, name, **keys):
    kube.create("secrets", {"metadata": {"name": name}, "stringData": keys}, installation.namespace)


def _backups():
    """The values for backups to a new location. None is scheduled during a scenario."""
    destination = f"s3://{s3.BUCKET}/{uuid.uuid4().hex[:8]}"
    schedule = "backup.schedule=0 0 29 2 *"
    return ["backup.enabled=true", "backup.existingSecret=s3", f"backup.destination={destination}", schedule]


def _back_up(installation):
    installation.kubectl("create", "job", "backup", "--from=cronjob/annals-backup")
    installation.kubectl("wait", "--for=condition=complete", "--timeout=5m", "job/backup")


def _add_connector(installation):
    installation.annals("stream", "meta", "set", "$all", '{"$acl": {"$r": "$connectors"}}')
    apply = ["annals", "connector", "apply", "--no-check", "/dev/stdin"]
    installation.kubectl("exec", "-i", "annals-0", "--", *apply, stdin=CONNECTOR)


@contextlib.contextmanager
def _busy(installation):
    """Uses everything that has a panel, at a light load."""
    monitoring.runbooks.create_projection(monitoring.in_pod(installation))
    installation.annals("group", "create", "$all", "mailer")
    installation.annals("log", "scavenge", "start")
    _add_connector(installation)

    # These end with their pod at the latest.
    bench = "cluster bench mixed --appenders 2 --append-rate 20 --readers 1 --read-rate 5 --subscriptions 1 --warm-up 0 --seconds 240"
    in_pod = ["kubectl", "--namespace", installation.namespace, "exec", "annals-0", "--", "annals"]
    commands = [bench.split(), ["group", "consume", "$all", "mailer"]]
    processes = [subprocess.Popen([*in_pod, *command], stdout=subprocess.DEVNULL) for command in commands]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def _set_schedulable(is_schedulable):
    for node in kube.items("nodes"):
        kube.patch("nodes", node["metadata"]["name"], {"spec": {"unschedulable": not is_schedulable}})
