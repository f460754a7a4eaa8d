//! The messages between the server and an engine, in the order of a projection's life cycle.
//!
//! They are protobuf, so that a server and an engine of different releases stay compatible.
//! [`Engine`](crate::Engine) uses the same types in-process.

use std::collections::HashMap;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// A call to the engine.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    /// The call. `None` if it is of a newer release.
    #[prost(oneof = "Call", tags = "1, 2, 3, 4, 5")]
    pub call: Option<Call>,
}

/// The calls to the engine.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Call {
    /// The response is [`Reply::Defined`] or [`Reply::Rejected`].
    #[prost(message, tag = "1")]
    Define(Define),
    /// The response is [`Reply::Folded`], [`Reply::Failed`] or [`Reply::Undefined`]. Any number of
    /// [`Reply::Lacks`] may precede it.
    #[prost(message, tag = "2")]
    Fold(Fold),
    /// Sent only in response to [`Reply::Lacks`].
    #[prost(message, tag = "3")]
    States(States),
    /// Has no response.
    #[prost(message, tag = "4")]
    Forget(Forget),
    /// Has no response.
    #[prost(message, tag = "5")]
    Drop(DropProjection),
}

/// A message from the engine.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Answer {
    /// The message. `None` if it is of a newer release.
    #[prost(oneof = "Reply", tags = "1, 2, 3, 4, 5, 6")]
    pub reply: Option<Reply>,
}

/// The messages from the engine.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Reply {
    /// The script is defined.
    #[prost(message, tag = "1")]
    Defined(Source),
    /// The script cannot be defined.
    #[prost(message, tag = "2")]
    Rejected(Problem),
    /// The engine needs these states before it can continue.
    #[prost(message, tag = "3")]
    Lacks(Lacks),
    /// The events are folded.
    #[prost(message, tag = "4")]
    Folded(Folded),
    /// An event has failed.
    #[prost(message, tag = "5")]
    Failed(Failed),
    /// No projection with this id is defined: the engine process is new, for example.
    #[prost(uint64, tag = "6")]
    Undefined(u64),
}

/// Defines or redefines a projection. This discards the cached states for its id. Whatever the
/// script logs during its definition is dropped.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Define {
    /// Chosen by the caller; the other calls name it.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Used only in error messages.
    #[prost(string, tag = "2")]
    pub name: String,
    /// JavaScript.
    #[prost(string, tag = "3")]
    pub script: String,
    /// True if the script may emit events.
    #[prost(bool, tag = "4")]
    pub emit_enabled: bool,
    /// True if `Date.now()` is the time of the event and `Math.random()` depends on its position,
    /// so that the same events always produce the same output.
    #[prost(bool, tag = "5")]
    pub deterministic: bool,
    /// Milliseconds of CPU time for each call of the script; 250 if not given.
    #[prost(uint64, optional, tag = "6")]
    pub call_ms_max: Option<u64>,
    /// Milliseconds of CPU time to define the script; 500 if not given.
    #[prost(uint64, optional, tag = "7")]
    pub define_ms_max: Option<u64>,
    /// Bytes of a partition's state and result together; 16 MiB if not given.
    #[prost(uint64, optional, tag = "8")]
    pub state_bytes_max: Option<u64>,
    /// True to serialize and parse the state for every event. That is slower and must produce the
    /// same output, so tests use it as the reference.
    #[prost(bool, tag = "9")]
    pub serializes_every_state: bool,
}

