"""What PostgreSQL cannot be asked about: pushdown, the past, projections that lag, and unusual data."""

import json
import re
from datetime import date, datetime, timedelta

import oracle
import psycopg
import pytest
from kurrentdbclient import NewEvent, StreamState
from support import Deployment, wait_until

COUNTERS = """
options({ columns: { value: "bigint" } });
fromCategory("%s").foreachStream().when({
  Set: (state, event) => ({ value: event.data.value }),
  Fail: () => { throw new Error("failed on purpose"); },
});
"""


@pytest.fixture(scope="module")
def client(single, postgres):
    oracle.load(single, postgres)
    return single.client()


@pytest.fixture
def db(client, single_sql):
    with single_sql.connect() as connection:
        yield connection


def append(client, stream, *data, event_type="Set"):
    """Appends events together, and returns the position of the last one."""
    events = [NewEvent(event_type, item if isinstance(item, bytes) else json.dumps(item).encode()) for item in data]
    return client.append_to_stream(stream, current_version=StreamState.ANY, events=events)


def rows(db, statement, parameters=None):
    return db.execute(statement, parameters).fetchall()


def sqlstate(db, statement, parameters=None):
    with pytest.raises(psycopg.Error) as failure:
        rows(db, statement, parameters)
    return failure.value.sqlstate


def plan(db, statement):
    return "\n".join(line for (line,) in rows(db, f"EXPLAIN ANALYZE {statement}"))


def warnings_of(db):
    warnings = []
    db.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    return warnings


def create_counters(single, name):
    single.annals("projection", "create", name, "--file", "-", stdin=COUNTERS % name)


@pytest.mark.parametrize(
    ("statement", "source"),
    [
        ("SELECT * FROM events WHERE stream = 'order-1' OR stream = 'order-2'", "reads: order-1, order-2"),
        ("SELECT * FROM events WHERE type IN ('Noted') AND stream LIKE 'order%'", "reads: $et-Noted"),
        ("SELECT * FROM events WHERE category = 'links' AND revision BETWEEN 2 AND 4", "reads: $ce-links"),
        ("SELECT * FROM events WHERE correlation_id = 'c1' AND created >= '2024-03-15'", "reads: $bc-c1"),
        ("SELECT * FROM events WHERE 'order:2' = ANY (tags)", "reads: $tag-order:2"),
        ("SELECT * FROM events WHERE tags @> '{user:bob,order:2}' ORDER BY position DESC", "reads: $tag-order:2"),
        ("SELECT * FROM events WHERE tags && '{user:bob}' AND '{order:2}' <@ tags", "reads: $tag-order:2"),
        ("SELECT * FROM events WHERE created::date = '2024-03-12'", "node narrows by"),
        ("SELECT * FROM events WHERE date_trunc('day', created) = '2024-03-12'", "node narrows by"),
        ("SELECT * FROM events ORDER BY created DESC LIMIT 3", "order: position DESC"),
        ("SELECT * FROM events WHERE stream IN (SELECT 'plain')", "reads: plain"),
        (
            "WITH e AS (SELECT * FROM events) SELECT * FROM e WHERE stream = 'plain' ORDER BY position LIMIT 2",
            "limit: 2",
        ),
        ("SELECT * FROM flights WHERE status = 'Delayed' ORDER BY delay DESC LIMIT 3", "reads: index (status,delay)"),
    ],
)
def test_the_node_sends_only_the_rows_of_the_result(db, statement, source):
    count = len(rows(db, statement))
    assert count > 0
    assert source in plan(db, statement)
    assert f"rows received: {count}\n" in plan(db, statement)
    db.execute("SET annals.pushdown = off")
    assert f"rows received: {count}\n" not in plan(db, statement)


def rows_received(db, statement):
    """Returns the number of rows that the nodes sent for all scans of a statement."""
    return sum(int(count) for count in re.findall(r"rows received: (\d+)", plan(db, statement)))


TWO_ORDERS = "(VALUES ('order-5'), ('order-9'), (NULL)) v(k)"


