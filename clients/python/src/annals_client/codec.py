"""Converts between the program's event classes and JSON, and upcasts old event types.

The body of an event does not contain its type, so programs in other languages see ordinary events.
"""

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from kurrentdbclient import RecordedEvent
from pydantic import TypeAdapter

from . import _json
from .errors import CodecError
from .events import Query, QueryItem, event_type_of

E = TypeVar("E")


@dataclass(frozen=True)
class Upcast:
    """Converts the JSON body of an old event type to that of its successor, on read. Upcasts are chained."""

    old_type: str
    new_type: str
    convert: Callable[[Any], Any]


class Codec(Generic[E]):
    """The event classes of a program: dataclasses or Pydantic models.

    The type of an event in the log is the name of its class, unless the class variable `event_type` gives another.
    """

    def __init__(self, *classes: type[E], upcasts: Iterable[Upcast] = ()) -> None:
        """Raises `ValueError` if a type is defined twice, or if an upcast does not lead to one of the classes."""
        self._classes = classes
        self._adapters: dict[str, TypeAdapter[E]] = {}
        for event_class in classes:
            name = event_type_of(event_class)
            if name in self._adapters:
                raise ValueError(f"two classes have the event type {name}")
            self._adapters[name] = TypeAdapter(event_class)

        self._upcasts: dict[str, Upcast] = {}
        for upcast in upcasts:
            if upcast.old_type in self._upcasts or upcast.old_type in self._adapters:
                raise ValueError(f"the event type {upcast.old_type} already has an upcast or a class")
            self._upcasts[upcast.old_type] = upcast
        self._current_types = {old_type: self._follow_upcasts(old_type) for old_type in self._upcasts}

    def encode(self, event: E) -> tuple[str, bytes]:
        """Returns the type and the body of an event.

        Raises `CodecError` unless the body decodes to an equal event. That rejects values such as NaN, and fields
        that are not serialised, which would be lost or would make every later load fail.
        """
        if type(event) not in self._classes:
            raise CodecError(f"cannot encode {type(event).__name__}: the codec does not have this class")
        name = event_type_of(type(event))
        adapter = self._adapters[name]
        try:
            body = adapter.dump_json(event, by_alias=True, warnings="error")
            decoded = adapter.validate_json(body, strict=True)
        except ValueError as error:
            raise CodecError(f"cannot encode {name}: {error}") from error
        if decoded != event:
            raise CodecError(f"cannot encode {name}: its JSON decodes to an event that is not equal")
        return name, body

    def decode(self, recorded: RecordedEvent) -> E:
        """Decodes an event, after any upcasts. Raises `CodecError` for an unknown type or an unexpected body."""
        where = f"{recorded.type}, revision {recorded.stream_position} of {recorded.stream_name}"
        if recorded.type not in self._adapters and recorded.type not in self._upcasts:
            raise CodecError(f"cannot decode {where}: the codec has no class or upcast for this type")

        name = recorded.type
        body = recorded.data
        try:
            while name in self._upcasts:
                upcast = self._upcasts[name]
                body = json.dumps(upcast.convert(_json.parse(body))).encode()
                name = upcast.new_type
            return self._adapters[name].validate_json(body, strict=True)
        except Exception as error:  # An upcast can raise anything.
            raise CodecError(f"cannot decode {where}: {error}") from error

    def with_old_types(self, query: Query) -> Query:
        """Returns a query that also matches the old types that are upcast to the types of `query`."""
        items = []
        for item in query.items:
            old_types = [old for old, current in self._current_types.items() if current in item.types]
            types = dict.fromkeys([*item.types, *old_types])
            items.append(QueryItem(types=types, tags=item.tags))
        return Query(*items)

    def _follow_upcasts(self, old_type: str) -> str:
        """Returns the type of the class at which the upcasts from `old_type` end."""
        name = old_type
        # A chain that uses more steps than there are upcasts is a cycle.
        for _ in self._upcasts:
            if name in self._upcasts:
                name = self._upcasts[name].new_type
        if name not in self._adapters:
            raise ValueError(f"the upcasts from {old_type} do not lead to one of the classes")
        return name
