//! Files and object storage: `date=2026-01-31/00000000000000245114.parquet`.
//!
//! A file is named after its first event. It is created atomically, and only if the name is free. The latest file is
//! the checkpoint.
//!
//! A worker announces the name of each file in its report before it writes it. A worker that was replaced cannot
//! report, so it can write at most the one file that its successor finds announced. Usually the successor's first
//! file has the same name, and one of the two writes fails. If it has another name, because the definition has changed
//! or the first event was scavenged, the successor first blocks the announced name with a file that has no rows.
//!
//! Only an erasure changes a file afterwards (`rewrite`).
//!
//! If the files end before the last one that was written, the connector stops. A restore of a directory is not atomic,
//! so anything that the worker wrote meanwhile could be overwritten, or duplicate a file that is still to come.

mod checked;
mod ndjson;
mod parquet;
mod rewrite;
mod staging;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use annals_client::connectors::{AnnouncedFile, ConnectorMark};
use async_trait::async_trait;
use bytes::Bytes;
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ListResult, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::{block_in_place, spawn_blocking};

pub(crate) use self::checked::EventFile;
use self::checked::{CheckState, version};
use self::staging::StagedFile;
use super::SinkTarget;
use crate::access::ConnectorAccess;
use crate::batch::BatchLimits;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::{FileFormat, FilesSettings};
use crate::fault::{ConnectorFault, Result, misconfigured, unreachable};
use crate::mapping::{self, Outbound};
use crate::progress::ConnectorProgress;
use crate::state::Transition;

/// The file that records which connector and cluster own the directory.
const OWNER: &str = "_annals";
const NDJSON: &str = ".ndjson.zst";
const PARQUET: &str = ".parquet";
/// Size limits for the files that are read back, because other programs can write to the directory too. A batch has
/// at most 255 MiB plus one event.
const OWNER_BYTES_MAX: u64 = 1_024;
const FILE_BYTES_MAX: u64 = 1 << 30;
const DEFAULT_CUT_MIB: u8 = 32;
const DEFAULT_CUT_SECONDS: u32 = 600;

pub(crate) struct FilesTarget<'a> {
    settings: &'a FilesSettings,
    access: &'a ConnectorAccess,
    store: Box<dyn ObjectStore>,
    prefix: Path,
    /// The latest file with rows that this worker has found or written.
    latest: Mutex<Option<LatestFile>>,
    check: Mutex<CheckState>,
}

/// The file that is the checkpoint.
#[derive(Clone)]
struct LatestFile {
    meta: ObjectMeta,
    /// The position of its last event.
    last: u64,
}

/// The claim of a worker on its connector.
#[async_trait]
pub(crate) trait Ownership: Sync {
    /// Fails if another worker has claimed the connector.
    async fn confirm(&self) -> Result<()>;

    /// Reports that a long operation has made progress.
    fn keep_alive(&self);
}

#[async_trait]
impl Ownership for ConnectorProgress {
    async fn confirm(&self) -> Result<()> {
        self.confirm_ownership().await
    }

    fn keep_alive(&self) {
        self.watchdog.restart();
    }
}

/// How far a file reaches.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum FileEnd {
    /// The position of its last event.
    At(u64),
    /// It has no rows, and only blocks its name.
    Empty,
}

pub(super) async fn connect<'a>(
    settings: &'a FilesSettings,
    access: &'a ConnectorAccess,
) -> Result<FilesTarget<'a>> {
    let (store, prefix): (Box<dyn ObjectStore>, _) = match settings.bucket_and_prefix() {
        Some((bucket, prefix)) => {
            access.check_bucket(bucket)?;
            let store = AmazonS3Builder::from_env().with_bucket_name(bucket).build();
            (Box::new(store.map_err(misconfigured)?), prefix)
        }
        None => {
            access.check_target_path(settings.path.as_ref())?;
            let store = LocalFileSystem::new().with_fsync(true);
            (Box::new(store), settings.path.as_str())
        }
    };
    let prefix = Path::parse(prefix).map_err(misconfigured)?;
    let target = FilesTarget::new(settings, access, store, prefix);

    // Check the credentials and the bucket.
    target.list(&target.prefix).await?;
    Ok(target)
}

