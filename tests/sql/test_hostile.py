"""Bad input ends its own statement or session. Another session and an appender notice nothing."""

import concurrent.futures
import contextlib
import json
import os
import random
import resource
import socket
import struct
import threading
import time
from pathlib import Path

import psycopg
import pytest
import wire
from kurrentdbclient import NewEvent, StreamState
from support import ADMIN_PASSWORD, HOST, wait_until, wait_until_computing

ENDLESS = "SELECT sum(n) FROM generate_series(1, 1e15::int8) AS n"
LARGE = "SELECT repeat(a.stream, 100) FROM events a, events b"


@pytest.fixture(scope="module")
def server(single):
    events = [NewEvent("Filled", b"{}") for _ in range(5000)]
    single.client().append_to_stream("filler-1", events=events, current_version=StreamState.ANY)
    with single.start_sql("--session-memory-max", "400MiB", "--statement-memory-max", "100MiB") as server:
        yield server


@pytest.fixture(scope="module")
def bystander(server):
    with server.connect() as connection:
        yield connection


@pytest.fixture(scope="module")
def appender(single):
    return single.client()


@pytest.fixture(autouse=True)
def others_are_unaffected(server, appender, bystander):
    """Appends events and selects them in another session, during each test and once after it."""
    has_ended = threading.Event()

    def append_and_select():
        event = NewEvent("Checked", b"{}")
        appender.append_to_stream("bystander-1", events=event, current_version=StreamState.ANY)
        newest = bystander.execute("SELECT id FROM events WHERE stream = 'bystander-1' ORDER BY position DESC LIMIT 1")
        assert newest.fetchone() == (event.id,)

    def repeat():
        while not has_ended.wait(0.2):
            append_and_select()

    with concurrent.futures.ThreadPoolExecutor() as threads:
        repeating = threads.submit(repeat)
        yield
        has_ended.set()
        repeating.result()
    append_and_select()
    wait_until(lambda: server.metric("annals_sql_sessions") == 1, "the other sessions have ended")
    assert len(list(server.temp_dir.iterdir())) == 1


def sqlstate_of(connection, statement):
    try:
        connection.execute(statement)
    except psycopg.Error as error:
        return error.sqlstate
    return None


def wait_for_exit(pid):
    wait_until(lambda: not Path(f"/proc/{pid}").exists(), "the session's process has exited")


def test_nothing_is_written_and_no_file_is_opened(server, tmp_path):
    # Opening a FIFO blocks, so a statement that tried would end with a timeout.
    fifo = tmp_path / "fifo.csv"
    os.mkfifo(fifo)
    statements = {
        "INSERT INTO events (stream) VALUES ('a')": "25006",
        "WITH gone AS (DELETE FROM events RETURNING 1) SELECT * FROM gone": "25006",
        "SELECT * INTO copied FROM events": "25006",
        "DROP TABLE events": "25006",
        "CREATE VIEW v AS SELECT 1": "25006",
        f"CREATE EXTERNAL TABLE t STORED AS CSV LOCATION '{fifo}'": "25006",
        f"COPY (SELECT 1) TO '{fifo}'": "25006",
        f"COPY events TO PROGRAM 'cat > {tmp_path}/new'": "25006",
        "COPY events FROM STDIN": "25006",
        f"SELECT * FROM '{fifo}'": "42601",
        f"SELECT pg_read_file('{fifo}')": "42883",
        f'SELECT * FROM "file://{fifo}"': "42P01",
        "SET datafusion.execution.batch_size = 1": "42704",
    }
    rejections = {"25006", "42601", "42P01", "42883", "0A000"}
    with server.connect() as connection:
        for statement, sqlstate in statements.items():
            assert sqlstate_of(connection, statement) == sqlstate, statement
            for wrapper in [
                "EXPLAIN ANALYZE {}",
                "PREPARE p AS {}",
                "COPY ({}) TO STDOUT",
                "DECLARE c CURSOR WITH HOLD FOR {}",
            ]:
                assert sqlstate_of(connection, wrapper.format(statement)) in rejections, (wrapper, statement)
    assert list(tmp_path.iterdir()) == [fifo]


