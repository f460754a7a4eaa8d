"""One installation of Annals: its pods, its membership, and how a client reaches it."""

import contextlib
import json
import urllib.parse
from dataclasses import dataclass

from . import guide, kube, machines
from .cert_manager import secret_value
from .layout import CHART
from .load import Access, Load
from .waiting import Failure, require, run, wait_for


@dataclass
class Installation:
    namespace: str = "annals"
    name: str = "annals"  # the release, which is also the prefix of its objects if it contains "annals"

    @property
    def cluster_label(self):
        """The value of the label `cluster` in Prometheus."""
        return f"{self.namespace}/{self.name}"

    def kubectl(self, *arguments, **options):
        return kube.kubectl("--namespace", self.namespace, *arguments, **options)

    def helm(self, *settings, wait=True, force_conflicts=False):
        """Installs the chart, or changes some values. This is for steps that the guide has no command for."""
        flags = ["--install", "--create-namespace", "--reset-then-reuse-values", "--timeout=10m"]
        flags += [f"--set={setting}" for setting in settings]
        if wait:
            flags.append("--wait")
        if force_conflicts:
            flags.append("--force-conflicts")
        return run("helm", "upgrade", self.name, CHART, "--namespace", self.namespace, *flags, seconds=660)

    # --- pods ---

    def pods(self, component="voter"):
        pods = kube.items("pods", self.namespace, f"app.kubernetes.io/component={component}")
        return [pod for pod in pods if pod["metadata"]["name"].startswith(f"{self.name}-")]

    def pod(self, name):
        return kube.get("pods", name, self.namespace)

    def pod_ids(self):
        """Identifies the voters' processes: it changes when a pod is replaced or its container restarts."""
        return {(pod["metadata"]["uid"], restarts(pod)) for pod in self.pods()}

    def warnings(self, reason):
        """The events with this reason, as pairs of name and message."""
        events = kube.items("events", self.namespace)
        return {(event["metadata"]["name"], event.get("message")) for event in events if event.get("reason") == reason}

    def wait_until_healthy(self, voters=3, seconds=600):
        """Waits until the rollout is complete, and the cluster has exactly this many voters, all reachable."""

        def is_rolled_out():
            stateful_set = kube.get("statefulsets", self.name, self.namespace)
            status = stateful_set["status"]
            is_observed = status.get("observedGeneration") == stateful_set["metadata"]["generation"]
            pods = self.pods()
            revisions = {pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods}
            return (
                is_observed
                and revisions == {status["updateRevision"]}
                and len(pods) == voters
                and all(map(is_ready, pods))
            )

        def has_all_voters():
            try:
                # Only the leader is in contact with every node.
                status = self.status(pod=self.leader()["metadata"]["name"])
            except Failure:
                return False  # A pod's status can be outdated, for example just after its machine has booted.
            members = [node for node in status["nodes"] if not node["replica"]]
            return len(members) == voters and all(node["voter"] and node["reachable"] for node in members)

        wait_for(f"{voters} ready pods of the latest revision", is_rolled_out, seconds, interval=1)
        wait_for(f"a cluster of {voters} reachable voters", has_all_voters, seconds, interval=2)

    def wait_until_stopped(self, seconds=180):
        wait_for("all voters' pods to be gone", lambda: not self.pods(), seconds)

    # --- the cluster ---

    def annals(self, *arguments, pod=None):
        """Runs `annals` in a pod, by default in one that is ready."""
        if pod is None:
            ready = wait_for(
                "a ready pod", lambda: [pod for pod in self.pods() if is_ready(pod) and machines.of_pod(pod).is_on()]
            )
            pod = ready[0]["metadata"]["name"]
        return self.kubectl("exec", pod, "--", "annals", *arguments, seconds=300)

    def status(self, pod=None):
        return json.loads(self.annals("cluster", "show", "--output=json", pod=pod))

    def leader(self):
        """The leader's pod."""

        def leader_name():
            status = self.status()
            return next((node["name"] for node in status["nodes"] if node["id"] == status["leader"]), None)

        # A restored node is named after its full host name.
        name = wait_for("a leader", leader_name, interval=2)
        pod = self.pod(name.split(".")[0])
        require(pod, f"the leader {name} has no pod")
        return pod

    def require_equal_logs(self):
        """Requires that all nodes have the same events. A client reads back from only one of them."""
        hashes = json.loads(self.annals("cluster", "hash", "--output=json"))
        require(hashes["equal"], f"the nodes have different events: {hashes}")

    # --- clients ---

    def secret(self, name, key):
        secret = kube.get("secrets", name, self.namespace)
        if not secret:
            raise Failure(f"the Secret {self.namespace}/{name} does not exist")
        return secret_value(secret, key)

    def password(self, login):
        suffix = "admin" if login == "admin" else f"user-{login}"
        return self.secret(f"{self.name}-{suffix}", "password").decode()

    def access(self, login="shop", url=None):
        """The guide's connection string, adapted to this installation and account. `url` replaces it."""
        documented = urllib.parse.urlsplit(guide.text("connection-string").strip())
        host = documented.hostname.replace("annals.annals.svc", f"{self.name}.{self.namespace}.svc")
        address = f"{host}:{documented.port}?{documented.query}"

        volumes = kube.get("statefulsets", self.name, self.namespace)["spec"]["template"]["spec"]["volumes"]
        node_secret = next((volume["secret"]["secretName"] for volume in volumes if volume["name"] == "tls"), None)
        if node_secret is None:
            return Access(url or f"{documented.scheme}://{address.replace('tlsCaFile=ca.crt', 'tls=false')}")
        url = url or f"{documented.scheme}://{login}:{self.password(login)}@{address}"
        return Access(url, self.secret(node_secret, "ca.crt"))

    @contextlib.contextmanager
    def under_load(self, login="shop", failures_allowed=False):
        """Appends while the block runs. Then requires that nothing is lost and, by default, that no append failed."""
        load = Load().start(self.access(login))
        yield load
        load.finish(self.access(login), failures_allowed=failures_allowed)


def is_ready(pod):
    return bool(pod) and kube.has_condition(pod, "Ready") and not is_terminating(pod)


def is_terminating(pod):
    return "deletionTimestamp" in pod["metadata"]


def restarts(pod):
    return sum(container["restartCount"] for container in pod["status"].get("containerStatuses", []))