@pytest.mark.parametrize(
    ("source", "column"),
    [
        (f"{TWO_ORDERS} JOIN events e ON e.stream = k", "stream"),
        (f"events e, {TWO_ORDERS} WHERE k = e.stream", "stream"),
        (f"{TWO_ORDERS} LEFT JOIN events e ON e.stream = k WHERE k IS NOT NULL", "stream"),
        ("generate_series(30, 2500) g JOIN events e ON e.stream = 'order-' || g", "stream"),
        ("(VALUES ('Noted')) v(k) JOIN events e ON e.type = k", "type"),
        ("(VALUES ('c1'), ('c2')) v(k) JOIN events e ON e.correlation_id = k", "correlation_id"),
        ("(VALUES ('order:2'), ('order:3')) v(k) JOIN events e ON k = ANY (e.tags)", "tags"),
        ("(VALUES ('order:2')) v(k) JOIN events e ON e.tags @> ARRAY[k]", "tags"),
        ("(VALUES ('order:2')) v(k) JOIN events e ON e.tags && ARRAY[k]", "tags"),
        (f"events WHERE EXISTS (SELECT FROM {TWO_ORDERS} WHERE k = stream)", "stream"),
        ("events WHERE EXISTS (SELECT FROM unnest('{c1,c2}'::text[]) k WHERE k = correlation_id)", "correlation_id"),
        (f"events WHERE stream IN (SELECT k FROM {TWO_ORDERS} WHERE k <> type)", "stream"),
        ("events WHERE stream IN (SELECT 'order-' || g FROM generate_series(30, 2500) g)", "stream"),
        ("(VALUES ('A1'), ('B2')) v(k) JOIN flights f ON f.gate = k", "gate"),
        ("flights f JOIN (VALUES ('flight-1'), ('flight-2')) v(k) ON f.partition = k", "partition"),
    ],
)
def test_a_join_reads_only_the_rows_with_its_keys(db, source, column):
    statement = f"SELECT * FROM {source}"
    count = len(rows(db, statement))
    assert rows_received(db, statement) == count > 0
    assert f"join keys: {column} from" in plan(db, statement)

    db.execute("SET annals.pushdown = off")
    assert len(rows(db, statement)) == count < rows_received(db, statement)
    assert "join keys" not in plan(db, statement)


def test_a_join_looks_up_streams_by_name(single, db):
    client = single.client()
    for stream in "shelf-1", "shelf-10", "shelf-20", "shelf-3":
        append(client, stream, {})
    names = "(VALUES ('shelf-1'), ('shelf-1'), ('shelf-2'), ('shelf-3'), (''), ('$all'), (NULL)) v(stream)"
    statement = f"SELECT stream, events FROM {names} JOIN streams USING (stream) ORDER BY 1"
    assert rows(db, statement) == [("shelf-1", 1), ("shelf-1", 1), ("shelf-3", 1)]
    assert rows_received(db, statement) == 2


@pytest.mark.parametrize("count", [30, 300], ids=["in one page", "in more than a page"])
def test_a_join_finds_many_streams_by_name(single, db, count):
    client = single.client()
    for number in range(count):
        append(client, f"crate{count}-{number * 2}", {})
    statement = f"SELECT n FROM generate_series(0, 39) n JOIN streams ON stream = 'crate{count}-' || n ORDER BY 1"
    assert rows(db, statement) == [(number,) for number in range(0, 40, 2)]
    assert rows_received(db, statement) == 20


