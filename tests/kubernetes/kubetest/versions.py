"""The versions and image tags that the scenarios install."""

import yaml

from .layout import CHART

# A second tag of the build under test. Upgrading to it replaces every pod, as a new release would.
NEXT = "next"


def current():
    """The tag of the image that the chart installs by default."""
    return yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
