"""The client for `asyncio`."""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from datetime import datetime
from typing import Any
from uuid import UUID

import grpc
from kurrentdbclient import AsyncKurrentDBClient, NewRecord, StreamState
from kurrentdbclient.exceptions import ProgrammingError

from . import _commands, _consumer, _deploy, _groups, _log, _select, _tags
from ._calls import Attempts, Call, Nodes, Operation, Reply, Sleep, discovery, text_headers
from ._queues import Queues, TakeTurn, Ticket
from .client import default_url
from .deciders import Decider, Done, Loaded, QueryDecider
from .erasures import Erasure
from .errors import AnnalsError, UnavailableError
from .events import Appended, Condition, History, Query
from .handlers import Handler
from .states import Selection, Where

# One is almost always enough, but gRPC does not guarantee it.
_REPETITIONS_FOR_HEADERS = 3


class AsyncAnnals:
    """The same as `Annals`, for one event loop. It connects when it is first used.

    A command whose task is cancelled may have been executed, completely. Retry it with the same command id.
    """

    def __init__(
        self,
        connection: str | AsyncKurrentDBClient | None = None,
        *,
        credentials: grpc.CallCredentials | None = None,
        timeout: float = 30.0,
    ) -> None:
        """See `Annals`."""
        self._owns_official = not isinstance(connection, AsyncKurrentDBClient)
        if not isinstance(connection, AsyncKurrentDBClient):
            connection = AsyncKurrentDBClient(default_url() if connection is None else connection)
        self.official = connection
        """The official client, for subscriptions and the management of groups and projections."""
        self._nodes = Nodes(connection, credentials)
        self._timeout = timeout
        self._queues = Queues()
        self._declarations = _tags.Declarations()
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._is_closed = False

    async def execute[S, C, E](
        self,
        decider: Decider[S, C, E],
        entity_id: str,
        command: C,
        *,
        command_id: UUID | str | None = None,
        if_revision: int | None = None,
        metadata: Mapping[str, Any] | None = None,
    ) -> Done[S, E]:
        """See `Annals.execute`."""
        self._declarations.add(decider.name, decider.codec._declared)
        return await self._run(
            _commands.execute(
                decider, entity_id, command, command_id=command_id, if_revision=if_revision, metadata=metadata
            )
        )

    async def execute_by_query[S, C, E](
        self,
        decider: QueryDecider[S, C, E],
        command: C,
        *,
        command_id: UUID | str | None = None,
        metadata: Mapping[str, Any] | None = None,
    ) -> Done[S, E]:
        """See `Annals.execute_by_query`."""
        self._declarations.add(decider.name, decider.codec._declared)
        return await self._run(_commands.execute_by_query(decider, command, command_id=command_id, metadata=metadata))

    async def load[S, C, E](
        self,
        decider: Decider[S, C, E],
        entity_id: str,
        *,
        as_of: int | datetime | None = None,
        min_position: int | None = None,
    ) -> Loaded[S]:
        """See `Annals.load`."""
        return await self._run(_commands.load(decider, entity_id, as_of=as_of, min_position=min_position))

    async def load_by_query[S, C, E](
        self,
        decider: QueryDecider[S, C, E],
        query: Query,
        *,
        as_of: int | datetime | None = None,
        min_position: int | None = None,
    ) -> S:
        """See `Annals.load_by_query`."""
        self._declarations.add(decider.name, decider.codec._declared)
        return await self._run(_commands.load_by_query(decider, query, as_of=as_of, min_position=min_position))

    async def read(
        self,
        source: str | Query,
        *,
        as_of: int | datetime | None = None,
        after: int | datetime = 0,
        backwards: bool = False,
        limit: int | None = None,
        min_position: int | None = None,
    ) -> History:
        """See `Annals.read`."""
        return await self._run(
            _log.read(source, as_of=as_of, after=after, backwards=backwards, limit=limit, min_position=min_position)
        )

    async def append(
        self,
        records: Iterable[NewRecord],
        *,
        checks: Mapping[str, int | StreamState] | None = None,
        condition: Condition | None = None,
    ) -> Appended:
        """See `Annals.append`."""
        return await self._run(_log.append(records, checks=checks, condition=condition))

    async def consume[E](self, handler: Handler[E], *, stop: asyncio.Event | None = None) -> None:
        """See `Annals.consume`. The handler may be async. If this task is cancelled, its event is handled again."""
        stop = stop or asyncio.Event()
        await self._run(_groups.prepare(handler))
        reconnects = _groups.Reconnects(handler, self._nodes)
        while not stop.is_set():
            await self._connect()
            node = self._nodes.current()
            error = await _consumer.serve_async(self._channel(node), self._nodes, handler, reconnects, stop)
            if not stop.is_set():
                await asyncio.sleep(reconnects.delay_after(error, node))

    async def deploy_projection(self, name: str, script: str, *, version: int = 1) -> None:
        """See `Annals.deploy_projection`."""
        await self._run(_deploy.deploy_projection(name, script, version))

    async def select(
        self,
        projection: str,
        *,
        where: Iterable[Where] = (),
        order_by: Iterable[str] = (),
        limit: int | None = None,
        after: bytes | None = None,
        min_position: int | None = None,
        allow_incomplete: bool = False,
    ) -> Selection:
        """See `Annals.select`."""
        return await self._run(
            _select.select(
                projection,
                where=where,
                order_by=order_by,
                limit=limit,
                after=after,
                min_position=min_position,
                allow_incomplete=allow_incomplete,
            )
        )

    async def count(
        self,
        projection: str,
        *,
        where: Iterable[Where] = (),
        min_position: int | None = None,
        allow_incomplete: bool = False,
    ) -> int:
        """See `Annals.count`."""
        return await self._run(
            _select.count(projection, where=where, min_position=min_position, allow_incomplete=allow_incomplete)
        )

    async def erase(
        self,
        *streams: str,
        reason: str,
        positions: Iterable[int] = (),
        erasure_id: UUID | None = None,
        tombstone: bool = False,
        rebuild: bool = False,
        emitted: bool = False,
    ) -> Erasure:
        """See `Annals.erase`."""
        return await self._run(
            _log.erase(
                streams,
                positions=positions,
                reason=reason,
                erasure_id=erasure_id,
                tombstone=tombstone,
                rebuild=rebuild,
                emitted=emitted,
            )
        )

    async def erasure(self, erasure_id: UUID) -> Erasure:
        """See `Annals.erasure`."""
        return await self._run(_log.erasure(erasure_id))

    async def confirm_erasure(self, erasure_id: UUID, *rows: str, reason: str) -> Erasure:
        """See `Annals.confirm_erasure`."""
        return await self._run(_log.confirm_erasure(erasure_id, rows, reason))

    async def close(self) -> None:
        """See `Annals.close`."""
        if self._is_closed:
            return
        self._is_closed = True
        for channel in self._channels.values():
            await channel.close(None)
        if self._owns_official:
            # The official client raises this if it has never connected.
            with suppress(ProgrammingError):
                await self.official.close()

    async def __aenter__(self) -> AsyncAnnals:
        await self._connect()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _run[T](self, operation: Operation[T]) -> T:
        """Performs the steps of an operation, and returns its result."""
        reply: object = None
        failure: AnnalsError | None = None
        with ExitStack() as at_end:
            while True:
                try:
                    step = operation.send(reply) if failure is None else operation.throw(failure)
                except StopIteration as end:
                    result: T = end.value
                    return result

                reply = None
                failure = None
                try:
                    if isinstance(step, Sleep):
                        await asyncio.sleep(step.seconds)
                    elif isinstance(step, TakeTurn):
                        reply = await self._take_turn(step, at_end)
                    else:
                        reply = await self._call(step)
                except AnnalsError as error:
                    failure = error

    async def _take_turn(self, turn: TakeTurn, at_end: ExitStack) -> bool:
        """Waits for the turn of a command, which lasts until `at_end` is closed. Returns whether it had to wait."""
        woken = asyncio.Event()
        ticket = Ticket(turn.keys, woken.set)
        at_end.callback(self._queues.leave, ticket)
        if self._queues.join(ticket):
            return False

        # The turn and the timeout may coincide, so the queues decide which of them came first.
        timer = asyncio.get_running_loop().call_later(self._timeout, woken.set)
        at_end.callback(timer.cancel)
        await woken.wait()
        self._queues.require_turn(ticket, self._timeout)
        return True

    async def _call(self, call: Call[Any]) -> Reply[Any]:
        attempts = Attempts(call, self._nodes, self._timeout)
        while True:
            await self._connect()
            node = self._nodes.current()
            try:
                return await self._attempt(call, node, attempts)
            except grpc.RpcError as error:
                delay = attempts.delay_after(error, node)
            await asyncio.sleep(delay)

    async def _attempt(self, call: Call[Any], node: str, attempts: Attempts) -> Reply[Any]:
        """Sends a call to one node, and repeats it if gRPC has lost the headers of the response.

        `grpc.aio` discards headers that it processes after the status. That happens to about half of the responses
        without a message, such as that of a query without matches. A bidirectional call starts to wait for the
        headers before it sends the request. It is not the first choice, because it can report an early rejection as
        a failure to send.
        """
        for repetition in range(1 + _REPETITIONS_FOR_HEADERS):
            reply = await self._exchange(call, node, attempts.remaining_seconds(), is_bidirectional=repetition > 0)
            if reply.messages or reply.headers:
                return reply
        raise UnavailableError(f"the responses of {node} to {call.method} had no headers")

    async def _exchange(self, call: Call[Any], node: str, timeout: float, *, is_bidirectional: bool) -> Reply[Any]:
        # On the wire, a unary request or response is a stream of one message.
        channel = self._channel(node)
        method = (call.method, type(call.request).SerializeToString, call.response_type.FromString)
        headers = self._nodes.headers + call.headers
        credentials = self._nodes.call_credentials
        responses: grpc.aio.UnaryStreamCall[Any, Any] | grpc.aio.StreamStreamCall[Any, Any]
        if is_bidirectional:
            responses = channel.stream_stream(*method)(timeout=timeout, metadata=headers, credentials=credentials)
        else:
            start = channel.unary_stream(*method)
            responses = start(call.request, timeout=timeout, metadata=headers, credentials=credentials)

        try:
            if isinstance(responses, grpc.aio.StreamStreamCall):
                # If the call has already failed, reading the responses raises its error.
                with suppress(asyncio.InvalidStateError):
                    await responses.write(call.request)
                    await responses.done_writing()
            messages = [message async for message in responses]
            return Reply(messages, text_headers(await responses.initial_metadata()))
        finally:
            # This has an effect only if the task was cancelled.
            responses.cancel()

    async def _connect(self) -> None:
        if self._is_closed:
            raise RuntimeError("the client is closed")
        with discovery():
            await self.official.connect()

    def _channel(self, node: str) -> grpc.aio.Channel:
        if node not in self._channels:
            tls = self._nodes.channel_credentials
            if tls is None:
                self._channels[node] = grpc.aio.insecure_channel(node, self._nodes.channel_options)
            else:
                self._channels[node] = grpc.aio.secure_channel(node, tls, self._nodes.channel_options)
        return self._channels[node]
