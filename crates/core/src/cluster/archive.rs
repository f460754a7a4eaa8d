//! The events of `$archive`, in which the leader records the state of the archive. No rule reads their data.
//!
//! Every event has the whole [`Status`], so the last one says which archive is written and how far it follows
//! erasures. Only the leader needs the earlier ones, for the list of sealed files.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::StreamName;

/// The `kind` of an archive among backups.
pub const KIND: &str = "archive";

/// The start of the name of an archive's folder. The id of its cluster follows.
pub const FOLDER_PREFIX: &str = "archive-";

/// A leader starts to write the archive. The revision of this event is in the names of its files.
pub const OPENED: &str = "$archiveOpened";
/// A file has become a lasting part of the archive. It replaces an earlier one with the same range.
pub const SEALED: &str = "$archiveSealed";
/// Only the status has changed.
pub const UPDATED: &str = "$archiveUpdated";
/// The cluster no longer writes this archive, which counts as a backup from now on.
pub const CLOSED: &str = "$archiveClosed";

/// Returns the name `$archive`.
pub fn stream() -> StreamName {
    StreamName::new(annals_system_streams::names::ARCHIVE).expect("our own names are valid")
}

/// The data of each event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The archive, as of this event.
    pub status: Status,
    /// The file of a [`SEALED`] event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<SealedFile>,
}

/// The archive of one cluster in one location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The cluster that writes it. A restored or recovered cluster has an archive of its own.
    pub cluster: Uuid,
    /// The directory or bucket that has its folder.
    pub location: String,
    /// The end of the log before the first file was read from it. No file has content that was redacted earlier.
    pub since: u64,
    /// The position of a request for a scrub or of a confirmation, or 0. No current file has content that was removed before it.
    pub cleaned_through: u64,
    /// True once a file was written, since it was last closed.
    pub has_files: bool,
    /// True once a review has found the whole log in it, since it was last closed. Until then, an earlier archive
    /// may have the only copy of an evicted event.
    pub is_complete: bool,
    /// True if the bucket has ever shown that it keeps deleted files as old versions.
    pub keeps_versions: bool,
    /// The position up to which nodes may evict events, or 0. It precedes the event that has it, and never decreases
    /// in a cluster. Once it is set, the archive may have the only copy of an event.
    pub evictable_through: u64,
}

/// A file of records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedFile {
    /// Its name in the folder.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

impl Status {
    /// Returns the name of its folder, which is also its id among backups.
    pub fn folder(&self) -> String {
        format!("{FOLDER_PREFIX}{}", self.cluster)
    }

    /// True if both describe the same folder.
    pub fn is_same_archive(&self, other: &Status) -> bool {
        self.cluster == other.cluster && self.location == other.location
    }

    /// True if evicted events may still have to be copied here from an earlier archive.
    pub fn needs_earlier_archive(&self) -> bool {
        self.evictable_through > 0 && !self.is_complete
    }

    /// Returns a position before which no removed content is in a current file.
    pub fn clean_through(&self) -> u64 {
        self.since.max(self.cleaned_through)
    }
}