EXPENSIVE = {
    "brackets": ("SELECT " + "(" * 100_000 + "1" + ")" * 100_000, {"54001"}),
    "additions": ("SELECT 1" + "+1" * 20_000, {"54001"}),
    "long list": (f"SELECT 1 FROM events WHERE position IN ({','.join(map(str, range(100_000)))})", {"54001"}),
    "large message": ("SELECT '" + "x" * 2_000_000 + "'", {"54000"}),
    "large value": ("SELECT repeat('x', 2000000000)", {"54000", "53200"}),
    "large values": ("SELECT max(length(repeat(stream, 1000000))) FROM events", {"54000", "53200", "57014"}),
    "recursion": (
        "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT count(*) FROM r",
        {"57014", "0A000"},
    ),
    "endless series": (ENDLESS, {"57014"}),
    "cross join": (
        """SELECT sum(x.one + x.other + y.one)
             FROM (SELECT a.revision AS one, b.revision AS other FROM events a, events b OFFSET 0) x,
                  (SELECT a.revision AS one FROM events a, events b OFFSET 0) y""",
        {"53200", "57014"},
    ),
    "catalog join": (
        "SELECT count(*) FROM pg_attribute a, pg_attribute b, pg_attribute c",
        {"53200", "57014"},
    ),
}


@pytest.mark.parametrize("name", EXPENSIVE)
def test_an_expensive_statement_ends(name, server):
    statement, sqlstates = EXPENSIVE[name]
    with server.connect() as connection:
        pid = connection.info.backend_pid
        if "57014" in sqlstates:
            connection.execute("SET statement_timeout = '1s'")
        assert sqlstate_of(connection, statement) in sqlstates
    wait_for_exit(pid)


def test_the_memory_of_a_failed_statement_is_reused_and_then_released(server):
    # Unlike a cross join, this one cannot spill.
    side = "(SELECT a.revision AS one, b.revision AS other FROM events a, events b OFFSET 0)"
    statement = f"SELECT count(*) FROM {side} x JOIN {side} y ON x.one = y.one AND x.other = y.other"
    with server.connect() as connection:
        # Together, these would exceed the session's memory and end it.
        for _ in range(6):
            assert sqlstate_of(connection, statement) == "53200"
        assert connection.execute("SELECT 1").fetchone() == (1,)
    wait_until(lambda: server.metric("annals_sql_memory_bytes") < 50 << 20, "the memory is released")


def test_a_statement_ends_when_its_client_leaves(server):
    with wire.Connection(server.port) as connection:
        connection.log_in(options="-c statement_timeout=0")
        timeouts = server.metric('annals_sql_statements_total{outcome="cancelled"}')
        connection.send(wire.query(ENDLESS))
        wait_until_computing(connection.pid)
    wait_for_exit(connection.pid)
    assert server.metric('annals_sql_statements_total{outcome="cancelled"}') == timeouts


def test_a_client_that_never_reads_is_disconnected(server):
    kills = server.metric('annals_sql_sessions_killed_total{reason="timeout"}')
    with wire.Connection(server.port) as connection:
        connection.log_in(options="-c statement_timeout=2s")
        connection.send(wire.query(LARGE))
        wait_for_exit(connection.pid)
        with contextlib.suppress(ConnectionResetError):
            while received := connection.receive():
                assert received[0] != "C", "a short result was reported as complete"
    wait_until(lambda: server.metric('annals_sql_sessions_killed_total{reason="timeout"}') > kills, "it is counted")


def test_only_the_right_key_cancels(server):
    with wire.Connection(server.port) as connection:
        connection.log_in()
        # The statement cannot end while its rows are not read.
        connection.send(wire.query("SELECT repeat(stream, 1000) FROM events WHERE stream = 'filler-1'"))
        assert connection.receive()[0] == "T"
        wire.cancel(server.port, connection.pid, connection.secret ^ 1)
        assert connection.until_ready()[-2] == ("C", b"SELECT 5000\0")

    def survives_the_right_key():
        with wire.Connection(server.port) as connection:
            connection.log_in()
            connection.send(wire.query(ENDLESS))
            wait_until_computing(connection.pid)
            wire.cancel(server.port, connection.pid, connection.secret)
            messages = connection.until_ready()
        assert ("E", "57014") in messages and b"statement timeout" not in connection.last_error
        # On a busy machine, the session may be killed before it has stopped its statement.
        return messages[-1] == ("Z", b"I")

    wait_until(survives_the_right_key, "a session survives a cancellation")


