//! Changes to projections that clients request. The receiving node validates them, and the log decides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};

use annals_core::projection::{
    Answer, Change, Ending, FailedPartition, Inline, Mode, PROJECTIONS_MAX, Partition, Projection,
    Reason, Step, inline,
};
use annals_core::system_streams::script_version;
use annals_core::{Command, Expected, Housekeeping, Outcome, Position, Revision, Timestamp};
use annals_log::{Author, Caller, Component, Deadline, Failure, blocking, impatiently};
use annals_projector::messages::{Define, OnError, Source};
use annals_raft::{Route, WaitLimits};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};

use crate::definition::{Definition, SCRIPT_BYTES_MAX, check_source_length};
use crate::folder::{FoldError, Folder};
use crate::handle::Projections;
use crate::owner::owner;
pub use crate::owner::run_as;
use crate::permissions::ChangePermit;
use crate::waiting::named;
use crate::{emitted, failures, holds, progress, step};

/// Checks a script, and that its owner may read what it selects. Returns the definition for the log.
/// An empty script passes, because KurrentDB accepts it: see [`fault_if_empty`].
///
/// # Errors
/// [`Failure::InvalidScript`] has the error of the script.
#[inline(never)]
pub fn check<'a>(
    projections: &'a Projections,
    name: &'a str,
    definition: Definition,
    emits: bool,
) -> BoxFuture<'a, Result<Bytes, Failure>> {
    // Boxed, or the callers would compile the start of an engine again.
    Box::pin(check_definition(projections, name, definition, emits))
}

async fn check_definition(
    projections: &Projections,
    name: &str,
    definition: Definition,
    emits: bool,
) -> Result<Bytes, Failure> {
    let definition = Definition {
        emit_enabled: emits,
        charged: has_share(projections, definition.run_as.as_deref())?,
        ..definition
    };
    check_length(&definition)?;
    let others = count_other_inline(projections, name);
    if Inline::is_definition(&definition.query) && others >= inline::PROJECTIONS_MAX {
        return Err(Failure::QuotaExceeded(format!(
            "The limit of {others} inline projections is reached."
        )));
    }

    // Load the script in an engine of its own, where it cannot block any projection.
    let account = definition.run_as.as_deref();
    let turn = projections.engines.check_turn(account).await;
    let define = Define {
        name: name.to_owned(),
        script: definition.query.clone(),
        emit_enabled: emits,
        ..Define::default()
    };
    let folder = match Folder::new(define, turn.engine(), Arc::default()).await {
        Ok(folder) => folder,
        Err(FoldError::EmptyScript(_)) => {
            let empty = Definition {
                schema: None,
                ..definition.with_source(&Source::default())
            };
            return Ok(empty.encode());
        }
        Err(error) => return Err(error.into()),
    };
    if emits && folder.source().on_error() == OnError::Isolate {
        return Err(Failure::invalid(
            "query",
            "a projection that may emit cannot have onError: \"isolate\": its events would be out of order",
        ));
    }

    let schema = folder.schema()?;
    check_source_length(folder.source())?;
    check_categories(projections, folder.source()).await?;

    // Store the source with the definition, and check that the owner may read it.
    let saved_at = Some(Timestamp::from(SystemTime::now()).ticks());
    let definition = Definition {
        saved_at,
        schema: schema.map(|schema| schema.as_json().to_owned()),
        ..definition.with_source(folder.source())
    };
    let store = projections.log.store().clone();
    let filter = definition.filter(&store)?;
    let owner = owner(projections, definition.run_as.as_deref())?;
    blocking(move || filter.check(&store, &owner)).await?;
    Ok(definition.encode())
}

/// Returns true if the projections of this owner count against a share.
fn has_share(projections: &Projections, owner: Option<&str>) -> Result<bool, Failure> {
    let Some(owner) = owner else {
        return Ok(false);
    };
    let account = projections.access.principal_named(owner)?;
    Ok(account.is_none_or(|account| !account.is_admin()))
}

/// Checks that streams can have the categories of a new script.
pub(crate) async fn check_categories(
    projections: &Projections,
    source: &Source,
) -> Result<(), Failure> {
    let log = &projections.log;
    let check = || source.check_categories(log.store().category_rule());
    // The conventions may have been set through another node just now.
    if check().is_err() {
        log.read_barrier(Instant::now() + log.request_timeout())
            .await?;
    }
    check().map_err(|error| Failure::invalid_script(error.to_string()))
}

