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
//! ([`Decision::created`](crate::decide::Decision::created)). An import can require that no timestamp changes
//! ([`Import::keeps_times`]). The server's own events do not prevent that ([`crate::clock`]).
//!
//! An event of the type [`SCAVENGED_EVENT_TYPE`] takes the revision of an event that the source lacks.
//! It is stored as a stub, as if a scavenge had reclaimed it, and its time never conflicts.

use bytes::Bytes;
use bytestring::ByteString;
use uuid::Uuid;

use crate::event::{Content, Event, EventId, EventType, InvalidType, Properties};
use crate::limits::EVENT_BYTES_MAX;
use crate::scavenge::keeps_data;
use crate::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE, is_permanent};
use crate::{Revision, StreamName, Timestamp, stream_name};

/// The maximum number of events in one import batch. With the byte limit, it bounds the work of one entry.
/// Limit (backups): INVALID_ARGUMENT.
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
