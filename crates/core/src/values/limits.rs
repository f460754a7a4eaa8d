//! All limits, each with its reason. A limit is enforced before memory is allocated for what it
//! limits.

/// Bytes of a stream's name. Names are keys in many places; half a KiB is far
/// above what applications use and keeps keys small.
pub const STREAM_NAME_BYTES_MAX: usize = 512;

/// Bytes of an event's type: it is the key of an index.
pub const EVENT_TYPE_BYTES_MAX: usize = 1024;

/// Bytes of one event as the protocol counts them (data, metadata, type).
/// The protocol's own ceiling (docs/reference/protocol.md#append), on which clients rely.
pub const EVENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of a gRPC message that `Streams` accepts (docs/reference/protocol.md#transport).
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024 - 10_000;

/// Bytes of all events of one append by default. The protocol allows 256 MiB;
/// one append is one Raft entry held in memory on every node, so the default
/// is lower.
pub const APPEND_BYTES_MAX_DEFAULT: usize = 64 * 1024 * 1024;

/// The largest configurable size of one append, in bytes (docs/reference/protocol.md#append).
pub const APPEND_BYTES_MAX_CEILING: usize = 256 * 1024 * 1024;

/// Events of one append: with the byte limit it bounds the work of one entry.
pub const APPEND_EVENTS_MAX: usize = 100_000;

/// The cost of one command, which counts the index entries of its events (`store/store/cost`). All other appends
/// wait while a command is applied, so none may take much longer than the largest one with plain events.
pub const APPEND_COST_MAX: usize = 512_000;

/// The index lookups that the accepting node spends on the condition of one append. They take about two
/// seconds. A longer search would outlast its request, and every retry would start it again.
pub const CONDITION_LOOKUPS_MAX: usize = 100_000;

/// Streams one append may write or check.
pub const APPEND_STREAMS_MAX: usize = 1_000;

/// The size of the idempotency window, in events of the whole log. It detects retries of appends
/// without an exact expected revision. It is part of the replicated rules, so changing it changes
/// the format version of the state.
pub const REMEMBERED_IDS: u64 = 1_000_000;

/// Bytes of one regular expression in a filter.
pub const FILTER_REGEX_BYTES_MAX: usize = 1024;

/// Bytes of a compiled regular expression, and of its cache while it runs: a short one can stand
/// for a large one.
pub const FILTER_COMPILED_BYTES_MAX: usize = 1024 * 1024;

/// Steps of backtracking for one text. Python's default filter takes a few
/// dozen; a nested quantifier that explodes passes this within a millisecond.
pub const FILTER_STEPS_MAX: usize = 10_000;

/// Prefixes in one filter.
pub const FILTER_PREFIXES_MAX: usize = 1_000;

/// Bytes of all prefixes of one filter: it is kept as long as its subscription.
pub const FILTER_PREFIX_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(APPEND_BYTES_MAX_DEFAULT <= APPEND_BYTES_MAX_CEILING);
const _: () = assert!(MESSAGE_BYTES_MAX < EVENT_BYTES_MAX);
