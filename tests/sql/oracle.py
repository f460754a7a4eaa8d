"""Loads one log into Annals and into PostgreSQL, and compares their answers.

PostgreSQL gets what the official client returns for each stream, so it knows nothing of scans.
"""

import base64
import contextlib
import json
import random
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import psycopg
from kurrentdbclient import StreamState
from kurrentdbclient.exceptions import NotFoundError, StreamIsDeletedError

# Three weeks in which New York (10 March) and Berlin (31 March) change their clocks.
START = datetime(2024, 3, 9, 22, tzinfo=UTC)
STATUSES = ["Scheduled", "Delayed", "Boarding", "delayed", "Départ", ""]

FLIGHTS = """
options({
  columns: { status: "text", delay: "bigint", load: "double", full: "boolean", due: "timestamptz",
             gate: ["text", "/departure/gate"] },
  indexes: [["status", "delay"], ["gate"]],
});
fromCategory("flight").foreachStream().when({ FlightChanged: (state, event) => event.data });
"""

SCHEMA = """
CREATE TABLE events (position bigint, stream text, category text, revision bigint, type text, id uuid,
                     created timestamptz, correlation_id text, data json, metadata json, bytes bytea,
                     created_by text, tags text[]);
CREATE VIEW streams AS
  SELECT stream, category, count(*) AS events, max(revision) AS last_revision, max(position) AS last_position,
         max(created) AS last_created
    FROM events GROUP BY 1, 2;
CREATE VIEW flights AS
  SELECT stream AS partition, data->>'status' AS status,
         CASE WHEN json_typeof(data->'delay') = 'number' THEN (data->>'delay')::bigint END AS delay,
         (data->>'load')::float8 AS load, (data->>'full')::boolean AS "full", (data->>'due')::timestamptz AS due,
         data#>>'{departure,gate}' AS gate, data AS state
    FROM (SELECT DISTINCT ON (stream) * FROM events
           WHERE category = 'flight' AND type = 'FlightChanged' ORDER BY stream, position DESC) latest;
"""


def generate():
    """Yields the stream, type, data and metadata of each event."""
    chance = random.Random(39)
    for _ in range(600):
        order = chance.randrange(40)
        user = chance.choice(["ann", "bob"])
        tags = [f"user:{user}", f"order:{order}", 'odd, "ü" {}'][: order % 4]
        correlation = json.dumps({"$correlationId": f"c{order % 25}", "user": user, "$tags": tags})
        match chance.randrange(10):
            case 0 | 1 | 2:
                items = [{"sku": f"s{chance.randrange(6)}", "n": chance.randint(1, 4)} for _ in range(order % 4)]
                total = f"{chance.randrange(50000) / 100:.{chance.choice([0, 1, 2, 2])}f}"
                customer = json.dumps({"name": chance.choice(["Ann", "Bob", "Zoë", "O'Neil"]), "vip": order % 3 == 0})
                data = f'{{"total": {total}, "customer":{customer}, "items": {json.dumps(items)}}}'
                yield f"order-{order}", "OrderPlaced", data, correlation
            case 3:
                data = json.dumps({"total": "n/a", "days": chance.choice([None, 1, 2, 7])})
                yield f"order-{order}", "OrderShipped", data, chance.choice([correlation, "", "not json"])
            case 4 | 5 | 6:
                state = {
                    "status": chance.choice([*STATUSES, None]),
                    "delay": chance.choice([None, "unknown", *range(-10, 60, 5)]),
                    "load": chance.choice([None, 0, 0.25, 0.5, 0.875, -1.5]),
                    "full": chance.choice([None, True, False]),
                    "due": chance.choice([None, (START + timedelta(hours=chance.randrange(99))).isoformat()]),
                    "departure": chance.choice([{}, {"gate": f"{chance.choice('AB')}{chance.randrange(3)}"}]),
                }
                yield f"flight-{chance.randrange(70)}", "FlightChanged", json.dumps(state), correlation
            case 7:
                kind = chance.choice(["deleted", "tombstoned", "truncated", "capped", "expired"])
                yield f"{kind}-{chance.randrange(2)}", "OrderPlaced", '{"total": 1, "items": []}', correlation
            case 8:
                stream = chance.choice(["plain", "order", "order_1", "order-1-x", "-odd", "100%-1", "Zürich-1"])
                yield stream, "Noted", chance.choice([b"\xff\x00\xfe", "{broken", "", " [1, 2] ", '"text"', "null"]), ""
            case 9:
                yield f"links-{chance.randrange(2)}", "$>", f"0@order-{order}", ""