def test_a_length_of_1_gib_is_rejected_before_the_login(server):
    with wire.Connection(server.port) as connection:
        connection.send(struct.pack("!i", 1 << 30))
        assert connection.until_ready() == [("E", "54000")]


def test_random_bytes_crash_nothing(server):
    generator = random.Random(39)
    valid = (
        wire.parse("SELECT $1::numeric[]") + wire.bind(b"\0" * 12, formats=[1]) + wire.describe("P") + wire.execute()
    )
    for _ in range(100):
        with wire.Connection(server.port) as connection:
            connection.send(wire.message("", generator.randbytes(generator.randrange(40))))
            assert [tag for tag, _ in connection.until_ready()] == ["E"]

    with wire.Connection(server.port) as connection:
        connection.log_in()
        for _ in range(500):
            body = bytes(generator.choice(b"\0\0\0\1\xffSP") for _ in range(generator.randrange(20)))
            connection.send(valid + wire.message(generator.choice("PBDEC"), body) + wire.SYNC)
            assert connection.until_ready()[-1] == ("Z", b"I")
        connection.send(generator.randbytes(1000))
        assert connection.until_ready() == [("E", "08P01")]
    assert server.metric('annals_sql_sessions_killed_total{reason="crash"}') == 0


def test_silent_connections_use_no_session_and_keep_nobody_out(server):
    _, maximum = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (maximum, maximum))
    with contextlib.ExitStack() as stack:
        silent = [stack.enter_context(wire.Connection(server.port)) for _ in range(1000)]
        assert server.metric("annals_sql_sessions") == 1
        assert server.rows("SELECT 1") == [(1,)]
        assert silent[0].receive() is None
    assert server.metric('annals_sql_connections_rejected_total{reason="too_many_pending"}') > 0


@pytest.mark.long
def test_a_login_that_is_not_finished_is_closed(server):
    with wire.Connection(server.port) as connection:
        connection.send(b"\0")
        assert connection.receive() is None