/// Returns the number of attached inline projections, apart from the one with this name.
fn count_other_inline(projections: &Projections, name: &str) -> usize {
    let registry = projections.log.store().projections();
    let attached = registry.inline().iter();
    attached.filter(|other| other.name.as_str() != name).count()
}

pub(crate) fn check_length(definition: &Definition) -> Result<(), Failure> {
    if definition.query.len() > SCRIPT_BYTES_MAX {
        return Err(Failure::invalid(
            "query",
            format!("a script may have at most {SCRIPT_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// Returns a definition with another script and the same owner.
///
/// The sender never becomes the owner. Clients and the console send back a script that the owner wrote, and no
/// string comparison can distinguish that from a script of the sender's own. Keeping the owner gives nobody more
/// permissions, because only the owner, its delegates and administrators may send a script.
///
/// # Errors
/// The version of the script is not later than that of the projection, which has this live definition.
pub async fn with_script(
    projections: &Projections,
    projection: &Projection,
    live: Definition,
    script: String,
) -> Result<Definition, Failure> {
    let mut rebuilding = None;
    if let Some(rebuild) = &projection.rebuild
        && rebuild.fault.is_none()
    {
        let store = projections.log.store().clone();
        let name = projection.name.clone();
        let revision = rebuild.definition;
        rebuilding = Some(
            blocking(move || Definition::load(&store, &name, revision))
                .await?
                .query,
        );
    }
    let checked = script_version::check(&live.query, rebuilding.as_deref(), &script);
    checked.map_err(Failure::ProjectionRejected)?;
    Ok(Definition {
        has_earlier_states: live.has_earlier_states || script.trim() != live.query.trim(),
        query: script,
        ..live
    })
}

/// Returns a projection and its definition. The read is linearizable.
pub async fn current(
    projections: &Projections,
    name: &str,
) -> Result<(Arc<Projection>, Definition), Failure> {
    projections
        .log
        .read_barrier(Instant::now() + projections.log.request_timeout())
        .await?;
    let store = projections.log.store().clone();
    let projection = named(projections, name)?;
    let load = move || {
        Definition::load(&store, &projection.name, projection.definition)
            .map(|definition| (projection, definition))
    };
    blocking(load).await
}

/// Commits a change and returns the updated projection, or `None` if the change names an outdated version.
pub async fn apply(
    projections: &Projections,
    caller: &Caller,
    change: Change,
    patience: WaitLimits,
) -> Result<Option<Arc<Projection>>, Failure> {
    let name = change.name().map(ToString::to_string).unwrap_or_default();
    let is_conditional = matches!(change, Change::IfDefined { .. });
    let author = Author::ComponentFor(Component::Projections, caller);
    let outcome = projections
        .log
        .propose(
            author,
            Housekeeping::ChangeProjection(change).into(),
            Route::Forward,
            patience,
        )
        .await?;
    let response = outcome
        .into_projection()?
        .map_err(|rejection| Failure::Inconsistent(rejection.violations))?;
    match response {
        Answer::Changed(projection) => {
            // Wait until the caller's next read on this node shows it. The change is committed either way.
            let _ = projections
                .log
                .read_barrier(patience.outcome.min(Instant::now() + patience.leader))
                .await;
            Ok(Some(projection))
        }
        Answer::Superseded(_) => Ok(None),
        Answer::NotFound if is_conditional => Err(Failure::ProjectionRejected(format!(
            "Projection '{name}' has just been edited or deleted. Try again."
        ))),
        Answer::NotFound => Err(Failure::ProjectionNotFound(name)),
        Answer::NameTaken => Err(Failure::ProjectionExists(name)),
        Answer::IndexesChanged => Err(Failure::ProjectionRejected(format!(
            "The new script of projection '{name}' changes its indexes, or the type or the pointer of a \
             column in one. An edit keeps the existing states, so use a rebuild instead."
        ))),
        Answer::Runs => Err(still_running()),
        Answer::TooMany => Err(Failure::QuotaExceeded(format!(
            "The limit of {PROJECTIONS_MAX} projections is reached."
        ))),
        Answer::ShareExhausted(exhausted) => Err(exhausted.into()),
        Answer::Stepped(_) | Answer::Assigned => Err(Failure::Broken),
    }
}

/// Faults a projection that a change has started with an empty script.
///
/// Its runner would do the same a moment later. Clients expect it when their request returns, and for example
/// delete the projection without disabling it.
///
/// # Errors
/// The definition cannot be read, or the log cannot be reached.
pub async fn fault_if_empty(
    projections: &Projections,
    projection: Arc<Projection>,
    patience: WaitLimits,
) -> Result<(), Failure> {
    if !projection.is_running() {
        return Ok(());
    }
    // The change may not be applied on this node yet. Then the runner faults the projection.
    let store = projections.log.store().clone();
    if store
        .projections()
        .get(projection.id)
        .is_none_or(|applied| applied.definition != projection.definition)
    {
        return Ok(());
    }
    let name = projection.name.clone();
    let revision = projection.definition;
    let definition = blocking(move || Definition::load(&store, &name, revision)).await?;
    if !definition.is_empty() {
        return Ok(());
    }

    let end = Change::End {
        projection: projection.id,
        version: projection.version,
        generation: projection.live.number,
        after: projection.live.checkpoint.position,
        ending: Ending::Faulted(Reason::new(definition.empty_reason())),
    };
    match apply(projections, &Caller::Node, end, patience).await {
        // The runner was faster. Wait until this node shows that.
        Ok(None) => Ok(projections
            .log
            .read_barrier(patience.outcome)
            .await
            .map(|_| ())?),
        Ok(Some(_)) | Err(Failure::ProjectionNotFound(_)) => Ok(()),
        Err(failure) => Err(failure),
    }
}

/// Moves the checkpoint of a projection over the events that it does not select, before it is stopped or
/// gets a script that may select them. If this step is not applied, the runner has just committed one, or
/// the disk is full.
pub async fn checkpoint(
    projections: &Arc<Projections>,
    name: &str,
    patience: WaitLimits,
) -> Result<(), Failure> {
    let (projection, _) = current(projections, name).await?;
    if projection.mode != Mode::Continuous || !projection.takes_steps(projection.live.number) {
        return Ok(());
    }
    let handle = projections.clone();
    let empty = step::empty(&projection, &projection.live);
    let tail = projections.log.store().tail();
    let scan = move || progress::done_through(&handle, &projection, tail);
    let through = blocking(move || impatiently(scan)).await?;
    if through > empty.after {
        let command = Command::Project(Box::new(Step { through, ..empty }));
        // The step writes nothing, so it needs no permissions.
        let _ = projections
            .log
            .propose(
                Author::Projection {
                    owner: &annals_core::Principal::node(),
                },
                command,
                Route::Forward,
                patience,
            )
            .await;
    }
    Ok(())
}

fn still_running() -> Failure {
    Failure::ProjectionRejected(
        "Cannot delete a projection that hasn't been stopped or faulted.".to_owned(),
    )
}

/// Retries the given partition. Without one, retries the projection if it is faulted, and otherwise all its
/// failed partitions. With `skips`, each skips its failed event. Returns the positions of these events.
pub async fn retry(
    projections: &Projections,
    caller: &Caller,
    permit: ChangePermit,
    name: &str,
    partition: Option<&str>,
    skips: bool,
    patience: WaitLimits,
) -> Result<Vec<Position>, Failure> {
    while Instant::now() < patience.outcome {
        let (projection, _) = current(projections, name).await?;
        let (change, positions) = if partition.is_none() && projection.is_faulted() {
            resume_faulted(&projection, skips)?
        } else {
            let store = projections.log.store().clone();
            let id = projection.id;
            let live = projection.live.number;
            let mut failed = blocking(move || store.failed_partitions(id, live)).await?;
            failed.retain(|candidate, failure| {
                let is_requested =
                    partition.is_none_or(|requested| requested == candidate.as_str());
                is_requested && !failure.is_retried(projection.definition)
            });
            if failed.is_empty() {
                return Ok(Vec::new());
            }
            retry_partitions(&projection, failed, skips)
        };

        // The change names the projection's version. If a step has superseded that, start over.
        let skips_in_partitions = skips && matches!(change, Change::Retry { .. });
        let changed = apply(projections, caller, permit.guard(change), patience).await?;
        if changed.is_none() {
            continue;
        }
        if skips_in_partitions {
            // The command looks like any retry, so the admission gate cannot audit it as a skip.
            projections
                .log
                .audit_operation(caller, "projections:skip", projection.name.as_str())
                .await;
        }
        return Ok(positions);
    }
    Err(Failure::ProjectionRejected(format!(
        "Projection '{name}' is busy with another retry. Try again when that has finished."
    )))
}

/// Returns the change that resumes a faulted projection, and the position of its failed event, if any.
fn resume_faulted(
    projection: &Projection,
    skips: bool,
) -> Result<(Change, Vec<Position>), Failure> {
    let name = projection.name.clone();
    let failed_event = failures::faulted_at(projection);
    if !skips {
        return Ok((Change::Enable { name }, Vec::from_iter(failed_event)));
    }
    let Some(position) = failed_event else {
        return Err(Failure::ProjectionRejected(format!(
            "Projection '{name}' is not faulted because of an event."
        )));
    };
    let version = projection.version;
    Ok((Change::Skip { name, version }, vec![position]))
}

/// Returns the change that retries these partitions, and the positions of their failed events.
fn retry_partitions(
    projection: &Projection,
    failed: BTreeMap<Partition, FailedPartition>,
    skips: bool,
) -> (Change, Vec<Position>) {
    let mut positions = Vec::new();
    let mut failures = Vec::new();
    for (partition, mut failure) in failed {
        let failed_event = failure.through.next();
        positions.push(failed_event);
        failure.failed_with = None;
        if skips {
            failure.through = failed_event;
            failure.failed_with = failures::SKIP_REQUESTED;
        }
        failures.push((partition, failure));
    }
    let change = Change::Retry {
        name: projection.name.clone(),
        version: projection.version,
        failures,
    };
    (change, positions)
}

/// Deletes the streams that a stopped projection has tracked and nobody else has written to, with the
/// permissions of the caller. Idempotent. Sets `has_deleted` if it may have deleted one, after which no
/// failure of the request is a rejection.
pub async fn delete_emitted(
    projections: &Projections,
    caller: &Caller,
    name: &str,
    has_deleted: &AtomicBool,
) -> Result<(), Failure> {
    let (projection, _) = current(projections, name).await?;
    if projection.is_running() {
        return Err(still_running());
    }
    holds::check_deletion(projections.log.store(), &projection).await?;

    let mut next = Some(Revision::FIRST);
    while let Some(from) = next {
        let store = projections.log.store().clone();
        let projection = projection.clone();
        let page = blocking(move || emitted::deletable(&store, &projection, from)).await?;
        // The expected revision protects a stream that has been written to in the meantime.
        let deletions = page.streams.into_iter().map(|(stream, last)| {
            let command = Command::Delete {
                stream,
                expected: Expected::Exactly(last),
            };
            projections.log.append(
                caller,
                command,
                Route::Forward,
                projections.log.patience(Deadline::NONE),
            )
        });

        // Wait for all results, because the first failure says nothing about the other deletions.
        let results = join_all(deletions).await;
        if results.iter().any(may_have_deleted) {
            has_deleted.store(true, Ordering::Relaxed);
        }
        for result in results {
            result?;
        }
        next = page.next;
    }
    Ok(())
}

fn may_have_deleted(result: &Result<Outcome, Failure>) -> bool {
    match result {
        Ok(outcome) => matches!(outcome, Outcome::Appended(_)),
        Err(failure) => failure.may_have_applied(),
    }
}

#[cfg(test)]
mod tests {
    use annals_core::projection::RunStatus;

    use super::*;
    use crate::fixtures::{self, failed_partition, partition};

    #[test]
    fn a_retry_resumes_at_the_failed_event_and_a_skip_after_it() {
        for (skips, through, failed_with) in
            [(false, 9, None), (true, 10, failures::SKIP_REQUESTED)]
        {
            let failure = failed_partition(9, Some(Revision::FIRST));
            let failed = BTreeMap::from([(partition("a"), failure)]);
            let (change, positions) = retry_partitions(&fixtures::projection(), failed, skips);

            let Change::Retry { failures, .. } = change else {
                panic!("partitions are retried");
            };
            assert_eq!(
                failures,
                [(partition("a"), failed_partition(through, failed_with))]
            );
            assert_eq!(positions, [Position::new(10)]);
        }
    }

    #[test]
    fn a_fault_without_an_event_can_be_retried_but_not_skipped() {
        let projection = Projection {
            status: RunStatus::Faulted(Reason::new("the script is invalid")),
            ..fixtures::projection()
        };
        assert!(matches!(
            resume_faulted(&projection, false),
            Ok((Change::Enable { .. }, _))
        ));
        assert!(resume_faulted(&projection, true).is_err());
    }
}
