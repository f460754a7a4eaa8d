"""`annals sql` and `POST /api/sql`: the rows of psql, the caller's permissions, limits and cancellation."""

import base64
import json
import signal
import ssl
import subprocess
import urllib.error
import urllib.request

import launcher
import pytest
from launcher import ADMIN_PASSWORD, HOST
from support import SERVER, TIMEOUT, Deployment, wait_until, wait_until_computing

ANN = ("ann", "a-long-password")
ADMIN = ("admin", ADMIN_PASSWORD)
ENDLESS = "SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b WHERE a + b = 0"
NOTES = ["", None, 'a,"b"\nc', "<script>ü", "\\."]


@pytest.fixture(scope="module")
def site():
    """A node with TLS and accounts, which knows the address of its annals-sql."""
    address = f"{HOST}:{launcher.free_ports(1)[0]}"
    with Deployment(nodes=1, tls=True, settings=[f"sql_address={address}"]) as deployment:
        lines = "".join(json.dumps({"type": "Noted", "data": {"note": note}}) + "\n" for note in NOTES)
        deployment.annals("stream", "append", "note-1", stdin=lines)
        deployment.annals("stream", "meta", "set", "secret-1", '{"$acl": {"$r": "$admins"}}')
        deployment.annals("stream", "append", "secret-1", "--type", "Hidden", "--data", "{}")
        deployment.annals("user", "create", ANN[0], "--password-stdin", stdin=ANN[1])
        with deployment.start_sql("--listen", address, "--statement-timeout", "10m") as server:
            server.address = address
            deployment.sql = server
            yield deployment


def command(site, *arguments, login=ADMIN):
    url = site.anonymous_url().replace("://", f"://{login[0]}:{login[1]}@") if login else site.anonymous_url()
    return [SERVER, "sql", "--server", url, *arguments]


def annals_sql(site, *arguments, login=ADMIN, stdin=""):
    arguments = command(site, *arguments, login=login)
    return subprocess.run(
        arguments, input=stdin, capture_output=True, text=True, timeout=TIMEOUT, env=launcher.clean_environment()
    )


def post(site, statement, query="", login=ADMIN, content_type="application/json"):
    """Returns the status and the body of the response."""
    headers = {"content-type": content_type}
    if login:
        headers["authorization"] = "Basic " + base64.b64encode(":".join(login).encode()).decode()
    body = json.dumps({"statement": statement}).encode()
    request = urllib.request.Request(f"https://{site.nodes[0].address}/api/sql?{query}", body, headers)
    context = ssl.create_default_context(cafile=site.ca_file)
    try:
        with urllib.request.urlopen(request, context=context, timeout=TIMEOUT) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def result(site, statement, **options):
    status, body = post(site, statement, **options)
    assert status == 200, body
    return json.loads(body)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT position, stream, id, created, data, metadata, bytes FROM events ORDER BY position",
        "SELECT data->>'note' AS note, revision > 1 AS late, revision / 2.0 AS half FROM events ORDER BY position",
        "SELECT type, count(*) FROM events WHERE stream = 'none' GROUP BY 1",
    ],
)
def test_the_rows_are_those_of_psql(site, statement):
    expected = site.sql.psql(f"COPY ({statement}) TO STDOUT (FORMAT csv, HEADER)", flags=["--quiet"])
    # PostgreSQL quotes this value only if it is alone on its line. Both forms mean the same.
    expected = expected.replace("\n\\.,", '\n"\\.",')
    assert annals_sql(site, statement, "-o", "csv").stdout == expected
    assert post(site, statement, "format=csv") == (200, expected)


def test_json_keeps_types_and_distinguishes_null_from_empty(site):
    statement = "SELECT revision, data->>'note' AS note, data FROM events WHERE stream = 'note-1' ORDER BY 1"
    expected = [{"revision": n, "note": note, "data": {"note": note}} for n, note in enumerate(NOTES)]
    printed = annals_sql(site, "-o", "json", stdin=statement).stdout
    assert [json.loads(line) for line in printed.splitlines()] == expected

    answer = result(site, statement)
    assert [column["type"] for column in answer["columns"]][:2] == ["bigint", "text"]
    assert answer["rows"] == [list(row.values()) for row in expected]
    assert not answer["truncated"]

    table = annals_sql(site, "SELECT '' AS a, NULL AS b; SELECT 1 AS c").stdout
    assert table.split() == ["a", "b", '""', "NULL", "c", "1"]
    assert annals_sql(site, "SELECT 1 AS a, 2 AS a", "-o", "json").returncode == 2


