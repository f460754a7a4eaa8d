"""Timers through the official client (docs/concepts/consumer-groups.md#timers)."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from eavesdropper import Eavesdropper
from kurrentdbclient import NewEvents
from kurrentdbclient.events import NewRecord
from kurrentdbclient.exceptions import AccessDeniedError, KurrentDBClientError
from support import ANY, NO_STREAM, cluster_url, event, fresh, fresh_word, is_missing, leader_and_followers
from test_access import bob  # noqa: F401
from test_admission import set_acl
from test_projections import p, with_users  # noqa: F401


def timer(type, seconds, **metadata):
    due = datetime.now(UTC) + timedelta(seconds=seconds)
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


@pytest.mark.administrator
def test_a_fired_event_reaches_a_consumer_group_and_a_projection(client, p):
    group = fresh_word()
    client.create_subscription_to_stream(group, p.s)
    p.create("fromStream('<S>').when({$init: () => ({seen: []}), $any: (s, e) => { s.seen.push(e.eventType) }})")
    client.append_events(f"$timer-{p.s}@unpaid", events=[timer("Overdue", 0)], current_version=ANY)

    with client.read_subscription_to_stream(group, p.s, timeout=60) as consumer:
        fired = next(consumer)
    assert (fired.type, fired.stream_name) == ("Overdue", p.s)
    p.position = fired.commit_position
    assert p.state() == {"seen": ["Overdue"]}


@with_users
@pytest.mark.administrator
def test_a_timer_is_set_and_cancelled_only_with_w_on_its_stream_and_read_only_with_r(client, url, bob):
    stream = fresh()
    name = f"$timer-{stream}@unpaid"
    login = bob.account.login
    http = Eavesdropper(url, login, bob.account.password)
    # A follower might still have the previous ACL.
    leader = leader_and_followers()[0] if cluster_url() else None

    def v1(new):
        bob.append_events(name, events=[new], current_version=ANY)

    def v2_session(new):
        bob.multi_append_to_stream([NewEvents(name, [new], ANY)])

    def v2_records(new):
        bob.append_records(NewRecord(name, new.type, new.data, new.metadata))

    def post(new):
        body = {"type": new.type, "data": {}, "metadata": json.loads(new.metadata or "{}")}
        return http.api(f"/api/streams/{name}", body, host=leader)

    def set_and_cancel():
        return [timer("Overdue", 3600), event("$timerCancelled")]

    with http.client:
        # With $w alone, the account writes and cannot read.
        set_acl(client, stream, {"$r": [], "$w": login})
        for write in (v1, v2_session, v2_records):
            for new in set_and_cancel():
                write(new)
        assert [post(new) for new in set_and_cancel()] == [201, 201]
        v1(timer("Pending", 3600))
        for read in (lambda: bob.get_stream(name), lambda: next(bob.subscribe_to_stream(name, timeout=60))):
            with pytest.raises(AccessDeniedError):
                read()
        assert http.api(f"/api/streams/{name}", host=leader) == 403

        # With $r alone, it reads and cannot write.
        set_acl(client, stream, {"$r": login, "$w": []})
        for new in set_and_cancel():
            with pytest.raises(AccessDeniedError):
                v1(new)
            for write in (v2_session, v2_records):
                # In v2, this client has no class for the error.
                with pytest.raises(KurrentDBClientError, match="^Access Denied"):
                    write(new)
            assert post(new) == 403
        assert bob.get_stream(name)[-1].type == "$timer:Pending"
        assert http.api(f"/api/streams/{name}", host=leader) == 200
