"""Compares the tests that did not run with tests/skips.toml."""

import os
import re
import tomllib
from dataclasses import dataclass
from fnmatch import fnmatchcase

from .steps import ROOT

IGNORED_BY_CARGO = re.compile(r"^test (.+) \.\.\. ignored", re.MULTILINE)


@dataclass(frozen=True)
class Skip:
    step: str
    test: str
    reason: str


def load_listed(path=ROOT / "tests/skips.toml"):
    """Returns the entries that apply here. One with `only_if` needs that environment variable."""
    entries = tomllib.loads(path.read_text())["skip"]
    for entry in entries:
        assert entry["steps"] and entry["tests"] and entry["reason"].strip(), f"incomplete entry: {entry}"
    return [entry for entry in entries if "only_if" not in entry or os.environ.get(entry["only_if"])]


def of(result):
    """Returns the skips that a step has appended to the file in TEST_SKIPS, or that `cargo test` has printed."""
    skips = []
    for line in dict.fromkeys(result.skips_file.read_text(errors="replace").splitlines()):
        test, _, reason = line.partition("\t")
        skips.append(Skip(result.step.name, test, reason))
    for test in IGNORED_BY_CARGO.findall(result.output()):
        skips.append(Skip(result.step.name, test, "it is ignored"))
    return skips


def is_listed(skip, entries):
    # A slice may skip what its long run skips.
    step_names = {skip.step, skip.step.partition(":")[0]}
    for entry in entries:
        is_step = any(fnmatchcase(name, pattern) for name in step_names for pattern in entry["steps"])
        if is_step and any(fnmatchcase(skip.test, pattern) for pattern in entry["tests"]):
            return True
    return False


def unlisted(result, entries):
    return [skip for skip in of(result) if not is_listed(skip, entries)]
