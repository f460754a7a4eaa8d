//! Decides the commands about erasures and legal holds ([`crate::erasure`]).

use bytes::Bytes;
use uuid::Uuid;

use super::{Decision, Heads, Placing, own_event};
use crate::erasure::{
    Answer, Change, ErasedStream, HOLDS_MAX, Hold, Holds, Protection, Redacted, RedactedCopy,
    RedactedEvent, Rejection, Request, Started, erasures_stream, holds_stream, obstacle,
    redactions_stream, stream_of, to_json,
};
use crate::event::{Content, EventType};
use crate::head::State;
use crate::timer::{self, Skip};
use crate::{Outcome, Position, Revision, StreamName};

pub(super) fn decide_change<H: Heads>(heads: &H, change: &Change) -> Result<Decision, H::Error> {
    // Each function places the events of the change, which are discarded if it returns a rejection.
    let mut place = Placing::new(heads);
    let rejection = match change {
        Change::Start(request) => start(heads, request, &mut place)?,
        Change::Redact { erasure, positions } => {
            if heads.head(&stream_of(*erasure))?.last.is_none() {
                let id = erasure.to_string();
                return Ok(rejected(Rejection::NoErasure { id }));
            }
            redact(
                heads,
                *erasure,
                &ascending(positions),
                Chosen::ByJob,
                &mut place,
            )?
        }
        Change::PlaceHold(hold) => place_hold(heads, hold, &mut place)?,
        Change::LiftHold(name) => lift_hold(heads, name, &mut place)?,
    };
    if let Some(rejection) = rejection {
        return Ok(rejected(rejection));
    }

    let outcome = Outcome::Erasure(Answer::Applied(place.tail()));
    Ok(Decision {
        events: place.into_events(),
        ..Decision::of(outcome)
    })
}

fn rejected(rejection: Rejection) -> Decision {
    Decision::of(Outcome::Erasure(rejection.into()))
}

fn ascending(positions: &[Position]) -> Vec<Position> {
    let mut positions = positions.to_vec();
    positions.sort_unstable();
    positions.dedup();
    positions
}

fn start<H: Heads>(
    heads: &H,
    request: &Request,
    place: &mut Placing<'_, H>,
) -> Result<Option<Rejection>, H::Error> {
    // The id of the first event is derived from the request, so that it identifies a retry.
    let own_stream = stream_of(request.id);
    let request_id = request.event_id();
    if let Some((first_id, _)) = heads.event_at(&own_stream, Revision::FIRST)? {
        let id = request.id.to_string();
        return Ok((first_id != request_id).then_some(Rejection::IdTaken { id }));
    }

    let subject = &request.subject;
    let positions = ascending(&subject.events);
    let redactions = heads.head(&redactions_stream())?;
    let mut started = Started {
        id: request.id,
        reason: request.reason.clone(),
        rebuild: request.rebuild,
        emitted: request.emitted,
        actor: request.actor.clone(),
        positions: positions.iter().map(|position| position.get()).collect(),
        streams: Vec::new(),
        tombstone: subject.tombstone,
        first_redaction: Revision::after(redactions.last).get(),
    };

    // Remove the events from all reads of their streams at once.
    if !positions.is_empty()
        && let Some(rejection) = redact(heads, request.id, &positions, Chosen::ByRequest, place)?
    {
        return Ok(Some(rejection));
    }
    for (index, stream) in subject.streams.iter().enumerate() {
        if subject.streams[..index].contains(stream) {
            continue;
        }
        let last = heads.head(stream)?.last;
        if let Some(rejection) = delete(heads, stream, subject.tombstone, place)? {
            return Ok(Some(rejection));
        }
        started.streams.push(ErasedStream {
            name: stream.to_string(),
            last_revision: last.expect("a stream without events is rejected").get(),
        });
    }

    // Record the request, from which the job continues.
    let event = crate::Event::new(
        request_id,
        EventType::new(Started::TYPE).expect("our own types are valid"),
        Content::Json,
        crate::Properties::Opaque,
        Bytes::new(),
        to_json(&started),
    );
    let revision = place.event(&own_stream, event)?;
    let link = format!("{revision}@{own_stream}").into();
    let erasures = erasures_stream();
    write(place, &erasures, EventType::LINK, Content::Binary, link)?;
    Ok(None)
}

