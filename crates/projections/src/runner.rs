//! The runner: the task that executes one projection.
//!
//! ```text
//! read a page → select events → fold a batch → build a step → propose it → repeat
//!    (feed)       (source)        (folder)        (step)      (proposer)
//! ```
//!
//! A *step* is one command in the log. It contains everything that a batch of events produced: the new
//! states, the emitted events and the new checkpoint. A *generation* is one build of all states of a
//! projection. There is always a live generation, and a second one during a rebuild. A [`pipeline`]
//! runs the loop above for one generation.
//!
//! The runner has up to three jobs, which take turns with one batch each: new events ([`live`]), failed
//! partitions that are being retried ([`retry`]), and a rebuild ([`rebuild`]).
//!
//! # Exactly-once processing
//! A step names the checkpoint and the version that it follows, and the log applies it only if both
//! still match (`decide_step` in `core/projection/step`).
//! The runner has at most one step in flight, and no durable state of its own. If a step is
//! superseded, or its outcome is unknown, the runner discards everything and restarts from the
//! projection's entry in the registry. So a duplicate step or a second runner wastes time, but cannot
//! apply an event twice.
//!
//! # Failures
//! - The failure of one event is not an error of the runner. It is an
//!   [`EventFailure`](crate::blame::EventFailure), which reaches the pipeline unchanged. The pipeline
//!   then skips the event, stops its partition, or faults the generation.
//! - Everything that ends a run is an [`Interruption`], including an ordinary change of the
//!   projection. [`run`] handles it and restarts.
//! - Folding is [resumable work](annals_log::resumable), so it is suspended if it keeps crashing the node
//!   or ending with infrastructure errors.

mod live;
mod pipeline;
mod proposer;
mod rebuild;
mod retry;
mod round;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use annals_core::projection::{Change, Mode, Projection, RunStatus};
use annals_log::{Failure, blocking};
use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures::future::OptionFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use self::live::LiveGeneration;
use self::proposer::Proposer;
use self::rebuild::Rebuilder;
use crate::definition::Definition;
use crate::folder::FoldError;
use crate::handle::{Projections, work_of};
use crate::owner;
use crate::stats::Stats;

/// How long a transient projection is kept after it has completed.
const TRANSIENT_RETENTION: Duration = Duration::from_secs(5 * 60);
/// The interval at which the permissions of an inline projection's owner are checked.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a restart after an erasure has fenced the projection. The erasure's next command
/// names the checkpoint, so it must reach the log before the runner's next step.
const FENCE_PAUSE: Duration = Duration::from_millis(100);
/// The delays before a restart after infrastructure errors.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(1))
    .without_max_times();

/// The reason why a runner discards its state and restarts.
#[derive(Debug)]
enum Interruption {
    /// The projection's entry has changed: by a user, by another runner, or by a change that this runner
    /// proposed. The runner restarts immediately.
    Changed,
    /// A generation cannot continue until a user intervenes. The runner records the reason in the log.
    Fault { generation: u32, reason: String },
    /// An infrastructure error. The runner restarts after a backoff, and the projection is not faulted.
    Infrastructure(Failure),
}

impl Interruption {
    /// Returns the interruption for an error of a generation's folder.
    fn from_fold_error(generation: u32, error: FoldError) -> Interruption {
        match error {
            FoldError::InvalidScript(reason) | FoldError::EmptyScript(reason) => {
                Interruption::Fault { generation, reason }
            }
            FoldError::Infrastructure(failure) => Interruption::Infrastructure(failure),
        }
    }

    /// Returns the interruption for a read on behalf of the owner. A missing account or permission
    /// faults the generation, because a retry would not help.
    fn from_read_error(generation: u32, failure: Failure) -> Interruption {
        match owner::fault_reason(&failure) {
            Some(reason) => Interruption::Fault { generation, reason },
            None => Interruption::Infrastructure(failure),
        }
    }
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Interruption::Infrastructure(failure)
    }
}

/// Runs a projection until the sender of `entry` is dropped. The future may be dropped at any time.
pub(crate) async fn run(
    projections: Arc<Projections>,
    entry: watch::Receiver<Arc<Projection>>,
    stats: Arc<Stats>,
) {
    let mut delays = BACKOFF.build();
    while entry.has_changed().is_ok() {
        // Start from the current entry. Nothing is carried over from the previous run.
        let mut proposer = Proposer::new(projections.clone(), entry.clone(), stats.clone());
        let steps_before = stats.steps.get();
        let Err(mut interruption) = run_until_interrupted(&mut proposer).await;

        // Record a fault, so that the next run leaves that generation alone. This can fail too.
        if let Interruption::Fault { generation, reason } = interruption {
            interruption = proposer.fault(generation, &reason).await;
        }

        if matches!(interruption, Interruption::Changed) && proposer.may_be_fenced() {
            tokio::time::sleep(FENCE_PAUSE).await;
        }

        // Back off after an infrastructure error. Any progress resets the delay.
        if stats.steps.get() > steps_before {
            delays = BACKOFF.build();
        }
        if let Interruption::Infrastructure(failure) = interruption {
            let projection = &proposer.projection().name;
            tracing::debug!(%projection, %failure, "restarting the projection runner");
            let work = work_of(proposer.projection());
            projections.log.note_failure(&work, &failure);
            tokio::time::sleep(delays.next().expect("the backoff is unlimited")).await;
        }
    }
}

