"""Measurements. They print rows of a table, and fail only if something does not work.

The environment variables EVENTS, ROUNDS and APPEND_SECONDS change their size.
"""

import atexit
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
    return annals(
        "cluster", "bench", "append", "--rate", 1_000, "--seconds", seconds, "--warm-up", 1, "--prefix", prefix
    )[-1]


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
        return sum(map(int, ticks)), annals("log", "read", "--backwards", "--limit", 1)[0]["position"]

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


def cpu_seconds(pid):
    """Returns the CPU time that a process has used."""
    user, system_time = Path(f"/proc/{pid}/stat").read_text().split()[13:15]
    return (int(user) + int(system_time)) / os.sysconf("SC_CLK_TCK")


def machine_cpu_seconds():
    """Returns the CPU time that all processes have used."""
    user, nice, system_time, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system_time + irq + softirq) / os.sysconf("SC_CLK_TCK")


@functools.cache
def destination(kind):
    """Starts a destination system, and returns its address."""
    if kind == "postgres":
        return os.environ["DATABASE_URL"]
    if kind == "http":
        port = free_port()
        atexit.register(subprocess.Popen([BARE, "receiver", f"127.0.0.1:{port}"]).kill)
        until("it listens", lambda: listens(port))
        return f"http://127.0.0.1:{port}"

    # Warm the server up.
    address = system(kind).address if kind == "kafka" else system(kind).url
    system(kind).target("warm")
    subprocess.check_output([BARE, kind, address, "warm", "30"])
    return address


def connector_round(kind):
    """Lets a new connector catch up. Returns its name, its events/s, and the CPU microseconds per event."""
    if kind == "postgres":
        sql("checkpoint")
        connector = into_table()
    elif kind == "http":
        connector = Connector().apply(SOURCE, f"kind = 'http'\nurl = '{destination(kind)}'\nallow_private = true")
    else:
        connector = Connector()
        connector.apply(SOURCE, system(kind).target(connector.name))
    worker = Worker()

    def sample(written_min):
        until("it writes", lambda: worker.metric("written_total") >= written_min)
        return {
            "events": worker.metric("written_total"),
            "time": time.monotonic(),
            "worker": cpu_seconds(worker.process.pid),
            "node": cpu_seconds(os.environ["ANNALS_NODE_PID"]),
            "machine": machine_cpu_seconds(),
        }

    # Stop before the end, so that the time between two polls does not count as work.
    first = sample(1)
    last = sample(0.8 * EVENTS)
    assert last["events"] < EVENTS, "the connector caught up during the measurement: raise EVENTS"
    started.close()
    used = {name: last[name] - first[name] for name in first}
    cpu = {name: 1e6 * used[name] / used["events"] for name in ("worker", "node", "machine")}
    return connector.name, used["events"] / used["time"], cpu


def bare_round(kind, like):
    """Runs the bare loop against a new table, topic or stream. Returns its events/s."""
    name = f"bare{time.time_ns()}"
    if kind == "postgres":
        sql(f"create table {name} (like {like} including all)")
        sql("checkpoint")
    elif kind != "http":
        system(kind).target(name)
    batches = int(0.8 * EVENTS) // 1_000
    return float(subprocess.check_output([BARE, kind, destination(kind), name, str(batches)]))


@pytest.mark.parametrize("kind", ["postgres", "http", "nats", "kafka", "rabbitmq"])
def test_rate(kind):
    fill()
    destination(kind)
    throughputs = []
    ratios = []
    for _ in range(ROUNDS):
        name, throughput, cpu = connector_round(kind)
        bare = bare_round(kind, like=name)
        throughputs.append(throughput)
        ratios.append(throughput / bare)
        print(
            f"\n| {kind}, one round | {throughput:,.0f} events/s, bare loop {bare:,.0f}; CPU per event:"
            f" worker {cpu['worker']:.1f} µs, node {cpu['node']:.1f}, whole machine {cpu['machine']:.1f} |"
        )
    print(
        f"\n| {kind} | {statistics.median(throughputs):,.0f} events/s, {statistics.median(ratios):.2f} of the bare loop |"
    )
