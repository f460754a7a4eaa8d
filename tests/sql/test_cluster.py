"""Consistency across nodes, permissions, and the loss of a node."""

import json
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from kurrentdbclient import NewEvent, StreamState
from support import FULL, Deployment, wait_until

ROUNDS = 1000 if FULL else 60
PASSWORD = "analyst-password"

TALLIES = """
options({ columns: { count: "bigint" } });
fromCategory("%s").foreachStream().when({ $init: () => ({ count: 0 }), $any: (state) => ({ count: state.count + 1 }) });
"""


def append(client, stream, count=1, data=b"{}"):
    events = [NewEvent("Tallied", data) for _ in range(count)]
    return client.append_to_stream(stream, current_version=StreamState.ANY, events=events)


@pytest.fixture(scope="module")
def sessions(cluster):
    """One session on each node."""
    cluster.annals("projection", "create", "tallies", "--file", "-", stdin=TALLIES % "tally")
    with (
        cluster.start_sql(nodes=cluster.nodes[0:1]) as first,
        cluster.start_sql(nodes=cluster.nodes[1:2]) as second,
        cluster.start_sql(nodes=cluster.nodes[2:3]) as third,
        first.connect() as one,
        second.connect() as two,
        third.connect() as three,
    ):
        yield [one, two, three]


def test_an_acknowledged_event_and_its_state_are_visible_through_the_other_nodes(cluster, sessions):
    client = cluster.client()
    statement = """SELECT max(position), (SELECT count FROM tallies WHERE partition = 'tally-1')
                     FROM events WHERE stream = 'tally-1' AND position >= %s"""
    leader = cluster.launched.leader()
    followers = [session for session, node in zip(sessions, cluster.nodes, strict=True) if node is not leader]
    for count in range(1, ROUNDS + 1):
        position = append(client, "tally-1")
        assert followers[count % 2].execute(statement, [position]).fetchall() == [(position, count)]


def test_events_of_one_append_are_counted_together_and_all_tables_have_one_position(cluster, sessions):
    client = cluster.client()
    stop = threading.Event()

    def write():
        while not stop.is_set():
            append(client, "batch-1", count=7)

    count = "SELECT count(*) FROM events WHERE stream = 'batch-1'"
    counts = set()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            while len(counts) < ROUNDS // 4 and not writer.done():
                for session in sessions:
                    session.execute(f"SET annals.consistency = {'local' if len(counts) % 2 else 'linearizable'}")
                    [(first,), (second,)] = session.execute(f"{count} UNION ALL {count}").fetchall()
                    session.execute("RESET annals.consistency")
                    assert first == second and first % 7 == 0
                    counts.add(first)
        finally:
            stop.set()
        writer.result()


def test_the_past_is_the_same_on_all_nodes(cluster, sessions):
    client = cluster.client()
    position = append(client, "tally-2", count=3)
    append(client, "tally-2")
    statement = f"""SELECT e.position, e.created, t.count FROM events AS OF {position} e
                      JOIN tallies AS OF {position} t ON partition = stream WHERE stream = 'tally-2' ORDER BY 1"""
    first, *others = [session.execute(statement).fetchall() for session in sessions]
    assert [(row[0], row[2]) for row in first] == [(position - 2, 3), (position - 1, 3), (position, 3)]
    assert others == [first, first]


def outcome(session, statement):
    """Returns everything that the session learns from a statement."""
    notices = []

    def collect(notice):
        notices.append(notice.message_primary)

    session.add_notice_handler(collect)
    try:
        return session.execute(statement).fetchall(), notices
    except psycopg.Error as error:
        return error.sqlstate, str(error), notices
    finally:
        session.remove_notice_handler(collect)