/// A description of what a script reads and produces.
#[derive(Clone, PartialEq, Deserialize, prost::Message)]
#[serde(default)]
pub struct Source {
    /// True if it reads the whole log. Otherwise `streams` or `categories` has names.
    #[prost(bool, tag = "1")]
    pub all: bool,
    /// Streams that it reads, indexes such as `$ce-order` among them.
    #[prost(string, repeated, tag = "2")]
    pub streams: Vec<String>,
    /// Categories that it reads.
    #[prost(string, repeated, tag = "3")]
    pub categories: Vec<String>,
    /// True if it wants events of every type.
    #[prost(bool, tag = "4")]
    pub all_events: bool,
    /// Types with a handler of their own. Unless `all_events` is set, it wants only these.
    #[prost(string, repeated, tag = "5")]
    pub event_types: Vec<String>,
    /// Its partitions.
    #[prost(enumeration = "Partitions", tag = "6")]
    pub partitions: i32,
    /// True if the partitions share a state, which is that of partition `""`.
    #[prost(bool, tag = "7")]
    pub bi_state: bool,
    /// True if link events are passed to the script unresolved (`fromAll` only).
    #[prost(bool, tag = "8")]
    pub include_links: bool,
    /// True if the script is notified of deleted streams ([`EventKind`]).
    #[prost(bool, tag = "9")]
    pub handles_deletions: bool,
    /// True if results are written to streams.
    #[prost(bool, tag = "10")]
    pub produces_results: bool,
    /// True if every change of a result is reported, instead of only the last one in a batch.
    #[prost(bool, tag = "11")]
    pub every_result: bool,
    /// True if `transformBy` or `filterBy` derives the result from the state.
    #[prost(bool, tag = "12")]
    pub transforms_state: bool,
    /// The stream for results, if the script names one.
    #[prost(string, optional, tag = "13")]
    pub result_stream: Option<String>,
    /// The stream for a partition's results, if the script names one; `{0}` is the partition.
    #[prost(string, optional, tag = "14")]
    pub partition_result_stream: Option<String>,
    /// True if the script has handlers for events or deletions. Otherwise the state is the body of the last event.
    #[prost(bool, tag = "15")]
    pub folds: bool,
    /// The policy for an event that fails.
    #[prost(enumeration = "OnError", tag = "16")]
    pub on_error: i32,
    /// The number of engines that fold its partitions in parallel. 0 counts as 1.
    #[prost(uint32, tag = "17")]
    pub engines: u32,
    /// The JSON of the option `columns`, if it is given. The server validates it.
    #[prost(string, optional, tag = "18")]
    pub columns: Option<String>,
    /// The JSON of the option `indexes`, if it is given.
    #[prost(string, optional, tag = "19")]
    pub indexes: Option<String>,
}

/// The policies for an event that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum OnError {
    /// The script sets no policy.
    Unset = 0,
    /// The projection stops.
    Stop = 1,
    /// The event's partition stops.
    Isolate = 2,
    /// The event is skipped.
    Skip = 3,
}

/// Kinds of partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Partitions {
    /// One state, that of partition `""`.
    None = 0,
    /// One for each stream.
    ByStream = 1,
    /// Those that `partitionBy` chooses.
    Custom = 2,
}

/// A batch of events for a projection, in the order in which they are to be folded.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Fold {
    /// The projection.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The events.
    #[prost(message, repeated, tag = "2")]
    pub events: Vec<Event>,
    /// Partitions that have failed. Their events are not folded, but reported as held.
    #[prost(string, repeated, tag = "3")]
    pub blocked: Vec<String>,
    /// The batch ends early, after the event with which its states, results and emitted events
    /// reach this many bytes. The default and maximum is 8 MiB.
    #[prost(uint64, optional, tag = "4")]
    pub output_bytes_max: Option<u64>,
    /// The batch ends early, after the event with which it reaches this many microseconds.
    #[prost(uint64, optional, tag = "5")]
    pub micros_max: Option<u64>,
    /// The only partitions to fold. Events of all others are reported as held.
    #[prost(message, optional, tag = "6")]
    pub only: Option<Only>,
    /// The part of the partitions that this engine folds. Events of all others are reported as held.
    #[prost(message, optional, tag = "7")]
    pub shard: Option<Shard>,
    /// True to report each change of a result in this batch, as with [`Source::every_result`].
    #[prost(bool, tag = "8")]
    pub every_result: bool,
}

