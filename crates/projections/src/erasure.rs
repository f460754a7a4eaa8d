//! Removes erased content from the states of projections.
//!
//! The job of an erasure calls [`erase`] on the leader, after it has redacted events. The steps are:
//!
//! 1. Find the events, and the links to them, that a script can have received (`inputs`).
//! 2. *Fence* each projection that selects one. Its steps in flight are superseded, and its runner
//!    discards its events, its states and its script. Whatever it reads afterwards is a stub.
//! 3. Compare the checkpoints at the fence with the inputs, for every definition that the projection
//!    has had (`history`, `exposure`).
//! 4. If each partition is folded from one stream, fold the affected ones again (`refold`). Otherwise
//!    rebuild the projection if that is allowed (`rebuild`), or report it as manual.
//! 5. Replace fault reasons, and list the results and dead letters that the job must redact (`stale`).
//! 6. Report the copies that remain (`stale`, `outputs`).
//!
//! # Invariants
//! - Nothing is kept between calls except caches of the log. Every command is conditional or harmless
//!   when repeated, so a call can be cancelled, repeated, or run beside others.
//! - A generation that started after the redaction is never corrected, and neither are states that a finished
//!   run of the job has left clean (`finished`).
//! - A correction emits nothing, and changes no partition that did not receive an erased event.
//! - If it is unknown whether a projection has received an event, it counts as received.
//! - If it is unknown whether a result has the content, it is reported and not redacted.
//!
//! # Limitations
//! A script can carry data from one partition to another in a global variable. That is not traced.

mod exposure;
mod finished;
mod history;
mod inputs;
mod outputs;
mod partition;
mod rebuild;
mod refold;
mod scan;
mod stale;

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::erasure::{CopyKind, CopyState, CopyStatus, RedactedEvent};
use annals_core::projection::{Answer, Change, Id, Mode, Projection, Reason};
use annals_core::{Command, Housekeeping, Outcome, Position, Principal};
use annals_log::{Author, Component, Failure, LEADERLESS_MAX, blocking};
use annals_raft::{Route, WaitLimits};
use annals_store::Store;
use futures::future::{BoxFuture, try_join_all};

use self::exposure::Exposure;
pub use self::finished::FinishedRun;
use self::finished::{Finding, Unaccepted};
use self::history::{Histories, History};
use self::inputs::Inputs;
use self::refold::Refolded;
use crate::handle::Projections;
use crate::{failures, permissions};

/// How long to wait for a command to be committed.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of [`erase`].
#[derive(Debug, Default)]
pub struct Erased {
    /// The entries for the report. Each is done or manual.
    ///
    /// There is one of the kind [`CopyKind::ProjectionStates`] for each projection that may have read an
    /// event. Entries of other kinds name a projection too, and are always manual.
    pub copies: Vec<CopyStatus>,
    /// The results and dead letters of the affected partitions, ascending. The caller must redact them.
    pub redact: Vec<Position>,
    /// The last result from each stream whose results an entry reports as kept. Entries name no such stream, because
    /// its name may have the content.
    pub staying: Vec<Position>,
}

/// Returns the result that [`erase`] is expected to have for these events. It changes nothing.
///
/// An entry is pending if the search for links or for results was not completed by the deadline. The results
/// may include a latest one that a rebuild would confirm, and that would therefore stay.
///
/// # Errors
/// The store cannot be read.
pub async fn preview(
    projections: &Projections,
    events: &[RedactedEvent],
    rebuild_as: Option<&Arc<Principal>>,
    deadline: Instant,
) -> Result<Erased, Failure> {
    let store = projections.log.store();
    let mut histories = Histories::load(store).await?;
    let mut expected = Erased::default();
    while let Some(batch) = histories.next_batch(store).await? {
        let inputs = Inputs::for_preview(projections, events, &batch, deadline).await?;
        let part = preview_batch(projections, &batch, inputs, rebuild_as, deadline).await?;
        expected.copies.extend(part.copies);
        expected.redact.extend(part.redact);
        expected.staying.extend(part.staying);
    }
    Ok(expected)
}

