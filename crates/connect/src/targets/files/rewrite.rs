//! `on_erase = "rewrite"`: replaces each file that has an erased event by one in which that row has no content. The row
//! stays, because the last row is the checkpoint.
//!
//! # Invariants
//! - The files of all generations cover disjoint ranges of positions, and later days have later positions. So an event
//!   can only be in the last file with rows whose name does not exceed its position.
//! - A rewrite only removes content, so it can be repeated after a crash.
//! - A worker that was replaced cannot undo it. The takeover has blocked the file that it has announced. Its own
//!   rewrite fails: in a bucket on the ETag, and in a directory as `staging` describes.
//! - One file is in memory at a time, in its old and its new form.
//!
//! # Limitation
//! A file that was moved out of the directory cannot be told from one that was deleted.

use std::collections::BTreeSet;

use object_store::path::Path;
use object_store::{Error, ObjectMeta, PutMode, UpdateVersion};
use tokio::task::block_in_place;

use super::{
    FILE_BYTES_MAX, FilesTarget, Ownership, fault, first_position, format_of, is_day, ndjson,
    on_disk, parquet, staging,
};
use crate::definition::FileFormat;
use crate::fault::{ConnectorFault, Result};

/// The columns that an erased row keeps, in their order in a Parquet file. All others become null.
pub(super) const KEPT_COLUMNS: [&str; 7] = [
    "position", "stream", "revision", "type", "id", "created", "json",
];

/// A file after the erasure of some positions.
pub(super) enum ErasedFile {
    /// It has no rows, and only blocks its name.
    Empty,
    /// It has no content at these positions.
    Unchanged,
    /// These bytes must replace it.
    Changed(Vec<u8>),
}

/// The state of one pass over the files, from the latest to the earliest.
struct RewritePass<'a> {
    target: &'a FilesTarget<'a>,
    ownership: &'a dyn Ownership,
    /// The positions that may be in the files that the pass has not reached.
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
        let mut pass = RewritePass {
            target: self,
            ownership,
            positions,
            versioned: None,
        };

        // Other directories may belong to other connectors, or to a table format.
        let root = self.list(&self.prefix).await?;
        for object in &root.objects {
            check_harmless(object)?;
        }
        let mut days = root.common_prefixes;
        days.retain(is_day);
        days.sort();

        while !pass.positions.is_empty()
            && let Some(day) = days.pop()
        {
            pass.rewrite_day(&day).await?;
        }

        match pass.versioned {
            None => Ok(()),
            Some(file) => Err(ConnectorFault::Misconfigured(format!(
                "the bucket keeps earlier versions of files such as {file}: \
                 remove `on_erase` from the definition, and delete those versions"
            ))),
        }
    }
}

impl RewritePass<'_> {
    async fn rewrite_day(&mut self, day: &Path) -> Result<()> {
        let target = self.target;

        // Staged files may have content. Once they are gone, no other worker can change this day.
        if target.is_directory() {
            target.check_access(day)?;
            on_disk(day, staging::sweep).await?;
        }

        let listing = target.list(day).await?;
        self.ownership.keep_alive();
        for directory in &listing.common_prefixes {
            check_hidden(directory)?;
        }
        let mut files = Vec::new();
        for object in listing.objects {
            match first_position(&object.location) {
                Some(first) => files.push((first, object.location)),
                None => check_harmless(&object)?,
            }
        }
        files.sort();

        // Several files have the same position in their names if names were blocked.
        while let Some((first, file)) = files.pop() {
            if self.positions.last().is_none_or(|last| *last < first) {
                continue;
            }
            let mut has_rows = self.rewrite_file(&file, first).await?;
            while let Some((_, twin)) = files.pop_if(|(position, _)| *position == first) {
                has_rows |= self.rewrite_file(&twin, first).await?;
            }
            if has_rows {
                self.positions.retain(|position| *position < first);
            }
        }
        Ok(())
    }

    /// Rewrites a file if it has content at any of the positions. Returns true if it has rows.
    async fn rewrite_file(&mut self, file: &Path, first: u64) -> Result<bool> {
        let (meta, bytes) = self.target.get(file, FILE_BYTES_MAX).await?;
        let erased = block_in_place(|| match format_of(file.as_ref()) {
            FileFormat::Ndjson => ndjson::erase(&bytes, first, &self.positions),
            FileFormat::Parquet => parquet::erase(bytes.clone(), first, &self.positions),
        });
        drop(bytes);
        self.ownership.keep_alive();

        // The error of the decoder is not reported, because it may quote the content.
        let Some(erased) = erased else {
            return Err(ConnectorFault::Misconfigured(format!(
                "{file} is damaged, or another program has rewritten it: restore or remove it"
            )));
        };
        match erased {
            ErasedFile::Empty => return Ok(false),
            ErasedFile::Unchanged => {}
            ErasedFile::Changed(bytes) => self.replace(&meta, bytes).await?,
        }
        self.note_version(file, meta.version.as_deref());
        Ok(true)
    }

    /// Replaces a file atomically, unless another worker may have done so since it was read.
    async fn replace(&mut self, read: &ObjectMeta, bytes: Vec<u8>) -> Result<()> {
        let target = self.target;
        let file = &read.location;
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
                Ok(written) => self.note_version(file, written.version.as_deref()),
                Err(Error::Precondition { .. }) => {
                    return Err(ConnectorFault::Unreachable(format!(
                        "{file} has changed during its rewrite"
                    )));
                }
                Err(error) => return Err(fault(error)),
            }
        }
        self.ownership.keep_alive();
        tracing::info!(%file, "rewrote a file without its erased events");
        Ok(())
    }

    /// Without versioning, S3 returns no version id, or the id `null`.
    fn note_version(&mut self, file: &Path, version: Option<&str>) {
        if version.is_some_and(|id| id != "null") {
            self.versioned = Some(file.clone());
        }
    }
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