#[async_trait]
impl SinkTarget for FilesTarget<'_> {
    async fn take_over(
        &mut self,
        initial: &TargetCheckpoint,
        _: bool,
        progress: &ConnectorProgress,
    ) -> Result<Option<ConnectorMark>> {
        // Claim the directory, or check that it belongs to this connector.
        let this_owner = format!(
            "connector {} of cluster {}",
            initial.connector, initial.cluster
        );
        if !self.create(OWNER, this_owner.clone().into()).await? {
            let (_, owner) = self.get(&self.path(OWNER)?, OWNER_BYTES_MAX).await?;
            if owner != this_owner {
                let owner = String::from_utf8_lossy(&owner);
                return Err(ConnectorFault::Misconfigured(format!(
                    "the files at this path belong to {owner}: use a different path"
                )));
            }
        }

        // Settle the announced file before looking for the latest one. After a reset it must no longer appear. Nor may
        // it appear after a rewrite, because it can have erased events.
        if let Some(announced) = self.announced(progress) {
            if announced.generation != initial.generation || self.settings.rewrites {
                self.block(&announced.name).await?;
            }
            if self.exists(&announced.name).await? {
                progress.apply(Transition::FileSettled);
            }
        }

        if self.settings.rewrites {
            self.load_checked().await?;
        }

        // Each generation writes a marker before its first file. Without it, the files are from an earlier generation.
        let latest = self.latest_file().await?;
        let marker = format!("{OWNER}-{}", initial.generation);
        let latest = latest.filter(|latest| latest.last > initial.mark.position);
        if let Some(latest) = &latest
            && !self.exists(&marker).await?
        {
            return Err(ConnectorFault::Misconfigured(format!(
                "older files reach position {}: remove them, use a different path, or reset to a later position",
                latest.last
            )));
        }
        self.create(&marker, Bytes::new()).await?;

        let last = latest.as_ref().map(|latest| latest.last);
        *self.latest.get_mut() = latest;
        resume_mark(last, initial, progress).await.map(Some)
    }

    async fn write(
        &mut self,
        events: &[Outbound],
        initial: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        self.confirm_latest().await?;
        let bytes = self.encode(events, self.settings.format)?;
        let taken =
            |name: &str| ConnectorFault::Unreachable(format!("another worker has written {name}"));
        let mut blocked_names = 0;
        loop {
            let name = self.file_name(&events[0], blocked_names);

            // Only one announced file may be outstanding.
            if let Some(earlier) = self.announced(progress)
                && earlier.name != name
                && !self.block(&earlier.name).await?
            {
                return Err(taken(&earlier.name));
            }

            // Announce the name durably. That fails if this worker was replaced.
            let directory = self.settings.path.clone();
            progress.apply(Transition::FileAnnounced(AnnouncedFile {
                directory,
                name: name.clone(),
                generation: initial.generation,
            }));
            progress.store().await?;

            // Whatever the result, the name is in use now, and no worker can write under it any more.
            let is_written = self
                .create_with_rows(&name, bytes.clone(), progress)
                .await?;
            progress.apply(Transition::FileSettled);
            if is_written {
                let last = super::last_mark(events).position;
                return self.note_written(&name, last).await;
            }

            // If the name was only blocked, try it with a suffix. If the file has rows, the checkpoint has moved.
            if self.end(&self.path(&name)?).await? != FileEnd::Empty {
                return Err(taken(&name));
            }
            blocked_names += 1;
        }
    }

    async fn confirm_unchanged(&self) -> Result<()> {
        self.confirm_latest().await?;
        self.confirm_checked().await
    }

    fn erased_before(&self) -> Option<u64> {
        let erased_before = self.check.lock().files.erased_before;
        self.settings.rewrites.then_some(erased_before)
    }

    async fn erase(
        &mut self,
        erasures: &[Outbound],
        erased_before: u64,
        _: &TargetCheckpoint,
        _: &ConnectorProgress,
    ) -> Result<()> {
        assert!(erasures.is_empty(), "files are rewritten instead");
        self.check.get_mut().files.erased_before = erased_before;
        self.store_checked().await
    }

    fn as_files(&self) -> Option<&FilesTarget<'_>> {
        Some(self)
    }

    fn batch_limits(&self) -> BatchLimits {
        let mib = self.settings.cut_mib.map_or(DEFAULT_CUT_MIB, Into::into);
        let seconds = self.settings.cut_seconds.unwrap_or(DEFAULT_CUT_SECONDS);
        BatchLimits {
            events: usize::MAX,
            bytes: usize::from(mib) << 20,
            age: Some(Duration::from_secs(seconds.into())),
        }
    }
}

impl<'a> FilesTarget<'a> {
    fn new(
        settings: &'a FilesSettings,
        access: &'a ConnectorAccess,
        store: Box<dyn ObjectStore>,
        prefix: Path,
    ) -> Self {
        FilesTarget {
            settings,
            access,
            store,
            prefix,
            latest: Mutex::default(),
            check: Mutex::default(),
        }
    }

