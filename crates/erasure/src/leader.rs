//! The leader task that runs the job of every unfinished erasure.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annals_core::erasure;
use annals_log::{Failure, blocking};
use annals_raft::{LeaderTask, Leadership};
use annals_store::Store;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use uuid::Uuid;

use crate::{Erasures, job, journal};

/// The maximum number of jobs that run at once. A job that waits for a rebuild must not block the others.
const JOBS_MAX: usize = 8;

/// The first and the longest delay before a failed job starts again.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Runs jobs whenever this node leads. Returns when the process stops.
pub(crate) async fn run(erasures: &Arc<Erasures>) {
    let log = &erasures.log;
    let task = LeaderTask {
        name: "erasure",
        stop: log.stopping().clone(),
        // A drained node that still leads continues: there may be no other node.
        drained: None,
    };
    let lead = |leadership: Leadership| async move {
        let result = leadership.stop.run_until_cancelled(lead(erasures)).await;
        erasures.unfinished_jobs.store(0, Ordering::Relaxed);
        result.unwrap_or(Ok(()))
    };
    task.run(log.watch_status(), lead).await;
}

/// Starts the job of each erasure that is or becomes unfinished. Returns only with a failure.
async fn lead(erasures: &Arc<Erasures>) -> Result<(), Failure> {
    let store = erasures.log.store();
    let mut list_watch = store.watch_stream(&erasure::erasures_stream());
    let mut listed = 0;
    let mut waiting = VecDeque::new();
    let mut running_ids = HashSet::new();
    let mut running = FuturesUnordered::new();
    loop {
        // A request and a retry both add a link to the list.
        list_watch.look();
        let reader = store.clone();
        let (unfinished, length) = blocking(move || unfinished_from(&reader, listed)).await?;
        listed = length;
        for id in unfinished {
            if !waiting.contains(&id) {
                waiting.push_back(id);
            }
        }

        // An erasure that is retried while its job runs waits for that job.
        while running.len() < JOBS_MAX
            && let Some(index) = waiting.iter().position(|id| !running_ids.contains(id))
            && let Some(id) = waiting.remove(index)
        {
            running_ids.insert(id);
            running.push(finish(erasures, id));
        }
        let jobs = waiting.len() + running.len();
        erasures.unfinished_jobs.store(jobs, Ordering::Relaxed);

        tokio::select! {
            () = list_watch.changed() => {}
            Some(id) = running.next() => {
                running_ids.remove(&id);
            }
        }
    }
}

/// Returns the unfinished erasures from a revision of `$erasures` on, and the length of that stream.
fn unfinished_from(store: &Store, from: u64) -> Result<(Vec<Uuid>, u64), Failure> {
    let length = journal::length(store, &erasure::erasures_stream())?;
    let mut unfinished = Vec::new();
    for revision in from..length {
        if let Some(id) = journal::listed_at(store, revision)?
            && let Some(recorded) = journal::erasure(store, id)?
            && !recorded.progress.is_finished
        {
            unfinished.push(id);
        }
    }
    Ok((unfinished, length))
}

/// Runs a job until it succeeds, with exponential backoff. Returns the id.
async fn finish(erasures: &Arc<Erasures>, id: Uuid) -> Uuid {
    let mut delay = RETRY_DELAY_MIN;
    while let Err(error) = job::run(erasures, id).await {
        tracing::warn!(erasure = %id, %error, ?delay, "an erasure job was interrupted; retrying");
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(RETRY_DELAY_MAX);
    }
    id
}
