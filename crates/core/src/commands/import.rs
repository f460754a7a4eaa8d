//! Imports: events that were recorded elsewhere and keep their ids and timestamps.
//!
//! An append stamps its events with the leader's time, and is idempotent only as a whole. An import
//! migrates a history: each event has its own timestamp, and an importer must be able to restart
//! anywhere, with different batches. So each event is decided separately. An event with a revision
//! is a *duplicate* if the event at that revision has its id. An event without one is a duplicate
//! if its id is in the idempotency window for its stream, or was placed earlier by the same
//! command, so batch boundaries make no difference. Duplicates are not written again. Any conflict
//! rejects the whole command.
//!
//! Timestamps never decrease along the log and are never ahead of the leader's clock. So an event's
//! original timestamp is clamped between that of the latest event and that of the command
//! ([`Decision::created`]). An import can require that no timestamp changes
//! ([`Import::keeps_times`]). The server's own events do not prevent that ([`crate::clock`]).
//!
//! An event of the type [`SCAVENGED_EVENT_TYPE`] takes the revision of an event that the source lacks.
//! It is stored as a stub, as if a scavenge had reclaimed it, and its time never conflicts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use bytestring::ByteString;
use uuid::Uuid;

use crate::decide::{Decision, Heads, Placed, Placing, rejection, violation};
use crate::event::{Content, Event, EventId, EventType, InvalidType, Properties};
use crate::head::State;
use crate::limits::EVENT_BYTES_MAX;
use crate::outcome::{Appended, Outcome};
use crate::scavenge::keeps_data;
use crate::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE, is_permanent};
use crate::{Expected, Position, Revision, StreamName, Timestamp, stream_name};

/// The maximum number of events in one command. With the byte limit, it bounds the work of one
/// entry.
pub const EVENTS_MAX: usize = 10_000;

/// Events to import, in the order in which they get their positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// At least one, at most [`EVENTS_MAX`].
    pub events: Vec<Imported>,
    /// True if the whole command is rejected when a new event would get another time than its own.
    pub keeps_times: bool,
}

/// The time of an imported event that has none. It gets the current time.
pub const NO_TIME: Timestamp = Timestamp::from_ticks(u64::MAX);

/// An event that cannot be imported with its own time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeConflict {
    /// Its stream.
    pub stream: StreamName,
    /// Its own time.
    pub own: Timestamp,
    /// The time that it would get: that of the event before it, or the present.
    pub assigned: Timestamp,
}

/// An event that was recorded elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Imported {
    /// Its stream.
    pub stream: StreamName,
    /// The revision that it gets; [`Revision::TOMBSTONE`] for the event that ends its stream. None:
    /// the next one, unless its id is remembered.
    pub revision: Option<Revision>,
    /// When it was recorded.
    pub created: Timestamp,
    /// The event.
    pub event: Event,
}

/// An event from a file or another server that has not been validated yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The name of its stream.
    pub stream: ByteString,
    /// Its id.
    pub id: Uuid,
    /// Its type.
    pub event_type: ByteString,
    /// The source's label for the data: JSON or binary.
    pub content: Content,
    /// Metadata.
    pub metadata: Bytes,
    /// Data.
    pub data: Bytes,
}

/// The reason why no cluster can import an event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCandidate {
    /// Its stream cannot have this name.
    #[error(transparent)]
    Stream(#[from] stream_name::Invalid),
    /// Its stream is an index.
    #[error("this stream is read-only: its events are derived from other streams")]
    Virtual,
    /// It cannot have this type.
    #[error(transparent)]
    EventType(#[from] InvalidType),
    /// It has the type of a placeholder, but is none. The store would discard its content.
    #[error(
        "the type $erased is reserved for placeholders, which have the data {{}} and no metadata, and are not in \
         system streams"
    )]
    ReservedType,
    /// It has the type of a stub, but content that a stub loses, or its stream never has stubs.
    #[error(
        "the type $scavenged is reserved for stubs, which have the data {{}} and no metadata, and are not in \
         permanent streams"
    )]
    InvalidStub,
    /// Its id is the nil UUID.
    #[error("an event id must not be the nil UUID")]
    NilId,
    /// It is too large.
    #[error("an event must not exceed {EVENT_BYTES_MAX} bytes, but this one has {bytes}")]
    TooLarge {
        /// Its size as the protocol counts it.
        bytes: usize,
    },
}

impl Candidate {
    /// Validates the event and its stream name.
    ///
    /// # Errors
    /// [`InvalidCandidate`] if no cluster could import the event.
    pub fn check(self) -> Result<(StreamName, Event), InvalidCandidate> {
        let Candidate {
            stream,
            id,
            event_type,
            content,
            metadata,
            data,
        } = self;
        let stream = StreamName::new(stream)?;
        if stream.is_virtual() {
            return Err(InvalidCandidate::Virtual);
        }
        let event_type = EventType::new(event_type)?;
        if event_type.as_str() == ERASED_EVENT_TYPE
            && (stream.is_system() || data != "{}" || !metadata.is_empty())
        {
            return Err(InvalidCandidate::ReservedType);
        }
        if event_type.as_str() == SCAVENGED_EVENT_TYPE {
            let loses_data = data != "{}" && !keeps_data(&stream);
            if loses_data || !metadata.is_empty() || is_permanent(stream.as_str()) {
                return Err(InvalidCandidate::InvalidStub);
            }
        }
        let id = EventId::new(id).ok_or(InvalidCandidate::NilId)?;
        let event = Event::new(id, event_type, content, Properties::Opaque, metadata, data);
        let bytes = event.protocol_size();
        if bytes > EVENT_BYTES_MAX {
            Err(InvalidCandidate::TooLarge { bytes })
        } else {
            Ok((stream, event))
        }
    }
}

/// The result of checking an event.
enum EventCheck {
    Next,
    There(Revision, Position),
    Conflict(Expected),
}

pub(crate) fn decide_import<H: Heads>(heads: &H, import: &Import) -> Result<Decision, H::Error> {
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
    let fits = imported
        .revision
        .is_none_or(|revision| revision == next || revision == Revision::TOMBSTONE);
    Ok(if fits && !tombstoned {
        EventCheck::Next
    } else {
        EventCheck::Conflict(expected)
    })
}
