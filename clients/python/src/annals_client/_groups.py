"""What the blocking and the asynchronous consumer share: creating the group, its messages, and reconnecting.

Invariants:
- A consumer has one slot, so the next event proves that the server no longer waits for the previous one.
- No event waits behind another one. If one arrives while the handler is busy, the consumer leaves the group until it
  is free. The event is then delivered again without counting a retry.
- An event is acknowledged only after its handler has returned.
- A group is created only at the start. One that is deleted later is an error, because a new one would replay history.
"""

import logging
import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import grpc
from kurrentdbclient.protos.v1 import persistent_pb2 as pb
from kurrentdbclient.protos.v1.shared_pb2 import Empty, StreamIdentifier

from . import _causes, _log
from ._calls import Attempts, Call, Nodes, Operation, send
from .errors import AnnalsError, RequestError
from .handlers import Delivery, Handler

logger = logging.getLogger("annals_client")

_SERVICE = "/event_store.client.persistent_subscriptions.PersistentSubscriptions"
READ_METHOD = f"{_SERVICE}/Read"

# The seconds that a stopping consumer waits for its last response to arrive. Otherwise that event is handled again.
LINGER = 0.5

# The seconds before a consumer connects again after an established call has ended.
_RECONNECT_DELAY = 0.1

_RETRY_DELAY_HEADER = ("annals-retry-delay", "1s..1m")
_REASON_LENGTH_MAX = 1_000

_SETTINGS = pb.CreateReq.Settings(
    resolve_links=True,
    consumer_strategy="Pinned",
    max_retry_count=10,
    message_timeout_ms=30_000,
    # With a higher minimum, the last events of a quiet group would be handled again after every leader change.
    min_checkpoint_count=1,
    max_checkpoint_count=1_000,
    checkpoint_after_ms=1_000,
    live_buffer_size=500,
    read_batch_size=200,
    history_buffer_size=500,
)


def prepare(handler: Handler[Any]) -> Operation[None]:
    """Creates the group of a handler unless it exists, and checks that its settings suit a handler."""
    try:
        info = yield from _find_or_create(handler)
    except RequestError as error:
        if error.status == grpc.StatusCode.PERMISSION_DENIED:
            needs = f"a handler needs $r on {handler.source}, and $manage to create its group or $consume to join it"
            error.args = (f"{error}; {needs}",)
        raise

    # Otherwise the handler would skip every link as an event of another type, or get events out of order.
    if not info.resolve_link_tos or info.named_consumer_strategy not in ("Pinned", "PinnedByCorrelation"):
        raise AnnalsError(
            f"the group {handler.name} must resolve links and have a pinned strategy; "
            f"run: annals group update '{handler.source}' {handler.name} --resolve-links --strategy Pinned"
        )


def _find_or_create(handler: Handler[Any]) -> Operation[pb.SubscriptionInfo]:
    source = StreamIdentifier(stream_name=handler.source.encode())
    request = pb.GetInfoReq(options=pb.GetInfoReq.Options(stream_identifier=source, group_name=handler.name))
    get_info = Call(f"{_SERVICE}/GetInfo", request, pb.GetInfoResp)

    # Look first, because an account that may consume from a group need not be allowed to create it.
    try:
        reply = yield from send(get_info)
    except RequestError as error:
        if error.status != grpc.StatusCode.NOT_FOUND:
            raise
        yield from _create(source, handler.name)
        reply = yield from send(get_info)
    return reply.messages[0].subscription_info


def _create(source: StreamIdentifier, name: str) -> Operation[None]:
    stream = pb.CreateReq.StreamOptions(stream_identifier=source, start=Empty())
    request = pb.CreateReq(options=pb.CreateReq.Options(stream=stream, group_name=name, settings=_SETTINGS))
    try:
        yield from send(Call(f"{_SERVICE}/Create", request, pb.CreateResp, (_RETRY_DELAY_HEADER,)))
    except RequestError as error:
        # Another process, or an earlier attempt, may have created it.
        if error.status != grpc.StatusCode.ALREADY_EXISTS:
            raise


class Reconnects:
    """Decides whether and when a consumer connects again. It waits for an unavailable cluster without a limit."""

    def __init__(self, handler: Handler[Any], nodes: Nodes) -> None:
        source = StreamIdentifier(stream_name=handler.source.encode())
        options = pb.ReadReq.Options(stream_identifier=source, group_name=handler.name, buffer_size=1)
        self.first_request = pb.ReadReq(options=options)
        self._name = handler.name
        self._nodes = nodes
        self._attempts = self._new_attempts()
        self._is_confirmed = False

    def confirm(self) -> None:
        """Notes that the group has accepted the consumer."""
        self._is_confirmed = True

    def delay_after(self, error: grpc.RpcError | None, node: str) -> float:
        """Returns the seconds to wait after a call has ended. Raises `RequestError` if the consumer was rejected."""
        if error is not None and not self._is_confirmed:
            return self._attempts.delay_after(error, node)

        # If the reason lasts, such as a revoked permission, the next attempt is rejected.
        logger.warning(
            "the handler %s is reconnecting: %s", self._name, error.details() if error else "it was too slow"
        )
        if error is not None and error.code() == grpc.StatusCode.UNAVAILABLE:
            self._nodes.leave(node)
        self._is_confirmed = False
        self._attempts = self._new_attempts()
        return _RECONNECT_DELAY

    def _new_attempts(self) -> Attempts:
        return Attempts(Call(READ_METHOD, self.first_request, pb.ReadResp), self._nodes, math.inf)


class Received[E]:
    """One message of a group, and the response to it."""

    def __init__(self, handler: Handler[E], message: pb.ReadResp.ReadEvent) -> None:
        self._handler = handler
        self._message = message
        self._id = (message.link if message.HasField("link") else message.event).id
        self.response = pb.ReadReq(ack=pb.ReadReq.Ack(ids=[self._id]))

    def is_wanted(self) -> bool:
        """Returns False for an event of another type, and for a link whose event is gone."""
        return self._message.HasField("event") and self._handler.codec.knows(self._message.event.metadata["type"])

    @contextmanager
    def handling(self) -> Iterator[None]:
        """Makes the event the cause of commands, and turns an exception into a request for a retry."""
        recorded = _log.recorded(self._message.event)
        try:
            with _causes.caused_by(recorded):
                yield
        except Exception as error:
            where = f"revision {recorded.stream_position} of {recorded.stream_name}"
            logger.warning("the handler %s failed at %s", self._handler.name, where, exc_info=True)
            reason = f"{type(error).__name__}: {error}"[:_REASON_LENGTH_MAX].encode(errors="replace").decode()
            nack = pb.ReadReq.Nack(ids=[self._id], action=pb.ReadReq.Nack.Retry, reason=reason)
            self.response = pb.ReadReq(nack=nack)

    def call_handler(self) -> object:
        """Decodes the event, and returns what the handler returns."""
        recorded = _log.recorded(self._message.event)
        delivery = Delivery(
            recorded=recorded,
            author=self._message.event.metadata.get("created-by"),
            retries=self._message.retry_count,
            key=f"{self._handler.source}::{self._handler.name}::{recorded.commit_position}:{recorded.id}",
        )
        return self._handler.handle(self._handler.codec.decode(recorded), delivery)
