//! The leader task that runs the job of every unfinished erasure.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use annals_core::erasure;
use annals_log::resumable::Halt;
use annals_log::{Failure, blocking};
use annals_raft::{LeaderTask, Leadership};
use annals_store::Store;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::journal::work_of;
use crate::{Erasures, job, journal};

/// The maximum number of jobs that run at once. A job that waits for a rebuild must not block the others.
const JOBS_MAX: usize = 8;

/// The parts of those for one account that is no administrator, and for all such accounts together.
const ACCOUNT_JOBS_MAX: usize = 2;
const ALL_ACCOUNTS_JOBS_MAX: usize = 6;

/// An unfinished erasure.
#[derive(Clone, PartialEq, Eq)]
struct Unfinished {
    id: Uuid,
    /// The share of the party that has requested it; `None` for an administrator.
    share: Option<String>,
}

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
    let log = &erasures.log;
    let store = log.store();
    let mut halts = log.watch_halts();
    let mut list_watch = store.watch_stream(&erasure::erasures_stream());
    let mut listed = 0;
    let mut waiting: VecDeque<Unfinished> = VecDeque::new();
    let mut running_shares: HashMap<Uuid, Option<String>> = HashMap::new();
    let mut running = JoinSet::new();
    loop {
        // A request and a retry both add a link to the list.
        list_watch.look();
        let reader = store.clone();
        let (unfinished, length) = blocking(move || unfinished_from(&reader, listed)).await?;
        listed = length;
        for job in unfinished {
            if !waiting.contains(&job) {
                waiting.push_back(job);
            }
        }

        // An erasure that is retried while its job runs waits for that job. A halted one waits too, so
        // that it does not block the others.
        halts.mark_unchanged();
        while running.len() < JOBS_MAX
            && let Some(index) = waiting.iter().position(|job| {
                has_place(&running_shares, job) && log.halt_of(&work_of(job.id)).is_none()
            })
            && let Some(job) = waiting.remove(index)
        {
            running_shares.insert(job.id, job.share.clone());
            let erasures = erasures.clone();
            running.spawn(async move {
                let result = finish(&erasures, job.id).await;
                (job, result)
            });
        }
        let jobs = waiting.len() + running.len();
        erasures.unfinished_jobs.store(jobs, Ordering::Relaxed);

        tokio::select! {
            () = list_watch.changed() => {}
            _ = halts.changed() => {}
            Some(Ok((job, result))) = running.join_next() => {
                running_shares.remove(&job.id);
                if result.is_err() && !waiting.contains(&job) {
                    waiting.push_back(job);
                }
            }
        }
    }
}

/// True if a job is not running, and the running ones leave a place for its share.
fn has_place(running: &HashMap<Uuid, Option<String>>, job: &Unfinished) -> bool {
    if running.contains_key(&job.id) {
        return false;
    }
    let Some(share) = &job.share else {
        return true;
    };
    let of_account = running
        .values()
        .flatten()
        .filter(|other| *other == share)
        .count();
    of_account < ACCOUNT_JOBS_MAX && running.values().flatten().count() < ALL_ACCOUNTS_JOBS_MAX
}

/// Returns the unfinished erasures from a revision of `$erasures` on, and the length of that stream.
fn unfinished_from(store: &Store, from: u64) -> Result<(Vec<Unfinished>, u64), Failure> {
    let length = journal::length(store, &erasure::erasures_stream())?;
    let mut unfinished = Vec::new();
    for revision in from..length {
        if let Some(id) = journal::listed_at(store, revision)?
            && let Some(recorded) = journal::erasure(store, id)?
            && !recorded.progress.is_finished
        {
            let share = recorded.request.actor.share();
            unfinished.push(Unfinished { id, share });
        }
    }
    Ok((unfinished, length))
}

/// Runs a job until it succeeds or is halted, with exponential backoff.
async fn finish(erasures: &Arc<Erasures>, id: Uuid) -> Result<(), Halt> {
    let log = &erasures.log;
    let work = work_of(id);
    let mut delay = RETRY_DELAY_MIN;
    while let Err(error) = log.attempt(&work, job::run(erasures, id)).await? {
        tracing::warn!(erasure = %id, %error, ?delay, "an erasure job was interrupted; retrying");
        let deadline = Instant::now() + journal::COMMAND_TIMEOUT;
        let has_quorum = log.read_barrier(deadline).await.is_ok();
        log.note_failure(&work, &attributed(error, has_quorum));
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(RETRY_DELAY_MAX);
    }
    log.note_progress(&work);
    Ok(())
}

/// Returns the failure that counts towards the suspension of a job.
///
/// Other work is never suspended for a timeout or a quota. But a report must not stay pending for ever, so these
/// count against a job while the cluster is available.
fn attributed(failure: Failure, has_quorum: bool) -> Failure {
    match failure {
        Failure::TimedOut(_) | Failure::NotReady | Failure::QuotaExceeded(_) if has_quorum => {
            Failure::Broken
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transient_failure_counts_against_a_job_only_while_the_cluster_has_a_quorum() {
        assert!(matches!(
            attributed(Failure::NotReady, true),
            Failure::Broken
        ));
        assert!(matches!(
            attributed(Failure::NotReady, false),
            Failure::NotReady
        ));
        assert!(matches!(
            attributed(Failure::ShuttingDown, true),
            Failure::ShuttingDown
        ));
    }

    #[test]
    fn one_account_leaves_places_for_others_and_all_leave_some_for_administrators() {
        let mut running = HashMap::new();
        let mut start_all = |share: Option<&str>| {
            let before = running.len();
            for _ in 0..3 {
                let job = Unfinished {
                    id: Uuid::new_v4(),
                    share: share.map(str::to_owned),
                };
                if has_place(&running, &job) {
                    running.insert(job.id, job.share);
                }
            }
            running.len() - before
        };
        let started = [Some("a"), Some("b"), Some("c"), Some("d"), None].map(&mut start_all);
        assert_eq!(started, [2, 2, 2, 0, 3]);
    }
}
