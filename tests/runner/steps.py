"""The steps of tests/steps.toml, and their selection. That file describes each field."""

import dataclasses
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
STEPS_PATH = "tests/steps.toml"

# From the quickest to the slowest. A step without a tier runs only if another one needs it.
TIERS = ("default", "ci", "long")

SLICE_SECONDS_MAX = 300


class UsageError(Exception):
    """The arguments select nothing that can run. The message is complete."""


@dataclass(frozen=True)
class Step:
    name: str
    about: str
    run: str
    budget: int
    tier: str | None = None
    cores: float = 1.0
    background: bool = False
    after: list[str] = field(default_factory=lambda: ["build"])
    needs: list[str] = field(default_factory=list)
    covers: list[str] = field(default_factory=list)
    slices: list[str] = field(default_factory=list)
    run_slice: str = ""
    # The step is stopped after this time, and reported as skipped. Only the rotating slice has one.
    seconds_max: int | None = None


def load(path=ROOT / STEPS_PATH):
    """Returns all steps by name, in the order of the file."""
    steps = {}
    for name, fields in tomllib.loads(path.read_text()).items():
        step = Step(name, **fields)
        assert step.tier is None or step.tier in TIERS, f"{name} has an unknown tier"
        assert all(earlier in steps for earlier in step.after), f"{name} must follow the steps that it needs"
        assert bool(step.covers) == (step.tier == "long"), f"{name}: exactly the long runs have `covers`"
        assert bool(step.slices) == bool(step.run_slice), f"{name} needs both `slices` and `run_slice`"
        steps[name] = step
    return steps


def in_tiers(steps, *tiers):
    return [step for step in steps.values() if step.tier in tiers]


def named(steps, name):
    """Returns the step with this name, which may be that of a slice: RUN:SLICE."""
    run_name, separator, slice_name = name.partition(":")
    if run_name not in steps:
        raise UsageError(f"unknown step: {run_name} (`scripts/test --list` shows all)")
    step = steps[run_name]
    if not separator:
        return step
    if slice_name not in step.slices:
        raise UsageError(f"{run_name} has no slice {slice_name!r}. Its slices: {' '.join(step.slices) or 'none'}")

    # A slice has no tier, so the ledger does not take it for the whole run.
    command = f"slice={slice_name}\n{step.run_slice}"
    return dataclasses.replace(step, name=name, run=command, tier=None, cores=1.0, budget=SLICE_SECONDS_MAX)


def rotating_slice(steps, turn):
    """Returns the slice for this turn. Consecutive turns visit every slice before one is repeated."""
    # Spread each run's slices evenly over the cycle, so that consecutive turns test different things.
    positions = []
    for step in steps.values():
        for index, slice_name in enumerate(step.slices):
            positions.append(((index + 0.5) / len(step.slices), f"{step.name}:{slice_name}"))
    _, name = sorted(positions)[turn % len(positions)]
    return dataclasses.replace(named(steps, name), seconds_max=SLICE_SECONDS_MAX)


def with_prerequisites(steps, selected):
    """Adds the steps that the selected ones need. Returns each once, in the order of the file."""
    chosen = {step.name: step for step in selected}
    pending = list(selected)
    while pending:
        for name in pending.pop().after:
            if name not in chosen:
                chosen[name] = steps[name]
                pending.append(steps[name])

    # A slice may take minutes, so it starts early, instead of at the end of the queue with its long run.
    order = list(steps)
    return sorted(chosen.values(), key=lambda step: order.index(step.name) if step.name in steps else 0.5)
