//! Scrubbing: removing all applied entries from the files of the log, for an erasure.
//!
//! A purge is not enough. It leaves the bytes in the current segment, in files that wait to be recycled,
//! and after the end of a segment that was recycled. So a scrub *seals* the log: later entries go into a
//! new file, and all earlier files are deleted instead of recycled once they are purged. That includes
//! entries that were truncated.
//!
//! # Invariants
//! - The purge has the same bounds as any other ([`super::retention`]), except that nothing is kept for
//!   followers that are offline. They catch up from the state.
//! - A scrub stores no progress. After a crash it starts again, with another new file.

use std::io;
use std::time::Duration;

use openraft::ServerState;

use super::retention;
use crate::node::Node;
use crate::node::running::Running;
use crate::state::event_store::PurgedLog;

/// The pause between two checks of a purge.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A scrub that has waited for this many checks logs the reason: about every 30 seconds.
const POLLS_PER_REPORT: u64 = 600;

/// The log could not be scrubbed. It is intact, and the scrub may be started again.
#[derive(Debug, thiserror::Error)]
pub enum ScrubError {
    /// The node has not joined a cluster yet, or no longer participates.
    #[error("the node is not running")]
    NotRunning,
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// The consensus library did not renew the snapshot or accept the purge.
    #[error("cannot purge the log: {0}")]
    Purge(String),
    /// The log is closed, or its directory cannot be read.
    #[error("cannot access the files of the log")]
    Io(#[from] io::Error),
}

impl Node {
    /// Removes every entry that is applied now from this node's disk, and every snapshot that is older.
    ///
    /// It waits while a later entry in the same file is not committed, and while a follower is still
    /// being sent these entries or needs them after a catch-up. The future may be dropped at any time.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub async fn scrub_log(&self) -> Result<(), ScrubError> {
        let scrubbed = self.stopping().run_until_cancelled(scrub(self)).await;
        scrubbed.unwrap_or(Err(ScrubError::ShuttingDown))
    }
}

async fn scrub(node: &Node) -> Result<(), ScrubError> {
    // A new segment starts with a copy of the snapshot, which has the registry of projections. Renew it
    // first. The store's mark is used because the store shows an event before its entry counts as applied.
    let running = node.running().ok_or(ScrubError::NotRunning)?;
    if let Some(applied) = node.store().mark() {
        retention::flush(node.store()).await;
        retention::renew_snapshot(&running.raft, applied.index)
            .await
            .map_err(ScrubError::Purge)?;
    }

    let first_kept = node.log().seal().await?;
    let mut polls = 0;
    while !node.log().is_deleted_before(first_kept).await? {
        let running = node.running().ok_or(ScrubError::NotRunning)?;
        let last_sealed = node.log().last_entry_before(first_kept);
        if let Some(last_sealed) = last_sealed {
            purge_through(node, running, last_sealed).await?;
        }
        polls += 1;
        if polls % POLLS_PER_REPORT == 0 {
            tracing::info!(
                last_sealed,
                applied_entries = *running.applied.borrow(),
                needed_by_catch_up_after = node.transfers().limit(),
                "an erasure is waiting for the log to be purged"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Requests a purge that includes the entry `index`, unless that entry is still needed.
async fn purge_through(node: &Node, running: &Running, index: u64) -> Result<(), ScrubError> {
    let applied_entries = *running.applied.borrow();
    let transfer_limit = node.transfers().limit().unwrap_or(u64::MAX);
    if applied_entries <= index || transfer_limit < index || node.log().purged() > index {
        return Ok(());
    }

    // A leader postpones a purge while it sends those entries. If it is deposed meanwhile, the consensus
    // library resumes only when a later entry is to be purged.
    let upto = if running.metrics().state == ServerState::Leader {
        index
    } else {
        (applied_entries - 1).min(transfer_limit)
    };
    if retention::durable(&running.machine).await <= upto {
        retention::flush(node.store()).await;
    }
    retention::purge(&running.raft, upto)
        .await
        .map_err(ScrubError::Purge)
}
