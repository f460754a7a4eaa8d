"""A statement sees one snapshot while others write."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from kurrentdbclient import NewEvent, StreamState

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
