//! The progress of an erasure, as its job records it. No rule reads it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Actor, Started};

/// The data of each event of an erasure's stream after the first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// True if the job has nothing left to do. Nodes may still have to scrub their files.
    pub is_finished: bool,
    /// The party with whose current permissions projections are rebuilt. `None` if nobody has allowed that.
    pub rebuild: Option<Actor>,
    /// The party with whose current permissions emitted events are redacted. `None` if nobody has allowed that.
    pub emitted: Option<Actor>,
    /// The copies that the job has examined so far.
    pub copies: Vec<CopyStatus>,
    /// The positions of derived events that stay: the last one in each stream, and each event that names a
    /// partition. A report takes their names from them, and a retry redacts no later result. Set when the job has
    /// finished.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub staying: Vec<u64>,
    /// True if the row for all emitted events lists events that were kept, and neither counts others nor names a
    /// hold. Their streams are among those of `staying`. Set when the job has finished.
    #[serde(default)]
    pub lists_only_kept: bool,
    /// The position of the request in `$scrubs` that covers everything the job has removed.
    pub scrub: Option<u64>,
    /// A backup that started at this position or later has none of the content. `None` before the job has
    /// finished for the first time, and while the cluster keeps a copy that a backup would include. A retry
    /// that redacts nothing leaves it unchanged.
    pub clean_after: Option<u64>,
    /// The time of the original request, in [`crate::Timestamp`] ticks, if a restore has repeated the request
    /// in this log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub originally_requested: Option<u64>,
}

impl Progress {
    /// The type of the event.
    pub const TYPE: &str = "$erasureProgress";

    /// The maximum length of [`Progress::staying`]. A list of this length may be incomplete.
    pub const STAYING_MAX: usize = 1_000;

    /// Returns the progress of an erasure whose job has not started.
    pub fn initial(request: &Started) -> Progress {
        let mut progress = Progress::default();
        if request.rebuild {
            progress.rebuild = Some(request.actor.clone());
        }
        if request.emitted {
            progress.emitted = Some(request.actor.clone());
        }
        progress
    }

    /// Returns the progress with which a retry starts.
    ///
    /// What was allowed before stays allowed. It gets an administrator's permissions only if the administrator
    /// allows it again, and it never keeps another party's in the retry of an ordinary account.
    pub fn retried(&self, by: &Actor, rebuild: bool, emitted: bool) -> Progress {
        let is_ordinary = by.share().is_some();
        let actor_of = |is_allowed: bool, earlier: Option<&Actor>| {
            if is_allowed || (is_ordinary && earlier.is_some()) {
                Some(by.clone())
            } else {
                earlier.cloned()
            }
        };
        Progress {
            rebuild: actor_of(rebuild, self.rebuild.as_ref()),
            emitted: actor_of(emitted, self.emitted.as_ref()),
            // A derived event that has stayed may be gone by now, but the name of its stream is still kept.
            staying: self.staying.clone(),
            clean_after: self.clean_after,
            originally_requested: self.originally_requested,
            ..Progress::default()
        }
    }

    /// Returns the data of the event.
    pub fn to_json(&self) -> Bytes {
        super::to_json(self)
    }
}

/// The state of one copy of the erased content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStatus {
    /// The kind of copy.
    pub kind: CopyKind,
    /// The projection, node, connector or backup that has the copy. Empty if the entry covers all
    /// copies of its kind.
    pub name: String,
    /// Whether the copy is gone.
    pub state: CopyState,
    /// What was done, what is awaited, or what an operator has to do. It never quotes content, and the job records
    /// no name of a derived stream in it. That of a manual row must change only if the finding does, because a
    /// confirmation depends on it.
    pub detail: String,
    /// The name by which the row is confirmed. It is unique in a report.
    pub key: String,
    /// The reports in which a confirmation closes the row.
    pub scope: CopyScope,
}

impl CopyStatus {
    /// Creates a row that belongs to one erasure. Its key is `KIND`, or `KIND:NAME`.
    pub fn new(
        kind: CopyKind,
        name: impl Into<String>,
        state: CopyState,
        detail: impl Into<String>,
    ) -> CopyStatus {
        let name: String = name.into();
        let mut key = kind.as_str().to_owned();
        if !name.is_empty() {
            key = format!("{key}:{name}");
        }
        CopyStatus {
            kind,
            name,
            state,
            detail: detail.into(),
            key,
            scope: CopyScope::Erasure,
        }
    }

    /// Changes the key to `KIND:SUFFIX`, for a row whose name is empty or too long to type.
    pub fn keyed(self, suffix: &str) -> CopyStatus {
        let key = format!("{}:{suffix}", self.kind.as_str());
        CopyStatus { key, ..self }
    }

    /// Changes the scope.
    pub fn scoped(self, scope: CopyScope) -> CopyStatus {
        CopyStatus { scope, ..self }
    }
}

/// The reports in which a confirmation closes a row.
///
/// A row that several reports share has an identity. That must be the same in all of them, also after a restore,
/// and unique within its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyScope {
    /// One report, while the row has the detail that it had when it was confirmed.
    Erasure,
    /// All reports, including later ones, because the copy was deleted: a backup or a former node.
    Deleted(String),
    /// The reports whose redactions all precede the confirmation: the external system of a connector. It may
    /// outlive the connector, so a later erasure needs another confirmation.
    Cleaned(String),
}

impl CopyScope {
    /// True if a confirmation affects the reports of other erasures too.
    pub fn is_shared(&self) -> bool {
        match self {
            CopyScope::Erasure => false,
            CopyScope::Deleted(_) | CopyScope::Cleaned(_) => true,
        }
    }
}

/// The kinds of copies that a node reports on, in the order of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyKind {
    /// The events that the request names.
    Events,
    /// Snapshots of their streams.
    Snapshots,
    /// Timers of their streams, and the events that redacted timers have fired.
    Timers,
    /// The states of a projection, with their indexes and failed partitions.
    ProjectionStates,
    /// The result streams of projections.
    ResultStreams,
    /// Events that projections have emitted.
    EmittedEvents,
    /// Parked (dead-lettered) events of consumer groups, projections and connectors.
    ParkedEvents,
    /// The files of one node: its RocksDB files and its Raft log.
    NodeFiles,
    /// The archive that the cluster writes.
    Archive,
    /// A backup, or an archive that is no longer written.
    Backup,
    /// An external system that a connector has written to, or read from.
    Connector,
}

impl CopyKind {
    /// Returns the name that is used in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            CopyKind::Events => "events",
            CopyKind::Snapshots => "snapshots",
            CopyKind::Timers => "timers",
            CopyKind::ProjectionStates => "projection-states",
            CopyKind::ResultStreams => "result-streams",
            CopyKind::EmittedEvents => "emitted-events",
            CopyKind::ParkedEvents => "parked-events",
            CopyKind::NodeFiles => "node-files",
            CopyKind::Archive => "archive",
            CopyKind::Backup => "backup",
            CopyKind::Connector => "connector",
        }
    }
}

/// Whether a copy is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyState {
    /// The content was removed from it, or never reached it.
    Done,
    /// The cluster will remove the content without further action.
    Pending,
    /// The copy may have the content, and the cluster cannot remove it.
    Manual,
}
