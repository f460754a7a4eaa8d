"""Starting, limiting and stopping annals-sql, and the loss of nodes."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import urllib.error
from pathlib import Path

import launcher
import psycopg
import pytest
import wire
from kurrentdbclient import NewEvent, StreamState
from support import HOST, SERVER, SQL_SERVER, TIMEOUT, Deployment, wait_until, wait_until_computing

GUIDE = Path(__file__).parents[2] / "docs/guides/run-sql.md"


def has_exited(pid):
    """An orphan stays a zombie until the machine's first process reaps it."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].startswith("Z")
    except FileNotFoundError, ProcessLookupError:
        return True


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """The files of two unrelated CAs, without the extensions .crt and .key."""
    directories = [tmp_path_factory.mktemp("certs") for _ in range(2)]
    for directory in directories:
        launcher.create_certificates(SERVER, directory)
    return [directory / f"node-{HOST}" for directory in directories]


def test_invalid_options_prevent_the_start(certificates):
    first, second = certificates
    for flags, message in [
        (["--tls-cert", "/missing", "--tls-key", f"{first}.key"], "cannot read /missing"),
        (["--tls-cert", f"{first}.key", "--tls-key", f"{first}.key"], "no PEM certificate"),
        (["--tls-cert", f"{first}.crt", "--tls-key", f"{second}.key"], "cannot use --tls-cert with --tls-key"),
        (["--tls-cert", f"{first}.crt"], "--tls-key"),
        (["--server", "kurrentdb://admin:secret@host"], "no account of its own"),
        (["--temp-dir", "/missing"], "--temp-dir"),
        (["--statement-timeout", "0s"], "between 1ms"),
    ]:
        command = [SQL_SERVER, "--listen", f"{HOST}:0", *flags]
        environment = launcher.clean_environment()
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, env=environment)
        assert (result.returncode, message in result.stderr) == (2, True), result.stderr
        assert "secret" not in result.stderr


def test_a_renewed_certificate_is_used(single, certificates, tmp_path):
    def install(source, extension):
        return shutil.copy(f"{source}.{extension}", tmp_path / extension)

    def is_trusted_by(source):
        try:
            server.connect(sslmode="verify-full", sslrootcert=str(source.with_name("ca.crt"))).close()
        except psycopg.OperationalError:
            return False
        return True

    old, new = certificates
    with single.start_sql("--tls-cert", install(old, "crt"), "--tls-key", install(old, "key")) as server:
        assert is_trusted_by(old)
        install(new, "crt")
        assert is_trusted_by(old), "the new certificate has no key yet"
        install(new, "key")
        assert is_trusted_by(new) and not is_trusted_by(old)


def test_sessions_are_limited(single):
    with single.start_sql("--sessions-max", 1) as server:
        with server.connect(), wire.Connection(server.port) as second:
            assert second.log_in() == "53300"
        wait_until(lambda: server.metric("annals_sql_sessions") == 0, "the session has ended")
        assert server.rows("SELECT 1") == [(1,)]


def test_a_session_yields_and_keeps_its_password_to_itself(sql):
    with sql.connect() as connection:
        pid = connection.info.backend_pid
        assert os.getpriority(os.PRIO_PROCESS, pid) == min(19, os.getpriority(os.PRIO_PROCESS, sql.process.pid) + 10)
        limits = Path(f"/proc/{pid}/limits").read_text()
        assert re.search(r"Max data size +\d+", limits) and re.search(r"Max core file size +0", limits)
        for file in "cmdline", "environ":
            assert launcher.ADMIN_PASSWORD.encode() not in Path(f"/proc/{pid}/{file}").read_bytes()


def test_a_session_can_lower_its_timeouts_but_not_raise_them(single_sql):
    with single_sql.connect() as connection:
        for value, effective in [("5s", "5s"), ("0", "1min"), ("1d", "1min")]:
            connection.execute(f"SET statement_timeout = '{value}'")
            assert connection.execute("SHOW statement_timeout").fetchone() == (effective,)

    for statement, sqlstate in [
        ("SET idle_in_transaction_session_timeout = 1; BEGIN", "25P03"),
        ("SET idle_session_timeout = 1", "57P05"),
    ]:
        with wire.Connection(single_sql.port) as connection:
            connection.log_in()
            connection.send(wire.query(statement))
            connection.until_ready()
            assert connection.until_ready() == [("E", sqlstate)]


def test_a_session_that_does_not_respond_to_a_cancellation_is_killed(single_sql):
    with wire.Connection(single_sql.port) as connection:
        connection.log_in()
        connection.send(wire.query("SELECT sum(n) FROM generate_series(1, 1e15::int8) AS n"))
        wait_until_computing(connection.pid)
        os.kill(connection.pid, signal.SIGSTOP)
        wire.cancel(single_sql.port, connection.pid, connection.secret)
        assert connection.until_ready()[-1] == ("E", "57014")
    assert has_exited(connection.pid)
    assert single_sql.metric('annals_sql_sessions_killed_total{reason="cancel"}') == 1


def test_an_operator_ends_a_session_with_sigint(single_sql):
    with wire.Connection(single_sql.port) as connection:
        connection.log_in()
        os.kill(connection.pid, signal.SIGINT)
        assert connection.until_ready() == [("E", "57P01")]


