"""annals-sql, through `annals sql`, HTTP and the console."""

import json
import socket

import corpus
import launcher
import pytest
from support import SQL_SERVER, assert_none

CORPUS = f"FROM events WHERE category = '{corpus.CATEGORY}'"


@pytest.fixture(scope="module", autouse=True)
def sql_server(nodes, sql_address):
    certificate = nodes.directory / "certs" / f"node-{launcher.HOST}"
    command = [SQL_SERVER, "--tls-cert", f"{certificate}.crt", "--tls-key", f"{certificate}.key"]
    environment = launcher.clean_environment() | {
        "ANNALS_SQL_SERVER": f"kurrentdb://{','.join(nodes.cluster.addresses)}?tlsCaFile={nodes.cluster.ca_file}",
        "ANNALS_SQL_LISTEN": sql_address,
        "ANNALS_SQL_HTTP_LISTEN": f"{launcher.HOST}:{launcher.free_ports(1)[0]}",
        "ANNALS_SQL_TEMP_DIR": str(nodes.directory),
    }

    def listens():
        host, port = sql_address.split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    with nodes.background("annals-sql", command, environment):
        nodes.wait_until(listens, "annals-sql listens")
        yield


def query(nodes, statement):
    return nodes.request("/api/sql", json.dumps({"statement": statement}))


def test_the_content_is_unchanged(nodes, written):
    statement = f"SELECT id, data::text, metadata::text, encode(bytes, 'hex') AS bytes {CORPUS}"
    rows = {row["id"]: row for row in map(json.loads, nodes.annals("sql", statement, "-o", "json").splitlines())}

    def is_unchanged(event):
        row = rows[str(event.id)]
        data = bytes.fromhex(row["bytes"]) if row["data"] is None else row["data"].encode()
        # Metadata that is not JSON is NULL.
        metadata = event.metadata if event.is_json else b""
        return data == event.data and (row["metadata"] or "").encode() == metadata

    assert_none([event.name for event in written.events if not is_unchanged(event)], "events have changed")


def test_json_columns_are_printed(nodes, written):
    statement = f"SELECT data, metadata, correlation_id, to_json(correlation_id), tags {CORPUS} ORDER BY position"
    last = nodes.annals("sql", statement, "-o", "json").splitlines()[-1]
    assert json.loads(last)["data"] == {"a": "healthy-sentinel"}, last[:200]

    for event in written.named("raw-value as data", "deep-arrays as data", "huge-exponent as data", "overflow as data"):
        body = query(nodes, f"SELECT data FROM events WHERE position = {event.position}").ok()
        assert event.data in body, f"{event.name} has changed"


@pytest.mark.parametrize("value", ["data->>'a'", "lower(data->>'a')"], ids=["pushed-down", "in-the-engine"])
def test_a_condition_finds_the_sentinel(nodes, written, value):
    rows = json.loads(query(nodes, f"SELECT id {CORPUS} AND {value} = 'healthy-sentinel'").ok())["rows"]
    assert rows == [[str(written.sentinel.id)]], rows


def test_jsonb_converts_or_rejects_the_value(nodes, written):
    failures = []
    for event in written.named("as data"):
        response = query(nodes, f"SELECT length(data::jsonb::text) FROM events WHERE position = {event.position}")
        # As in PostgreSQL, the classes are those of invalid data and of exceeded limits.
        sqlstate = json.loads(response.body).get("sql", {}).get("sqlstate", "")
        if response.status != 200 and not sqlstate.startswith(("22", "54")):
            failures.append(f"{event.name}: {response.body[:200]}")
    assert_none(failures, "statements have failed")
