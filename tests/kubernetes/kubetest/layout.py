"""Where things are: directories on the host, and addresses in the world."""

import os
from pathlib import Path

HARNESS = Path(__file__).resolve().parent.parent
REPOSITORY = HARNESS.parent.parent
CHART = REPOSITORY / "deploy/helm/annals"
CACHE = Path(os.environ["ANNALS_CACHE"]).resolve()

# Each running world has a directory here, named like the world.
WORLDS = CACHE / "kubernetes-worlds"

# The control plane, DNS, Prometheus and S3 listen on the bridge. The files in machine/ repeat these addresses.
BRIDGE_ADDRESS = "10.77.0.1"
SERVICE_NETWORK = "10.96.0.0/16"
API_PORT = 6443


def world_directory():
    """The directory of the world in which this process runs."""
    return Path(os.environ["WORLD"])


def log_path(name):
    return world_directory() / "logs" / f"{name}.log"
