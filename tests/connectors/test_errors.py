"""Bad events, bad definitions, and receivers that misbehave."""

import itertools
import json
import os
import time
import uuid

import pytest
from harness import annals, sql, until
from support import Connector, Sink, Worker, load, rejection, system


def test_c5_poison_is_parked_and_replayed_once():
    sink = Sink("postgres")
    sql(f"alter table {sink.name} add constraint lucky check (n <> 13)")
    events = sink.events(1_000)
    events[400] = {"stream": events[400]["stream"], "dataBase64": "AP8="}
    events[700]["data"]["n"] = "seven hundred"
    sink.last, worker = load(events), Worker()
    sink.verify(without=[13, 400, 700])
    reasons = [parked["reason"] for parked in sink("parked ls")]
    assert all(word in why for word, why in zip(["lucky", "not JSON", "seven hundred"], reasons, strict=True))
    sql(f"alter table {sink.name} drop constraint lucky")
    sink("parked retry")
    until("the other two are parked again", lambda: len(sink.system.read(sink.name)) == 998)
    sink.wait(parked=2)
    number = '(.stream | split("-")[1] | tonumber)'
    sink.apply(
        sink.source, sink.target.replace(".data.n + 0", f"{number} + 500 * .revision").replace(".data.s", number)
    )
    sink("parked retry")
    worker.restart()
    sink.wait(parked=0)
    sink.verify(ordered=False)


def test_c6_poison_is_found_by_halving():
    sink = Sink("postgres", "[errors]\nattempts = 1")
    sink.append(1_000)
    # A sequence counts also what is rolled back.
    sql(f"create sequence {sink.name}_n; alter table {sink.name} add check (n <> 499 or nextval('{sink.name}_n') < 0)")
    Worker()
    sink.verify(without=[499])
    assert 2 <= int(*sql(f"select last_value from {sink.name}_n")) <= 11


def test_c7_c8_a_changed_table_parks_nothing_and_a_repeated_append_sends_nothing():
    sink, worker = Sink("postgres"), Worker()
    sink.wait(state="running")
    sql(f"alter table {sink.name} add note text")
    events = [event | {"id": str(uuid.uuid4())} for event in sink.events(10)]
    assert load(events) == load(events)
    until("they have arrived", lambda: worker.metric("written_total") == 10)
    sql(f"alter table {sink.name} rename s to gone")
    sink.append(10)
    assert 'column "s"' in sink.wait(state="misconfigured")["error"]
    sql(f"alter table {sink.name} rename gone to s")
    sink.verify()
    assert sink.status["parked"] == 0


def test_too_many_rejections_stop_a_connector_until_it_is_resumed():
    sink, _ = Sink("postgres", "[errors]\nattempts = 1"), Worker()
    sql(f"alter table {sink.name} add constraint never check (n < 0)")
    sink.append(150)
    sink.wait(state="stopped", parked=100)
    sql(f"alter table {sink.name} drop constraint never")
    sink("parked retry")
    sink.verify()


@pytest.mark.parametrize("kind", ["kafka", "nats"])
def test_a_message_that_is_too_large_is_parked(kind):
    sink = Sink(kind, "[errors]\nattempts = 1")
    events = sink.events(10)
    events[4]["data"]["scan"] = os.urandom(1 << 20).hex()
    sink.last, _ = load(events), Worker()
    sink.verify(without=[4])
    assert sink.status["parked"] == 1


def test_rabbitmq_tells_of_a_message_that_no_queue_takes():
    sink, _ = Sink("rabbitmq", "routing_key = '\"two.words\"'"), Worker()
    sink.append(1)
    assert "two.words" in sink.wait(state="stopped", parked=0)["error"]


def test_rabbitmq_tells_of_a_message_that_is_too_large():
    sink = Sink("rabbitmq")
    load([event | {"data": os.urandom(1 << 20).hex()} for event in sink.events(1)])
    Worker()
    assert "message size" in sink.wait(state="stopped", parked=0)["error"]


