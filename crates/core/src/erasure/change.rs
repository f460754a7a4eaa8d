//! The commands that start erasures, redact events, and place and lift holds.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Actor, Answer, EVENTS_MAX, HOLDS_MAX, Hold, Holds, Protection, Redacted, RedactedCopy,
    RedactedEvent, Rejection, Scope, obstacle, to_json,
};
use crate::command::{put_bytes, put_len, read_stream};
use crate::decide::{Decision, Heads, Placing, own_event};
use crate::event::{Content, EventType};
use crate::head::State;
use crate::values::wire::{DecodeError, Input};
use crate::{Outcome, Position, Revision, StreamName};

/// A command about an erasure or a hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Start an erasure. If the same party repeats the request, that has no further effect.
    Start(Request),
    /// Redact further events for an erasure: the rest of a stream, or derived copies.
    Redact {
        /// The id of the erasure.
        erasure: Uuid,
        /// The events; at most [`EVENTS_MAX`].
        positions: Vec<Position>,
    },
    /// Place a hold. Placing an equal one again has no further effect.
    PlaceHold(Hold),
    /// Lift the hold with this name.
    LiftHold(String),
}

/// The request for an erasure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The id of the erasure. The client chooses it, so that it can retry.
    pub id: Uuid,
    /// The events to erase.
    pub subject: Subject,
    /// Why they are erased, such as the number of a ticket. It is kept permanently.
    pub reason: String,
    /// True if projections may be rebuilt whose states cannot be corrected otherwise.
    pub rebuild: bool,
    /// True to redact the events that projections have emitted for the erased ones. Otherwise they are listed.
    pub emitted: bool,
    /// The party that makes the request, and owns the erasure.
    pub actor: Actor,
}

/// The events that an erasure removes. It names at most [`EVENTS_MAX`] events and streams together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// Single events. The command redacts them.
    pub events: Vec<Position>,
    /// Streams of applications. The command deletes them, and the job redacts all events that they have now.
    pub streams: Vec<StreamName>,
    /// True to close the streams permanently, false for a soft delete.
    pub tombstone: bool,
}

impl Subject {
    /// Names single events.
    pub fn events(events: Vec<Position>) -> Subject {
        Subject {
            events,
            ..Subject::default()
        }
    }

    /// Names one stream.
    pub fn stream(stream: StreamName, tombstone: bool) -> Subject {
        Subject {
            events: Vec::new(),
            streams: vec![stream],
            tombstone,
        }
    }
}

/// The data of the first event of an erasure's stream. The author of that event made the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Started {
    /// See [`Request::id`].
    pub id: Uuid,
    /// See [`Request::reason`].
    pub reason: String,
    /// See [`Request::rebuild`].
    pub rebuild: bool,
    /// See [`Request::emitted`].
    pub emitted: bool,
    /// See [`Request::actor`].
    pub actor: Actor,
    /// The positions of the single events that the request names, ascending.
    pub positions: Vec<u64>,
    /// The streams that the request names, each once.
    pub streams: Vec<ErasedStream>,
    /// True if the request tombstones those streams.
    pub tombstone: bool,
    /// The length of `$redactions` before the request. No earlier redaction belongs to this erasure.
    pub first_redaction: u64,
}

/// A stream that an erasure has deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ErasedStream {
    /// The name of the stream.
    pub name: String,
    /// Its last revision when it was erased. Later events are not erased.
    pub last_revision: u64,
}

impl Started {
    /// The type of the event.
    pub const TYPE: &str = "$erasureStarted";

    /// Parses an event if it is the start of an erasure.
    pub fn from_event(stream: &StreamName, event_type: &str, data: &[u8]) -> Option<Started> {
        if event_type != Self::TYPE {
            return None;
        }
        let started: Started = annals_json::from_slice(data).ok()?;
        if *stream != super::stream_of(started.id) {
            return None;
        }
        Some(started)
    }

    /// Returns each stream that is erased as a whole, with the number of events that it had.
    pub fn stream_lengths(&self) -> impl Iterator<Item = (StreamName, u64)> {
        self.streams.iter().filter_map(|erased| {
            let name = StreamName::new(erased.name.clone()).ok()?;
            Some((name, erased.last_revision.saturating_add(1)))
        })
    }

    /// Returns the index in [`Started::streams`] of the stream with which an event is erased.
    pub fn stream_with(&self, stream: &str, revision: u64) -> Option<usize> {
        let mut streams = self.streams.iter();
        streams.position(|erased| erased.name == stream && revision <= erased.last_revision)
    }
}