def test_states_joined_with_their_events_read_only_those_streams(db):
    [(states,)] = rows(db, "SELECT count(*) FROM flights WHERE gate = 'A1'")
    [(events,)] = rows(db, "SELECT count(*) FROM flights JOIN events ON stream = partition WHERE gate = 'A1'")
    for statement in [
        "SELECT * FROM flights JOIN events ON stream = partition",
        "SELECT * FROM events JOIN flights ON stream = partition",
        "SELECT (SELECT max(revision) FROM events WHERE stream = partition) FROM flights",
    ]:
        assert rows_received(db, f"{statement} WHERE gate = 'A1'") == states + events, statement

    latest = "SELECT * FROM events WHERE stream = partition ORDER BY position DESC LIMIT 1"
    assert rows_received(db, f"SELECT * FROM flights, LATERAL ({latest}) e WHERE gate = 'A1'") == 2 * states
    scalar = latest.replace("*", "data->>'status'")
    assert rows_received(db, f"SELECT ({scalar}) FROM flights WHERE gate = 'A1'") == 2 * states < states + events


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("v JOIN e ON k = ANY (tags)", 39_999),
        ("e LEFT JOIN v ON tags @> ARRAY[k]", 39_999),
        ("e JOIN e AS other ON e.tags && other.tags", 59_998),
        ("v WHERE EXISTS (SELECT FROM e WHERE k = ANY (tags))", 20_000),
        ("e WHERE NOT EXISTS (SELECT FROM v WHERE ARRAY[k + 9] <@ tags)", 8),
    ],
)
def test_a_join_on_elements_does_not_test_all_pairs(db, source, count):
    # Testing 400 million pairs would take minutes.
    db.execute("SET statement_timeout = '20s'")
    tables = "v AS (SELECT generate_series(1, 20000) AS k), e AS (SELECT ARRAY[k, k + 1, k] AS tags FROM v)"
    assert rows(db, f"WITH {tables} SELECT count(*) FROM {source}") == [(count,)]


def test_a_lateral_subquery_runs_once_for_each_value(db):
    first = "SELECT * FROM events WHERE stream = 'order-' || g % 3 LIMIT 1"
    statement = f"SELECT * FROM (SELECT g % 3 AS g FROM generate_series(1, 99) g) t, LATERAL ({first}) e"
    assert rows_received(db, statement) == 3


def test_a_lateral_join_can_be_canceled(db):
    db.execute("SET statement_timeout = 200")
    statement = "SELECT count(*) FROM generate_series(1, 100000000) g, LATERAL (SELECT g WHERE g < 0) e"
    assert sqlstate(db, statement) == "57014"
    db.execute("RESET statement_timeout")
    assert rows(db, "SELECT 1") == [(1,)]


def test_parameters_get_their_types_from_their_places(db):
    statement = """SELECT count(*), %s + 1, %s::numeric FROM events
                    WHERE stream = ANY(%s) AND created >= %s AND (%s::text IS NULL OR type = %s) LIMIT %s"""
    expected = rows(db, "SELECT count(*), 3, 1.50 FROM events WHERE stream IN ('order-1', 'plain')")
    assert rows(db, statement, ["2", "1.50", ["order-1", "plain"], "2024-01-01", None, "x", 5]) == expected
    assert sqlstate(db, "SELECT $1") in ("42P02", "08P01")


LIMITS = {
    "brackets": (64, "54001", lambda count: f"SELECT {'(' * count}1{')' * count}"),
    "nested expressions": (399, "54001", lambda count: "SELECT " + " + ".join(["1"] * count)),
    "tables": (249, "54001", lambda count: "SELECT 1 FROM " + ", ".join(f"pi() t{n}" for n in range(count))),
    "grouping sets": (255, "54001", lambda count: f"SELECT 1 FROM pi() n GROUP BY ROLLUP ({', '.join('n' * count)})"),
    "string": (64 << 20, "54000", lambda count: f"SELECT octet_length(repeat('x', {count}))"),
    "jsonb": (200, "54001", lambda count: f"SELECT '{'[' * count}1{']' * count}'::jsonb IS NULL"),
}


@pytest.mark.parametrize("name", LIMITS)
def test_a_statement_at_a_documented_limit_runs_and_one_beyond_it_is_rejected(db, name):
    # The query itself counts as a level and as a subquery, and ROLLUP adds the empty set.
    largest, expected, statement = LIMITS[name]
    assert rows(db, statement(largest))
    assert sqlstate(db, statement(largest + 1)) == expected


