"""Builds images as archives on the host. Each machine imports them, because there is no registry."""

import hashlib
import io
import json
import shutil
import tarfile
import time
from pathlib import Path

from .layout import CACHE, REPOSITORY
from .programs import cached
from .waiting import require, run

ANNALS = "docker.io/annals/annals"
TOOLBOX = "localhost/toolbox:1"

# The name inside an archive of Annals. A machine adds the real names after the import.
ARCHIVED_NAME = "localhost/annals:archived"

# Each development build has an image of its own, so those that are no longer used are deleted.
UNUSED_SECONDS_MAX = 6 * 3600


def annals(binary):
    """The archive of the image that deploy/docker/assemble builds. `annals-connect` must be beside `binary`."""
    programs = {"annals": binary, "annals-connect": binary.parent / "annals-connect"}
    for path in programs.values():
        require(path.is_file(), f"{path} is missing: cargo build --workspace --bins")

    def build(directory):
        work = directory / "work"
        work.mkdir(parents=True)
        for name, path in programs.items():
            run("strip", "-o", work / name, path)

        # A mount namespace keeps buildah's mounts from outliving an interrupted build.
        private = ["unshare", "--mount"]
        storage = ["--root", work / "store", "--runroot", work / "run", "--storage-driver", "overlay"]
        # No scenario uses annals-sql, whose build takes minutes.
        assemble = ["env", "SQL_PROGRAM=", REPOSITORY / "deploy/docker/assemble"]
        run(*private, *assemble, work / "annals", ARCHIVED_NAME, *storage, seconds=1800)
        destination = f"docker-archive:{directory / 'image.tar'}:{ARCHIVED_NAME}"
        run(*private, "buildah", *storage, "push", "--quiet", ARCHIVED_NAME, destination)
        shutil.rmtree(work)

    inputs = [*programs.values(), *sorted((REPOSITORY / "deploy/docker").iterdir())]
    directory = cached("kubernetes-image", _digests(inputs), build)
    _delete_unused()
    return directory / "image.tar"


def _digests(paths):
    return " ".join(hashlib.sha256(path.read_bytes()).hexdigest() for path in paths)


def _delete_unused():
    for marker in CACHE.glob("kubernetes-image-*/complete"):
        if time.time() - marker.stat().st_mtime > UNUSED_SECONDS_MAX:
            shutil.rmtree(marker.parent, ignore_errors=True)


def write_toolbox(archive: Path, catatonit: Path):
    """Writes the image of pod sandboxes and clients: a pause program, and links into a /usr that the pod mounts."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as files:
        files.add(catatonit.resolve(), "pause")
        for name in ("bin", "lib", "lib64", "sbin"):
            link = tarfile.TarInfo(name)
            link.type = tarfile.SYMTYPE
            link.linkname = f"usr/{name}"
            files.addfile(link)
    layer = buffer.getvalue()

    config = {
        "architecture": run("dpkg", "--print-architecture").strip(),
        "os": "linux",
        "config": {"Entrypoint": ["/pause", "-P"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [TOOLBOX], "Layers": ["layer.tar"]}]
    members = {
        "layer.tar": layer,
        "config.json": json.dumps(config).encode(),
        "manifest.json": json.dumps(manifest).encode(),
    }
    with tarfile.open(archive, "w") as files:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            files.addfile(member, io.BytesIO(content))
