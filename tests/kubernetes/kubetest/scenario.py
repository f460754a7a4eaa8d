"""How a scenario is declared."""

from collections.abc import Callable
from dataclasses import dataclass

# All scenarios by name, in the order in which a long run executes them.
SCENARIOS = {}


@dataclass
class Scenario:
    function: Callable
    summary: str
    machines: int
    shared: bool


def scenario(machines=3, shared=False):
    """Registers a function as a scenario. The first line of its documentation is its summary.

    machines:        how many machines it needs, besides that of the clients.
    shared:          it is passed the guide's installation, which earlier scenarios may have used, and
                     must leave it with three healthy voters. Other scenarios start with nothing installed.
    """

    def register(function):
        name = function.__name__.replace("_", "-")
        assert name not in SCENARIOS, f"two scenarios are named {name}"
        SCENARIOS[name] = Scenario(function, function.__doc__.splitlines()[0], machines, shared)
        return function

    return register
