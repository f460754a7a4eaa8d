"""Who may do what (docs/reference/protocol.md#access-control), where the server asks who calls.

Over TLS: this client sends no credentials over clear text. The accounts are made with
the command line, because this client has no calls for them.
"""

import json
import os
import subprocess
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState
from kurrentdbclient.exceptions import AccessDeniedError, GrpcError, KurrentDBClientError

pytestmark = pytest.mark.skipif(not os.environ.get("ANNALS_USERS"), reason="this server asks nobody who they are")


def user(url: str, *arguments: str, stdin: str = "") -> None:
    command = [os.environ["ANNALS_BINARY"], "user", *arguments, "--server", url]
    subprocess.run(command, input=stdin, text=True, check=True, capture_output=True)


class Account:
    def __init__(self, url: str, *groups: str) -> None:
        self.admin, self.login, self.password = url, f"py-{uuid.uuid4().hex}", uuid.uuid4().hex
        options = [option for group in groups for option in ("--group", group)]
        user(url, "create", self.login, "--password-stdin", *options, stdin=self.password)

    @property
    def url(self) -> str:
        scheme, rest = self.admin.split("://")
        return f"{scheme}://{self.login}:{self.password}@{rest.split('@')[-1]}"

    def connect(self) -> KurrentDBClient:
        return KurrentDBClient(self.url)


def events(count: int, kind: str = "T", data: bytes = b"{}") -> list[NewEvent]:
    return [NewEvent(type=kind, data=data) for _ in range(count)]


def fresh() -> str:
    return f"py{uuid.uuid4().hex}-1"


@pytest.fixture
def ann(url):
    account = Account(url, "sales")
    with account.connect() as client:
        client.account = account
        yield client


@pytest.fixture
def bob(url):
    account = Account(url)
    with account.connect() as client:
        client.account = account
        yield client


def test_streams_of_applications_are_everybodys_and_everything_is_for_administrators(client, ann, bob):
    stream = fresh()
    ann.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(2))
    assert len(bob.get_stream(stream)) == 2
    for rejected in (
        lambda: list(bob.read_all(limit=1)),
        lambda: next(bob.subscribe_to_all()),
        lambda: bob.append_to_stream("$mine", current_version=StreamState.ANY, events=events(1)),
        lambda: bob.create_subscription_to_stream("group", stream),
    ):
        with pytest.raises(AccessDeniedError):
            rejected()
    assert len(list(client.read_all(limit=1))) == 1


def test_a_filter_is_compiled_only_for_a_caller_with_permission(admin, bob):
    invalid = ["(unclosed"]
    for request in (
        lambda caller: list(caller.read_all(filter_include=invalid)),
        lambda caller: next(caller.subscribe_to_all(filter_include=invalid)),
        lambda caller: caller.create_subscription_to_all(uuid.uuid4().hex, filter_include=invalid),
    ):
        with pytest.raises(AccessDeniedError):
            request(bob)
        with pytest.raises(KurrentDBClientError, match="unbalanced parentheses"):
            request(admin)


def test_the_author_is_in_the_system_metadata_which_this_client_drops(ann, bob):
    stream = fresh()
    claimed = NewEvent(type="T", data=b"{}", metadata=b'{"created-by":"mallory"}')
    ann.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=[claimed])
    bob.append_to_stream(stream, current_version=0, events=events(1))
    assert [event.metadata for event in bob.get_stream(stream)] == [claimed.metadata, b""]

    # The client's own gRPC stub has the whole map.
    request = bob.streams._construct_read_request(stream_name=stream)
    responses = bob.streams._stub.Read(request, credentials=bob._call_credentials, timeout=10)
    authors = [response.event.event.metadata["created-by"] for response in responses if response.HasField("event")]
    assert authors == [ann.account.login, bob.account.login]


def test_first_calls_at_once_wait_for_one_check_of_their_password(client, url):
    calls, stream = 200, fresh()
    client.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(1))
    account = Account(url)
    with account.connect() as first, ThreadPoolExecutor(calls) as pool:
        together = threading.Barrier(calls)

        def read(_):
            together.wait()
            return first.get_stream(stream, timeout=10)

        assert all(len(found) == 1 for found in pool.map(read, range(calls)))


def test_a_list_of_permissions_holds_for_reads_writes_deletions_and_subscriptions(client, ann, bob):
    stream = fresh()
    ann.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(2))
    acl = {"$acl": {"$r": "sales", "$w": [ann.account.login], "$d": [], "$mw": []}}
    client.set_stream_metadata(stream, metadata=acl, current_version=StreamState.ANY)
    assert len(ann.get_stream(stream)) == 2
    ann.append_to_stream(stream, current_version=1, events=events(1))
    for rejected in (
        lambda: bob.get_stream(stream),
        lambda: next(bob.subscribe_to_stream(stream)),
        lambda: bob.append_to_stream(stream, current_version=StreamState.ANY, events=events(1)),
        lambda: bob.append_to_stream(stream, current_version=77, events=events(1)),
        lambda: ann.delete_stream(stream, current_version=StreamState.ANY),
        lambda: ann.tombstone_stream(stream, current_version=StreamState.ANY),
        lambda: ann.set_stream_metadata(stream, metadata={}, current_version=StreamState.ANY),
    ):
        with pytest.raises(AccessDeniedError):
            rejected()
    assert len(client.get_stream(stream)) == 3


