//! The events of `$backups`, which record complete backups. No rule reads them.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The `kind` of a backup that is not an archive.
pub const FULL: &str = "full";

/// A complete backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Completed {
    /// [`FULL`] or [`crate::archive::KIND`].
    pub kind: String,
    /// Its id.
    pub backup: String,
    /// The last position that it contains.
    pub through: u64,
    /// The bytes of its files.
    pub bytes: u64,
    /// The time at which it began, in ticks.
    pub began: u64,
    /// The time at which it ended, in ticks.
    pub ended: u64,
    /// The directory or bucket that has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The end of the log when it first read from it. It may have the content of any event that was
    /// redacted after this position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<u64>,
    /// The time at which its declared retention ends, in ticks. From then on it counts as deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    /// Set if a restore has recorded it. It is then a backup of another cluster, and `started_at` is at most
    /// the restored position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited: Option<Inherited>,
}

/// What a restore knows about a backup of the old cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Inherited {
    /// True if it may have events that the restored log does not. [`Completed::through`] then is
    /// a position of another log, and says nothing about events of this one.
    pub has_other_events: bool,
    /// The erasures that the old cluster had finished after the restored position, and before the backup
    /// started. Positions cannot show that, because the new log reuses them. The list may be incomplete.
    pub after_erasures: Vec<Uuid>,
}

impl Completed {
    /// The type of the event.
    pub const TYPE: &str = "$backup-completed";
}