/// Does the work that the projection's entry calls for. A stopped projection just waits for a change.
async fn run_until_interrupted(proposer: &mut Proposer) -> Result<Infallible, Interruption> {
    // In two cases there is nothing to fold, but something to watch.
    let projection = proposer.projection().clone();
    if projection.mode == Mode::Transient && projection.status == RunStatus::Completed {
        return Err(expire_transient(proposer).await);
    }
    if projection.inline.is_some() {
        let interruption = watch_inline_owner(proposer).await?;
        return Err(interruption);
    }

    // Only folding is halted. The owner of an inline projection must still be watched.
    let log = proposer.projections().log.clone();
    let work = work_of(&projection);
    let attempted = log.attempt(&work, fold(proposer)).await;
    match attempted {
        Ok(result) => result,
        Err(halt) => tokio::select! {
            changed = proposer.changed() => Err(changed),
            _ = log.halt_changed(&work, Some(halt)) => Err(Interruption::Changed),
        },
    }
}

/// Folds events into the generations that accept steps.
async fn fold(proposer: &mut Proposer) -> Result<Infallible, Interruption> {
    // A rebuild continues while the live generation is faulted.
    let projection = proposer.projection().clone();
    let mut live = None;
    if projection.takes_steps(projection.live.number) {
        live = Some(LiveGeneration::start(proposer).await?);
    }
    let mut rebuilder = Rebuilder::start(proposer).await?;

    loop {
        // Give each generation one turn.
        let mut live_has_work = false;
        if let Some(live) = &mut live {
            live_has_work = live.advance(proposer).await? == Turn::MoreWork;
        }
        if let Some(rebuilder) = &mut rebuilder {
            let live_pipeline = live.as_mut().map(LiveGeneration::pipeline_mut);
            let turn = rebuilder.advance(proposer, live_pipeline).await?;
            proposer.end_turn(turn);
        }
        proposer.end_round();

        // Wait until either of them has more to do.
        let rebuild_due = rebuilder.as_ref().map(Rebuilder::next_turn);
        let rebuild_has_work = rebuild_due.is_some_and(|due| due <= Instant::now());
        let new_events = live.as_mut().map(|live| live.pipeline_mut().feed.changed());
        let rebuild_timer = rebuild_due.map(tokio::time::sleep_until);
        tokio::select! {
            // A change takes priority, because the log would not apply any further step.
            biased;
            changed = proposer.changed() => return Err(changed),
            () = tokio::task::yield_now(), if live_has_work || rebuild_has_work => {}
            Some(()) = OptionFuture::from(new_events) => {}
            Some(()) = OptionFuture::from(rebuild_timer) => {}
        }
    }
}

/// The state of a job after its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// It needs another turn.
    MoreWork,
    /// It has done everything that it can do for now.
    CaughtUp,
}

/// Deletes a completed transient projection after [`TRANSIENT_RETENTION`], unless it changes first.
async fn expire_transient(proposer: &mut Proposer) -> Interruption {
    if let Ok(changed) = tokio::time::timeout(TRANSIENT_RETENTION, proposer.changed()).await {
        return changed;
    }
    let name = proposer.projection().name.clone();
    proposer.change(Change::Delete { name }).await
}

/// Waits until an attached inline projection changes, or its owner loses access to its source.
///
/// `apply` folds such a projection without checking permissions. If the owner loses access, this detaches
/// the projection. The next run then fails to read the source, and faults it with the reason.
async fn watch_inline_owner(proposer: &mut Proposer) -> Result<Interruption, Failure> {
    let projection = proposer.projection().clone();
    let store = proposer.store().clone();
    let name = projection.name.clone();
    let revision = projection.definition;
    let definition = blocking(move || Definition::load(&store, &name, revision)).await?;
    let filter = Arc::new(definition.filter(proposer.store())?);

    loop {
        if let Ok(changed) = tokio::time::timeout(OWNER_CHECK_INTERVAL, proposer.changed()).await {
            return Ok(changed);
        }

        let projections = proposer.projections().clone();
        let filter = filter.clone();
        let run_as = definition.run_as.clone();
        let checked = blocking(move || {
            let owner = owner::owner(&projections, run_as.as_deref())?;
            filter.check(projections.log.store(), &owner)
        })
        .await;
        let Err(failure) = checked else {
            continue;
        };
        if owner::fault_reason(&failure).is_none() {
            return Err(failure);
        }

        // Any change detaches the projection, and a retry of no partitions has no other effect.
        let detach = Change::Retry {
            name: projection.name.clone(),
            version: projection.version,
            failures: Vec::new(),
        };
        return Ok(proposer.change(detach).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_owner_faults_the_generation() {
        let interruption =
            Interruption::from_read_error(2, Failure::UserNotFound("ann".to_owned()));
        assert!(matches!(
            interruption,
            Interruption::Fault { generation: 2, .. }
        ));
    }

    #[test]
    fn an_invalid_script_faults_the_generation() {
        let error = FoldError::InvalidScript("syntax error".to_owned());
        let interruption = Interruption::from_fold_error(2, error);
        assert!(matches!(
            interruption,
            Interruption::Fault { generation: 2, .. }
        ));
    }

    #[test]
    fn infrastructure_errors_never_fault_a_generation() {
        let from_read = Interruption::from_read_error(1, Failure::NotReady);
        assert!(matches!(from_read, Interruption::Infrastructure(_)));

        let from_fold =
            Interruption::from_fold_error(1, FoldError::Infrastructure(Failure::Broken));
        assert!(matches!(from_fold, Interruption::Infrastructure(_)));
    }
}