def test_functions_describe_the_session(db):
    statement = "SELECT current_user, session_user, current_database(), pg_backend_pid(), version()"
    [(*session, version)] = rows(db, statement)
    assert session == ["admin", "admin", "annals", db.info.backend_pid]
    assert version.startswith("PostgreSQL 15.0")


def test_system_streams_are_only_in_their_own_table(db):
    assert rows(db, "SELECT count(*) FROM events WHERE stream LIKE '$%'") == [(0,)]
    assert rows(db, "SELECT count(*) FROM streams WHERE stream LIKE '$%'") == [(0,)]
    assert rows(db, "SELECT bool_and(stream LIKE '$%') FROM system_events") == [(True,)]


def test_a_projection_whose_name_is_taken_is_in_the_schema_projections(single, client, db):
    create_counters(single, "streams")
    append(client, "streams-1", {"value": 7})
    assert rows(db, "SELECT partition, value FROM projections.streams") == [("streams-1", 7)]
    assert rows(db, "SELECT events FROM streams WHERE stream = 'streams-1'") == [(1,)]


def test_the_name_of_a_projection_is_not_truncated(single, client, db):
    short = "n" * 63
    long = short + "x"
    for value, name in enumerate([short, long]):
        create_counters(single, name)
        append(client, f"{name}-1", {"value": value})
    assert rows(db, f"SELECT value FROM {short}") == [(0,)]
    assert rows(db, f"SELECT {long}.value FROM {long}") == [(1,)]
    assert sqlstate(db, f"SELECT value FROM {short}y") == "42P01"
    assert sqlstate(db, f"WITH {short}y AS (SELECT 99 AS value) SELECT value FROM {long}") == "42P09"
    assert sqlstate(db, f"SELECT (SELECT {long}.value FROM (SELECT 99 AS value) {short}y) FROM {long}") == "42P09"


def test_past_states_and_events_equal_those_of_a_shorter_log(db, postgres):
    for position, created in rows(postgres, "SELECT max(position), created FROM events GROUP BY 2 ORDER BY 1")[50::150]:
        latest = """SELECT DISTINCT ON (stream) stream, data->>'status' FROM events
                     WHERE type = 'FlightChanged' AND position <= %s ORDER BY stream, position DESC"""
        states = rows(postgres, latest, [position])
        count = rows(postgres, "SELECT count(*) FROM events WHERE position <= %s", [position])
        for point in [position, created, created.isoformat()]:
            assert rows(db, "SELECT partition, status FROM flights AS OF %s ORDER BY 1", [point]) == states
            assert rows(db, "SELECT count(*) FROM events FOR SYSTEM_TIME AS OF %s e", [point]) == count
        one_state = "SELECT partition, status FROM flights AS OF %s WHERE partition = %s"
        assert rows(db, one_state, [position, states[0][0]]) == states[:1]
        assert rows(db, one_state, [position, "flight-none"]) == []

        db.execute(f"SET annals.as_of = '{created.isoformat()}'")
        assert rows(db, "SELECT partition, status FROM flights ORDER BY 1") == states
        assert rows(db, "SELECT count(*) FROM events") == count
        assert rows(db, "SELECT count(*) FROM events AS OF annals_position()") == count
        assert rows(db, "SELECT count(*) FROM events AS OF now()") > count
        assert sqlstate(db, "SELECT * FROM streams") == "0A000"
        db.execute("RESET annals.as_of")

        # A pool may give the session to someone else after each transaction.
        with db.transaction():
            db.execute(f"SET LOCAL annals.as_of = {position}")
            assert rows(db, "SELECT count(*) FROM events") == count
        assert rows(db, "SELECT count(*) FROM events") > count
        assert rows(db, f"SELECT count(*) FROM events FOR TIMESTAMP AS OF {position} AS e") == count


def test_set_local_applies_to_the_other_statements_of_its_message(single_sql):
    # psql would print a warning, which fails this call.
    output = single_sql.psql("SET LOCAL annals.as_of = '2000-01'; SELECT count(*) FROM events", "SHOW annals.as_of")
    assert output == "SET\n0\n\n"