def test_an_append_to_several_streams_needs_a_right_on_each(client, ann):
    mine, closed = fresh(), fresh()
    client.set_stream_metadata(closed, metadata={"$acl": {"$w": []}}, current_version=StreamState.ANY)
    with pytest.raises(KurrentDBClientError):
        ann.append_to_stream(closed, current_version=StreamState.ANY, events=events(1))
    ann.append_to_stream(mine, current_version=StreamState.NO_STREAM, events=events(1))
    assert len(client.get_stream(mine)) == 1


def test_a_link_to_what_one_may_not_read_leads_nowhere(client, ann, bob):
    secret, links = fresh(), fresh()
    ann.append_to_stream(secret, current_version=StreamState.NO_STREAM, events=events(1))
    link = events(1, "$>", f"0@{secret}".encode())
    bob.append_to_stream(links, current_version=StreamState.NO_STREAM, events=link)
    client.set_stream_metadata(secret, metadata={"$acl": {"$r": "sales"}}, current_version=StreamState.ANY)
    assert ann.get_stream(links, resolve_links=True)[0].stream_name == secret
    assert all(event.stream_name != secret for event in bob.get_stream(links, resolve_links=True))


def test_an_index_shows_what_one_may_read(client, ann, bob):
    category = fresh().removesuffix("-1")
    secret, public = f"{category}-secret", f"{category}-public"
    for stream in (secret, public, secret, public):
        ann.append_to_stream(stream, current_version=StreamState.ANY, events=events(1))
    client.set_stream_metadata(secret, metadata={"$acl": {"$r": "sales"}}, current_version=StreamState.ANY)
    index = f"$ce-{category}"
    names = [event.stream_name for event in ann.get_stream(index, resolve_links=True)]
    assert names == [secret, public, secret, public]
    assert [event.data.decode() for event in bob.get_stream(index)] == [f"0@{public}", f"1@{public}"]
    with bob.subscribe_to_stream(index, resolve_links=True) as subscription:
        assert [next(subscription).stream_name for _ in range(2)] == [public, public]


def test_a_subscription_ends_when_the_right_is_taken_away(client, ann):
    stream = fresh()
    ann.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(1))
    with ann.subscribe_to_stream(stream) as subscription:
        assert next(subscription).stream_position == 0
        client.set_stream_metadata(stream, metadata={"$acl": {"$r": []}}, current_version=StreamState.ANY)
        client.append_to_stream(stream, current_version=0, events=events(1))
        with pytest.raises(KurrentDBClientError):
            next(subscription)


def test_operators_manage_groups_and_have_no_permissions_on_streams(url, client):
    stream, group = fresh(), uuid.uuid4().hex
    client.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(1))
    client.set_stream_metadata(stream, metadata={"$acl": {"$r": []}}, current_version=StreamState.ANY)
    with Account(url, "$ops").connect() as operator:
        operator.create_subscription_to_stream(group, stream)
        assert operator.get_subscription_info(group, stream).group_name == group
        with pytest.raises(AccessDeniedError):
            operator.get_stream(stream)
        operator.delete_subscription(group, stream)


def test_the_statistics_of_a_group_are_for_those_who_may_consume_it(client, ann, bob):
    stream, group = fresh(), uuid.uuid4().hex
    client.set_stream_metadata(stream, metadata={"$acl": {"$r": "sales"}}, current_version=StreamState.ANY)
    client.create_subscription_to_stream(group, stream)

    with client.read_subscription_to_stream(group, stream):
        statistics = ann.get_subscription_info(group, stream)
    assert [connection.username for connection in statistics.connections] == ["<hidden>"]
    assert [listed.group_name for listed in ann.list_subscriptions_to_stream(stream)] == [group]
    assert group in [listed.group_name for listed in ann.list_subscriptions()]

    # The error does not depend on whether the group exists.
    for name in (group, "missing"):
        with pytest.raises(AccessDeniedError):
            bob.get_subscription_info(name, stream)
    with pytest.raises(AccessDeniedError):
        bob.list_subscriptions_to_stream(stream)
    assert group not in [listed.group_name for listed in bob.list_subscriptions()]


