"""Tests of handlers on consumer groups, and of deploying projections."""

import asyncio
import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
from annals_client import Annals, AnnalsError, AsyncAnnals, Codec, Delivery, Handler, RequestError
from annals_client.testing import TemporaryServer
from kurrentdbclient import NewRecord
from kurrentdbclient.exceptions import KurrentDBClientError
from support import Booked, account


@dataclass(frozen=True)
class Noted:
    pass


def book(annals: Annals, stream: str, *amounts: int, metadata: bytes = b"") -> None:
    annals.append([NewRecord(stream, "Booked", b'{"amount": %d}' % amount, metadata) for amount in amounts])


def test_a_failed_event_is_retried_after_a_delay_and_is_not_overtaken(annals: Annals, name: str) -> None:
    annals.append([NewRecord(f"{name}-1", "OfAnotherType", b"[")])
    book(annals, f"{name}-1", 1, 2)
    stop = threading.Event()
    calls: list[tuple[int, int]] = []
    times: list[float] = []

    def fail_once(event: Booked, delivery: Delivery) -> None:
        calls.append((event.amount, delivery.retries))
        times.append(time.monotonic())
        if len(calls) == 1:
            raise OSError("a failure that the test expects")
        if event.amount == 2:
            stop.set()

    annals.consume(Handler(name="g", source=f"$ce-{name}", codec=account.codec, handle=fail_once), stop=stop)
    assert calls == [(1, 0), (1, 1), (2, 0)]
    assert times[1] - times[0] >= 1


def test_a_handler_that_is_stopped_finishes_its_event(
    annals: Annals, annals_server: TemporaryServer, name: str
) -> None:
    book(annals, name, 1, 2, 3)
    handled: list[int] = []
    stop = threading.Event()
    async_stop = asyncio.Event()

    def handle(event: Booked, _delivery: Delivery) -> None:
        stop.set()
        handled.append(event.amount)

    async def handle_async(event: Booked, _delivery: Delivery) -> None:
        async_stop.set()
        await asyncio.sleep(0)
        handled.append(event.amount)

    async def consume_async() -> None:
        async with AsyncAnnals(annals_server.url) as client:
            handler = Handler(name="g", source=name, codec=account.codec, handle=handle_async)
            await client.consume(handler, stop=async_stop)

    annals.consume(Handler(name="g", source=name, codec=account.codec, handle=handle), stop=stop)
    asyncio.run(consume_async())
    stop.clear()
    annals.consume(Handler(name="g", source=name, codec=account.codec, handle=handle), stop=stop)
    assert handled == [1, 2, 3]


def test_the_commands_of_a_handler_have_its_event_as_their_cause(annals: Annals, name: str) -> None:
    book(annals, name, 5, metadata=b'{"$correlationId": "checkout-1"}')
    stop = threading.Event()

    def copy(event: Booked, delivery: Delivery) -> None:
        stop.set()
        annals.execute(account, name, event.amount, command_id=delivery.key)

    # Each handler has its own key, so the second command is no duplicate.
    for group in ("first", "second"):
        stop.clear()
        annals.consume(Handler(name=group, source=name, codec=account.codec, handle=copy), stop=stop)
    annals.execute(account, name, 1)

    [cause] = annals.read(name).events
    first, second, unrelated = annals.read(account.stream(name)).events
    expected = {"$causationId": str(cause.id), "$correlationId": "checkout-1"}
    assert json.loads(first.metadata) == json.loads(second.metadata) == expected
    assert unrelated.metadata == b""


def test_mistakes_that_would_acknowledge_events_unhandled_are_errors(annals: Annals, name: str) -> None:
    book(annals, name, 1)

    async def handle(_event: Booked, _delivery: Delivery) -> None:
        pass

    with pytest.raises(TypeError, match="AsyncAnnals"):
        annals.consume(Handler(name="async", source=name, codec=account.codec, handle=handle))

    def generate(_event: Booked, _delivery: Delivery) -> Iterator[None]:
        yield

    with pytest.raises(TypeError, match="generator"):
        Handler(name="generator", source=name, codec=account.codec, handle=generate)

    annals.official.create_subscription_to_stream("unresolved", name, consumer_strategy="Pinned")
    annals.official.create_subscription_to_stream("unordered", name, resolve_links=True)
    for group in ("unresolved", "unordered"):
        with pytest.raises(AnnalsError, match="annals group update"):
            annals.consume(Handler(name=group, source=name, codec=Codec(Noted), handle=print))


