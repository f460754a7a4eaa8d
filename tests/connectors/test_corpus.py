"""The hostile corpus of tests/content, through the connectors that need another system, and through webhooks.

Each event arrives unchanged, or is parked or rejected with a reason. The worker survives, and reaches the sentinel.
"""

import base64
import hmac
import os
import re
import subprocess
import time
import uuid

import corpus
import pytest
import servers
from confluent_kafka import Producer
from harness import output_lines, sql, until
from support import Connector, Worker, load, post, started, system

SOURCE = f"categories = ['{corpus.CATEGORY}']\nfrom = 'start'"

# Kafka and NATS accept about this much by default.
MESSAGE_BYTES_MAX = 1_000_000


@pytest.fixture(scope="module")
def events():
    """Imports the corpus's category, and returns its events. The last one is the sentinel."""
    # Unlike an append, an import accepts invalid tags. Neither accepts the keys of responses.
    forged = tuple(f"under {key}" for key in corpus.RESPONSE_KEYS)
    events = [event for event in corpus.events() if event.stream.startswith(f"{corpus.CATEGORY}-")]
    events = [event for event in events if not event.name.endswith(forged)]

    def line(event):
        content = {"dataBase64": encode(event.data), "metadataBase64": encode(event.metadata)}
        return {"stream": event.stream, "id": str(event.id), "type": event.type, "json": True} | content

    events[-1].position = load(list(map(line, events)))
    return events


def encode(content):
    return base64.b64encode(content).decode()


def table_of(rows):
    """Returns the name of a new table with these rows, in the text columns a, b and c."""
    name = f"t{uuid.uuid4().hex}"
    lines = "".join("\t".join(map(str, row)) + "\n" for row in rows)
    statements = ["-c", f"create table {name} (a text, b text, c text)", "-c", f"copy {name} from stdin"]
    subprocess.run(["psql", "-Xq", os.environ["DATABASE_URL"], *statements], input=lines, text=True, check=True)
    return name


def run_sink(target, events):
    """Runs a connector until it is past the sentinel. `target` is a function of its name."""
    connector = Connector()
    connector.apply(SOURCE, target(connector.name))
    worker = Worker()

    def has_ended():
        assert worker.process.poll() is None, "the worker has died"
        [status] = connector("show")
        assert status["state"] != "stopped", status
        return worker.metric("position") >= events[-1].position or time.sleep(0.4)

    until("the sink is past the sentinel", has_ended)
    return connector


def parked(connector, events):
    """Returns the reason for each parked event, by the event's name."""
    names = {}
    for stream in {event.stream for event in events}:
        for revision, event in enumerate(event for event in events if event.stream == stream):
            names[f"{revision}@{stream}"] = event.name
    return {names[origin]: reason for origin, reason in parked_reasons(connector).items()}


def parked_reasons(connector):
    """Returns the reason for each parked event or record, by its origin."""
    return {entry["origin"]: entry["reason"] for entry in connector("parked ls")}


def assert_same_events(lines, events):
    """Compares JSON forms with the events. They are too deep for Python's parser."""
    by_id = {re.search(rb'"id":"(.{36})"', line)[1].decode(): line for line in lines}
    missing = [event.name for event in events if str(event.id) not in by_id]
    assert missing == []
    assert len(lines) == len(events), "there are further events"
    changed = [event.name for event in events if not event.is_in(by_id[str(event.id)])]
    assert changed == []


def test_the_table_of_events_in_postgres_has_the_value_or_the_bytes(events):
    connector = run_sink(lambda name: f"{system('postgres').head}table = '{name}'", events)
    assert parked(connector, events) == {}

    # Let PostgreSQL compare each row with the original. It parses only what was not stored as bytes.
    originals = table_of([(event.id, event.data.hex(), event.metadata.hex()) for event in events])
    intact = sql(f"""
        select id from {connector.name} join {originals} on id::text = a
        where case when bytes is not null then bytes = decode(b, 'hex')
                   else data = convert_from(decode(b, 'hex'), 'utf8')::jsonb end
          and case when c = '' then metadata is null
                   when metadata ? 'base64' then decode(metadata->>'base64', 'base64') = decode(c, 'hex')
                   else metadata = convert_from(decode(c, 'hex'), 'utf8')::jsonb end
        order by position""")
    assert [event.name for event in events if str(event.id) not in intact] == []
    assert intact == [str(event.id) for event in events]


def test_a_rule_in_postgres_gets_the_value_or_the_event_is_parked(events):
    # A connector stops once it has parked 100 events, so the rule reads only one key of the metadata.
    def target(name):
        sql(f"create table {name} (id uuid, data jsonb, cause jsonb)")
        arguments = """['.id', '.data', '.metadata["$causationId"]']"""
        rule = f"on = [{{ sql = 'insert into {name} values ($1, $2, $3)', args = {arguments} }}]"
        return f"{system('postgres').head}{rule}\n[errors]\nattempts = 1"

    connector = run_sink(target, events)
    reasons = parked(connector, events)
    assert [name for name, reason in reasons.items() if not 0 < len(reason) < 1000] == []
    assert [name for name in reasons if not name.endswith(("as data", "as metadata", "under $causationId"))] == []

    stored = [event for event in events if event.name not in reasons]
    assert sorted(sql(f"select id from {connector.name}")) == sorted(str(event.id) for event in stored)
    assert stored[-1].name == "the sentinel"
    originals = table_of([(event.id, event.data.hex(), event.name) for event in stored])
    changed = f"""select c from {connector.name} join {originals} on id::text = a
        where data is distinct from convert_from(decode(b, 'hex'), 'utf8')::jsonb"""
    assert sql(changed) == []


