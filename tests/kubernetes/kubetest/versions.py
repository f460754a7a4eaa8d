"""The versions and image tags that the scenarios install."""

from pathlib import Path

import yaml

from .layout import CHART, REPOSITORY
from .waiting import run, say

# A second tag of the build under test. Upgrading to it replaces every pod, as a new release would.
NEXT = "next"

# The last release whose manifests were not rendered from the chart.
PREVIOUS = "0.2.0"
PREVIOUS_COMMIT = "357e7bef"
PREVIOUS_TAG = "previous"


def current():
    """The tag of the image that the chart installs by default."""
    return yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]


def build_previous():
    say(f"providing the binary of release {PREVIOUS}; the first time, this is a full build")
    return Path(run(REPOSITORY / "tests/upgrade/build", PREVIOUS_COMMIT, seconds=7200).strip())


def previous_manifests(name):
    """The content of deploy/k8s/dist/NAME in the previous release, with the tag that its image has here."""
    manifests = run(
        "git", "-c", "safe.directory=*", "show", f"{PREVIOUS_COMMIT}:deploy/k8s/dist/{name}", cwd=REPOSITORY
    )
    return manifests.replace(f"annals/annals:{PREVIOUS}", f"annals/annals:{PREVIOUS_TAG}")
