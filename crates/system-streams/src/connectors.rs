//! The streams that store the definitions and the state of connectors, and the documents in them. Nodes, workers
//! and other clients share these types.
//!
//! | stream | its events | written by |
//! |---|---|---|
//! | `$connectors` | all definitions; the latest event applies | administrators |
//! | `$connector-NAME` | state and checkpoint; the latest event applies | the worker that owns it |
//! | `$connector-NAME-parked` | a record for each parked event | the same |
//! | `$connector-NAME-offsets` | the offsets of a source; the latest event applies | the same |
//! | `$connectors-owners` | none. For each connector it has a group that admits one consumer | |

mod history;
mod parked_events;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::history::{
    ConnectorHistory, EventSelection, EventStub, ExternalSystem, Removal, SYSTEMS_MAX,
};
pub use self::parked_events::{ParkedEvents, ParkedRecordMetadata, SingleReplay};
use crate::names;

/// The stream with the definitions. It is also the name of the group of users that may run workers.
pub const DEFINITIONS: &str = names::CONNECTOR_DEFINITIONS;
/// The type of the record that a sink writes for a parked event. Its data is `revision@stream`.
pub const PARKED_EVENT: &str = "ParkedEvent";
/// The type of a report.
pub const REPORT: &str = "$ConnectorReported";
const NAME_BYTES_MAX: usize = 64;

/// The desired state of a connector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectorEntry {
    /// The definition, as TOML.
    pub definition: String,
    /// The kind of the external system, such as `postgres`.
    pub kind: String,
    /// True for a source, which appends events to the log. False for a sink.
    pub is_source: bool,
    /// Increases with each change. It is derived from the time of the change, in milliseconds since 1970.
    pub version: u64,
    /// The version at which the connector was created or last reset. Checkpoints of older generations are ignored.
    pub generation: u64,
    /// A sink starts this generation after this position. A source starts at the start of its topic if this is 0, and
    /// at the end otherwise.
    pub after: u64,
    /// True if this generation starts by truncating the table that the connector has created.
    pub truncate: bool,
    /// True if an operator has paused the connector.
    pub paused: bool,
    /// Parked events before this revision of their stream are to be replayed.
    pub replay_before: u64,
    /// Single parked events that are to be replayed, in the order of the requests. It may list finished ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub single_replays: Vec<SingleReplay>,
    /// The positions of events that this generation must not send.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped: BTreeSet<u64>,
}

/// A connector's checkpoint: its progress through the log and through the requested replays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectorMark {
    /// All events up to this position are processed, inclusive.
    pub position: u64,
    /// The parked events before this revision have been replayed.
    pub replayed: u64,
    /// The replays of single events are done up to the one that was requested with this version, inclusive.
    #[serde(default, rename = "replayedSingle")]
    pub replayed_single: u64,
}

impl ConnectorMark {
    /// Returns the mark for a position, before any replay.
    pub fn at(position: u64) -> Self {
        ConnectorMark {
            position,
            ..ConnectorMark::default()
        }
    }
}

/// The state of a connector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConnectorState {
    /// No worker owns the connector.
    #[default]
    Waiting,
    /// A worker is connecting.
    Starting,
    /// The connector is processing events, or waiting for new ones.
    Running,
    /// The external system or the cluster is unavailable. The connector retries automatically.
    Retrying,
    /// The definition does not match the external system. The connector resumes automatically once either is fixed.
    Misconfigured,
    /// An operator has paused the connector.
    Paused,
    /// The connector has stopped after an error, and runs again only when it is resumed.
    Stopped,
}

