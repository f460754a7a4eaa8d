//! Reads views once they include everything up to a position.
//!
//! Positions are assigned in commit order. So once a projection has passed one, no earlier event can
//! appear. The position must be applied on this node. A read that would wait for a stopped, faulted,
//! suspended, cancelled or paused projection fails immediately.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::Position;
use annals_core::projection::{FailedPartition, Name, Partition, Projection, RunStatus};
use annals_log::resumable::Halt;
use annals_log::{Failure, blocking};
use annals_store::{PageLimit, Store, ViewAt, ViewError, ViewPage};

use crate::handle::{Projections, work_of};
use crate::progress::done_through;

/// The interval at which views are polled until they reach the requested position.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The minimum position that a read requires.
#[derive(Clone, Copy)]
pub struct AtLeast {
    /// The position that the views must include. With the start of the log, the read does not wait.
    pub position: Position,
    /// The time at which the read stops waiting and fails.
    pub deadline: Instant,
}

/// Returns the projection with this name, as this node has it.
pub fn named(projections: &Projections, name: &str) -> Result<Arc<Projection>, Failure> {
    // The name is repeated in a header.
    let not_found = || {
        Failure::ProjectionNotFound(name[..name.floor_char_boundary(Name::BYTES_MAX)].to_owned())
    };
    projections
        .log
        .store()
        .projections()
        .named(name)
        .cloned()
        .ok_or_else(not_found)
}

/// Returns the reason why no node folds a projection, if it is suspended, cancelled or paused.
pub fn halt_of(projections: &Projections, projection: &Projection) -> Option<Halt> {
    // `apply` folds an inline projection, so a halt does not stop it.
    if projection.inline.is_some() {
        return None;
    }
    projections.log.halt_of(&work_of(projection))
}

/// Returns true if the states of a projection follow the log. Every response with states reports this.
pub fn is_folding(projections: &Projections, projection: &Projection) -> bool {
    projection.is_running() && halt_of(projections, projection).is_none()
}

/// Returns the view of a partition. Its position is that of the partition, even if that has failed.
///
/// # Errors
/// [`Failure::ProjectionRejected`]: it is stalled before the position. [`Failure::ProjectionBehind`]: it did not
/// reach the position in time. [`Failure::ProjectionNotFound`].
pub async fn view(
    projections: &Arc<Projections>,
    name: &str,
    partition: &Partition,
    wanted: AtLeast,
) -> Result<ViewAt, Failure> {
    loop {
        let requested = partition.clone();
        let view = move |store: &Store, of: &Projection| {
            store.projection_view(of.id, of.live.number, &requested)
        };
        let (projection, through, mut found) = read(projections, name, wanted, view).await?;
        found.as_of = match &found.failure {
            Some(failure) => position_of(projections, &projection, partition, failure, wanted)?,
            None => found.as_of.max(through),
        };
        if found.as_of >= wanted.position {
            return Ok(found);
        }
        pause(wanted, found.as_of).await?;
    }
}

/// Returns views of partitions as [`Store::projection_views`] does. Failed ones have their last state.
///
/// # Errors
/// As [`view`].
pub async fn page(
    projections: &Arc<Projections>,
    name: &str,
    (prefix, after, limit): (String, Option<Partition>, PageLimit),
    wanted: AtLeast,
) -> Result<ViewPage, Failure> {
    let page = move |store: &Store, of: &Projection| {
        store.projection_views(of.id, of.live.number, &prefix, after.as_ref(), limit)
    };
    loop {
        let (_, through, mut found) = read(projections, name, wanted, page.clone()).await?;
        found.as_of = found.as_of.max(through);
        if found.as_of >= wanted.position {
            return Ok(found);
        }
        pause(wanted, found.as_of).await?;
    }
}

/// Returns once all partitions of a projection hold everything up to a position.
///
/// # Errors
/// As [`view`]. A failed partition is reported once the others have reached the position.
pub async fn all(
    projections: &Arc<Projections>,
    name: &str,
    wanted: AtLeast,
) -> Result<(), Failure> {
    if reach(projections, name, wanted).await?.live.failed == 0 {
        return Ok(());
    }
    loop {
        let failures =
            |store: &Store, of: &Projection| store.failed_partitions(of.id, of.live.number);
        let (projection, _, failures) = read(projections, name, wanted, failures).await?;
        let mut through = wanted.position;
        for (partition, failure) in &failures {
            through = through.min(position_of(
                projections,
                &projection,
                partition,
                failure,
                wanted,
            )?);
        }
        if through == wanted.position {
            return Ok(());
        }
        pause(wanted, through).await?;
    }
}

/// A projection that is not going to get closer to a position.
pub(crate) struct Settled {
    pub(crate) projection: Arc<Projection>,
    /// Its live generation lacks no event up to here, whatever its checkpoint is, except in failed partitions.
    pub(crate) through: Position,
    /// The reason why it, or one of its partitions, has not reached the position.
    pub(crate) stalled: Option<String>,
}

