"""Measurements. They print rows of a table, and fail only if something does not work.

The environment variables EVENTS, ROUNDS and APPEND_SECONDS change their size.
"""

import functools
import os
import statistics
import subprocess
import time
from pathlib import Path

import pytest
from harness import annals, free_port, sql, until
from servers import listens
from support import Connector, Sink, Worker, load, started, system

EVENTS = int(os.environ.get("EVENTS", 100_000))
ROUNDS = int(os.environ.get("ROUNDS", 3))
APPEND_SECONDS = int(os.environ.get("APPEND_SECONDS", 3))
BARE = os.environ.get("BARE", Path(os.environ["SERVER"]).parent / "examples/bare")
SOURCE = "categories = ['bar']\nfrom = 'start'"


@functools.cache
def fill():
    load([{"stream": f"bar-{n % 500}", "data": {"n": n, "s": n % 500, "text": "x" * 220}} for n in range(EVENTS)])


def appends(seconds, prefix):
    return annals("bench", "append", "--rate", 1_000, "--seconds", seconds, "--warm-up", 1, "--prefix", prefix)[-1]


def into_table(source=SOURCE):
    connector = Connector()
    return connector.apply(source, f"{system('postgres').head}table = '{connector.name}'")


def test_delay():
    connector, _ = into_table("streams = ['live']\nfrom = 'end'"), Worker()
    connector.wait(state="running")
    sql(f"alter table {connector.name} add arrived timestamptz default clock_timestamp()")
    appends(10, "live")
    [p99] = sql(
        f"select round(1000 * percentile_cont(0.99) within group (order by extract(epoch from arrived - created))) from {connector.name}"
    )
    print(f"\n| from the append to the insert, at 1,000 events/s: p99 | {p99} ms |")


def test_idle():
    sinks, worker = [Sink("postgres") for _ in range(20)], Worker()
    until("all run", lambda: worker.metric("state", "running") == len(sinks))
    time.sleep(6)

    def used():
        ticks = Path(f"/proc/{worker.process.pid}/stat").read_text().split()[13:15]
        return sum(map(int, ticks)), annals("all", "read", "--backwards", "--limit", 1)[0]["position"]

    before, _, after = used(), time.sleep(20), used()
    print(
        f"\n| 20 idle connectors | {worker.peak_mb():.0f} MB, {(after[0] - before[0]) / 20} % of a core, {after[1] - before[1]} events in 20 s |"
    )


def catch_up_round():
    """Measures appends alone, and then beside ten new connectors. Returns both results and the connectors' events/s."""
    connectors = [into_table() for _ in range(10)]
    sql("checkpoint")
    idle = appends(APPEND_SECONDS, f"idle{time.time_ns()}")

    # Start to measure when every connector writes.
    worker = Worker()
    until("all write", lambda: sum(count > 0 for count in worker.samples("written_total")) == len(connectors))
    before = sum(worker.samples("written_total"))
    began = time.monotonic()
    loaded = appends(APPEND_SECONDS, f"loaded{time.time_ns()}")
    written = worker.samples("written_total")
    throughput = (sum(written) - before) / (time.monotonic() - began)
    assert max(written) < EVENTS, "a connector caught up during the measurement: raise EVENTS"
    assert throughput > 0, "the connectors made no progress"

    # Remove the worker, the connectors and their rows, so that the next round starts on an idle machine.
    started.close()
    sql(f"drop table {', '.join(connector.name for connector in connectors)}")
    return idle, loaded, throughput


def test_appends_beside_catch_up():
    fill()
    ratios = []
    throughputs = []
    for _ in range(ROUNDS):
        idle, loaded, throughput = catch_up_round()
        ratios.append(loaded["p99_ms"] / idle["p99_ms"])
        throughputs.append(throughput)
        print(
            f"\n| append p50 and p99 | idle {idle['p50_ms']} and {idle['p99_ms']} ms;"
            f" {loaded['p50_ms']} and {loaded['p99_ms']} ms beside {throughput:,.0f} events/s |"
        )
    print(
        "\n| append p99 while ten connectors catch up, relative to idle"
        f" | {statistics.median(ratios):.2f}, at {statistics.median(throughputs):,.0f} events/s in total |"
    )


@pytest.mark.parametrize("kind", ["postgres", "http", "nats", "kafka", "rabbitmq"])
def test_rate(kind):
    fill()
    if kind == "postgres":
        connector, address = into_table(), os.environ["DATABASE_URL"]
    elif kind == "http":
        address = f"http://127.0.0.1:{(port := free_port())}"
        started.callback(subprocess.Popen([BARE, "receiver", f"127.0.0.1:{port}"]).kill)
        until("it listens", lambda: listens(port))
        connector = Connector().apply(SOURCE, f"kind = 'http'\nurl = '{address}'\nallow_private = true")
    else:
        connector, address = Connector(), system(kind).address if kind == "kafka" else system(kind).url
        connector.apply(SOURCE, system(kind).target(connector.name))
        # The first thousands warm the server up.
        subprocess.check_output([BARE, kind, address, system(kind).target("bare") and "bare", "10"])
    worker = Worker()
    first, began = until("it writes", lambda: worker.metric("written_total")), time.monotonic()
    until("it is done", lambda: worker.metric("written_total") >= EVENTS)
    rate = (EVENTS - first) / (time.monotonic() - began)
    if kind == "postgres":
        sql(f"create table bare (like {connector.name} including all)")
    bare = float(subprocess.check_output([BARE, kind, address, "bare", str(EVENTS // 1_000)]))
    print(f"\n| {kind} | {rate:,.0f} events/s, {rate / bare:.2f} of the bare loop |")
