//! Decides the step of a projection ([`crate::projection`]).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Decision, Heads, Placed, Placing, rejection, state_of, violation};
use crate::archive;
use crate::event::{Content, Event, EventType, own_id};
use crate::head::State;
use crate::projection::step::{PlannedEvent, WrittenStream};
use crate::projection::{
    Answer, Checkpoint, Effects, Folded, Generation, NEW_PARTITION, Name, Projection, Step, inline,
};
use crate::{Append, Expected, Outcome, Position, Properties, Revision, Role, StreamName, Target};

pub(super) fn decide_step<H: Heads>(heads: &H, step: &Step) -> Result<Decision, H::Error> {
    let superseded = |checkpoint| {
        let answer = Answer::Superseded(checkpoint);
        Ok(Decision::of(Outcome::Projection(answer)))
    };
    let registry = heads.projections();
    let found = registry.get(step.projection);
    let Some(projection) = found else {
        return superseded(None);
    };
    let Some(generation) = projection.generation(step.generation) else {
        return superseded(None);
    };

    // The step must start exactly at the current checkpoint and version. This makes it take effect
    // once, even if it is proposed twice or by two runners.
    let before = generation.checkpoint;
    let follows = before.position == step.after && projection.version == step.version;
    let is_in_range = step.after <= step.through && step.through <= heads.tail();
    if !follows || !is_in_range || !accepts(projection, step) {
        return superseded(Some(before));
    }

    // A view without its keys would be missing from the indexes.
    let is_indexed = projection.indexed_schema(step.generation).is_some();
    let expected_keys = if is_indexed { step.views.len() } else { 0 };
    if step.keys.len() != expected_keys {
        return superseded(Some(before));
    }

    let events = match place(heads, step, &projection.name)? {
        Ok(events) => events,
        Err(rejected) => return Ok(Decision::of(rejected)),
    };

    // Advance the generation. A step that keeps its checkpoint increments the version instead.
    let checkpoint = Checkpoint {
        position: step.through,
        digest: step.digest_after(before.digest),
    };
    let mut next = projection.with(Generation {
        checkpoint,
        events: generation.events.saturating_add(step.events.into()),
        failed: step.failed,
        results_due: generation.results_due && !step.completes_results,
        first_missing: generation.first_missing.or(step.first_missing),
        ..*generation
    });
    if step.through == step.after {
        next.version = next.version.wrapping_add(1);
    }

    // Hand an inline projection over to `apply`, if the runner requests it and is close to the
    // tail.
    let may_attach =
        step.attach.is_some() && next.rebuild.is_none() && can_attach(heads, step.through)?;
    next.inline = if may_attach {
        step.attach.clone()
    } else {
        None
    };

    let folded = Folded {
        projection: step.projection,
        generation: step.generation,
        position: step.through,
        views: step.views.clone(),
        keys: step.keys.clone(),
        failures: step.failures.clone(),
        attaches: next.inline.is_some(),
    };
    let effects = Effects {
        registry: Some(registry.with(next.into())),
        removed: Vec::new(),
        folded: Some(folded),
    };
    let outcome = Outcome::Projection(Answer::Stepped(checkpoint));
    Ok(Decision {
        events,
        projections: Some(Box::new(effects)),
        ..Decision::of(outcome)
    })
}

/// True if the status of a projection allows a step for one of its generations.
fn accepts(projection: &Projection, step: &Step) -> bool {
    if !step.is_correction {
        return projection.takes_steps(step.generation);
    }
    // While `apply` folds a projection, its checkpoint does not say which events its views hold.
    step.through == step.after && step.attach.is_none() && projection.inline.is_none()
}

/// True if `apply` can fold the events after a checkpoint now: they are few, no node has evicted one, and none was
/// reclaimed or redacted. A runner has to pass such an event, so that it is recorded as missing.
///
/// This looks at the registers and not at the events, because a node that catches up has stubs early.
fn can_attach<H: Heads>(heads: &H, checkpoint: Position) -> Result<bool, H::Error> {
    // A node evicts an event only after a later event of `$archive` has allowed that.
    let archive = archive::stream();
    if let Some(last) = heads.head(&archive)?.last
        && let Some((_, position)) = heads.event_at(&archive, last)?
        && position > checkpoint
    {
        return Ok(false);
    }

    let registers = heads.registers();
    Ok(heads.projections().inline().len() < inline::PROJECTIONS_MAX
        && heads.tail().get() - checkpoint.get() <= inline::ATTACH_EVENTS_MAX
        && registers
            .missing_through()
            .is_none_or(|missing| missing <= checkpoint))
}

