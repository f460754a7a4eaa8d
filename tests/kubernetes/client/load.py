"""The application in the tests. It runs in a pod and uses the official Python client.

    load.py append STREAM DIRECTORY    appends until DIRECTORY/stop exists, and writes appends.jsonl
    load.py read STREAM DIRECTORY      reads the stream, and writes events.jsonl

The connection string is in CONNECTION_STRING. This program only records; kubetest/load.py judges.
"""

import json
import os
import sys
import time
import uuid
from pathlib import Path

from kurrentdbclient import KurrentDBClient, NewEvent, StreamState

INTERVAL_SECONDS = 0.1


def append(stream, directory):
    """Appends one event at a time. Every exception from the client is recorded as a failure.

    After a failure, the event may or may not have been written. It is sent again with the same ID
    and expected revision, which is idempotent.
    """
    client = None
    revision = 0
    event = new_event(revision)
    with (directory / "appends.jsonl").open("w", buffering=1) as journal:
        while not (directory / "stop").exists():
            record = {"revision": revision, "id": str(event.id), "data": event.data.decode(), "started": time.time()}
            try:
                client = client or KurrentDBClient(os.environ["CONNECTION_STRING"])
                expected = revision - 1 if revision else StreamState.NO_STREAM
                client.append_to_stream(stream, current_version=expected, events=[event])
            except Exception as error:
                record["error"] = f"{type(error).__name__}: {error}"
            else:
                revision += 1
                event = new_event(revision)

            record["ended"] = time.time()
            print(json.dumps(record), file=journal)
            time.sleep(INTERVAL_SECONDS)


def new_event(revision):
    data = {"revision": revision, "padding": os.urandom(64).hex()}
    return NewEvent(id=uuid.uuid4(), type="Tested", data=json.dumps(data).encode())


def read(stream, directory):
    client = KurrentDBClient(os.environ["CONNECTION_STRING"])
    with (directory / "events.jsonl").open("w") as events:
        for event in client.read_stream(stream):
            record = {"revision": event.stream_position, "id": str(event.id), "data": event.data.decode()}
            print(json.dumps(record), file=events)


if __name__ == "__main__":
    mode = {"append": append, "read": read}[sys.argv[1]]
    mode(sys.argv[2], Path(sys.argv[3]))
