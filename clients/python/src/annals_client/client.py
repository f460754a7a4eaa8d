"""The blocking client."""

import os
import threading
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from datetime import datetime
from typing import Any
from uuid import UUID

import grpc
from kurrentdbclient import KurrentDBClient, NewRecord, StreamState

from . import _commands, _consumer, _deploy, _groups, _log, _select, _tags
from ._calls import Attempts, Call, Nodes, Operation, Reply, Sleep, discovery, text_headers
from ._queues import Queues, TakeTurn, Ticket
from .deciders import Decider, Done, Loaded, QueryDecider
from .erasures import Erasure
from .errors import AnnalsError
from .events import Appended, Condition, History, Query
from .handlers import Handler
from .states import Selection, Where


def default_url() -> str:
    """Returns `ANNALS_URL`, or the address of `annals dev`."""
    return os.environ.get("ANNALS_URL", "kurrentdb://127.0.0.1:2113?tls=false")


class Annals:
    """A client for what Annals adds to the KurrentDB protocol. Threads can share it.

    Reads are linearizable: they reflect every write that completed before them. With `min_position`, a read only
    reflects the log up to at least that position, and does not involve the leader.

    Every method can raise `UnavailableError` and `RequestError`.
    """

    def __init__(
        self,
        connection: str | KurrentDBClient | None = None,
        *,
        credentials: grpc.CallCredentials | None = None,
        timeout: float = 30.0,
    ) -> None:
        """Connects with a connection string, with the settings of an official client, or to `default_url()`.

        `credentials` replaces those of the connection string in the calls of this class, for example with a token.
        `timeout` is the number of seconds that one request may take, including its retries. It also limits how long a
        command waits for earlier commands of this client on the same entity or the same events.
        """
        self._owns_official = not isinstance(connection, KurrentDBClient)
        if not isinstance(connection, KurrentDBClient):
            with discovery():
                connection = KurrentDBClient(default_url() if connection is None else connection)
        self.official = connection
        """The official client, for subscriptions and the management of groups and projections."""
        self._nodes = Nodes(connection, credentials)
        self._timeout = timeout
        self._queues = Queues()
        self._declarations = _tags.Declarations()
        self._queued_threads: set[int] = set()
        self._channels: dict[str, grpc.Channel] = {}
        self._channels_lock = threading.Lock()
        self._is_closed = False

    def execute[S, C, E](
        self,
        decider: Decider[S, C, E],
        entity_id: str,
        command: C,
        *,
        command_id: UUID | str | None = None,
        if_revision: int | None = None,
        metadata: Mapping[str, Any] | None = None,
    ) -> Done[S, E]:
        """Loads an entity, decides, and appends. After a concurrency conflict, it decides again.

        If a command with this `command_id` has already appended to the entity, nothing is decided. With snapshots,
        that is guaranteed only for the latest 256 commands. `metadata` is stored with each event.

        Raises whatever `decide` raises, `StaleError` if the entity is not at `if_revision`, `BusyError`,
        `IncompleteHistoryError` and `CodecError`.
        """
        self._declarations.add(decider.name, decider.codec._declared)
        return self._run(
            _commands.execute(
                decider, entity_id, command, command_id=command_id, if_revision=if_revision, metadata=metadata
            )
        )

    def execute_by_query[S, C, E](
        self,
        decider: QueryDecider[S, C, E],
        command: C,
        *,
        command_id: UUID | str | None = None,
        metadata: Mapping[str, Any] | None = None,
    ) -> Done[S, E]:
        """Reads the command's query, decides, and appends. After a concurrency conflict, it decides again.

        A `command_id` appends at most once for each name of a decider, even if its events have since been removed.

        Raises whatever `decide` raises, `BusyError` and `CodecError`.
        """
        self._declarations.add(decider.name, decider.codec._declared)
        return self._run(_commands.execute_by_query(decider, command, command_id=command_id, metadata=metadata))

    def load[S, C, E](
        self,
        decider: Decider[S, C, E],
        entity_id: str,
        *,
        as_of: int | datetime | None = None,
        min_position: int | None = None,
    ) -> Loaded[S]:
        """Loads an entity: now, or as of a position or time. Raises `IncompleteHistoryError` and `CodecError`."""
        return self._run(_commands.load(decider, entity_id, as_of=as_of, min_position=min_position))

    def load_by_query[S, C, E](
        self,
        decider: QueryDecider[S, C, E],
        query: Query,
        *,
        as_of: int | datetime | None = None,
        min_position: int | None = None,
    ) -> S:
        """Returns the state that results from the events of a query. Raises `CodecError`."""
        self._declarations.add(decider.name, decider.codec._declared)
        return self._run(_commands.load_by_query(decider, query, as_of=as_of, min_position=min_position))

    def read(
        self,
        source: str | Query,
        *,
        as_of: int | datetime | None = None,
        after: int | datetime = 0,
        backwards: bool = False,
        limit: int | None = None,
        min_position: int | None = None,
    ) -> History:
        """Reads a stream or a query into memory. A stream that does not exist has no events.

        `as_of` (inclusive) and `after` (exclusive) are positions in the log, or times with a time zone. A query
        raises `RequestError` if it matches an event in a stream that the caller may not read.
        """
        return self._run(
            _log.read(source, as_of=as_of, after=after, backwards=backwards, limit=limit, min_position=min_position)
        )

    def append(
        self,
        records: Iterable[NewRecord],
        *,
        checks: Mapping[str, int | StreamState] | None = None,
        condition: Condition | None = None,
    ) -> Appended:
        """Appends to any streams atomically. Use `TaggedRecord` for events with tags.

        Raises `ConflictError` unless each stream in `checks` has the given last revision or state, and the condition
        holds.
        """
        return self._run(_log.append(records, checks=checks, condition=condition))

    def consume[E](self, handler: Handler[E], *, stop: threading.Event | None = None) -> None:
        """Runs a handler until `stop` is set, and then finishes the current event.

        It creates the handler's consumer group if that is missing, which needs `$manage` on the source. A new group
        starts with the first event. Once it runs, it waits for an unavailable cluster without a limit.

        Raises `RequestError` if the account may not consume any more, or if the group was deleted.
        """
        stop = stop or threading.Event()
        self._run(_groups.prepare(handler))
        reconnects = _groups.Reconnects(handler, self._nodes)
        while not stop.is_set():
            node = self._nodes.current()
            error = _consumer.serve(self._channel(node), self._nodes, handler, reconnects, stop)
            if not stop.is_set():
                stop.wait(reconnects.delay_after(error, node))

    def deploy_projection(self, name: str, script: str, *, version: int = 1) -> None:
        """Creates a continuous projection, or rebuilds it if it has a lower version, and waits for that rebuild.

        Increase `version` whenever the script changes. A projection of a later version stays, with a warning in the log.

        Raises `AnnalsError` if that version is deployed with another script or if the new script fails, and
        `IncompleteHistoryError` if it would miss removed events. The old script then keeps running.
        """
        self._run(_deploy.deploy_projection(name, script, version))

    def select(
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
        """Returns the states of a projection that satisfy all conditions. `-column` sorts in descending order.

        It waits until the projection has caught up, or has reached `min_position`, and fails if the projection is
        stalled before that. Raises `IncompleteHistoryError` if the states lack events.
        """
        return self._run(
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

    def count(
        self,
        projection: str,
        *,
        where: Iterable[Where] = (),
        min_position: int | None = None,
        allow_incomplete: bool = False,
    ) -> int:
        """Returns the number of states that `select` would return."""
        return self._run(
            _select.count(projection, where=where, min_position=min_position, allow_incomplete=allow_incomplete)
        )

    def erase(
        self,
        *streams: str,
        reason: str,
        positions: Iterable[int] = (),
        erasure_id: UUID | None = None,
        tombstone: bool = False,
        rebuild: bool = False,
        emitted: bool = False,
    ) -> Erasure:
        """Deletes streams, irreversibly erases their events and those at `positions`, and starts to remove copies.

        It needs `$erase` on them. `reason` is kept permanently, so it must not contain personal data. A second
        request with the same `erasure_id` has no further effect. `tombstone` closes the streams permanently, and
        `rebuild` rebuilds the projections that cannot be corrected otherwise. The events that projections have
        emitted for the erased ones are kept and reported, unless `emitted` is true.
        """
        return self._run(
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

    def erasure(self, erasure_id: UUID) -> Erasure:
        """Returns the current report of an erasure."""
        return self._run(_log.erasure(erasure_id))

    def confirm_erasure(self, erasure_id: UUID, *rows: str, reason: str) -> Erasure:
        """Closes manual rows of a report by their keys, all or none, and records the caller and the reason.

        It cannot be undone, and repeating it has no further effect. `reason` must not contain personal data.
        """
        return self._run(_log.confirm_erasure(erasure_id, rows, reason))

    def close(self) -> None:
        """Closes the connections, including those of the official client if this object has created it."""
        with self._channels_lock:
            self._is_closed = True
        for channel in self._channels.values():
            channel.close()
        if self._owns_official:
            self.official.close()

    def __enter__(self) -> Annals:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run[T](self, operation: Operation[T]) -> T:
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
                        time.sleep(step.seconds)
                    elif isinstance(step, TakeTurn):
                        reply = self._take_turn(step, at_end)
                    else:
                        reply = self._call(step)
                except AnnalsError as error:
                    failure = error

    def _take_turn(self, turn: TakeTurn, at_end: ExitStack) -> bool:
        """Waits for the turn of a command, which lasts until `at_end` is closed. Returns whether it had to wait."""
        # A command that is started within another, for example by `decide` in a test, must not wait for that one.
        thread = threading.get_ident()
        if thread in self._queued_threads:
            return False
        at_end.callback(self._queued_threads.discard, thread)
        self._queued_threads.add(thread)

        woken = threading.Event()
        ticket = Ticket(turn.keys, woken.set)
        at_end.callback(self._queues.leave, ticket)
        if self._queues.join(ticket):
            return False

        woken.wait(self._timeout)
        self._queues.require_turn(ticket, self._timeout)
        return True

    def _call(self, call: Call[Any]) -> Reply[Any]:
        attempts = Attempts(call, self._nodes, self._timeout)
        while True:
            node = self._nodes.current()
            # On the wire, a unary response is a stream of one message.
            method = self._channel(node).unary_stream(
                call.method, type(call.request).SerializeToString, call.response_type.FromString
            )
            responses = method(
                call.request,
                timeout=attempts.remaining_seconds(),
                metadata=self._nodes.headers + call.headers,
                credentials=self._nodes.call_credentials,
            )
            try:
                messages = list(responses)
                return Reply(messages, text_headers(responses.initial_metadata()))
            except grpc.RpcError as error:
                delay = attempts.delay_after(error, node)
            finally:
                # This has an effect only if the thread was interrupted.
                responses.cancel()
            time.sleep(delay)

    def _channel(self, node: str) -> grpc.Channel:
        with self._channels_lock:
            if self._is_closed:
                raise RuntimeError("the client is closed")
            if node not in self._channels:
                tls = self._nodes.channel_credentials
                if tls is None:
                    self._channels[node] = grpc.insecure_channel(node, self._nodes.channel_options)
                else:
                    self._channels[node] = grpc.secure_channel(node, tls, self._nodes.channel_options)
            return self._channels[node]
