"""Erased events are removed from targets, and the report of the erasure says truthfully where they are not."""

import json
import os
import re
import subprocess
import threading
import time
import uuid

import pytest
from harness import PATIENCE, annals, sql, until
from support import Connector, Sink, Worker, load, rejection, system
from test_sources import post, signed, webhook

MESSAGE = "on_erase = 'message'\n"


def append(connector, n, **data):
    """Appends the only event of a new stream, and returns its position."""
    connector.last = load([{"stream": f"{connector.name}-{n}", "data": {"n": n, "s": n} | data}])
    return connector.last


def redact(position):
    return annals("erasure", "create", "--event", position, "--reason", "test", "--yes")[-1]["id"]


def report(erasure):
    # The exit code is that of the whole report, which also has the connectors of other tests.
    command = [os.environ["SERVER"], "erasure", "show", erasure, "-o", "json"]
    return json.loads(subprocess.run(command, capture_output=True, text=True).stdout)


def rows(document, connector):
    """Returns the rows of a report or a preview about the systems of a connector, the latest system last."""
    copies = [copy for copy in document["copies"] if copy["kind"] == "connector"]
    return [copy for copy in copies if copy["name"].split("/")[0] == connector.name]


def wait_for_row(erasure, connector, state, detail=""):
    def look():
        found = rows(report(erasure), connector)
        return any(row["state"] == state and detail in row["detail"] for row in found) or time.sleep(0.3)

    try:
        until(f"the connector is {state}: {detail}", look)
    finally:
        print(rows(report(erasure), connector))


def final_rows(erasure, connector):
    """Returns the rows of a connector once the job has finished, which ends the row about parked events."""

    def look():
        found = report(erasure)
        states = [copy["state"] for copy in found["copies"] if copy["kind"] == "parked-events"]
        return "pending" not in states and found or time.sleep(0.3)

    return rows(until("the job has finished", look), connector)


def raw_report(erasure):
    """Returns the encoded reply of `Erasures/Get`, as a client in any language receives it."""
    credentials, host = re.search(r"//([^@]*)@([^,/?]*)", os.environ["ANNALS_URL"]).groups()
    message = b"\x0a\x24" + erasure.encode()
    command = ["curl", "-sSk", "--http2", "--noproxy", "*", "--user", credentials, "--data-binary", "@-"]
    command += ["-H", "content-type: application/grpc", f"https://{host}/annals.v1.Erasures/Get"]
    frame = len(message).to_bytes(5, "big") + message
    return subprocess.run(command, input=frame, capture_output=True, check=True).stdout


def copier(table=None, erases=True, connector=None):
    """Defines a sink that copies events into a table that the worker creates."""
    connector = connector or Connector()
    table = table or connector.name
    target = f"{system('postgres').head}table = '{table}'\n"
    if erases:
        statement = f"delete from {table} where position = $1 and id = $2"
        target += f"on_erase = {{ sql = '{statement}', args = ['.position', '.id'] }}"
    return connector.apply(f"categories = ['{connector.name}']\nfrom = 'end'", target)


def numbers(connector, table=None):
    connector.wait(lambda status: status["position"] >= connector.last, state="running")
    return [int(n) for n in sql(f"select data->>'n' from {table or connector.name} order by position")]


def test_postgres_deletes_the_row_and_delivers_later_events():
    sink, _ = copier(), Worker()
    positions = [append(sink, n) for n in range(3)]
    assert numbers(sink) == [0, 1, 2]
    wait_for_row(redact(positions[1]), sink, "done", "on_erase has run")
    append(sink, 3)
    assert numbers(sink) == [0, 2, 3]


def dump(sink):
    """Copies the rows and the checkpoint of a sink. Returns a function that restores them, without a reconnect."""
    own_row = f"annals_connector_checkpoint where name = '{sink.name}'"
    copy = f"{sink.name}_{uuid.uuid4().hex[:8]}"
    sql(f"create table {copy}_rows as table {sink.name}; create table {copy}_checkpoint as select * from {own_row}")
    return lambda: sql(
        f"delete from {own_row}; insert into annals_connector_checkpoint table {copy}_checkpoint; "
        f"delete from {sink.name}; insert into {sink.name} table {copy}_rows"
    )


