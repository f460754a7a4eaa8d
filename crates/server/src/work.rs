//! Resumable work ([`annals_log::resumable`]) as operators see it: which work exists, and how it is cancelled.

use std::time::Duration;

use annals_log::resumable::{Work, WorkKind};
use annals_log::{Caller, Failure, blocking};
use annals_raft::{LeaderTask, Leadership};
use uuid::Uuid;

use crate::context::{Context, Shared};
use crate::scavenge;

/// The interval at which the leader looks for halted work that no longer exists.
const PRUNE_INTERVAL: Duration = Duration::from_secs(2);

/// Follows the halts, and while this node leads, releases those of work that was deleted or stopped. Runs
/// until the process stops.
pub(crate) async fn keep(context: Shared) {
    let context = &context;
    let task = LeaderTask {
        name: "halted work",
        stop: context.stopping.clone(),
        drained: None,
    };
    let lead = |leadership: Leadership| async move {
        let result = leadership.stop.run_until_cancelled(prune(context)).await;
        result.unwrap_or(Ok(()))
    };
    tokio::select! {
        () = task.run(context.node.watch_status(), lead) => {}
        () = context.log.follow_halts() => {}
    }
}

/// Returns only with a failure.
async fn prune(context: &Shared) -> Result<(), Failure> {
    let halts = context.log.watch_halts();
    loop {
        tokio::time::sleep(PRUNE_INTERVAL).await;
        let halted = halts.borrow().all();
        if halted.is_empty() {
            continue;
        }
        let halted: Vec<Work> = halted.into_iter().map(|(work, _)| work).collect();
        for work in missing(context, halted).await? {
            context.log.release_work(None, &work).await?;
        }
    }
}

/// Returns those of `candidates` that are finished, were deleted, or never existed.
///
/// # Errors
/// The failure of a read.
pub(crate) async fn missing(context: &Shared, candidates: Vec<Work>) -> Result<Vec<Work>, Failure> {
    let context = context.clone();
    blocking(move || find_missing(&context, candidates)).await
}

fn find_missing(context: &Context, candidates: Vec<Work>) -> Result<Vec<Work>, Failure> {
    let groups = context.groups.defined_work()?;
    let projections = context.log.store().projections();
    let running_scavenge = scavenge::last(context).filter(|last| last.is_running());
    let mut missing = Vec::new();
    for work in candidates {
        let exists = match (work.kind, id_of(&work)) {
            (WorkKind::Erasure | WorkKind::Scavenge, None) => false,
            (WorkKind::Erasure, Some(id)) => context.erasures.is_unfinished(id)?,
            (WorkKind::Scavenge, Some(id)) => running_scavenge.is_some_and(|last| last.id == id),
            (WorkKind::Projection, _) => projections.named(&work.name).is_some(),
            (WorkKind::Group, _) => groups.contains(&work),
        };
        if !exists {
            missing.push(work);
        }
    }
    Ok(missing)
}

/// Returns the id that is the name of a piece of work. Another spelling of it would halt nothing.
fn id_of(work: &Work) -> Option<Uuid> {
    let id = Uuid::try_parse(&work.name).ok();
    id.filter(|id| id.to_string() == work.name)
}

/// Cancels work that exists, for a caller who may do that.
///
/// # Errors
/// The failure of the command.
pub(crate) async fn cancel(context: &Context, caller: &Caller, work: &Work) -> Result<(), Failure> {
    match work.kind {
        // Only one scavenge runs at a time, so a halted one would prevent all later ones.
        WorkKind::Scavenge => {
            scavenge::stop(context, caller, id_of(work)).await?;
            Ok(())
        }
        WorkKind::Erasure | WorkKind::Projection | WorkKind::Group => {
            context.log.cancel_work(caller, work).await
        }
    }
}