def test_a_consumer_group_delivers_to_who_may_read_and_delete(client, ann, bob):
    stream, group = fresh(), uuid.uuid4().hex
    ann.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(1))
    client.create_subscription_to_stream(group, stream, from_end=False)
    client.set_stream_metadata(stream, metadata={"$acl": {"$r": "sales"}}, current_version=StreamState.ANY)
    with pytest.raises(AccessDeniedError):
        next(bob.read_subscription_to_stream(group, stream))
    with ann.read_subscription_to_stream(group, stream) as consumer:
        event = next(consumer)
        consumer.ack(event)


def allow_consumers(client, source, group, *names):
    metadata = {"$acl": {"$r": list(names)}}
    stream = f"$persistentsubscription-{source}::{group}-consumers"
    client.set_stream_metadata(stream, metadata=metadata, current_version=StreamState.ANY)


def test_reading_a_source_is_not_enough_to_consume_or_to_see_a_group(client, ann, bob):
    category, group = f"py{uuid.uuid4().hex}", uuid.uuid4().hex
    stream = f"{category}-1"
    client.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(1))
    client.set_stream_metadata(stream, metadata={"$acl": {"$r": "$all", "$d": []}}, current_version=StreamState.ANY)
    for source in (stream, f"$ce-{category}"):
        client.create_subscription_to_stream(group, source, from_end=False, resolve_links=True)
        allow_consumers(client, source, "another-group", bob.account.login)
        assert len(bob.get_stream(source)) == 1
        with pytest.raises(AccessDeniedError):
            next(bob.read_subscription_to_stream(group, source))
        with pytest.raises(AccessDeniedError):
            bob.get_subscription_info(group, source)
        assert group not in [listed.group_name for listed in bob.list_subscriptions()]
        with pytest.raises(AccessDeniedError):
            bob.list_subscriptions_to_stream(source)
        with pytest.raises(AccessDeniedError):
            allow_consumers(bob, source, group, bob.account.login)

        allow_consumers(client, source, group, "sales")
        with ann.read_subscription_to_stream(group, source) as consumer:
            assert next(consumer).stream_name == stream
        assert [listed.group_name for listed in ann.list_subscriptions_to_stream(source)] == [group]

    # The denial does not reveal whether a source has groups.
    with pytest.raises(AccessDeniedError):
        bob.list_subscriptions_to_stream(f"$ce-{category}other")


def test_listing_is_denied_if_the_list_of_every_group_excludes_the_caller(client, bob):
    stream, group = f"py{uuid.uuid4().hex}-1", uuid.uuid4().hex
    assert not bob.list_subscriptions_to_stream(stream)

    client.create_subscription_to_stream(group, stream)
    allow_consumers(client, stream, group, "sales")
    with pytest.raises(AccessDeniedError) as denial:
        bob.list_subscriptions_to_stream(stream)
    assert group not in str(denial.value)


@pytest.mark.parametrize("strategy", ["RoundRobin", "DispatchToSingle", "Pinned"])
def test_what_a_consumer_may_not_read_waits_for_another_and_holds_up_nothing(client, ann, bob, strategy):
    category, group = f"py{uuid.uuid4().hex}", uuid.uuid4().hex
    secret, shown, source = f"{category}-secret", f"{category}-shown", f"$ce-{category}"
    # More than the buffer of the group holds.
    ann.append_to_stream(secret, current_version=StreamState.NO_STREAM, events=events(600))
    ann.append_to_stream(shown, current_version=StreamState.NO_STREAM, events=events(1))
    client.set_stream_metadata(secret, metadata={"$acl": {"$r": "sales"}}, current_version=StreamState.ANY)
    client.create_subscription_to_stream(
        group, source, from_end=False, resolve_links=True, consumer_strategy=strategy, max_retry_count=0
    )
    allow_consumers(client, source, group, "sales", bob.account.login)
    with bob.read_subscription_to_stream(group, source, timeout=60) as limited:
        event = next(limited)
        assert event.stream_name == shown
        limited.ack(event)
        assert "WaitingForPermission" in client.get_subscription_info(group, source).status
        with ann.read_subscription_to_stream(group, source, timeout=60, max_ack_batch_size=1) as consumer:
            for revision in range(600):
                event = next(consumer)
                assert (event.stream_name, event.stream_position, event.retry_count) == (secret, revision, 0)
                consumer.ack(event)
    assert client.get_subscription_info(group, source).parked_message_count == 0


