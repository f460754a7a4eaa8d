"""Converts between the program's event classes and JSON, and upcasts old event types.

The body of an event does not contain its type, so programs in other languages see ordinary events.
"""

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, fields, is_dataclass
from datetime import datetime
from enum import Flag
from functools import cached_property
from typing import Any

from kurrentdbclient import RecordedEvent
from pydantic import BaseModel, TypeAdapter

from . import _json, _tags
from .errors import CodecError
from .events import Query, QueryItem, event_type_of


@dataclass(frozen=True)
class Upcast:
    """Converts the JSON body of an old event type to that of its successor, on read. Upcasts are chained.

    If both types are the same, `convert` gets every body of that type, and tells the versions apart by a field.
    It must return a body of the current version unchanged.
    """

    old_type: str
    new_type: str
    convert: Callable[[Any], Any]


class Codec[E]:
    """The event classes of a program: dataclasses or Pydantic models.

    The type of an event in the log is the name of its class, unless the class variable `event_type` gives another.
    Its tags come from the fields that are annotated with a `Tag`.
    """

    def __init__(self, *classes: type[E], upcasts: Iterable[Upcast] = ()) -> None:
        """Raises `ValueError` if a type is defined twice, or if an upcast does not lead to one of the classes."""
        self._classes = classes
        self._adapters: dict[str, TypeAdapter[E]] = {}
        self._tagged_fields: dict[str, _tags.TaggedFields] = {}
        for event_class in classes:
            name = event_type_of(event_class)
            if name in self._adapters:
                raise ValueError(f"two classes have the event type {name}")
            self._adapters[name] = TypeAdapter(event_class)

        self._upcasts: dict[str, Upcast] = {}
        self._within_type: dict[str, Upcast] = {}
        for upcast in upcasts:
            has_class = upcast.old_type in self._adapters
            if has_class and upcast.new_type != upcast.old_type:
                raise ValueError(f"the event type {upcast.old_type} has a class, so its upcast must keep the type")
            known = self._within_type if has_class else self._upcasts
            if upcast.old_type in known:
                raise ValueError(f"the event type {upcast.old_type} has two upcasts; convert all versions in one")
            known[upcast.old_type] = upcast
        self._current_types = {old_type: self._follow_upcasts(old_type) for old_type in self._upcasts}

    def encode(self, event: E) -> tuple[str, bytes]:
        """Returns the type and the body of an event.

        Raises `CodecError` unless the body decodes to an equal event. That rejects values such as NaN, and fields
        that are not serialised, which would be lost or would make every later load fail. It also rejects a time
        without a zone, which a projection or SQL cannot compare.
        """
        if type(event) not in self._classes:
            raise CodecError(f"cannot encode {type(event).__name__}: the codec does not have this class")
        name = event_type_of(type(event))
        adapter = self._adapters[name]
        try:
            body = adapter.dump_json(event, by_alias=True, warnings="error")
            decoded = adapter.validate_json(body, strict=True)
            upcast = self._decode(name, body) if name in self._within_type else decoded
        except Exception as error:  # An upcast can raise anything.
            raise CodecError(f"cannot encode {name}: {error}") from error
        if decoded != event:
            raise CodecError(f"cannot encode {name}: its JSON decodes to an event that is not equal")
        if upcast != event:
            raise CodecError(f"cannot encode {name}: its upcast changes it; does the class have the current version?")
        if _has_naive_time(event):
            raise CodecError(f"cannot encode {name}: a time has no zone; use datetime.now(timezone.utc)")
        return name, body

    def tags(self, event: E) -> tuple[str, ...]:
        """Returns the tags of an event that `encode` accepts. Raises `CodecError` if a value cannot be a tag."""
        name = event_type_of(type(event))
        fields = self._fields_of(name)
        if not fields:
            return ()
        body = self._adapters[name].dump_python(event, mode="json", by_alias=True)
        try:
            return _tags.of_event(event, body if isinstance(body, dict) else {}, fields)
        except TypeError as error:
            raise CodecError(f"cannot tag {name}: {error}") from error

    def knows(self, event_type: str) -> bool:
        """Returns whether there is a class or an upcast for a type."""
        return event_type in self._adapters or event_type in self._upcasts

    def decode(self, recorded: RecordedEvent) -> E:
        """Decodes an event, after any upcasts. Raises `CodecError` for an unknown type or an unexpected body."""
        where = f"{recorded.type}, revision {recorded.stream_position} of {recorded.stream_name}"
        if not self.knows(recorded.type):
            raise CodecError(f"cannot decode {where}: the codec has no class or upcast for this type")
        try:
            return self._decode(recorded.type, recorded.data)
        except Exception as error:  # An upcast can raise anything.
            raise CodecError(f"cannot decode {where}: {error}") from error

    def resolve(self, query: Query) -> Query:
        """Checks the query of a decider, and adds the old types that are upcast to its types.

        Raises `CodecError` if a decision would overlook events: for a type that this codec does not know, and for a
        tag whose key a type of its item does not declare. So that this can be checked, each item must list its types.
        """
        if not query.items or not all(item.types for item in query.items):
            raise CodecError("the query of a decider must have an item, and each item must list its types")

        items = []
        for item in query.items:
            for event_type in item.types:
                if not self.knows(event_type):
                    raise CodecError(f"the query names the type {event_type}, for which the codec has no class")
                current_type = self._current_types.get(event_type, event_type)
                _tags.check_keys(current_type, self._fields_of(current_type), item)
            old_types = [old for old, current in self._current_types.items() if current in item.types]
            types = dict.fromkeys([*item.types, *old_types])
            items.append(QueryItem(types=types, tags=item.tags, read_only=item.read_only))
        return Query(*items)

    @cached_property
    def _declared(self) -> _tags.Declared:
        current = {}
        for name in self._adapters:
            current[name] = frozenset((field.json_name, field.key) for field in self._fields_of(name))
        old = {name: frozenset(key for _, key in current[new]) for name, new in self._current_types.items()}
        return _tags.Declared(current, old)

    def _fields_of(self, name: str) -> _tags.TaggedFields:
        """Returns the tagged fields of a class. Its forward references may not resolve yet when the codec is created."""
        if name not in self._tagged_fields:
            [event_class] = (each for each in self._classes if event_type_of(each) == name)
            self._tagged_fields[name] = _tags.tagged_fields(event_class, self._adapters[name].core_schema)
        return self._tagged_fields[name]

    def _decode(self, name: str, body: bytes) -> E:
        while name in self._upcasts:
            upcast = self._upcasts[name]
            body = _converted(upcast, body)
            name = upcast.new_type
        if name in self._within_type:
            body = _converted(self._within_type[name], body)
        return self._adapters[name].validate_json(body, strict=True)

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


def _converted(upcast: Upcast, body: bytes) -> bytes:
    return json.dumps(upcast.convert(_json.parse(body))).encode()


def _has_naive_time(value: object) -> bool:
    """Searches the fields of an event, and the collections and classes in them."""
    if isinstance(value, datetime):
        return value.utcoffset() is None
    if isinstance(value, BaseModel):
        return _has_naive_time(dict(value))
    if is_dataclass(value):
        return any(_has_naive_time(getattr(value, field.name)) for field in fields(value))
    if isinstance(value, Mapping):
        return any(_has_naive_time(part) for part in value.items())
    # The elements of a string or a flag are of its own type.
    if isinstance(value, Collection) and not isinstance(value, (str, bytes, Flag)):
        return any(_has_naive_time(part) for part in value)
    return False
