//! All limits, each with its reason. A limit is enforced before memory is allocated for what it
//! limits.

/// The maximum size of a stream name (valid UTF-8 without control characters), in bytes. Names are keys in
/// many places; half a KiB is far above what applications use and keeps keys small.
/// Limit (appends): INVALID_ARGUMENT.
pub const STREAM_NAME_BYTES_MAX: usize = 512;

/// The maximum size of an event type, in bytes. It is the key of an index.
/// Limit (appends): INVALID_ARGUMENT.
pub const EVENT_TYPE_BYTES_MAX: usize = 1024;

/// The maximum size of an event's data, type and metadata (or properties as JSON, if larger), in bytes. The
/// protocol's own ceiling (docs/reference/protocol.md#append), on which clients rely.
/// Limit (appends): INVALID_ARGUMENT `maximum-append-event-size-exceeded`.
pub const EVENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The maximum size of a message to `Streams`, v1 and v2, in bytes. See
/// docs/reference/protocol.md#transport.
/// Limit (requests): RESOURCE_EXHAUSTED.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024 - 10_000;

/// Bytes of all events of one append by default. The protocol allows 256 MiB;
/// one append is one Raft entry, which every node holds in memory and all later
/// appends wait for, so the default is lower. It fits two of the largest events.
pub const APPEND_BYTES_MAX_DEFAULT: usize = 32 * 1024 * 1024;

/// The largest configurable size of one append, in bytes (docs/reference/protocol.md#append).
pub const APPEND_BYTES_MAX_CEILING: usize = 256 * 1024 * 1024;

/// The maximum number of events of one append. With the byte limit, it bounds the work of one entry.
/// Limit (appends): INVALID_ARGUMENT.
pub const APPEND_EVENTS_MAX: usize = 100_000;

/// The maximum cost of an append, an import batch or a step of a projection. `store/store/cost` counts the index
/// entries of its events. All other appends wait while a command is applied, so none may take much longer
/// than the largest one with plain events.
/// Limit (appends): INVALID_ARGUMENT; a projection takes a shorter step.
pub const APPEND_COST_MAX: usize = 512_000;

/// The index lookups that the accepting node spends on the condition of one append. They take about two
/// seconds. A longer search would outlast its request, and every retry would start it again.
/// Limit (tags): INVALID_ARGUMENT; read the query first, and pass its position as `after`.
pub const CONDITION_LOOKUPS_MAX: usize = 100_000;

/// The maximum number of streams that one append writes or checks.
/// Limit (appends): INVALID_ARGUMENT.
pub const APPEND_STREAMS_MAX: usize = 1_000;

/// The maximum size of a stream's metadata, in bytes. An append copies the metadata of each deleted stream that it
/// recreates, so this and [`APPEND_STREAMS_MAX`] bound the work of a small append.
/// Limit (appends): INVALID_ARGUMENT; an import keeps larger metadata.
pub const STREAM_METADATA_BYTES_MAX: usize = 32 * 1024;

/// The maximum size of a timer's type, metadata and data together, in bytes. The leader holds a few hundred timers
/// in memory while it fires them.
/// Limit (appends): INVALID_ARGUMENT.
pub const TIMER_BYTES_MAX: usize = 64 * 1024;

/// The size of the idempotency window, in events of the whole log. It detects retries of appends
/// without an exact expected revision. It is part of the replicated rules, so changing it changes
/// the format version of the state.
pub const REMEMBERED_IDS: u64 = 1_000_000;

/// The maximum size of a filter's regular expression, in bytes.
/// Limit (reads): INVALID_ARGUMENT.
pub const FILTER_REGEX_BYTES_MAX: usize = 1024;

/// The maximum size of the deterministic automaton of a regular expression, in bytes. It is kept as long as its
/// subscription. An expression that would need more gets a slower, nondeterministic one.
pub const FILTER_DFA_BYTES_MAX: usize = 128 * 1024;

/// The maximum number of matching steps per name, for a regular expression that needs backtracking. They take about
/// ten milliseconds.
/// Limit (reads): INVALID_ARGUMENT.
pub const FILTER_STEPS_MAX: usize = 1024 * 1024;

/// The maximum number of prefixes in a filter.
/// Limit (reads): INVALID_ARGUMENT.
pub const FILTER_PREFIXES_MAX: usize = 1_000;

/// The maximum size of all prefixes of a filter, in bytes. It is kept as long as its subscription.
/// Limit (reads): INVALID_ARGUMENT.
pub const FILTER_PREFIX_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(APPEND_BYTES_MAX_DEFAULT <= APPEND_BYTES_MAX_CEILING);
const _: () = assert!(MESSAGE_BYTES_MAX < EVENT_BYTES_MAX);
