from kurrentdbclient.protos.v1 import streams_pb2 as _streams_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Query(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[QueryItem]
    def __init__(self, items: _Optional[_Iterable[_Union[QueryItem, _Mapping]]] = ...) -> None: ...

class QueryItem(_message.Message):
    __slots__ = ("types", "tags")
    TYPES_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    types: _containers.RepeatedScalarFieldContainer[str]
    tags: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, types: _Optional[_Iterable[str]] = ..., tags: _Optional[_Iterable[str]] = ...) -> None: ...

class AppendRequest(_message.Message):
    __slots__ = ("events", "checks", "condition")
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    CHECKS_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    events: _containers.RepeatedCompositeFieldContainer[NewEvent]
    checks: _containers.RepeatedCompositeFieldContainer[StreamCheck]
    condition: AppendCondition
    def __init__(self, events: _Optional[_Iterable[_Union[NewEvent, _Mapping]]] = ..., checks: _Optional[_Iterable[_Union[StreamCheck, _Mapping]]] = ..., condition: _Optional[_Union[AppendCondition, _Mapping]] = ...) -> None: ...

class NewEvent(_message.Message):
    __slots__ = ("id", "stream", "type", "data", "is_json", "metadata", "tags")
    ID_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    IS_JSON_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    id: str
    stream: str
    type: str
    data: bytes
    is_json: bool
    metadata: bytes
    tags: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[str] = ..., stream: _Optional[str] = ..., type: _Optional[str] = ..., data: _Optional[bytes] = ..., is_json: _Optional[bool] = ..., metadata: _Optional[bytes] = ..., tags: _Optional[_Iterable[str]] = ...) -> None: ...

class StreamCheck(_message.Message):
    __slots__ = ("stream", "expected")
    STREAM_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_FIELD_NUMBER: _ClassVar[int]
    stream: str
    expected: int
    def __init__(self, stream: _Optional[str] = ..., expected: _Optional[int] = ...) -> None: ...

class AppendCondition(_message.Message):
    __slots__ = ("fail_if_events_match", "after")
    FAIL_IF_EVENTS_MATCH_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    fail_if_events_match: Query
    after: int
    def __init__(self, fail_if_events_match: _Optional[_Union[Query, _Mapping]] = ..., after: _Optional[int] = ...) -> None: ...

class AppendReply(_message.Message):
    __slots__ = ("position", "revisions", "repeated")
    class StreamRevision(_message.Message):
        __slots__ = ("stream", "revision")
        STREAM_FIELD_NUMBER: _ClassVar[int]
        REVISION_FIELD_NUMBER: _ClassVar[int]
        stream: str
        revision: int
        def __init__(self, stream: _Optional[str] = ..., revision: _Optional[int] = ...) -> None: ...
    POSITION_FIELD_NUMBER: _ClassVar[int]
    REVISIONS_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    position: int
    revisions: _containers.RepeatedCompositeFieldContainer[AppendReply.StreamRevision]
    repeated: bool
    def __init__(self, position: _Optional[int] = ..., revisions: _Optional[_Iterable[_Union[AppendReply.StreamRevision, _Mapping]]] = ..., repeated: _Optional[bool] = ...) -> None: ...

class Place(_message.Message):
    __slots__ = ("position", "revision", "time")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    position: int
    revision: int
    time: int
    def __init__(self, position: _Optional[int] = ..., revision: _Optional[int] = ..., time: _Optional[int] = ...) -> None: ...

