from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StartErasureRequest(_message.Message):
    __slots__ = ("id", "reason", "rebuild", "emitted", "events", "streams", "tombstone")
    ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    REBUILD_FIELD_NUMBER: _ClassVar[int]
    EMITTED_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONE_FIELD_NUMBER: _ClassVar[int]
    id: str
    reason: str
    rebuild: bool
    emitted: bool
    events: _containers.RepeatedCompositeFieldContainer[EventReference]
    streams: _containers.RepeatedScalarFieldContainer[str]
    tombstone: bool
    def __init__(self, id: _Optional[str] = ..., reason: _Optional[str] = ..., rebuild: _Optional[bool] = ..., emitted: _Optional[bool] = ..., events: _Optional[_Iterable[_Union[EventReference, _Mapping]]] = ..., streams: _Optional[_Iterable[str]] = ..., tombstone: _Optional[bool] = ...) -> None: ...

class EventReference(_message.Message):
    __slots__ = ("position", "stream", "revision")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    position: int
    stream: str
    revision: int
    def __init__(self, position: _Optional[int] = ..., stream: _Optional[str] = ..., revision: _Optional[int] = ...) -> None: ...

class ErasurePreview(_message.Message):
    __slots__ = ("event_count", "events", "copies", "as_of", "kept", "filtered")
    EVENT_COUNT_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    FILTERED_FIELD_NUMBER: _ClassVar[int]
    event_count: int
    events: _containers.RepeatedCompositeFieldContainer[ErasedEvent]
    copies: _containers.RepeatedCompositeFieldContainer[ErasureCopy]
    as_of: int
    kept: ErasureKept
    filtered: bool
    def __init__(self, event_count: _Optional[int] = ..., events: _Optional[_Iterable[_Union[ErasedEvent, _Mapping]]] = ..., copies: _Optional[_Iterable[_Union[ErasureCopy, _Mapping]]] = ..., as_of: _Optional[int] = ..., kept: _Optional[_Union[ErasureKept, _Mapping]] = ..., filtered: _Optional[bool] = ...) -> None: ...