def import_events(deployment, events):
    """Imports events with times from START on. Many of them share their time with the previous one."""
    chance = random.Random(7)
    created = START
    lines = []
    for stream, event_type, data, metadata in events:
        created += chance.choice([timedelta(0), timedelta(microseconds=1), timedelta(seconds=chance.uniform(0, 22000))])
        encoded = [base64.b64encode(part if isinstance(part, bytes) else part.encode()) for part in (data, metadata)]
        event = {
            "stream": stream,
            "id": str(uuid.UUID(int=chance.getrandbits(128))),
            "type": event_type,
            "created": created.isoformat(),
            "json": event_type != "$>",
            "dataBase64": encoded[0].decode(),
            "metadataBase64": encoded[1].decode(),
        }
        lines.append(json.dumps(event))
    deployment.annals("log", "import", "--file", "-", "--no-verify", stdin="\n".join(lines))


def hide_events(client, number):
    """Hides events of one stream of each kind."""
    client.delete_stream(f"deleted-{number}", current_version=StreamState.ANY)
    client.tombstone_stream(f"tombstoned-{number}", current_version=StreamState.ANY)
    client.set_stream_metadata(f"truncated-{number}", metadata={"$tb": 2})
    client.set_stream_metadata(f"capped-{number}", metadata={"$maxCount": 2})
    client.set_stream_metadata(f"expired-{number}", metadata={"$maxAge": 3600})


def as_json(content):
    try:
        json.loads(content.decode())
    except ValueError:
        return None
    return content.decode()


def row_of(event):
    name = event.stream_name
    category = name.split("-")[0] if "-" in name else ""
    data = as_json(event.data)
    metadata = as_json(event.metadata)
    return (
        *(event.commit_position, name, category or None, event.stream_position, event.type, event.id),
        *(event.recorded_at, json.loads(metadata or "{}").get("$correlationId"), data, metadata),
        event.data if data is None else None,
        None,  # A node without accounts records no author.
        json.loads(metadata or "{}").get("$tags", []),
    )


def load(deployment, postgres):
    """Fills both databases. Half of the hidden events are scavenged; the others are still in the log."""
    events = list(generate())
    import_events(deployment, events)
    client = deployment.client()
    hide_events(client, 0)
    deployment.annals("log", "scavenge", "start", "--wait")
    hide_events(client, 1)
    deployment.annals("projection", "create", "flights", "--file", "-", stdin=FLIGHTS)

    postgres.execute(SCHEMA)
    with postgres.cursor().copy("COPY events FROM STDIN") as copy:
        for stream in sorted({stream for stream, *_ in events}):
            with contextlib.suppress(NotFoundError, StreamIsDeletedError):
                for event in client.get_stream(stream, resolve_links=False):
                    copy.write_row(row_of(event))
    assert 500 < postgres.execute("SELECT count(*) FROM events").fetchone()[0] < len(events)


@dataclass
class Answer:
    """The names and types of the columns and the text of each value, or the SQLSTATE of an error."""

    columns: list | None = None
    rows: list | None = None
    sqlstate: str | None = None


def ask(connection, statement, is_ordered):
    """Returns the answer, and the message of an error."""
    try:
        result = connection.execute(statement.encode()).pgresult
    except psycopg.Error as error:
        assert error.sqlstate, error
        return Answer(sqlstate=error.sqlstate), str(error)
    fields = range(result.nfields)
    rows = [[result.get_value(row, field) for field in fields] for row in range(result.ntuples)]
    columns = [(result.fname(field), result.ftype(field)) for field in fields]
    return Answer(columns, rows if is_ordered else sorted(rows, key=repr)), None
