"""Passes the event that a handler is handling on to the commands that it executes."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from kurrentdbclient import RecordedEvent

from . import _json

_CORRELATION_ID = "$correlationId"
_CAUSATION_ID = "$causationId"

_cause: ContextVar[RecordedEvent | None] = ContextVar("annals_cause", default=None)


@contextmanager
def caused_by(event: RecordedEvent) -> Iterator[None]:
    """Makes an event the cause of the commands in this thread or task."""
    token = _cause.set(event)
    try:
        yield
    finally:
        _cause.reset(token)


def with_cause(metadata: Mapping[str, Any] | None) -> dict[str, Any]:
    """Adds the id and the correlation id of the current cause to the metadata of a command, unless it has its own."""
    inherited: dict[str, Any] = {}
    cause = _cause.get()
    if cause is not None:
        inherited[_CAUSATION_ID] = str(cause.id)
        correlation_id = _json.id_under(_CORRELATION_ID, cause.metadata)
        if correlation_id is not None:
            inherited[_CORRELATION_ID] = correlation_id
    return {**inherited, **(metadata or {})}