def test_a_timestamp_of_an_event_includes_that_event(client, db):
    position = append(client, "tick-1", {})
    [(created,)] = rows(db, "SELECT created FROM events WHERE position = %s", [position])
    for time, expected in [(created, [(position,)]), (created - timedelta(microseconds=1), [])]:
        assert rows(db, "SELECT position FROM events AS OF %s WHERE stream = 'tick-1'", [time]) == expected
        assert rows(db, "SELECT position FROM events WHERE created = %s AND stream = 'tick-1'", [time]) == expected


def test_invalid_points_in_time_are_rejected(client, db):
    position = append(client, "pair-1", {}, {})
    inside_append = position - 1
    without_zone = ["2024-03-12 10:00", datetime.fromisoformat("2024-03-12T10:00")]
    for table in ["events", "flights"]:
        for point in [
            *without_zone,
            date(2024, 3, 12),
            "2024-03-12 UTC",
            position + 1000,
            inside_append,
            -1,
            1.5,
            None,
        ]:
            assert sqlstate(db, f"SELECT count(*) FROM {table} AS OF %s", [point]) == "22023", point
        assert rows(db, f"SELECT count(*) FROM {table} AS OF '1960-01-01T00:00:00Z'") == [(0,)]
    assert sqlstate(db, "SET annals.as_of = '2024-03-12 10:00'") == "22023"
    assert sqlstate(db, "SELECT * FROM events AS OF '1'") == "22023"
    with pytest.raises(psycopg.errors.SyntaxError, match="must directly follow"):
        rows(db, "SELECT * FROM events e AS OF 1")
    assert sqlstate(db, "SELECT * FROM streams AS OF 1") == "0A000"


def test_a_repeatable_read_transaction_keeps_its_position(client, db):
    statement = "SELECT count(*), annals_position() FROM events WHERE stream = 'repeat-1'"
    for level, added in [("REPEATABLE READ", 0), ("READ COMMITTED", 1)]:
        db.execute(f"BEGIN ISOLATION LEVEL {level}")
        [(count, _)] = rows(db, statement)
        position = append(client, "repeat-1", {})
        [(later_count, later_position)] = rows(db, statement)
        assert (later_count - count, later_position >= position) == (added, added)
        db.execute("COMMIT")


def test_a_stalled_projection_warns_or_fails(single, client, db):
    create_counters(single, "stalled")
    append(client, "stalled-1", {"value": 1})
    warnings = warnings_of(db)
    assert rows(db, "SELECT value FROM stalled") == [(1,)]
    assert not warnings

    single.annals("projection", "pause", "stalled")
    position = append(client, "stalled-1", {"value": 2})
    assert rows(db, "SELECT value FROM stalled") == [(1,)]
    assert "is not running" in warnings.pop()
    db.execute(f"SET annals.min_position = {position}")
    assert sqlstate(db, "SELECT value FROM stalled") == "55000"
    single.annals("projection", "resume", "stalled")
    assert rows(db, "SELECT value FROM stalled") == [(2,)]

    db.execute("RESET annals.min_position")
    append(client, "stalled-2", {}, event_type="Fail")
    assert wait_until(lambda: rows(db, "SELECT count(*) FROM stalled") and warnings, "the failure is reported")


@pytest.mark.long
def test_a_projection_that_lags_fails_unless_the_consistency_is_local():
    # Folding these events takes minutes.
    script = """fromCategory("slow").when({ $any: () => { for (let i = 0; i < 1e6; i++) {} return {}; } });"""
    with Deployment(nodes=1, tls=False) as deployment, deployment.start_sql() as server, server.connect() as db:
        append(deployment.client(), "slow-1", *[{}] * 10_000)
        deployment.annals("projection", "create", "slow", "--file", "-", stdin=script)
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="did not reach position"):
            rows(db, "SELECT count(*) FROM slow")
        db.execute("SET annals.consistency = local")
        assert rows(db, "SELECT count(*) FROM slow") in ([(0,)], [(1,)])


