"""An application for the fault suite's scenario `minority` (jepsen-tests/suite/src/minority.rs).

It appends, subscribes and consumes with default settings, and retries whatever fails.
"""

import os
import sys
import threading
import time
from uuid import uuid4

from kurrentdbclient import KurrentDBClient, NewEvent, StreamState
from kurrentdbclient.exceptions import AlreadyExistsError

STREAM = f"python-{uuid4().hex}"
GROUP = "liveness"
PAUSE = 0.1  # seconds between appends, and before a retry


def report(line):
    os.write(sys.stdout.fileno(), f"{line}\n".encode())  # one write, so that threads do not mix their lines


def append(client):
    while True:
        client.append_to_stream(STREAM, current_version=StreamState.ANY, events=[NewEvent("Counted", b"{}")])
        report(f"append {client.get_current_version(STREAM)}")
        time.sleep(PAUSE)


def subscription(client):
    for event in client.subscribe_to_stream(STREAM):
        report(f"subscription {event.stream_position}")


def group(client):
    try:
        client.create_subscription_to_stream(GROUP, STREAM)
    except AlreadyExistsError:
        pass
    with client.read_subscription_to_stream(GROUP, STREAM) as consumer:
        for event in consumer:
            consumer.ack(event)
            report(f"group {event.stream_position}")


def keep_running(activity):
    client = None
    while True:
        try:
            client = client or KurrentDBClient(os.environ["ANNALS_URL"])
            activity(client)
        except Exception as error:
            print(f"{time.strftime('%T')} {activity.__name__}: {error!r}", file=sys.stderr)
        time.sleep(PAUSE)


report("started")
for each in (append, subscription, group):
    threading.Thread(target=keep_running, args=(each,)).start()
