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
pub async fn keep(context: Shared) {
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

/// Returns those of `candidates` that are finished or were deleted.
///
/// # Errors
/// The failure of a read.
pub(crate) async fn missing(context: &Shared, candidates: Vec<Work>) -> Result<Vec<Work>, Failure> {
    let context = context.clone();
    blocking(move || {
        let mut missing = Vec::new();
        for work in candidates {
            if find(&context, work.kind, &work.name)?.as_ref() != Some(&work) {
                missing.push(work);
            }
        }
        Ok(missing)
    })
    .await
}

/// Returns the unfinished work that has this name now.
///
/// # Errors
/// The failure of a read.
pub(crate) async fn named(
    context: &Shared,
    kind: WorkKind,
    name: String,
) -> Result<Option<Work>, Failure> {
    let context = context.clone();
    blocking(move || find(&context, kind, &name)).await
}

fn find(context: &Context, kind: WorkKind, name: &str) -> Result<Option<Work>, Failure> {
    let id = Uuid::try_parse(name).ok();
    let found = match kind {
        WorkKind::Erasure => match id {
            Some(id) if context.erasures.is_unfinished(id)? => Some(Work::new(kind, id)),
            Some(_) | None => None,
        },
        WorkKind::Scavenge => scavenge::last(context)
            .filter(|last| last.is_running() && Some(last.id) == id)
            .map(|last| Work::new(kind, last.id)),
        WorkKind::Projection => {
            let projections = context.log.store().projections();
            let projection = projections.named(name);
            projection.map(|projection| annals_projections::work_of(projection))
        }
        WorkKind::Group => {
            let groups = context.groups.defined_work()?;
            groups.into_iter().find(|work| work.name == name)
        }
        WorkKind::Timers => Some(annals_timers::work()).filter(|work| work.name == name),
    };
    Ok(found)
}

/// Cancels work that exists, for a caller who may do that.
///
/// # Errors
/// The failure of the command.
pub(crate) async fn cancel(context: &Context, caller: &Caller, work: &Work) -> Result<(), Failure> {
    match work.kind {
        // Only one scavenge runs at a time, so a halted one would prevent all later ones.
        WorkKind::Scavenge => {
            let id = Uuid::try_parse(&work.name).expect("a scavenge is named by its id");
            scavenge::stop(context, caller, Some(id)).await?;
            Ok(())
        }
        WorkKind::Erasure | WorkKind::Projection | WorkKind::Group | WorkKind::Timers => {
            context.log.cancel_work(caller, work).await
        }
    }
}
