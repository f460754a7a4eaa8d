//! Reclaims the events of system streams that their retention does not keep.
//!
//! The leader makes a pass every hour, and at the start of each scavenge. A pass appends no event and
//! stores no progress: the next one finds whatever it has left. Only a scavenge rewrites the files at once.
//! After an hourly pass, RocksDB's own compactions free the space.
//!
//! No operator has asked for the hourly pass, so it keeps what a restore to a recent point needs.

use std::time::Duration;

use annals_background::{Kind, StepSize, Task};
use annals_core::Housekeeping;
use annals_log::{Author, Component, Failure, blocking, broken};
use annals_raft::{LeaderTask, Route};
use annals_store::ExpirySearch;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::STEP_TIMEOUT;
use crate::context::{Context, Shared};

/// The time between two passes, and before the first one. A pass that crashes its node therefore
/// cannot keep the cluster down.
const INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The time for which an hourly pass keeps an expired event. If backups are at most this far apart, each
/// point that they can restore has the checkpoints, groups and accounts of its time.
const GRACE_SECONDS: u64 = 7 * 24 * 60 * 60;

/// The most that one step examines.
const STEP_SIZE: StepSize = StepSize {
    entries: 1_000,
    bytes: usize::MAX,
};

/// Makes the hourly passes whenever this node leads, unless its work is paused. Runs until the process stops.
pub async fn run(context: Shared) {
    if context.config.pause_work {
        return;
    }
    let task = LeaderTask {
        name: "expiry",
        stop: context.stopping.clone(),
        drained: None,
    };
    // It outlives a leadership, so that frequent elections do not postpone the pass for ever.
    let due = &Mutex::new(Instant::now() + INTERVAL);
    let context: &Context = &context;
    task.run(context.node.watch_status(), |leadership| async move {
        let passes = repeat(due, move || pass(context, Some(GRACE_SECONDS)));
        let result = leadership.stop.run_until_cancelled(passes).await;
        result.unwrap_or(Ok(()))
    })
    .await;
}

/// Starts a pass whenever one is due, until one fails.
async fn repeat<F>(due: &Mutex<Instant>, start_pass: impl Fn() -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    loop {
        let start = *due.lock();
        tokio::time::sleep_until(start).await;
        *due.lock() = Instant::now() + INTERVAL;
        start_pass().await?;
    }
}

/// Reclaims everything that has expired, or that did so before a grace period. This node must be the leader.
///
/// # Errors
/// The store cannot be read, or a command has failed.
pub(super) async fn pass(context: &Context, grace_seconds: Option<u64>) -> Result<(), Failure> {
    // A removal cannot be undone, so a jump of the clock must not make an event old.
    let log = &context.log;
    let store = log.store().clone();
    let now = blocking(move || store.certain_time()).await;
    let now = now.map_err(|error| broken(&error))?;
    let task = Task::new(log.background(), Kind::Scavenge, "");
    let mut search = ExpirySearch::new(now);
    if let Some(seconds) = grace_seconds {
        search = search.with_grace_period(seconds);
    }
    let mut events = 0;

    while !search.is_done() {
        // Find the next expired events.
        let permit = task.admit().await;
        let events_max = permit.size(STEP_SIZE).entries;
        let store = log.store().clone();
        let (advanced, found) = blocking(move || {
            let found = permit.run(|| search.step(&store, events_max));
            (search, found)
        })
        .await;
        search = advanced;
        let positions = found.map_err(|error| broken(&error))?;
        if positions.is_empty() {
            continue;
        }

        // Reclaim them on all nodes.
        events += positions.len();
        let author = Author::Component(Component::Scavenger);
        let command = Housekeeping::Expire { positions }.into();
        let deadline = std::time::Instant::now() + STEP_TIMEOUT;
        log.propose(author, command, Route::LeaderOnly, deadline)
            .await?;
    }

    if events > 0 {
        tracing::info!(events, "reclaimed expired events of system streams");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pass_starts_every_hour_although_no_leadership_lasts_that_long() {
        let due = Mutex::new(Instant::now() + INTERVAL);
        let passes = Cell::new(0);
        let count = || {
            passes.set(passes.get() + 1);
            std::future::ready(Ok(()))
        };
        let leadership = Duration::from_secs(25 * 60);
        for expected in [0, 0, 1, 1, 2] {
            let ended = tokio::time::timeout(leadership, repeat(&due, count)).await;
            assert!(ended.is_err(), "only a failure ends the passes");
            assert_eq!(passes.get(), expected);
        }
    }
}