def test_postgres_gets_the_rows_and_the_erasures_that_a_restore_has_lost():
    sink, _ = copier(), Worker()
    positions = [append(sink, n) for n in range(2)]
    assert numbers(sink) == [0, 1]

    # The backup has the same owner, and an earlier checkpoint.
    restore = dump(sink)
    append(sink, 2)
    assert numbers(sink) == [0, 1, 2]
    restore()
    append(sink, 3)
    assert numbers(sink) == [0, 1, 2, 3]

    # The backup has the current position, and only events that the sink does not select follow.
    restore = dump(sink)
    wait_for_row(redact(positions[1]), sink, "done", "on_erase has run")
    restore()
    unrelated = Connector()
    until("the row is deleted again", lambda: append(unrelated, 0) and numbers(sink) == [0, 2, 3])

    # The backup is from before a reset.
    restore = dump(sink)
    erasure = redact(positions[0])
    wait_for_row(erasure, sink, "done", "on_erase has run")
    sink("reset", "--to", "start", "--truncate", "--yes")
    append(sink, 4)
    assert numbers(sink) == [2, 3, 4]
    restore()
    append(sink, 5)
    assert "before the connector's last reset" in sink.wait(state="stopped")["error"]
    wait_for_row(erasure, sink, "manual")


def test_a_stream_is_erased_in_several_redactions_and_nothing_is_delivered_twice():
    sink = Sink("postgres")
    erase = f"\non_erase = {{ sql = 'delete from {sink.name} where s = -1 and n = $1', args = ['-1 - .revision'] }}"
    sink.apply(sink.source, sink.target + erase)
    load([{"stream": f"{sink.name}-ada", "data": {"n": -1 - revision, "s": -1}} for revision in range(200)])
    sink.append(10)
    Worker()
    assert len(sink.found()) == 210
    flowing = sink.flow(400, 2)
    [*_, erasure] = annals("erasure", "create", f"{sink.name}-ada", "--reason", "test", "--yes")
    wait_for_row(erasure["id"], sink, "done", "on_erase has run")
    flowing.result()
    sink.verify()


def test_the_report_is_pending_without_a_worker_and_manual_while_the_connector_is_paused_or_misconfigured():
    sink, worker = copier(), Worker()
    position = append(sink, 0)
    assert numbers(sink) == [0]
    worker.kill()
    erasure = redact(position)
    wait_for_row(erasure, sink, "pending", "no worker")
    sink("pause")
    worker.start()
    wait_for_row(erasure, sink, "manual", "paused")
    sql(f"alter table {sink.name} add unique (position)")
    sql(f"create table {sink.name}_uses as select position from {sink.name}")
    sql(f"alter table {sink.name}_uses add foreign key (position) references {sink.name} (position)")
    sink("resume")
    wait_for_row(erasure, sink, "manual", "on_erase: SQLSTATE 23503")
    assert sql(f"select count(*) from {sink.name}") == ["1"]
    # `drop table` would lock the two tables in the opposite order to the worker's next attempt, and can deadlock.
    sql(f"delete from {sink.name}_uses")
    wait_for_row(erasure, sink, "done")
    assert numbers(sink) == []


def test_on_erase_that_is_added_later_runs_for_earlier_erasures():
    sink, _ = copier(erases=False), Worker()
    position = append(sink, 0)
    assert numbers(sink) == [0]
    erasure = redact(position)
    wait_for_row(erasure, sink, "manual", f"the table {sink.name} at")
    copier(connector=sink)
    wait_for_row(erasure, sink, "done")
    assert numbers(sink) == []


def test_a_former_target_and_a_deleted_connector_stay_manual():
    sink, worker = copier(), Worker()
    positions = [append(sink, n) for n in range(2)]
    assert numbers(sink) == [0, 1]
    copier(f"{sink.name}_new", connector=sink)
    append(sink, 2)
    until("the new table is filled", lambda: sql(f"select to_regclass('{sink.name}_new')") == [f"{sink.name}_new"])
    assert numbers(sink, f"{sink.name}_new")[-1] == 2
    wait_for_row(redact(positions[0]), sink, "manual", "no longer uses it")
    assert numbers(sink) == [0, 1]

    sink("delete", "--yes")
    worker.kill()
    try:
        wait_for_row(redact(positions[1]), sink, "manual", "was deleted")
        # It cannot have sent an event that was appended long enough after its deletion.
        time.sleep(6)
        assert final_rows(redact(append(sink, 3)), sink) == []
    finally:
        copier(connector=sink)


def test_a_connector_that_never_had_the_event_has_no_row_and_files_are_manual():
    lake = Sink("ndjson")
    other, _ = Sink("http"), Worker()
    position = append(lake, 0)
    assert len(lake.found()) == 1
    [preview] = annals("erasure", "create", "--event", position, "--reason", "test", "--dry-run")
    assert [row["state"] for row in rows(preview, lake) + rows(preview, other)] == ["manual"]
    erasure = redact(position)
    wait_for_row(erasure, lake, "manual", f"{lake.system.directory}/{lake.name}")
    assert final_rows(erasure, other) == []

    # The node supplies the row: its kind, its name, and the state MANUAL.
    name = final_rows(erasure, lake)[0]["name"].encode()
    assert b"\x0a\x09connector\x12" + bytes([len(name)]) + name + b"\x18\x03" in raw_report(erasure)

    # A new connector for the same streams cannot get the event any more.
    later = Connector().apply(f"categories = ['{lake.name}']\nfrom = 'start'", system("http").target("later"))
    later.wait(state="running")
    assert final_rows(erasure, later) == []


