"""Planned operations. None of them may fail an append."""

import ssl
import time

from .. import cert_manager, guide, kube, machines, monitoring, versions
from ..installation import is_ready, restarts
from ..load import Load
from ..prometheus import Prometheus
from ..scenario import scenario
from ..waiting import Failure, require, wait_for
from . import steps


@scenario(shared=True)
def rolling_restart(installation):
    """A rolling restart fails no append, and fires no alert."""
    started = time.time()
    with installation.under_load(), steps.no_failed_hooks(installation), steps.all_pods_replaced(installation):
        guide.run("restart")
    steps.measure_readiness(installation.pods())
    steps.wait_until_scraped(installation)
    monitoring.expect_quiet(Prometheus(), installation.cluster_label, started)


@scenario(shared=True)
def upgrade(installation):
    """helm upgrade to another image, and helm rollback."""
    with installation.under_load(), steps.no_failed_hooks(installation):
        with steps.all_pods_replaced(installation):
            guide.run("upgrade", IMAGE_TAG=versions.NEXT)
        steps.require_image(installation, versions.NEXT)

        with steps.all_pods_replaced(installation):
            guide.run("rollback")
        steps.require_image(installation, versions.current())


@scenario(shared=True)
def bad_option(installation):
    """An invalid option stops the rollout at one pod. helm rollback and rollout undo both repair it."""
    with installation.under_load():
        with steps.all_pods_replaced(installation):
            guide.run("configure")
        configured = [steps.environment(pod) for pod in installation.pods()]
        require(all("ANNALS_MEMORY_BYTES" in variables for variables in configured), "the option is not set")

        def undo():
            installation.kubectl("rollout", "undo", "statefulset/annals")

        for repair in (lambda: guide.run("rollback"), undo):
            installation.helm("config.memory_bytes=plenty", wait=False)
            wait_for(
                "the first pod to crash",
                lambda: any(restarts(pod) and not is_ready(pod) for pod in installation.pods()),
            )
            require(sum(map(is_ready, installation.pods())) == 2, "the rollout has affected more than one pod")

            repair()
            installation.wait_until_healthy()
            require(
                [steps.environment(pod) for pod in installation.pods()] == configured, "the option was not restored"
            )

        # After `rollout undo`, Helm still has the invalid value, and must take its fields back.
        with steps.no_pod_restarts(installation):
            valid = configured[0]["ANNALS_MEMORY_BYTES"]
            installation.helm(f"config.memory_bytes={valid}", force_conflicts=True)


@scenario(shared=True)
def certificate_renewal(installation):
    """All nodes serve a renewed certificate without a restart, and a new pod can still join them."""

    def served():
        return {ssl.get_server_certificate((pod["status"]["podIP"], 2113)).strip() for pod in installation.pods()}

    with installation.under_load():
        with steps.no_pod_restarts(installation):
            before = served()
            cert_manager.renew(installation.namespace, "annals-node")
            renewed = {installation.secret("annals-node", "tls.crt").decode().strip()}
            require(renewed != before, "the certificate has not changed")
            wait_for("all nodes to serve the new certificate", lambda: served() == renewed, 300, interval=3)

        # Existing connections do not use the new certificate.
        installation.kubectl("delete", "pod", installation.leader()["metadata"]["name"])
        installation.wait_until_healthy()


@scenario()
def password_rotation():
    """A changed Secret replaces the password without a restart, and an upgrade keeps the new one."""
    installation = steps.install()

    def is_accepted(password):
        url = f"kurrentdb://shop:{password}@localhost:2113?tlsCaFile=/etc/annals/tls/ca.crt"
        try:
            installation.annals("stream", "append", "rotation", "--type=Tried", "--data={}", f"--server={url}")
        except Failure:
            return False
        return True

    previous = installation.password("shop")
    rotated = "rotated4tests"
    require(is_accepted(previous), "the generated password is rejected")
    with steps.no_pod_restarts(installation):
        guide.run("rotate-password", NEW_PASSWORD=rotated)
        wait_for("the new password to be accepted", lambda: is_accepted(rotated), 300, interval=3)
        require(not is_accepted(previous), "the previous password is still accepted")

    guide.run("configure")
    installation.wait_until_healthy()
    require(is_accepted(rotated), "the upgrade has lost the new password")
    require(not is_accepted(previous), "the upgrade has restored the previous password")


