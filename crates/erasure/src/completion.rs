//! Records when the report of an erasure has become done.
//!
//! A report can become done without an event, for example when the retention of a backup ends. So whichever node
//! builds such a report records that, and the leader regularly builds those that nobody reads. That sweep also
//! requests the scrub for a job that was halted before it could.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use annals_background::{Kind, Task};
use annals_core::erasure::{self, CopyState};
use annals_log::resumable::Halt;
use annals_log::{Failure, blocking};
use annals_raft::{LeaderTask, Leadership};
use annals_store::Store;
use uuid::Uuid;

use crate::confirmations::{self, Run};
use crate::journal::work_of;
use crate::{Erasures, Report, journal, scrub};

/// The time between two sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The longest time for which a read of a report waits for the record of its completion.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

impl Erasures {
    /// Records the completion of the reports that are done and have none, and sets their time. After a failure
    /// they have no time, and the next read or sweep tries again.
    pub(crate) async fn complete(&self, reports: &mut [Report]) {
        if let Err(error) = self.try_complete(reports).await {
            tracing::warn!(%error, "cannot record the completion of an erasure; retrying later");
        }
    }

    async fn try_complete(&self, reports: &mut [Report]) -> Result<(), Failure> {
        let mut runs = Vec::new();
        for report in reports.iter() {
            if lacks_completion(report) {
                runs.push(report.run);
            }
        }
        if runs.is_empty() {
            return Ok(());
        }
        let deadline = Instant::now() + RECORD_TIMEOUT;
        confirmations::record_completion(&self.log, runs, deadline).await?;

        // Another node may have been first, and then its record counts.
        let recorded = confirmations::current(self).await?;
        for report in reports {
            if lacks_completion(report) {
                tracing::info!(erasure = %report.request.id, "an erasure is complete");
                report.completed_at = recorded.completed_at(report.run, report.confirmed_at);
            }
        }
        Ok(())
    }
}

fn lacks_completion(report: &Report) -> bool {
    report.state == CopyState::Done && report.completed_at.is_none()
}

/// Sweeps whenever this node leads. Returns when the process stops.
pub(crate) async fn run(erasures: &Erasures) {
    let log = &erasures.log;
    let task = LeaderTask {
        name: "erasure completion",
        stop: log.stopping().clone(),
        drained: None,
    };
    let lead = |leadership: Leadership| async move {
        let result = leadership.stop.run_until_cancelled(sweep(erasures)).await;
        result.unwrap_or(Ok(()))
    };
    task.run(log.watch_status(), lead).await;
}

/// Examines the uncompleted erasures at each interval, and when work was halted. Returns only with a failure.
async fn sweep(erasures: &Erasures) -> Result<(), Failure> {
    let log = &erasures.log;
    let task = Task::new(log.background(), Kind::Scavenge, "");
    let mut halts = log.watch_halts();
    let mut listed = 0;
    let mut uncompleted = BTreeSet::new();
    loop {
        // A request and a retry both add a link to the list.
        halts.mark_unchanged();
        let store = log.store().clone();
        let (ids, length) = blocking(move || listed_from(&store, listed)).await?;
        listed = length;
        uncompleted.extend(ids);

        // One report that cannot be built must not block the others.
        for id in uncompleted.clone() {
            match examine(erasures, &task, id).await {
                Ok(true) => {
                    uncompleted.remove(&id);
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(erasure = %id, %error, "cannot examine an erasure; retrying later")
                }
            }
        }
        let _ = tokio::time::timeout(SWEEP_INTERVAL, halts.changed()).await;
    }
}

/// Records the completion of an erasure, or requests its scrub, if that is due. Returns true if it needs no further
/// sweep.
async fn examine(erasures: &Erasures, task: &Task, id: Uuid) -> Result<bool, Failure> {
    let log = &erasures.log;
    if log.halt_of(&work_of(id)) == Some(Halt::Paused) {
        return Ok(false);
    }

    // A halted job can resume without a new link, so only a finished one leaves the sweep.
    let permit = task.admit().await;
    let store = log.store().clone();
    let recorded = blocking(move || permit.run(|| journal::erasure(&store, id))).await?;
    let Some(recorded) = recorded else {
        return Ok(true);
    };
    let run = Run::of(&recorded, &log.status());
    if confirmations::current(erasures).await?.was_completed(run) {
        return Ok(recorded.progress.is_finished);
    }

    let permit = task.admit().await;
    let mut report = erasures.unabridged_report(id, permit).await?;
    if report.lacks_scrub {
        scrub::request(log, BTreeSet::new()).await?;
    }
    erasures
        .try_complete(std::slice::from_mut(&mut report))
        .await?;
    Ok(false)
}

/// Returns the erasures from a revision of `$erasures` on, and the length of that stream. Blocking.
fn listed_from(store: &Store, from: u64) -> Result<(Vec<Uuid>, u64), Failure> {
    let length = journal::length(store, &erasure::erasures_stream())?;
    let mut ids = Vec::new();
    for revision in from..length {
        ids.extend(journal::listed_at(store, revision)?);
    }
    Ok((ids, length))
}
