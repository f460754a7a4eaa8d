//! `on_erase = "rewrite"`: replaces each file that has an erased event by one in which that row has no content. The row
//! stays, because the last row is the checkpoint.
//!
//! # Invariants
//! - A rewrite only removes content, so it can be repeated after a crash.
//! - A worker that was replaced cannot undo it. The takeover has blocked the file that it has announced. Its own
//!   rewrite fails: in a bucket on the ETag, and in a directory as `staging` describes.
//! - One file is in memory at a time, in its old and its new form.
//! - A file is skipped only if the record (`checked`) shows that this version has none of the positions.
//!
//! # Limitation
//! A file that was moved out of the directory cannot be told from one that was deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStoreExt as _, PutMode, UpdateVersion};
use tokio::task::block_in_place;
use tokio::time::Instant;

use super::checked::{EventFile, version};
use super::{
    FILE_BYTES_MAX, FilesTarget, Ownership, end_of, fault, first_position, format_of, is_day,
    ndjson, on_disk, parquet, staging,
};
use crate::definition::FileFormat;
use crate::fault::{ConnectorFault, Result};

/// The columns that an erased row keeps, in their order in a Parquet file. All others become null.
pub(super) const KEPT_COLUMNS: [&str; 7] = [
    "position", "stream", "revision", "type", "id", "created", "json",
];

/// Each day takes one request to list, so the interval between two listings grows by this much for each.
const LISTING_INTERVAL_PER_DAY: Duration = Duration::from_secs(10);

/// A file after the erasure of some positions.
pub(super) enum ErasedFile {
    /// It has no content at these positions.
    Unchanged,
    /// These bytes must replace it.
    Changed(Vec<u8>),
}

/// The state of one pass over the files.
struct RewritePass<'a> {
    target: &'a FilesTarget<'a>,
    ownership: &'a dyn Ownership,
    positions: BTreeSet<u64>,
    /// A file of which the bucket may keep earlier versions.
    versioned: Option<Path>,
}

impl FilesTarget<'_> {
    /// Removes the content of the events at these positions from all files. That is durable on return.
    ///
    /// # Errors
    /// Fails whenever the content may remain, for example in a file that another program has written.
    pub(crate) async fn rewrite(
        &self,
        positions: BTreeSet<u64>,
        ownership: &dyn Ownership,
    ) -> Result<()> {
        if positions.is_empty() {
            return Ok(());
        }

        // Staged files may have content. Once they are gone, no other worker can change a day.
        let days = self.days().await?;
        if self.is_directory() {
            for day in &days {
                self.check_access(day)?;
                on_disk(day, staging::sweep).await?;
                ownership.keep_alive();
            }
        }

        let mut pass = RewritePass::new(self, positions, ownership);
        for mut file in self.event_files(&days, ownership).await? {
            if !file.may_have(&pass.positions) {
                continue;
            }

            // A file that was not recorded may still have the content of earlier erasures.
            let was_recorded = file.end.is_some();
            pass.rewrite_file(&mut file).await?;
            if was_recorded {
                self.record(&file);
            }
        }
        pass.finish()
    }

    /// Returns the files that may have content of earlier erasures, because they were added or replaced since. Returns
    /// none if the last listing is recent.
    ///
    /// # Errors
    /// `Misconfigured` if the directory has a file of another program.
    pub(crate) async fn unchecked_files(
        &self,
        ownership: &dyn Ownership,
    ) -> Result<Vec<EventFile>> {
        let started = Instant::now();
        let next_listing = self.check.lock().next_listing;
        if !self.settings.rewrites || next_listing.is_some_and(|next| started < next) {
            return Ok(Vec::new());
        }
        let days = self.days().await?;
        let mut files = self.event_files(&days, ownership).await?;
        files.retain(|file| file.end.is_none());

        // This is often enough for the files that this worker has written. Its successor reads the others.
        if self.check.lock().is_changed {
            self.store_checked().await?;
        }
        let day_count = u32::try_from(days.len()).unwrap_or(u32::MAX);
        self.check.lock().next_listing = Some(started + LISTING_INTERVAL_PER_DAY * day_count);
        Ok(files)
    }

    /// Like [`Self::rewrite`], but reads each of these files and no other.
    pub(crate) async fn rewrite_unchecked(
        &self,
        files: &mut [EventFile],
        positions: BTreeSet<u64>,
        ownership: &dyn Ownership,
    ) -> Result<()> {
        let mut pass = RewritePass::new(self, positions, ownership);
        for file in files {
            pass.rewrite_file(file).await?;
        }
        pass.finish()
    }

    /// Records that [`Self::rewrite_unchecked`] has removed all erased positions from these files.
    pub(crate) async fn record_checked(&self, files: &[EventFile]) -> Result<()> {
        for file in files {
            self.record(file);
        }
        self.store_checked().await
    }

    /// Returns two recorded files whose positions overlap, so that they probably have the same events.
    pub(crate) fn overlapping_files(&self) -> Option<(String, String)> {
        self.check.lock().files.overlap()
    }

    fn record(&self, file: &EventFile) {
        let end = file.end.expect("the file was read");
        self.check.lock().add(&file.meta, end);
    }

    /// Returns the directories of the days. Others may belong to other connectors, or to a table format.
    async fn days(&self) -> Result<Vec<Path>> {
        let root = self.list(&self.prefix).await?;
        for object in &root.objects {
            check_harmless(object)?;
        }
        let mut days = root.common_prefixes;
        days.retain(is_day);
        Ok(days)
    }

    /// Returns the files of all days. Those that the record has come with their `end`.
    async fn event_files(
        &self,
        days: &[Path],
        ownership: &dyn Ownership,
    ) -> Result<Vec<EventFile>> {
        let mut files = Vec::new();
        for day in days {
            let listing = self.list(day).await?;
            ownership.keep_alive();
            for directory in &listing.common_prefixes {
                check_hidden(directory)?;
            }
            for meta in listing.objects {
                match first_position(&meta.location) {
                    Some(first) => files.push(EventFile {
                        first,
                        meta,
                        end: None,
                    }),
                    None => check_harmless(&meta)?,
                }
            }
        }
        self.check.lock().compare(&mut files);
        Ok(files)
    }
}