/// Partitions that catch up with the others.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Only {
    /// For each partition, the position up to which its events are already folded, inclusive.
    #[prost(map = "string, uint64", tag = "1")]
    pub after: HashMap<String, u64>,
}

/// One of several parts into which partitions are divided by a hash of their names.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Shard {
    /// Its number, from 0.
    #[prost(uint32, tag = "1")]
    pub index: u32,
    /// The number of parts.
    #[prost(uint32, tag = "2")]
    pub count: u32,
}

/// An event of a projection's source, as it is stored, or the notice of a deletion.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Event {
    /// Distinguishes an event from a deletion notice.
    #[prost(enumeration = "EventKind", tag = "1")]
    pub kind: i32,
    /// The stream of the event, not that of a link to it. In a notice: the deleted stream.
    #[prost(string, tag = "2")]
    pub stream: String,
    /// Revision in that stream.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// Position in the log.
    #[prost(uint64, tag = "4")]
    pub position: u64,
    /// Type of the event.
    #[prost(string, tag = "5")]
    pub r#type: String,
    /// A UUID in lower case with hyphens.
    #[prost(string, tag = "6")]
    pub id: String,
    /// True if the content type says that the data is JSON.
    #[prost(bool, tag = "7")]
    pub is_json: bool,
    /// Data.
    #[prost(bytes = "bytes", tag = "8")]
    pub data: Bytes,
    /// Metadata.
    #[prost(bytes = "bytes", tag = "9")]
    pub metadata: Bytes,
    /// The time at which it, or the link to it, was written: ticks of 100 ns since 1970.
    #[prost(uint64, tag = "10")]
    pub created_ticks: u64,
    /// The category through which it was read, if the source is categories.
    #[prost(string, optional, tag = "11")]
    pub category: Option<String>,
    /// Metadata of the link through which it came, if it came through one.
    #[prost(bytes = "bytes", optional, tag = "12")]
    pub link_metadata: Option<Bytes>,
    /// The stream of the category that holds the event or the link to it, if it was read through a
    /// category. Scripts see it as `$o` in the link's metadata, and `foreachStream()` partitions by it.
    #[prost(string, optional, tag = "13")]
    pub category_stream: Option<String>,
    /// True if a projection wrote the event, or the link through which it came. Scripts do not see this.
    #[prost(bool, tag = "14")]
    pub is_projected: bool,
    /// The authenticated author of the event, not that of a link to it.
    #[prost(string, optional, tag = "15")]
    pub created_by: Option<String>,
    /// The log's custom key for correlation ids, if the metadata may have it. Emitted events inherit its value.
    #[prost(string, optional, tag = "16")]
    pub correlation_key: Option<String>,
    /// The link through which it came, if somebody wrote one. An index entry is not such a link.
    #[prost(message, optional, tag = "17")]
    pub link: Option<Link>,
}

impl Event {
    /// True if the event is marked as JSON but has other data. No handler receives it, as in KurrentDB.
    pub fn is_malformed(&self) -> bool {
        let is_valid = |text: &str| annals_json::from_str::<IgnoredAny>(text).is_ok();
        self.kind() == EventKind::Recorded
            && self.is_json
            && !std::str::from_utf8(&self.data).is_ok_and(is_valid)
    }
}

/// A link that was resolved to an [`Event`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Link {
    /// The stream that holds the link.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The authenticated author of the link.
    #[prost(string, optional, tag = "2")]
    pub created_by: Option<String>,
    /// The position of the target. [`Event::position`] is that of the link.
    #[prost(uint64, tag = "3")]
    pub target_position: u64,
}

/// The kinds of input to a projection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum EventKind {
    /// An event.
    Recorded = 0,
    /// A stream was soft-deleted, and can be written again.
    SoftDeleted = 1,
    /// A stream was permanently deleted.
    Tombstoned = 2,
}

