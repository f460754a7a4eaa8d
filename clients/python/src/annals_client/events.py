"""Tags, queries and conditions, and the results of reads and appends."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date, datetime
from enum import Enum
from typing import Any
from uuid import UUID

from kurrentdbclient import NewRecord, RecordedEvent
from pydantic import GetCoreSchemaHandler, RootModel
from pydantic_core import core_schema, to_jsonable_python

from . import _json


@dataclass(frozen=True)
class Tag:
    """Annotates a field of an event class: `course_id: Annotated[str, Tag("course")]` gives the tag `course:c1`.

    The value must be a string, an integer, a UUID or a date, or an `Enum` or a `RootModel` of these. A list gives a tag
    for each element, and None gives none. An event can have 31 tags. They outlive an erasure, so they must not contain
    personal data.
    """

    key: str

    def __post_init__(self) -> None:
        if not self.key or ":" in self.key:
            raise ValueError(f"the key of a tag must be a string without a colon: {self.key!r}")

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> core_schema.CoreSchema:
        """Marks the schema, so that the codec finds the tag through aliases and forward references as Pydantic does."""
        return core_schema.no_info_after_validator_function(self._unchanged, handler(source))

    def _unchanged[T](self, value: T) -> T:
        return value


def spell_tag(key: str, value: object) -> str:
    """The one place at which events and queries turn a value into a tag.

    It accepts only types whose equal values have one spelling. Two equal times or decimals would give two tags, and a
    query would find only one of them.
    """
    if isinstance(value, Enum):
        return spell_tag(key, value.value)
    if isinstance(value, RootModel):
        return spell_tag(key, value.root)
    if isinstance(value, (bool, datetime)) or not isinstance(value, (str, int, UUID, date)):
        raise TypeError(
            f"a value of the tag {key} must be a string, an integer, a UUID or a date, not {type(value).__name__}; "
            "convert it to a string in one fixed form"
        )
    return f"{key}:{to_jsonable_python(value)}"


@dataclass(frozen=True, init=False)
class QueryItem:
    """Matches the events that have any of the types and all of the tags. Without types, any type matches."""

    types: tuple[str, ...]
    tags: tuple[str, ...]
    keys: tuple[str, ...] = field(compare=False)
    """The keys of the tags, if they were given as a mapping."""
    read_only: bool
    """In the query of a decider: the command's own events need not match, although this item lists their type."""

    def __init__(
        self,
        *,
        types: Iterable[str | type] = (),
        tags: Mapping[str, object] | Iterable[str] = (),
        read_only: bool = False,
    ) -> None:
        """A type is a name, or the class of an event. `{"seat": "12A"}` means `["seat:12A"]`; a decider needs the first."""
        keys: tuple[str, ...] = ()
        if isinstance(tags, Mapping):
            keys = tuple(tags)
            tags = [spell_tag(key, value) for key, value in tags.items()]
        object.__setattr__(self, "keys", keys)

        names = [each if isinstance(each, str) else event_type_of(each) for each in as_tuple(types, "types")]
        object.__setattr__(self, "types", tuple(names))
        object.__setattr__(self, "tags", as_tuple(tags, "tags"))
        object.__setattr__(self, "read_only", read_only)

    def matches(self, event_type: str, tags: Iterable[str]) -> bool:
        """Returns whether an event with this type and these tags matches."""
        has_type = not self.types or event_type in self.types
        return has_type and set(self.tags).issubset(tags)


@dataclass(frozen=True, init=False)
class Query:
    """Matches the events that match any item. Without items, it matches all events of application streams."""

    items: tuple[QueryItem, ...]

    def __init__(self, *items: QueryItem) -> None:
        if not all(isinstance(item, QueryItem) for item in items):
            raise TypeError("each argument of Query must be a QueryItem; for a list, write Query(*items)")
        object.__setattr__(self, "items", items)

    def matches(self, event_type: str, tags: Iterable[str]) -> bool:
        """Returns whether an event with this type and these tags matches."""
        all_tags = as_tuple(tags, "tags")
        return not self.items or any(item.matches(event_type, all_tags) for item in self.items)


@dataclass(frozen=True)
class Condition:
    """Rejects an append if an event after the position `after` matches the query."""

    fail_if_events_match: Query
    after: int = 0
    """`History.as_of` of the read on which the decision is based. With 0, no event may match at all."""


@dataclass(frozen=True, eq=False)
class TaggedRecord(NewRecord):
    """An event to append, with tags. Tags outlive an erasure, so they must not contain personal data."""

    tags: Iterable[str] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "tags", as_tuple(self.tags, "tags"))


@dataclass(frozen=True)
class Appended:
    """The result of an append. Its events are durable."""

    position: int
    """The position of the last event."""
    revisions: Mapping[str, int]
    """The last revision of each stream that was written."""
    repeated: bool
    """True if an earlier request has appended events with these ids, and this one wrote nothing."""


@dataclass(frozen=True)
class History:
    """The result of a read."""

    events: tuple[RecordedEvent, ...]
    """In a read of a stream, a redacted event has the type `$erased` and the data `{}`."""
    as_of: int
    """The position of the log that the read reflects."""
    first_missing: int | None
    """In a read of a stream, the position of the first event in the range that was truncated, deleted or
    has expired. The server does not report this for queries."""


def tags_of(event: RecordedEvent) -> tuple[str, ...]:
    """Returns the tags of an event, whether this package or the official client has read it."""
    return _json.strings_under("$tags", event.metadata)


def event_type_of(event_class: type) -> str:
    """Returns the type that events of a class have in the log: its class variable `event_type`, or its name."""
    # An inherited name is ignored, because two classes must not share one.
    name = vars(event_class).get("event_type")
    return name if isinstance(name, str) else event_class.__name__


def as_tuple[T](values: Iterable[T], what: str) -> tuple[T, ...]:
    """Rejects a single string, which type checkers accept and which would be split into its characters."""
    if isinstance(values, str):
        raise TypeError(f"{what} must be a list, not the string {values!r}")
    return tuple(values)
