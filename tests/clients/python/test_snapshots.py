"""Snapshots, by names alone: what every official client can send."""

import json

import pytest
from kurrentdbclient import NewEvent
from kurrentdbclient.exceptions import KurrentDBClientError, NotFoundError
from support import ANY, events, fresh


def save(client, stream: str, through: int, state: object) -> None:
    metadata = json.dumps({"$through": through}).encode()
    event = NewEvent(type="sum-1", data=json.dumps(state).encode(), metadata=metadata)
    client.append_events(f"$snapshot-sum-1@{stream}", events=[event], current_version=ANY)


def load(client, stream: str) -> tuple[int, int]:
    """The sum over the events of a stream, and the number of events that were read for it."""
    total, read = 0, 0
    for event in client.get_stream(f"$load-sum-1@{stream}"):
        if event.stream_name.startswith("$snapshot-"):
            total = json.loads(event.data)
        else:
            total, read = total + json.loads(event.data)["n"], read + 1
    return total, read


def test_a_stream_is_loaded_from_its_furthest_snapshot_on(client):
    stream = fresh()
    client.append_events(stream, events=events(100), current_version=ANY)
    assert load(client, stream) == (4950, 100)
    save(client, stream, 89, sum(range(90)))
    assert load(client, stream) == (4950, 10)
    save(client, stream, 99, 4950)
    save(client, stream, 49, sum(range(50)))  # A slow writer changes nothing.
    assert load(client, stream) == (4950, 0)
    (kept,) = client.get_stream(f"$snapshot-sum-1@{stream}")
    assert json.loads(kept.data) == 4950, "only the furthest is kept"


def test_a_slow_writer_does_not_lose_the_state_of_a_truncated_stream(client):
    stream = fresh()
    client.append_events(stream, events=events(100), current_version=ANY)
    save(client, stream, 89, sum(range(90)))
    client.set_stream_metadata(stream, metadata={"$tb": 89})
    save(client, stream, 49, sum(range(50)))
    assert load(client, stream) == (4950, 10)


def test_snapshots_end_with_their_stream(client):
    stream = fresh()
    client.append_events(stream, events=events(10), current_version=ANY)
    save(client, stream, 9, 45)
    client.delete_stream(stream, current_version=ANY)
    for name in (f"$load-sum-1@{stream}", f"$snapshot-sum-1@{stream}"):
        with pytest.raises(NotFoundError):
            client.get_stream(name)
    client.append_events(stream, events=events(3), current_version=ANY)
    save(client, stream, 9, 45)  # Of the stream as it was before.
    assert load(client, stream) == (3, 3)


def test_what_nobody_could_use_is_rejected(client):
    stream = fresh()
    client.append_events(stream, events=events(1), current_version=ANY)
    event = NewEvent(type="sum-1", data=b"1")
    for name in (f"$snapshot-sum-1@{stream}", f"$load-sum-1@{stream}"):
        with pytest.raises(KurrentDBClientError):
            client.append_events(name, events=[event], current_version=ANY)
    with pytest.raises(KurrentDBClientError):
        client.get_stream(f"$load-sum-1@{stream}", backwards=True)
    with pytest.raises(KurrentDBClientError, match="does not have"):
        save(client, stream, 1, 0)  # The number of events in place of the revision: it would hide the next one.