def test_an_account_finds_nothing_of_a_stream_that_it_may_not_read(cluster, sql):
    admin = cluster.client()
    cluster.annals("user", "create", "analyst", "--password-stdin", stdin=PASSWORD)
    cluster.annals("projection", "create", "files", "--file", "-", stdin=TALLIES % "file")
    cluster.annals("projection", "create", "private", "--file", "-", stdin=TALLIES % "file")
    cluster.annals("projection", "grant", "files", "analyst")
    append(admin, "file-open", data=b'{"n": "1"}')
    admin.set_stream_metadata("file-secret", metadata={"$acl": {"$r": "$admins"}})

    statements = [
        "SELECT stream, revision, data FROM events WHERE category = 'file'",
        "SELECT count(*) FROM events WHERE stream = 'file-secret'",
        "SELECT count(*) FROM events WHERE stream || '' LIKE 'file%'",
        "SELECT count(*) FROM system_events WHERE stream LIKE '%file-secret'",
        "SELECT stream, events FROM streams WHERE category = 'file'",
        "SELECT (data->>'n')::int FROM events WHERE category = 'file'",
        "SELECT count(*) FROM events AS OF now() WHERE category = 'file'",
        "SELECT partition, count FROM files AS OF now()",
        "SELECT partition, count FROM files AS OF now() WHERE partition = 'file-secret'",
        "EXPLAIN SELECT * FROM events AS OF 1 WHERE stream = 'file-secret'",
    ]
    with sql.connect("analyst", PASSWORD) as analyst, sql.connect() as administrator:
        before = [outcome(analyst, statement) for statement in statements]
        append(admin, "file-secret", count=3, data=json.dumps({"n": "the secret"}).encode())
        assert [outcome(analyst, statement) for statement in statements] == before
        assert before[0] == ([("file-open", 0, {"n": "1"})], [])
        assert "the secret" in outcome(administrator, statements[5])[1]
        [warning] = before[7][1]
        assert "events that you may read" in warning
        assert outcome(administrator, statements[7])[1] == []

        explain = "EXPLAIN ANALYZE SELECT * FROM events WHERE category = 'file'"
        assert "(4 entries)" in str(outcome(administrator, explain))
        assert "entries" not in str(outcome(analyst, explain))
        assert "rows received: 1" in str(outcome(analyst, explain))
        assert outcome(analyst, "SELECT * FROM private")[0] == "42P01"

        # Each change holds from the next statement on, also for one that is prepared.
        assert analyst.execute("SELECT count(*) FROM files", prepare=True).fetchall() == [(2,)]
        cluster.annals("projection", "revoke", "files", "analyst")
        with pytest.raises(psycopg.errors.UndefinedTable):
            analyst.execute("SELECT count(*) FROM files", prepare=True)
        admin.set_stream_metadata("file-open", metadata={"$acl": {"$r": "$admins"}})
        assert outcome(analyst, statements[0]) == ([], [])
        cluster.annals("user", "password", "analyst", "--password-stdin", stdin="another-" + PASSWORD)
        assert outcome(analyst, statements[0])[0] == "28P01"


def test_each_condition_on_tags_warns_of_unreadable_events(cluster, sql):
    admin = cluster.client()
    cluster.annals("user", "create", "tagger", "--password-stdin", stdin=PASSWORD)
    admin.set_stream_metadata("seat-secret", metadata={"$acl": {"$r": "$admins"}})
    for stream, tags in [("seat-open", ["seat:a", "seat:b"]), ("seat-secret", ["seat:b"])]:
        event = NewEvent("Booked", b"{}", metadata=json.dumps({"$tags": tags}).encode())
        admin.append_to_stream(stream, current_version=StreamState.ANY, events=[event])

    conditions = [
        "'seat:{}' = ANY (tags)",
        "tags && ARRAY['seat:a', 'seat:{}']",
        "'seat:{}' = ANY (tags) OR type = 'Other'",
        "array_position(tags, 'seat:{}') IS NOT NULL",
    ]
    with sql.connect("tagger", PASSWORD) as tagger, sql.connect() as administrator:
        for condition in conditions:
            statement = "SELECT count(*) FROM events WHERE " + condition
            rows, warnings = outcome(tagger, statement.format("b"))
            assert rows == [(1,)] and len(warnings) == 1, condition
            assert "may not read" in warnings[0]
            assert outcome(tagger, statement.format("a")) == ([(1,)], []), condition
            assert outcome(administrator, statement.format("b")) == ([(2,)], []), condition

        tagger.execute("SET annals.pushdown = off")
        [warning] = outcome(tagger, "SELECT count(*) FROM events WHERE 'seat:b' = ANY (tags)")[1]
        assert "may not read" in warning


