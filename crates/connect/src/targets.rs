//! The systems that a sink writes to. Each client library is used in only one module.

mod files;
mod http;
mod kafka;
mod nats;
mod postgres;
mod rabbitmq;

use std::sync::Arc;

use annals_client::connectors::ConnectorMark;
use async_trait::async_trait;

pub(crate) use self::files::{EventFile, FilesTarget};
pub(crate) use self::http::{HttpFailure, HttpTarget};
pub(crate) use self::postgres::JsonbFit;
use crate::access::ConnectorAccess;
use crate::batch::BatchLimits;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::TargetSettings;
use crate::fault::Result;
use crate::mapping::Outbound;
use crate::progress::ConnectorProgress;

/// A connection to a target. A sink calls `take_over` once, and then `write` for each batch. After any fault other
/// than a rejection, it drops the connection.
///
/// The parameter `initial` is the checkpoint at which the generation starts. It identifies the writer.
#[async_trait]
pub(crate) trait SinkTarget: Send + Sync {
    /// Looks for problems that would otherwise only appear on a write. It changes nothing. Returns warnings about the
    /// sample, which consists of recent events of the source.
    async fn check(&self, _sample: &[Outbound]) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Fences earlier owners, and returns the mark of the last event in the target. From now on a write fails if
    /// another worker has written since. Returns `None` if the target has no checkpoint.
    async fn take_over(
        &mut self,
        _initial: &TargetCheckpoint,
        _truncate: bool,
        _progress: &ConnectorProgress,
    ) -> Result<Option<ConnectorMark>> {
        Ok(None)
    }

    /// Writes at least one event, together with the checkpoint if the target stores one. Durable on return.
    async fn write(
        &mut self,
        events: &[Outbound],
        initial: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()>;

    /// Fails unless the target is as this worker has left it. A sink calls it regularly, so that it notices a
    /// restore of the target, which may have brought erased events back.
    async fn confirm_unchanged(&self) -> Result<()> {
        Ok(())
    }

    /// Returns [`TargetCheckpoint::erased_before`], if the target stores it.
    fn erased_before(&self) -> Option<u64> {
        None
    }

    /// Writes erasures, and atomically with them [`TargetCheckpoint::erased_before`] if the target stores it.
    /// Without any, it only does the latter.
    async fn erase(
        &mut self,
        erasures: &[Outbound],
        _erased_before: u64,
        initial: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        if erasures.is_empty() {
            return Ok(());
        }
        self.write(erasures, initial, progress).await
    }

    /// True if `write` stores the checkpoint atomically with the events. Otherwise delivery is at least once.
    fn stores_checkpoint(&self) -> bool {
        true
    }

    /// Returns the receiver if events are delivered one per request. `write` is then only used for replays.
    fn as_receiver(&self) -> Option<&HttpTarget<'_>> {
        None
    }

    /// Returns the files if `on_erase` rewrites them. `write` is then not used for erasures.
    fn as_files(&self) -> Option<&FilesTarget<'_>> {
        None
    }

    fn batch_limits(&self) -> BatchLimits {
        BatchLimits {
            events: 1_000,
            bytes: 4 * 1024 * 1024,
            age: None,
        }
    }
}

/// Connects, and runs the checks that need no write.
pub(crate) async fn connect<'a>(
    settings: &'a TargetSettings,
    access: &'a ConnectorAccess,
) -> Result<Box<dyn SinkTarget + 'a>> {
    // Several libraries use the process-wide crypto provider. An error means that one is already installed.
    let _ = Arc::unwrap_or_clone(crate::crypto::provider()).install_default();
    Ok(match settings {
        TargetSettings::Postgres(settings) => Box::new(postgres::connect(settings, access).await?),
        TargetSettings::Files(settings) => Box::new(files::connect(settings, access).await?),
        TargetSettings::Http(settings, _) => Box::new(http::connect(settings, access).await?),
        TargetSettings::Kafka(settings, shape) => {
            Box::new(kafka::connect(settings, shape, access).await?)
        }
        TargetSettings::Nats(settings, _) => Box::new(nats::connect(settings, access).await?),
        TargetSettings::Rabbitmq(settings, shape) => {
            Box::new(rabbitmq::connect(settings, shape, access).await?)
        }
    })
}

/// Returns the checkpoint that is reached by a write.
pub(crate) fn last_mark(events: &[Outbound]) -> ConnectorMark {
    events.last().expect("a write has at least one event").mark
}