class EventsRequest(_message.Message):
    __slots__ = ("stream", "filter", "as_of", "after", "until", "backwards", "limit", "resolve_links", "hidden", "snapshot", "query", "skip_unreadable")
    STREAM_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    BACKWARDS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    RESOLVE_LINKS_FIELD_NUMBER: _ClassVar[int]
    HIDDEN_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    SKIP_UNREADABLE_FIELD_NUMBER: _ClassVar[int]
    stream: str
    filter: _streams_pb2.ReadReq.Options.FilterOptions
    as_of: Place
    after: Place
    until: Place
    backwards: bool
    limit: int
    resolve_links: bool
    hidden: bool
    snapshot: str
    query: Query
    skip_unreadable: bool
    def __init__(self, stream: _Optional[str] = ..., filter: _Optional[_Union[_streams_pb2.ReadReq.Options.FilterOptions, _Mapping]] = ..., as_of: _Optional[_Union[Place, _Mapping]] = ..., after: _Optional[_Union[Place, _Mapping]] = ..., until: _Optional[_Union[Place, _Mapping]] = ..., backwards: _Optional[bool] = ..., limit: _Optional[int] = ..., resolve_links: _Optional[bool] = ..., hidden: _Optional[bool] = ..., snapshot: _Optional[str] = ..., query: _Optional[_Union[Query, _Mapping]] = ..., skip_unreadable: _Optional[bool] = ...) -> None: ...

class LocateRequest(_message.Message):
    __slots__ = ("at", "stream")
    AT_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    at: Place
    stream: str
    def __init__(self, at: _Optional[_Union[Place, _Mapping]] = ..., stream: _Optional[str] = ...) -> None: ...

class LocateReply(_message.Message):
    __slots__ = ("position", "created", "final", "revision", "scavenged", "cut", "imported")
    class Cut(_message.Message):
        __slots__ = ("before", "after")
        BEFORE_FIELD_NUMBER: _ClassVar[int]
        AFTER_FIELD_NUMBER: _ClassVar[int]
        before: int
        after: int
        def __init__(self, before: _Optional[int] = ..., after: _Optional[int] = ...) -> None: ...
    POSITION_FIELD_NUMBER: _ClassVar[int]
    CREATED_FIELD_NUMBER: _ClassVar[int]
    FINAL_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    SCAVENGED_FIELD_NUMBER: _ClassVar[int]
    CUT_FIELD_NUMBER: _ClassVar[int]
    IMPORTED_FIELD_NUMBER: _ClassVar[int]
    position: int
    created: int
    final: bool
    revision: int
    scavenged: int
    cut: LocateReply.Cut
    imported: bool
    def __init__(self, position: _Optional[int] = ..., created: _Optional[int] = ..., final: _Optional[bool] = ..., revision: _Optional[int] = ..., scavenged: _Optional[int] = ..., cut: _Optional[_Union[LocateReply.Cut, _Mapping]] = ..., imported: _Optional[bool] = ...) -> None: ...

class GetConventionsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetConventionsReply(_message.Message):
    __slots__ = ("category_separator", "category_ends_at", "correlation_key", "causation_key", "revision")
    CATEGORY_SEPARATOR_FIELD_NUMBER: _ClassVar[int]
    CATEGORY_ENDS_AT_FIELD_NUMBER: _ClassVar[int]
    CORRELATION_KEY_FIELD_NUMBER: _ClassVar[int]
    CAUSATION_KEY_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    category_separator: str
    category_ends_at: str
    correlation_key: str
    causation_key: str
    revision: int
    def __init__(self, category_separator: _Optional[str] = ..., category_ends_at: _Optional[str] = ..., correlation_key: _Optional[str] = ..., causation_key: _Optional[str] = ..., revision: _Optional[int] = ...) -> None: ...

class FindRequest(_message.Message):
    __slots__ = ("id", "position")
    ID_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    id: str
    position: int
    def __init__(self, id: _Optional[str] = ..., position: _Optional[int] = ...) -> None: ...

class FindReply(_message.Message):
    __slots__ = ("event", "next")
    EVENT_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    event: EventHeader
    next: int
    def __init__(self, event: _Optional[_Union[EventHeader, _Mapping]] = ..., next: _Optional[int] = ...) -> None: ...

class EventHeader(_message.Message):
    __slots__ = ("stream", "revision", "position", "type", "created")
    STREAM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    CREATED_FIELD_NUMBER: _ClassVar[int]
    stream: str
    revision: int
    position: int
    type: str
    created: int
    def __init__(self, stream: _Optional[str] = ..., revision: _Optional[int] = ..., position: _Optional[int] = ..., type: _Optional[str] = ..., created: _Optional[int] = ...) -> None: ...

