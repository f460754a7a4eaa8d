"""Code that the Python benchmarks in this directory share.

It runs `annals` commands against a cluster from tests/support/launcher.py, reads metrics, manages
the benchmark's disk space, and formats results. A command that fails raises `Failure`, so a
benchmark cannot report figures from a run in which a response was incorrect.
"""

import argparse
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tests/support"))
import launcher  # noqa: E402

# Seconds. A node with much data may take long to flush it.
STOP_TIMEOUT = 600
# Free space that a run needs in addition to its events: `disk_reserve_bytes`, and the Raft logs.
RESERVE_BYTES = 2_500_000_000


class Failure(SystemExit):
    """A command or a check failed. Unless it is caught, the program prints the message and exits with status 1."""


def say(text):
    """Prints progress to standard error. Standard output is reserved for the results."""
    print(text, file=sys.stderr, flush=True)


def positive(text):
    """Parses a command-line argument that must be an integer greater than 0."""
    number = int(text)
    if number <= 0:
        raise argparse.ArgumentTypeError(f"{text} is not greater than 0")
    return number


# --- Commands ---


def release_binary():
    """Makes a release build and returns the path of `annals`."""
    subprocess.run([ROOT / "scripts/setup"], check=True)
    subprocess.run(["cargo", "build", "--locked", "--release", "-p", "annals"], check=True, cwd=ROOT)
    return str(ROOT / "target/release/annals")


def command_failure(command, stderr):
    """Returns the `Failure` for a command, with the end of its error output."""
    last_lines = "\n".join(stderr.splitlines()[-5:])
    return Failure(f"{' '.join(map(str, command))} failed:\n{last_lines}")


def run_json(binary, *arguments):
    """Runs a command with `-o json`. Returns its last line of output, parsed, or None if there is none."""
    command = [binary, *map(str, arguments), "-o", "json"]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if result.returncode != 0:
        raise command_failure(command, result.stderr)
    lines = result.stdout.strip().splitlines()
    return json.loads(lines[-1]) if lines else None


class Cluster(launcher.Cluster):
    """A cluster, and the commands that are run against it."""

    def annals(self, *arguments, url=None):
        """Runs a command against the cluster, or against `url`, and returns its JSON output."""
        return run_json(self.binary, *arguments, "--server", url or self.url)

    def create_service(self, login):
        """Creates an account without groups. Returns its connection string, which has an API key."""
        self.annals("user", "create", login, "--service")
        key = self.annals("user", "key", "create", login)["secret"]
        return f"kurrentdb://{login}:{key}@{self.url.partition('@')[2]}"

    def bench(self, *arguments, url=None):
        """Runs `annals cluster bench`, which verifies every response, and returns its results."""
        results = self.annals("cluster", "bench", *arguments, url=url)
        if results["interrupted"]:
            raise Failure(f"annals cluster bench {arguments[0]} ended early: {results}")
        return results

    def write_streams(self, prefix, streams, events, event_bytes):
        """Writes exactly `events` events to each of the new streams PREFIX-0, PREFIX-1 and so on.

        An append has up to 500 events. Afterwards, one second of reads checks a sample of the streams.
        """
        self.bench(
            *["read", "--what", "stream", "--prepare", "--prefix", prefix],
            *["--streams", streams, "--events", events, "--bytes", event_bytes],
            *["--seconds", 1, "--warm-up", 0],
        )

    def position(self):
        """Returns the position of the latest event on any node."""
        return int(max(node.metric("annals_position") for node in self.nodes))

    def verified_hash(self, *arguments):
        """Checks that all nodes hold the same events. Returns the compared position and its chain hash."""
        result = self.annals("cluster", "hash", *arguments)
        if not result["equal"]:
            raise Failure(f"the nodes differ: {result}")
        return result["position"], result["nodes"][0]["hash"]

    def settle(self, quiet_seconds=1, timeout=STOP_TIMEOUT):
        """Waits until no node has flushed or compacted for `quiet_seconds`."""
        started = time.monotonic()
        busy_at = started
        while time.monotonic() - busy_at < quiet_seconds:
            if time.monotonic() - started > timeout:
                raise Failure(f"the nodes are still flushing or compacting after {timeout} s")
            time.sleep(0.25)
            samples = [metrics(node) for node in self.nodes]
            if total(samples, "annals_rocksdb_running_compactions") or total(samples, "annals_rocksdb_running_flushes"):
                busy_at = time.monotonic()

    def evict_page_cache(self):
        """Drops the data files of all nodes from the page cache, and no other files."""
        for node in self.nodes:
            for path in files_in(node.data):
                # A compaction may delete the file at any time.
                with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                    # The kernel does not drop dirty pages.
                    os.fdatasync(file.fileno())
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


# --- Metrics ---


def metrics(node):
    """Returns all metrics of a node from one request. A key is a name with its labels, if it has any."""
    values = {}
    for line in node.get("/metrics").splitlines():
        if line and not line.startswith("#"):
            series, _, value = line.rpartition(" ")
            values[series] = float(value)
    return values


def values_of(samples, name):
    """Returns the values of a metric, with any labels, in a list of results of `metrics`."""
    labelled = name + "{"
    return [
        value for sample in samples for series, value in sample.items() if series == name or series.startswith(labelled)
    ]


def total(samples, name):
    """Returns the sum of `values_of`, which is 0 if no node exports the metric."""
    return sum(values_of(samples, name))


# --- Disk space ---


def scratch_root():
    """Returns the directory for the data of a run. /tmp is not the default, because it may be in memory."""
    return os.environ.get("TMPDIR", "/var/tmp")


def require_free_space(needed, place=None):
    """Fails unless the disk has this many bytes free, because a node with a full disk rejects appends."""
    place = place or scratch_root()
    free = shutil.disk_usage(place).free
    if free < needed:
        raise Failure(f"{place} has {free:,} bytes free, {needed:,} are needed")


@contextlib.contextmanager
def scratch_directory(name):
    """Creates a directory for the data of a run, and deletes it at the end."""
    directory = tempfile.mkdtemp(prefix=f"annals-{name}-", dir=scratch_root())
    try:
        yield Path(directory)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def link_or_copy(source, destination):
    """Copies a data file. RocksDB never modifies an SST file, so a hard link is enough for those."""
    if source.endswith(".sst"):
        os.link(source, destination)
    else:
        shutil.copy2(source, destination)


def files_in(directory):
    """Returns the paths of all files below a directory."""
    return [Path(parent, name) for parent, _, names in os.walk(directory) for name in names]


# --- Results ---


def median(runs, key):
    """Returns the median of one figure over several runs, or NaN if there are none."""
    return statistics.median(run[key] for run in runs) if runs else float("nan")


def markdown_table(header, rows):
    """Formats a table whose first column is aligned to the left, and all others to the right."""
    lines = ["| " + " | ".join(header) + " |", "|---|" + "---:|" * (len(header) - 1)]
    for row in rows:
        assert len(row) == len(header), f"{row} does not match {header}"
        lines.append("| " + " | ".join(row) + " |")
    return "\n".join(lines)