/// Deletes a stream of an erasure, unless it is deleted already.
fn delete<H: Heads>(
    heads: &H,
    stream: &StreamName,
    tombstone: bool,
    place: &mut Placing<'_, H>,
) -> Result<Option<Rejection>, H::Error> {
    let head = heads.head(stream)?;
    let last_event = match head.last {
        Some(last) => heads.event_at(stream, last)?,
        None => None,
    };
    let Some((_, position)) = last_event else {
        let stream = stream.to_string();
        return Ok(Some(Rejection::NoStream { stream }));
    };
    if stream.is_system() {
        return Ok(Some(Rejection::Protected {
            position: position.get(),
            why: Protection::InUse,
        }));
    }
    if let Some(hold) = heads.holds()?.covering(stream.as_str()) {
        return Ok(Some(Rejection::Held {
            hold: hold.name.clone(),
            stream: stream.to_string(),
        }));
    }

    match head.state() {
        State::Tombstoned => {}
        _ if tombstone => place.tombstone(stream),
        State::SoftDeleted(_) => {}
        State::Live(_) | State::Empty => place.soft_delete(stream, &head)?,
    }
    Ok(None)
}

/// The party that has chosen the events of a redaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Chosen {
    ByRequest,
    /// They are events of an erased stream, or derived copies.
    ByJob,
}

/// Places the event that redacts these ascending positions.
fn redact<H: Heads>(
    heads: &H,
    erasure: Uuid,
    positions: &[Position],
    chosen: Chosen,
    place: &mut Placing<'_, H>,
) -> Result<Option<Rejection>, H::Error> {
    let holds = heads.holds()?;
    let projections = heads.projections();
    let mut redacted = Redacted {
        erasure,
        named: Vec::new(),
        copies: Vec::new(),
    };
    for &position in positions {
        if position == Position::START || position > heads.tail() {
            let position = position.get();
            return Ok(Some(Rejection::NoEvent { position }));
        }
        let facts = heads.event(position)?;
        let rejection = obstacle(
            position,
            &facts.stream,
            facts.revision,
            &holds,
            &projections,
        );
        if rejection.is_some() {
            return Ok(rejection);
        }

        let (id, event_type) = heads.id_and_type(position)?;
        if timer::type_to_fire(&event_type).is_some() {
            skip_if_pending(heads, &facts.stream, facts.revision, place)?;
        }

        // The record is permanent, so it must not repeat a name that a script has computed.
        let is_named = chosen == Chosen::ByRequest
            || facts.revision.get() < heads.head(&facts.stream)?.erased_before;
        if is_named {
            redacted.named.push(RedactedEvent {
                stream: facts.stream.to_string(),
                revision: facts.revision.get(),
                position: position.get(),
                id: id.uuid(),
                event_type,
            });
        } else {
            redacted.copies.push(RedactedCopy {
                position: position.get(),
                id: id.uuid(),
            });
        }
    }

    let data = to_json(&redacted);
    let stream = redactions_stream();
    write(place, &stream, Redacted::TYPE, Content::Json, data)?;
    Ok(None)
}

/// Ends the timer that this event has set, if it is the last of its stream. The leader may have read the timer
/// already, and its append expects that revision.
fn skip_if_pending<H: Heads>(
    heads: &H,
    stream: &StreamName,
    revision: Revision,
    place: &mut Placing<'_, H>,
) -> Result<(), H::Error> {
    if stream.timer_of().is_none() || heads.head(stream)?.state() != State::Live(revision) {
        return Ok(());
    }
    let data = Skip::Erased.to_json();
    write(place, stream, timer::SKIPPED, Content::Json, data)
}

fn place_hold<H: Heads>(
    heads: &H,
    hold: &Hold,
    place: &mut Placing<'_, H>,
) -> Result<Option<Rejection>, H::Error> {
    let mut holds = Holds::clone(&*heads.holds()?);
    if let Some(existing) = holds.named(&hold.name) {
        let is_retry = existing == hold;
        let hold = hold.name.clone();
        return Ok((!is_retry).then_some(Rejection::HoldExists { hold }));
    }
    if holds.holds.len() >= HOLDS_MAX {
        return Ok(Some(Rejection::TooManyHolds));
    }
    holds.holds.push(hold.clone());
    let stream = holds_stream();
    write(
        place,
        &stream,
        Holds::PLACED,
        Content::Json,
        holds.to_json(),
    )?;
    Ok(None)
}

fn lift_hold<H: Heads>(
    heads: &H,
    name: &str,
    place: &mut Placing<'_, H>,
) -> Result<Option<Rejection>, H::Error> {
    let mut holds = Holds::clone(&*heads.holds()?);
    if holds.named(name).is_none() {
        let hold = name.to_owned();
        return Ok(Some(Rejection::NoHold { hold }));
    }
    holds.holds.retain(|hold| hold.name != name);
    let stream = holds_stream();
    write(
        place,
        &stream,
        Holds::LIFTED,
        Content::Json,
        holds.to_json(),
    )?;
    Ok(None)
}

fn write<H: Heads>(
    place: &mut Placing<'_, H>,
    stream: &StreamName,
    event_type: &'static str,
    content: Content,
    data: Bytes,
) -> Result<(), H::Error> {
    let event = own_event(stream, place.next_position(), event_type, content, data);
    place.event(stream, event)?;
    Ok(())
}
