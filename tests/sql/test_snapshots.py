"""A statement sees one snapshot while others write."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psycopg
import pytest
from kurrentdbclient import NewEvent, StreamState
from support import wait_until

EVENTS = "SELECT stream, revision FROM events WHERE category = %s ORDER BY 1, 2"
STREAMS = "SELECT stream, events, last_revision FROM streams WHERE category = %s ORDER BY 1"


def append(client, stream):
    return client.append_to_stream(stream, current_version=StreamState.ANY, events=[NewEvent("Seen", b"{}")])


@pytest.mark.parametrize("change", ["append", "truncate", "delete", "tombstone"])
def test_a_transaction_keeps_the_events_that_are_hidden_after_its_start(single, single_sql, change):
    client = single.client()
    stream = f"{change}-1"
    client.set_stream_metadata(stream, metadata={"$maxCount": 1})
    append(client, stream)
    changes = {
        "append": lambda: append(client, stream),
        "truncate": lambda: client.set_stream_metadata(stream, metadata={"$tb": 1}),
        "delete": lambda: client.delete_stream(stream, current_version=StreamState.ANY),
        "tombstone": lambda: client.tombstone_stream(stream, current_version=StreamState.ANY),
    }
    with single_sql.connect() as db:
        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        (position,) = db.execute("SELECT annals_position()").fetchone()
        changes[change]()
        assert db.execute(EVENTS, [change]).fetchall() == [(stream, 0)]
        assert db.execute(STREAMS, [change]).fetchall() == [(stream, 1, 0)]
        db.execute("COMMIT")

        # A read of the past applies the present deletions.
        assert db.execute("SELECT * FROM events AS OF %s WHERE stream = %s", [position, stream]).fetchall() == []


def test_statements_agree_with_the_model_while_others_append(single, single_sql):
    client = single.client()
    max_counts = {"cam-1": 1, "cam-2": 3}
    positions = {}
    for stream, max_count in max_counts.items():
        client.set_stream_metadata(stream, metadata={"$maxCount": max_count})
        positions[stream] = [append(client, stream)]
    stop = threading.Event()

    def write(stream):
        while not stop.is_set():
            positions[stream].append(append(client, stream))

    statement = """
        SELECT annals_position(),
               (SELECT array_agg(position ORDER BY position) FROM events WHERE category = 'cam'),
               (SELECT count(*) FROM events WHERE stream = 'cam-1'),
               (SELECT max(last_position) FROM streams WHERE category = 'cam')
    """
    with ThreadPoolExecutor() as pool, single_sql.connect() as db:
        writers = [pool.submit(write, stream) for stream in max_counts]
        try:
            answers = [db.execute(statement).fetchone() for _ in range(20)]
        finally:
            stop.set()
        for writer in writers:
            writer.result()

    for position, *answer in answers:
        kept = ([at for at in positions[stream] if at <= position][-count:] for stream, count in max_counts.items())
        expected = sorted(itertools.chain(*kept))
        assert answer == [expected, 1, expected[-1]]


def test_parallel_ranges_have_each_event_of_the_snapshot_once(single, single_sql):
    client = single.client()
    for stream in range(9):
        events = [NewEvent(f"Part{number % 2}", b'{"n": %d}' % number) for number in range(1000)]
        client.append_to_stream(f"part-{stream}", current_version=StreamState.ANY, events=events)
    sums = "SELECT type, count(*), sum((data->>'n')::int) FROM events WHERE category = 'part' GROUP BY 1 ORDER BY 1"

    with single_sql.connect() as db:

        def is_parallel(statement):
            return any("parallel ranges" in line for (line,) in db.execute(f"EXPLAIN {statement}"))

        assert is_parallel(sums)
        for aggregate in ["array_agg(position)", "sum(position::float8)", "max(position::numeric)"]:
            assert not is_parallel(f"SELECT {aggregate} FROM events")
        assert not is_parallel("SELECT count(*) FROM (SELECT * FROM events OFFSET 5) e")

        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        db.execute("SELECT annals_position()")
        for stream in ["part-0", "part-8"]:
            client.delete_stream(stream, current_version=StreamState.ANY)
        append(client, "part-4")
        assert db.execute(sums).fetchall() == [("Part0", 4500, 9 * 249_500), ("Part1", 4500, 9 * 250_000)]


COUNTS = """
options({ columns: { seen: "bigint" }, indexes: [["seen"]] });
fromCategory("%s").foreachStream().when({
  $init: () => ({ seen: 0 }),
  Seen: (state) => ({ seen: state.seen + 1, padding: "x".repeat(state.seen ? 0 : %d) }),
});
"""


def create_counts(deployment, name, category, padding=0):
    deployment.annals("projection", "create", name, "--file", "-", stdin=COUNTS % (category, padding))


@contextmanager
def appending(client, *streams):
    """Appends to each stream until the block ends."""
    stop = threading.Event()

    def write(stream):
        while not stop.is_set():
            append(client, stream)

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, stream) for stream in streams]
        try:
            yield
        finally:
            stop.set()
        for writer in writers:
            writer.result()


@pytest.fixture(scope="module")
def busy(single):
    """Two projections that count the events of each stream of the category `busy`."""
    for name in ("busy", "busy_too"):
        create_counts(single, name, "busy")
    for number in range(4):
        append(single.client(), f"busy-{number}")


@pytest.fixture(scope="module")
def flow_reader(cluster):
    """The login of an ordinary account that may read two projections of the category `flow`."""
    login = ("flow-reader", "a-password-for-the-test")
    cluster.annals("user", "create", login[0], "--password-stdin", stdin=login[1])
    for name in ("flows", "flows_too"):
        create_counts(cluster, name, "flow")
        cluster.annals("projection", "grant", name, login[0])
    append(cluster.client(), "flow-1")
    return login


def wait_until_read(sql, projections):
    """A linearizable statement waits until its projections have every acknowledged append."""
    sql.rows(f"SELECT count(*) FROM {projections}")


# Each row has a value from the states, and one that it must not exceed.
NOT_NEWER = {
    "join": """SELECT b.seen, count(*) FROM (SELECT partition, seen FROM busy ORDER BY seen DESC LIMIT 50) b
                 JOIN events e ON e.stream = b.partition GROUP BY b.partition, 1""",
    "position": "SELECT as_of, annals_position() FROM busy",
    "subqueries": "SELECT (SELECT sum(seen) FROM busy), (SELECT count(*) FROM events WHERE category = 'busy')",
    "two projections": """SELECT greatest(a.seen, b.seen), s.events FROM busy a JOIN busy_too b USING (partition)
                            JOIN streams s ON s.stream = a.partition""",
    "lateral": """SELECT b.seen, s.events FROM streams s,
                    LATERAL (SELECT seen FROM busy WHERE partition = s.stream LIMIT 2) b""",
    "changing keys": """SELECT b.as_of, annals_position() FROM busy b
                         WHERE b.seen <> (SELECT max(position) + 1000000 FROM events WHERE category = 'busy')""",
    "states after many rows": """SELECT 0, 0, repeat(n::text, 200) FROM generate_series(1, 9000) n
                                 UNION ALL SELECT as_of, annals_position(), '' FROM busy""",
}


@pytest.mark.parametrize("name", NOT_NEWER)
def test_states_are_not_newer_than_the_statement(single, single_sql, busy, name):
    with appending(single.client(), "busy-0", "busy-1", "busy-2"), single_sql.connect() as db:
        for begin in ["BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"] * 3:
            db.execute(begin)
            db.execute("SELECT count(*) FROM pg_namespace")
            rows = db.execute(NOT_NEWER[name]).fetchall()
            db.execute("COMMIT")
            assert len(rows) in (1, 4, 9004)
            assert [row for row in rows if row[0] > row[1]] == []


@pytest.mark.parametrize(
    "earlier",
    [
        "SELECT version(), attname FROM pg_attribute WHERE attrelid = 'flows'::regclass",
        "EXPLAIN SELECT * FROM flows JOIN events ON stream = partition",
        "SELECT * FROM flows WHERE 1 = 0",
        "SELECT * FROM flows LIMIT 0",
        "SELECT * FROM flows_too",
    ],
)
def test_a_transaction_reads_each_busy_projection_once(cluster, sql, flow_reader, earlier):
    client = cluster.client()
    with appending(client, "flow-1"), sql.connect(*flow_reader) as db:
        db.execute("BEGIN TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY")
        db.execute(earlier)
        append(client, "flow-1")
        wait_until_read(sql, "flows")
        with db.cursor().copy("COPY (SELECT seen, as_of FROM flows) TO STDOUT") as copy:
            [(seen, as_of)] = copy.rows()

        events = "SELECT count(*), annals_position() FROM events WHERE stream = 'flow-1'"
        count, position = db.execute(events).fetchone()
        assert int(seen) <= count and int(as_of) <= position
        append(client, "flow-1")
        assert db.execute(events).fetchone() == (count, position)


@pytest.mark.parametrize("earlier", ["flows_too", "events WHERE stream = 'flow-1'"])
def test_moving_the_position_of_a_transaction_changes_no_earlier_result(cluster, sql, flow_reader, earlier):
    with sql.connect(*flow_reader) as db:
        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        db.execute(f"SELECT * FROM {earlier}")
        append(cluster.client(), "flow-1")
        wait_until_read(sql, "flows, flows_too")
        if earlier == "flows_too":
            db.execute("SELECT * FROM flows")
        with pytest.raises(psycopg.errors.SerializationFailure):
            db.execute("SELECT * FROM flows_too")


def has_caught_up(sql, name):
    try:
        return bool(sql.rows(f"SELECT count(*) FROM {name}"))
    except psycopg.errors.ObjectNotInPrerequisiteState:
        return False


def test_a_select_that_is_too_large_to_be_kept_continues_after_a_restart(single, single_sql):
    client = single.client()
    create_counts(single, "wide", "wide", padding=100_000)
    for number in range(120):
        append(client, f"wide-{number}")
    statement = """SELECT count(*), sum(length(state::text)) > 11000000, max(as_of) <= annals_position(),
                          sum(seen) <= (SELECT count(*) FROM events WHERE category = 'wide') FROM wide"""
    wait_until(lambda: has_caught_up(single_sql, "wide"), "the projection has caught up")
    with appending(client, "wide-0"), single_sql.connect() as db:
        for _ in range(3):
            assert db.execute(statement).fetchall() == [(120, True, True, True)]


def test_a_transaction_that_has_used_its_position_does_not_read_newer_states(single, single_sql):
    client = single.client()
    create_counts(single, "fixed", "fixed")
    append(client, "fixed-1")
    seen = "SELECT seen FROM fixed"
    with single_sql.connect() as db:
        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        assert db.execute(seen).fetchall() == [(1,)]
        append(client, "fixed-1")
        assert single_sql.rows(seen) == [(2,)]
        assert db.execute(f"{seen} AS OF annals_position()").fetchall() == [(1,)]
        with pytest.raises(psycopg.errors.SerializationFailure):
            db.execute(seen)


def test_a_transaction_fails_if_it_loses_a_system_stream(cluster, sql):
    admin = cluster.client()
    password = "a-password-for-the-test"
    for login in ("loser", "stranger"):
        cluster.annals("user", "create", login, "--password-stdin", stdin=password)
    create_counts(cluster, "lost", "lost")
    scripts = "SELECT count(*) FROM system_events WHERE stream = '$projections-lost'"

    def permit(reader):
        admin.set_stream_metadata("$projections-lost", metadata={"$acl": {"$r": reader}})

    permit("loser")
    with sql.connect("loser", password) as loser, sql.connect("stranger", password) as stranger:
        for db, count in [(loser, 1), (stranger, 0)]:
            db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
            assert db.execute(scripts).fetchall() == [(count,)]
        permit("$admins")
        # A linearizable statement waits until its node has the change.
        assert sql.rows(scripts, user="loser", password=password) == [(0,)]

        with pytest.raises(psycopg.errors.SerializationFailure):
            loser.execute(scripts)
        assert stranger.execute(scripts).fetchall() == [(0,)]