/// Returns the expected result for some projections.
async fn preview_batch(
    projections: &Projections,
    histories: &[Arc<History>],
    inputs: Arc<Inputs>,
    rebuild_as: Option<&Arc<Principal>>,
    deadline: Instant,
) -> Result<Erased, Failure> {
    let store = projections.log.store();
    let mut copies = Vec::new();
    let mut redact = Vec::new();
    let mut staying = Vec::new();
    for history in histories {
        let entry = store.projections().get(history.entry.id).cloned();
        let exposure = Exposure::of(history, &inputs, entry.clone(), store.tail()).await;
        let name = history.entry.name.as_str();
        if exposure.is_empty() {
            if !inputs.is_complete && entry.is_some() && history.resolves_links() {
                let detail =
                    "it may have read the events through links, which the erasure will check";
                copies.push(states_entry(history, CopyState::Pending, detail));
            }
            continue;
        }

        let rebuild = may_rebuild(projections, rebuild_as, history).await?;
        let (state, detail) = match &entry {
            Some(entry) => expected(projections, entry, &exposure, &inputs, rebuild).await?,
            None => (CopyState::Done, DELETED.to_owned()),
        };
        if is_reported(history, entry.as_deref()) {
            copies.push(states_entry(history, state, detail));
        }

        // Search for the results as if the states had just been corrected.
        let clean_after = match &entry {
            _ if state != CopyState::Done => None,
            Some(entry) if exposure.states.is_empty() => Some(clean_since(store, history, entry)),
            Some(_) | None => Some(store.tail()),
        };
        let search = stale::find(projections, history, &exposure, clean_after, None, rebuild);
        match tokio::time::timeout_at(deadline.into(), search).await {
            Ok(found) => {
                let found = found?;
                copies.extend(found.copies);
                redact.extend(found.redact);
                staying.extend(found.staying);
            }
            Err(_elapsed) => {
                let detail =
                    "the search for its results took too long; the erasure will complete it";
                copies.push(CopyStatus::new(
                    CopyKind::ResultStreams,
                    name,
                    CopyState::Pending,
                    detail,
                ));
            }
        }
        let remaining = outputs::remaining(projections, history, &exposure, &inputs, rebuild);
        copies.extend(remaining.await?);
    }
    Ok(Erased {
        copies,
        redact,
        staying,
    })
}

/// Returns those of the events that no erasure has redacted.
///
/// # Errors
/// The store cannot be read.
pub async fn unredacted(
    projections: &Projections,
    events: Vec<RedactedEvent>,
) -> Result<Vec<RedactedEvent>, Failure> {
    let cache = projections.erasure_cache.clone();
    with_store(projections, move |store| {
        let mut remaining = Vec::new();
        for event in events {
            if cache
                .redacted_at(store, Position::new(event.position))?
                .is_none()
            {
                remaining.push(event);
            }
        }
        Ok(remaining)
    })
    .await
}

/// Corrects the states of all projections that may have read these events, which must be redacted.
/// It rebuilds those that cannot be corrected otherwise and that `rebuild_as` may change, and waits for them.
///
/// Afterwards no step that was computed from the content can be applied, except for the projections that
/// are reported as manual. The future may be dropped at any time.
///
/// `earlier` is the finished run of the same job that has examined all these events, if there is one.
///
/// # Errors
/// The store cannot be read, or the log cannot be reached. Call it again.
pub async fn erase(
    projections: &Projections,
    events: &[RedactedEvent],
    rebuild_as: Option<&Arc<Principal>>,
    earlier: Option<&FinishedRun>,
) -> Result<Erased, Failure> {
    let store = projections.log.store();
    let mut histories = Histories::load(store).await?;
    let mut erased = Erased::default();
    while let Some(batch) = histories.next_batch(store).await? {
        let inputs = Inputs::redacted(projections, events, &batch).await?;

        // A long rebuild of one projection must not delay the others. Nearly every log has only one batch.
        let each = batch
            .iter()
            .map(|history| erase_in(projections, history, &inputs, rebuild_as, earlier));
        for part in try_join_all(each).await? {
            erased.copies.extend(part.copies);
            erased.redact.extend(part.redact);
            erased.staying.extend(part.staying);
        }
    }
    erased.redact.sort_unstable();
    erased.redact.dedup();
    Ok(erased)
}

const DELETED: &str = "the projection was deleted with its states";
const UNKNOWN_SKIPS: &str = ". The new states may include events that had been skipped, because the records of \
                             failed events are incomplete";
const UNAFFECTED: &str = "its current states were not folded from the events. If it was rebuilt since \
                          it read them, the states also lack all events that retention had removed";

/// The outcome for the states of one projection, with the detail for the report.
enum Correction {
    Done {
        detail: String,
        /// What the projection writes after this position is free of the content.
        clean_after: Position,
    },
    Manual(String),
}