/// The state and the checkpoint of a connector, as its worker stores them in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectorReport {
    /// The [version](ConnectorEntry::version) of the definition that the worker runs.
    pub version: u64,
    /// The [generation](ConnectorEntry::generation) to which the checkpoints belong.
    pub generation: u64,
    /// The state at the time of the report.
    pub state: ConnectorState,
    /// The last error. It is kept after the connector has recovered. It never quotes the content of an event.
    pub error: Option<String>,
    /// The worker's host and process.
    pub worker: String,
    /// The last event that the target has acknowledged.
    pub written: ConnectorMark,
    /// The checkpoint. Every event after `written` up to here was parked or not selected.
    pub done: ConnectorMark,
    /// The creation time of the oldest unprocessed event, in ms since 1970. `None` if the connector has caught up.
    pub oldest: Option<u64>,
    /// For files: the file that a worker is about to write, and may still write after it was replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<AnnouncedFile>,
    /// For PostgreSQL and files: the position after which the current target has the events of this generation. It is
    /// stored before the first write, and is `None` until a worker has taken that target over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_start: Option<u64>,
    /// For HTTP: the events after `done` that were delivered while an earlier one was being retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead: Option<DeliveredAhead>,
    /// The systems that may have the connector's events, and the progress of erasures in them.
    pub history: ConnectorHistory,
}

impl ConnectorReport {
    /// True if the event at a position is known to be delivered, parked or not selected.
    pub fn is_done(&self, position: u64) -> bool {
        let is_ahead = |ahead: &DeliveredAhead| {
            position <= ahead.through && ahead.except.binary_search(&position).is_err()
        };
        position <= self.done.position || self.ahead.as_ref().is_some_and(is_ahead)
    }
}

/// A file that a worker has announced before writing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncedFile {
    /// The `path` of the definition.
    pub directory: String,
    /// The name of the file, relative to `directory`.
    pub name: String,
    /// The generation whose events it has.
    pub generation: u64,
}

/// The progress of a connector beyond an event that is still undelivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredAhead {
    /// Every event up to this position is done, inclusive, unless `except` has it.
    pub through: u64,
    /// The positions of the undelivered events, ascending.
    pub except: Vec<u64>,
}

/// The desired and the observed state of a connector. The worker's part is up to five seconds old.
#[derive(Clone, Debug)]
pub struct ConnectorInfo {
    /// The name from the definition.
    pub name: String,
    /// The desired state.
    pub entry: ConnectorEntry,
    /// The last report, with the state corrected for the current owner and version.
    pub report: ConnectorReport,
    /// The number of log positions that a sink has not processed yet. It is 0 for a source.
    pub lag_events: u64,
    /// The age of the oldest event that is not done, if the worker has seen one.
    pub lag: Duration,
    /// The revisions of its parked events.
    pub parked: ParkedEvents,
}

impl ConnectorInfo {
    /// True if a replay was requested for a parked event whose record is before a revision. Such an event may
    /// have been sent already, because its record is removed only afterwards.
    pub fn is_replaying(&self, before: u64) -> bool {
        let in_range = self
            .parked
            .count_before(before.min(self.entry.replay_before));
        let is_pending = |request: &SingleReplay| {
            request.revision < before && self.parked.contains(request.revision)
        };
        in_range > 0 || self.entry.single_replays.iter().any(is_pending)
    }
}

impl ConnectorState {
    /// Returns the name in lower case, as in reports and metrics.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Checks the name of a connector.
///
/// # Errors
/// The rule for names, as a message.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let has_valid_length = (1..=NAME_BYTES_MAX).contains(&name.len());
    let has_valid_characters = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if has_valid_length && has_valid_characters && !has_reserved_suffix(name) {
        Ok(())
    } else {
        Err(
            "a name must have 1 to 64 letters, digits, - and _, and must not end in -parked or -offsets",
        )
    }
}

/// True if the stream of reports for this name would be another connector's stream of parked events or offsets.
pub fn has_reserved_suffix(name: &str) -> bool {
    name.ends_with("-parked") || name.ends_with("-offsets")
}

/// Returns the stream with a connector's reports.
pub fn reports(name: &str) -> String {
    format!("{}{name}", names::CONNECTOR)
}

/// Returns the stream with a connector's parked events. Their metadata has `origin` and `reason`.
pub fn parked(name: &str) -> String {
    format!("{}{name}-parked", names::CONNECTOR)
}

/// Returns the stream with a source's offsets.
pub fn offsets(name: &str) -> String {
    format!("{}{name}-offsets", names::CONNECTOR)
}
