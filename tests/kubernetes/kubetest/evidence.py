"""Keeps what is needed to understand a failure: logs, events and the state of objects."""

import contextlib
import os
import shutil

from . import kube
from .layout import world_directory
from .waiting import Failure

REPORTS = {
    "events.txt": ["get", "events", "--all-namespaces", "--sort-by=.metadata.creationTimestamp", "-o", "wide"],
    "overview.txt": ["get", "nodes,statefulsets,deployments,jobs,pods,services,pvc", "--all-namespaces", "-o", "wide"],
    "objects.yaml": ["get", "statefulsets,deployments,jobs,pods,certificates", "--all-namespaces", "-o", "yaml"],
}


def pod_logs():
    """The directory with the log of every container that has run, as NAMESPACE_POD_UID_CONTAINER_ATTEMPT.log."""
    return world_directory() / "logs/pods"


def link_pod_logs():
    """A kubelet deletes the logs of a deleted pod. A hard link keeps them."""
    pod_logs().mkdir(exist_ok=True)
    with contextlib.suppress(FileNotFoundError):  # A pod was deleted meanwhile. The next call continues.
        for log in world_directory().glob("machines/*/log/pods/*/*/*.log"):
            with contextlib.suppress(FileExistsError):
                os.link(log, pod_logs() / "_".join(log.parts[-3:]))


def save(destination):
    link_pod_logs()
    shutil.copytree(world_directory() / "logs", destination, dirs_exist_ok=True)
    for name, arguments in REPORTS.items():
        try:
            report = kube.kubectl(*arguments, seconds=60)
        except Failure as failure:
            report = str(failure)
        (destination / name).write_text(report)