def test_events_of_two_streams_with_one_id_are_two_deliveries():
    sink, id, _ = Sink("http"), str(uuid.uuid4()), Worker()
    for event in sink.events(2):
        sink.last = load([event | {"id": id}])
    assert len({data["id"] for data in sink.found()}) == 2


def test_c11_secrets_are_rejected_and_never_repeated():
    secret, head = uuid.uuid4().hex, "name = 'a'\nsource.from = 'start'\n[target]\nkind = 'postgres'\n"
    for line in f"url = 'postgres://a:{secret}@b'", f"url = 'postgres://b?password={secret}'", f"password = '{secret}'":
        said = rejection(head + line)
        assert "ANN-2012" in said and secret not in said
    assert secret not in rejection(f"{head}password = x{secret}")
    os.environ["CONNECTOR_TOKEN"] = f"Bearer {secret}"
    sink, worker = Sink("http", "authorization.env = 'CONNECTOR_TOKEN'"), Worker("--log=debug")
    sink.system.answers[sink.name] = lambda data, headers: (
        [422, 401][data["n"]],
        {},
        [headers["authorization"].encode()],
    )
    sink.append(1)
    sink.wait(parked=1)
    sink.append(1)
    assert sink.wait(state="misconfigured")["error"].endswith("401 Unauthorized")
    assert secret not in json.dumps(annals("log", "export", "--system", "--prefix", "$")) + worker.log.read_text()


def test_c12_receivers_misbehave():
    sink, _ = Sink("http", "timeout_seconds = 1\nin_flight = 1"), Worker()
    times = []
    once = {
        0: lambda: (429, {"retry-after": 2}, []),
        1: lambda: (307, {"location": "/elsewhere"}, []),
        2: lambda: (200, {}, itertools.repeat(b"x" * 1000)),
        3: lambda: time.sleep(1.5),
        4: lambda: (410, {}, []),
    }
    sink.system.answers[sink.name] = lambda data, _: (
        times.append(time.monotonic()) or once.pop(data["n"], lambda: None)()
    )
    sink.append(6)
    assert "410" in sink.wait(state="stopped")["error"]
    sink("resume")
    sink.verify(1)
    assert times[1] - times[0] >= 2 and not sink.system.read("elsewhere")
    assert len({data["id"] for data in sink.found()}) == 6


def test_c12_private_addresses_are_rejected():
    for host in "localhost", "169.254.169.254", "[::ffff:169.254.169.254]", "2852039166", "10.0.0.1":
        assert "private" in rejection(
            f"name = 'a'\nsource.from = 'end'\ntarget = {{ kind = 'http', url = 'http://{host}' }}"
        )


def test_mistakes_in_a_definition_are_named():
    head = f"name = 'a'\nsource.from = 'end'\n[target]\n{system('postgres').head}"
    assert "tabel" in rejection(head + "tabel = 'x'")
    assert "`from`" in rejection(head.replace("from = 'end'", "types = []"))
    assert "nowhere" in rejection(head + "on = [{ sql = 'delete from nowhere' }]")
    assert "`repeat`" in rejection(head + "on = [{ sql = '', args = ['repeat(1)'] }]")


def test_a_row_that_the_table_has_already_is_skipped_and_not_parked():
    connector = Connector()
    name = connector.name
    target = f"{system('postgres').head}table = '{name}'\n[errors]\nattempts = 1"
    connector.apply(f"categories = ['{name}']\nfrom = 'end'", target)
    Worker()

    def append(*numbers):
        last = load([{"stream": f"{name}-1", "data": {"n": n}} for n in numbers])
        connector.wait(lambda status: status["position"] >= last, state="running")

    # The first batch has no conflict, so the worker stops expecting any.
    append(0)

    # Another writer has the row of the next event. Only a trigger can insert it while the connection stays open.
    sql(
        f"""create function {name}() returns trigger language plpgsql as
            $$ begin insert into {name} select new.*; return new; end $$;
        create trigger earlier before insert on {name} for each row
            when (new.data->>'n' = '1' and pg_trigger_depth() = 0) execute function {name}()"""
    )
    append(1, 2)
    assert sql(f"select data->>'n' from {name} order by position") == ["0", "1", "2"]
