from annals_client._proto import events_pb2 as _events_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ProjectionRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DescribeReply(_message.Message):
    __slots__ = ("node", "inline", "generation", "position", "tail", "lag_ms", "failed_partitions", "rebuild", "first_missing", "columns", "indexes", "selection")
    class Selection(_message.Message):
        __slots__ = ("all", "streams", "categories", "all_types", "types")
        ALL_FIELD_NUMBER: _ClassVar[int]
        STREAMS_FIELD_NUMBER: _ClassVar[int]
        CATEGORIES_FIELD_NUMBER: _ClassVar[int]
        ALL_TYPES_FIELD_NUMBER: _ClassVar[int]
        TYPES_FIELD_NUMBER: _ClassVar[int]
        all: bool
        streams: _containers.RepeatedScalarFieldContainer[str]
        categories: _containers.RepeatedScalarFieldContainer[str]
        all_types: bool
        types: _containers.RepeatedScalarFieldContainer[str]
        def __init__(self, all: _Optional[bool] = ..., streams: _Optional[_Iterable[str]] = ..., categories: _Optional[_Iterable[str]] = ..., all_types: _Optional[bool] = ..., types: _Optional[_Iterable[str]] = ...) -> None: ...
    class Rebuilding(_message.Message):
        __slots__ = ("generation", "position", "events", "fault", "first_missing", "needs_confirmation")
        GENERATION_FIELD_NUMBER: _ClassVar[int]
        POSITION_FIELD_NUMBER: _ClassVar[int]
        EVENTS_FIELD_NUMBER: _ClassVar[int]
        FAULT_FIELD_NUMBER: _ClassVar[int]
        FIRST_MISSING_FIELD_NUMBER: _ClassVar[int]
        NEEDS_CONFIRMATION_FIELD_NUMBER: _ClassVar[int]
        generation: int
        position: int
        events: int
        fault: str
        first_missing: int
        needs_confirmation: bool
        def __init__(self, generation: _Optional[int] = ..., position: _Optional[int] = ..., events: _Optional[int] = ..., fault: _Optional[str] = ..., first_missing: _Optional[int] = ..., needs_confirmation: _Optional[bool] = ...) -> None: ...
    NODE_FIELD_NUMBER: _ClassVar[int]
    INLINE_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    TAIL_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    FAILED_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    REBUILD_FIELD_NUMBER: _ClassVar[int]
    FIRST_MISSING_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    SELECTION_FIELD_NUMBER: _ClassVar[int]
    node: int
    inline: bool
    generation: int
    position: int
    tail: int
    lag_ms: int
    failed_partitions: int
    rebuild: DescribeReply.Rebuilding
    first_missing: int
    columns: _containers.RepeatedCompositeFieldContainer[Column]
    indexes: _containers.RepeatedCompositeFieldContainer[Index]
    selection: DescribeReply.Selection
    def __init__(self, node: _Optional[int] = ..., inline: _Optional[bool] = ..., generation: _Optional[int] = ..., position: _Optional[int] = ..., tail: _Optional[int] = ..., lag_ms: _Optional[int] = ..., failed_partitions: _Optional[int] = ..., rebuild: _Optional[_Union[DescribeReply.Rebuilding, _Mapping]] = ..., first_missing: _Optional[int] = ..., columns: _Optional[_Iterable[_Union[Column, _Mapping]]] = ..., indexes: _Optional[_Iterable[_Union[Index, _Mapping]]] = ..., selection: _Optional[_Union[DescribeReply.Selection, _Mapping]] = ...) -> None: ...

class PartitionsRequest(_message.Message):
    __slots__ = ("name", "prefix", "after", "limit")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    prefix: str
    after: str
    limit: int
    def __init__(self, name: _Optional[str] = ..., prefix: _Optional[str] = ..., after: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class PartitionsReply(_message.Message):
    __slots__ = ("partitions", "as_of", "next", "first_missing", "running", "failed_partitions")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    FIRST_MISSING_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    FAILED_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionState]
    as_of: int
    next: str
    first_missing: int
    running: bool
    failed_partitions: int
    def __init__(self, partitions: _Optional[_Iterable[_Union[PartitionState, _Mapping]]] = ..., as_of: _Optional[int] = ..., next: _Optional[str] = ..., first_missing: _Optional[int] = ..., running: _Optional[bool] = ..., failed_partitions: _Optional[int] = ...) -> None: ...

