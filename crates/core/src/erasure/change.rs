//! The commands that start erasures, redact events, and place and lift holds.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Actor, EVENTS_MAX, Hold, Scope};
use crate::values::wire::{DecodeError, Input, put_bytes, put_len, put_positions, read_stream};
use crate::{Position, StreamName};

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

/// The second byte of an encoded command.
const START: u8 = 1;
const REDACT: u8 = 2;
const PLACE_HOLD: u8 = 3;
const LIFT_HOLD: u8 = 4;

impl Request {
    /// Returns the id of the erasure's first event: a hash of the request and its party.
    ///
    /// The hash is cryptographic. Otherwise an account could make another party's request look like a retry.
    pub(crate) fn event_id(&self) -> crate::EventId {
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

fn read_positions(input: &mut Input) -> Result<Vec<Position>, DecodeError> {
    input.positions(EVENTS_MAX, "too many events in a redaction")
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
