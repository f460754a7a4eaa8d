"""Counts come from the indexes of types, and still have only the events that the account may read."""

from collections import Counter

import pytest
from kurrentdbclient import NewEvent, StreamState
from support import Deployment

CLERK = {"user": "clerk", "password": "clerk-password"}
LONG_TYPE = "x" * 509


@pytest.fixture(scope="module")
def site():
    with Deployment(nodes=1, tls=True) as deployment, deployment.start_sql() as server:
        deployment.annals("user", "create", CLERK["user"], "--password-stdin", stdin=CLERK["password"])
        deployment.sql = server
        yield deployment


def append(client, stream, types):
    events = [NewEvent(name, b"{}") for name in types]
    client.append_to_stream(stream, current_version=StreamState.ANY, events=events)


def assert_counts(site, expected):
    def rows(statement):
        return site.sql.rows(statement, **CLERK)

    # The second statement needs the record of each event.
    assert dict(rows("SELECT type, count(*) FROM events GROUP BY type")) == expected
    assert dict(rows("SELECT type, count(id) FROM events GROUP BY type")) == expected
    assert rows("SELECT count(*) FROM events") == [(sum(expected.values()),)]
    assert rows("SELECT count(*) FROM events WHERE type = 'Placed'") == [(expected.get("Placed", 0),)]


def test_a_count_omits_the_events_that_an_account_does_not_see(site):
    admin = site.client()
    for number in range(40):
        append(admin, f"order-{number}", ["Placed", "Placed", "Placed", "Paid"] * 250)
    append(admin, "other-1", [LONG_TYPE])
    append(admin, "$other", ["Placed"])
    expected = Counter({"Placed": 30_000, "Paid": 10_000, LONG_TYPE: 1})
    assert_counts(site, expected)

    admin.set_stream_metadata("order-0", metadata={"$acl": {"$r": "$admins"}})
    admin.set_stream_metadata("order-15", metadata={"$maxCount": 1})
    admin.delete_stream("order-25", current_version=StreamState.ANY)
    admin.tombstone_stream("order-39", current_version=StreamState.ANY)
    expected -= Counter(Placed=4 * 750, Paid=4 * 250 - 1)
    assert_counts(site, expected)

    closed = NewEvent("Settings", b'{"$userStreamAcl": {"$r": "$admins"}}')
    admin.append_to_stream("$settings", current_version=StreamState.ANY, events=[closed])
    assert_counts(site, {})
