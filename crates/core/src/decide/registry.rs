//! Decides a change to the registry of projections ([`crate::projection`]).

use std::sync::Arc;

use bytes::Bytes;

use super::{Decision, Heads, Placing, own_event, rejection, violation};
use crate::event::Content;
use crate::head::State;
use crate::projection::published::Status;
use crate::projection::{
    ALL, Answer, Change, Charge, DELETED, Effects, Ending, Folded, Generation, Id, Mode, Name,
    PROJECTIONS_MAX, Projection, REGISTRY, Rebuild, RunStatus, Schema, charge, published,
};
use crate::{Expected, Outcome, Position, Revision, StreamName};

const CREATED: &str = "$ProjectionCreated";
const CHANGED: &str = "$ProjectionChanged";

pub(super) fn decide_change<H: Heads>(heads: &H, change: &Change) -> Result<Decision, H::Error> {
    let unchanged = |answer| Ok(Decision::of(Outcome::Projection(answer)));
    if let Change::Assign(nodes) = change {
        return Ok(assign(heads, nodes));
    }
    let registry = heads.projections();

    // Unwrap a conditional change, if the projection still has the expected definition.
    if let Change::IfDefined {
        projection,
        definition,
        change,
    } = change
    {
        let found = change.name().and_then(|name| registry.named(name.as_str()));
        let is_same = found.is_some_and(|found| {
            found.id == *projection && found.newest_definition() == *definition
        });
        return if is_same {
            decide_change(heads, change)
        } else {
            unchanged(Answer::NotFound)
        };
    }

    // Place the new definition first, because the registry entry refers to its revision. It is
    // discarded if the change turns out to be rejected.
    let mut place = Placing::new(heads);
    let mut defined = Revision::FIRST;
    if let Some((name, definition)) = change.name().zip(change.definition()) {
        let stream = name.definitions();
        if heads.head(&stream)?.tombstoned {
            return Ok(Decision::of(rejection(
                heads,
                vec![violation(0, stream, Expected::Any, State::Tombstoned)],
            )));
        }
        let existing = registry.named(name.as_str());
        let status = existing.map_or(Status::Enabled, |existing| Status::of(existing));
        let event = published::definition(&stream, place.next_position(), definition, status);
        defined = place.event(&stream, event)?;
    }

    let schema = change
        .definition()
        .and_then(|json| Schema::in_definition(json));

    // Compute the new registry entry.
    let before = if let Change::End { projection, .. }
    | Change::Fence { projection }
    | Change::ReplaceReason { projection, .. } = change
    {
        registry.get(*projection)
    } else {
        change.name().and_then(|name| registry.named(name.as_str()))
    };
    let next = match (before, change) {
        (Some(before), _) => match changed(before, change, defined, schema, heads.tail()) {
            Ok(next) => next,
            Err(answer) => return unchanged(answer),
        },
        (None, Change::Create { .. }) if registry.len() >= PROJECTIONS_MAX => {
            return unchanged(Answer::TooMany);
        }
        (
            None,
            Change::Create {
                name,
                mode,
                emits,
                definition,
            },
        ) => {
            write(&mut place, heads, ALL, CREATED, name.as_bytes().clone())?;
            let id = Id::new(
                registry
                    .last_id()
                    .checked_add(1)
                    .expect("2^32 projections are out of reach"),
            );
            Projection {
                schema,
                charge: Charge::of(definition),
                ..created(id, name.clone(), defined, *mode, *emits)
            }
        }
        (None, _) => return unchanged(Answer::NotFound),
    };
    if before.is_none() && charge::overlaps_other_account(&registry, &next) {
        return unchanged(Answer::NameTaken);
    }
    if let Err(exhausted) = charge::admit(&registry, &next) {
        return unchanged(Answer::ShareExhausted(exhausted));
    }
    let next = Arc::new(next);

    // Record the change as events, from which a restore can rebuild the registry.
    let is_deleted = matches!(change, Change::Delete { .. });
    if is_deleted {
        let name = next.name.as_bytes().clone();
        write(&mut place, heads, ALL, DELETED, name)?;
    }
    if let Some(status) = before.and_then(|before| status_to_restate(before, &next, change)) {
        // The expiry of scripts looks for this event directly before that of the registry.
        restate(&mut place, heads, &next, status)?;
    }
    if !change.is_for_erasure() {
        let event_type = if is_deleted { DELETED } else { CHANGED };
        // These events are permanent, and a script's error can quote an event that is erased later.
        let entry = next.without_reasons().encode();
        write(&mut place, heads, REGISTRY, event_type, entry)?;
    }

    // Remove the views of every generation that the projection no longer has.
    let mut removed = Vec::new();
    if let Some(before) = before {
        for generation in before.generations() {
            if is_deleted || next.generation(generation.number).is_none() {
                removed.push((next.id, generation.number));
            }
        }
    }

    let new_registry = if is_deleted {
        registry.without(next.id)
    } else {
        registry.with(Arc::clone(&next))
    };
    let effects = Effects {
        registry: Some(new_registry),
        removed,
        folded: retried(&next, change),
    };
    let outcome = Outcome::Projection(Answer::Changed(next));
    Ok(Decision {
        events: place.into_events(),
        projections: Some(Box::new(effects)),
        ..Decision::of(outcome)
    })
}

