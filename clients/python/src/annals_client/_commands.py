"""The operations that load, decide and append: by stream and by query.

Command ids have the same effect on events as in the Rust toolkit (crates/toolkit/src/repository.rs and
query_repository.rs), so a program in either language recognises the commands of the other.

Invariants:
- Events are appended only if nothing that their decision depends on was appended since the read.
- The read that builds a state also looks for the command's id. So a command is never decided on a state that already
  has its events.
- Only events that can be decoded and applied again are appended.
- The state and the new events share no objects, because `evolve` may modify the state.
- No state is kept between attempts or commands, so an erased event is absent from every later decision.
"""

import json
import logging
from collections.abc import Hashable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any, cast
from uuid import NAMESPACE_URL, UUID, uuid4, uuid5

from kurrentdbclient import NewRecord, RecordedEvent, StreamState

from . import _causes, _log, _rules, _snapshots, _tags
from ._calls import Operation, Sleep, backoff
from ._queues import TakeTurn
from ._snapshots import Folded, Place
from .codec import Codec
from .deciders import Decider, Done, Loaded, QueryDecider
from .errors import (
    AnnalsError,
    BusyError,
    ConflictError,
    IncompleteHistoryError,
    RequestError,
    StaleError,
    UnavailableError,
)
from .events import Condition, Query, QueryItem, TaggedRecord, tags_of
from .timers import TimerChange

# The type of the placeholder of a redacted event. It has no content, but its id and revision count.
_ERASED_TYPE = "$erased"

logger = logging.getLogger("annals_client")

# With the backoff, a command that has this many conflicts takes about ten seconds.
ATTEMPTS_MAX = 32

_COMMAND_TAG_PREFIX = "es.command:"

# After an erasure, the server rejects new snapshots of the stream for ten minutes with this code.
_SNAPSHOTS_PAUSED_CODE = "ANN-2018"


@dataclass(frozen=True)
class _Entity[S]:
    loaded: Loaded[S]
    folded: Folded[S]


@dataclass(frozen=True)
class _Matches[S]:
    state: S
    as_of: int
    executed_at: int | None
    """The position of the event with the command's tag, if it was read."""


def load[S, C, E](
    decider: Decider[S, C, E], entity_id: str, *, as_of: int | datetime | None, min_position: int | None
) -> Operation[Loaded[S]]:
    entity = yield from _load_entity(decider, decider.stream(entity_id), as_of, min_position)
    return entity.loaded


def execute[S, C, E](
    decider: Decider[S, C, E],
    entity_id: str,
    command: C,
    *,
    command_id: UUID | str | None,
    if_revision: int | None,
    metadata: Mapping[str, Any] | None,
) -> Operation[Done[S, E]]:
    stream = decider.stream(entity_id)
    # The id of the last event is derived from the command id, so that a duplicate can find it.
    last_id = uuid4() if command_id is None else _scoped_id(command_id, stream)

    # Let this client's earlier commands on the entity go first.
    yield TakeTurn(frozenset([stream]))

    delays = backoff()
    for _ in range(ATTEMPTS_MAX):
        entity = yield from _load_entity(decider, stream)
        loaded = entity.loaded
        if place := entity.folded.commands.get(last_id):
            return Done(loaded.state, (), place.position, place.revision, duplicate=True)
        if if_revision is not None and if_revision != loaded.revision:
            raise StaleError(f"{stream} is at revision {loaded.revision}, not {if_revision}")

        # Encode the snapshot now, because `decide` and `evolve` may modify the state.
        snapshot = _snapshot_if_due(decider, stream, entity)
        events, timers = _rules.decide(decider, loaded.state, command)
        if not events:
            return Done(loaded.state, (), loaded.as_of, loaded.revision, duplicate=False)

        # Apply the events before they are appended: one on which `evolve` fails would break every later load.
        records = [_record(decider.codec, event, stream, metadata) for event in events]
        records[-1] = replace(records[-1], id=last_id)
        state = loaded.state
        for event in events:
            state = _rules.evolve(decider, state, deepcopy(event))

        # The timers come first, so that the position of the append is that of the last event. The server recognises
        # a repeated append by the first id in each stream, so their ids repeat exactly if that of the first event does.
        records[:0] = [
            replace(_timer_record(decider, change, stream, metadata), id=uuid5(records[0].id, f"timer {index}"))
            for index, change in enumerate(timers)
        ]

        expected = StreamState.NO_STREAM if loaded.revision is None else loaded.revision
        try:
            appended = yield from _log.append(records, checks={stream: expected})
        except ConflictError:
            yield Sleep(next(delays))
            continue

        revision = appended.revisions[stream]
        if appended.repeated and command_id is not None:
            # A concurrent command with the same id may have written other events than ours.
            try:
                current = yield from _load_entity(decider, stream)
            except AnnalsError as error:
                # Any other error would tell the caller that nothing was written.
                raise UnavailableError(f"the command was executed, but {stream} cannot be loaded: {error}") from error
            return Done(current.loaded.state, (), appended.position, revision, duplicate=True)
        if snapshot is not None:
            yield from _save_snapshot(snapshot)
        return Done(state, events, appended.position, revision, duplicate=False)
    raise BusyError(f"a command on {stream} had {ATTEMPTS_MAX} concurrency conflicts")


