"""Timers as part of a decision. The server keeps them, and appends their events (docs/concepts/consumer-groups.md#timers)."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any


@dataclass(frozen=True)
class TimerChange[E]:
    """A change of one of the entity's timers. `set_timer` and `cancel_timer` create it."""

    name: str
    due: datetime | timedelta | None
    """None if the timer is cancelled."""
    event: E | None

    def __post_init__(self) -> None:
        if not isinstance(self.name, str) or not self.name or "@" in self.name:
            raise ValueError(f"the name of a timer must be a string without @, and not empty: {self.name!r}")


def set_timer[E](name: str, due: datetime | timedelta, event: E) -> TimerChange[E]:
    """In a decision: has the server append `event` to the entity's stream. It replaces a timer with this name.

    `due` is a time with a zone, or a delay from the execution of the command.
    """
    is_aware_time = isinstance(due, datetime) and due.utcoffset() is not None
    if not is_aware_time and not isinstance(due, timedelta):
        raise ValueError(f"the timer {name} needs a timedelta, or a datetime with a zone")
    return TimerChange(name, due, event)


def cancel_timer(name: str) -> TimerChange[Any]:
    """In a decision: cancels the entity's timer with this name, if it is pending."""
    return TimerChange(name, None, None)