/// Partitions whose states the engine needs, in the order in which it needs them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Lacks {
    /// Their names, each once.
    #[prost(string, repeated, tag = "1")]
    pub partitions: Vec<String>,
}

/// The states that the engine requested: at least the first, and as many others as are cheap to
/// send. The engine requests the rest again.
#[derive(Clone, PartialEq, prost::Message)]
pub struct States {
    /// The states.
    #[prost(message, repeated, tag = "1")]
    pub states: Vec<StoredState>,
}

/// The state of a partition, as an earlier [`Folded`] reported it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StoredState {
    /// The partition.
    #[prost(string, tag = "1")]
    pub partition: String,
    /// Its state as JSON; `None` if it has none yet.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub state: Option<Bytes>,
    /// Its last result as JSON; `None` if it was removed, or if there was none. Needed only if the
    /// source [transforms](Source::transforms_state) states.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub result: Option<Bytes>,
}

/// The output of a batch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Folded {
    /// One for each event, in order. If there are fewer, the batch ended early, and the remaining
    /// events must be sent again.
    #[prost(message, repeated, tag = "1")]
    pub outcomes: Vec<Outcome>,
    /// The states that the batch created or changed, in the order in which it first used their
    /// partitions.
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<Change>,
    /// Lines that the script logged: at most 100 for a batch, of at most 4 KiB each.
    #[prost(message, repeated, tag = "3")]
    pub log: Vec<LogLine>,
    /// The number of lines that were dropped because of that limit.
    #[prost(uint64, tag = "4")]
    pub log_lines_dropped: u64,
    /// Microseconds of CPU time that the batch took.
    #[prost(uint64, tag = "5")]
    pub cpu_micros: u64,
    /// True if each change of a result is in the [`Outcome`] of its event.
    #[prost(bool, tag = "6")]
    pub has_every_result: bool,
    /// True if a [deterministic](Define::deterministic) script has read the clock or a random number: in this
    /// batch, in an earlier one, or while it was defined.
    #[prost(bool, tag = "7")]
    pub has_used_chance: bool,
}

/// The outcome of one event.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Outcome {
    /// Whether the event was folded.
    #[prost(enumeration = "Handling", tag = "1")]
    pub handling: i32,
    /// The partition, unless the event was passed over.
    #[prost(string, tag = "2")]
    pub partition: String,
    /// True if this event created the partition.
    #[prost(bool, tag = "3")]
    pub is_new_partition: bool,
    /// Events that it caused, in order.
    #[prost(message, repeated, tag = "4")]
    pub emitted: Vec<Emitted>,
    /// The new result, if each is wanted ([`Folded::has_every_result`]) and this event changed it.
    #[prost(message, optional, tag = "5")]
    pub result: Option<PartitionResult>,
}

/// Ways to handle an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Handling {
    /// Not selected: it has no handler, no partition, or malformed JSON.
    PassedOver = 0,
    /// Folded into its partition.
    Folded = 1,
    /// Not folded, because its partition has failed earlier or is excluded from the batch.
    Held = 2,
}

/// An event that a script emitted.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Emitted {
    /// The stream to append to. The name is not blank, and otherwise not checked.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// Type: `$>` for a link to an event, `$@` for one to a stream.
    #[prost(string, tag = "2")]
    pub r#type: String,
    /// False for links.
    #[prost(bool, tag = "3")]
    pub is_json: bool,
    /// Data.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
    /// A JSON object with the script's fields, its tags, `$causedBy` and the correlation id. It never
    /// contains a reserved key that an emit drops, even if the script set it. The server can insert
    /// its own keys at the front, because a key always follows the `{`.
    #[prost(bytes = "bytes", tag = "5")]
    pub metadata: Bytes,
}