class PartitionState(_message.Message):
    __slots__ = ("partition", "state", "result", "as_of", "values")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    partition: str
    state: bytes
    result: bytes
    as_of: int
    values: _containers.RepeatedCompositeFieldContainer[Value]
    def __init__(self, partition: _Optional[str] = ..., state: _Optional[bytes] = ..., result: _Optional[bytes] = ..., as_of: _Optional[int] = ..., values: _Optional[_Iterable[_Union[Value, _Mapping]]] = ...) -> None: ...

class Column(_message.Message):
    __slots__ = ("name", "type", "pointer")
    class Type(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        UNSPECIFIED: _ClassVar[Column.Type]
        TEXT: _ClassVar[Column.Type]
        BIGINT: _ClassVar[Column.Type]
        DOUBLE: _ClassVar[Column.Type]
        BOOLEAN: _ClassVar[Column.Type]
        TIMESTAMPTZ: _ClassVar[Column.Type]
    UNSPECIFIED: Column.Type
    TEXT: Column.Type
    BIGINT: Column.Type
    DOUBLE: Column.Type
    BOOLEAN: Column.Type
    TIMESTAMPTZ: Column.Type
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    POINTER_FIELD_NUMBER: _ClassVar[int]
    name: str
    type: Column.Type
    pointer: str
    def __init__(self, name: _Optional[str] = ..., type: _Optional[_Union[Column.Type, str]] = ..., pointer: _Optional[str] = ...) -> None: ...

class Index(_message.Message):
    __slots__ = ("columns",)
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    columns: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, columns: _Optional[_Iterable[str]] = ...) -> None: ...

class Value(_message.Message):
    __slots__ = ("text", "bigint", "double", "boolean", "timestamptz", "literal")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    BIGINT_FIELD_NUMBER: _ClassVar[int]
    DOUBLE_FIELD_NUMBER: _ClassVar[int]
    BOOLEAN_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMPTZ_FIELD_NUMBER: _ClassVar[int]
    LITERAL_FIELD_NUMBER: _ClassVar[int]
    text: str
    bigint: int
    double: float
    boolean: bool
    timestamptz: int
    literal: str
    def __init__(self, text: _Optional[str] = ..., bigint: _Optional[int] = ..., double: _Optional[float] = ..., boolean: _Optional[bool] = ..., timestamptz: _Optional[int] = ..., literal: _Optional[str] = ...) -> None: ...

class TablesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Table(_message.Message):
    __slots__ = ("name", "columns", "indexes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    name: str
    columns: _containers.RepeatedCompositeFieldContainer[Column]
    indexes: _containers.RepeatedCompositeFieldContainer[Index]
    def __init__(self, name: _Optional[str] = ..., columns: _Optional[_Iterable[_Union[Column, _Mapping]]] = ..., indexes: _Optional[_Iterable[_Union[Index, _Mapping]]] = ...) -> None: ...

class SelectRequest(_message.Message):
    __slots__ = ("name", "conditions", "order", "limit", "after", "columns", "with_state", "all_columns", "count_only", "explain", "allow_stalled")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONDITIONS_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    WITH_STATE_FIELD_NUMBER: _ClassVar[int]
    ALL_COLUMNS_FIELD_NUMBER: _ClassVar[int]
    COUNT_ONLY_FIELD_NUMBER: _ClassVar[int]
    EXPLAIN_FIELD_NUMBER: _ClassVar[int]
    ALLOW_STALLED_FIELD_NUMBER: _ClassVar[int]
    name: str
    conditions: _containers.RepeatedCompositeFieldContainer[Condition]
    order: _containers.RepeatedCompositeFieldContainer[Order]
    limit: int
    after: bytes
    columns: _containers.RepeatedScalarFieldContainer[str]
    with_state: bool
    all_columns: bool
    count_only: bool
    explain: bool
    allow_stalled: bool
    def __init__(self, name: _Optional[str] = ..., conditions: _Optional[_Iterable[_Union[Condition, _Mapping]]] = ..., order: _Optional[_Iterable[_Union[Order, _Mapping]]] = ..., limit: _Optional[int] = ..., after: _Optional[bytes] = ..., columns: _Optional[_Iterable[str]] = ..., with_state: _Optional[bool] = ..., all_columns: _Optional[bool] = ..., count_only: _Optional[bool] = ..., explain: _Optional[bool] = ..., allow_stalled: _Optional[bool] = ...) -> None: ...

class Condition(_message.Message):
    __slots__ = ("column", "operator", "values")
    class Operator(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        UNSPECIFIED: _ClassVar[Condition.Operator]
        EQUAL: _ClassVar[Condition.Operator]
        NOT_EQUAL: _ClassVar[Condition.Operator]
        LESS: _ClassVar[Condition.Operator]
        LESS_OR_EQUAL: _ClassVar[Condition.Operator]
        GREATER: _ClassVar[Condition.Operator]
        GREATER_OR_EQUAL: _ClassVar[Condition.Operator]
        IN: _ClassVar[Condition.Operator]
        PREFIX: _ClassVar[Condition.Operator]
        IS_NULL: _ClassVar[Condition.Operator]
        IS_NOT_NULL: _ClassVar[Condition.Operator]
    UNSPECIFIED: Condition.Operator
    EQUAL: Condition.Operator
    NOT_EQUAL: Condition.Operator
    LESS: Condition.Operator
    LESS_OR_EQUAL: Condition.Operator
    GREATER: Condition.Operator
    GREATER_OR_EQUAL: Condition.Operator
    IN: Condition.Operator
    PREFIX: Condition.Operator
    IS_NULL: Condition.Operator
    IS_NOT_NULL: Condition.Operator
    COLUMN_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    column: str
    operator: Condition.Operator
    values: _containers.RepeatedCompositeFieldContainer[Value]
    def __init__(self, column: _Optional[str] = ..., operator: _Optional[_Union[Condition.Operator, str]] = ..., values: _Optional[_Iterable[_Union[Value, _Mapping]]] = ...) -> None: ...

class Order(_message.Message):
    __slots__ = ("column", "descending")
    COLUMN_FIELD_NUMBER: _ClassVar[int]
    DESCENDING_FIELD_NUMBER: _ClassVar[int]
    column: str
    descending: bool
    def __init__(self, column: _Optional[str] = ..., descending: _Optional[bool] = ...) -> None: ...

class SelectReply(_message.Message):
    __slots__ = ("rows", "as_of", "next", "index", "examined", "count", "columns", "sorts", "stalled", "running", "failed_partitions", "first_missing", "generation", "projection_id", "digest")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    SORTS_FIELD_NUMBER: _ClassVar[int]
    STALLED_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    FAILED_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FIRST_MISSING_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    PROJECTION_ID_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedCompositeFieldContainer[Row]
    as_of: int
    next: bytes
    index: str
    examined: int
    count: int
    columns: _containers.RepeatedCompositeFieldContainer[Column]
    sorts: bool
    stalled: str
    running: bool
    failed_partitions: int
    first_missing: int
    generation: int
    projection_id: int
    digest: int
    def __init__(self, rows: _Optional[_Iterable[_Union[Row, _Mapping]]] = ..., as_of: _Optional[int] = ..., next: _Optional[bytes] = ..., index: _Optional[str] = ..., examined: _Optional[int] = ..., count: _Optional[int] = ..., columns: _Optional[_Iterable[_Union[Column, _Mapping]]] = ..., sorts: _Optional[bool] = ..., stalled: _Optional[str] = ..., running: _Optional[bool] = ..., failed_partitions: _Optional[int] = ..., first_missing: _Optional[int] = ..., generation: _Optional[int] = ..., projection_id: _Optional[int] = ..., digest: _Optional[int] = ...) -> None: ...

class Row(_message.Message):
    __slots__ = ("partition", "values", "state", "as_of")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    partition: str
    values: _containers.RepeatedCompositeFieldContainer[Value]
    state: bytes
    as_of: int
    def __init__(self, partition: _Optional[str] = ..., values: _Optional[_Iterable[_Union[Value, _Mapping]]] = ..., state: _Optional[bytes] = ..., as_of: _Optional[int] = ...) -> None: ...

class WaitRequest(_message.Message):
    __slots__ = ("names", "position")
    NAMES_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    position: int
    def __init__(self, names: _Optional[_Iterable[str]] = ..., position: _Optional[int] = ...) -> None: ...

class WaitReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FailedReply(_message.Message):
    __slots__ = ("failures",)
    class Failure(_message.Message):
        __slots__ = ("partition", "position", "reason", "retried")
        PARTITION_FIELD_NUMBER: _ClassVar[int]
        POSITION_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        RETRIED_FIELD_NUMBER: _ClassVar[int]
        partition: str
        position: int
        reason: str
        retried: bool
        def __init__(self, partition: _Optional[str] = ..., position: _Optional[int] = ..., reason: _Optional[str] = ..., retried: _Optional[bool] = ...) -> None: ...
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    failures: _containers.RepeatedCompositeFieldContainer[FailedReply.Failure]
    def __init__(self, failures: _Optional[_Iterable[_Union[FailedReply.Failure, _Mapping]]] = ...) -> None: ...

class QueryRequest(_message.Message):
    __slots__ = ("script", "name", "partition", "as_of", "last", "with_columns")
    SCRIPT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    WITH_COLUMNS_FIELD_NUMBER: _ClassVar[int]
    script: str
    name: str
    partition: str
    as_of: _events_pb2.Place
    last: int
    with_columns: bool
    def __init__(self, script: _Optional[str] = ..., name: _Optional[str] = ..., partition: _Optional[str] = ..., as_of: _Optional[_Union[_events_pb2.Place, _Mapping]] = ..., last: _Optional[int] = ..., with_columns: _Optional[bool] = ...) -> None: ...

class QueryReply(_message.Message):
    __slots__ = ("as_of", "position", "partitions", "first_missing", "columns", "projection_id", "generation", "caveats")
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FIRST_MISSING_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    PROJECTION_ID_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    CAVEATS_FIELD_NUMBER: _ClassVar[int]
    as_of: int
    position: int
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionState]
    first_missing: int
    columns: _containers.RepeatedCompositeFieldContainer[Column]
    projection_id: int
    generation: int
    caveats: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, as_of: _Optional[int] = ..., position: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[PartitionState, _Mapping]]] = ..., first_missing: _Optional[int] = ..., columns: _Optional[_Iterable[_Union[Column, _Mapping]]] = ..., projection_id: _Optional[int] = ..., generation: _Optional[int] = ..., caveats: _Optional[_Iterable[str]] = ...) -> None: ...

