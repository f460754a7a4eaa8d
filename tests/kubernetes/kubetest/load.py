"""Runs client/load.py in a pod, and judges what it has recorded."""

import itertools
import json
import sys
import time
import uuid
from dataclasses import dataclass

from . import images, kube, machines
from .layout import HARNESS, world_directory
from .waiting import Failure, require, say, wait_for

NAMESPACE = "clients"


@dataclass
class Access:
    """What an application needs to connect. The string may name the file `ca.crt`."""

    connection_string: str
    ca: bytes = b""


class Load:
    """One client that appends ten events a second to a stream of its own. Its state is in files."""

    def __init__(self, name=None):
        self.name = name or f"load-{uuid.uuid4().hex[:6]}"
        self.directory = world_directory() / "logs" / self.name

    def start(self, access):
        """Starts the client, and waits for its first acknowledged append."""
        require(not self.directory.exists(), f"the load {self.name} has already been started")
        self.directory.mkdir()
        self._start_pod(self.name, "append", access)
        self.wait_for_progress()
        return self

    def attempts(self):
        return _read_lines(self.directory / "appends.jsonl")

    def acknowledged(self):
        return [attempt for attempt in self.attempts() if "error" not in attempt]

    def failures(self):
        return [attempt for attempt in self.attempts() if "error" in attempt]

    def wait_for_progress(self, seconds=120):
        """Waits for the acknowledgement of an append that starts after this call. Returns its time."""
        since = time.time()

        def first_acknowledgement():
            return next((attempt["ended"] for attempt in self.acknowledged() if attempt["started"] >= since), None)

        try:
            return wait_for("an acknowledged append", first_acknowledgement, seconds)
        except Failure as failure:
            raise Failure(f"{failure}; the last attempt: {self.attempts()[-1:]}") from None

    def longest_gap(self, since=0):
        """The longest time in seconds between two acknowledgements, of which the second came after `since`."""
        times = [attempt["ended"] for attempt in self.acknowledged()]
        return max((later - earlier for earlier, later in itertools.pairwise(times) if later > since), default=0)

    def stop(self):
        """Stops the client after one more acknowledged append, which proves that it is not hanging."""
        if not (self.directory / "stop").exists():
            self.wait_for_progress()
            (self.directory / "stop").touch()
            self._wait_for_pod(self.name)

    def finish(self, access, *, failures_allowed=False):
        """Stops the client, reads its stream back, and compares. Raises a Failure for any difference."""
        self.stop()
        reader = f"{self.name}-read-{uuid.uuid4().hex[:4]}"
        self._start_pod(reader, "read", access)
        self._wait_for_pod(reader)
        compare(self.attempts(), _read_lines(self.directory / "events.jsonl"))

        failures = self.failures()
        say(
            f"{len(self.acknowledged())} appends acknowledged and read back, {len(failures)} failed, "
            f"longest gap {self.longest_gap():.1f} s"
        )
        if failures and not failures_allowed:
            lines = [f"{time.strftime('%H:%M:%S', time.localtime(f['ended']))} {f['error']}" for f in failures[:5]]
            raise Failure(f"{len(failures)} appends failed, starting with:\n" + "\n".join(lines))

    def _start_pod(self, name, mode, access):
        kube.apply(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": NAMESPACE}},
        )
        (self.directory / "ca.crt").write_bytes(access.ca)

        # The image is empty. Python and the client come from the machine.
        paths = sorted({"/usr", sys.base_prefix, sys.prefix, str(HARNESS / "client"), str(self.directory)})
        container = {
            "name": "load",
            "image": images.TOOLBOX,
            "command": [sys.executable, "-B", str(HARNESS / "client/load.py"), mode, self.name, str(self.directory)],
            "workingDir": str(self.directory),
            "env": [{"name": "CONNECTION_STRING", "value": access.connection_string}],
            "volumeMounts": [
                {"name": f"path-{index}", "mountPath": path, "readOnly": path != str(self.directory)}
                for index, path in enumerate(paths)
            ],
        }
        spec = {
            "nodeName": machines.CLIENTS.name,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "containers": [container],
            "volumes": [{"name": f"path-{index}", "hostPath": {"path": path}} for index, path in enumerate(paths)],
        }
        kube.create("pods", {"metadata": {"name": name, "labels": {"annals-client": "true"}}, "spec": spec}, NAMESPACE)

    def _wait_for_pod(self, name):
        def final_phase():
            phase = kube.get("pods", name, NAMESPACE)["status"]["phase"]
            return phase if phase in ("Succeeded", "Failed") else None

        if wait_for(f"the pod {name} to end", final_phase) == "Failed":
            raise Failure(f"the client has failed:\n{kube.kubectl('-n', NAMESPACE, 'logs', name)}")
        kube.delete("pods", name, NAMESPACE)


def compare(attempts, events):
    """Requires that the stream has exactly the acknowledged events, in order, with their IDs and data."""

    def identity(record):
        return record["revision"], record["id"], record["data"]

    expected = [identity(attempt) for attempt in attempts if "error" not in attempt]
    require(expected, "no append was acknowledged")

    # If the last attempt failed, its event may have been written.
    if "error" in attempts[-1] and len(events) == len(expected) + 1:
        expected.append(identity(attempts[-1]))

    for wanted, found in itertools.zip_longest(expected, map(identity, events)):
        require(wanted == found, f"the stream differs from what was acknowledged: expected {wanted}, read {found}")


def _read_lines(path):
    """Parses a file of JSON lines. The last line may still be incomplete."""
    lines = path.read_text().split("\n")[:-1] if path.exists() else []
    return [json.loads(line) for line in lines]
