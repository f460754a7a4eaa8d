"""A stand-in for a storage driver: directories that follow their pod to any machine, like network disks.

They are `local` volumes, because `hostPath` ignores `fsGroup`. Sizes are recorded, but not enforced.
"""

import shutil

from . import kube
from .layout import world_directory


def install():
    kube.apply(
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "kubetest/directories",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": True,
        }
    )


def reconcile():
    """Creates, expands and deletes volumes as their claims require."""
    volumes = {volume["metadata"]["name"]: volume for volume in kube.items("persistentvolumes")}
    for claim in kube.items("persistentvolumeclaims"):
        name = f"pvc-{claim['metadata']['uid']}"
        capacity = {"storage": claim["spec"]["resources"]["requests"]["storage"]}
        is_scheduled = "volume.kubernetes.io/selected-node" in claim["metadata"].get("annotations", {})
        if is_scheduled and name not in volumes:
            _create(name, claim, capacity)
        elif claim["status"]["phase"] == "Bound" and claim["status"]["capacity"] != capacity:
            _expand(name, claim, capacity)

    for name, volume in volumes.items():
        if volume["status"]["phase"] == "Released":
            kube.delete("persistentvolumes", name)
            shutil.rmtree(volume["spec"]["local"]["path"], ignore_errors=True)


def _create(name, claim, capacity):
    directory = world_directory() / "volumes" / name
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "lost+found").mkdir(mode=0o700, exist_ok=True)

    any_machine = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "storageClassName": "standard",
        "claimRef": {field: claim["metadata"][field] for field in ("namespace", "name", "uid")},
        "capacity": capacity,
        "accessModes": claim["spec"]["accessModes"],
        "local": {"path": str(directory)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [any_machine]}},
    }
    kube.create("persistentvolumes", {"metadata": {"name": name}, "spec": spec})


def _expand(name, claim, capacity):
    metadata = claim["metadata"]
    kube.patch("persistentvolumes", name, {"spec": {"capacity": capacity}})
    kube.patch(
        "persistentvolumeclaims",
        f"{metadata['name']}/status",
        {"status": {"capacity": capacity}},
        metadata["namespace"],
    )