/// Places the events as an append without any expectation would. The error is the rejection: a
/// stream has a tombstone.
fn place<H: Heads>(
    heads: &H,
    step: &Step,
    name: &Name,
) -> Result<Result<Vec<Placed>, Outcome>, H::Error> {
    let plan = step.plan(name);

    // Reject the whole step if one of its streams is tombstoned.
    let mut targets = Vec::with_capacity(plan.streams.len());
    for WrittenStream { stream, first, .. } in &plan.streams {
        if state_of(heads, stream, &heads.head(stream)?)? == State::Tombstoned {
            let violation = violation(*first, stream.clone(), Expected::Any, State::Tombstoned);
            return Ok(Err(rejection(heads, vec![violation])));
        }
        targets.push(Target {
            stream: stream.clone(),
            expected: Expected::Any,
            role: Role::Write,
        });
    }

    // Place the truncations first, then the planned events.
    let mut place = Placing::new(heads);
    for (stream, before) in &step.truncated {
        place.truncate(stream, *before)?;
    }
    let mut written = Append {
        condition: None,
        targets,
        events: Vec::new(),
    };
    let mut last = None;
    for (index, entry) in &plan.events {
        let stream = &plan.streams[*index as usize].stream;
        let own = |event_type: &'static str, data: Bytes, metadata: &Bytes| {
            let id = own_id(stream.as_str(), place.next_position());
            let event_type = EventType::new(event_type).expect("our own types are valid");
            Event::new(
                id,
                event_type,
                Content::Binary,
                Properties::Opaque,
                metadata.clone(),
                data,
            )
        };
        let event = match entry {
            PlannedEvent::Given(event) => event.clone(),
            PlannedEvent::Partition(partition, metadata) => {
                own(NEW_PARTITION, partition.as_bytes().clone(), metadata)
            }
            PlannedEvent::Link(metadata) => {
                let (revision, linked): &(Revision, &StreamName) =
                    last.as_ref().expect("a link follows its result");
                own(
                    EventType::LINK,
                    format!("{revision}@{linked}").into(),
                    metadata,
                )
            }
        };
        if stream.is_metastream() {
            // Whether a deleted stream is recreated depends on its new metadata.
            written.events.push((*index, event.clone()));
        }
        last = Some((place.event(stream, event)?, stream));
    }

    // Recreate soft-deleted streams. These metadata events come after all planned events.
    let last_planned = place.tail();
    for target in &written.targets {
        place.undelete(target, &written)?;
    }
    let mut events = place.into_events();
    let planned = events.partition_point(|placed| placed.position <= last_planned);
    let (causes, undeletions) = events.split_at_mut(planned);
    inherit_metadata(causes, undeletions);
    Ok(Ok(events))
}

/// Gives each event that recreates a soft-deleted stream the metadata of the write that caused it.
/// A projection can read such an event, and must see that it continues a chain instead of starting
/// one.
fn inherit_metadata(causes: &[Placed], undeletions: &mut [Placed]) {
    if undeletions.is_empty() {
        return;
    }
    let by_stream: BTreeMap<&StreamName, &Bytes> = causes
        .iter()
        .map(|cause| (&cause.stream, cause.event.metadata()))
        .collect();
    for Placed { stream, event, .. } in undeletions {
        let described = stream
            .described()
            .expect("an undeletion is an event of a metastream");
        let Some(metadata) = by_stream
            .get(&described)
            .or_else(|| by_stream.get(&*stream))
        else {
            continue;
        };
        let event_type = EventType::new(EventType::METADATA).expect("our own types are valid");
        let metadata = Bytes::clone(metadata);
        *event = Event::new(
            event.id(),
            event_type,
            Content::Json,
            Properties::Opaque,
            metadata,
            event.data().clone(),
        );
    }
}
