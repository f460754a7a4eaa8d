"""The operations that read, append and erase events."""

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from uuid import UUID, uuid4

from kurrentdbclient import NewRecord, RecordedEvent, StreamState
from kurrentdbclient.protos.v1.persistent_pb2 import ReadResp as GroupResp
from kurrentdbclient.protos.v1.streams_pb2 import ReadResp

from . import erasures
from ._calls import EPOCH, Call, Operation, Reply, consistency, microseconds, send
from ._proto import erasure_pb2, events_pb2
from .events import Appended, Condition, History, Query, TaggedRecord

_TICKS_PER_MICROSECOND = 10
_LOW_64_BITS = (1 << 64) - 1
_EXPECTED = {StreamState.NO_STREAM: -1, StreamState.ANY: -2, StreamState.EXISTS: -4}


def read(
    source: str | Query,
    *,
    as_of: int | datetime | None = None,
    after: int | datetime = 0,
    backwards: bool = False,
    limit: int | None = None,
    min_position: int | None = None,
) -> Operation[History]:
    request = read_request(source, as_of)
    # The server reports missing events only in a read with a bound, so there always is one.
    request.after.CopyFrom(_place(after))
    request.backwards = backwards
    if limit is not None:
        request.limit = limit
    reply = yield from send_read(request, min_position)
    return history(reply)


def read_request(source: str | Query, as_of: int | datetime | None) -> events_pb2.EventsRequest:
    place = None if as_of is None else _place(as_of)
    if isinstance(source, Query):
        return events_pb2.EventsRequest(query=_query_message(source), as_of=place)
    if not source:
        raise ValueError("the name of a stream must not be empty")
    return events_pb2.EventsRequest(stream=source, as_of=place)


def send_read(request: events_pb2.EventsRequest, min_position: int | None) -> Operation[Reply[ReadResp]]:
    return send(Call("/annals.v1.Events/Read", request, ReadResp, consistency(min_position)))


def history(reply: Reply[ReadResp]) -> History:
    events = [recorded(message.event.event) for message in reply.messages if message.HasField("event")]
    return History(tuple(events), int(reply.headers["annals-as-of"]), reply.position("annals-incomplete"))


def last_revision(reply: Reply[ReadResp]) -> int | None:
    """Returns the last revision of the stream that was read."""
    if reply.messages and reply.messages[-1].HasField("last_stream_position"):
        return reply.messages[-1].last_stream_position
    return None


def append(
    records: Iterable[NewRecord],
    *,
    checks: Mapping[str, int | StreamState] | None = None,
    condition: Condition | None = None,
    is_optional: bool = False,
) -> Operation[Appended]:
    request = events_pb2.AppendRequest()
    for record in records:
        request.events.add(
            id=str(record.id),
            stream=record.stream_name,
            type=record.type,
            data=record.data,
            is_json=record.content_type == "application/json",
            metadata=record.metadata,
            tags=record.tags if isinstance(record, TaggedRecord) else (),
        )
    for stream, expected in (checks or {}).items():
        request.checks.add(stream=stream, expected=_expected_number(expected))
    if condition is not None:
        query = _query_message(condition.fail_if_events_match)
        request.condition.CopyFrom(events_pb2.AppendCondition(fail_if_events_match=query, after=condition.after))

    call = Call("/annals.v1.Events/Append", request, events_pb2.AppendReply, is_write=True, is_optional=is_optional)
    reply = yield from send(call)
    [appended] = reply.messages
    revisions = {each.stream: each.revision for each in appended.revisions}
    return Appended(appended.position, revisions, appended.repeated)


def erase(
    streams: Iterable[str],
    *,
    positions: Iterable[int],
    reason: str,
    erasure_id: UUID | None,
    tombstone: bool,
    rebuild: bool,
    emitted: bool,
) -> Operation[erasures.Erasure]:
    request = erasure_pb2.StartErasureRequest(
        id=str(erasure_id or uuid4()),
        streams=streams,
        events=[erasure_pb2.EventReference(position=position) for position in positions],
        reason=reason,
        tombstone=tombstone,
        rebuild=rebuild,
        emitted=emitted,
    )
    reply = yield from send(Call("/annals.v1.Erasures/Start", request, erasure_pb2.Erasure, is_write=True))
    return erasures.from_message(reply.messages[0])


def erasure(erasure_id: UUID) -> Operation[erasures.Erasure]:
    request = erasure_pb2.GetErasureRequest(id=str(erasure_id))
    reply = yield from send(Call("/annals.v1.Erasures/Get", request, erasure_pb2.Erasure))
    return erasures.from_message(reply.messages[0])


def confirm_erasure(erasure_id: UUID, rows: Iterable[str], reason: str) -> Operation[erasures.Erasure]:
    request = erasure_pb2.ConfirmErasureRequest(id=str(erasure_id), rows=rows, reason=reason)
    reply = yield from send(Call("/annals.v1.Erasures/Confirm", request, erasure_pb2.Erasure, is_write=True))
    return erasures.from_message(reply.messages[0])


def _expected_number(expected: int | StreamState) -> int:
    if isinstance(expected, StreamState):
        return _EXPECTED[expected]
    if expected < 0:
        raise ValueError(f"{expected} is not a revision: use StreamState")
    return expected


def _query_message(query: Query) -> events_pb2.Query:
    return events_pb2.Query(items=[events_pb2.QueryItem(types=item.types, tags=item.tags) for item in query.items])


def _place(point: int | datetime) -> events_pb2.Place:
    if isinstance(point, datetime):
        # A time covers its whole microsecond, so that the time of an event includes that event.
        last_tick = (microseconds(point) + 1) * _TICKS_PER_MICROSECOND - 1
        return events_pb2.Place(time=max(last_tick, 0))
    return events_pb2.Place(position=point)


def recorded(message: ReadResp.ReadEvent.RecordedEvent | GroupResp.ReadEvent.RecordedEvent) -> RecordedEvent:
    halves = message.id.structured
    id_bits = (halves.most_significant_bits & _LOW_64_BITS) << 64 | (halves.least_significant_bits & _LOW_64_BITS)
    created_ticks = int(message.metadata["created"])
    return RecordedEvent(
        id=UUID(int=id_bits),
        type=message.metadata["type"],
        data=message.data,
        metadata=message.custom_metadata,
        content_type=message.metadata["content-type"],
        stream_name=message.stream_identifier.stream_name.decode(),
        stream_position=message.stream_revision,
        commit_position=message.commit_position,
        prepare_position=message.prepare_position,
        recorded_at=EPOCH + timedelta(microseconds=created_ticks // _TICKS_PER_MICROSECOND),
    )
