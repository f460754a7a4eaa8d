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

# Only the projection fails on `Odd`, because it may not emit. A query folds that event.
FAILS_ONLY_LIVE = """
options({ columns: { total: "bigint" }, onError: "%s" });
fromCategory("%s").foreachStream().when({
  $init: () => ({ total: 0 }),
  Add: (state) => ({ total: state.total + 1 }),
  Odd: (state) => { emit("elsewhere", "Seen", {}); return { total: state.total + 1000 }; },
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


def answer(server, statement):
    """Returns the rows of a statement, and its warnings as one string."""
    warnings = []
    with server.connect() as db:
        db.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        return db.execute(statement).fetchall(), "\n".join(warnings)


def wait_for_totals(server, name, *totals):
    def has_totals():
        with server.connect() as db:
            db.execute("SET annals.consistency = local")
            return db.execute(f"SELECT total FROM {name} ORDER BY partition").fetchall() == [(n,) for n in totals]

    wait_until(has_totals, f"{name} has the totals {totals}")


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


@pytest.mark.parametrize("on_error", ["skip", "isolate", "stop"])
def test_past_states_leave_out_a_skipped_event_that_would_now_succeed(single, single_sql, client, on_error):
    name = f"odd_{on_error}"
    single.annals("projection", "create", name, "--file", "-", stdin=FAILS_ONLY_LIVE % (on_error, name))
    append(client, f"{name}-1", "Add", "Odd", "Add")
    past = f"SELECT total FROM {name} AS OF now()"
    if on_error != "skip":
        wait_until(lambda: "is blocked" in answer(single_sql, past)[1], "the event has failed")
        partition = ["--partition", f"{name}-1"] if on_error == "isolate" else []
        single.annals("projection", "parked", "drop", name, *partition, "--yes")
    wait_for_totals(single_sql, name, 2)

    rows, warnings = answer(single_sql, past)
    assert rows == [(2,)]
    assert "may differ" not in warnings
    assert ("lack events" in warnings) == (on_error != "skip")


def erase(single, event):
    """Returns the report."""
    return single.annals("erasure", "create", "--event", event, "--reason", "a test", "--yes", "--wait", "-o", "json")


@pytest.mark.parametrize("on_error", ["skip", "isolate", "stop"])
def test_an_erasure_does_not_bring_back_a_skipped_event(single, single_sql, client, on_error):
    name = f"back_{on_error}"
    single.annals("projection", "create", name, "--file", "-", stdin=FAILS_ONLY_LIVE % (on_error, name))
    append(client, f"{name}-1", "Add", "Add", "Odd", "Add")
    if on_error != "skip":
        past = f"SELECT total FROM {name} AS OF now()"
        wait_until(lambda: "is blocked" in answer(single_sql, past)[1], "the event has failed")
        partition = ["--partition", f"{name}-1"] if on_error == "isolate" else []
        single.annals("projection", "parked", "drop", name, *partition, "--yes")
    wait_for_totals(single_sql, name, 3)

    report = erase(single, f"{name}-1@0")
    assert single_sql.rows(f"SELECT total FROM {name}") == [(2,)]
    assert "had been skipped" not in report

    # The first erasure has redacted the links whose reasons could quote the state. A fault writes none.
    report = erase(single, f"{name}-1@1")
    assert ("had been skipped" in report) == (on_error != "stop")
    assert single_sql.rows(f"SELECT total FROM {name}") == [(1,)]


def test_past_states_follow_an_update_that_repairs_a_partition(single, single_sql, client):
    create(single, "repaired")
    append(client, "repaired-1", "Add")
    at_failure = append(client, "repaired-1", "Fail")
    append(client, "repaired-1", "Add")
    append(client, "repaired-2", "Add")
    wait_for_totals(single_sql, "repaired", 1, 1)
    repair = 'throw new Error("failed on purpose");', "return { total: 10 };"
    single.annals("projection", "update", "repaired", "--file", "-", stdin=(SUMS % ("repaired", 100)).replace(*repair))
    wait_for_totals(single_sql, "repaired", 110, 1)

    for table, rows in [
        ("repaired AS OF now()", [(110,), (1,)]),
        ("repaired AS OF now() WHERE partition = 'repaired-1'", [(110,)]),
        ("repaired AS OF now() WHERE partition = 'repaired-2'", [(1,)]),
        (f"repaired AS OF {at_failure}", [(10,)]),
    ]:
        assert answer(single_sql, f"SELECT total FROM {table} ORDER BY partition") == (rows, ""), table


def test_past_states_from_before_a_rebuild_have_a_warning(single, single_sql, client):
    create(single, "rebuilt")
    before = append(client, "rebuilt-1", "Add")
    single.annals("projection", "rebuild", "rebuilt", "--file", "-", stdin=SUMS % ("rebuilt", 100))
    wait_for_totals(single_sql, "rebuilt", 100)
    assert "rebuilt or reset" in answer(single_sql, f"SELECT total FROM rebuilt AS OF {before}")[1]
    assert answer(single_sql, "SELECT total FROM rebuilt AS OF annals_position()") == ([(100,)], "")


def test_past_states_from_before_a_projection_was_created_again_have_a_warning(single, single_sql, client):
    create(single, "twice")
    before = append(client, "twice-1", "Add")
    single.annals("projection", "delete", "twice", "--yes")
    create(single, "twice")
    assert "created again" in answer(single_sql, f"SELECT total FROM twice AS OF {before}")[1]
    assert answer(single_sql, "SELECT total FROM twice AS OF annals_position()") == ([(1,)], "")


def test_past_states_of_a_pause_that_ended_with_an_update_have_a_warning(single, single_sql, client):
    create(single, "paused")
    before = append(client, "paused-1", "Add")
    wait_for_totals(single_sql, "paused", 1)
    single.annals("projection", "pause", "paused")
    during = append(client, "paused-1", "Add")
    single.annals("projection", "update", "paused", "--file", "-", stdin=SUMS % ("paused", 100))
    single.annals("projection", "resume", "paused")
    wait_for_totals(single_sql, "paused", 101)

    assert "a later script" in answer(single_sql, f"SELECT total FROM paused AS OF {during}")[1]
    assert answer(single_sql, f"SELECT total FROM paused AS OF {before}") == ([(1,)], "")
    assert answer(single_sql, "SELECT total FROM paused AS OF annals_position()") == ([(101,)], "")


def test_past_states_of_a_script_that_reads_the_clock_have_a_warning(single, single_sql, client):
    script = 'fromCategory("clock").foreachStream().when({ Add: () => ({ at: Date.now() }) });'
    single.annals("projection", "create", "clock", "--file", "-", stdin=script)
    append(client, "clock-1", "Add")
    assert "current time" in answer(single_sql, "SELECT state FROM clock AS OF now()")[1]


def test_past_states_of_a_script_that_reads_random_numbers_through_an_alias_have_a_warning(single, single_sql, client):
    script = 'const { random } = Math; fromCategory("alias").when({ Add: () => ({}), Stamp: () => ({ n: random() }) });'
    single.annals("projection", "create", "aliased", "--file", "-", stdin=script)
    before = append(client, "alias-1", "Add")
    append(client, "alias-1", "Stamp")
    assert "random numbers" in answer(single_sql, "SELECT state FROM aliased AS OF now() LIMIT 1")[1]
    assert answer(single_sql, f"SELECT state FROM aliased AS OF {before}")[1] == ""


def test_past_states_have_a_warning_if_an_erasure_used_another_script(single, single_sql, client):
    create(single, "refolded")
    append(client, "refolded-1", "Add", "Add")
    wait_for_totals(single_sql, "refolded", 2)
    single.annals("projection", "update", "refolded", "--file", "-", stdin=SUMS % ("refolded", 100))
    single.annals("erasure", "create", "--event", "refolded-1@0", "--reason", "a test", "--yes", "--wait")
    wait_for_totals(single_sql, "refolded", 100)
    assert "an erasure" in answer(single_sql, "SELECT total FROM refolded AS OF now()")[1]


@pytest.mark.parametrize("change", ["acl", "groups"])
def test_past_states_have_a_warning_if_the_permissions_of_the_owner_have_changed(cluster, sql, change):
    admin = cluster.client()
    name = f"changed_{change}"
    password = "owner-password"
    cluster.annals("user", "create", name, "--group", name + "_team", "--password-stdin", stdin=password)
    cluster.annals("user", "delegates", name, "$admins")
    cluster.annals("projection", "create", name, "--run-as", name, "--file", "-", stdin=SUMS % (name, 1))
    admin.set_stream_metadata(f"{name}-1", metadata={"$acl": {"$r": name + "_team"}})
    append(admin, f"{name}-1", "Add")

    def count_and_warnings(table):
        warnings = []
        with sql.connect(user=name, password=password) as db:
            db.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
            return db.execute(f"SELECT count(*) FROM {table}").fetchone()[0], "\n".join(warnings)

    assert count_and_warnings(name) == (1, "")
    assert count_and_warnings(f"{name} AS OF now()") == (1, "")
    if change == "acl":
        admin.set_stream_metadata(f"{name}-1", metadata={"$acl": {"$r": "$admins"}})
    else:
        cluster.annals("user", "update", name, "--no-groups")
    wait_until(lambda: count_and_warnings(f"{name} AS OF now()")[0] == 0, "the permission is lost")
    assert "permissions of its owner" in count_and_warnings(f"{name} AS OF now()")[1]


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