def test_each_join_on_tags_warns_of_unreadable_events(cluster, sql):
    admin = cluster.client()
    cluster.annals("user", "create", "joiner", "--password-stdin", stdin=PASSWORD)
    admin.set_stream_metadata("desk-secret", metadata={"$acl": {"$r": "$admins"}})
    for stream in ["desk-open", "desk-secret"]:
        event = NewEvent("Booked", b"{}", metadata=json.dumps({"$tags": ["desk:1"]}).encode())
        admin.append_to_stream(stream, current_version=StreamState.ANY, events=[event])

    keys = "(SELECT 'desk:' || n AS tag FROM generate_series({}, {}) n) k"
    join = f"SELECT count(*) FROM {keys} JOIN events e ON k.tag = ANY (e.tags)"
    lateral = f"SELECT count(*) FROM {keys}, LATERAL (SELECT 1 FROM events WHERE tag = ANY (tags) LIMIT 5) e"
    unchecked = [
        join.format(1, 10_001),
        join.format(1, 1) + " OR e.type = k.tag",
        f"SELECT count(k.tag) FROM (SELECT tags AS t FROM events) e LEFT JOIN {keys} ON k.tag = ANY (t)".format(1, 1),
        "SELECT count(*) FROM events, unnest(tags) t WHERE t = 'desk:1'",
        "SELECT count(*) FROM (SELECT DISTINCT ON (stream) tags FROM events) e WHERE 'desk:1' = ANY (tags)",
        "SELECT count(*) FROM events WHERE 'desk:' || (revision + 1) = ANY (tags)",
        "SELECT count(*) FROM events WHERE to_jsonb(tags) ? 'desk:1'",
        "SELECT count(*) FILTER (WHERE 'desk:1' = ANY (tags)) FROM events",
        "SELECT count(*) FROM events WHERE array_to_string(tags, ',') LIKE '%desk:1%'",
        "SELECT count(*) FROM (SELECT unnest(tags) t FROM events) e JOIN (VALUES ('desk:1')) v(t) USING (t)",
        """WITH e AS (SELECT * FROM events)
            SELECT count(*) FROM e JOIN e f USING (position) WHERE 'desk:1' = ANY (e.tags)""",
        "SELECT count(*) FROM events WHERE 'desk:' || (1 + floor(random()))::int = ANY (tags)",
        """WITH RECURSIVE r(t, n) AS (
                SELECT tags, 1 FROM events UNION ALL SELECT t, 2 FROM r WHERE n = 1 AND 'desk:1' = ANY (t))
            SELECT count(*) FROM r WHERE n = 2""",
        """SELECT count(*) FROM (
                SELECT tags FROM events INTERSECT ALL VALUES (ARRAY['desk:1']), (ARRAY['desk:1'])) e""",
        f"""SELECT count(*) FROM {keys.format(1, 1)},
            LATERAL (SELECT 1 FROM events WHERE tag || left(type, 0) = ANY (tags) LIMIT 5) e""",
    ]
    with sql.connect("joiner", PASSWORD) as joiner, sql.connect() as administrator:
        for statement in [join.format(1, 3), join.format(1, 201), lateral.format(1, 3), *unchecked]:
            rows, warnings = outcome(joiner, statement)
            assert rows == [(1,)] and len(warnings) == 1, statement
            assert "may not read" in warnings[0]
            assert ("could not check" in warnings[0]) == (statement in unchecked), statement
            assert outcome(administrator, statement) == ([(2,)], []), statement
        assert outcome(joiner, join.format(2, 202)) == ([(0,)], [])
        assert outcome(joiner, lateral.format(2, 3)) == ([(0,)], [])
        assert outcome(joiner, "SELECT DISTINCT tags FROM events WHERE stream = 'desk-open' ORDER BY 1")[1] == []


@pytest.mark.long
def test_states_that_lose_their_node_fail_instead_of_ending_early():
    # 40 MB are more than all buffers between a node and the client.
    count = 400
    script = """fromCategory("large").foreachStream().when({ $any: () => ({ text: "x".repeat(100000) }) });"""
    with Deployment(nodes=1, tls=False) as deployment, deployment.start_sql() as server:
        client = deployment.client()
        for number in range(count):
            append(client, f"large-{number}")
        deployment.annals("projection", "create", "large", "--file", "-", stdin=script)
        wait_until(lambda: has_states(server, count), "the projection has folded all events")

        with server.connect(autocommit=False) as present, server.connect(autocommit=False) as past:
            cursors = []
            for connection, table in [(present, "large"), (past, "large AS OF now()")]:
                cursors.append(connection.cursor("states"))
                assert cursors[-1].execute(f"SELECT state FROM {table}").fetchone()
            deployment.launched.kill()
            for cursor in cursors:
                with pytest.raises(psycopg.errors.ConnectionFailure):
                    cursor.fetchall()


def has_states(server, count):
    return server.rows("SELECT count(*) FROM large", options="-c annals.consistency=local") == [(count,)]


def test_logins_work_while_any_follower_is_frozen():
    with Deployment(nodes=3, tls=True) as deployment:
        leader = deployment.launched.leader()
        followers = [node for node in deployment.nodes if node is not leader]
        for frozen, healthy in [followers, followers[::-1]]:
            # A follower reports the other one as alive, and the first host never responds.
            os.kill(frozen.pid, signal.SIGSTOP)
            try:
                with deployment.start_sql(nodes=[frozen, healthy, leader]) as server:
                    assert server.rows("SELECT count(*) FROM events") == [(0,)]
            finally:
                os.kill(frozen.pid, signal.SIGCONT)


def test_events_have_their_author_and_the_node_filters_by_it(cluster, sql):
    cluster.annals("user", "create", "writer", "--password-stdin", stdin=PASSWORD)
    append(cluster.client(), "authored-1", count=2)
    append(cluster.client("writer", PASSWORD), "authored-1")
    with sql.connect() as db:
        authors = db.execute("SELECT created_by FROM events WHERE stream = 'authored-1' ORDER BY position")
        assert authors.fetchall() == [("admin",), ("admin",), ("writer",)]

        statement = "SELECT revision FROM events WHERE stream = 'authored-1' AND created_by = 'writer'"
        assert db.execute(statement).fetchall() == [(2,)]
        assert "rows received: 1" in [line.strip() for (line,) in db.execute(f"EXPLAIN ANALYZE {statement}")]

        # The server creates the first account.
        first = db.execute("SELECT created_by FROM system_events WHERE stream = '$user-admin' AND revision = 0")
        assert first.fetchall() == [(None,)]