def load_by_query[S, C, E](
    decider: QueryDecider[S, C, E], query: Query, *, as_of: int | datetime | None, min_position: int | None
) -> Operation[S]:
    history = yield from _log.read(decider.codec.resolve(query), as_of=as_of, min_position=min_position)
    state = decider.initial()
    for event in history.events:
        state = _rules.evolve(decider, state, decider.codec.decode(event))
    return state


def execute_by_query[S, C, E](
    decider: QueryDecider[S, C, E],
    command: C,
    *,
    command_id: UUID | str | None,
    metadata: Mapping[str, Any] | None,
) -> Operation[Done[S, E]]:
    query = decider.codec.resolve(decider.query(command))
    # The last event has a tag that no other event may have. A command without an id gets one too, because the server
    # remembers event ids only for a limited number of events.
    scoped_id = _scoped_id(uuid4() if command_id is None else command_id, decider.name)
    command_tag = f"{_COMMAND_TAG_PREFIX}{scoped_id}"
    tag_index = f"$tag-{command_tag}"

    delays = backoff()
    conflicts = 0
    has_turn = False
    while conflicts < ATTEMPTS_MAX:
        # The read is linearizable, so it extends beyond the position of any earlier conflict.
        matches = yield from _load_matches(decider, query, command_tag)
        if matches.executed_at is not None:
            return Done(matches.state, (), matches.executed_at, None, duplicate=True)
        events, _ = _rules.decide(decider, matches.state, command)
        if not events:
            return Done(matches.state, (), matches.as_of, None, duplicate=False)

        records, state = _prepare_by_query(decider, query, matches.state, events, metadata)
        records[-1] = replace(records[-1], tags=[*records[-1].tags, command_tag])

        # Let this client's other commands on the same events go first. If there was one, the decision is out of date.
        if not has_turn:
            has_waited = yield TakeTurn(_contended_items(decider.name, query, records))
            has_turn = True
            if has_waited:
                continue

        try:
            condition = Condition(query, after=matches.as_of)
            appended = yield from _log.append(records, checks={tag_index: StreamState.NO_STREAM}, condition=condition)
        except ConflictError as conflict:
            if tag_index in conflict.failed_checks:
                # A concurrent duplicate was faster, or the events of the original can no longer be read.
                current = yield from _load_matches(decider, query, command_tag)
                return Done(current.state, (), conflict.failed_checks[tag_index], None, duplicate=True)
            if conflict.position is None:
                # One of the streams is tombstoned, which no retry changes.
                raise
            conflicts += 1
            yield Sleep(next(delays))
            continue
        return Done(state, events, appended.position, None, duplicate=False)
    raise BusyError(f"a command of {decider.name} had {ATTEMPTS_MAX} concurrency conflicts")


def _scoped_id(command_id: UUID | str, scope: str) -> UUID:
    """Derives an id from a command id. A UUID in its standard form counts the same as a string or as an object."""
    if isinstance(command_id, UUID):
        return uuid5(command_id, scope)
    if not command_id:
        raise ValueError("a command id must not be empty")
    try:
        parsed: UUID | None = UUID(command_id)
    except ValueError:
        parsed = None
    if parsed is not None and str(parsed) == command_id.lower():
        return uuid5(parsed, scope)
    return uuid5(uuid5(NAMESPACE_URL, command_id), scope)


def _record[E](codec: Codec[E], event: E, stream: str, metadata: Mapping[str, Any] | None) -> TaggedRecord:
    # Metadata that is copied from an event has its tags, which would make this one count in other decisions.
    if metadata and "$tags" in metadata:
        raise ValueError("the metadata of a command must not have $tags, because the fields of its events set the tags")
    event_type, body = codec.encode(event)
    metadata = _causes.with_cause(metadata)
    encoded_metadata = json.dumps(metadata, allow_nan=False).encode() if metadata else b""
    return TaggedRecord(stream, event_type, body, encoded_metadata, tags=codec.tags(event))


def _timer_record[S, C, E](
    decider: Decider[S, C, E], change: TimerChange[E], stream: str, metadata: Mapping[str, Any] | None
) -> TaggedRecord:
    own_stream = f"$timer-{stream}@{change.name}"
    if change.due is None:
        return TaggedRecord(own_stream, "$timerCancelled", b"{}", tags=())
    event = cast(E, change.event)
    due = datetime.now(UTC) + change.due if isinstance(change.due, timedelta) else change.due
    with_due = {**(metadata or {}), "$due": due.astimezone(UTC).isoformat()}
    return _record(decider.codec, event, own_stream, with_due)


