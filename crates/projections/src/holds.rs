//! Rejects a request about a projection that an immutable legal hold would stop halfway.
//!
//! A reset removes the states at once, but truncates each stream only when the projection next writes to it. A
//! deletion deletes the tracked streams one by one. `apply` protects the held streams in both cases, but by then
//! the states or the other streams are gone.
//!
//! # Limitations
//! A hold can be placed after these checks. A step that it rejects then faults the projection.

use std::time::Instant;

use annals_background::{Kind, Task};
use annals_core::erasure::{Hold, Rejection, Scope};
use annals_core::projection::{Change, Projection, RunStatus};
use annals_core::{Revision, StreamName};
use annals_log::{Caller, Failure, PagePermit, blocking};
use annals_store::Store;

use crate::handle::Projections;
use crate::{changes, emitted};

/// The most held streams that one step of a check examines.
const STREAMS_AT_ONCE: usize = 1_000;

/// Checks that a change does not reset a projection that would then have to truncate a held stream.
///
/// Nothing lists all streams that a projection has written, so this examines the held ones, as background work.
///
/// # Errors
/// [`Failure::Erasure`] names the hold and the stream. The change is also rejected if the check is not complete
/// by `deadline`.
pub async fn check_change(
    projections: &Projections,
    caller: &Caller,
    change: &Change,
    deadline: Instant,
) -> Result<(), Failure> {
    let (Change::Reset { name } | Change::Update { name, .. }) = change else {
        return Ok(());
    };
    let (projection, definition) = changes::current(projections, name.as_str()).await?;
    let resets =
        matches!(change, Change::Reset { .. }) || projection.status == RunStatus::Completed;
    if !resets {
        return Ok(());
    }

    // The default result streams are system streams, which cannot be held.
    let source = definition.decode_source()?;
    let names_results = source.result_stream.is_some() || source.partition_result_stream.is_some();
    if !projection.emits && !names_results {
        return Ok(());
    }

    // Apply the runner's rule for truncations to each held stream, as if the reset had happened.
    let after_reset = Projection {
        epoch: projection.epoch.saturating_add(1),
        ..Projection::clone(&projection)
    };
    let log = &projections.log;
    let task = Task::new(log.background(), Kind::Scan, caller.name());
    for hold in immutable_holds(log.store()).await? {
        let mut next = Some(String::new());
        while let Some(after) = next {
            let permit = PagePermit::from(task.admit().await);
            if Instant::now() >= deadline {
                return Err(Failure::ProjectionRejected(format!(
                    "Projection '{name}' was not changed, because the streams under immutable legal holds \
                     could not be checked in time. Try again, or use a rebuild, which truncates no stream."
                )));
            }
            let store = log.store().clone();
            let projection = after_reset.clone();
            let hold = hold.clone();
            next = blocking(move || {
                permit.run(|limit| check_page(&store, &projection, &hold, &after, limit.records))
            })
            .await?;
        }
    }
    Ok(())
}

/// Examines the streams of a hold whose names come after `after`. Returns the name after which to continue. Blocking.
fn check_page(
    store: &Store,
    projection: &Projection,
    hold: &Hold,
    after: &str,
    streams_max: usize,
) -> Result<Option<String>, Failure> {
    let mut streams = Vec::new();
    let mut next = None;
    match &hold.scope {
        Scope::Stream(name) => streams.push(StreamName::new(name.clone())?),
        Scope::Prefix(prefix) => {
            let limit = streams_max.clamp(1, STREAMS_AT_ONCE);
            let listed = store.list_streams(prefix, after, limit, false)?;
            streams.extend(listed.into_iter().map(|(stream, _)| stream));
            if streams.len() == limit {
                next = streams.last().map(StreamName::to_string);
            }
        }
    }
    for stream in &streams {
        if emitted::reset_point(store, projection, stream)?.is_some() {
            return Err(rejection(hold, stream));
        }
    }
    Ok(next)
}

/// Checks that none of the streams that would be deleted with a projection is held.
pub(crate) async fn check_deletion(store: &Store, projection: &Projection) -> Result<(), Failure> {
    let holds = immutable_holds(store).await?;
    if holds.is_empty() {
        return Ok(());
    }
    let mut next = Some(Revision::FIRST);
    while let Some(from) = next {
        let store = store.clone();
        let projection = projection.clone();
        let page = blocking(move || emitted::deletable(&store, &projection, from)).await?;
        for (stream, _) in &page.streams {
            if let Some(hold) = holds.iter().find(|hold| hold.covers(stream.as_str())) {
                return Err(rejection(hold, stream));
            }
        }
        next = page.next;
    }
    Ok(())
}

async fn immutable_holds(store: &Store) -> Result<Vec<Hold>, Failure> {
    let store = store.clone();
    let mut holds = blocking(move || store.holds()).await?.holds;
    holds.retain(|hold| hold.immutable);
    Ok(holds)
}

fn rejection(hold: &Hold, stream: &StreamName) -> Failure {
    Failure::from(Rejection::Immutable {
        hold: hold.name.clone(),
        stream: stream.to_string(),
    })
}