class CreateAsRequest(_message.Message):
    __slots__ = ("run_as", "script", "continuous", "transient", "one_time")
    class Continuous(_message.Message):
        __slots__ = ("name", "emit", "track_emitted_streams")
        NAME_FIELD_NUMBER: _ClassVar[int]
        EMIT_FIELD_NUMBER: _ClassVar[int]
        TRACK_EMITTED_STREAMS_FIELD_NUMBER: _ClassVar[int]
        name: str
        emit: bool
        track_emitted_streams: bool
        def __init__(self, name: _Optional[str] = ..., emit: _Optional[bool] = ..., track_emitted_streams: _Optional[bool] = ...) -> None: ...
    class Transient(_message.Message):
        __slots__ = ("name",)
        NAME_FIELD_NUMBER: _ClassVar[int]
        name: str
        def __init__(self, name: _Optional[str] = ...) -> None: ...
    class OneTime(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    RUN_AS_FIELD_NUMBER: _ClassVar[int]
    SCRIPT_FIELD_NUMBER: _ClassVar[int]
    CONTINUOUS_FIELD_NUMBER: _ClassVar[int]
    TRANSIENT_FIELD_NUMBER: _ClassVar[int]
    ONE_TIME_FIELD_NUMBER: _ClassVar[int]
    run_as: str
    script: str
    continuous: CreateAsRequest.Continuous
    transient: CreateAsRequest.Transient
    one_time: CreateAsRequest.OneTime
    def __init__(self, run_as: _Optional[str] = ..., script: _Optional[str] = ..., continuous: _Optional[_Union[CreateAsRequest.Continuous, _Mapping]] = ..., transient: _Optional[_Union[CreateAsRequest.Transient, _Mapping]] = ..., one_time: _Optional[_Union[CreateAsRequest.OneTime, _Mapping]] = ...) -> None: ...

class CreateAsReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class UpdateAsRequest(_message.Message):
    __slots__ = ("name", "run_as", "script", "emit")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RUN_AS_FIELD_NUMBER: _ClassVar[int]
    SCRIPT_FIELD_NUMBER: _ClassVar[int]
    EMIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    run_as: str
    script: str
    emit: bool
    def __init__(self, name: _Optional[str] = ..., run_as: _Optional[str] = ..., script: _Optional[str] = ..., emit: _Optional[bool] = ...) -> None: ...

class UpdateAsReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RebuildRequest(_message.Message):
    __slots__ = ("name", "script", "events_per_second")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SCRIPT_FIELD_NUMBER: _ClassVar[int]
    EVENTS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    name: str
    script: str
    events_per_second: int
    def __init__(self, name: _Optional[str] = ..., script: _Optional[str] = ..., events_per_second: _Optional[int] = ...) -> None: ...

class ConfirmRebuildRequest(_message.Message):
    __slots__ = ("name", "generation")
    NAME_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    name: str
    generation: int
    def __init__(self, name: _Optional[str] = ..., generation: _Optional[int] = ...) -> None: ...

class RebuildReply(_message.Message):
    __slots__ = ("generation",)
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    generation: int
    def __init__(self, generation: _Optional[int] = ...) -> None: ...

class RetryRequest(_message.Message):
    __slots__ = ("name", "partition")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    name: str
    partition: str
    def __init__(self, name: _Optional[str] = ..., partition: _Optional[str] = ...) -> None: ...

class RetryReply(_message.Message):
    __slots__ = ("positions",)
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    positions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, positions: _Optional[_Iterable[int]] = ...) -> None: ...

class VersionsReply(_message.Message):
    __slots__ = ("versions",)
    class Version(_message.Message):
        __slots__ = ("revision", "created", "user", "script", "current", "has_earlier_states")
        REVISION_FIELD_NUMBER: _ClassVar[int]
        CREATED_FIELD_NUMBER: _ClassVar[int]
        USER_FIELD_NUMBER: _ClassVar[int]
        SCRIPT_FIELD_NUMBER: _ClassVar[int]
        CURRENT_FIELD_NUMBER: _ClassVar[int]
        HAS_EARLIER_STATES_FIELD_NUMBER: _ClassVar[int]
        revision: int
        created: int
        user: str
        script: str
        current: bool
        has_earlier_states: bool
        def __init__(self, revision: _Optional[int] = ..., created: _Optional[int] = ..., user: _Optional[str] = ..., script: _Optional[str] = ..., current: _Optional[bool] = ..., has_earlier_states: _Optional[bool] = ...) -> None: ...
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    versions: _containers.RepeatedCompositeFieldContainer[VersionsReply.Version]
    def __init__(self, versions: _Optional[_Iterable[_Union[VersionsReply.Version, _Mapping]]] = ...) -> None: ...
