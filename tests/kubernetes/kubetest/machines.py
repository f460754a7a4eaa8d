"""The machines of the world. Each is a Kubernetes node in namespaces of its own.

All state is in the world's directory, so any process in the world can control a machine.
"""

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from . import cgroups, images, kube, processes
from .layout import HARNESS, SERVICE_NETWORK, world_directory
from .waiting import require, run, wait_for

CGROUP_ROOT = Path("/sys/fs/cgroup")


@dataclass(frozen=True)
class Machine:
    name: str
    number: int  # 1 to 9; it determines the machine's address and the network of its pods

    @property
    def address(self):
        return f"10.77.0.{10 + self.number}"

    @property
    def disk(self):
        return world_directory() / "machines" / self.name

    @property
    def _pid_file(self):
        return self.disk / "init.pid"

    def is_on(self):
        return self._pid_file.exists()

    def power_on(self):
        """Boots the machine with the disk that it had, and waits until it accepts pods."""
        require(not self.is_on(), f"{self.name} is already on")
        self.disk.mkdir(parents=True, exist_ok=True)
        directories = self._cgroups()
        cgroups.create(directories)

        flags = [f"--node-labels=topology.kubernetes.io/zone=zone-{(self.number - 1) % 3 + 1}"]
        if self == CLIENTS:
            flags = ["--register-with-taints=clients=only:NoSchedule"]
        command = processes.isolated(self.name, directories, HARNESS / "machine/boot", self.number, *flags)
        parent = processes.start_daemon(f"{self.name}-boot", *command)
        init = wait_for(f"{self.name} to boot", lambda: processes.isolated_child(parent.pid), 60, interval=0.1)
        self._pid_file.write_text(str(init))

        # Plug it into the bridge. It keeps its MAC address over a reboot, as a real machine does.
        inner_end = ["name", "eth0", "address", f"02:00:00:00:01:0{self.number}", "netns", init]
        run("ip", "link", "add", self.name, "type", "veth", "peer", *inner_end)
        run("ip", "link", "set", self.name, "master", "br0", "up")
        run("ip", "route", "replace", f"10.244.{self.number}.0/24", "via", self.address)
        if self == CLIENTS:
            run("ip", "route", "replace", SERVICE_NETWORK, "via", self.address)

        socket = Path(f"/proc/{init}/root/run/containerd/containerd.sock")
        wait_for(f"containerd on {self.name}", socket.exists, interval=0.1)
        self.import_images()
        wait_for(f"{self.name} to be ready", self._accepts_pods)

    def power_off(self):
        """Cuts the power. The cable goes first, so no peer learns of it from a closed connection."""
        require(self.is_on(), f"{self.name} is already off")
        run("ip", "link", "delete", self.name)
        os.kill(int(self._pid_file.read_text()), signal.SIGKILL)
        self._pid_file.unlink()
        cgroups.remove(self._cgroups())

    def import_images(self):
        """Imports what is new in the world's directory images/, where TAG.tar is a link to an image of Annals."""
        ctr = [*processes.entering(self._pid_file.read_text()), "ctr", "--namespace", "k8s.io", "images"]
        record = self.disk / "imported"
        imported = record.read_text().splitlines() if record.exists() else []
        if not imported:
            run(*ctr, "import", world_directory() / "toolbox.tar")

        wanted = (
            {} if self == CLIENTS else {link.stem: link.resolve() for link in world_directory().glob("images/*.tar")}
        )
        new = {tag: archive for tag, archive in wanted.items() if f"{tag} {archive}" not in imported}
        for archive in set(new.values()):
            names = [f"{images.ANNALS}:{tag}" for tag in new if new[tag] == archive]
            run(*ctr, "import", archive)
            run(*ctr, "tag", "--force", images.ARCHIVED_NAME, *names)
        record.write_text("".join(f"{tag} {archive}\n" for tag, archive in wanted.items()))

    def kill_pod(self, pod):
        """Sends SIGKILL to all processes of a pod's containers."""
        pattern = f"pids/{self.name}/kubepods/**/pod{pod['metadata']['uid']}/*/cgroup.procs"
        for path in list(CGROUP_ROOT.glob(pattern)):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                for pid in path.read_text().split():
                    os.kill(int(pid), signal.SIGKILL)

    def _cgroups(self):
        return [hierarchy / self.name for hierarchy in CGROUP_ROOT.iterdir()]

    def _accepts_pods(self):
        node = kube.get("nodes", self.name)
        if not node or not kube.has_condition(node, "Ready"):
            return False
        taints = {taint["key"] for taint in node["spec"].get("taints", [])}
        return not taints & {"node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"}


WORKERS = [Machine(f"node-{number}", number) for number in range(1, 9)]

# Clients have a machine of their own, so that no drain or power loss affects them.
CLIENTS = Machine("clients", 9)

BY_NAME = {machine.name: machine for machine in [*WORKERS, CLIENTS]}


def running():
    return [machine for machine in BY_NAME.values() if machine.is_on()]


def provide(count):
    """Leaves exactly the first `count` workers and the clients' machine running."""
    wanted = [*WORKERS[:count], CLIENTS]
    for machine in running():
        if machine not in wanted:
            machine.power_off()
            kube.delete("nodes", machine.name)

    with ThreadPoolExecutor() as pool:
        list(pool.map(Machine.power_on, [machine for machine in wanted if not machine.is_on()]))


def of_pod(pod):
    return BY_NAME[pod["spec"]["nodeName"]]


def kill_and_delete(pods):
    """Ends pods as a crash would: no hook runs, and each successor gets a new address."""
    pods_on_machines = [pod for pod in pods if "nodeName" in pod["spec"] and of_pod(pod).is_on()]
    for pod in pods_on_machines:
        of_pod(pod).kill_pod(pod)
    for pod in pods:
        metadata = pod["metadata"]
        kube.delete("pods", metadata["name"], metadata["namespace"], gracePeriodSeconds=0)

    # A kubelet may have restarted a container in between.
    for pod in pods_on_machines:
        of_pod(pod).kill_pod(pod)