impl Correction {
    /// Returns the entry for the report, and `clean_after` unless the states still have the content.
    fn into_parts(self, history: &History) -> (CopyStatus, Option<Position>) {
        match self {
            Correction::Done {
                detail,
                clean_after,
            } => {
                let report = states_entry(history, CopyState::Done, detail);
                (report, Some(clean_after))
            }
            Correction::Manual(detail) => (states_entry(history, CopyState::Manual, detail), None),
        }
    }
}

/// Erases the events in one projection, which may have been deleted.
#[inline(never)]
fn erase_in<'a>(
    projections: &'a Projections,
    history: &'a Arc<History>,
    inputs: &'a Arc<Inputs>,
    rebuild_as: Option<&'a Arc<Principal>>,
    earlier: Option<&'a FinishedRun>,
) -> BoxFuture<'a, Result<Erased, Failure>> {
    // Boxed, or each of the two strategies of `try_join_all` would compile the whole refold.
    Box::pin(erase_inputs(
        projections,
        history,
        inputs,
        rebuild_as,
        earlier,
    ))
}

async fn erase_inputs(
    projections: &Projections,
    history: &Arc<History>,
    inputs: &Arc<Inputs>,
    rebuild_as: Option<&Arc<Principal>>,
    earlier: Option<&FinishedRun>,
) -> Result<Erased, Failure> {
    let store = projections.log.store();
    let id = history.entry.id;
    let name = history.entry.name.as_str();

    // A projection that the earlier run had no reason to list has read nothing but stubs.
    let finding = earlier.map_or(Finding::Open, |run| run.finding(name));
    let would_be_listed = is_reported(history, store.projections().get(id).map(Arc::as_ref));
    let was_unaffected = finding == Finding::Unlisted && would_be_listed;
    if was_unaffected || !exposure::selects_any(history, inputs).await {
        return Ok(Erased::default());
    }

    // After the fence, the checkpoints show what the projection has read. One that `apply` folds has no
    // runner, and nothing in flight.
    let mut entry = store.projections().get(id).cloned();
    if entry.as_ref().is_some_and(|entry| entry.inline.is_none()) {
        entry = fence(projections, id).await?;
    }
    let exposure = Exposure::of(history, inputs, entry.clone(), store.tail()).await;
    if exposure.is_empty() {
        return Ok(Erased::default());
    }

    // Correct the states first, because a new fault could quote one that is not corrected yet.
    let rebuild = may_rebuild(projections, rebuild_as, history).await?;
    let (states, clean_after) = match (finding, &entry) {
        (Finding::Corrected(corrected), _) => {
            // A generation that never had the content has written no result with it, even before that run ended.
            let unaffected = entry.as_deref().filter(|_| exposure.states.is_empty());
            let since = unaffected.map_or(corrected.at, |entry| clean_since(store, history, entry));
            (corrected.report.clone(), Some(since.min(corrected.at)))
        }
        (Finding::Open | Finding::Unlisted, Some(entry)) => {
            let correction = correct(projections, history, entry, &exposure, inputs, rebuild);
            correction.await?.into_parts(history)
        }
        (Finding::Open | Finding::Unlisted, None) => {
            let report = states_entry(history, CopyState::Done, DELETED);
            (report, Some(store.tail()))
        }
    };
    for generation in &exposure.quoting {
        replace_reason(projections, id, *generation).await?;
    }

    // Results that an earlier run has accepted stay. They are clean, but a search cannot always tell that again.
    let has_settled_results = finding.has_settled_results();
    let mut erased = if has_settled_results {
        stale::find_dead_letters(projections, history, &exposure, clean_after).await?
    } else {
        let among = unaccepted(projections, history, earlier).await?;
        stale::find(projections, history, &exposure, clean_after, among, rebuild).await?
    };
    if is_reported(history, entry.as_deref()) {
        let CopyStatus { state, detail, .. } = &states;
        tracing::info!(projection = name, ?state, detail, "erasure in a projection");
        erased.copies.push(states);
    }
    let has_permission = rebuild || has_settled_results;
    let remaining = outputs::remaining(projections, history, &exposure, inputs, has_permission);
    erased.copies.extend(remaining.await?);
    Ok(erased)
}