def test_a_plan_keeps_its_indentation(site):
    explain = "EXPLAIN SELECT count(*) FROM events WHERE stream = 'note-1'"
    lines = [line for (line,) in site.sql.rows(explain)]
    assert lines[1].startswith(" ")
    assert annals_sql(site, explain).stdout.splitlines() == ["QUERY PLAN", *lines]


def test_a_point_in_time_applies_to_the_statement(site):
    ((position,),) = site.sql.rows("SELECT max(position) FROM events WHERE stream = 'note-1'")
    count = "SELECT count(*) AS n FROM events"
    for at, expected in [(str(position), len(NOTES)), ("2020-01", 0)]:
        assert annals_sql(site, count, "--at", at, "-o", "csv").stdout == f"n\n{expected}\n"
        assert result(site, count, query=f"at={at}")["rows"] == [[expected]]


def test_a_statement_runs_with_the_permissions_of_its_caller(site):
    streams = "SELECT DISTINCT stream FROM events ORDER BY 1"
    assert result(site, streams)["rows"] == [["note-1"], ["secret-1"]]
    assert result(site, streams, login=ANN)["rows"] == [["note-1"]]
    assert annals_sql(site, streams, "-o", "csv", login=ANN).stdout == "stream\nnote-1\n"
    for login in [None, ("ann", "wrong")]:
        assert post(site, streams, login=login)[0] == 401
        rejected = annals_sql(site, streams, login=login)
        assert (rejected.returncode, "ANN-2006" in rejected.stderr) == (1, True), rejected.stderr

    # A form on another site cannot send this content type.
    assert post(site, streams, content_type="text/plain")[0] == 415


def test_a_failed_statement_reports_its_sqlstate(site):
    status, body = post(site, "DELETE FROM events")
    assert (status, json.loads(body)["code"], json.loads(body)["sql"]["sqlstate"]) == (400, "ANN-2021", "25006")
    assert post(site, "SELECT 1; SELECT 2")[0] == 400

    failed = annals_sql(site, "SELECT 1 / (5 - revision - 1) FROM events WHERE stream = 'note-1'")
    assert (failed.returncode, failed.stdout) == (1, "")
    assert "22012" in failed.stderr


def test_the_api_says_when_it_cuts_a_result(site):
    for count, truncated in [(10_000, False), (10_001, True)]:
        statement = f"SELECT * FROM generate_series(1, {count})"
        answer = result(site, statement)
        assert (len(answer["rows"]), answer["truncated"]) == (10_000, truncated)
        assert post(site, statement, "format=csv")[0] == (400 if truncated else 200)
    assert len(annals_sql(site, statement, "-o", "json").stdout.splitlines()) == 10_001

    answer = result(site, "SELECT repeat('x', 3000000) FROM generate_series(1, 4)")
    assert (len(answer["rows"]), answer["truncated"]) == (2, True)


@pytest.mark.parametrize("client", ["annals", "--http1.1", "--http2"])
def test_a_statement_ends_when_nobody_waits_for_it(site, client):
    arguments = command(site, ENDLESS)
    if client != "annals":
        arguments = ["curl", client, "--noproxy", "*", "--cacert", site.ca_file, "--user", ":".join(ADMIN)]
        arguments += ["--json", json.dumps({"statement": ENDLESS}), f"https://{site.nodes[0].address}/api/sql"]

    earlier = len(site.sql.session_pids())
    with subprocess.Popen(arguments, stderr=subprocess.PIPE, env=launcher.clean_environment()) as running:
        (pid,) = wait_until(lambda: site.sql.session_pids()[earlier:], "the session has started")
        wait_until_computing(pid)
        running.send_signal(signal.SIGINT)
        assert running.wait(TIMEOUT) != 0

    # TCP alone reports the closed connection after more than a minute, which must not be the cause.
    wait_until(lambda: site.sql.metric("annals_sql_sessions") == 0, "the session has ended", timeout=50)


def test_the_certificate_and_the_cluster_of_annals_sql_are_verified(site, single, single_sql):
    def error(arguments):
        ran = subprocess.run(arguments, capture_output=True, text=True, env=launcher.clean_environment())
        assert (ran.returncode, "ANN-2020" in ran.stderr) == (5, True), ran.stderr
        return ran.stderr

    # This connection string does not name the CA.
    assert "cannot verify" in error(
        [SERVER, "sql", "SELECT 1", "--server", single.url, "--sql-address", site.sql.address]
    )
    assert "another cluster" in error(command(site, "SELECT 1", "--sql-address", single_sql.address))
    assert single.annals("sql", "SELECT 1 AS a", "-o", "csv", "--sql-address", single_sql.address) == "a\n1\n"
