"""The rules of an application, and the results of commands.

`decide` and `evolve` must not use the clock, I/O or randomness. After a concurrency conflict they are called again,
so the command must carry any external data that the decision needs.
"""

import string
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from pydantic import TypeAdapter

from .codec import Codec
from .events import Query
from .timers import TimerChange


@dataclass(frozen=True)
class Snapshots[S]:
    """Saves the state after a command that had to read more than `every` events."""

    state_type: type[S]
    version: int = field(kw_only=True)
    """Increase this whenever the state or `evolve` changes. Snapshots of other versions are ignored."""
    every: int = field(default=500, kw_only=True)
    adapter: TypeAdapter[S] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "adapter", TypeAdapter(self.state_type))


@dataclass(frozen=True, kw_only=True)
class Decider[S, C, E]:
    """The rules of one kind of entity, each of which has its own stream."""

    name: str
    """The category of the streams: the entity `17` of the decider `order` has the stream `order-17`."""
    separator: str = "-"
    """Replaces the dash in the names of the streams, for a log whose naming conventions have another separator."""
    codec: Codec[E]
    """All events of the stream. Loading fails at an unknown type."""
    initial: Callable[[], S]
    """Returns a new state for an entity without events."""
    evolve: Callable[[S, E], S]
    """Returns the state after an event. It may modify its argument. It may return None only if `initial` does."""
    decide: Callable[[S, C], Sequence[E | TimerChange[E]]]
    """Returns the events of a command and its changes of timers, or nothing. It rejects a command by raising."""
    snapshots: Snapshots[S] | None = None
    allow_incomplete: bool = False
    """Use the remaining events if some were truncated, deleted or have expired, instead of failing."""

    def __post_init__(self) -> None:
        if len(self.separator) != 1 or self.separator not in string.punctuation:
            raise ValueError(f"the separator of a decider is one ASCII punctuation character: {self.separator!r}")
        if not self.name or self.separator in self.name:
            raise ValueError(f"the name of a decider is a category, which ends at {self.separator!r}: {self.name!r}")

    def stream(self, entity_id: str) -> str:
        """Returns the stream of an entity."""
        # All commands whose id is missing would otherwise share one entity.
        if entity_id is None or entity_id == "":
            raise ValueError("the id of an entity must not be empty")
        return f"{self.name}{self.separator}{entity_id}"


@dataclass(frozen=True, kw_only=True)
class QueryDecider[S, C, E]:
    """Rules that span streams (a dynamic consistency boundary).

    A command is decided on the events that match its query. Its events are appended only if no other matching event
    was appended in the meantime. The other fields are those of `Decider`.

    The rules do not see events that were truncated, deleted or erased, or that have expired, and the server does not
    report those.
    """

    name: str
    """The default stream of the events, and the scope of command ids."""
    codec: Codec[E]
    query: Callable[[C], Query]
    """Returns the query for all events that could change the decision. It has 1 to 63 items, each with types."""
    initial: Callable[[], S]
    evolve: Callable[[S, E], S]
    decide: Callable[[S, C], Sequence[E]]
    stream: Callable[[E], str] | None = None
    """Returns the stream of a new event, which determines its permissions, retention and erasure."""


@dataclass(frozen=True)
class Loaded[S]:
    """An entity that was loaded."""

    state: S
    revision: int | None
    """The last revision of its stream. None if the stream does not exist."""
    as_of: int
    """The position of the log that the state reflects."""
    replayed: int
    """The number of events that were read: all of them, or those after a snapshot."""
    incomplete: bool
    """True if events are missing from the state. That requires `Decider.allow_incomplete`."""


@dataclass(frozen=True)
class Done[S, E]:
    """The result of a command. Its events are durable."""

    state: S
    """The state after the command. For a duplicate, the current state."""
    events: tuple[E, ...]
    """The new events. Empty if there was nothing to do, or if the command is a duplicate."""
    position: int
    """The position of its last event, or that of the read if there was nothing to do. Use it as `min_position`."""
    revision: int | None
    """The revision of its last event. If there was nothing to do, that of the entity. None for a `QueryDecider`."""
    duplicate: bool
    """True if the command's id had already been executed. For a `Decider`, that includes an attempt of this very call
    whose reply was lost."""
