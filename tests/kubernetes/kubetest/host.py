"""What the host must provide, and the check that a run has left its settings unchanged."""

import os
import shutil
import subprocess
from pathlib import Path

from . import cgroups
from .layout import CACHE
from .waiting import run

CONTROLLERS = {"cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "pids"}

# What a kubelet or kube-proxy changes if it is not isolated.
SETTINGS = [
    "/proc/sys/vm/overcommit_memory",
    "/proc/sys/vm/panic_on_oom",
    "/proc/sys/kernel/panic",
    "/proc/sys/kernel/panic_on_oops",
    "/proc/sys/kernel/keys/root_maxkeys",
    "/proc/sys/kernel/keys/root_maxbytes",
    "/proc/sys/kernel/hostname",
    "/proc/sys/net/ipv4/ip_forward",
    "/proc/sys/net/netfilter/nf_conntrack_max",
    "/sys/module/nf_conntrack/parameters/hashsize",
    "/etc/resolv.conf",
]
PATHS = ["/var/lib/kubelet", "/var/lib/containerd", "/var/log/pods", "/opt/containerd", "/usr/libexec/kubernetes"]


class Unsupported(Exception):
    """This machine cannot run the cluster. It says nothing about Annals."""


def conda():
    """The path of a program that installs packages from conda-forge."""
    for name in ("micromamba", "mamba", "conda"):
        if path := shutil.which(name):
            return path
    raise Unsupported("Kubernetes is installed from conda-forge: put micromamba, mamba or conda on the PATH")


def check_basics():
    """Raises Unsupported for what no installation of packages can fix."""
    if os.geteuid() != 0:
        raise Unsupported("it needs root, to create namespaces, cgroups and mounts")

    hierarchies = cgroups.own()
    missing = CONTROLLERS - set(",".join(hierarchies).split(","))
    if missing:
        raise Unsupported(
            f"it needs cgroup v1, and these controllers are not mounted as v1: {', '.join(sorted(missing))}. "
            "On a machine with only cgroup v2, boot with systemd.unified_cgroup_hierarchy=0"
        )
    for directory in hierarchies.values():
        if not os.access(directory, os.W_OK):
            raise Unsupported(f"{directory} is read-only (a container needs --privileged)")

    for hidden in ("/run", "/var/lib", "/var/log"):
        if CACHE.is_relative_to(hidden):
            raise Unsupported(f"each node has its own {hidden}: set ANNALS_CACHE to a directory elsewhere")
    if not shutil.which("apt-get"):
        raise Unsupported("the container runtime is installed from Debian, and there is no apt-get")
    conda()


def check_kernel():
    """Raises Unsupported if the kernel lacks a feature. Each is tried in namespaces that end at once."""
    features = {
        "namespaces (a container needs --privileged)": "true",
        "bridges": "ip link add br0 type bridge",
        "veth pairs": "ip link add one type veth peer name other",
        "NAT with nftables": "nft 'add table ip t; add chain ip t c { type nat hook output priority 0; }'",
    }
    for feature, command in features.items():
        unshare = ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork"]
        result = subprocess.run([*unshare, "sh", "-c", command], capture_output=True, text=True)
        if result.returncode != 0:
            raise Unsupported(f"the kernel does not allow {feature}: {result.stderr.strip()}")


def snapshot():
    """The state of the host that the cluster could change if its isolation failed."""
    state = {path: Path(path).read_text() for path in SETTINGS if Path(path).exists()}
    state["addresses"] = run("ip", "-brief", "-4", "address")
    state["routes"] = run("ip", "-4", "route")
    state["nftables"] = run("nft", "list", "tables")

    paths = [Path(path) for path in PATHS] + list(Path("/sys/fs/cgroup").glob("*/kubepods"))
    state["directories"] = [str(path) for path in paths if path.exists()]
    return state


def changes_since(before):
    """Describes each difference from an earlier snapshot."""
    after = snapshot()
    return [
        f"{name} was {value!r}, and is {after.get(name)!r}"
        for name, value in before.items()
        if after.get(name) != value
    ]