/// Returns the results that an earlier run has left, or `None` if any result of a projection may be among them.
async fn unaccepted(
    projections: &Projections,
    history: &History,
    earlier: Option<&FinishedRun>,
) -> Result<Option<Unaccepted>, Failure> {
    let Some(run) = earlier else {
        return Ok(None);
    };
    let Finding::Corrected(corrected) = run.finding(history.entry.name.as_str()) else {
        return Ok(None);
    };

    // The run may have lacked the permission to search the results of a deleted projection.
    if !history.has_outlasted(corrected.at) {
        return Ok(None);
    }
    let run = run.clone();
    with_store(projections, move |store| run.unaccepted(store)).await
}

/// True if there is a principal, and it may change a projection. A deleted one counts with its last owner.
async fn may_rebuild(
    projections: &Projections,
    principal: Option<&Arc<Principal>>,
    history: &Arc<History>,
) -> Result<bool, Failure> {
    let Some(principal) = principal.cloned() else {
        return Ok(false);
    };
    let history = Arc::clone(history);
    with_store(projections, move |store| {
        let registry = store.projections();
        let entry = registry
            .get(history.entry.id)
            .map_or(&history.entry, Arc::as_ref);
        permissions::may_modify(store, &principal, entry)
    })
    .await
}

/// Corrects the generations that may have folded the events. `fenced` is the entry at the fence.
async fn correct(
    projections: &Projections,
    history: &History,
    fenced: &Projection,
    exposure: &Exposure,
    inputs: &Arc<Inputs>,
    rebuild: bool,
) -> Result<Correction, Failure> {
    let store = projections.log.store();
    if exposure.states.is_empty() {
        return Ok(Correction::Done {
            detail: UNAFFECTED.to_owned(),
            clean_after: clean_since(store, history, fenced),
        });
    }

    // A rebuild has a higher number, and comes first: it may replace the live generation at any time.
    let mut first_missing = None;
    let mut may_include_skipped = false;
    let mut obstacle = exposure.obstacle().map(str::to_owned);
    for (generation, reach) in exposure.states.iter().rev() {
        if obstacle.is_some() {
            break;
        }
        match refold::refold(projections, fenced.id, *generation, reach, inputs).await? {
            Refolded::Done {
                first_missing: at,
                has_unknown_skips,
            } => {
                first_missing = at.or(first_missing);
                may_include_skipped |= has_unknown_skips;
            }
            Refolded::Impossible(why) => obstacle = Some(why),
        }
    }

    let mut detail = refolded_detail(exposure, "were", first_missing);
    if may_include_skipped {
        detail.push_str(UNKNOWN_SKIPS);
    }
    match obstacle {
        None => Ok(Correction::Done {
            detail,
            clean_after: store.tail(),
        }),
        Some(why) if rebuild => rebuild::replace(projections, fenced.id, exposure, &why).await,
        Some(why) => Ok(Correction::Manual(rebuild::instruction(fenced, &why))),
    }
}

/// Returns the position after which the outputs of a projection are clean, if its current states are unaffected.
fn clean_since(store: &Store, history: &History, entry: &Projection) -> Position {
    if history.entry.live.number != entry.live.number {
        return store.tail();
    }
    // The results up to a restore were written from the states that it has replaced.
    let restored = entry.live.recomputed_through.unwrap_or_default();
    history.live_since.max(restored)
}

/// Returns the state and the detail with which [`correct`] is expected to end.
async fn expected(
    projections: &Projections,
    entry: &Projection,
    exposure: &Exposure,
    inputs: &Arc<Inputs>,
    rebuild: bool,
) -> Result<(CopyState, String), Failure> {
    if exposure.states.is_empty() {
        return Ok((CopyState::Done, UNAFFECTED.to_owned()));
    }
    let Some(why) = exposure.obstacle() else {
        let mut first_missing = None;
        if let Some(reach) = exposure.states.get(&entry.live.number) {
            first_missing = refold::first_missing(projections, entry, reach, inputs).await?;
        }
        let detail = refolded_detail(exposure, "will be", first_missing);
        return Ok((CopyState::Done, detail));
    };
    if !rebuild {
        return Ok((CopyState::Manual, rebuild::instruction(entry, why)));
    }
    Ok(match rebuild::blocker(projections, entry, why) {
        Some(detail) => (CopyState::Manual, detail),
        None => (
            CopyState::Done,
            format!(
                "it will be rebuilt, because {why}. The new states will also lack all events that \
                 retention has removed"
            ),
        ),
    })
}