class SearchRequest(_message.Message):
    __slots__ = ("prefix", "contains", "after", "limit", "categories", "snapshot", "types")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CATEGORIES_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    TYPES_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    contains: str
    after: str
    limit: int
    categories: bool
    snapshot: ScanSnapshot
    types: bool
    def __init__(self, prefix: _Optional[str] = ..., contains: _Optional[str] = ..., after: _Optional[str] = ..., limit: _Optional[int] = ..., categories: _Optional[bool] = ..., snapshot: _Optional[_Union[ScanSnapshot, _Mapping]] = ..., types: _Optional[bool] = ...) -> None: ...

class SearchReply(_message.Message):
    __slots__ = ("matches", "next")
    class Match(_message.Message):
        __slots__ = ("name", "events", "last", "tombstoned", "category")
        NAME_FIELD_NUMBER: _ClassVar[int]
        EVENTS_FIELD_NUMBER: _ClassVar[int]
        LAST_FIELD_NUMBER: _ClassVar[int]
        TOMBSTONED_FIELD_NUMBER: _ClassVar[int]
        CATEGORY_FIELD_NUMBER: _ClassVar[int]
        name: str
        events: int
        last: EventHeader
        tombstoned: bool
        category: str
        def __init__(self, name: _Optional[str] = ..., events: _Optional[int] = ..., last: _Optional[_Union[EventHeader, _Mapping]] = ..., tombstoned: _Optional[bool] = ..., category: _Optional[str] = ...) -> None: ...
    MATCHES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    matches: _containers.RepeatedCompositeFieldContainer[SearchReply.Match]
    next: str
    def __init__(self, matches: _Optional[_Iterable[_Union[SearchReply.Match, _Mapping]]] = ..., next: _Optional[str] = ...) -> None: ...

class ScanSnapshot(_message.Message):
    __slots__ = ("position", "time", "groups")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    position: int
    time: int
    groups: int
    def __init__(self, position: _Optional[int] = ..., time: _Optional[int] = ..., groups: _Optional[int] = ...) -> None: ...