impl<'a> RewritePass<'a> {
    fn new(
        target: &'a FilesTarget<'a>,
        positions: BTreeSet<u64>,
        ownership: &'a dyn Ownership,
    ) -> Self {
        RewritePass {
            target,
            ownership,
            positions,
            versioned: None,
        }
    }

    /// Rewrites a file if it has content at any of the positions. Afterwards, `file` has its current version and end.
    async fn rewrite_file(&mut self, file: &mut EventFile) -> Result<()> {
        let path = file.meta.location.clone();
        let (read, bytes) = self.target.get(&path, FILE_BYTES_MAX).await?;
        if version(&read) != version(&file.meta) {
            return Err(changed_during_rewrite(&path));
        }
        let erased = block_in_place(|| match format_of(path.as_ref()) {
            FileFormat::Ndjson => ndjson::erase(&bytes, file.first, &self.positions),
            FileFormat::Parquet => parquet::erase(bytes.clone(), file.first, &self.positions),
        });
        file.end = end_of(&path, bytes);
        self.ownership.keep_alive();

        // The error of the decoder is not reported, because it may quote the content.
        let (Some(erased), Some(_)) = (erased, file.end) else {
            return Err(ConnectorFault::Misconfigured(format!(
                "{path} is damaged, or another program has rewritten it: restore or remove it"
            )));
        };
        if file.may_have(&self.positions) {
            self.note_version(&path, read.version.as_deref());
        }
        if let ErasedFile::Changed(bytes) = erased {
            file.meta = self.replace(&read, bytes).await?;
        }
        Ok(())
    }

    /// Replaces a file atomically, unless another worker may have done so since it was read. Returns the new version.
    async fn replace(&mut self, read: &ObjectMeta, bytes: Vec<u8>) -> Result<ObjectMeta> {
        let target = self.target;
        let file = &read.location;
        let size = bytes.len() as u64;
        let mut written_tag = None;
        if target.is_directory() {
            let staged = target.stage(file, self.ownership).await?;
            on_disk(file, move |_| staged.replace(&bytes)).await?;
        } else {
            self.ownership.confirm().await?;
            let unchanged = PutMode::Update(UpdateVersion {
                e_tag: read.e_tag.clone(),
                version: None,
            });
            let written = target
                .store
                .put_opts(file, bytes.into(), unchanged.into())
                .await;
            match written {
                Ok(written) => {
                    self.note_version(file, written.version.as_deref());
                    written_tag = written.e_tag;
                }
                Err(Error::Precondition { .. }) => return Err(changed_during_rewrite(file)),
                Err(error) => return Err(fault(error)),
            }
        }
        self.ownership.keep_alive();
        tracing::info!(%file, "rewrote a file without its erased events");

        // The new version will count as clean, so it must be the one that was just written.
        let current = target.store.head(file).await.map_err(fault)?;
        if current.size != size
            || written_tag.is_some_and(|tag| tag.trim_matches('"') != version(&current))
        {
            return Err(changed_during_rewrite(file));
        }
        Ok(current)
    }

    /// Without versioning, S3 returns no version id, or the id `null`.
    fn note_version(&mut self, file: &Path, version: Option<&str>) {
        if version.is_some_and(|id| id != "null") {
            self.versioned = Some(file.clone());
        }
    }

    /// Fails if the content remains in earlier versions.
    fn finish(self) -> Result<()> {
        match self.versioned {
            None => Ok(()),
            Some(file) => Err(ConnectorFault::Misconfigured(format!(
                "the bucket keeps earlier versions of files such as {file}: \
                 remove `on_erase` from the definition, and delete those versions"
            ))),
        }
    }
}

fn changed_during_rewrite(file: &Path) -> ConnectorFault {
    ConnectorFault::Unreachable(format!("{file} has changed during its rewrite"))
}

/// Like [`check_hidden`], but accepts an empty object, such as the marker of a folder in a bucket.
fn check_harmless(object: &ObjectMeta) -> Result<()> {
    if object.size == 0 {
        return Ok(());
    }
    check_hidden(&object.location)
}

/// Fails for something that this connector has not written, such as the result of a compaction, unless query engines
/// ignore its name.
fn check_hidden(path: &Path) -> Result<()> {
    if path
        .filename()
        .is_some_and(|name| name.starts_with(['_', '.']))
    {
        return Ok(());
    }
    Err(ConnectorFault::Misconfigured(format!(
        "{path} was not written by this connector, and may have erased events: remove it"
    )))
}

#[cfg(test)]
mod tests;