fn refolded_detail(exposure: &Exposure, verb: &str, first_missing: Option<Position>) -> String {
    let counts = exposure.states.values().map(|reach| reach.streams.len());
    let count = counts.max().unwrap_or_default();
    let detail =
        format!("the affected partitions ({count}) {verb} folded again without the events");
    match first_missing {
        None => detail,
        Some(first) => format!(
            "{detail}. The new states are incomplete: they also lack events that retention has removed, \
             that were skipped, or that the script fails on, the first at position {first}"
        ),
    }
}

/// False for a deleted transient or one-time projection that has left no keys. Clients create many of them.
fn is_reported(history: &History, entry: Option<&Projection>) -> bool {
    entry.is_some()
        || history.entry.mode == Mode::Continuous
        || outputs::may_have_computed_keys(history)
}

/// Returns the entry for the states of a projection, which also reports the partition keys that may remain.
fn states_entry(history: &History, state: CopyState, detail: impl Into<String>) -> CopyStatus {
    let name = &history.entry.name;
    let mut detail: String = detail.into();

    // An event that has neither created its partition nor caused a result leaves no trace of its key.
    if outputs::may_have_computed_keys(history) {
        detail = format!(
            "{detail}. Partition keys that it computed from the events may remain in `{}` and in the names \
             of its result streams, even if they are not listed as kept",
            name.partitions()
        );
    }
    CopyStatus::new(CopyKind::ProjectionStates, name.as_str(), state, detail)
}

/// Replaces the reason of a faulted generation, if it can quote an event or a state.
async fn replace_reason(projections: &Projections, id: Id, generation: u32) -> Result<(), Failure> {
    loop {
        let Some(entry) = projections.log.store().projections().get(id).cloned() else {
            return Ok(());
        };
        let Some(fault) = entry.fault(generation) else {
            return Ok(());
        };
        let reason = if generation == entry.live.number {
            // Any other fault is caused by the definition or by its owner.
            let Some(failed_event) = failures::faulted_at(&entry) else {
                return Ok(());
            };
            failures::erased_reason(&entry, failed_event)
        } else {
            Reason::new("An erasure has removed the reason. Start the rebuild again.")
        };
        if *fault == reason {
            return Ok(());
        }
        let replace = Change::ReplaceReason {
            projection: id,
            version: entry.version,
            generation,
            reason,
        };
        change(projections, replace).await?;
    }
}

/// Supersedes the steps of a projection that are in flight. Returns its new entry, or `None` if it was
/// deleted.
async fn fence(projections: &Projections, id: Id) -> Result<Option<Arc<Projection>>, Failure> {
    change(projections, Change::Fence { projection: id }).await
}

/// Commits a change. Returns the new entry, or `None` if the projection is not as the change expects.
async fn change(
    projections: &Projections,
    change: Change,
) -> Result<Option<Arc<Projection>>, Failure> {
    let author = Author::Component(Component::Projections);
    let command = Housekeeping::ChangeProjection(change).into();
    let answer = propose(projections, author, command)
        .await?
        .into_projection()?
        .map_err(|rejection| Failure::Inconsistent(rejection.violations))?;
    match answer {
        Answer::Changed(entry) => Ok(Some(entry)),
        Answer::Superseded(_) | Answer::NotFound => Ok(None),
        Answer::Stepped(_)
        | Answer::NameTaken
        | Answer::TooMany
        | Answer::ShareExhausted(_)
        | Answer::Runs
        | Answer::Assigned
        | Answer::IndexesChanged => {
            tracing::error!(?answer, "unexpected outcome of an erasure in a projection");
            Err(Failure::Broken)
        }
    }
}

/// Commits a command, and waits until this node has applied it. This node may have lost the leadership.
async fn propose(
    projections: &Projections,
    author: Author<'_>,
    command: Command,
) -> Result<Outcome, Failure> {
    let limits = WaitLimits {
        outcome: Instant::now() + COMMAND_TIMEOUT,
        leader: LEADERLESS_MAX,
    };
    let log = &projections.log;
    let outcome = log.propose(author, command, Route::Forward, limits).await?;
    log.read_barrier(Instant::now() + COMMAND_TIMEOUT).await?;
    Ok(outcome)
}

/// Runs a function that reads the store on a thread that may block.
async fn with_store<T: Send + 'static>(
    projections: &Projections,
    read: impl FnOnce(&Store) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let store = projections.log.store().clone();
    blocking(move || read(&store)).await
}