/// Returns the new status if the latest event of `$projections-NAME` no longer describes the projection.
fn status_to_restate(before: &Projection, next: &Projection, change: &Change) -> Option<Status> {
    if matches!(change, Change::Delete { .. }) {
        return Some(Status::Deleted);
    }
    // The script of a rebuild is written before it is live, and may never become so.
    let concerns_rebuild = matches!(change, Change::Rebuild { .. } | Change::Switch { .. });
    let status = Status::of(next);
    if concerns_rebuild || status != Status::of(before) {
        Some(status)
    } else {
        None
    }
}

/// Records this status for the live definition of a projection.
fn restate<H: Heads>(
    place: &mut Placing<'_, H>,
    heads: &H,
    projection: &Projection,
    status: Status,
) -> Result<(), H::Error> {
    let stream = projection.name.definitions();
    if heads.head(&stream)?.tombstoned {
        return Ok(());
    }
    let revision = projection.definition;
    let json = heads.data_at(&stream, revision)?;
    let position = place.next_position();
    if let Some(event) = published::restatement(&stream, position, &json, revision, status) {
        place.event(&stream, event)?;
    }
    Ok(())
}

fn created(id: Id, name: Name, definition: Revision, mode: Mode, emits: bool) -> Projection {
    Projection {
        id,
        name,
        definition,
        mode,
        status: RunStatus::Running,
        emits,
        epoch: 0,
        version: 0,
        live: Generation::new(1),
        rebuild: None,
        inline: None,
        node: None,
        last_generation: 1,
        schema: None,
        charge: None,
    }
}

/// Returns a projection after a change. `defined` and `schema` are the revision and the schema of the
/// change's definition, if it has one. The error is the outcome if nothing is to be done.
fn changed(
    before: &Arc<Projection>,
    change: &Change,
    defined: Revision,
    schema: Option<Arc<Schema>>,
    tail: Position,
) -> Result<Projection, Answer> {
    let same = || Err(Answer::Changed(Arc::clone(before)));
    let superseded = || Err(Answer::Superseded(Some(before.live.checkpoint)));
    let mut next = Projection {
        version: before.version.wrapping_add(1),
        ..Projection::clone(before)
    };
    // Any change detaches an inline projection. A runner continues from the tail, and attaches it
    // again when it can.
    if next.inline.take().is_some() {
        next.live.checkpoint.position = tail;
    }
    match change {
        Change::Create { .. } => return Err(Answer::NameTaken),
        Change::Assign(_) | Change::IfDefined { .. } => return same(),
        Change::Update {
            emits, definition, ..
        } => {
            // The views are kept, and with them their index entries.
            let no_schema = Schema::default();
            let old_schema = before.schema.as_deref().unwrap_or(&no_schema);
            let new_schema = schema.as_deref().unwrap_or(&no_schema);
            if before.status != RunStatus::Completed && !old_schema.has_same_indexes(new_schema) {
                return Err(Answer::IndexesChanged);
            }
            next.schema = schema;
            next.charge = Charge::of(definition);
            next.definition = defined;
            next.emits = emits.unwrap_or(before.emits);
            next.rebuild = None;
            match before.status {
                RunStatus::Completed => reset(&mut next),
                RunStatus::Faulted(_) => next.status = RunStatus::Running,
                RunStatus::Running | RunStatus::Stopped | RunStatus::Aborted => {}
            }
        }
        Change::Enable { .. } if before.is_running() => return same(),
        Change::Enable { .. } => next.status = RunStatus::Running,
        Change::Disable { .. } if !before.is_running() => return same(),
        Change::Disable { abort, .. } => {
            next.status = if *abort {
                RunStatus::Aborted
            } else {
                RunStatus::Stopped
            }
        }
        Change::Reset { .. } => reset(&mut next),
        Change::Delete { .. } if before.is_running() => return Err(Answer::Runs),
        Change::Delete { .. } => next.version = before.version,
        Change::Rebuild { definition, .. } => {
            if let Some(charge) = &mut next.charge {
                charge.start_rebuild(definition);
            }
            next.rebuild = Some(Rebuild {
                generation: next_generation(&mut next),
                definition: defined,
                fault: None,
                is_confirmed: false,
                schema,
            });
        }
        Change::CancelRebuild { .. } if before.rebuild.is_none() => return same(),
        Change::CancelRebuild { .. } => next.rebuild = None,
        Change::ConfirmRebuild { generation, .. } => match &mut next.rebuild {
            Some(rebuild) if rebuild.generation.number == *generation => {
                rebuild.is_confirmed = true
            }
            Some(_) | None => return superseded(),
        },
        Change::Switch { version, .. }
        | Change::Retry { version, .. }
        | Change::Skip { version, .. }
        | Change::ReplaceReason { version, .. }
            if *version != before.version =>
        {
            return superseded();
        }
        Change::Switch { .. } => {
            let Some(new) = before.running_rebuild() else {
                return superseded();
            };

            // The rebuild may be ahead of a faulted generation, which can have skipped events that
            // it does not select without recording a checkpoint.
            let rebuilt = new.generation.checkpoint.position;
            let live = before.live.checkpoint.position;
            let has_caught_up = rebuilt == live || (rebuilt > live && before.is_faulted());
            if !has_caught_up || new.needs_confirmation() {
                return superseded();
            }

            next.live = Generation {
                quiet_through: before.live.quiet_through,
                results_due: true,
                ..new.generation
            };
            next.definition = new.definition;
            next.schema = new.schema.clone();
            if let Some(charge) = &mut next.charge {
                charge.switch();
            }
            next.rebuild = None;
            next.status = RunStatus::Running;
        }
        Change::Retry { .. } | Change::Fence { .. } => {}
        Change::ReplaceReason {
            generation, reason, ..
        } => match next.fault_mut(*generation) {
            Some(fault) => *fault = reason.clone(),
            None => return superseded(),
        },
        Change::Skip { .. } if !before.is_faulted() || before.live.checkpoint.position >= tail => {
            return superseded();
        }
        Change::Skip { .. } => {
            next.live.checkpoint.position = before.live.checkpoint.position.next();
            next.status = RunStatus::Running;
        }
        Change::End {
            version,
            generation,
            after,
            ending,
            ..
        } => {
            let checkpoint = before
                .generation(*generation)
                .map(|generation| generation.checkpoint);
            let is_at_checkpoint =
                checkpoint.is_some_and(|checkpoint| checkpoint.position == *after);
            if !before.takes_steps(*generation) || before.version != *version || !is_at_checkpoint {
                return Err(Answer::Superseded(checkpoint));
            }
            let ended_rebuild = next
                .rebuild
                .as_mut()
                .filter(|new| new.generation.number == *generation);
            match (ending, ended_rebuild) {
                (Ending::Faulted(reason), Some(new)) => new.fault = Some(reason.clone()),
                (Ending::Faulted(reason), None) => next.status = RunStatus::Faulted(reason.clone()),
                (Ending::Completed, _) => next.status = RunStatus::Completed,
            }
        }
    }
    Ok(next)
}