pub(crate) fn decide_change<H: Heads>(heads: &H, change: &Change) -> Result<Decision, H::Error> {
    // Each function places the events of the change, which are discarded if it returns a rejection.
    let mut place = Placing::new(heads);
    let rejection = match change {
        Change::Start(request) => start(heads, request, &mut place)?,
        Change::Redact { erasure, positions } => {
            if heads.head(&super::stream_of(*erasure))?.last.is_none() {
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
    let own_stream = super::stream_of(request.id);
    let request_id = request.event_id();
    if let Some((first_id, _)) = heads.event_at(&own_stream, Revision::FIRST)? {
        let id = request.id.to_string();
        return Ok((first_id != request_id).then_some(Rejection::IdTaken { id }));
    }

    let subject = &request.subject;
    let positions = ascending(&subject.events);
    let redactions = heads.head(&super::redactions_stream())?;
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
    let erasures = super::erasures_stream();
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

        // The record is permanent, so it must not repeat a name that a script has computed.
        let (id, event_type) = heads.id_and_type(position)?;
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
    let stream = super::redactions_stream();
    write(place, &stream, Redacted::TYPE, Content::Json, data)?;
    Ok(None)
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
    let stream = super::holds_stream();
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
    let stream = super::holds_stream();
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

/// The second byte of an encoded command.
const START: u8 = 1;
const REDACT: u8 = 2;
const PLACE_HOLD: u8 = 3;
const LIFT_HOLD: u8 = 4;

impl Request {
    /// Returns the id of the erasure's first event: a hash of the request and its party.
    ///
    /// The hash is cryptographic. Otherwise an account could make another party's request look like a retry.
    fn event_id(&self) -> crate::EventId {
        let mut encoded = BytesMut::new();
        self.put_without_actor(&mut encoded);
        put_bytes(
            &mut encoded,
            self.actor.party().unwrap_or_default().as_bytes(),
        );
        crate::EventId::new(Uuid::new_v5(&self.id, &encoded))
            .expect("a UUID with a version is not nil")
    }

    fn put(&self, out: &mut BytesMut) {
        self.put_without_actor(out);
        self.actor.put(out);
    }

    fn put_without_actor(&self, out: &mut BytesMut) {
        out.put_u8(START);
        put_positions(out, &self.subject.events);
        put_len(out, self.subject.streams.len());
        for stream in &self.subject.streams {
            put_bytes(out, stream.as_bytes());
        }
        out.put_u8(u8::from(self.subject.tombstone));
        out.put_slice(self.id.as_bytes());
        put_bytes(out, self.reason.as_bytes());
        out.put_u8(u8::from(self.rebuild));
        out.put_u8(u8::from(self.emitted));
    }

    fn read(input: &mut Input) -> Result<Request, DecodeError> {
        let subject = Subject {
            events: read_positions(input)?,
            streams: read_streams(input)?,
            tombstone: input.flag()?,
        };
        Ok(Request {
            subject,
            id: input.uuid()?,
            reason: input.text()?.to_string(),
            rebuild: input.flag()?,
            emitted: input.flag()?,
            actor: Actor::read(input)?,
        })
    }
}

impl Change {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        match self {
            Change::Start(request) => request.put(out),
            Change::Redact { erasure, positions } => {
                out.put_u8(REDACT);
                out.put_slice(erasure.as_bytes());
                put_positions(out, positions);
            }
            Change::PlaceHold(hold) => {
                out.put_u8(PLACE_HOLD);
                put_bytes(out, hold.name.as_bytes());
                let (Scope::Stream(scope) | Scope::Prefix(scope)) = &hold.scope;
                put_bytes(out, scope.as_bytes());
                out.put_u8(u8::from(matches!(hold.scope, Scope::Prefix(_))));
                put_bytes(out, hold.reason.as_bytes());
                out.put_u8(u8::from(hold.immutable));
            }
            Change::LiftHold(name) => {
                out.put_u8(LIFT_HOLD);
                put_bytes(out, name.as_bytes());
            }
        }
    }

    /// Returns the encoded length, in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        // These commands are small and rare, so they are simply encoded twice.
        let mut out = BytesMut::new();
        self.put(&mut out);
        out.len()
    }

    pub(crate) fn read(input: &mut Input) -> Result<Change, DecodeError> {
        Ok(match input.u8()? {
            START => Change::Start(Request::read(input)?),
            REDACT => Change::Redact {
                erasure: input.uuid()?,
                positions: read_positions(input)?,
            },
            PLACE_HOLD => Change::PlaceHold(read_hold(input)?),
            LIFT_HOLD => Change::LiftHold(input.text()?.to_string()),
            other => return Err(DecodeError::tag("erasure command", other)),
        })
    }
}

fn put_positions(out: &mut BytesMut, positions: &[Position]) {
    put_len(out, positions.len());
    for position in positions {
        out.put_u64_le(position.get());
    }
}

fn read_positions(input: &mut Input) -> Result<Vec<Position>, DecodeError> {
    let count = input.count(8)?;
    if count > EVENTS_MAX {
        return Err(DecodeError::Invalid("too many events in a redaction"));
    }
    let mut positions = Vec::with_capacity(count);
    for _ in 0..count {
        positions.push(Position::new(input.u64()?));
    }
    Ok(positions)
}

fn read_streams(input: &mut Input) -> Result<Vec<StreamName>, DecodeError> {
    let count = input.count(4)?;
    if count > EVENTS_MAX {
        return Err(DecodeError::Invalid("too many streams in an erasure"));
    }
    let mut streams = Vec::with_capacity(count);
    for _ in 0..count {
        streams.push(read_stream(input)?);
    }
    Ok(streams)
}

fn read_hold(input: &mut Input) -> Result<Hold, DecodeError> {
    let name = input.text()?.to_string();
    let covered = input.text()?.to_string();
    let scope = if input.flag()? {
        Scope::Prefix(covered)
    } else {
        Scope::Stream(covered)
    };
    Ok(Hold {
        name,
        scope,
        reason: input.text()?.to_string(),
        immutable: input.flag()?,
    })
}
