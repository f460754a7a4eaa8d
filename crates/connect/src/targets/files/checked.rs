//! The record of the files that have no erased content, which is stored beside them.
//!
//! An operator can restore a file from before an erasure, or move one back that an erasure has not found. The record
//! has the version of each file, so a listing shows which ones must be read again. It also has their last positions, so
//! an erasure reads only the files that it concerns.
//!
//! # Invariant
//! A recorded version of a file has no content of the redactions before `erased_before`. That holds whichever worker
//! has written the record, so it needs no fence. An older record only causes more work.

use std::collections::{BTreeMap, BTreeSet};

use object_store::{ObjectMeta, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{FILE_BYTES_MAX, FileEnd, FilesTarget, fault, first_position};
use crate::fault::{ConnectorFault, Result};

/// The file that has the [`CheckedFiles`].
const RECORD: &str = "_annals-erased";

/// A file of events in a listing.
pub(crate) struct EventFile {
    /// The position in its name.
    pub(super) first: u64,
    pub(super) meta: ObjectMeta,
    /// `None` if this version was neither recorded nor read.
    pub(super) end: Option<FileEnd>,
}

/// What a worker knows about the record. It stays empty unless the connector rewrites files.
#[derive(Default)]
pub(super) struct CheckState {
    pub(super) files: CheckedFiles,
    /// The version of the stored record that this worker has read or written last.
    stored_version: Option<String>,
    /// True if a file was recorded since then.
    pub(super) is_changed: bool,
    /// The files are not compared with the record before this time.
    pub(super) next_listing: Option<Instant>,
}

/// The record. The default lists nothing, and so claims nothing.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CheckedFiles {
    /// A revision of `$redactions`.
    pub(super) erased_before: u64,
    /// By path.
    files: BTreeMap<String, CheckedFile>,
}

#[derive(Serialize, Deserialize)]
struct CheckedFile {
    version: String,
    end: FileEnd,
}

impl EventFile {
    /// True unless the file certainly has none of these positions.
    pub(super) fn may_have(&self, positions: &BTreeSet<u64>) -> bool {
        let Some(next) = positions.range(self.first..).next() else {
            return false;
        };
        match self.end {
            Some(FileEnd::At(last)) => *next <= last,
            Some(FileEnd::Empty) => false,
            None => true,
        }
    }
}

impl CheckedFiles {
    /// Returns the paths of two files whose positions overlap.
    pub(super) fn overlap(&self) -> Option<(String, String)> {
        // Paths sort by day and then by position.
        let mut previous: Option<(&String, u64)> = None;
        for (path, file) in &self.files {
            let FileEnd::At(last) = file.end else {
                continue;
            };
            let first = first_position(&path.as_str().into())?;
            if let Some((earlier, earlier_last)) = previous
                && first <= earlier_last
            {
                return Some((earlier.clone(), path.clone()));
            }
            previous = Some((path, last));
        }
        None
    }
}

impl CheckState {
    /// Records that a version of a file has no erased content.
    pub(super) fn add(&mut self, meta: &ObjectMeta, end: FileEnd) {
        let checked = CheckedFile {
            version: version(meta),
            end,
        };
        self.files.files.insert(meta.location.to_string(), checked);
        self.is_changed = true;
    }

    /// Sets the `end` of the recorded files in a listing, and forgets all other versions. No erasure reaches those, so
    /// they must be read if they return.
    pub(super) fn compare(&mut self, listing: &mut [EventFile]) {
        let mut recorded = std::mem::take(&mut self.files.files);
        for file in listing {
            if let Some((path, checked)) = recorded.remove_entry(file.meta.location.as_ref())
                && checked.version == version(&file.meta)
            {
                file.end = Some(checked.end);
                self.files.files.insert(path, checked);
            }
        }
    }
}

impl FilesTarget<'_> {
    /// Reads the record. If it is missing or damaged, all erasures are repeated.
    pub(super) async fn load_checked(&self) -> Result<()> {
        let path = self.path(RECORD)?;
        if self.find(&path).await?.is_none() {
            return Ok(());
        }
        let (meta, bytes) = self.get(&path, FILE_BYTES_MAX).await?;
        let mut check = self.check.lock();
        check.files = annals_json::from_slice(&bytes).unwrap_or_default();
        check.stored_version = Some(version(&meta));
        Ok(())
    }

    pub(super) async fn store_checked(&self) -> Result<()> {
        let path = self.path(RECORD)?;
        let json = serde_json::to_vec(&self.check.lock().files);
        let json = json.expect("strings and numbers can be serialized");
        self.store.put(&path, json.into()).await.map_err(fault)?;
        let stored = self.store.head(&path).await.map_err(fault)?;
        let mut check = self.check.lock();
        check.stored_version = Some(version(&stored));
        check.is_changed = false;
        Ok(())
    }

    /// Fails if the record was replaced or removed. The next attempt repeats the erasures that it lacks.
    pub(super) async fn confirm_checked(&self) -> Result<()> {
        let Some(expected) = self.check.lock().stored_version.clone() else {
            return Ok(());
        };
        let stored = self.find(&self.path(RECORD)?).await?;
        if stored.is_some_and(|stored| version(&stored) == expected) {
            return Ok(());
        }
        let reason = format!("{RECORD} has changed, for example in a restore");
        Err(ConnectorFault::Unreachable(reason))
    }
}

/// Returns a string that changes when a file is overwritten or replaced.
pub(super) fn version(meta: &ObjectMeta) -> String {
    match &meta.e_tag {
        // Some servers quote an ETag in a response's header, but not in a listing.
        Some(e_tag) => e_tag.trim_matches('"').to_owned(),
        None => format!("{}-{}", meta.last_modified.timestamp(), meta.size),
    }
}