@pytest.mark.parametrize("is_async", [False, True])
def test_no_event_fails_because_it_waits_behind_a_slow_one(
    annals: Annals, annals_server: TemporaryServer, name: str, is_async: bool
) -> None:
    for amount in (1, 2):
        book(annals, f"{name}-{amount}", amount)
    source = f"$ce-{name}"
    annals.official.create_subscription_to_stream(
        "g", source, resolve_links=True, consumer_strategy="Pinned", message_timeout=1, max_retry_count=0
    )
    stop = threading.Event()
    async_stop = asyncio.Event()

    def handle(event: Booked, _delivery: Delivery) -> None:
        # The first event is busy until the consumer has left the group, or the second event is parked too.
        while event.amount == 1 and (info := annals.official.get_subscription_info("g", source)).connections:
            if info.parked_message_count > 1:
                stop.set()
                return
            time.sleep(0.05)
        if event.amount == 2:
            stop.set()

    async def handle_async(event: Booked, delivery: Delivery) -> None:
        await asyncio.to_thread(handle, event, delivery)
        if stop.is_set():
            async_stop.set()

    async def consume_async() -> None:
        async with AsyncAnnals(annals_server.url) as client:
            handler = Handler(name="g", source=source, codec=account.codec, handle=handle_async)
            await client.consume(handler, stop=async_stop)

    if is_async:
        asyncio.run(consume_async())
    else:
        annals.consume(Handler(name="g", source=source, codec=account.codec, handle=handle), stop=stop)
    assert annals.official.get_subscription_info("g", source).parked_message_count <= 1


def test_a_group_that_is_deleted_is_not_created_again(annals: Annals, name: str) -> None:
    book(annals, name, 1)

    def delete(_event: Booked, _delivery: Delivery) -> None:
        annals.official.delete_subscription("g", name)

    with pytest.raises(RequestError, match="does not exist"):
        annals.consume(Handler(name="g", source=name, codec=account.codec, handle=delete))


def test_a_script_replaces_only_a_lower_version_and_only_if_it_works(annals: Annals, name: str) -> None:
    def deploy(version: int, amount: str) -> None:
        script = f'fromCategory("{name}").foreachStream().when({{ Booked: (_, e) => ({{ amount: {amount} }}) }})'
        annals.deploy_projection(name, script, version=version)

    book(annals, f"{name}-1", 5)
    for _ in ("created", "unchanged"):
        with pytest.raises(RequestError):
            deploy(1, "e.data.missing.field")

    # Old instances start beside the new ones, and after them.
    for versions, live in [([2, 2, 2], 2), ([2, 3, 2, 3], 3), ([2], 3), ([4, 5, 6, 7], 7)]:
        with ThreadPoolExecutor() as instances:
            list(instances.map(lambda version: deploy(version, str(version)), versions))
        assert annals.select(name).rows[0].state == {"amount": live}

    with pytest.raises(AnnalsError, match="pass version=8"):
        deploy(7, "0")
    with pytest.raises(AnnalsError, match="the old one keeps running"):
        deploy(9, "e.data.missing.field")
    for version in (7, 8, 9):
        deploy(version, str(version))
        assert annals.select(name).rows[0].state == {"amount": version}

    # The rule also holds for a client that knows nothing of versions.
    with pytest.raises(KurrentDBClientError, match="has version 9"):
        annals.official.update_projection(name, query=f'fromCategory("{name}").when({{}})')


def test_a_deployment_rebuilds_the_states_that_an_update_has_kept(annals: Annals, name: str) -> None:
    def script(amount: int) -> str:
        return f'fromCategory("{name}").foreachStream().when({{ Booked: () => ({{ amount: {amount} }}) }})'

    book(annals, f"{name}-1", 5)
    annals.deploy_projection(name, script(1))
    annals.official.update_projection(name, query=script(2))
    annals.deploy_projection(name, script(2))
    assert annals.select(name).rows[0].state == {"amount": 2}
