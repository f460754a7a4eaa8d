"""Timers through the official client (docs/concepts/timers.md)."""

from __future__ import annotations

import json
from datetime import datetime, timedelta, timezone

import pytest
from kurrentdbclient import NewEvents
from kurrentdbclient.exceptions import KurrentDBClientError
from support import ANY, NO_STREAM, event, fresh, fresh_word, is_missing


def timer(type, seconds, **metadata):
    due = datetime.now(timezone.utc) + timedelta(seconds=seconds)
    return event(type, metadata=json.dumps({"$due": due.isoformat(), **metadata}).encode())


def next_event(client, stream, after=None):
    with client.subscribe_to_stream(stream, stream_position=after, timeout=60) as subscription:
        return next(subscription)


def test_a_timer_is_set_together_with_its_cause_and_is_no_event_of_its_type_until_it_fires(client):
    stream = fresh()
    overdue = fresh_word()
    pending = timer(overdue, 0.3, **{"$ifRevision": "0", "by": "ann"})
    cause = NewEvents(stream, [event("Booked")], NO_STREAM)
    client.multi_append_to_stream([cause, NewEvents(f"$timer-{stream}@unpaid", [pending], ANY)])

    fired = next_event(client, stream, after=0)
    metadata = json.loads(fired.metadata)
    assert (fired.type, fired.data) == (overdue, pending.data)
    assert (metadata["by"], metadata["$causationId"]) == ("ann", str(pending.id))
    assert "$due" not in metadata
    assert fired.recorded_at >= datetime.fromisoformat(json.loads(pending.metadata)["$due"]) - timedelta(microseconds=1)
    assert [each.id for each in client.get_stream(f"$et-{overdue}", resolve_links=True)] == [fired.id]
    assert [each.type for each in client.get_stream(f"$timer-{stream}@unpaid")] == [f"$timer:{overdue}", "$timerFired"]


def test_the_last_event_of_a_timer_decides(client):
    stream = fresh()
    for name, events in [
        ("cancelled", [timer("Cancelled", 0), event("$timerCancelled")]),
        ("postponed", [timer("Postponed", 0), timer("Postponed", 3600)]),
        ("advanced", [timer("Advanced", 3600), timer("Advanced", 0)]),
    ]:
        client.append_events(f"$timer-{stream}@{name}", events=events, current_version=ANY)
    assert next_event(client, stream).type == "Advanced"


def test_a_timer_without_a_time_rejects_the_whole_append(client):
    stream = fresh()
    parts = [NewEvents(stream, [event()], ANY), NewEvents(f"$timer-{stream}@a", [event()], ANY)]
    with pytest.raises(KurrentDBClientError, match=r"\$due"):
        client.multi_append_to_stream(parts)
    assert is_missing(client, stream)
