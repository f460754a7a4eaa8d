"""The scenarios. Importing a module registers them, and a long run executes them in this order."""

# isort: off
from . import installing, operating, identity, failures, data, alerts, manifests  # noqa: F401
