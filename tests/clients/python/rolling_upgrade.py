"""Three nodes are rolled to the next cluster version, back, and forth again, while an application writes and reads.

tests/upgrade/run starts it. The application does not repeat anything: each error that the official client
passes on is a failure.
"""

import functools
import json
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import launcher
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState
from kurrentdbclient.exceptions import WrongCurrentVersionError

URL, OLDER, NEWER = (os.environ[f"ANNALS_{name}"] for name in ("URL", "OLDER", "NEWER"))

# From the next version on, an append to this stream is a conflict. See tests/upgrade/next-version.patch.
CLOSED_STREAM = "closed-in-the-next-version"

stop = threading.Event()
durations = []


@functools.cache
def cluster():
    return launcher.Cluster(os.environ["ANNALS_CLUSTER_DIR"])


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


def write_until_closed():
    """Appends until the new rule rejects it, and returns the position of the last event."""
    position = None
    with KurrentDBClient(URL) as client:
        while not stop.is_set():
            event = NewEvent(type="Counted", data=b"{}")
            try:
                position = client.append_to_stream(CLOSED_STREAM, current_version=StreamState.ANY, events=event)
            except WrongCurrentVersionError:
                return position
    raise AssertionError("the new rule has not taken effect")


def annals(*words, server=URL):
    return json.loads(subprocess.check_output([NEWER, *words, "-o", "json", "--server", server]))


def cluster_version(node):
    return annals("cluster", "show", server=node.url)["clusterVersion"]


def drain_and_stop(node):
    subprocess.run([NEWER, "node", "drain", "--server", node.url], check=True, stdout=subprocess.DEVNULL)
    node.stop(timeout=60)


def roll(program, nodes):
    for node in nodes:
        time.sleep(2)
        drain_and_stop(node)
        node.set_binary(program)
        cluster().start()
        assert Path(f"/proc/{node.pid}/exe").samefile(program)


def upgrade(old_version):
    """Upgrades all nodes. The version cannot be raised before the last one."""
    roll(NEWER, cluster().nodes[:-1])
    if cluster().leader().url == cluster().nodes[-1].url:
        # An older leader does not know the next version, so it reports the current one as the highest.
        assert annals("cluster", "raise")["version"] == old_version
        subprocess.run([NEWER, "cluster", "transfer-leader", "--server", URL], check=True, stdout=subprocess.DEVNULL)
    rejected = subprocess.run([NEWER, "cluster", "raise", "--server", URL], capture_output=True, text=True)
    assert rejected.returncode != 0, rejected
    assert cluster_version(cluster().leader()) == old_version
    roll(NEWER, cluster().nodes[-1:])


def raise_version(old_version, closed_writer):
    """Raises the version, and checks that the rule changes at that event."""
    assert not closed_writer.done(), f"the new rule took effect too early, after position {closed_writer.result()}"
    assert annals("cluster", "raise")["version"] == old_version + 1

    last_accepted = closed_writer.result(timeout=60)
    with KurrentDBClient(URL) as client:
        created, raised = client.get_stream("$clusterVersion")
    assert created.commit_position < last_accepted < raised.commit_position


def attempt_rollback(old_version):
    """Checks that the older program rejects the data of a node, which the newer one then still opens."""
    node = cluster().nodes[0]
    assert cluster_version(node) == old_version + 1
    drain_and_stop(node)

    node.set_binary(OLDER)
    node.start()
    try:
        node.wait_ready()
    except launcher.LaunchError:
        assert not node.is_running() and "ANN-1008" in node.log_tail(), node.log_tail()
    else:
        raise AssertionError("the older program has started after the raise")

    node.set_binary(NEWER)
    cluster().start()


def phase(name, work):
    began, first = time.monotonic(), len(durations)
    work()
    time.sleep(3)
    own = sorted(durations[first:])
    figures = (f"{own[int((len(own) - 1) * share)] * 1000:.0f}" for share in (0.5, 0.99, 1))
    print(f"| {name} | {time.monotonic() - began:.0f} | {len(own):,} | {' | '.join(figures)} |", flush=True)


def main():
    old_version = cluster_version(cluster().nodes[0])
    with ThreadPoolExecutor(max_workers=5) as pool:
        writers = [pool.submit(write, f"upgrade-{number}") for number in range(4)]
        closed_writer = pool.submit(write_until_closed)
        try:
            print("| | seconds | appends | p50, ms | p99, ms | longest, ms |\n|---|--:|--:|--:|--:|--:|")
            phase("before", lambda: time.sleep(5))
            phase("to the newer program", lambda: upgrade(old_version))
            phase("back", lambda: roll(OLDER, cluster().nodes))
            phase("to the newer one again", lambda: upgrade(old_version))
            phase("raising the cluster version", lambda: raise_version(old_version, closed_writer))
            phase("a rejected rollback", lambda: attempt_rollback(old_version))
        finally:
            stop.set()
            written = sum(writer.result() for writer in writers)
    subprocess.run([NEWER, "cluster", "hash", "--server", URL], check=True)
    print(f"{written:,} appends are there, once and in order")


if __name__ == "__main__":
    main()
