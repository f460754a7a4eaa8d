"""The log as it was, by names alone: what every official client can send."""

import time
from datetime import UTC, timedelta

import pytest
from kurrentdbclient import NewEvent
from kurrentdbclient.exceptions import KurrentDBClientError, NotFoundError
from support import ANY, Subscriber, event, fresh, positions


@pytest.fixture(scope="module")
def flight(client):
    """A flight that changes three times, and the events that say so."""
    stream = fresh("pyflight")
    for status in ("Scheduled", "Boarding", "Departed"):
        client.append_events(stream, events=[event(status)], current_version=ANY)
        time.sleep(0.01)
    return stream, client.get_stream(stream)


def at(moment, stream: str) -> str:
    return f"$at-{moment}@{stream}"


def test_a_stream_is_read_as_of_a_position(client, flight):
    stream, events = flight
    for count, last in enumerate(events, start=1):
        then = client.get_stream(at(last.commit_position, stream))
        assert [e.type for e in then] == [e.type for e in events[:count]]
        assert positions(client.get_stream(at(last.commit_position, stream), backwards=True, limit=1)) == [count - 1]


def test_a_stream_is_read_as_of_a_time(client, flight):
    stream, events = flight
    boarding = events[1].recorded_at.astimezone(UTC)
    then = client.get_stream(at(boarding.isoformat(timespec="microseconds"), stream))
    # The client cuts the last digit of the time, so that the event itself may be a moment later.
    assert then[0].type == "Scheduled" and len(then) in (1, 2)


def test_a_stream_that_did_not_exist_then_is_not_found(client, flight):
    stream, events = flight
    with pytest.raises(NotFoundError):
        client.get_stream(at(events[0].commit_position - 1, stream))


def test_the_log_is_read_as_of_a_position(client, flight):
    _, events = flight
    newest = client.get_stream(at(events[1].commit_position, "$all"), backwards=True, limit=1)
    assert newest[0].id == events[1].id


def test_a_range_of_positions_excludes_its_lower_bound_and_includes_its_upper_bound(client, flight):
    stream, events = flight
    first, second, third = (e.commit_position for e in events)
    for period, expected in [(f"{first}..{second}", [1]), (f"{first}..", [1, 2]), (f"..{second}", [0, 1])]:
        assert positions(client.get_stream(at(period, stream))) == expected
        assert positions(client.get_stream(at(period, stream), backwards=True)) == expected[::-1]
    assert positions(client.get_stream(at(f"{first}..", stream), stream_position=2)) == [2]
    assert client.get_stream(at(f"{third}..", stream)) == ()


def test_a_range_of_times_applies_to_streams_indexes_and_the_log(client, flight):
    stream, events = flight
    # The events are at least 10 ms apart, so these times are between them.
    after, until = ((e.recorded_at + timedelta(milliseconds=2)).astimezone(UTC) for e in events[:2])
    period = f"{after.isoformat()}..{until.isoformat()}"
    for source in (stream, f"$ce-{stream.split('-')[0]}", "$all"):
        found = client.get_stream(at(period, source), resolve_links=True)
        assert [e.type for e in found if e.stream_name == stream] == ["Boarding"], source


def test_a_subscription_rejects_an_upper_bound(client, flight):
    stream, events = flight
    name = at(f"{events[0].commit_position}..{events[1].commit_position}", stream)
    with pytest.raises(KurrentDBClientError, match="upper bound"):
        next(client.subscribe_to_stream(name))
    with pytest.raises(KurrentDBClientError, match="upper bound"):
        client.create_subscription_to_stream("bounded", name)


def test_a_subscription_begins_at_a_moment(client, flight):
    stream, events = flight
    subscription = client.subscribe_to_stream(at(events[0].commit_position, stream))
    subscriber = Subscriber(subscription)
    try:
        subscriber.wait(lambda: len(subscriber.events) >= 2, "two events")
        assert [e.type for e in subscriber.events[:2]] == ["Boarding", "Departed"]
    finally:
        subscription.stop()


def test_a_group_begins_at_a_moment(client, flight):
    stream, events = flight
    client.create_subscription_to_stream("late", at(events[1].commit_position, stream))
    with client.read_subscription_to_stream("late", stream) as messages:
        first = next(messages)
        messages.ack(first)
        assert first.type == "Departed"


def test_the_past_is_not_written(client, flight):
    stream, events = flight
    with pytest.raises(KurrentDBClientError):
        client.append_events(
            at(events[0].commit_position, stream), events=[NewEvent(type="Late", data=b"{}")], current_version=ANY
        )
