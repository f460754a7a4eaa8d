"""Three nodes are rolled to a newer release, back, and forth again, while an application writes and reads.

tests/upgrade/run starts it. The application does not repeat anything: each error that the official client
passes on is a failure.
"""

import json
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import launcher
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState

URL, OLDER, NEWER = (os.environ[f"ANNALS_{name}"] for name in ("URL", "OLDER", "NEWER"))
stop = threading.Event()
durations = []


def write(stream):
    client, ids = KurrentDBClient(URL), []
    while not stop.is_set():
        event, began = NewEvent(type="Counted", data=b"{}"), time.monotonic()
        expected = len(ids) - 1 if ids else StreamState.NO_STREAM
        client.append_to_stream(stream, current_version=expected, events=event)
        durations.append(time.monotonic() - began)
        ids.append(event.id)
        assert client.get_stream(stream, backwards=True, limit=1)[0].id == event.id
    assert [event.id for event in client.get_stream(stream)] == ids
    client.close()
    return len(ids)


def runs(node, program):
    return Path(f"/proc/{node.pid}/exe").samefile(program)


def leads(node):
    status = json.loads(subprocess.check_output([NEWER, "cluster", "status", "-o", "json", "--server", node.url]))
    return status["node"] == status["leader"]


def roll(program):
    cluster = launcher.Cluster(os.environ["ANNALS_CLUSTER_DIR"])
    for node in cluster.nodes:
        time.sleep(2)
        # As the upgrade guide says: the drain of a leader that runs 0.2.0 may transfer leadership twice.
        if runs(node, OLDER) and leads(node):
            subprocess.run(
                [NEWER, "cluster", "transfer-leader", "--server", node.url], check=True, stdout=subprocess.DEVNULL
            )
        subprocess.run([NEWER, "node", "drain", "--server", node.url], check=True, stdout=subprocess.DEVNULL)
        node.stop(timeout=60)
        node.set_binary(program)
        cluster.start()
        assert runs(node, program)


def phase(name, work):
    began, first = time.monotonic(), len(durations)
    work()
    time.sleep(3)
    own = sorted(durations[first:])
    figures = (f"{own[int((len(own) - 1) * share)] * 1000:.0f}" for share in (0.5, 0.99, 1))
    print(f"| {name} | {time.monotonic() - began:.0f} | {len(own):,} | {' | '.join(figures)} |", flush=True)


def main():
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, f"upgrade-{number}") for number in range(4)]
        try:
            print("| | seconds | appends | p50, ms | p99, ms | longest, ms |\n|---|--:|--:|--:|--:|--:|")
            phase("before", lambda: time.sleep(5))
            phase("to the newer release", lambda: roll(NEWER))
            phase("back", lambda: roll(OLDER))
            phase("to the newer one again", lambda: roll(NEWER))
            phase("raising the cluster version", lambda: subprocess.check_output([NEWER, "cluster", "raise"]))
        finally:
            stop.set()
            written = sum(writer.result() for writer in writers)
    print(f"{written:,} appends are there, once and in order")


if __name__ == "__main__":
    main()
