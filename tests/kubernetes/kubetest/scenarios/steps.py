"""Steps that several scenarios share."""

import contextlib
import time
from datetime import datetime

from .. import guide, kube, machines, monitoring, s3
from ..installation import Installation, is_ready
from ..prometheus import Prometheus
from ..waiting import require, say, wait_for

MONITORING = ["monitoring.podMonitor.enabled=true", "monitoring.rules.enabled=true"]

# Waiting for the DNS cache takes 20 to 30 s. Anything below this limit may be due to a busy host.
DNS_CACHE_SUSPECTED_SECONDS = 15

# A stop that takes longer than this has probably waited for a timeout.
DRAIN_TIMEOUT_SUSPECTED_SECONDS = 60


def install():
    """The guide's installation: three voters with TLS, and the account `shop`."""
    output = guide.run("install")
    require("OrderPlaced" in output, f"the event was not read back:\n{output}")
    installation = Installation()
    installation.wait_until_healthy()
    return installation


def install_with_monitoring():
    installation = install()
    with no_pod_restarts(installation):
        guide.run("harden")
        installation.helm(*MONITORING)
    wait_until_scraped(installation)
    return installation


def wait_until_scraped(installation, nodes=3):
    query = f'up{{cluster="{installation.cluster_label}", job="annals"}} == 1'
    wait_for(f"Prometheus to scrape {nodes} nodes", lambda: len(Prometheus().query(query)) == nodes, interval=2)


def wait_until_no_alert_fires(installation):
    """An earlier outage may still be reported. Without this, its alert could be taken for that of the next."""

    def is_quiet():
        return not monitoring.active(Prometheus(), installation.cluster_label)

    wait_for("earlier alerts to end", is_quiet, 1800, interval=5)


def stop(installation):
    """Stops the whole cluster, which must be quick and must not fail a hook."""
    with no_failed_hooks(installation):
        started = time.monotonic()
        guide.run("stop")
        measure("stopping the cluster", time.monotonic() - started, target=15, limit=DRAIN_TIMEOUT_SUSPECTED_SECONDS)
    require(not installation.pods(), "pods are left after the stop")


def write_s3_keys():
    lines = [f"{name}={value}\n" for name, value in s3.ENVIRONMENT.items()]
    (guide.directory() / "s3.env").write_text("".join(lines))


def power_off_and_wait(installation, pod_name):
    """Cuts the power of a pod's machine, and waits until Kubernetes has noticed. Returns the machine."""
    machine = machines.of_pod(installation.pod(pod_name))
    say(f"{machine.name}, with {pod_name}, loses power")
    machine.power_off()
    wait_for(f"{pod_name} to be marked as not ready", lambda: not is_ready(installation.pod(pod_name)), interval=2)
    return machine


def cordon_all():
    """Leaves every new pod pending."""
    for machine in machines.running():
        kube.kubectl("cordon", machine.name)


def measure(what, seconds, target, limit):
    """Prints a duration with its target. Only exceeding `limit` is a failure, because the host may be busy."""
    say(f"measured: {what}: {seconds:.1f} s (target: {target} s{', MISSED' if seconds > target else ''})")
    require(seconds < limit, f"{what} took {seconds:.1f} s, and the limit is {limit} s")


def container_started_at(pod):
    """The Unix time at which a running pod's container started. Kubernetes records whole seconds."""
    return unix_time(pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"])


def measure_readiness(pods):
    """Measures the longest time from the start of a container until its pod was ready."""
    durations = []
    for pod in pods:
        require(kube.has_condition(pod, "Ready"), f"{pod['metadata']['name']} is not ready")
        ready = next(condition for condition in pod["status"]["conditions"] if condition["type"] == "Ready")
        durations.append(unix_time(ready["lastTransitionTime"]) - container_started_at(pod))
    measure("a restarted pod until it is ready", max(durations), target=3, limit=DNS_CACHE_SUSPECTED_SECONDS)


def unix_time(timestamp):
    return datetime.strptime(timestamp, "%Y-%m-%dT%H:%M:%S%z").timestamp()


def environment(pod):
    return {entry["name"]: entry.get("value") for entry in pod["spec"]["containers"][0]["env"]}


def require_image(installation, tag):
    images = {pod["spec"]["containers"][0]["image"] for pod in installation.pods()}
    require(
        {image.rsplit(":", 1)[1] for image in images} == {tag}, f"expected the tag {tag}, and the pods run {images}"
    )


@contextlib.contextmanager
def no_pod_restarts(installation):
    before = installation.pod_ids()
    yield
    installation.wait_until_healthy(len(before))
    require(installation.pod_ids() == before, "a voter was restarted")


@contextlib.contextmanager
def all_pods_replaced(installation):
    """Requires a complete rollout, so that a step cannot pass by doing nothing."""
    before = {pod["metadata"]["uid"] for pod in installation.pods()}
    yield
    installation.wait_until_healthy(len(before))
    require(before.isdisjoint(pod["metadata"]["uid"] for pod in installation.pods()), "not every voter was replaced")


@contextlib.contextmanager
def no_failed_hooks(installation):
    before = installation.warnings("FailedPreStopHook")
    yield
    failed = installation.warnings("FailedPreStopHook") - before
    require(not failed, f"FailedPreStopHook: {failed}")