    /// Remembers the file that this worker has just written.
    async fn note_written(&mut self, name: &str, last: u64) -> Result<()> {
        let meta = self.store.head(&self.path(name)?).await.map_err(fault)?;
        if self.settings.rewrites {
            self.check.get_mut().add(&meta, FileEnd::At(last));
        }
        *self.latest.get_mut() = Some(LatestFile { meta, last });
        Ok(())
    }

    /// Fails if the latest file is gone or has other events, because the next one could leave a gap.
    async fn confirm_latest(&self) -> Result<()> {
        let Some(LatestFile { meta, last }) = self.latest.lock().clone() else {
            return Ok(());
        };
        let path = &meta.location;
        if let Some(current) = self.find(path).await? {
            // An erasure changes the version too.
            if version(&current) == version(&meta) || self.end(path).await? == FileEnd::At(last) {
                *self.latest.lock() = Some(LatestFile {
                    meta: current,
                    last,
                });
                return Ok(());
            }
        }
        let reason = format!("{path} was removed or replaced");
        Err(ConnectorFault::Unreachable(reason))
    }

    /// Returns the latest file that has rows.
    async fn latest_file(&self) -> Result<Option<LatestFile>> {
        let mut days = self.list(&self.prefix).await?.common_prefixes;
        days.retain(is_day);
        days.sort();
        while let Some(day) = days.pop() {
            let mut files = self.list(&day).await?.objects;
            files.retain(|file| first_position(&file.location).is_some());
            files.sort_by(|left, right| left.location.cmp(&right.location));
            while let Some(meta) = files.pop() {
                if let FileEnd::At(last) = self.end(&meta.location).await? {
                    return Ok(Some(LatestFile { meta, last }));
                }
            }
        }
        Ok(None)
    }

    /// Reads a file to find its last position.
    async fn end(&self, file: &Path) -> Result<FileEnd> {
        let (_, bytes) = self.get(file, FILE_BYTES_MAX).await?;
        let end = end_of(file, bytes);
        end.ok_or_else(|| ConnectorFault::Misconfigured(format!("{file} is damaged")))
    }

    /// Returns the file that some worker may still write into this directory.
    fn announced(&self, progress: &ConnectorProgress) -> Option<AnnouncedFile> {
        let announced = progress.snapshot().file;
        announced.filter(|file| file.directory == self.settings.path)
    }

    /// Writes a file without rows under a name. Returns false if the name is taken.
    async fn block(&self, name: &str) -> Result<bool> {
        let empty = self.encode(&[], format_of(name))?;
        self.create(name, empty).await
    }

    fn encode(&self, events: &[Outbound], format: FileFormat) -> Result<Bytes> {
        let bytes = block_in_place(|| match format {
            FileFormat::Ndjson => ndjson::encode(events, self.settings).map_err(misconfigured),
            FileFormat::Parquet => parquet::encode(events, self.settings).map_err(misconfigured),
        });
        Ok(bytes?.into())
    }

    /// Returns the name of the file that starts with an event. `blocked_names` counts the names already tried.
    fn file_name(&self, first: &Outbound, blocked_names: u32) -> String {
        let suffix = if blocked_names == 0 {
            String::new()
        } else {
            format!("-{blocked_names}")
        };
        let extension = match self.settings.format {
            FileFormat::Ndjson => NDJSON,
            FileFormat::Parquet => PARQUET,
        };
        format!(
            "date={:.10}/{:020}{suffix}{extension}",
            mapping::created(&first.event),
            first.event.position
        )
    }

    async fn exists(&self, name: &str) -> Result<bool> {
        Ok(self.find(&self.path(name)?).await?.is_some())
    }