@pytest.mark.skipif("WEED" not in os.environ, reason="SeaweedFS is missing: scripts/tool needs a conda to install it")
def test_parquet_in_s3_has_the_bytes(events):
    s3 = system("s3")
    column = "columns.a = { value = '.data.a', type = 'text' }"
    connector = run_sink(lambda name: f"{s3.target(name)}\n{column}", events)
    s3.download(connector.name)
    rows = s3.select(connector.name, "id::text, data, data_base64, metadata, metadata_base64, a")

    def content(text, encoded):
        return base64.b64decode(encoded) if encoded else (text or "").encode()

    assert [row[0] for row in rows] == [str(event.id) for event in events]
    stored = [(content(*row[1:3]), content(*row[3:5])) for row in rows]
    changed = [event.name for event, pair in zip(events, stored, strict=True) if pair != (event.data, event.metadata)]
    assert changed == []
    assert rows[-1][-1] == "healthy-sentinel"


@pytest.mark.parametrize("kind", ["kafka", "nats"])
def test_a_broker_gets_every_event_that_is_not_too_large(kind, events):
    broker = system(kind)
    connector = run_sink(lambda name: f"{broker.target(name)}\nformat = 'event'", events)
    large = {event.name for event in events if len(event.data) + len(event.metadata) > MESSAGE_BYTES_MAX}
    reasons = parked(connector, events)
    assert reasons.keys() == large
    assert [reason for reason in reasons.values() if not re.search("MessageTooLarge|exceeds", reason)] == []
    assert_same_events(broker.bodies(connector.name), [event for event in events if event.name not in large])


def test_rabbitmq_gets_every_event(events):
    # A message that is too large stops the connector, so this broker has the default limit of RabbitMQ 4.
    broker = servers.Rabbitmq(message_bytes_max=16 * 2**20)
    started.callback(broker.stop)
    connector = run_sink(lambda name: f"{broker.target(name)}\nformat = 'event'", events)
    assert parked(connector, events) == {}
    assert_same_events(broker.bodies(connector.name), events)


def messages():
    """Returns what a sender may deliver to a source, by name. The last one is the sentinel."""
    # This overflows the stack of a debug build too, and is smaller than the limits of Kafka and of a webhook.
    documents = [*corpus.documents(), corpus.overflow(280)]
    found = {}
    for document in documents:
        text = document.text
        found[f"{document.name} alone"] = text
        found[f"{document.name} as the id"] = b'{"id":%s,"type":"T"}' % text
        found[f"{document.name} as the type"] = b'{"id":"%s-type","type":%s}' % (document.name.encode(), text)
        found[f"{document.name} beside"] = b'{"id":"%s","other":%s,"type":"T"}' % (document.name.encode(), text)
    return found | {"the sentinel": b'{"id":"sentinel","type":"T"}'}


def assert_was_appended(connector, sent, reasons):
    """Checks that the stream of a source has each message that was not rejected, unchanged and in order."""
    assert [name for name, reason in reasons.items() if not 0 < len(reason) < 1000] == []
    # A field that no expression reads may have any value.
    opaque = [f"{document.name} beside" for document in corpus.documents() if document.is_json]
    assert [name for name in [*opaque, "overflow beside", "the sentinel"] if name in reasons] == []

    accepted = [name for name in sent if name not in reasons]
    lines = output_lines(["log", "export", "--stream", connector.name])
    assert len(lines) == len(accepted)
    pairs = zip(accepted, lines, strict=True)
    assert [name for name, line in pairs if not corpus.has_content(line.encode(), b"data", sent[name])] == []


def test_a_webhook_appends_the_body_or_rejects_it():
    # With this scheme, the id of a delivery is in its body.
    source = "kind = 'webhook'\nsignature = 'stripe'\nsecrets.env = 'CONNECTOR_HOOK_SECRET'"
    connector = Connector()
    connector.apply(source, f"stream = '\"{connector.name}\"'\ntype = '.data.type'")
    worker = Worker()

    sent = messages()
    reasons = {}
    for name, body in sent.items():
        now = int(time.time())
        tag = hmac.digest(servers.SECRET.encode(), b"%d.%s" % (now, body), "sha256")
        status, response = post(worker, connector.name, body, {"stripe-signature": f"t={now},v1={tag.hex()}"})
        assert status in (201, 400), f"{name}: {status} {response}"
        if status == 400:
            reasons[name] = response["detail"]
    assert_was_appended(connector, sent, reasons)


def test_a_kafka_source_appends_the_record_or_parks_it():
    kafka = system("kafka")
    connector = Connector()
    connector.apply(
        kafka.target(connector.name) + "from = 'start'", f"stream = '\"{connector.name}\"'\ntype = '.data.type'"
    )
    sent = messages()
    producer = Producer(kafka.settings | {"enable.idempotence": True})
    for body in sent.values():
        producer.produce(connector.name, body, partition=0)
    assert producer.flush() == 0
    worker = Worker()

    def has_sentinel():
        assert worker.process.poll() is None, "the worker has died"
        return '"id":"sentinel"' in "".join(output_lines(["log", "export", "--stream", connector.name])) or time.sleep(
            0.4
        )

    until("the sentinel is appended", has_sentinel)
    names = list(sent)
    origins = parked_reasons(connector)
    reasons = {names[int(re.search(r"\d+$", origin)[0])]: reason for origin, reason in origins.items()}
    assert_was_appended(connector, sent, reasons)
