"""What the blocking and the asynchronous client share: calls, retries and the choice of a node.

An *operation* is a generator that does no I/O. It yields a `Call`, a `Sleep` or a `TakeTurn`, and a client sends the
reply back or throws the error into it. So each operation is written once, and both clients behave the same.

Invariants:
- Every call can be repeated: it is a read, or a write that the server deduplicates by its ids.
- Once the outcome of a write is unknown, only a conflict is reported as a rejection of that write.
"""

import random
import time
from collections.abc import Generator, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import unquote

import grpc
from google.protobuf.message import Message
from kurrentdbclient.client import BaseKurrentDBClient
from kurrentdbclient.common import handle_rpc_error
from kurrentdbclient.exceptions import ConsistencyChecksFailedError, DiscoveryFailedError

from ._queues import TakeTurn
from .errors import AnnalsError, ConflictError, RequestError, UnavailableError

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

_CONFLICT_CODES = {"ANN-2002", "ANN-2026"}
_UNAVAILABLE_CODE = "ANN-2001"

# A broken connection causes any of these, depending on where it breaks.
_TRANSIENT_STATUSES = {
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.ABORTED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.UNKNOWN,
    grpc.StatusCode.INTERNAL,
}

_DEFAULT_CHANNEL_OPTIONS: dict[str, int | str] = {
    # Without keepalive, calls would not notice that the machine of their node has died.
    "grpc.keepalive_time_ms": 10_000,
    "grpc.keepalive_timeout_ms": 10_000,
    "grpc.http2.ping_timeout_ms": 10_000,
    # An idle consumer sends no data, and gRPC would then ping only once a minute.
    "grpc.http2.max_pings_without_data": 0,
    # By default, gRPC waits up to two minutes before it tries a restarted node again.
    "grpc.initial_reconnect_backoff_ms": 100,
    "grpc.max_reconnect_backoff_ms": 1_000,
}


@dataclass(frozen=True)
class Call[M: Message]:
    """One request, with any number of responses."""

    method: str
    request: Message
    response_type: type[M]
    headers: tuple[tuple[str, str], ...] = ()
    is_write: bool = False
    is_optional: bool = False
    """True if the caller ignores a failure, so that a retry is not worth the wait."""


@dataclass(frozen=True)
class Sleep:
    seconds: float


@dataclass(frozen=True)
class Reply[M: Message]:
    """All responses of a call that ended with OK."""

    messages: list[M]
    headers: Mapping[str, str]

    def position(self, header: str) -> int | None:
        return _number(self.headers, header)


type Operation[T] = Generator[Call[Any] | Sleep | TakeTurn, Any, T]


def send[M: Message](call: Call[M]) -> Operation[Reply[M]]:
    """Yields a call, and gives its reply a type."""
    reply: Reply[M] = yield call
    return reply


def consistency(min_position: int | None) -> tuple[tuple[str, str], ...]:
    """Returns the headers of a read, which is linearizable unless the caller names a position."""
    if min_position is None:
        return (("annals-consistency", "linearizable"),)
    return (("annals-min-position", str(min_position)),)


def microseconds(point: datetime) -> int:
    """Returns the microseconds since 1970. A naive time is rejected, because it depends on the machine's zone."""
    if point.utcoffset() is None:
        raise ValueError(f"the time {point} has no time zone")
    return (point - EPOCH) // timedelta(microseconds=1)


def backoff() -> Iterator[float]:
    """Yields exponential delays with jitter, from 5 ms to half a second."""
    limit = 0.005
    while True:
        yield random.uniform(limit / 2, limit)
        limit = min(2 * limit, 0.5)


def text_headers(metadata: Any) -> dict[str, str]:
    """Converts the headers or trailers of either gRPC API, without the binary ones."""
    return {key: value for key, value in metadata or () if isinstance(value, str)}


@contextmanager
def discovery() -> Iterator[None]:
    """Converts the error of an official client that finds no suitable node when it connects."""
    try:
        yield
    except DiscoveryFailedError as error:
        raise UnavailableError(f"cannot connect: {error!r}") from error