/// Waits as [`all`] does. With `allow_stalled`, it also returns if the position will not be reached.
pub(crate) async fn settle(
    projections: &Arc<Projections>,
    name: &str,
    wanted: AtLeast,
    allow_stalled: bool,
) -> Result<Settled, Failure> {
    let projection = match reach(projections, name, wanted).await {
        Err(Failure::ProjectionRejected(why)) if allow_stalled => {
            return Ok(Settled {
                projection: named(projections, name)?,
                through: Position::START,
                stalled: Some(why),
            });
        }
        reached => reached?,
    };

    let mut stalled = None;
    if projection.live.failed > 0 {
        match all(projections, name, wanted).await {
            Err(Failure::ProjectionRejected(why)) if allow_stalled => stalled = Some(why),
            waited => waited?,
        }
    }
    Ok(Settled {
        through: reached_through(&projection, wanted),
        projection,
        stalled,
    })
}

/// Returns the position up to which a projection that [`reach`] has returned lacks no event.
fn reached_through(projection: &Projection, wanted: AtLeast) -> Position {
    // Inline views report their own position: they may have been stopped since.
    if projection.inline.is_some() {
        Position::START
    } else {
        wanted.position
    }
}

/// Reads from the live generation once that has reached the position. Also returns a position up to which
/// it lacks no event, whatever its checkpoint is.
async fn read<T: Send + 'static>(
    projections: &Arc<Projections>,
    name: &str,
    wanted: AtLeast,
    read: impl Fn(&Store, &Projection) -> Result<T, ViewError> + Clone + Send + 'static,
) -> Result<(Arc<Projection>, Position, T), Failure> {
    loop {
        let projection = reach(projections, name, wanted).await?;
        let through = reached_through(&projection, wanted);
        let store = projections.log.store().clone();
        let known = projection.clone();
        let read = read.clone();
        match blocking(move || read(&store, &known)).await {
            // A rebuild or a reset has replaced the generation.
            Err(ViewError::Gone { .. }) => pause(wanted, Position::START).await?,
            found => return Ok((projection, through, found?)),
        }
    }
}

/// Returns a projection once it has passed a position.
async fn reach(
    projections: &Arc<Projections>,
    name: &str,
    wanted: AtLeast,
) -> Result<Arc<Projection>, Failure> {
    let mut registry = projections.log.store().watch_projections();
    let mut halts = projections.log.watch_halts();
    loop {
        let projection = named(projections, name)?;
        let position = wanted.position;
        if projection.live.checkpoint.position >= position || projection.inline.is_some() {
            return Ok(projection);
        }
        let handle = projections.clone();
        let known = projection.clone();
        let through = blocking(move || done_through(&handle, &known, position)).await?;
        if through >= position {
            return Ok(projection);
        }
        let rejected = |why: String| {
            Err(Failure::ProjectionRejected(format!(
                "Projection '{name}' {why}"
            )))
        };
        match &projection.status {
            RunStatus::Running => {
                if let Some(halt) = halt_of(projections, &projection) {
                    return rejected(format!("is stalled before position {position}: {halt}."));
                }
            }
            RunStatus::Stopped | RunStatus::Aborted => {
                return rejected(format!("is stopped before position {position}."));
            }
            RunStatus::Completed => return rejected(format!("ended before position {position}.")),
            RunStatus::Faulted(reason) => {
                return rejected(format!(
                    "is faulted before position {position}: {}",
                    reason.as_str()
                ));
            }
        }
        let moved = registry.wait_for(|now| {
            now.get(projection.id)
                .is_none_or(|now| !Arc::ptr_eq(now, &projection))
        });
        let moved = async {
            tokio::select! {
                changed = moved => changed.map(|_| ()),
                changed = halts.changed() => changed,
            }
        };
        let moved = projections
            .log
            .stopping()
            .run_until_cancelled(tokio::time::timeout_at(wanted.deadline.into(), moved));
        match projections.log.unless_cut_off(moved).await? {
            // The projection has changed in time. Check it again.
            Some(Ok(Ok(_))) if Instant::now() < wanted.deadline => {}
            // The deadline has passed.
            Some(Ok(Ok(_)) | Err(_)) => {
                return Err(Failure::ProjectionBehind {
                    wanted: position,
                    through,
                });
            }
            Some(Ok(Err(_))) | None => return Err(Failure::ShuttingDown),
        }
    }
}

/// Returns the position of a failed partition, unless it is faulted before the requested position.
fn position_of(
    projections: &Projections,
    projection: &Projection,
    partition: &Partition,
    failure: &FailedPartition,
    wanted: AtLeast,
) -> Result<Position, Failure> {
    if failure.through >= wanted.position
        || (failure.is_retried(projection.definition) && is_folding(projections, projection))
    {
        return Ok(failure.through);
    }
    Err(Failure::ProjectionRejected(format!(
        "Partition '{}' of projection '{}' is faulted at the event at position {}: {}",
        partition.as_str(),
        projection.name,
        failure.through.next(),
        failure.reason.as_str()
    )))
}

/// Waits before the views are polled again, unless the deadline has passed.
pub(crate) async fn pause(wanted: AtLeast, through: Position) -> Result<(), Failure> {
    if Instant::now() >= wanted.deadline {
        return Err(Failure::ProjectionBehind {
            wanted: wanted.position,
            through,
        });
    }
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}
