"""Crashes and dead machines. Appends may fail, but none that was acknowledged may be lost."""

import socket
import time

from .. import guide, machines, monitoring
from ..installation import is_ready, is_terminating, restarts
from ..prometheus import Prometheus
from ..scenario import scenario
from ..waiting import require, say, wait_for
from . import steps

# A client notices a dead machine after its keepalive interval and timeout. Without them, it takes minutes.
RECOVERY_TARGET_SECONDS = 25
RECOVERY_LIMIT_SECONDS = 75

# Long enough to detect a drain that gives up, or a short grace period.
BLOCKED_SECONDS = 150


@scenario(shared=True)
def killed_pods(installation):
    """One pod is killed, and then all. Nobody waits for the DNS cache."""
    with installation.under_load(failures_allowed=True) as load:
        leader = installation.leader()
        _kill([leader])
        _wait_for_successors(installation, [leader])
        steps.measure_readiness([installation.pod(leader["metadata"]["name"])])
        load.wait_for_progress()

        pods = installation.pods()
        killed = _kill(pods)
        resumed = load.wait_for_progress()
        _wait_for_successors(installation, pods)
        steps.measure_readiness(installation.pods())

        # Only the time after a majority of containers has started depends on Annals.
        majority_started = sorted(map(steps.container_started_at, installation.pods()))[1]
        say(f"Kubernetes took {majority_started - killed:.1f} s to start a majority of the pods")
        limit = majority_started - killed + steps.DNS_CACHE_SUSPECTED_SECONDS
        steps.measure("all pods killed, until an append succeeds", resumed - killed, target=5, limit=round(limit))


def _kill(pods):
    """Kills pods whose addresses are in the DNS cache. Returns the time of the first signal."""
    # If a peer has asked for a pod just before it was recreated, the cache denies its name for 30 s.
    wait_for("the DNS cache to have an address of each pod", lambda: all(map(_resolves, pods)))
    killed = time.time()
    machines.kill_and_delete(pods)
    return killed


def _resolves(pod):
    try:
        socket.gethostbyname(f"{pod['metadata']['name']}.annals-headless.annals.svc.cluster.local.")
    except socket.gaierror:
        return False
    return True


def _wait_for_successors(installation, pods):
    installation.wait_until_healthy()
    for pod in pods:
        successor = installation.pod(pod["metadata"]["name"])
        require(successor["status"]["podIP"] != pod["status"]["podIP"], "the new pod has the old address")


@scenario(shared=True)
def power_loss(installation):
    """Each voter's machine loses power in turn, starting with the leader's. One of them serves the client."""
    leader = installation.leader()["metadata"]["name"]
    followers = [pod["metadata"]["name"] for pod in installation.pods() if pod["metadata"]["name"] != leader]

    with installation.under_load(failures_allowed=True) as load:
        for name in [leader, *followers]:
            pod = installation.pod(name)
            machine = machines.of_pod(pod)
            say(f"{machine.name}, with {name}, loses power")
            lost = time.time()
            machine.power_off()
            resumed = load.wait_for_progress(seconds=300)
            steps.measure(
                "power loss, until an append succeeds", resumed - lost, RECOVERY_TARGET_SECONDS, RECOVERY_LIMIT_SECONDS
            )

            machine.power_on()
            wait_for(f"{name} to restart", lambda: restarts(installation.pod(name)) > restarts(pod))
            installation.wait_until_healthy()


@scenario(shared=True)
def blocked_restart(installation):
    """A rollout while one machine is down waits, and fails no append. It resumes with the machine."""
    steps.wait_until_no_alert_fires(installation)
    machine = steps.power_off_and_wait(installation, "annals-0")

    with installation.under_load() as load, steps.all_pods_replaced(installation):
        monitoring.expect_alert(Prometheus(), installation.cluster_label, "machine-down")
        with guide.start("restart") as restart:
            waiting = _wait_until_blocked(installation)
            time.sleep(BLOCKED_SECONDS)
            guide.run("blocked-restart")
            monitoring.expect_alert(Prometheus(), installation.cluster_label, "restart-blocked")

            pod = installation.pod("annals-2")
            require(
                pod["metadata"]["uid"] == waiting and "running" in pod["status"]["containerStatuses"][0]["state"],
                "annals-2 has stopped",
            )
            load.wait_for_progress()
            steps.measure(
                "the longest gap between appends", load.longest_gap(), target=1, limit=steps.DNS_CACHE_SUSPECTED_SECONDS
            )

            machine.power_on()
            restart.finish()


@scenario(shared=True)
def forced_restart(installation):
    """An operator releases a blocked restart."""
    machine = steps.power_off_and_wait(installation, "annals-0")
    with installation.under_load(failures_allowed=True) as load:
        installation.kubectl("delete", "pod", "annals-2", "--wait=false")
        waiting = _wait_until_blocked(installation)
        guide.run("force-restart", POD="annals-2")

        def is_replaced():
            pod = installation.pod("annals-2")
            return is_ready(pod) and pod["metadata"]["uid"] != waiting

        wait_for("annals-2 to be replaced", is_replaced)
        load.wait_for_progress()
        machine.power_on()
        installation.wait_until_healthy()


def _wait_until_blocked(installation):
    """Waits until the hook of annals-2 reports that it is waiting. Returns the pod's UID."""
    wait_for("annals-2 to be terminating", lambda: is_terminating(installation.pod("annals-2")))
    uid = installation.pod("annals-2")["metadata"]["uid"]
    query = f'annals_drain_waiting_seconds{{cluster="{installation.cluster_label}", instance="annals-2"}} > 10'
    wait_for("the drain to report that it waits", lambda: Prometheus().query(query), interval=2)
    return uid


@scenario(shared=True, machines=5)
def dead_machine(installation):
    """A machine stays dead. Each documented way moves its pod to another machine."""

    def out_of_service(machine):
        guide.run("out-of-service", NODE=machine.name)

    def force_delete(_):
        guide.run("force-delete", POD="annals-1")

    dead = []
    with installation.under_load(failures_allowed=True):
        for release_pod in (out_of_service, force_delete):
            dead.append(steps.power_off_and_wait(installation, "annals-1"))
            release_pod(dead[-1])
            guide.run("dead-machine-wait")
            installation.wait_until_healthy()
            require(machines.of_pod(installation.pod("annals-1")) not in dead, "the pod has not moved")

        # A repaired machine must not start the old pod again.
        with steps.no_pod_restarts(installation):
            for machine in dead:
                machine.power_on()
            guide.run("back-in-service", NODE=dead[0].name)