/// A changed partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Change {
    /// The partition.
    #[prost(string, tag = "1")]
    pub partition: String,
    /// Its state as JSON. Empty if a handler has removed the partition.
    #[prost(bytes = "bytes", tag = "2")]
    pub state: Bytes,
    /// Its new result, if the projection produces results and it has changed. Also there if each change
    /// is reported with its event: this is the last one.
    #[prost(message, optional, tag = "3")]
    pub result: Option<PartitionResult>,
    /// Index in the batch of the last event that was folded into it.
    #[prost(uint32, tag = "4")]
    pub last_event: u32,
    /// Its result, changed or not, if the source [transforms](Source::transforms_state) states and it has one.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub transformed: Option<Bytes>,
}

/// The result of a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PartitionResult {
    /// JSON; `None` if the result was removed.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub json: Option<Bytes>,
}

/// A line that a script logged.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LogLine {
    /// Index in the batch of the event that was handled.
    #[prost(uint32, tag = "1")]
    pub event: u32,
    /// Its text.
    #[prost(string, tag = "2")]
    pub text: String,
}

/// An event that cannot be folded.
///
/// The engine has discarded all cached states of the projection, because it does not know which of
/// them the preceding events changed. The whole batch is void: the caller folds the preceding
/// events again, from its stored states.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Failed {
    /// Index of the event in the batch. Results, and the size of some states, are known only at the end of
    /// a batch: then it is the last event of the partition, and an earlier one may fail when the events
    /// before it are folded again.
    #[prost(uint32, tag = "1")]
    pub event: u32,
    /// Its partition, if that is known.
    #[prost(string, optional, tag = "2")]
    pub partition: Option<String>,
    /// The reason.
    #[prost(message, required, tag = "3")]
    pub problem: Problem,
    /// As [`Folded::has_used_chance`]. The failure may depend on what the script has read.
    #[prost(bool, tag = "4")]
    pub has_used_chance: bool,
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.partition {
            Some(partition) => write!(
                f,
                "event {} of the batch, in partition '{partition}', has failed",
                self.event
            ),
            None => write!(f, "event {} of the batch has failed", self.event),
        }
    }
}

impl std::error::Error for Failed {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.problem)
    }
}

/// An error in a script, described for its author.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Problem {
    /// The kind.
    #[prost(enumeration = "ProblemKind", tag = "1")]
    pub kind: i32,
    /// The text.
    #[prost(string, tag = "2")]
    pub text: String,
    /// Line in the script, from 1, if the engine knows it.
    #[prost(uint32, optional, tag = "3")]
    pub line: Option<u32>,
    /// Column in that line, from 1.
    #[prost(uint32, optional, tag = "4")]
    pub column: Option<u32>,
}

/// Kinds of problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ProblemKind {
    /// The script threw, or called a function wrongly.
    Script = 0,
    /// It took too much CPU time.
    Time = 1,
    /// It needed too much memory.
    Memory = 2,
    /// A state, with its result, is too large or nested too deeply.
    State = 3,
    /// A partition name is too long or reserved.
    Partition = 4,
    /// It emitted too much, or emitted although emitting is disabled.
    Emitting = 5,
    /// It defines neither a source nor a handler.
    Empty = 6,
    /// It accessed data or metadata that cannot be parsed.
    Input = 7,
    /// It emitted to an invalid stream name.
    Target = 8,
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)?;
        match (self.line, self.column) {
            (Some(line), Some(column)) => write!(f, " (line {line}, column {column})"),
            (Some(line), None) => write!(f, " (line {line})"),
            (None, _) => Ok(()),
        }
    }
}

impl std::error::Error for Problem {}

/// Makes an engine discard cached states.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Forget {
    /// The projection.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The partitions. An empty list means all of them.
    #[prost(string, repeated, tag = "2")]
    pub partitions: Vec<String>,
}

/// Ends a projection and frees its memory.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DropProjection {
    /// The projection.
    #[prost(uint64, tag = "1")]
    pub id: u64,
}