class Nodes:
    """Chooses the node for a call: that of the official client, and after a failure the next host.

    Any node serves linearizable reads and forwards writes, so there is no need to find the leader. The official
    client is never made to reconnect, which would end its subscriptions. A race between threads is harmless,
    because every choice is valid.
    """

    def __init__(self, official: BaseKurrentDBClient, credentials: grpc.CallCredentials | None) -> None:
        spec = official.connection_spec
        self._official = official
        self._followed: str | None = None
        self._current = spec.targets[0]
        self.headers = (("connection-name", spec.options.connection_name),)
        self.channel_options = tuple({**_DEFAULT_CHANNEL_OPTIONS, **dict(official.grpc_options)}.items())
        self.call_credentials = credentials or official.construct_call_credentials(spec.username, spec.password)
        self.channel_credentials: grpc.ChannelCredentials | None = None
        if spec.options.tls:
            self.channel_credentials = grpc.ssl_channel_credentials(
                official.root_certificates, official.private_key, official.certificate_chain
            )
        elif credentials is not None:
            raise ValueError("credentials are sent only over TLS")

    def current(self) -> str:
        preferred = self._official.connection_target
        if preferred != self._followed:
            self._followed = preferred
            self._current = preferred
        return self._current

    def leave(self, node: str) -> None:
        """Moves on from a node that has failed, unless another call has already done so."""
        if node != self._current:
            return
        hosts = list(dict.fromkeys([*self._official.connection_spec.targets, self._followed or node]))
        index = hosts.index(node) if node in hosts else -1
        self._current = hosts[(index + 1) % len(hosts)]


class Attempts:
    """Decides whether and when one call is retried."""

    def __init__(self, call: Call[Any], nodes: Nodes, timeout: float) -> None:
        self._call = call
        self._nodes = nodes
        self._deadline = time.monotonic() + timeout
        self._delays = backoff()
        self._may_be_written = False

    def remaining_seconds(self) -> float:
        return max(self._deadline - time.monotonic(), 0.0)

    def delay_after(self, error: grpc.RpcError, node: str) -> float:
        """Returns the seconds to wait before the next attempt, or raises the error that the caller gets."""
        status = error.code()
        message = error.details() or status.name
        trailers = text_headers(error.trailing_metadata())
        code = trailers.get("annals-error-code")
        # The server sends a delay only if it has not applied the request, and a later attempt may succeed.
        retry_after_ms = _number(trailers, "annals-retry-after-ms")

        is_transient = status in _TRANSIENT_STATUSES and code in (None, _UNAVAILABLE_CODE)
        if is_transient or status == grpc.StatusCode.UNAVAILABLE:
            # Another node may be able to respond. An election ends sooner than the delay that the server suggests.
            self._nodes.leave(node)
            if self._call.is_write and retry_after_ms is None:
                self._may_be_written = True
            failure: AnnalsError = UnavailableError(f"{self._call.method} failed on {node}: {message}")
            delay: float | None = next(self._delays)
        elif code in _CONFLICT_CODES:
            # If an earlier attempt had been written, the server would have recognised its ids.
            position = _number(trailers, "annals-conflict-position")
            raise ConflictError(message, status, code, position, _failed_checks(error)) from error
        else:
            if status == grpc.StatusCode.PERMISSION_DENIED and trailers.get("stream-name"):
                message = f'{message} for "{unquote(trailers["stream-name"])}"'
            if "denied-by" in trailers:
                message = f"{message}: {unquote(trailers['denied-by'])}"
            failure = RequestError(message, status, code)
            if self._may_be_written:
                failure = UnavailableError(f"the outcome of a write is unknown, and its retry was rejected: {failure}")
            delay = None if retry_after_ms is None else retry_after_ms / 1000

        if delay is None or delay >= self.remaining_seconds() or self._call.is_optional:
            raise failure from error
        return delay


def _number(headers: Mapping[str, str], name: str) -> int | None:
    value = headers.get(name)
    return None if value is None else int(value)


def _failed_checks(error: grpc.RpcError) -> dict[str, int]:
    """Returns the actual state of each stream whose check failed, from details that the official client decodes."""
    official = handle_rpc_error(error)
    if not isinstance(official, ConsistencyChecksFailedError):
        return {}
    checks = [failure.stream_state_failure for failure in official.failures]
    return {check.stream_name: check.actual_state for check in checks if check is not None}
