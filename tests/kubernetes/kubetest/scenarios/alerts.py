"""Monitoring. The rules keep their real delays, so these scenarios mostly wait."""

import time

from .. import guide, kube, machines, monitoring
from ..installation import Installation
from ..prometheus import Prometheus
from ..scenario import scenario
from ..waiting import wait_for
from . import steps


@scenario(machines=5)
def side_by_side():
    """Two installations: every query of a rule or panel works, and an outage is attributed to the right one."""
    first = steps.install_with_monitoring()
    second = Installation("shop", "orders-annals")
    second.helm("resources.requests.cpu=100m", *steps.MONITORING)
    second.wait_until_healthy()
    steps.wait_until_scraped(second)

    # A restart changes the pods' addresses, which must not change their identity in Prometheus.
    with first.under_load(), second.under_load("admin"):
        with steps.all_pods_replaced(first):
            guide.run("restart")
        steps.wait_until_scraped(first)
        pods = {each.cluster_label: [pod["metadata"]["name"] for pod in each.pods()] for each in (first, second)}
        monitoring.check_queries(Prometheus(), pods)

    outage_started = time.time()
    second.kubectl("delete", "statefulset", second.name)
    second.wait_until_stopped()
    monitoring.expect_alert(Prometheus(), second.cluster_label, "no-pods")
    monitoring.expect_quiet(Prometheus(), first.cluster_label, outage_started)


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


@scenario()
def all_pending():
    """No pod can be scheduled, so Prometheus has no target."""
    installation = steps.install_with_monitoring()
    steps.cordon_all()
    machines.kill_and_delete(installation.pods())
    wait_for("three pending pods", lambda: [pod["status"]["phase"] for pod in installation.pods()] == ["Pending"] * 3)
    monitoring.expect_alert(Prometheus(), installation.cluster_label, "all-pending")


@scenario(machines=4)
def missing_backups():
    """First there is no backup at all, and later the scheduled ones fail."""
    installation = steps.install_with_monitoring()
    monitoring.expect_alert(Prometheus(), installation.cluster_label, "no-backup")

    steps.write_s3_keys()
    guide.run("backup")
    kube.patch("secrets", "annals-s3", {"stringData": {"AWS_SECRET_ACCESS_KEY": "revoked"}}, "annals")
    installation.helm("backup.incrementalSchedule=* * * * *", "monitoring.rules.backupMaxAgeSeconds=120")
    monitoring.expect_alert(Prometheus(), installation.cluster_label, "backup-fails")
