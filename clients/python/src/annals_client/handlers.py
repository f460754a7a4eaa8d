"""Handlers, which react to events through a consumer group."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass

from kurrentdbclient import RecordedEvent

from .codec import Codec


@dataclass(frozen=True)
class Delivery:
    """What a handler knows about an event, besides its content."""

    recorded: RecordedEvent
    """The event as it is stored, with its stream, position, time and metadata."""
    author: str | None
    """The account that appended the event. None on a server without accounts."""
    retries: int
    """The number of failed attempts. It starts again at 0 after a leader change."""
    key: str
    """An idempotency key, which is the same whenever this handler gets this event. Use it as a `command_id`,
    with a suffix for each command if there are several."""


@dataclass(frozen=True, kw_only=True)
class Handler[E]:
    """Reacts to the events of a source: at least once, and in order within each stream."""

    name: str
    """The name of the consumer group. All processes that run a handler with this name and source share the work."""
    source: str
    """A stream, or an index such as `$ce-order`, `$et-OrderPaid` or `$tag-seat:12A`."""
    codec: Codec[E]
    """The events to handle. Those of other types are skipped."""
    handle: Callable[[E, Delivery], object]
    """Handles an event. If it raises, the event is retried after a delay, and finally parked (dead-lettered)."""

    def __post_init__(self) -> None:
        if self.source == "$all":
            raise ValueError("the source of a handler is a stream or an index, not $all")
        # Calling it would not run its body, so every event would be acknowledged unhandled.
        if inspect.isgeneratorfunction(self.handle) or inspect.isasyncgenfunction(self.handle):
            raise TypeError(f"the handler {self.name} must not be a generator")