    async fn find(&self, path: &Path) -> Result<Option<ObjectMeta>> {
        match self.store.head(path).await {
            Ok(meta) => Ok(Some(meta)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(fault(error)),
        }
    }

    fn path(&self, name: &str) -> Result<Path> {
        let path = Path::parse(format!("{}/{name}", self.prefix)).map_err(misconfigured)?;
        self.check_access(&path)?;
        Ok(path)
    }

    /// Checks a path before each use, because a symbolic link in the target's directory could lead anywhere.
    fn check_access(&self, path: &Path) -> Result<()> {
        if !self.is_directory() {
            return Ok(());
        }
        self.access.check_target_path(&local_path(path))
    }

    fn is_directory(&self) -> bool {
        self.settings.bucket_and_prefix().is_none()
    }

    async fn list(&self, path: &Path) -> Result<ListResult> {
        self.check_access(path)?;
        self.store
            .list_with_delimiter(Some(path))
            .await
            .map_err(fault)
    }

    async fn get(&self, path: &Path, bytes_max: u64) -> Result<(ObjectMeta, Bytes)> {
        self.check_access(path)?;
        let file = self.store.get(path).await.map_err(fault)?;
        if file.meta.size > bytes_max {
            return Err(ConnectorFault::Misconfigured(format!(
                "{path} is too large to have been written by this connector"
            )));
        }
        let meta = file.meta.clone();
        Ok((meta, file.bytes().await.map_err(fault)?))
    }

    /// Like [`Self::create`], for a file with content. A worker that was replaced must not even leave that in a
    /// temporary file.
    async fn create_with_rows(
        &self,
        name: &str,
        bytes: Bytes,
        ownership: &dyn Ownership,
    ) -> Result<bool> {
        if !self.is_directory() {
            return self.create(name, bytes).await;
        }
        let path = self.path(name)?;
        let staged = self.stage(&path, ownership).await?;
        on_disk(&path, move |_| staged.create(&bytes)).await
    }

    /// Returns a temporary file for a path in a directory. The order of the two steps is the fence: see `staging`.
    async fn stage(&self, path: &Path, ownership: &dyn Ownership) -> Result<StagedFile> {
        let staged = on_disk(path, StagedFile::new).await?;
        ownership.confirm().await?;
        Ok(staged)
    }

    /// Creates a file atomically. Returns false if the name is taken.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let path = self.path(name)?;
        match self
            .store
            .put_opts(&path, bytes.into(), PutMode::Create.into())
            .await
        {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(fault(error)),
        }
    }
}

/// Returns the mark after which to write, given the last position in this generation's files.
///
/// # Errors
/// `Stop` if files that were written are missing. The checkpoint is then at the end of the remaining ones.
async fn resume_mark(
    last: Option<u64>,
    initial: &TargetCheckpoint,
    progress: &ConnectorProgress,
) -> Result<ConnectorMark> {
    let report = progress.snapshot();
    let written = report.written.position;

    // An empty new path continues where the former one has ended.
    let start = match (report.target_start, last) {
        (Some(start), _) => start,
        (None, Some(_)) => initial.mark.position,
        (None, None) => written,
    };
    if report.target_start.is_none() {
        progress.apply(Transition::TargetStartsAfter(start));
        progress.store().await?;
    }

    // A report follows the files that it covers, so some must have been lost if it reaches further.
    let end = last.unwrap_or(start).max(start);
    if end >= written {
        return Ok(ConnectorMark::at(end));
    }
    progress.apply(Transition::TargetAt(ConnectorMark::at(end)));
    Err(ConnectorFault::Stop(format!(
        "the files with the events after position {end} are missing. If you are restoring them, finish that. \
         Then resume the connector to write what is still missing, or reset it to {} to skip that",
        written + 1
    )))
}

/// Runs a blocking operation on a path in a directory.
async fn on_disk<T: Send + 'static>(
    path: &Path,
    operation: impl FnOnce(&std::path::Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let local = local_path(path);
    let result = spawn_blocking(move || operation(&local)).await;
    result
        .map_err(unreachable)?
        .map_err(|error| ConnectorFault::Unreachable(format!("cannot write /{path}: {error}")))
}

/// Returns how far a file reaches, or `None` if it is damaged.
fn end_of(file: &Path, bytes: Bytes) -> Option<FileEnd> {
    block_in_place(|| match format_of(file.as_ref()) {
        FileFormat::Ndjson => ndjson::end(&bytes),
        FileFormat::Parquet => parquet::end(bytes),
    })
}

fn local_path(path: &Path) -> PathBuf {
    PathBuf::from(format!("/{path}"))
}

fn is_day(directory: &Path) -> bool {
    directory
        .filename()
        .is_some_and(|name| name.starts_with("date="))
}

/// Returns the position in a name, if it has the form that [`FilesTarget::file_name`] produces.
fn first_position(file: &Path) -> Option<u64> {
    let (position, rest) = file.filename()?.split_at_checked(20)?;
    let extension =
        rest.trim_start_matches(|letter: char| letter == '-' || letter.is_ascii_digit());
    if ![NDJSON, PARQUET].contains(&extension) {
        return None;
    }
    position.parse().ok()
}

fn format_of(name: &str) -> FileFormat {
    if name.ends_with(PARQUET) {
        FileFormat::Parquet
    } else {
        FileFormat::Ndjson
    }
}

fn fault(error: Error) -> ConnectorFault {
    if matches!(error, Error::Generic { .. }) {
        unreachable(error)
    } else {
        misconfigured(error)
    }
}
