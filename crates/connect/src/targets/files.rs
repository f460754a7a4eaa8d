//! Files and object storage: `date=2026-01-31/00000000000000245114.parquet`.
//!
//! A file is named after its first event, appears whole, and only if the name is free. Two workers that go on
//! behind the same file come to the same name, so one of them fails. The newest file is the checkpoint.

mod ndjson;
mod parquet;

use std::time::Duration;

use annals_client::connectors::ConnectorMark;
use async_trait::async_trait;
use bytes::Bytes;
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ListResult, ObjectStore, ObjectStoreExt as _, PutMode};
use tokio::task::block_in_place;

use super::SinkTarget;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::{FileFormat, FilesSettings};
use crate::fault::{ConnectorFault, Result, misconfigured, unreachable};
use crate::feed::BatchRule;
use crate::mapping::{self, Outbound};
use crate::progress::ConnectorProgress;

/// The file that says whose positions the names are.
const OWNER: &str = "_annals";
const NDJSON: &str = ".ndjson.zst";
const PARQUET: &str = ".parquet";
const CUT_MIB: u8 = 32;
const CUT_SECONDS: u32 = 600;

pub(super) struct FilesTarget<'a> {
    settings: &'a FilesSettings,
    store: Box<dyn ObjectStore>,
    prefix: Path,
}

pub(super) async fn connect(settings: &FilesSettings) -> Result<FilesTarget<'_>> {
    let (store, prefix): (Box<dyn ObjectStore>, _) = match settings.path.strip_prefix("s3://") {
        Some(path) => {
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            (Box::new(AmazonS3Builder::from_env().with_bucket_name(bucket).build().map_err(misconfigured)?), prefix)
        }
        None => (Box::new(LocalFileSystem::new().with_fsync(true)), settings.path.as_str()),
    };
    let target = FilesTarget { settings, store, prefix: Path::parse(prefix).map_err(misconfigured)? };
    target.list(&target.prefix).await?;
    Ok(target)
}

#[async_trait]
impl SinkTarget for FilesTarget<'_> {
    async fn take_over(&mut self, origin: &TargetCheckpoint, _: bool) -> Result<Option<ConnectorMark>> {
        let own = format!("connector {} of cluster {}", origin.connector, origin.cluster);
        if !self.create(OWNER, own.clone().into_bytes()).await? {
            let owner = self.get(&self.path(OWNER)?).await?;
            if owner != own {
                let owner = String::from_utf8_lossy(&owner);
                return Err(ConnectorFault::Misconfigured(format!(
                    "the files there are those of {owner}: take another path"
                )));
            }
        }
        let last = self.last().await?.map(|position| ConnectorMark { position, replayed: 0 });
        // Each generation leaves this before its first file.
        let begun = format!("{OWNER}-{}", origin.generation);
        if let Some(last) = last.filter(|last| *last > origin.mark) {
            return match self.store.head(&self.path(&begun)?).await {
                Err(Error::NotFound { .. }) => Err(ConnectorFault::Misconfigured(format!(
                    "older files reach position {}: remove them, take another path, or reset behind them",
                    last.position
                ))),
                other => other.map(|_| Some(last)).map_err(fault),
            };
        }
        self.create(&begun, Vec::new()).await?;
        Ok(last.map(|_| origin.mark))
    }

    async fn write(&mut self, events: &[Outbound], _: &TargetCheckpoint, _: &ConnectorProgress) -> Result<()> {
        let (bytes, end) = block_in_place(|| match self.settings.format {
            FileFormat::Ndjson => (ndjson::encode(events, self.settings).map_err(misconfigured), NDJSON),
            FileFormat::Parquet => (parquet::encode(events, self.settings).map_err(misconfigured), PARQUET),
        });
        let first = &events[0].event;
        let name = format!("date={:.10}/{:020}{end}", mapping::created(first), first.position);
        let is_new = self.create(&name, bytes?).await?;
        is_new.then_some(()).ok_or_else(|| ConnectorFault::Unreachable(format!("another worker has written {name}")))
    }

    fn batch_rule(&self) -> BatchRule {
        BatchRule {
            events: usize::MAX,
            bytes: usize::from(self.settings.cut_mib.map_or(CUT_MIB, Into::into)) << 20,
            age: Some(Duration::from_secs(self.settings.cut_seconds.unwrap_or(CUT_SECONDS).into())),
        }
    }
}

impl FilesTarget<'_> {
    /// Returns the last position in the newest file.
    async fn last(&self) -> Result<Option<u64>> {
        let mut days = self.list(&self.prefix).await?.common_prefixes;
        days.retain(|day| day.filename().is_some_and(|name| name.starts_with("date=")));
        days.sort();
        while let Some(day) = days.pop() {
            let files = self.list(&day).await?.objects.into_iter().map(|object| object.location);
            let Some(newest) = files.filter(is_ours).max() else { continue };
            let (bytes, is_parquet) = (self.get(&newest).await?, newest.as_ref().ends_with(PARQUET));
            let position = block_in_place(|| if is_parquet { parquet::last(bytes) } else { ndjson::last(&bytes) });
            let position = position.ok_or_else(|| ConnectorFault::Misconfigured(format!("{newest} is damaged")))?;
            return Ok(Some(position));
        }
        Ok(None)
    }

    fn path(&self, name: &str) -> Result<Path> {
        Path::parse(format!("{}/{name}", self.prefix)).map_err(misconfigured)
    }

    async fn list(&self, path: &Path) -> Result<ListResult> {
        self.store.list_with_delimiter(Some(path)).await.map_err(fault)
    }

    async fn get(&self, path: &Path) -> Result<Bytes> {
        self.store.get(path).await.map_err(fault)?.bytes().await.map_err(fault)
    }

    /// Returns false if the name is taken.
    async fn create(&self, name: &str, bytes: Vec<u8>) -> Result<bool> {
        match self.store.put_opts(&self.path(name)?, bytes.into(), PutMode::Create.into()).await {
            Err(Error::AlreadyExists { .. }) => Ok(false),
            other => other.map(|_| true).map_err(fault),
        }
    }
}

fn is_ours(file: &Path) -> bool {
    let parts = file.filename().and_then(|name| name.split_at_checked(20));
    parts.is_some_and(|(first, end)| first.parse::<u64>().is_ok() && [NDJSON, PARQUET].contains(&end))
}

fn fault(error: Error) -> ConnectorFault {
    if matches!(error, Error::Generic { .. }) { unreachable(error) } else { misconfigured(error) }
}
