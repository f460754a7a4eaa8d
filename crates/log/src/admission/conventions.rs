//! The checks that concern the naming conventions ([`annals_core::conventions`]).
//!
//! They reject each write that would seem to change the conventions, but would not. Whether the
//! conventions may still change is decided by `apply`.

use std::time::{Duration, Instant};

use annals_core::conventions::{self, MIN_CLUSTER_VERSION, STREAM};
use annals_core::{Event, Position, StreamName};

use super::wait::Wait;
use crate::failure::Failure;
use crate::handle::Log;

/// The maximum wait for the first event of a new cluster.
const FIRST_EVENT_WAIT_MAX: Duration = Duration::from_secs(2);
const VERSION_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Validates an event of `$conventions`.
pub(super) async fn check_document(
    log: &Log,
    event: &Event,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    conventions::parse(event.data())
        .map_err(|why| Failure::invalid("data", format!("{STREAM}: {why}")))?;

    // Conventions are set on a new cluster, which is ready shortly before its first event raises the version.
    let deadline = wait.limits.outcome;
    let wait_end = deadline.min(Instant::now() + FIRST_EVENT_WAIT_MAX);
    while log.store().tail() == Position::START && Instant::now() < wait_end {
        tokio::time::sleep(VERSION_POLL_INTERVAL).await;
    }

    // An event that is written at an earlier cluster version never takes effect.
    let is_supported = || log.store().registers().cluster_version() >= MIN_CLUSTER_VERSION;
    if !is_supported() {
        // This node may not have applied the change of the cluster version yet.
        log.node.read_barrier(deadline).await?;
    }
    if is_supported() {
        Ok(())
    } else {
        Err(Failure::ClusterVersionTooLow {
            what: "naming conventions",
            needed: MIN_CLUSTER_VERSION,
        })
    }
}

/// Rejects the deletion of `$conventions`, because its document would stay in force.
pub(super) fn check_deletion(stream: &StreamName) -> Result<(), Failure> {
    if stream.as_str() != STREAM {
        return Ok(());
    }
    let why = format!("{STREAM} cannot be deleted or expire. Use `annals conventions set`");
    Err(Failure::invalid("stream", why))
}