def test_past_states_warn_of_deleted_events(single, client, db):
    create_counters(single, "gone")
    position = append(client, "gone-1", {"value": 1})
    client.delete_stream("gone-1", current_version=StreamState.ANY)
    warnings = warnings_of(db)
    assert rows(db, "SELECT * FROM events AS OF %s WHERE category = 'gone'", [position]) == []
    assert rows(db, "SELECT * FROM events WHERE category = 'gone'") == []
    assert not warnings
    assert rows(db, "SELECT * FROM gone AS OF %s", [position]) == []
    assert "lack events" in warnings.pop()


def test_a_field_that_changes_its_type_is_null(single, client, db):
    create_counters(single, "changing")
    for value, expected in [(1, 1), ("2", None), (2.5, None), ({"a": 1}, None), (3, 3)]:
        append(client, "changing-1", {"value": value})
        assert rows(db, "SELECT value, state->'value' FROM changing") == [(expected, value)]
        assert rows(db, "SELECT count(*) FROM changing WHERE value > 0") == [(int(expected is not None),)]


def test_unusual_data_fail_only_the_expressions_that_cannot_represent_them(client, db):
    def value(expression, data):
        position = append(client, "odd-1", data)
        return f"SELECT {expression} FROM events WHERE position = {position}"

    for invalid in [b"{", b'"\xff"', b'"\x00"', b"", b"NaN", b"[" * 10_000]:
        assert rows(db, value("data, bytes", invalid)) == [(None, invalid)]

    nul = rb'{"a": "\u0000", "b": "\ud800", "c": 1}'
    assert rows(db, value("data::text, data->>'c'", nul)) == [(nul.decode(), "1")]
    assert sqlstate(db, value("data->>'a'", nul)) == "22P05"
    assert sqlstate(db, value("data->>'b'", nul)) == "22P02"
    assert sqlstate(db, value("data::jsonb", nul)) == "22P05"

    deep = b"[" * 10_000 + b"]" * 10_000
    assert rows(db, value("length(data->0->>0)", deep)) == [(len(deep) - 4,)]
    assert sqlstate(db, value("data::jsonb", deep)) == "54001"

    assert rows(db, value("(data->>0)::numeric", b"[1e999]")) == [(10**999,)]
    assert sqlstate(db, value("(data->>0)::float8", b"[1e999]")) == "22003"
    assert sqlstate(db, value("data::jsonb", b"[1e999999999]")) == "22003"


@pytest.mark.long
def test_an_event_of_16_megabytes_is_one_row():
    data = json.dumps({"text": "x" * 16_000_000, "last": 1}).encode()
    with Deployment(nodes=1, tls=False) as deployment, deployment.start_sql() as server:
        append(deployment.client(), "large-1", data)
        assert server.rows("SELECT data->>'last', data::text FROM events") == [("1", data.decode())]


@pytest.mark.long
def test_groups_and_sorts_spill_to_files(single):
    groups = "SELECT n % 60000 AS key, repeat('x', 100) || n % 60000, sum(n), avg(n) FROM generate_series(1, 120000) n"
    statement = f"SELECT count(*), sum(sum), sum(avg), (array_agg(key) FILTER (WHERE key > 59997))[1] FROM ({groups} GROUP BY 1, 2 ORDER BY 1 DESC) g"
    with single.start_sql("--statement-memory-max", "16MiB", "--statement-timeout", "10m") as server:
        assert server.rows(statement) == [(60000, 7200060000, 3600030000, 59999)]
    with single.start_sql("--statement-memory-max", "16MiB", "--spill-max", "1KiB") as server, server.connect() as db:
        assert sqlstate(db, statement) == "53100"


def test_a_nul_in_a_text_is_replaced(client, db):
    position = append(client, "nul-1", {}, event_type="a\0b")
    statement = f"SELECT %s FROM events WHERE position = {position}"
    for binary in [False, True]:
        assert db.execute(statement % "type", binary=binary).fetchall() == [("a\ufffdb",)]
    assert rows(db, statement % "to_json(type)") == [("a\0b",)]
