//! Decides an import ([`crate::import`]).

use std::collections::{BTreeMap, BTreeSet};

use super::{Decision, Heads, Placed, Placing, may_end, rejection, violation};
use crate::event::EventId;
use crate::head::State;
use crate::import::{Import, Imported, NO_TIME, TimeConflict};
use crate::outcome::{Appended, Outcome};
use crate::system_streams::SCAVENGED_EVENT_TYPE;
use crate::{Expected, Position, Revision, StreamName, Timestamp};

/// The result of checking an event.
enum EventCheck {
    Next,
    There(Revision, Position),
    Conflict(Expected),
}

pub(super) fn decide_import<H: Heads>(heads: &H, import: &Import) -> Result<Decision, H::Error> {
    let mut place = Placing::new(heads);
    // Streams that this command has ended. Nothing may follow in them.
    let mut ended: BTreeSet<&StreamName> = BTreeSet::new();
    // Events that this command has placed. They enter the idempotency window only when it is
    // applied.
    let mut placed: BTreeMap<(&StreamName, EventId), (Revision, Position)> = BTreeMap::new();
    let mut revisions = Vec::with_capacity(import.events.len());
    let mut created = Vec::new();
    let mut position = heads.tail();
    let mut repeated = false;
    for (index, imported) in (0u32..).zip(&import.events) {
        let stream = &imported.stream;
        let next = Revision::after(place.last(stream)?);
        let tombstoned = heads.head(stream)?.tombstoned || ended.contains(stream);
        let id = imported.event.id();

        // An event without a revision may duplicate one that this command has just placed.
        let earlier = placed.get(&(stream, id));
        let finding = match earlier {
            Some((revision, at)) if imported.revision.is_none() => {
                EventCheck::There(*revision, *at)
            }
            Some(_) | None => find(heads, imported, next, tombstoned)?,
        };

        match finding {
            EventCheck::There(revision, at) => {
                repeated = true;
                position = at;
                revisions.push(Some(revision));
            }
            EventCheck::Next => {
                created.push(imported.created);
                let revision = match imported.revision {
                    Some(Revision::TOMBSTONE) => {
                        ended.insert(stream);
                        place.end(stream, imported.event.clone())
                    }
                    Some(_) | None => place.event(stream, imported.event.clone())?,
                };
                position = place.tail();
                placed.insert((stream, id), (revision, position));
                revisions.push(Some(revision));
            }
            EventCheck::Conflict(expected) => {
                let state = match (tombstoned, next) {
                    (true, _) => State::Tombstoned,
                    (false, Revision::FIRST) => State::Empty,
                    (false, next) => State::Live(Revision::saturating(next.get() - 1)),
                };
                return Ok(Decision::of(rejection(
                    heads,
                    vec![violation(index, stream.clone(), expected, state)],
                )));
            }
        }
    }

    // If the import must keep its times, a single conflict rejects all of it.
    let events = place.into_events();
    if import.keeps_times
        && let Some(conflict) = time_conflict(heads, &events, &created)?
    {
        return Ok(Decision::of(Outcome::TimeConflict(Box::new(conflict))));
    }
    let outcome = Outcome::Appended(Appended {
        position,
        revisions,
        repeated,
    });
    Ok(Decision {
        events,
        created,
        ..Decision::of(outcome)
    })
}

/// Returns the first of the new events that would not get its own time. `times` has one entry for
/// each.
fn time_conflict<H: Heads>(
    heads: &H,
    events: &[Placed],
    times: &[Timestamp],
) -> Result<Option<TimeConflict>, H::Error> {
    debug_assert_eq!(events.len(), times.len());
    let mut newest = Timestamp::default();
    if heads.tail() > Position::START {
        newest = heads.event(heads.tail())?.created;
    }
    for (placed, own) in events.iter().zip(times.iter().copied()) {
        let assigned = own.max(newest).min(heads.time());
        let is_stub = placed.event.event_type().as_str() == SCAVENGED_EVENT_TYPE;
        if assigned != own && own != NO_TIME && !is_stub {
            return Ok(Some(TimeConflict {
                stream: placed.stream.clone(),
                own,
                assigned,
            }));
        }
        newest = assigned;
    }
    Ok(None)
}

fn find<H: Heads>(
    heads: &H,
    imported: &Imported,
    next: Revision,
    tombstoned: bool,
) -> Result<EventCheck, H::Error> {
    let stream = &imported.stream;
    let id = imported.event.id();
    let known = match imported.revision {
        None => heads.remembered(stream, id)?,
        Some(revision) => match heads.event_at(stream, revision)? {
            Some((there, position)) if there == id => Some((revision, position)),
            Some(_) | None => None,
        },
    };
    if let Some((revision, position)) = known {
        return Ok(EventCheck::There(revision, position));
    }
    let expected = match imported.revision {
        None => Expected::Any,
        Some(Revision::FIRST) => Expected::NoStream,
        Some(Revision::TOMBSTONE) => Expected::Any,
        Some(revision) => Expected::Exactly(Revision::saturating(revision.get() - 1)),
    };
    let fits = match imported.revision {
        None => true,
        Some(Revision::TOMBSTONE) => may_end(stream),
        Some(revision) => revision == next,
    };
    Ok(if fits && !tombstoned {
        EventCheck::Next
    } else {
        EventCheck::Conflict(expected)
    })
}