class ScanRequest(_message.Message):
    __slots__ = ("streams", "categories", "types", "correlations", "stream_prefix", "after", "until", "revisions", "as_of", "backwards", "limit", "system", "fields", "explain", "hidden", "created_by", "tags", "snapshot")
    class Field(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        FIELD_UNSPECIFIED: _ClassVar[ScanRequest.Field]
        FIELD_POSITION: _ClassVar[ScanRequest.Field]
        FIELD_STREAM: _ClassVar[ScanRequest.Field]
        FIELD_CATEGORY: _ClassVar[ScanRequest.Field]
        FIELD_REVISION: _ClassVar[ScanRequest.Field]
        FIELD_TYPE: _ClassVar[ScanRequest.Field]
        FIELD_ID: _ClassVar[ScanRequest.Field]
        FIELD_CREATED: _ClassVar[ScanRequest.Field]
        FIELD_CORRELATION: _ClassVar[ScanRequest.Field]
        FIELD_IS_JSON: _ClassVar[ScanRequest.Field]
        FIELD_DATA: _ClassVar[ScanRequest.Field]
        FIELD_METADATA: _ClassVar[ScanRequest.Field]
        FIELD_CREATED_BY: _ClassVar[ScanRequest.Field]
        FIELD_TAGS: _ClassVar[ScanRequest.Field]
    FIELD_UNSPECIFIED: ScanRequest.Field
    FIELD_POSITION: ScanRequest.Field
    FIELD_STREAM: ScanRequest.Field
    FIELD_CATEGORY: ScanRequest.Field
    FIELD_REVISION: ScanRequest.Field
    FIELD_TYPE: ScanRequest.Field
    FIELD_ID: ScanRequest.Field
    FIELD_CREATED: ScanRequest.Field
    FIELD_CORRELATION: ScanRequest.Field
    FIELD_IS_JSON: ScanRequest.Field
    FIELD_DATA: ScanRequest.Field
    FIELD_METADATA: ScanRequest.Field
    FIELD_CREATED_BY: ScanRequest.Field
    FIELD_TAGS: ScanRequest.Field
    class Revisions(_message.Message):
        __slots__ = ("min", "max")
        MIN_FIELD_NUMBER: _ClassVar[int]
        MAX_FIELD_NUMBER: _ClassVar[int]
        min: int
        max: int
        def __init__(self, min: _Optional[int] = ..., max: _Optional[int] = ...) -> None: ...
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    CATEGORIES_FIELD_NUMBER: _ClassVar[int]
    TYPES_FIELD_NUMBER: _ClassVar[int]
    CORRELATIONS_FIELD_NUMBER: _ClassVar[int]
    STREAM_PREFIX_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    REVISIONS_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    BACKWARDS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    SYSTEM_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    EXPLAIN_FIELD_NUMBER: _ClassVar[int]
    HIDDEN_FIELD_NUMBER: _ClassVar[int]
    CREATED_BY_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    streams: _containers.RepeatedScalarFieldContainer[str]
    categories: _containers.RepeatedScalarFieldContainer[str]
    types: _containers.RepeatedScalarFieldContainer[str]
    correlations: _containers.RepeatedScalarFieldContainer[str]
    stream_prefix: str
    after: Place
    until: Place
    revisions: ScanRequest.Revisions
    as_of: Place
    backwards: bool
    limit: int
    system: bool
    fields: _containers.RepeatedScalarFieldContainer[ScanRequest.Field]
    explain: bool
    hidden: bool
    created_by: _containers.RepeatedScalarFieldContainer[str]
    tags: _containers.RepeatedScalarFieldContainer[str]
    snapshot: ScanSnapshot
    def __init__(self, streams: _Optional[_Iterable[str]] = ..., categories: _Optional[_Iterable[str]] = ..., types: _Optional[_Iterable[str]] = ..., correlations: _Optional[_Iterable[str]] = ..., stream_prefix: _Optional[str] = ..., after: _Optional[_Union[Place, _Mapping]] = ..., until: _Optional[_Union[Place, _Mapping]] = ..., revisions: _Optional[_Union[ScanRequest.Revisions, _Mapping]] = ..., as_of: _Optional[_Union[Place, _Mapping]] = ..., backwards: _Optional[bool] = ..., limit: _Optional[int] = ..., system: _Optional[bool] = ..., fields: _Optional[_Iterable[_Union[ScanRequest.Field, str]]] = ..., explain: _Optional[bool] = ..., hidden: _Optional[bool] = ..., created_by: _Optional[_Iterable[str]] = ..., tags: _Optional[_Iterable[str]] = ..., snapshot: _Optional[_Union[ScanSnapshot, _Mapping]] = ...) -> None: ...

class ScanPage(_message.Message):
    __slots__ = ("as_of", "after", "until", "through", "done", "rows", "examined", "plan", "omits_unreadable", "snapshot", "positions", "streams", "categories", "revisions", "types", "ids", "created", "correlations", "is_json", "data", "metadata", "created_by", "tags")
    class Values(_message.Message):
        __slots__ = ("bytes", "lengths")
        BYTES_FIELD_NUMBER: _ClassVar[int]
        LENGTHS_FIELD_NUMBER: _ClassVar[int]
        bytes: bytes
        lengths: _containers.RepeatedScalarFieldContainer[int]
        def __init__(self, bytes: _Optional[bytes] = ..., lengths: _Optional[_Iterable[int]] = ...) -> None: ...
    class Plan(_message.Message):
        __slots__ = ("lists", "entries")
        LISTS_FIELD_NUMBER: _ClassVar[int]
        ENTRIES_FIELD_NUMBER: _ClassVar[int]
        lists: _containers.RepeatedScalarFieldContainer[str]
        entries: int
        def __init__(self, lists: _Optional[_Iterable[str]] = ..., entries: _Optional[int] = ...) -> None: ...
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    PLAN_FIELD_NUMBER: _ClassVar[int]
    OMITS_UNREADABLE_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    CATEGORIES_FIELD_NUMBER: _ClassVar[int]
    REVISIONS_FIELD_NUMBER: _ClassVar[int]
    TYPES_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    CREATED_FIELD_NUMBER: _ClassVar[int]
    CORRELATIONS_FIELD_NUMBER: _ClassVar[int]
    IS_JSON_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    CREATED_BY_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    as_of: int
    after: int
    until: int
    through: int
    done: bool
    rows: int
    examined: int
    plan: ScanPage.Plan
    omits_unreadable: bool
    snapshot: ScanSnapshot
    positions: _containers.RepeatedScalarFieldContainer[int]
    streams: ScanPage.Values
    categories: ScanPage.Values
    revisions: _containers.RepeatedScalarFieldContainer[int]
    types: ScanPage.Values
    ids: bytes
    created: _containers.RepeatedScalarFieldContainer[int]
    correlations: ScanPage.Values
    is_json: _containers.RepeatedScalarFieldContainer[bool]
    data: ScanPage.Values
    metadata: ScanPage.Values
    created_by: ScanPage.Values
    tags: ScanPage.Values
    def __init__(self, as_of: _Optional[int] = ..., after: _Optional[int] = ..., until: _Optional[int] = ..., through: _Optional[int] = ..., done: _Optional[bool] = ..., rows: _Optional[int] = ..., examined: _Optional[int] = ..., plan: _Optional[_Union[ScanPage.Plan, _Mapping]] = ..., omits_unreadable: _Optional[bool] = ..., snapshot: _Optional[_Union[ScanSnapshot, _Mapping]] = ..., positions: _Optional[_Iterable[int]] = ..., streams: _Optional[_Union[ScanPage.Values, _Mapping]] = ..., categories: _Optional[_Union[ScanPage.Values, _Mapping]] = ..., revisions: _Optional[_Iterable[int]] = ..., types: _Optional[_Union[ScanPage.Values, _Mapping]] = ..., ids: _Optional[bytes] = ..., created: _Optional[_Iterable[int]] = ..., correlations: _Optional[_Union[ScanPage.Values, _Mapping]] = ..., is_json: _Optional[_Iterable[bool]] = ..., data: _Optional[_Union[ScanPage.Values, _Mapping]] = ..., metadata: _Optional[_Union[ScanPage.Values, _Mapping]] = ..., created_by: _Optional[_Union[ScanPage.Values, _Mapping]] = ..., tags: _Optional[_Union[ScanPage.Values, _Mapping]] = ...) -> None: ...

class CheckHeldRequest(_message.Message):
    __slots__ = ("scan", "projection", "after", "until", "read_since", "checked")
    SCAN_FIELD_NUMBER: _ClassVar[int]
    PROJECTION_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    READ_SINCE_FIELD_NUMBER: _ClassVar[int]
    CHECKED_FIELD_NUMBER: _ClassVar[int]
    scan: ScanRequest
    projection: str
    after: int
    until: int
    read_since: int
    checked: int
    def __init__(self, scan: _Optional[_Union[ScanRequest, _Mapping]] = ..., projection: _Optional[str] = ..., after: _Optional[int] = ..., until: _Optional[int] = ..., read_since: _Optional[int] = ..., checked: _Optional[int] = ...) -> None: ...

class CheckHeldReply(_message.Message):
    __slots__ = ("erased", "checked", "more")
    ERASED_FIELD_NUMBER: _ClassVar[int]
    CHECKED_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    erased: bool
    checked: int
    more: bool
    def __init__(self, erased: _Optional[bool] = ..., checked: _Optional[int] = ..., more: _Optional[bool] = ...) -> None: ...
