"""Derives the tags of an event from its class, and checks the query of a decider against them.

Invariants, without which a query would overlook events, and a rule would pass although they forbid it:
- A decider never uses a query with a key that one of the item's types does not declare.
- A tag has the value that its field has in the body, so other languages derive the same one.
- The deciders of one client agree on the tags of each type.
"""

import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any, NamedTuple, get_args, get_origin, get_type_hints

from pydantic import BaseModel, RootModel

from .errors import CodecError
from .events import Query, QueryItem, Tag, event_type_of, spell_tag


class TaggedField(NamedTuple):
    """A field of an event that gives tags."""

    attribute: str
    json_name: str
    key: str


TaggedFields = tuple[TaggedField, ...]

# The kinds of Pydantic's core schemas that have named fields, and those in which a tag would apply to only a part.
_WITH_FIELDS = ("model-fields", "typed-dict")
_WITH_PARTS = ("union", "tagged-union", "dict", "computed-field", "arguments")

# The parts of a core schema that say nothing about the value in their place.
_NOT_VALIDATED = ("metadata", "default", "definitions", "json_schema_input_schema")


@dataclass(frozen=True)
class _Place:
    """Where a part of a core schema is in an event."""

    field: str | None = None
    json_name: str = ""
    is_nested: bool = False

    def enter(self, field: str, schema: Mapping[str, Any]) -> _Place:
        if self.field is not None:
            return replace(self, is_nested=True)
        return replace(self, field=field, json_name=schema.get("serialization_alias") or field)


def tagged_fields(event_class: type, schema: Mapping[str, Any]) -> TaggedFields:
    """Returns the tagged fields in the core schema of a class. Raises `CodecError` for a `Tag` anywhere else."""
    event_type = event_type_of(event_class)
    definitions = {definition["ref"]: definition for definition in schema.get("definitions", ())}
    fields = []
    for tag, place in _Search(definitions).find(schema, _Place()):
        if place.field is None or place.is_nested:
            raise CodecError(
                f"{tag} in {event_type} must annotate a field of the event itself, or the elements of its list; "
                "it cannot be in a nested class, a dictionary, a tuple or one case of a union"
            )
        fields.append(TaggedField(place.field, place.json_name, tag.key))

    # Pydantic drops an annotation if later ones replace it, or if it is an argument of a dataclass's generic base.
    found = {(field.attribute, field.key) for field in fields}
    for name, annotations in _annotations_of(event_class).items():
        for tag in _tags_in(annotations, set()):
            if (name, tag.key) not in found:
                raise CodecError(f"{tag} in {event_type} has no effect; make it the last annotation of a field")
    return tuple(dict.fromkeys(fields))


def _annotations_of(event_class: type) -> dict[str, Sequence[object]]:
    """Returns the annotations of each field, and under an empty name those of generic bases."""
    if issubclass(event_class, BaseModel):
        return {name: [info.annotation, *info.metadata] for name, info in event_class.model_fields.items()}
    bases = [base for ancestor in event_class.__mro__ for base in vars(ancestor).get("__orig_bases__", ())]
    annotations: dict[str, Sequence[object]] = {"": bases}
    # Pydantic resolves more names than this does.
    with suppress(NameError):
        annotations |= {name: [hint] for name, hint in get_type_hints(event_class, include_extras=True).items()}
    return annotations


def _tags_in(annotations: Sequence[object], visited: set[int]) -> Iterator[Tag]:
    for annotation in annotations:
        if isinstance(annotation, Tag):
            yield annotation
            continue
        yield from _tags_in(get_args(annotation), visited)

        # An alias may refer to itself.
        if id(annotation) not in visited and (aliased := _aliased_by(annotation)):
            visited.add(id(annotation))
            yield from _tags_in(aliased, visited)


def _aliased_by(annotation: Any) -> Sequence[object]:
    """Returns the annotations for which a `NewType`, a type alias or a `RootModel` stands, or none for anything else."""
    if origin := get_origin(annotation):
        return _aliased_by(origin)
    if isinstance(annotation, type) and issubclass(annotation, RootModel):
        return _annotations_of(annotation)["root"]
    aliased = getattr(annotation, "__supertype__", None) or getattr(annotation, "__value__", None)
    if aliased is None:
        return []
    with suppress(NameError):
        holder = SimpleNamespace(__annotations__={"aliased": aliased})
        aliased = get_type_hints(holder, vars(sys.modules[annotation.__module__]), include_extras=True)["aliased"]
    return [aliased]


