"""The ledger: the last complete run of each long run, in tests/long-runs.tsv.

An entry names a commit, so it is written only if exactly that commit was tested, at its full size.
"""

import dataclasses
import datetime
import os
import subprocess
import tomllib
from dataclasses import dataclass
from pathlib import Path

from .steps import ROOT, STEPS_PATH

RELATIVE_PATH = "tests/long-runs.tsv"
HEADER = "# The last complete run of each long run. Written by scripts/test; do not edit.\n"
PASSED = "passed"

# A change to these outdates every entry, besides the paths in each run's `covers`.
COVERED_BY_ALL = ["crates", "proto", "Cargo.toml", "Cargo.lock", ".config", "tests/rust", "tests/support"]

# The results of long runs are written here afterwards, which must not outdate them.
TRACK_RECORD = "jepsen-tests/TRACK_RECORD.md"

# Variables with these prefixes select tests or change their size. The exceptions only concern the build.
ALTERING_PREFIXES = ("ANNALS_", "PYTEST_", "NEXTEST_", "PROPTEST_")
HARMLESS_VARIABLES = {"ANNALS_CACHE", "ANNALS_COMMIT", "ANNALS_ROCKSDB"}


@dataclass(frozen=True)
class Entry:
    run: str
    commit: str
    date: str  # of the run's end, in UTC, as in ISO 8601
    seconds: str
    result: str


def git(repository, *arguments):
    return subprocess.run(["git", "-C", repository, *arguments], capture_output=True, text=True)


class Ledger:
    def __init__(self, repository=ROOT):
        self.repository = repository
        # .ci/run tests a copy, but the entries belong in the clone.
        self.path = Path(os.environ.get("TEST_LEDGER") or repository / RELATIVE_PATH)

    def entries(self):
        rows = [line.split("\t") for line in self.path.read_text().splitlines() if not line.startswith("#")]
        return {row[0]: Entry(*row) for row in rows[1:]}

    def record(self, run, commit, seconds, result):
        date = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%MZ")
        entries = self.entries()
        entries[run] = Entry(run, commit, date, f"{seconds:.0f}", result)
        rows = [[field.name for field in dataclasses.fields(Entry)]]
        rows += [dataclasses.astuple(entries[name]) for name in sorted(entries)]
        self.path.write_text(HEADER + "".join("\t".join(row) + "\n" for row in rows))

    def tested_commit(self):
        """Returns the commit that the working tree equals, apart from the ledger, or None."""
        status = git(self.repository, "status", "--porcelain", "--", ".", f":(exclude){RELATIVE_PATH}")
        if status.returncode != 0 or status.stdout:
            return None
        return git(self.repository, "rev-parse", "--short=12", "HEAD").stdout.strip()

    def stalest_first(self, long_runs):
        """Sorts the runs by the age of their entries. One without an entry is older than all others."""
        entries = self.entries()
        return sorted(long_runs, key=lambda step: entries[step.name].date if step.name in entries else "")

    def objection(self, step):
        """Returns why the entry of a long run does not allow a release of the working tree, or None."""
        entry = self.entries().get(step.name)
        if entry is None:
            return "has never run to its end"
        if entry.result != PASSED:
            return f"did not pass: {entry.result}"

        definitions = git(self.repository, "show", f"{entry.commit}:{STEPS_PATH}")
        if definitions.returncode != 0:
            return f"this clone does not have commit {entry.commit}"
        if tomllib.loads(definitions.stdout).get(step.name, {}).get("run") != step.run:
            return f"outdated: its script in {STEPS_PATH} has changed"

        paths = [*COVERED_BY_ALL, *step.covers, f":(exclude){TRACK_RECORD}"]
        changed = git(self.repository, "diff", "--name-only", entry.commit, "--", *paths)
        untracked = git(self.repository, "ls-files", "--others", "--exclude-standard", "--", *paths)
        changed.check_returncode()
        files = changed.stdout.splitlines() + untracked.stdout.splitlines()
        if files:
            return f"outdated: {len(files)} of the files that it tests have changed, such as {files[0]}"
        return None


def altering_variables(environment):
    names = [name for name in environment if name.startswith(ALTERING_PREFIXES)]
    return sorted(set(names) - HARMLESS_VARIABLES)
