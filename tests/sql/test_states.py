"""Past states, and statements that read a projection more than once."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from kurrentdbclient import NewEvent, StreamState
from support import wait_until

SUMS = """
options({ columns: { total: "bigint" } });
fromCategory("%s").foreachStream().when({
  $init: () => ({ total: 0 }),
  Add: (state) => ({ total: state.total + %d }),
  Fail: () => { throw new Error("failed on purpose"); },
});
"""


@pytest.fixture(scope="module")
def client(single):
    return single.client()


def append(client, stream, *types):
    events = [NewEvent(event_type, json.dumps({}).encode()) for event_type in types]
    return client.append_to_stream(stream, current_version=StreamState.ANY, events=events)


def create(single, name):
    single.annals("projection", "create", name, "--file", "-", stdin=SUMS % (name, 1))


def test_simultaneous_statements_wait_for_their_turn(single, single_sql, client):
    create(single, "queued")
    append(client, "queued-1", *["Add"] * 500)
    with ThreadPoolExecutor(6) as pool:
        answers = list(pool.map(single_sql.rows, ["SELECT total FROM queued AS OF now()"] * 6))
    assert answers == [[(500,)]] * 6


def test_past_states_use_the_script_of_their_time(single, single_sql, client):
    create(single, "updated")
    before = append(client, "updated-1", "Add")
    assert single_sql.rows("SELECT total FROM updated") == [(1,)]
    single.annals("projection", "update", "updated", "--file", "-", stdin=SUMS % ("updated", 100))
    assert single_sql.rows("SELECT total FROM updated AS OF now()") == [(1,)]

    append(client, "updated-1", "Add")
    for table, total in [("updated", 101), ("updated AS OF now()", 101), (f"updated AS OF {before}", 1)]:
        assert single_sql.rows(f"SELECT total FROM {table}") == [(total,)], table


def test_past_states_leave_out_a_failed_event_once_it_is_skipped(single, single_sql, client):
    create(single, "skipping")
    append(client, "skipping-1", "Add", "Fail", "Add")
    past = "SELECT total FROM skipping AS OF now()"
    assert single_sql.rows("SELECT total FROM skipping") == [(1,)]
    with pytest.raises(psycopg.Error, match="cannot be folded"):
        single_sql.rows(past)

    single.annals("projection", "parked", "drop", "skipping", "--partition", "skipping-1", "--yes")
    wait_until(lambda: single_sql.rows("SELECT total FROM skipping") == [(2,)], "the partition has caught up")
    assert single_sql.rows(past) == [(2,)]


def test_a_statement_sees_one_snapshot_of_a_busy_projection(single, single_sql, client):
    create(single, "busy")
    append(client, "busy-1", "Add")
    is_done = threading.Event()

    def write():
        while not is_done.is_set():
            append(client, "busy-1", "Add")

    read = "SELECT total FROM busy WHERE partition = 'busy-1'"
    union = " UNION ALL ".join([read] * 20)
    lateral = f"SELECT total FROM generate_series(1, 20) n, LATERAL ({read} LIMIT n) state"
    with ThreadPoolExecutor(1) as pool, single_sql.connect() as db:
        writing = pool.submit(write)
        try:
            for statement in [union, lateral] * 10:
                totals = db.execute(statement).fetchall()
                assert totals == totals[:1] * 20, statement
        finally:
            is_done.set()
        writing.result()