class ErasureKept(_message.Message):
    __slots__ = ("entries", "truncated")
    class Entry(_message.Message):
        __slots__ = ("kind", "value")
        KIND_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        kind: str
        value: str
        def __init__(self, kind: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    TRUNCATED_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[ErasureKept.Entry]
    truncated: bool
    def __init__(self, entries: _Optional[_Iterable[_Union[ErasureKept.Entry, _Mapping]]] = ..., truncated: _Optional[bool] = ...) -> None: ...

class ErasedEvent(_message.Message):
    __slots__ = ("position", "stream", "revision", "id", "type", "correlation_id")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    CORRELATION_ID_FIELD_NUMBER: _ClassVar[int]
    position: int
    stream: str
    revision: int
    id: str
    type: str
    correlation_id: str
    def __init__(self, position: _Optional[int] = ..., stream: _Optional[str] = ..., revision: _Optional[int] = ..., id: _Optional[str] = ..., type: _Optional[str] = ..., correlation_id: _Optional[str] = ...) -> None: ...

class Erasure(_message.Message):
    __slots__ = ("id", "reason", "requested_by", "requested_at", "position", "rebuild", "positions", "streams", "emitted", "copies", "job_finished", "as_of", "state", "completed_at", "kept", "filtered")
    ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    REQUESTED_BY_FIELD_NUMBER: _ClassVar[int]
    REQUESTED_AT_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    REBUILD_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    EMITTED_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    JOB_FINISHED_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_AT_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    FILTERED_FIELD_NUMBER: _ClassVar[int]
    id: str
    reason: str
    requested_by: str
    requested_at: int
    position: int
    rebuild: bool
    positions: _containers.RepeatedScalarFieldContainer[int]
    streams: _containers.RepeatedScalarFieldContainer[str]
    emitted: bool
    copies: _containers.RepeatedCompositeFieldContainer[ErasureCopy]
    job_finished: bool
    as_of: int
    state: ErasureCopy.State
    completed_at: int
    kept: ErasureKept
    filtered: bool
    def __init__(self, id: _Optional[str] = ..., reason: _Optional[str] = ..., requested_by: _Optional[str] = ..., requested_at: _Optional[int] = ..., position: _Optional[int] = ..., rebuild: _Optional[bool] = ..., positions: _Optional[_Iterable[int]] = ..., streams: _Optional[_Iterable[str]] = ..., emitted: _Optional[bool] = ..., copies: _Optional[_Iterable[_Union[ErasureCopy, _Mapping]]] = ..., job_finished: _Optional[bool] = ..., as_of: _Optional[int] = ..., state: _Optional[_Union[ErasureCopy.State, str]] = ..., completed_at: _Optional[int] = ..., kept: _Optional[_Union[ErasureKept, _Mapping]] = ..., filtered: _Optional[bool] = ...) -> None: ...

class ErasureCopy(_message.Message):
    __slots__ = ("kind", "name", "state", "detail", "key", "shared")
    class State(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STATE_UNSPECIFIED: _ClassVar[ErasureCopy.State]
        DONE: _ClassVar[ErasureCopy.State]
        PENDING: _ClassVar[ErasureCopy.State]
        MANUAL: _ClassVar[ErasureCopy.State]
    STATE_UNSPECIFIED: ErasureCopy.State
    DONE: ErasureCopy.State
    PENDING: ErasureCopy.State
    MANUAL: ErasureCopy.State
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    kind: str
    name: str
    state: ErasureCopy.State
    detail: str
    key: str
    shared: bool
    def __init__(self, kind: _Optional[str] = ..., name: _Optional[str] = ..., state: _Optional[_Union[ErasureCopy.State, str]] = ..., detail: _Optional[str] = ..., key: _Optional[str] = ..., shared: _Optional[bool] = ...) -> None: ...

class GetErasureRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class ListErasuresRequest(_message.Message):
    __slots__ = ("limit", "before", "open")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    OPEN_FIELD_NUMBER: _ClassVar[int]
    limit: int
    before: int
    open: bool
    def __init__(self, limit: _Optional[int] = ..., before: _Optional[int] = ..., open: _Optional[bool] = ...) -> None: ...

class ListErasuresReply(_message.Message):
    __slots__ = ("erasures", "next", "as_of")
    ERASURES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    erasures: _containers.RepeatedCompositeFieldContainer[Erasure]
    next: int
    as_of: int
    def __init__(self, erasures: _Optional[_Iterable[_Union[Erasure, _Mapping]]] = ..., next: _Optional[int] = ..., as_of: _Optional[int] = ...) -> None: ...

class RetryErasureRequest(_message.Message):
    __slots__ = ("id", "rebuild", "emitted")
    ID_FIELD_NUMBER: _ClassVar[int]
    REBUILD_FIELD_NUMBER: _ClassVar[int]
    EMITTED_FIELD_NUMBER: _ClassVar[int]
    id: str
    rebuild: bool
    emitted: bool
    def __init__(self, id: _Optional[str] = ..., rebuild: _Optional[bool] = ..., emitted: _Optional[bool] = ...) -> None: ...

class DescribeRedactedRequest(_message.Message):
    __slots__ = ("positions",)
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    positions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, positions: _Optional[_Iterable[int]] = ...) -> None: ...

class DescribeRedactedReply(_message.Message):
    __slots__ = ("stubs",)
    class Stub(_message.Message):
        __slots__ = ("position", "stream", "revision", "id", "type")
        POSITION_FIELD_NUMBER: _ClassVar[int]
        STREAM_FIELD_NUMBER: _ClassVar[int]
        REVISION_FIELD_NUMBER: _ClassVar[int]
        ID_FIELD_NUMBER: _ClassVar[int]
        TYPE_FIELD_NUMBER: _ClassVar[int]
        position: int
        stream: str
        revision: int
        id: str
        type: str
        def __init__(self, position: _Optional[int] = ..., stream: _Optional[str] = ..., revision: _Optional[int] = ..., id: _Optional[str] = ..., type: _Optional[str] = ...) -> None: ...
    STUBS_FIELD_NUMBER: _ClassVar[int]
    stubs: _containers.RepeatedCompositeFieldContainer[DescribeRedactedReply.Stub]
    def __init__(self, stubs: _Optional[_Iterable[_Union[DescribeRedactedReply.Stub, _Mapping]]] = ...) -> None: ...

class ConfirmErasureRequest(_message.Message):
    __slots__ = ("id", "rows", "reason")
    ID_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    id: str
    rows: _containers.RepeatedScalarFieldContainer[str]
    reason: str
    def __init__(self, id: _Optional[str] = ..., rows: _Optional[_Iterable[str]] = ..., reason: _Optional[str] = ...) -> None: ...

class LegalHold(_message.Message):
    __slots__ = ("name", "stream", "prefix", "reason", "immutable")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    IMMUTABLE_FIELD_NUMBER: _ClassVar[int]
    name: str
    stream: str
    prefix: str
    reason: str
    immutable: bool
    def __init__(self, name: _Optional[str] = ..., stream: _Optional[str] = ..., prefix: _Optional[str] = ..., reason: _Optional[str] = ..., immutable: _Optional[bool] = ...) -> None: ...

class LiftHoldRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class HoldReply(_message.Message):
    __slots__ = ("position",)
    POSITION_FIELD_NUMBER: _ClassVar[int]
    position: int
    def __init__(self, position: _Optional[int] = ...) -> None: ...

class ListHoldsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListHoldsReply(_message.Message):
    __slots__ = ("holds", "as_of")
    HOLDS_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    holds: _containers.RepeatedCompositeFieldContainer[LegalHold]
    as_of: int
    def __init__(self, holds: _Optional[_Iterable[_Union[LegalHold, _Mapping]]] = ..., as_of: _Optional[int] = ...) -> None: ...
