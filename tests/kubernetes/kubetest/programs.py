"""Installs Kubernetes and its container runtime into the cache. No service is installed or started."""

import fcntl
import hashlib
import shutil
from dataclasses import dataclass
from pathlib import Path

from . import host
from .layout import CACHE, REPOSITORY
from .waiting import Failure, run, say

# Later kubelets drop cgroup v1. Debian's Prometheus is built without the discovery of pods.
CONDA_PACKAGES = [
    "kubernetes-server=1.34.3",
    "kubernetes-node=1.34.3",
    "etcd=3.4.16",
    "coredns=1.8.4",
    "prometheus=2.34.0",
    "rclone=1.73.3",
    "zstd=1.5.7",
]

# These are unpacked instead of installed, because installing containerd would start it on the host.
DEBIAN_PACKAGES = ["containerd", "runc", "catatonit", "containernetworking-plugins"]

# `scripts/setup --with-kubernetes` installs these.
SYSTEM_PROGRAMS = [
    "buildah",
    "mmdebstrap",
    "ip",
    "nft",
    "iptables",
    "unshare",
    "nsenter",
    "setpriv",
    "openssl",
    "strip",
]


@dataclass
class Programs:
    path: list[Path]  # the directories for PATH
    cni_plugins: Path
    catatonit: Path


def install():
    if not all(shutil.which(program) for program in SYSTEM_PROGRAMS):
        say("installing packages from Debian")
        run(REPOSITORY / "scripts/setup", "--with-kubernetes", seconds=3600)

    clients = Path(run(REPOSITORY / "scripts/tool", "helm", seconds=1800).strip()).parent
    servers = cached("kubernetes-servers", " ".join(CONDA_PACKAGES), _install_from_conda)
    runtime = cached("kubernetes-runtime", " ".join(DEBIAN_PACKAGES), _unpack_from_debian)
    return Programs(
        path=[clients, servers / "bin", runtime / "usr/bin", runtime / "usr/sbin"],
        cni_plugins=runtime / "usr/lib/cni",
        catatonit=runtime / "usr/bin/catatonit",
    )


def cached(name, key, build):
    """Returns the cache directory for `key`. If it is incomplete, one process calls `build(directory)`."""
    digest = hashlib.sha256(key.encode()).hexdigest()[:12]
    directory = CACHE / f"{name}-{digest}"
    with open(CACHE / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "complete").exists():
            say(f"preparing {directory}")
            shutil.rmtree(directory, ignore_errors=True)
            build(directory)

        # The time of this file is that of the last use.
        (directory / "complete").touch()
    return directory


def _install_from_conda(directory):
    options = ["--yes", "--quiet", "--prefix", directory, "--override-channels", "--channel", "conda-forge"]
    run(host.conda(), "create", *options, *CONDA_PACKAGES, seconds=1800)


def _unpack_from_debian(directory):
    directory.mkdir()
    try:
        run("apt-get", "download", *DEBIAN_PACKAGES, cwd=directory)
    except Failure:
        # The package lists may be missing or outdated.
        run("apt-get", "update")
        run("apt-get", "download", *DEBIAN_PACKAGES, cwd=directory)

    for package in directory.glob("*.deb"):
        run("dpkg-deb", "--extract", package, directory)
        package.unlink()
