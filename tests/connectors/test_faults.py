"""Workers, nodes and targets are killed. The numbers are those of docs/concepts/connectors.md."""

import contextlib
import os
import random
import signal
import socket
import threading
import time

import pytest
from harness import annals, sql, until
from support import FAMILIES, FULL, Sink, Sinks, Worker, kill_leader, load, started

EVENTS, SECONDS = (100_000, 25) if FULL else (4_000, 5)


@pytest.mark.parametrize("family", FAMILIES)
def test_c1_c4_workers_and_leaders_are_killed(family):
    sinks, workers, kills = Sinks(FAMILIES[family]), [Worker(), Worker()], 0
    flow = sinks.flow(EVENTS, SECONDS)
    while not flow.done():
        time.sleep(random.uniform(1.5, 2.5))
        kills += 1
        kill_leader() if kills % 5 == 2 else workers[kills % 2].restart()
    flow.result()
    sinks.verify(kills)


@pytest.mark.parametrize("kinds", [["postgres", "parquet"], ["kafka", "nats"]], ids=FAMILIES)
def test_c13_two_owners_at_once_write_each_event_once(kinds, **variables):
    sinks = Sinks(kinds)
    for sink in sinks.all:
        sink.allow_two_owners()
    workers = [Worker(**variables), Worker(**variables)]
    sinks.flow(EVENTS // 4, SECONDS).result()
    workers[0].kill()
    # It may have claimed a connector last. Without an election, the other one notices that only when it has work.
    sinks.append(1)
    sinks.verify()


def test_c13_nats_rejects_the_late_rest_of_a_batch_behind_the_message_of_a_newer_definition():
    sink = Sink("nats")
    sink.append(10)
    # The test is the network of the first worker. It delivers two messages, and the other eight late.
    listener = started.enter_context(socket.create_server(("127.0.0.1", 0)))
    slow = sink.target.replace(sink.system.url, f"nats://127.0.0.1:{listener.getsockname()[1]}")
    sink.file.write_text(sink.file.read_text().replace(sink.target, slow))
    annals("connector", "apply", sink.file, "--no-check")
    worker, client = Worker(), listener.accept()[0]
    server = started.enter_context(socket.create_connection(("127.0.0.1", sink.system.port)))
    answers = []

    def answer():
        while chunk := server.recv(1 << 16):
            answers.append(chunk)
            with contextlib.suppress(OSError):  # the worker is killed
                client.sendall(chunk)

    threading.Thread(target=answer, daemon=True).start()
    sent, delivered = b"", 0
    while sent.count(b'"s"') < 10:
        sent += client.recv(1 << 16)
        early = len(b"HPUB ".join(sent.split(b"HPUB ")[:3]))
        server.sendall(sent[delivered:early])
        delivered = early
    until("both are answered", lambda: b'"seq":2' in b"".join(answers).replace(b" ", b""))
    worker.kill()
    sink.apply(sink.source + "\nwhere = '.data.n == 9'", sink.target)
    worker.start()
    sink.found()
    server.sendall(sent[delivered:])
    until("all are answered", lambda: b"".join(answers).count(b'"seq"') == 10)
    assert [data["n"] for data in sink.found()] == [0, 1, 9]


@pytest.mark.skipif("WEED" not in os.environ, reason="SeaweedFS is missing: scripts/tool needs a conda to install it")
def test_c13_also_in_s3():
    test_c13_two_owners_at_once_write_each_event_once(["s3"])


@pytest.mark.parametrize("kind", ["postgres", "kafka", "nats", "rabbitmq"])
@pytest.mark.parametrize("outage", ["killed", "frozen"])
def test_c3_the_target_is_away(kind, outage):
    sink, worker = Sink(kind), Worker()
    sink.append(10)
    until("it has written", lambda: worker.metric("written_total") >= 10)
    if (kind, outage) == ("rabbitmq", "killed"):
        time.sleep(10)  # 3.10 never confirms again for a quorum queue that it had made just before
    sink.system.stop() if outage == "killed" else sink.system.signal(signal.SIGSTOP)
    try:
        sink.append(1)
        began, flow = time.monotonic(), sink.flow(*((120_000, 60) if FULL else (1_000, 1)))
        until("it says so", lambda: worker.metric("state", "retrying"))
        told = time.monotonic() - began
        flow.result()
        until("the lag grows", lambda: worker.metric("lag_events") >= 1_000 and worker.metric("lag_seconds") > 0)
    finally:
        sink.system.start() if outage == "killed" else sink.system.signal(signal.SIGCONT)
    began = time.monotonic()
    until("it goes on", lambda: worker.metric("written_total") > 11)
    print(f"told after {told:.1f} s, goes on after {time.monotonic() - began:.1f} s, {worker.peak_mb():.0f} MB")
    sink.verify(1)
    assert sink.status["parked"] == 0


def test_c4_what_is_parked_outlives_worker_and_leader(**variables):
    sink, worker = Sink("postgres"), Worker(**variables)
    sql(f"alter table {sink.name} add check (n <> 5)")
    sink.append(10)
    until("the checkpoint has passed it", lambda: len(sink.system.read(sink.name)) == 9)
    worker.kill()
    kill_leader()
    worker.start()
    sink.verify(without=[5])
    assert len(sink("parked ls")) == 1, "an event is neither delivered nor parked"


def test_c9_a_rare_filter_does_not_read_the_log_again():
    sink, worker = Sink("postgres"), Worker()
    for _ in range(2 if FULL else 1):
        sink.append(1)
        end = load([{"stream": "noise", "data": 0}] * (100_000 if FULL else 15_000))
        reached = sink.wait(lambda status: status["position"] > end - 10_000)["position"]
        worker.restart()
        assert (
            until("it has the connector", lambda: worker.metric("state", "running") and worker.metric("position"))
            >= reached
        )
    sink.append(1)
    sink.verify()


def test_c10_it_is_changed_paused_and_reset_under_load():
    sink, _workers = Sink("postgres"), [Worker(), Worker()]
    sql(f"alter table {sink.name} add generation text, add version int")
    sql(f"""create function {sink.name}() returns text return
        (select checkpoint->>'generation' from annals_connector_checkpoint where name = '{sink.wait(state="running")["name"]}')""")
    sql(f"alter table {sink.name} alter generation set default {sink.name}()")
    start, flow = sink.status["position"] + 1, sink.flow(EVENTS // 10, SECONDS)
    for version in range(100 if FULL else 12):
        target = sink.target.replace("s) values ($1, $2", f"s, version) values ($1, $2, {version}")
        command = random.choice([None, ["pause"], ["resume"], ["resume"], ["reset", "--to", start, "--yes"]])
        sink(*command) if command else sink.apply(sink.source, target)
        time.sleep(random.random() / 5)
    flow.result()
    sink("resume")
    order = [(row["generation"], row["version"] or 0) for row in sink.found()]
    assert order == sorted(order), "an old definition has written behind a new one"
    sql(f"delete from {sink.name} where generation <> {sink.name}()")
    sink.verify()


def test_a_worker_that_is_told_to_end_repeats_nothing():
    sink, worker = Sink("http"), Worker()
    sink.append(50)
    until("they have arrived", lambda: len(sink.system.read(sink.name)) == 50)
    worker.process.terminate()
    assert worker.process.wait() == 0
    assert annals("stream", "read", f"$connector-{sink.name}")[-1]["data"]["done"]["position"] >= sink.last
