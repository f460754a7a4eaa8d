"""The servers and the data of benches/sql.

Each data set is written once, into a directory that is then left alone. A measurement runs on a copy,
so `--keep` can reuse the data in later runs.
"""

import contextlib
import csv
import json
import os
import random
import shutil
import subprocess
import time
import uuid
from pathlib import Path

import harness
from harness import Failure, launcher, say
from raw_clients import SqlClient

FLIGHTS = harness.ROOT / "examples/flights"

# A projection fails the run if it processes no event for this many seconds.
STALL_SECONDS = 60


# --- Servers ---


class Postgres:
    """PostgreSQL on a free port. As a context manager, it runs until the end."""

    SETTINGS = ["shared_buffers=1GB", "max_wal_size=4GB", "work_mem=64MB", "jit=off", "unix_socket_directories="]

    def __init__(self, directory):
        installed = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))
        if not installed:
            raise Failure("PostgreSQL is missing: scripts/setup --with-postgres")
        self.programs = installed[-1]
        self.directory = directory
        [self.port] = launcher.free_ports(1)

    def __enter__(self):
        self.directory.mkdir(exist_ok=True)
        if os.getuid() == 0:
            subprocess.run(["chown", "-R", "postgres:", self.directory], check=True)
        if not (self.directory / "data").exists():
            self._run("initdb", "-U", "bench", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync")
        options = " ".join(f"-c {setting}" for setting in [f"port={self.port}", *self.SETTINGS])
        self._run("pg_ctl", "start", "-l", self.directory / "log", "-o", options)
        return self

    def __exit__(self, *_):
        self._run("pg_ctl", "stop", "-m", "fast", "-t", "600")

    def _run(self, program, *arguments):
        # PostgreSQL does not run as root.
        as_user = ["runuser", "-u", "postgres", "--"] if os.getuid() == 0 else []
        command = [*as_user, self.programs / program, "-D", self.directory / "data", *arguments]
        result = subprocess.run(command, cwd="/", capture_output=True, text=True)
        if result.returncode != 0:
            raise harness.command_failure(command, result.stderr)

    def execute(self, *statements):
        with SqlClient(self.port) as client:
            for statement in statements:
                client.query(statement)

    def copy(self, table, rows):
        command = ["psql", "-Xq", f"postgresql://bench@127.0.0.1:{self.port}/postgres"]
        command += ["-c", f"COPY {table} FROM STDIN (FORMAT csv)"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as process:
            csv.writer(process.stdin).writerows(rows)
        if process.returncode != 0:
            raise Failure(f"loading {table} into PostgreSQL failed")


@contextlib.contextmanager
def annals_sql(program, cluster):
    """Runs annals-sql for a cluster, and yields its port."""
    command = [program, f"--server={cluster.url}", "--listen=127.0.0.1:0", "--log=warn"]
    # Beside appends, a scan is background work and may take long.
    command += ["--statement-timeout=10m", "--shutdown-timeout=1s", "--print-address", "--until-stdin-ends"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=launcher.clean_environment(), text=True, **pipes) as process:
        address = process.stdout.readline()
        if not address:
            raise Failure("annals-sql did not start")
        yield int(address.rpartition(":")[2])


# --- Data sets ---


class DataSet:
    """The same data in a stopped cluster and in a stopped PostgreSQL. A subclass implements `fill`."""

    nodes = 1

    def __init__(self, directory, binary, size):
        self.binary = binary
        self.size = size
        self.directory = directory / f"{type(self).__name__.lower()}-{size}"
        self.copy_directory = directory / "copy"
        complete = self.directory / "complete"
        if complete.exists():
            return

        say(f"writing {self.directory.name}")
        shutil.rmtree(self.directory, ignore_errors=True)
        with self._cluster(self.directory) as cluster, Postgres(self.directory / "postgres") as postgres:
            cluster.start()
            self.fill(cluster, postgres)
            postgres.execute("VACUUM ANALYZE")
            cluster.settle()
            cluster.stop(harness.STOP_TIMEOUT)
        complete.touch()

    def fill(self, cluster, postgres):
        raise NotImplementedError

    def _cluster(self, directory, ports=None):
        return harness.Cluster.create(self.binary, directory, self.nodes, ports=ports, log_level="warn")

    @contextlib.contextmanager
    def running_copy(self):
        """Yields a cluster and a PostgreSQL that run on a copy of the data."""
        originals = launcher.Cluster(self.directory).nodes
        shutil.rmtree(self.copy_directory, ignore_errors=True)
        with contextlib.ExitStack() as stack:
            stack.callback(shutil.rmtree, self.copy_directory, ignore_errors=True)
            cluster = stack.enter_context(self._cluster(self.copy_directory, [node.port for node in originals]))
            for original, node in zip(originals, cluster.nodes, strict=True):
                shutil.copytree(original.data, node.data, copy_function=harness.link_or_copy)
            shutil.copytree(self.directory / "postgres", self.copy_directory / "postgres")
            # The writeback of the copies would otherwise disturb the first measurement.
            os.sync()

            postgres = stack.enter_context(Postgres(self.copy_directory / "postgres"))
            cluster.start()
            cluster.settle(quiet_seconds=0.25)
            yield cluster, postgres


class Flights(DataSet):
    """The events of examples/flights, on three nodes."""

    nodes = 3

    def fill(self, cluster, postgres):
        file = self.directory / "events.ndjson"
        with file.open("w") as output:
            command = [FLIGHTS / "python", FLIGHTS / "history.py", f"--events={self.size}"]
            subprocess.run(command, stdout=output, check=True)
        cluster.annals("log", "import", "--no-verify", "--file", file)

        postgres.execute("""CREATE TABLE events (position bigint, stream text, revision bigint, type text, id uuid,
            created timestamptz, data json, metadata json)""")
        with file.open() as lines:
            postgres.copy("events", self._rows(lines))
        postgres.execute(
            "ALTER TABLE events ADD PRIMARY KEY (position)",
            "CREATE UNIQUE INDEX ON events (stream, revision)",
            "CREATE INDEX ON events (type)",
        )
        file.unlink()

    @staticmethod
    def _rows(lines):
        revisions = {}
        for position, line in enumerate(lines, 1):
            event = json.loads(line)
            stream = event["stream"]
            revisions[stream] = revisions.get(stream, -1) + 1
            bodies = [compact(event["data"]), compact(event["metadata"])]
            yield [position, stream, revisions[stream], event["type"], event["id"], event["created"], *bodies]


class States(DataSet):
    """A projection with `size` states and two indexes, and the same rows in a table."""

    NAME = "flights"

    # Every twentieth flight is delayed.
    DELAYED_STEP = 20

    def fill(self, cluster, postgres):
        states = list(self.states(range(self.size), version=0))
        append_states(cluster, states)
        create_projection(cluster, self.NAME, self.size, with_indexes=True)

        postgres.execute("CREATE TABLE flights (partition text, status text, delay bigint, gate text, state json)")
        postgres.copy("flights", map(table_row, states))
        postgres.execute(
            "ALTER TABLE flights ADD PRIMARY KEY (partition)",
            "CREATE INDEX ON flights (status, delay)",
            "CREATE INDEX ON flights (gate)",
        )

    def states(self, numbers, version):
        """Yields these flights. All delays differ, and each version shuffles them."""
        delays = list(range(self.size))
        random.Random(version).shuffle(delays)
        for number in numbers:
            status = ["Scheduled", "Boarding", "Departed"][number % 3] if number % self.DELAYED_STEP else "Delayed"
            gate = f"G{(number + version) % 200}"
            yield {"flight": f"F{number}", "status": status, "delay": delays[number], "gate": gate}

    def change_delayed(self, cluster, postgres, version):
        """Gives each delayed flight a new delay and gate, on both sides."""
        states = list(self.states(range(0, self.size, self.DELAYED_STEP), version))
        processed = processed_events(cluster)
        append_states(cluster, states)
        wait_for_projection(cluster, self.NAME, processed + len(states))

        postgres.execute("CREATE UNLOGGED TABLE changes (LIKE flights)")
        postgres.copy("changes", map(table_row, states))
        postgres.execute(
            "ANALYZE changes",
            """UPDATE flights SET delay = changes.delay, gate = changes.gate, state = changes.state
                FROM changes WHERE flights.partition = changes.partition""",
            "DROP TABLE changes",
        )


class Changes(States):
    """`size` events that create half as many states and then change each once. It has no projection."""

    def fill(self, cluster, postgres):
        for version in range(2):
            append_states(cluster, self.states(range(self.size // 2), version))


class Histories(States):
    """`size` events, of which each flight has ten in a stream of its own, and the projection of their states."""

    VERSIONS = 10

    def __init__(self, directory, binary, size):
        self.flights = max(1, size // self.VERSIONS)
        super().__init__(directory, binary, self.flights * self.VERSIONS)

    def fill(self, cluster, postgres):
        def stream_of(_, state):
            return f"board-{state['flight']}"

        versions = [list(self.states(range(self.flights), version)) for version in range(self.VERSIONS)]
        append_states(cluster, (state for states in versions for state in states), stream_of)
        postgres.execute("CREATE TABLE events (stream text, revision bigint, type text, data json)")
        for revision, states in enumerate(versions):
            postgres.copy("events", ([stream_of(0, state), revision, "Changed", compact(state)] for state in states))
        create_projection(cluster, self.NAME, self.size, with_indexes=True)

        postgres.execute("CREATE TABLE flights (partition text, status text, delay bigint, gate text, state json)")
        postgres.copy("flights", map(table_row, versions[-1]))
        postgres.execute("CREATE INDEX ON flights (status, delay)", "CREATE UNIQUE INDEX ON events (stream, revision)")


def compact(document):
    return json.dumps(document, separators=(",", ":"))


def table_row(state):
    return [state["flight"], state["status"], state["delay"], state["gate"], compact(state)]


# --- Projections ---

COLUMNS = 'columns: { status: "text", delay: "bigint", gate: "text" }'
INDEXES = 'indexes: [["status", "delay"], ["gate"]]'
FOLD = 'fromCategory("board").partitionBy((event) => event.data.flight).when({ Changed: (_, event) => event.data });'


def append_states(cluster, states, stream_of=lambda number, _: f"board-{number // 10_000}"):
    """Appends one event for each state. By default they share a few streams, which makes the import quick."""
    file = cluster.directory / "states.ndjson"
    prefix = uuid.uuid4().hex[:20]
    with file.open("w") as output:
        for number, state in enumerate(states):
            head = f'"stream":"{stream_of(number, state)}","type":"Changed","id":"{prefix}{number:012x}"'
            output.write(f'{{{head},"data":{compact(state)}}}\n')
    cluster.annals("log", "import", "--append", "--no-verify", "--file", file)
    file.unlink()


def create_projection(cluster, name, events, with_indexes):
    """Creates a projection, and returns the seconds until it has processed this many events."""
    script = cluster.directory / "projection.js"
    script.write_text(f"options({{ {COLUMNS}, {INDEXES} }});\n{FOLD}" if with_indexes else FOLD)
    processed = processed_events(cluster)
    started = time.monotonic()
    cluster.annals("projection", "create", name, "--file", script)
    wait_for_projection(cluster, name, processed + events)
    return time.monotonic() - started


def processed_events(cluster):
    return harness.total([harness.metrics(node) for node in cluster.nodes], "annals_projection_events_total")


def wait_for_projection(cluster, name, processed_target):
    """Waits until `processed_events` has reached a value, and the last step is committed."""
    position = cluster.position()
    processed = 0
    progressed_at = time.monotonic()
    while processed < processed_target:
        time.sleep(0.1)
        if (current := processed_events(cluster)) > processed:
            processed = current
            progressed_at = time.monotonic()
        elif time.monotonic() - progressed_at > STALL_SECONDS:
            raise Failure(f"the projection is stalled: {cluster.annals('projection', 'show', name)}")
    cluster.annals("projection", "state", name, "--partition", "F0", "--at-least", position)
