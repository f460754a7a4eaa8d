//! Removes erased content from the files of this node: from the Raft log, and from the state.

use std::time::{Duration, Instant};

use annals_background::{Kind, Task};
use annals_core::Position;
use annals_store::ScrubStep;

use crate::{Failure, Log};

/// The pause before a scrub checks again whether it can continue.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The interval at which a scrub logs what it is waiting for.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

impl Log {
    /// Scrubs the data directory of this node, which must have applied `through`. On success, no file
    /// contains:
    ///
    /// - the content of the events that the redactions at positions in `(after, through]` name;
    /// - a view, a failed partition, an index entry or a registry entry that was replaced or deleted up
    ///   to `through`;
    /// - a Raft entry up to the one that wrote `through`.
    ///
    /// It also finishes the pending compaction of the last scavenge.
    ///
    /// This is background work. It waits without a limit for backups, selects and catch-ups that still
    /// use old data. The future may be dropped at any time, and the call may be repeated.
    ///
    /// # Errors
    /// [`Failure::Behind`] if `through` is not applied, [`Failure::DiskFull`] if there is no space for a
    /// compaction, [`Failure::NotReady`], [`Failure::ShuttingDown`] or [`Failure::Broken`]. Content may
    /// then remain, so the caller must retry.
    pub async fn scrub(&self, after: Position, through: Position) -> Result<(), Failure> {
        let tail = self.store().tail();
        if tail < through {
            return Err(Failure::Behind {
                wanted: through,
                tail,
            });
        }
        let started = Instant::now();

        // All nodes see the request for a scrub at the same time.
        let _cluster_wide = self.background().announce_cluster_wide_work();

        // The log comes first, because that frees the space that the compactions need.
        let scrub = async {
            self.node.scrub_log().await.map_err(log_failure)?;
            self.scrub_state(after, through).await
        };
        let scrubbed = self.stopping().run_until_cancelled(scrub).await;
        scrubbed.unwrap_or(Err(Failure::ShuttingDown))?;
        tracing::info!(%after, %through, took = ?started.elapsed(), "removed erased content from this node's files");
        Ok(())
    }

    async fn scrub_state(&self, after: Position, through: Position) -> Result<(), Failure> {
        let task = Task::new(self.background(), Kind::Scavenge, "");
        let mut scrub = self.store().scrub(after, through);
        let mut reported_at = Instant::now();
        loop {
            // A compaction is charged for its own steps, and the rest of a step is short.
            drop(task.admit().await);
            let run_step = move |hook| {
                let step = scrub.step(Some(hook));
                (scrub, step)
            };
            let step;
            (scrub, step) = self.compact_paced(0, run_step).await?;
            match step.map_err(state_failure)? {
                ScrubStep::Continues => {}
                ScrubStep::Waits(obstacle) => {
                    if reported_at.elapsed() >= REPORT_INTERVAL {
                        reported_at = Instant::now();
                        tracing::info!(
                            ?obstacle,
                            "an erasure is waiting for old data to be released"
                        );
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                ScrubStep::Done => return Ok(()),
            }
        }
    }
}

fn log_failure(error: annals_raft::ScrubError) -> Failure {
    use annals_raft::ScrubError;
    match error {
        ScrubError::NotRunning => Failure::NotReady,
        ScrubError::ShuttingDown => Failure::ShuttingDown,
        ScrubError::Purge(_) | ScrubError::Io(_) => Failure::broken("scrubbing the log", &error),
    }
}

fn state_failure(error: annals_store::ScrubError) -> Failure {
    use annals_store::ScrubError;
    match error {
        ScrubError::NotApplied { through, tail } => Failure::Behind {
            wanted: through,
            tail,
        },
        ScrubError::DiskFull { free, .. } => {
            tracing::warn!(%error, "an erasure needs more free disk space");
            Failure::DiskFull { free }
        }
        ScrubError::Store(_) | ScrubError::Io { .. } | ScrubError::Incomplete { .. } => {
            Failure::broken("scrubbing the state", &error)
        }
    }
}
