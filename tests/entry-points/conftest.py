"""Starts one cluster with annals-sql, and writes the events that test_same_results.py describes."""

import json
import socket
import uuid

import launcher
import pytest
from entry_points import READER, STREAM, TAG, TYPE, Site
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState
from support import PASSWORD, SERVER, SQL_SERVER, Deployment

IMPORTED_TIMES = [
    "2024-01-01T00:00:00Z",
    "2024-01-31T12:00:00.0000071Z",
    "2024-01-31T12:00:00.0000079Z",
    "2024-01-31T23:30:00Z",
    "2024-02-01T00:00:00Z",
]

CLOSED = {"$r": [], "$w": [], "$d": [], "$mr": [], "$mw": []}
POLICIES = {
    "streamPolicies": {"closed": CLOSED, "open": CLOSED | {"$r": [READER], "$w": [READER]}},
    "streamRules": [{"startsWith": prefix, "policy": "open"} for prefix in ("order-", "$all", "$ce-", "$et-", "$tag-")],
    "defaultStreamRules": {"userStreams": "closed", "systemStreams": "closed"},
}


def history():
    """Returns an export. An event of another stream precedes each event, so positions and revisions differ."""
    lines = []
    for created in IMPORTED_TIMES:
        for stream, event_type in [("other-1", "Other"), (STREAM, TYPE)]:
            event = {"stream": stream, "type": event_type, "created": created, "id": str(uuid.uuid4()), "data": {}}
            event["metadata"] = {"$tags": [TAG]}
            lines.append(json.dumps(event) + "\n")
    return "".join(lines)


@pytest.fixture(scope="session")
def sql_address():
    return f"{launcher.HOST}:{launcher.free_ports(1)[0]}"


@pytest.fixture(scope="session")
def nodes(tmp_path_factory, sql_address):
    directory = tmp_path_factory.mktemp("entry-points")
    settings = [f"sql_address={sql_address}"]
    with launcher.Cluster.create(SERVER, directory / "cluster", 3, tls=True, settings=settings) as cluster:
        cluster.start()
        nodes = Deployment(cluster)
        (directory / "history.ndjson").write_text(history())
        nodes.annals("log", "import", "--file", directory / "history.ndjson")
        nodes.annals("user", "create", READER, "--password-stdin", stdin=PASSWORD.encode())
        (directory / "policies.json").write_text(json.dumps(POLICIES))
        nodes.annals("auth", "policy", "apply", directory / "policies.json")
        yield nodes


@pytest.fixture(scope="session")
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


@pytest.fixture(scope="session")
def site(nodes, sql_server):
    with KurrentDBClient(nodes.url(READER)) as client:
        events = [NewEvent(TYPE, b"{}"), NewEvent(TYPE, b"{}")]
        client.append_to_stream(STREAM, events=events, current_version=StreamState.ANY)
        positions = [event.commit_position for event in client.get_stream(STREAM)]

        # The reads do not ask for any consistency, so every node must have the events.
        def has_all_events(address):
            url = nodes.url(READER).replace(",".join(nodes.cluster.addresses), address)
            return len(nodes.run("stream", "read", STREAM, "-o", "json", "--server", url).stdout.splitlines()) == 7

        nodes.wait_until(lambda: all(map(has_all_events, nodes.cluster.addresses)), "all nodes have the events")
        yield Site(nodes, client, positions)