def _load_entity[S, C, E](
    decider: Decider[S, C, E], stream: str, as_of: int | datetime | None = None, min_position: int | None = None
) -> Operation[_Entity[S]]:
    request = _log.read_request(stream, as_of)

    # One read returns the latest snapshot, if there is one, and the events after it.
    folded: Folded[S] | None = None
    reply = None
    if decider.snapshots is not None:
        request.snapshot = _snapshots.snapshot_name(decider.name, decider.snapshots)
        reply = yield from _log.send_read(request, min_position)
        history = _log.history(reply)
        if history.events and history.events[0].stream_name != stream:
            try:
                folded = _snapshots.decode(decider.snapshots, history.events[0])
            except (ValueError, KeyError, TypeError) as error:
                logger.warning("ignoring the snapshot of %s; increase its version: %s", stream, type(error).__name__)
                reply = None
    if reply is None:
        # The server reports missing events only in a read with a snapshot name or a bound.
        request.snapshot = ""
        request.after.position = 0
        reply = yield from _log.send_read(request, min_position)
        history = _log.history(reply)

    events = history.events
    if folded is None:
        folded = Folded(decider.initial())
    else:
        events = events[1:]

    # The header reports what precedes the first event. Gaps reveal an event that was removed during the read.
    revision = _log.last_revision(reply)
    end_revision = 0 if revision is None else revision + 1
    if folded.last is not None:
        first_revision = folded.last.revision + 1
    else:
        first_revision = events[0].stream_position if events else end_revision
    has_gaps = len(events) != end_revision - first_revision
    folded.incomplete |= history.first_missing is not None or has_gaps
    if folded.incomplete and not decider.allow_incomplete:
        raise _incomplete(stream)

    _fold(decider, folded, events)
    return _Entity(Loaded(folded.state, revision, history.as_of, len(events), folded.incomplete), folded)


def _fold[S, C, E](decider: Decider[S, C, E], folded: Folded[S], events: Sequence[RecordedEvent]) -> None:
    for event in events:
        if event.type != _ERASED_TYPE:
            folded.state = _rules.evolve(decider, folded.state, decider.codec.decode(event))
        folded.last = Place(event.stream_position, event.commit_position)
        # Only event ids that are derived from a command id are version 5 UUIDs.
        if event.id.version == 5:
            folded.commands[event.id] = folded.last


def _snapshot_if_due[S, C, E](decider: Decider[S, C, E], stream: str, entity: _Entity[S]) -> NewRecord | None:
    snapshots = decider.snapshots
    if snapshots is None or entity.folded.last is None or entity.loaded.replayed <= snapshots.every:
        return None
    try:
        return _snapshots.encode(snapshots, _snapshots.snapshot_name(decider.name, snapshots), stream, entity.folded)
    except ValueError as error:
        # The message may quote the state, which can contain personal data.
        logger.warning("the state of %s cannot be saved as JSON and restored: %s", stream, type(error).__name__)
        return None


def _save_snapshot(snapshot: NewRecord) -> Operation[None]:
    """The command has succeeded, so a failure is only logged. The next command tries again."""
    try:
        yield from _log.append([snapshot], is_optional=True)
    except AnnalsError as error:
        is_paused = isinstance(error, RequestError) and error.code == _SNAPSHOTS_PAUSED_CODE
        level = logging.DEBUG if is_paused else logging.WARNING
        logger.log(level, "cannot save %s: %s", snapshot.stream_name, error)


def _load_matches[S, C, E](decider: QueryDecider[S, C, E], query: Query, command_tag: str) -> Operation[_Matches[S]]:
    history = yield from _log.read(Query(*query.items, QueryItem(tags=[command_tag])))

    state = decider.initial()
    executed_at = None
    for event in history.events:
        tags = tags_of(event)
        if command_tag in tags:
            executed_at = event.commit_position
            # The command's own event was read even if it does not belong to the state.
            if not query.matches(event.type, tags):
                continue
        state = _rules.evolve(decider, state, decider.codec.decode(event))
    return _Matches(state, history.as_of, executed_at)


def _prepare_by_query[S, C, E](
    decider: QueryDecider[S, C, E], query: Query, state: S, events: Sequence[E], metadata: Mapping[str, Any] | None
) -> tuple[list[TaggedRecord], S]:
    """Returns the records of some events, and the state as a later read of the query would build it."""
    records = []
    for event in events:
        stream = decider.name if decider.stream is None else decider.stream(event)
        record = _record(decider.codec, event, stream, metadata)
        records.append(record)
        if query.matches(record.type, record.tags):
            state = _rules.evolve(decider, state, deepcopy(event))
    _tags.check_values(decider.name, query, [(record.type, tuple(record.tags)) for record in records])
    return records, state


def _contended_items(decider_name: str, query: Query, records: Sequence[TaggedRecord]) -> frozenset[Hashable]:
    """Returns a key for each item that the new events match.

    An item that a command only reads, such as a price list, must not make all commands wait for each other.
    """
    keys: set[Hashable] = set()
    for item in query.items:
        if any(item.matches(record.type, record.tags) for record in records):
            keys.add((decider_name, frozenset(item.tags)))
    return frozenset(keys)


def _incomplete(stream: str) -> IncompleteHistoryError:
    return IncompleteHistoryError(
        f"events of {stream} were truncated, deleted or have expired; "
        "if the rules are correct without them, set allow_incomplete=True in the decider"
    )