fn next_generation(projection: &mut Projection) -> Generation {
    projection.last_generation = projection
        .last_generation
        .checked_add(1)
        .expect("2^32 generations are out of reach");
    Generation::new(projection.last_generation)
}

/// Gives the projection a new generation in place of all others. It runs, unless it was disabled.
fn reset(projection: &mut Projection) {
    projection.epoch = projection.epoch.saturating_add(1);
    projection.live = next_generation(projection);
    projection.rebuild = None;
    projection.status = match projection.status {
        RunStatus::Running | RunStatus::Faulted(_) | RunStatus::Completed => RunStatus::Running,
        RunStatus::Stopped => RunStatus::Stopped,
        RunStatus::Aborted => RunStatus::Aborted,
    };
}

/// Returns the failed partitions that a change rewrites.
fn retried(projection: &Projection, change: &Change) -> Option<Folded> {
    let Change::Retry { failures, .. } = change else {
        return None;
    };
    Some(Folded {
        projection: projection.id,
        generation: projection.live.number,
        position: projection.live.checkpoint.position,
        views: Vec::new(),
        keys: Vec::new(),
        failures: failures
            .iter()
            .map(|(partition, failure)| (partition.clone(), Some(failure.clone())))
            .collect(),
        attaches: false,
    })
}

/// Assigns projections to nodes. Versions do not change, because a step from the previous node is
/// still valid.
fn assign<H: Heads>(heads: &H, nodes: &[(Id, Option<u64>)]) -> Decision {
    let mut registry = heads.projections();
    for (id, node) in nodes {
        if let Some(before) = registry.get(*id) {
            registry = registry.with(Arc::new(Projection {
                node: *node,
                ..Projection::clone(before)
            }));
        }
    }
    let effects = Effects {
        registry: Some(registry),
        ..Effects::default()
    };
    Decision {
        projections: Some(Box::new(effects)),
        ..Decision::of(Outcome::Projection(Answer::Assigned))
    }
}

/// Writes to a stream about all projections, unless that has a tombstone.
fn write<H: Heads>(
    place: &mut Placing<'_, H>,
    heads: &H,
    stream: &'static str,
    event_type: &'static str,
    data: Bytes,
) -> Result<(), H::Error> {
    let stream = StreamName::new(stream).expect("the name of a stream");
    if !heads.head(&stream)?.tombstoned {
        let event = own_event(
            &stream,
            place.next_position(),
            event_type,
            Content::Binary,
            data,
        );
        place.event(&stream, event)?;
    }
    Ok(())
}
