"""A stand-in for a storage driver: directories that follow their pod to any machine, like network disks.

They are `local` volumes, because `hostPath` ignores `fsGroup`. A released volume is never used
again, so a claim that is deleted comes back empty. Sizes are not enforced.
"""

import shutil
import uuid

from . import kube
from .layout import world_directory

SPARE_VOLUMES = 8


def install():
    kube.apply(
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": True,
        }
    )


def reconcile():
    """Deletes released volumes, and keeps some spare ones available."""
    spare = 0
    for volume in kube.items("persistentvolumes"):
        if volume["status"]["phase"] == "Released":
            kube.delete("persistentvolumes", volume["metadata"]["name"])
            shutil.rmtree(volume["spec"]["local"]["path"], ignore_errors=True)
        elif "claimRef" not in volume["spec"]:
            spare += 1

    for _ in range(SPARE_VOLUMES - spare):
        _create()


def _create():
    name = f"volume-{uuid.uuid4().hex[:8]}"
    directory = world_directory() / "volumes" / name
    directory.mkdir(parents=True)
    (directory / "lost+found").mkdir(mode=0o700)

    any_machine = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "storageClassName": "standard",
        "capacity": {"storage": "1Ti"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": str(directory)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [any_machine]}},
    }
    kube.create("persistentvolumes", {"metadata": {"name": name}, "spec": spec})