@pytest.mark.parametrize("kind", ["parquet", "ndjson"])
def test_files_are_rewritten_although_the_worker_is_killed(kind):
    lake = Sink(kind, "on_erase = 'rewrite'\ncolumns.email = { value = '.data.email', type = 'text' }")
    marker, worker, directory = uuid.uuid4().hex, Worker(), lake.system.directory / lake.name
    for n in range(2):
        lake.last = load([{"stream": f"{lake.name}-ada", "data": {"n": n, "email": marker}}])
        lake.found()
    append(lake, 2, email="kept")
    assert len(lake.found()) == 3

    def rows():
        return [str(columns) for columns in lake.system.select(lake.name, "columns(*)::varchar")]

    # A damaged file holds up the erasure.
    first = min(directory.glob("*/*"))
    content = first.read_bytes()
    first.write_bytes(content[:-1])
    [*_, erasure] = annals("erasure", "create", f"{lake.name}-ada", "--reason", "test", "--yes")
    wait_for_row(erasure["id"], lake, "manual", "is damaged")
    worker.kill()
    first.write_bytes(content)
    first.with_name(f"{first.name}#1").write_bytes(content)
    assert marker in rows()[0]

    worker.start()
    wait_for_row(erasure["id"], lake, "done", "on_erase has run")
    assert [(marker in text, "kept" in text) for text in rows()] == [(False, False), (False, False), (False, True)]
    files = list(directory.glob("*/*"))
    assert len(files) == 3 and not any(marker.encode() in file.read_bytes() for file in files)

    # A copy from before the erasure is rewritten again. Until that succeeds, the erasure is open.
    worker.kill()
    first.write_bytes(content[:-1])
    worker.start()
    wait_for_row(erasure["id"], lake, "manual", "is damaged")
    first.write_bytes(content)
    wait_for_row(erasure["id"], lake, "done", "on_erase has run")
    assert marker not in rows()[0]

    # A restore of the whole directory stops a running worker before it leaves a gap.
    first.write_bytes(content)
    max(files).unlink()
    append(lake, 3, email="kept")
    assert "are missing" in lake.wait(state="stopped")["error"]
    wait_for_row(erasure["id"], lake, "manual")
    lake("resume")
    wait_for_row(erasure["id"], lake, "done", "on_erase has run")
    until("the lost event is back", lambda: len(rows()) == 4)
    assert [(marker in text, "kept" in text) for text in rows()] == [(False, False)] * 2 + [(False, True)] * 2

    # It also notices the restore of one file.
    first.write_bytes(content)
    until("the file is rewritten", lambda: first.read_bytes() != content or time.sleep(0.3))
    assert marker not in rows()[0]


def test_an_event_that_is_being_retried_is_never_sent_again():
    sink, marker, attempts = Sink("http", MESSAGE), uuid.uuid4().hex, []

    def answer(data, headers):
        attempts.append(headers["ce-type"])
        return marker in json.dumps(data) and (429, {}, [])

    sink.system.answers[sink.name] = answer
    Worker()
    position = append(sink, 0, email=marker)
    until("it is being retried", lambda: len(attempts) >= 2)
    wait_for_row(redact(position), sink, "done", "on_erase has run")
    append(sink, 1)
    message, later = sink.found()
    assert attempts[attempts.index("$erased") :] == ["$erased", "Counted"]
    assert message.items() >= {"stream": f"{sink.name}-0", "revision": 0, "position": position}.items()
    assert later["n"] == 1


def test_on_erase_waits_for_a_request_in_flight():
    sink, arrived, release = Sink("http", MESSAGE), threading.Event(), threading.Event()

    def answer(data, _):
        if "n" in data:
            arrived.set()
            release.wait(PATIENCE)

    sink.system.answers[sink.name] = answer
    Worker()
    position = append(sink, 0)
    assert arrived.wait(PATIENCE)
    erasure = redact(position)
    time.sleep(2)
    assert sink.system.read(sink.name) == []
    assert [row["state"] for row in rows(report(erasure), sink)] == ["pending"]
    release.set()
    wait_for_row(erasure, sink, "done")
    event, message = sink.system.read(sink.name)
    assert (event["n"], message["position"]) == (0, position) and event["id"] != message["id"]


def test_a_rejection_that_arrives_after_the_redaction_is_not_parked():
    sink, marker = Sink("http", "[errors]\nattempts = 1"), uuid.uuid4().hex
    arrived, release = threading.Event(), threading.Event()
    sink.system.answers[sink.name] = lambda data, _: (
        data["n"] == 0 and (arrived.set(), release.wait(PATIENCE), (422, {}, [marker.encode()]))[2]
    )
    Worker()
    position = append(sink, 0, email=marker)
    assert arrived.wait(PATIENCE)
    redact(position)
    release.set()
    append(sink, 1)
    assert [data["n"] for data in sink.found()] == [1]
    assert sink("parked ls") == []