def group_behind_private_events(client, writer, count, strategy, *consumers, timeout=30):
    """Makes a group whose source has `count` events that only `writer` may read, and then a public one."""
    category, group = f"py{uuid.uuid4().hex}", uuid.uuid4().hex
    private, source = f"{category}-private", f"$ce-{category}"
    acl = {"$acl": {"$r": writer.account.login}}
    client.set_stream_metadata(private, metadata=acl, current_version=StreamState.ANY)
    for done in range(0, count, 1000):
        writer.append_to_stream(private, current_version=StreamState.ANY, events=events(min(1000, count - done)))
    client.append_to_stream(f"{category}-public", current_version=StreamState.ANY, events=events(1, "Public"))
    client.create_subscription_to_stream(
        group, source, from_end=False, resolve_links=True, consumer_strategy=strategy, message_timeout=timeout
    )
    allow_consumers(client, source, group, *[consumer.account.login for consumer in consumers])
    return group, source, private


@pytest.mark.parametrize("strategy", ["RoundRobin", "Pinned"])
def test_private_events_of_a_stranger_do_not_stop_a_group(client, ann, bob, strategy):
    group, source, _ = group_behind_private_events(client, ann, 12_000, strategy, bob)
    with bob.read_subscription_to_stream(group, source, timeout=30) as consumer:
        assert next(consumer).type == "Public"
    assert client.get_subscription_info(group, source).parked_message_count > 0


def test_a_full_group_parks_nothing_that_an_absent_consumer_may_read(client, ann, bob):
    group, source, _ = group_behind_private_events(client, ann, 12_000, "RoundRobin", ann, bob)
    with bob.read_subscription_to_stream(group, source, timeout=30):
        time.sleep(4)
        info = client.get_subscription_info(group, source)
    assert "WaitingForPermission" in info.status
    assert info.parked_message_count == 0


def test_a_full_group_waits_only_one_timeout_for_an_absent_consumer(client, ann, bob):
    group, source, _ = group_behind_private_events(client, ann, 12_000, "RoundRobin", ann, bob, timeout=1)
    with bob.read_subscription_to_stream(group, source, timeout=40) as consumer:
        assert next(consumer).type == "Public"
    assert client.get_subscription_info(group, source).parked_message_count > 0


def test_an_event_that_is_deleted_while_it_is_withheld_is_not_delivered(client, ann, bob):
    group, source, private = group_behind_private_events(client, ann, 1, "RoundRobin", bob)
    with bob.read_subscription_to_stream(group, source, timeout=30) as limited:
        assert next(limited).type == "Public"
        client.tombstone_stream(private, current_version=StreamState.ANY)
        client.append_to_stream(f"{private}2", current_version=StreamState.ANY, events=events(1, "Last"))
    with client.read_subscription_to_stream(group, source, timeout=30) as consumer:
        for event in consumer:
            assert event.type != "T"
            if event.type == "Last":
                break


def test_a_consumer_that_loses_its_permission_is_disconnected_and_its_events_go_to_the_others(client, ann, bob):
    stream, group = fresh(), uuid.uuid4().hex
    client.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(2))
    client.create_subscription_to_stream(group, stream, from_end=False, message_timeout=3600, max_retry_count=0)
    with bob.read_subscription_to_stream(group, stream, timeout=60) as revoked:
        taken = [next(revoked), next(revoked)]
        allow_consumers(client, stream, group, "sales")
        with ann.read_subscription_to_stream(group, stream, timeout=60) as consumer:
            assert [next(consumer).id for _ in taken] == [event.id for event in taken]
        with pytest.raises(AccessDeniedError):
            next(revoked)


def test_a_disabled_account_and_a_changed_password_prove_nothing(url, ann):
    stream = fresh()
    ann.append_to_stream(stream, current_version=StreamState.NO_STREAM, events=events(1))
    user(url, "disable", ann.account.login)
    with pytest.raises((GrpcError, KurrentDBClientError)):
        ann.append_to_stream(stream, current_version=0, events=events(1))
    user(url, "enable", ann.account.login)
    ann.append_to_stream(stream, current_version=0, events=events(1))
    user(url, "password", ann.account.login, "--password-stdin", stdin="another")
    with pytest.raises((GrpcError, KurrentDBClientError)):
        ann.append_to_stream(stream, current_version=1, events=events(1))


def test_denials_are_audited_without_secrets(client, bob):
    stream = fresh()
    client.set_stream_metadata(stream, metadata={"$acl": {"$w": []}}, current_version=StreamState.ANY)
    with pytest.raises(AccessDeniedError):
        bob.append_to_stream(stream, current_version=StreamState.ANY, events=events(1, data=b'"payload"'))
    deadline = time.monotonic() + 20
    while True:
        audited = [event.data for event in client.get_stream("$audit", backwards=True, limit=500)]
        mine = [told for told in map(json.loads, audited) if told.get("on") == stream]
        if any(told["decision"] == "denied" for told in mine):
            break
        assert time.monotonic() < deadline, mine
        time.sleep(0.1)
    denied = next(told for told in mine if told["decision"] == "denied")
    assert (denied["who"], denied["act"]) == (bob.account.login, "streams:write")
    text = b"\n".join(audited)
    assert b"payload" not in text and bob.account.password.encode() not in text