def own_address():
    """Returns an address of this machine that is not loopback. Connecting with UDP sends nothing."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect(("192.0.2.1", 9))
        return probe.getsockname()[0]


def test_a_password_without_tls_is_asked_for_only_on_loopback(cluster):
    with cluster.start_sql(listen="0.0.0.0") as server:
        with wire.Connection(server.port, own_address()) as connection:
            assert connection.log_in() == "28000"
        with wire.Connection(server.port, HOST) as connection:
            assert connection.log_in(password=ADMIN_PASSWORD) is None
    with cluster.start_sql("--allow-plaintext-passwords", listen="0.0.0.0") as server:
        with wire.Connection(server.port, own_address()) as connection:
            assert connection.log_in(password=ADMIN_PASSWORD) is None


def test_an_attacker_is_slowed_down_and_locks_nobody_else_out(cluster, sql):
    def log_in(source, user, password):
        with wire.Connection(sql.port, source=source) as connection:
            return connection.log_in(user, password)

    # These accounts have never logged in, so no node has their passwords in its cache.
    for user in "victim", "colleague":
        cluster.annals("user", "create", user, "--password-stdin", stdin=f"{user}-password")
    sql.rows("SELECT 1 FROM events LIMIT 1")

    attacker = "127.0.0.2"
    guesses = (log_in(attacker, "victim", f"guess-{number}") for number in range(100))
    assert [next(guesses) for _ in range(6)] == ["28P01"] * 5 + ["28000"]
    assert log_in(HOST, "victim", "victim-password") is None
    assert set(guesses) <= {"28P01", "28000"}
    assert log_in(HOST, "victim", "victim-password") is None
    assert log_in(attacker, "colleague", "colleague-password") is None
    assert "guess-" not in sql.log.read_text()


def test_one_account_cannot_keep_the_sessions_or_its_cursors(cluster, departures):
    cluster.annals("user", "create", "hoarder", "--password-stdin", stdin="hoarder-password")
    with cluster.start_sql("--sessions-max", 3, tls=False) as server, contextlib.ExitStack() as stack:
        idle, reading, third = (stack.enter_context(wire.Connection(server.port)) for _ in range(3))
        assert idle.log_in("hoarder", "hoarder-password") is None
        assert reading.log_in("hoarder", "hoarder-password") is None
        assert third.log_in("hoarder", "hoarder-password") == "53300"
        reading.send(wire.query("BEGIN; DECLARE c CURSOR FOR SELECT * FROM events WHERE category = 'departure'"))
        reading.until_ready()
        reading.send(wire.query("FETCH 1 FROM c"))
        assert "D" in [tag for tag, _ in reading.until_ready()]

        # The second session of the administrator exceeds the limit.
        with server.connect(), server.connect():
            pass

        # Neither client sends anything, and yet both sessions end.
        cluster.annals("user", "disable", "hoarder")
        for connection in idle, reading:
            assert connection.until_ready() == [("E", "28P01")]
        wait_until(lambda: server.metric("annals_sql_sessions") == 0, "the sessions have ended")


def test_a_cursor_delivers_nothing_soon_after_its_account_is_disabled(cluster, departures):
    cluster.annals("user", "create", "leaver", "--password-stdin", stdin="leaver-password")
    with cluster.start_sql(tls=False) as server, wire.Connection(server.port) as connection:
        assert connection.log_in("leaver", "leaver-password") is None
        connection.send(wire.query("BEGIN; DECLARE c CURSOR FOR SELECT * FROM events WHERE category = 'departure'"))
        connection.until_ready()
        connection.send(wire.query("FETCH 1 FROM c"))
        connection.until_ready()

        # The bound is one second. The rest is for a busy machine.
        cluster.annals("user", "disable", "leaver")
        connection.socket.settimeout(4)
        assert connection.until_ready() == [("E", "28P01")]


def test_with_the_certificate_of_a_proxy_a_node_tells_the_clients_apart(cluster):
    def log_in(source, password):
        with wire.Connection(server.port, source=source) as connection:
            return connection.log_in("target", password)

    def audited_addresses():
        entries = (json.loads(event.data) for event in admin.get_stream("$audit"))
        return {entry.get("from") for entry in entries if entry.get("who") == "target"}

    certs = cluster.directory / "certs"
    cluster.annals("cluster", "certs", "--out", certs, "--user", "$proxy")
    cluster.annals("user", "create", "target", "--password-stdin", stdin="target-password")
    admin = cluster.client()
    url = f"{cluster.anonymous_url()}&userCertFile={certs}/user-$proxy.crt&userKeyFile={certs}/user-$proxy.key"
    with cluster.start_sql("--server", url, tls=False) as server:
        # From one address, these guesses would make the node reject the right password too.
        attackers = {"127.0.0.4", "127.0.0.5"}
        for attacker in attackers:
            assert {log_in(attacker, f"{attacker}-{number}") for number in range(4)} == {"28P01"}
        assert log_in(HOST, "target-password") is None
        wait_until(lambda: audited_addresses() >= attackers, "the audit trail names the attackers")


def fetch_from_many_cursors(connection):
    """The stacks of their threads exceed the session's memory several times, so the limit has to keep up."""
    series = "SELECT n FROM generate_series(1, 1e9::int8) AS n"
    declarations = "".join(f"DECLARE c{number} CURSOR FOR {series};" for number in range(64))
    fetches = "".join(f"FETCH c{number};" for number in range(64))
    connection.execute("SET statement_timeout = '30s'")
    connection.execute(f"BEGIN; {declarations} {fetches}")


def test_cursors_that_start_at_once_all_get_a_thread(server):
    for _ in range(8):
        with server.connect() as connection:
            fetch_from_many_cursors(connection)


@pytest.mark.long
def test_cursors_get_a_thread_after_a_pause_in_which_idle_threads_could_exit(server):
    """Tokio's default is to end a thread that has been idle for ten seconds."""

    def repeat(pause_seconds):
        with server.connect() as connection:
            for _ in range(5):
                fetch_from_many_cursors(connection)
                connection.execute("ROLLBACK")
                time.sleep(pause_seconds)
            fetch_from_many_cursors(connection)

    with concurrent.futures.ThreadPoolExecutor() as threads:
        list(threads.map(repeat, [9.7, 9.85, 9.9, 9.95]))
