"""The format of snapshots, which is that of the Rust toolkit (crates/toolkit/src/loaded.rs).

Snapshots are a cache. One that cannot be written or decoded only costs time. One that would decode to another state
than the one that was saved is neither written nor used.
"""

import json
from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

from kurrentdbclient import NewRecord, RecordedEvent

from . import _json
from .deciders import Snapshots

# The number of commands with ids that a snapshot remembers.
COMMANDS_MAX = 256


@dataclass(frozen=True)
class Place:
    """Where an event is in its stream and in the log."""

    revision: int
    position: int


@dataclass
class Folded[S]:
    """The state of an entity after some of its events, with everything that a snapshot stores."""

    state: S
    last: Place | None = None
    commands: dict[UUID, Place] = field(default_factory=dict)
    """The last event of each command that had an id, oldest first."""
    incomplete: bool = False


def snapshot_name[S](decider_name: str, snapshots: Snapshots[S]) -> str:
    return f"{decider_name}.v{snapshots.version}"


def encode[S](snapshots: Snapshots[S], name: str, stream: str, folded: Folded[S]) -> NewRecord:
    """Raises `ValueError` if the state does not survive the conversion to JSON and back."""
    assert folded.last is not None, "a snapshot covers at least one event"
    state = snapshots.adapter.dump_json(folded.state, by_alias=True, warnings="error")
    if snapshots.adapter.validate_json(state, strict=True) != folded.state:
        raise ValueError("its JSON decodes to a state that is not equal")

    commands = list(folded.commands.items())[-COMMANDS_MAX:]
    body = {
        "state": _json.parse(state),
        "position": folded.last.position,
        "commands": [[str(id), {"revision": place.revision, "position": place.position}] for id, place in commands],
    }
    if folded.incomplete:
        body["incomplete"] = True
    return NewRecord(
        stream_name=f"$snapshot-{name}@{stream}",
        type=name,
        data=json.dumps(body, separators=(",", ":")).encode(),
        metadata=json.dumps({"$through": folded.last.revision}).encode(),
    )


def decode[S](snapshots: Snapshots[S], snapshot: RecordedEvent) -> Folded[S]:
    """Raises `ValueError`, `KeyError` or `TypeError` if the snapshot has another format."""
    body = _json.parse(snapshot.data)
    state = snapshots.adapter.validate_json(json.dumps(body["state"]), strict=True)

    # Pydantic ignores unknown fields and fills in defaults. A snapshot of another class, or from a program in
    # another language, could otherwise pass for the initial state.
    encoded_again = _json.parse(snapshots.adapter.dump_json(state, by_alias=True))
    if _unordered(encoded_again) != _unordered(body["state"]):
        raise ValueError("its fields are not those of the state")

    last = _place(_json.parse(snapshot.metadata)["$through"], body["position"])
    commands = {UUID(str(id)): _place(place["revision"], place["position"]) for id, place in body["commands"]}
    incomplete = body.get("incomplete", False)
    if not isinstance(incomplete, bool):
        raise TypeError("its flag `incomplete` is not a boolean")
    return Folded(state, last, commands, incomplete)


def _place(revision: Any, position: Any) -> Place:
    if not isinstance(revision, int) or not isinstance(position, int):
        raise TypeError("it has an invalid revision or position")
    return Place(revision, position)


def _unordered(value: Any) -> Any:
    """Sorts all arrays in a JSON value, because a set is written in any order."""
    if isinstance(value, list):
        return sorted(map(_unordered, value), key=repr)
    if isinstance(value, dict):
        return {key: _unordered(value[key]) for key in sorted(value)}
    return value
