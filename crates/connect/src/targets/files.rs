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
use tokio::task::{block_in_place, spawn_blocking};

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
#[derive(PartialEq, Eq)]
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
    let target = FilesTarget {
        settings,
        access,
        store,
        prefix: Path::parse(prefix).map_err(misconfigured)?,
    };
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

        // Each generation writes a marker before its first file. Without it, the files are from an earlier generation.
        let last = self.last_position().await?.map(ConnectorMark::at);
        let marker = format!("{OWNER}-{}", initial.generation);
        if let Some(last) = last.filter(|last| *last > initial.mark) {
            if self.exists(&marker).await? {
                return Ok(Some(last));
            }
            return Err(ConnectorFault::Misconfigured(format!(
                "older files reach position {}: remove them, use a different path, or reset to a later position",
                last.position
            )));
        }
        self.create(&marker, Bytes::new()).await?;

        // An empty directory has no checkpoint: its files may have been moved away, so the report applies.
        Ok(last.map(|_| initial.mark))
    }

    async fn write(
        &mut self,
        events: &[Outbound],
        initial: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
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
                return Ok(());
            }

            // If the name was only blocked, try it with a suffix. If the file has rows, the checkpoint has moved.
            if self.end(&self.path(&name)?).await? != FileEnd::Empty {
                return Err(taken(&name));
            }
            blocked_names += 1;
        }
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

impl FilesTarget<'_> {
    /// Returns the last position in the latest file that has rows.
    async fn last_position(&self) -> Result<Option<u64>> {
        let mut days = self.list(&self.prefix).await?.common_prefixes;
        days.retain(is_day);
        days.sort();
        while let Some(day) = days.pop() {
            let files = self
                .list(&day)
                .await?
                .objects
                .into_iter()
                .map(|object| object.location);
            let mut files: Vec<_> = files
                .filter(|file| first_position(file).is_some())
                .collect();
            files.sort();
            while let Some(latest) = files.pop() {
                if let FileEnd::At(position) = self.end(&latest).await? {
                    return Ok(Some(position));
                }
            }
        }
        Ok(None)
    }

    /// Reads a file to find its last position.
    async fn end(&self, file: &Path) -> Result<FileEnd> {
        let (_, bytes) = self.get(file, FILE_BYTES_MAX).await?;
        let end = block_in_place(|| match format_of(file.as_ref()) {
            FileFormat::Ndjson => ndjson::end(&bytes),
            FileFormat::Parquet => parquet::end(bytes),
        });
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
        match self.store.head(&self.path(name)?).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. }) => Ok(false),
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
