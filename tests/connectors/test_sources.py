"""From Kafka and from webhooks into the log."""

import base64
import hmac
import json
import time
from datetime import UTC, datetime

from confluent_kafka import Producer
from harness import annals, parallel, until
from servers import SECRET, Webhook
from support import FULL, Connector, Worker, kill_leader, meanwhile, post, started, system


def signed(scheme, id, body, now):
    def tag(prefix=""):
        return hmac.digest(SECRET.encode(), (prefix + body).encode(), "sha256")

    standard = Webhook(SECRET).sign(id, datetime.fromtimestamp(now, UTC), body)
    return {
        "standard-webhooks": {"webhook-id": id, "webhook-timestamp": now, "webhook-signature": standard},
        "github": {"x-github-delivery": id, "x-hub-signature-256": f"sha256={tag().hex()}"},
        "stripe": {"stripe-signature": f"t={now},v1={tag(f'{now}.').hex()}"},
        "slack": {"x-slack-request-timestamp": now, "x-slack-signature": f"v0={tag(f'v0:{now}:').hex()}"},
        "shopify": {"x-shopify-webhook-id": id, "x-shopify-hmac-sha256": base64.b64encode(tag())},
    }[scheme]


def webhook(scheme):
    source = f"kind = 'webhook'\nsignature = '{scheme}'\nsecrets.env = 'CONNECTOR_HOOK_SECRET'"
    return Connector().apply(source, "stream = '.data.stream'\ntype = '\"Delivered\"'").name


def test_c15_repeated_deliveries_are_written_once_while_the_leader_dies():
    name, workers = webhook("standard-webhooks"), [Worker(), Worker()]

    def deliver(number):
        if number == 100:
            kill_leader()
        time.sleep(0.05)
        body = json.dumps({"stream": name, "n": number // 5})
        status, answer = post(
            workers[number % 2], name, body, signed("standard-webhooks", str(number // 5), body, int(time.time()))
        )
        assert status == 201
        return answer["position"], number // 5

    answered = sorted(set(parallel(deliver, range(500), threads=10)))
    assert len(answered) == 100
    assert [(event["position"], event["data"]["n"]) for event in annals("stream", "read", name)] == answered


def test_each_scheme_takes_only_what_is_signed():
    worker, now = Worker(), int(time.time())
    for scheme in "standard-webhooks", "github", "stripe", "slack", "shopify":
        name = webhook(scheme)
        body = json.dumps({"stream": name, "id": "1", "event_id": "1"})
        climbing = body.replace(name, "$settings")
        attempts = [(body, body, now), (body + " ", body, now), (climbing, climbing, now), (body, body, now - 600)]
        found = [post(worker, name, sent, signed(scheme, "1", what, at))[0] for sent, what, at in attempts]
        assert found == [201, 401, 400, 201 if scheme in ("github", "shopify") else 401], scheme
        assert len(annals("stream", "read", name)) == 1
    assert post(worker, name, "x" * (2**20 + 1), {})[0] == 413


def require_total(event_type):
    """Enforces a schema for new events of a type: their data is an object with a number `total`."""
    schema = {"type": "object", "properties": {"total": {"type": "number"}}, "required": ["total"]}
    annals("schema", "apply", event_type, "-", "--from-now", stdin=json.dumps(schema))
    started.callback(annals, "schema", "delete", event_type)


def test_a_delivery_that_violates_a_schema_is_rejected():
    name, worker = webhook("github"), Worker()
    require_total("Delivered")

    def deliver(id, total):
        body = json.dumps({"stream": name, "total": total})
        return post(worker, name, body, signed("github", id, body, 0))

    status, answer = deliver("1", "a secret")
    assert status == 400
    assert "/total" in json.dumps(answer) and "a secret" not in json.dumps(answer)
    assert deliver("2", 7)[0] == 201
    assert [event["data"]["total"] for event in annals("stream", "read", name)] == [7]


def test_a_record_of_kafka_that_violates_a_schema_is_parked_alone():
    kafka, source = system("kafka"), Connector()
    require_total("Totalled")
    source.apply(kafka.target(source.name) + "from = 'start'", f"stream = '\"{source.name}-1\"'\ntype = '\"Totalled\"'")
    producer = Producer(kafka.settings)
    for total in 1, "two", 3:
        producer.produce(source.name, json.dumps({"total": total}), "one partition")
    producer.flush()

    Worker()

    def totals():
        return [event["data"]["total"] for event in annals("log", "export", "--prefix", source.name)]

    until("the last record has come", lambda: 3 in totals())
    assert totals() == [1, 3]
    assert len(source("parked ls")) == 1


def test_c14_each_committed_record_of_kafka_is_in_the_log_once():
    kafka, source, rounds = system("kafka"), Connector(), 100 if FULL else 20
    source.apply(
        kafka.target(source.name) + "from = 'start'", f"stream = '\"{source.name}-\" + .key'\ntype = '.headers.type'"
    )
    source.allow_two_owners()
    workers = [Worker(), Worker()]

    def produce():
        producer = Producer(kafka.settings | {"transactional.id": source.name})
        producer.init_transactions()
        for round in range(2 * rounds):
            producer.begin_transaction()
            for n in range(100 * round, 100 * round + 100):
                producer.produce(
                    source.name, json.dumps(n), str(n % 7), headers={"type": "no good" if n == 5 else "Counted"}
                )
            producer.produce(source.name, None, "gone")
            producer.flush()
            producer.abort_transaction() if round % 2 else producer.commit_transaction()
            time.sleep(0.15)

    producing = meanwhile(produce)
    while not producing.done():
        time.sleep(2)
        workers.reverse()
        workers[0].restart()
    producing.result()
    workers[0].kill()
    expected = sorted((n for n in range(200 * rounds) if n // 100 % 2 == 0 and n != 5), key=lambda n: n % 7)

    def found():
        return sorted(
            (event["data"] for event in annals("log", "export", "--prefix", source.name)), key=lambda n: n % 7
        )

    until("all have come", lambda: set(found()) >= set(expected))
    assert found() == expected
    assert len(source("parked ls")) == 1