@scenario(shared=True)
def lost_volume(installation):
    """A node whose volume is deleted is replaced."""

    def node_id():
        return next(node["id"] for node in installation.status()["nodes"] if node["name"] == "annals-2")

    with installation.under_load():
        lost = node_id()
        guide.run("replace-volume")
        installation.wait_until_healthy()
        require(node_id() != lost, "the node has kept its ID, so its volume was not lost")


@scenario()
def expand_volumes():
    """The volumes and their template grow. The pods restart only if `rollout restart` has been used before."""
    installation = steps.install()
    with installation.under_load(), steps.no_pod_restarts(installation):
        guide.run("expand-claims")
        guide.run("expand-statefulset")
    claims = kube.items("persistentvolumeclaims", "annals")
    require({claim["status"]["capacity"]["storage"] for claim in claims} == {"50Gi"}, "not every volume has grown")
    [template] = kube.get("statefulsets", "annals", "annals")["spec"]["volumeClaimTemplates"]
    require(template["spec"]["resources"]["requests"]["storage"] == "50Gi", "the template has not grown")

    # Some drivers need a restart first. Its annotation in the pod template is lost with the StatefulSet.
    with installation.under_load(), steps.no_failed_hooks(installation):
        guide.run("restart")
        with steps.all_pods_replaced(installation):
            guide.run("expand-statefulset")
    installation.require_equal_logs()


@scenario(shared=True)
def stop_and_start(installation):
    """Stopping the whole cluster is quick and fails no hook, and it starts again with all events."""
    load = Load().start(installation.access())
    load.stop()
    steps.stop(installation)
    guide.run("start")
    installation.wait_until_healthy()
    load.finish(installation.access())


@scenario(shared=True, machines=5)
def scale(installation):
    """From three voters to five, and back to three."""
    with installation.under_load(), steps.no_failed_hooks(installation), steps.no_pod_restarts(installation):
        guide.run("scale-up")
        installation.wait_until_healthy(voters=5)

        # The hardest case: the leader is among the nodes that leave.
        installation.annals("cluster", "transfer-leader", "--to", "annals-4")
        require(installation.leader()["metadata"]["name"] == "annals-4", "the leader has not changed")
        guide.run("scale-down")


@scenario(shared=True, machines=5)
def two_drains(installation):
    """Two machines with voters, one of them the leader, are drained at the same time."""
    leader = machines.of_pod(installation.leader()).name
    follower = next(pod["spec"]["nodeName"] for pod in installation.pods() if pod["spec"]["nodeName"] != leader)

    with installation.under_load(), steps.no_failed_hooks(installation):
        with guide.start("drain", NODE=leader) as first, guide.start("drain", NODE=follower) as second:
            first.finish()
            second.finish()
        installation.wait_until_healthy()

    used = {pod["spec"]["nodeName"] for pod in installation.pods()}
    require(used.isdisjoint({leader, follower}), "a voter is still on a drained machine")
    for machine in (leader, follower):
        guide.run("uncordon", NODE=machine)


@scenario(shared=True, machines=5)
def read_replicas(installation):
    """Two read replicas join, serve all events, and leave. One that is killed replaces its former membership."""

    def replicas():
        return {node["id"] for node in installation.status()["nodes"] if node["replica"]}

    with installation.under_load(), steps.no_pod_restarts(installation):
        load = Load().start(installation.access())
        load.stop()
        guide.run("read-replicas")
        wait_for("two replicas in the cluster", lambda: len(replicas()) == 2, interval=2)

        # A killed replica cannot leave, and its successor has an empty volume.
        joined = replicas()
        machines.kill_and_delete([installation.pod("annals-replica-0")])

        def is_replaced():
            current = replicas()
            return len(current) == 2 and current != joined and is_ready(installation.pod("annals-replica-0"))

        wait_for("the killed replica to be replaced", is_replaced, interval=2)
        installation.require_equal_logs()

        url = installation.access().connection_string.replace("@annals.", "@annals-replica.")
        load.finish(installation.access(url=f"{url}&nodePreference=readonlyreplica"))

        installation.helm("readReplicas.count=0")
        wait_for("the replicas to leave", lambda: not replicas(), interval=2)
        wait_for("their volumes to be deleted", lambda: len(kube.items("persistentvolumeclaims", "annals")) == 3)
