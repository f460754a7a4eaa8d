//! Replaces all states of a projection that cannot be corrected one partition at a time.
//!
//! The runner does the work, as for any rebuild. This only starts it, confirms it and waits.
//!
//! A rebuild that is already running is never restarted, even if it has folded erased content. It may
//! finish, and another one follows. Otherwise frequent erasures would keep any rebuild from finishing.

use std::sync::Arc;
use std::time::Duration;

use annals_core::projection::{Change, Id, Mode, Projection, RunStatus};
use annals_log::Failure;
use annals_log::resumable::Halt;

use super::exposure::Exposure;
use super::history::Script;
use super::{Correction, DELETED, change, with_store};
use crate::definition::Definition;
use crate::handle::Projections;
use crate::waiting::halt_of;

/// The interval at which the progress is checked. A notification would come with every step.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the instruction for a projection that needs a rebuild, if the erasure does not allow one.
/// `why` says why it needs one.
pub(super) fn instruction(entry: &Projection, why: &str) -> String {
    let action = match status_blocker(entry) {
        Some(action) => action,
        None => {
            "Run `annals erasure retry` with `--rebuild`. A rebuild also loses the events that \
                 retention has removed"
                .to_owned()
        }
    };
    manual(why, &action)
}

/// Returns the instruction for a projection that cannot be rebuilt now, if that is so.
pub(super) fn blocker(projections: &Projections, entry: &Projection, why: &str) -> Option<String> {
    if let Some(action) = status_blocker(entry) {
        return Some(manual(why, &action));
    }
    if entry.mode == Mode::Continuous
        && let Some(halt) = lasting_halt(projections, entry)
    {
        let action = format!(
            "No rebuild can run, because {halt}. Then run `annals erasure retry` with `--rebuild`"
        );
        return Some(manual(why, &action));
    }
    if is_disk_full(projections) {
        let action = "The leader's disk is too full for a rebuild. Free space, and run \
                      `annals erasure retry` with `--rebuild`";
        return Some(manual(why, action));
    }
    None
}

fn manual(why: &str, action: &str) -> String {
    format!("its states may have erased content, and need a rebuild because {why}. {action}")
}

fn status_blocker(entry: &Projection) -> Option<String> {
    let name = &entry.name;
    if matches!(entry.status, RunStatus::Stopped | RunStatus::Aborted) {
        return Some(format!(
            "It is stopped. Run `annals projection resume {name}` and then `annals erasure retry` with \
             `--rebuild`, or delete the projection"
        ));
    }
    if entry.mode != Mode::Continuous && entry.emits {
        return Some(format!(
            "A one-time projection can only be reset, and would then emit its events again. Run \
             `annals projection reset {name}` or delete it, and then `annals erasure retry`"
        ));
    }
    None
}

/// Returns the halt of a projection's runner, unless it is a pause, which also stops the job of the erasure.
fn lasting_halt(projections: &Projections, entry: &Projection) -> Option<Halt> {
    halt_of(projections, entry).filter(|halt| *halt != Halt::Paused)
}

fn is_disk_full(projections: &Projections) -> bool {
    let status = projections.log.status();
    let this_node = status
        .members
        .iter()
        .find(|member| member.id == status.node);
    this_node.is_some_and(|member| member.disk.is_some_and(|disk| disk.rejects_appends))
}

/// Returns once no generation that `exposure` names is left, or it cannot be replaced.
pub(super) async fn replace(
    projections: &Projections,
    id: Id,
    exposure: &Exposure,
    why: &str,
) -> Result<Correction, Failure> {
    let store = projections.log.store();
    let is_exposed = |generation: u32| exposure.states.contains_key(&generation);
    let mut has_started = false;
    loop {
        let Some(entry) = store.projections().get(id).cloned() else {
            return Ok(Correction::Done {
                detail: DELETED.to_owned(),
                clean_after: store.tail(),
            });
        };
        if !entry.generations().any(|of| is_exposed(of.number)) {
            return finish(projections, &entry, why).await;
        }
        if let Some(detail) = blocker(projections, &entry, why) {
            return Ok(Correction::Manual(detail));
        }

        let name = entry.name.clone();
        let next = match &entry.rebuild {
            // A rebuild would continue beyond the point at which such a projection has ended.
            _ if entry.mode != Mode::Continuous => Change::Reset { name },
            Some(rebuild) if rebuild.fault.is_none() => {
                if !rebuild.needs_confirmation() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
                // The history is incomplete, which `--rebuild` accepts in advance.
                let generation = rebuild.generation.number;
                Change::ConfirmRebuild { name, generation }
            }
            // Only the faulted rebuild has the content.
            Some(_) if !is_exposed(entry.live.number) => Change::CancelRebuild { name },
            Some(_) if has_started => {
                let action = format!(
                    "The rebuild has failed: see `annals projection show {name}`. Fix the script with \
                     `annals projection rebuild`, and then run `annals erasure retry`"
                );
                return Ok(Correction::Manual(manual(why, &action)));
            }
            None if has_started => {
                let action =
                    "The rebuild was cancelled. Run `annals erasure retry` with `--rebuild`";
                return Ok(Correction::Manual(manual(why, action)));
            }
            Some(_) | None => {
                let definition = Definition {
                    rebuild_rate: None,
                    has_earlier_states: false,
                    ..live_definition(projections, &entry).await?
                };
                let definition = definition.encode();
                Change::Rebuild { name, definition }
            }
        };

        // The condition keeps concurrent erasures from replacing each other's rebuild.
        let is_start = matches!(next, Change::Rebuild { .. });
        let conditional = Change::IfDefined {
            projection: id,
            definition: entry.newest_definition(),
            change: Box::new(next),
        };
        if change(projections, conditional).await?.is_some() && is_start {
            tracing::info!(projection = %entry.name, "rebuilding the projection for an erasure");
            has_started = true;
        }
    }
}

/// Waits until the runner has written the results of the new states, so that redacting the old ones
/// leaves no partition without a result.
async fn finish(
    projections: &Projections,
    entry: &Projection,
    why: &str,
) -> Result<Correction, Failure> {
    let store = projections.log.store();
    let clean_after = store.tail();
    let script = Script::of(store, &live_definition(projections, entry).await?)?;
    let writes_results = |current: &Arc<Projection>| {
        current.definition == entry.definition && current.is_running() && current.live.results_due
    };
    while script.filter.source().produces_results
        && store
            .projections()
            .get(entry.id)
            .is_some_and(writes_results)
        && !is_disk_full(projections)
        && lasting_halt(projections, entry).is_none()
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let action = if entry.mode == Mode::Continuous {
        "rebuilt"
    } else {
        "reset"
    };
    let detail = format!(
        "it was {action}, because {why}. The new states also lack all events that retention has removed"
    );
    Ok(Correction::Done {
        detail,
        clean_after,
    })
}

async fn live_definition(
    projections: &Projections,
    entry: &Projection,
) -> Result<Definition, Failure> {
    let name = entry.name.clone();
    let revision = entry.definition;
    with_store(projections, move |store| {
        Definition::load(store, &name, revision)
    })
    .await
}