def test_the_largest_session_is_ended_when_memory_is_short(single):
    growing = (
        "SELECT count(*) FROM (SELECT DISTINCT repeat('x', 10000) || n FROM generate_series(1, 1000000) AS n) AS t"
    )
    with single.start_sql("--memory-max", "150MiB") as server, server.connect() as small, server.connect() as large:
        with pytest.raises(psycopg.errors.OutOfMemory):
            large.execute(growing)
        assert server.metric('annals_sql_sessions_killed_total{reason="memory"}') == 1
        assert small.execute("SELECT 1").fetchone() == (1,)


def test_shutdown_waits_for_transactions(single):
    server = single.start_sql("--shutdown-timeout", "10min")
    with wire.Connection(server.port) as idle, server.connect() as working:
        idle.log_in()
        working.execute("BEGIN")
        server.process.terminate()
        assert idle.until_ready() == [("E", "57P01")]
        with pytest.raises(urllib.error.HTTPError, match="503"):
            server.get("/readyz")

        # systemd signals every process of the unit.
        os.kill(working.info.backend_pid, signal.SIGTERM)
        assert working.execute("SELECT 1").fetchone() == (1,)
        working.execute("COMMIT")
    assert server.process.wait(TIMEOUT) == 0


def test_shutdown_ends_transactions_after_its_timeout(single):
    server = single.start_sql("--shutdown-timeout", "1ms")
    with wire.Connection(server.port) as connection:
        connection.log_in()
        connection.send(wire.query("BEGIN"))
        connection.until_ready()
        assert server.stop() == 0
        assert connection.until_ready() == [("E", "57P01")]


def test_no_session_outlives_a_killed_listener(single):
    server = single.start_sql()
    with wire.Connection(server.port) as connection:
        connection.log_in()
        connection.send(wire.query("SELECT repeat('x', 70000); SELECT sum(n) FROM generate_series(1, 1e15::int8) AS n"))
        connection.receive()
        server.kill()
        wait_until(lambda: has_exited(connection.pid), "the session has exited")
    assert list(server.temp_dir.iterdir()) == []


def test_metrics_are_counted_and_documented(single):
    with single.start_sql() as server, server.connect() as connection:
        connection.execute("SELECT 1; SELECT 2")
        with pytest.raises(psycopg.errors.SyntaxError):
            connection.execute("SELEC")
        wait_until(lambda: server.metric('annals_sql_statements_total{outcome="failed"}') == 1, "it is counted")
        assert server.metric('annals_sql_statements_total{outcome="succeeded"}') == 2
        assert server.metric('annals_sql_logins_total{outcome="accepted"}') == 1
        for name in re.findall(r"# TYPE (\S+)", server.get("/metrics")):
            assert f"`{name}`" in GUIDE.read_text()


def test_logins_fail_while_no_node_is_available():
    with Deployment(nodes=1, tls=False) as deployment, deployment.start_sql() as server:
        assert server.get("/readyz") == "ok\n"
        deployment.launched.kill()
        with wire.Connection(server.port) as connection:
            assert connection.log_in() == "57P03"
        with pytest.raises(urllib.error.HTTPError, match="503"):
            server.get("/readyz")
        assert server.get("/livez") == "ok\n"

        deployment.launched.start()
        assert server.get("/readyz") == "ok\n"
        assert server.rows("SELECT count(*) FROM events") == [(0,)]


def connected_ports(pid):
    """Returns the remote ports of the TCP connections of a process."""
    targets = set()
    for entry in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # The process has closed it since the listing.
            targets.add(os.readlink(entry))
    sockets = [line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
    return {int(fields[2].split(":")[1], 16) for fields in sockets if f"socket:[{fields[9]}]" in targets}


def test_a_scan_that_loses_its_node_continues_or_fails():
    def start_scan(connection, name="scan"):
        cursor = connection.cursor(name)
        cursor.execute("SELECT revision, bytes FROM events WHERE stream = 'bulk-1' ORDER BY position")
        assert cursor.fetchone()[0] == 0
        return cursor

    # 48 MB are more than all buffers between a node and the client.
    count = 480
    with Deployment(nodes=3, tls=False) as cluster, cluster.start_sql() as server:
        client = cluster.client()
        for _ in range(count // 8):
            events = [NewEvent("Bulk", b"\xff" * 100_000, content_type="application/octet-stream") for _ in range(8)]
            client.append_to_stream("bulk-1", events=events, current_version=StreamState.ANY)

        # Cursors that are not read do not block the others.
        with server.connect(autocommit=False) as connection:
            unread = [start_scan(connection, f"unread{number}") for number in range(3)]
            assert sum(1 for _ in start_scan(connection)) == count - 1
            del unread

        # With other nodes left, the scan continues as of its original position.
        with server.connect(autocommit=False) as connection:
            cursor = start_scan(connection)
            client.append_to_stream("bulk-1", events=NewEvent("Late", b"{}"), current_version=StreamState.ANY)
            (node,) = [node for node in cluster.nodes if node.port in connected_ports(connection.info.backend_pid)]
            assert node is not cluster.launched.leader()
            node.kill()
            assert [revision for revision, _ in cursor] == list(range(1, count))

        # Without any, it fails.
        with server.connect(autocommit=False) as connection:
            cursor = start_scan(connection)
            cluster.launched.kill()
            with pytest.raises(psycopg.errors.ConnectionFailure):
                cursor.fetchall()