class _Search:
    """Walks a core schema. Classes can refer to each other, so it visits each definition once for each place."""

    def __init__(self, definitions: Mapping[str, object]) -> None:
        self._definitions = definitions
        self._visited: set[tuple[str, _Place]] = set()

    def find(self, node: object, place: _Place) -> Iterator[tuple[Tag, _Place]]:
        # A Tag appears as the owner of a validator.
        if isinstance(tag := getattr(node, "__self__", None), Tag):
            yield tag, place
        elif isinstance(node, Mapping):
            for part, its_place in self._parts_of(node, place):
                yield from self.find(part, its_place)
        elif isinstance(node, (list, tuple)):
            for part in node:
                yield from self.find(part, place)

    def _parts_of(self, node: Mapping[Any, Any], place: _Place) -> Iterator[tuple[object, _Place]]:
        kind = node.get("type")
        if kind == "definition-ref" and (node["schema_ref"], place) not in self._visited:
            self._visited.add((node["schema_ref"], place))
            yield self._definitions.get(node["schema_ref"]), place
        elif kind == "dataclass-field":
            place = place.enter(node["name"], node)
        elif kind in _WITH_PARTS or (kind == "tuple" and len(node["items_schema"]) > 1):
            place = replace(place, is_nested=True)

        # A mapping that is no schema, such as the cases of a union, has names that the application has chosen.
        skipped = _NOT_VALIDATED if isinstance(kind, str) else ()
        for name, part in node.items():
            if name == "fields" and kind in _WITH_FIELDS:
                yield from ((schema, place.enter(field, schema)) for field, schema in part.items())
            elif name not in skipped:
                yield part, place


def of_event(event: object, body: Mapping[str, object], fields: TaggedFields) -> tuple[str, ...]:
    """Returns a tag for each value of each tagged field. `body` is the event's JSON, as it is stored.

    Raises `TypeError` if a value cannot be a tag, or if a serializer changes it. The value in a query does not pass
    that serializer.
    """
    tags = []
    for name, json_name, key in fields:
        if not hasattr(event, name):
            raise TypeError(f"the tagged field {name} must be one of the event itself")
        of_field = _spell_all(key, getattr(event, name))
        if set(of_field) != set(_spell_all(key, body.get(json_name))):
            raise TypeError(f"a serializer changes the tagged field {name}; convert the value in the command")
        tags += of_field
    return tuple(dict.fromkeys(tags))


def _spell_all(key: str, content: Any) -> list[str]:
    if isinstance(content, RootModel):
        content = content.root
    # A named tuple is no list: only some of its fields may be meant.
    is_list = isinstance(content, (list, set, frozenset)) or type(content) is tuple
    values = content if is_list else [content]
    return [spell_tag(key, value) for value in values if value is not None]


@dataclass(frozen=True)
class Declared:
    """The JSON names and keys with which a codec tags each type, and the keys by which it looks for each old type."""

    current: Mapping[str, frozenset[tuple[str, str]]]
    old: Mapping[str, frozenset[str]]


class Declarations:
    """Makes the deciders of one client agree on the tags of each type. Threads can share it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._accepted: list[tuple[str, Declared]] = []

    def add(self, decider_name: str, declared: Declared) -> None:
        """Raises `CodecError` if an earlier decider has other tags for one of these types."""
        with self._lock:
            if any(declared == earlier for _, earlier in self._accepted):
                return
            for earlier_name, earlier in self._accepted:
                if event_type := _disagreement(earlier, declared) or _disagreement(declared, earlier):
                    raise CodecError(
                        f"the deciders {earlier_name} and {decider_name} must declare the same tags for {event_type}"
                    )
            self._accepted.append((decider_name, declared))


def _disagreement(writer: Declared, reader: Declared) -> str | None:
    """Returns a type that one codec writes with other tags than another expects."""
    for event_type, fields in writer.current.items():
        missing_keys = reader.old.get(event_type, frozenset()) - {key for _, key in fields}
        if missing_keys or reader.current.get(event_type, fields) != fields:
            return event_type
    return None


def check_keys(event_type: str, fields: TaggedFields, item: QueryItem) -> None:
    """Raises `CodecError` unless the events of a type can have the tags of an item."""
    keys = {field.key for field in fields}
    if item.tags and not item.keys:
        raise CodecError('in the query of a decider, tags map keys to values, as in tags={"seat": seat}')
    for key in item.keys:
        if key not in keys:
            raise CodecError(
                f"the query looks for {event_type} with a tag of the key {key!r}, but the fields of that class are "
                f"annotated with the keys {sorted(keys)}"
            )


def check_values(decider_name: str, query: Query, events: Sequence[tuple[str, Sequence[str]]]) -> None:
    """Raises `ValueError` if an item lists the type of a new event, but matches none. Events are types and tags."""
    for item in query.items:
        listed = [(event_type, tags) for event_type, tags in events if event_type in item.types]
        if item.read_only or not listed or any(item.matches(*event) for event in listed):
            continue
        event_type, tags = listed[0]
        raise ValueError(
            f"the query of {decider_name} looks for {event_type} with the tags {list(item.tags)}, but the new event "
            f"has {list(tags)}; spell them alike, or pass read_only=True if the command need not write such an event"
        )