def test_only_the_parked_record_quotes_an_event_and_its_redaction_leaves_a_gap():
    sink, marker, worker = Sink("postgres", "[errors]\nattempts = 1"), uuid.uuid4().hex, Worker("--log=debug")
    sql(f"alter table {sink.name} alter s type uuid using null")
    positions = [append(sink, n, s=value) for n, value in enumerate(["first", f"{marker}@example.com", "third"])]
    sink.wait(parked=3)
    assert marker in sink("parked ls")[1]["reason"]
    assert "SQLSTATE 22P02" in worker.log.read_text()

    redact(positions[1])
    sink.wait(parked=2)
    assert [parked["origin"] for parked in sink("parked ls")] == [f"0@{sink.name}-0", f"0@{sink.name}-2"]
    assert marker not in json.dumps(annals("log", "export", "--system", "--prefix", "$")) + worker.log.read_text()
    sql(f"alter table {sink.name} alter s type text")
    sink("parked retry")
    sink.wait(parked=0)
    assert [data["s"] for data in sink.found()] == ["first", "third"]


def test_the_error_of_a_stopped_connector_does_not_quote_the_event():
    marker, worker = uuid.uuid4().hex, Worker("--log=debug")
    by_expression = Sink("postgres", "[errors]\nthen = 'stop'")
    load([{"stream": f"{by_expression.name}-1", "data": {"n": marker}}])
    by_function = Sink("postgres")
    sql(
        f"""create function {by_function.name}() returns trigger language plpgsql as
            $$ begin raise 'no access for %', new.s using errcode = '42501'; end $$;
        alter table {by_function.name} alter s type text;
        create trigger deny before insert on {by_function.name} for each row execute function {by_function.name}()"""
    )
    append(by_function, 0, s=marker)
    assert "expression" in by_expression.wait(state="stopped")["error"]
    assert "42501" in by_function.wait(state="misconfigured")["error"]
    assert marker not in json.dumps(annals("log", "export", "--system", "--prefix", "$")) + worker.log.read_text()


def test_an_event_from_a_webhook_is_manual():
    source, worker = Connector(), Worker()
    source.name = webhook("github")
    body = json.dumps({"stream": f"{source.name}-1"})
    _, answer = post(worker, source.name, body, signed("github", "1", body, int(time.time())))
    source.wait(state="running")
    wait_for_row(redact(answer["position"]), source, "manual", "the sender")
    assert final_rows(redact(append(source, 2)), source) == []


def test_a_statement_is_checked_and_shown_before_it_is_stored():
    head = f"name = 'a'\nsource.from = 'end'\n[target]\n{system('postgres').head}"
    assert "nowhere" in rejection(head + "on_erase.sql = 'delete from nowhere'")
    assert "requires 1 `args`" in rejection(head + "on_erase.sql = 'delete from annals_events where position = $1'")
    assert "may read only" in rejection(head + "on_erase = { sql = 'select $1', args = ['.data.id'] }")
    sink = copier()
    position = append(sink, 0)
    assert f"where position = $1 and id = $2 with [{position}," in json.dumps(annals("connector", "test", sink.file))


def test_kafka_gets_a_tombstone_after_the_record():
    kafka, sink, erase = system("kafka"), Connector(), "key = '.id'\non_erase = 'tombstone'"
    uncompacted = kafka.target(f"{sink.name}-plain")
    assert "cleanup.policy" in rejection(f"name = 'a'\nsource.from = 'end'\n[target]\n{uncompacted}{erase}")
    compacted = kafka.target(sink.name, {"cleanup.policy": "compact"})
    sink.apply(f"categories = ['{sink.name}']\nfrom = 'end'", compacted + erase)
    Worker()
    position = append(sink, 0)
    until("it has arrived", lambda: kafka.records(sink.name))
    wait_for_row(redact(position), sink, "done", "on_erase has run")
    record, tombstone = kafka.records(sink.name)
    assert (tombstone.key(), tombstone.value()) == (record.key(), None)


@pytest.mark.parametrize("kind", ["kafka", "nats", "rabbitmq"])
def test_a_broker_gets_a_message_and_keeps_its_checkpoint(kind):
    sink, worker = Sink(kind, MESSAGE), Worker()
    position = append(sink, 0)
    assert len(sink.found()) == 1
    wait_for_row(redact(position), sink, "done", "on_erase has run")
    worker.restart()
    append(sink, 1)
    found = sink.found()
    assert sorted(data["n"] for data in found if "n" in data) == [0, 1]
    assert [data["position"] for data in found if "n" not in data] == [position]
