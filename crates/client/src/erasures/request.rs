//! The request for an erasure.

use std::fmt;
use std::str::FromStr;

use annals_proto::annals::v1;
use uuid::Uuid;

/// The request for an erasure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The id of the erasure. A repeated request with the same id has no further effect.
    pub id: Uuid,
    /// The events to erase.
    pub subject: Subject,
    /// Why they are erased, such as the number of a ticket; 1 to 512 bytes. It is kept permanently, so it
    /// must not contain personal data.
    pub reason: String,
    /// Rebuild the projections whose states cannot be corrected one partition at a time. A rebuild also
    /// loses the effect of every event that retention has removed.
    pub rebuild: bool,
    /// Also redact the events that projections have emitted for the erased ones, and what follows from those.
    /// Otherwise they are kept, and the report lists them.
    pub emitted: bool,
}

/// The events that an erasure removes: 1 to 64 events and streams together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// Single events.
    pub events: Vec<EventReference>,
    /// The names of streams. Each is deleted, and all events that it has now are erased.
    pub streams: Vec<String>,
    /// True to close the streams permanently, false for a soft delete.
    pub tombstone: bool,
}

/// What a retry allows in addition to the request and to earlier retries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retry {
    /// As [`Request::rebuild`].
    pub rebuild: bool,
    /// As [`Request::emitted`].
    pub emitted: bool,
}

/// An event, which may be hidden or scavenged. Its string form is `4711` or `orders-1@3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventReference {
    /// The event at a position of the log.
    Position(u64),
    /// The event at a revision of a stream.
    Revision {
        /// The name of the stream.
        stream: String,
        /// The revision in that stream.
        revision: u64,
    },
}

/// The error for a string that is not an [`EventReference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a position, such as 4711, or a stream and a revision, such as orders-1@3")]
pub struct InvalidEventReference;

impl Request {
    /// Creates a request with a random id that allows no rebuild, and keeps emitted events.
    pub fn new(subject: Subject, reason: impl Into<String>) -> Request {
        Request {
            id: Uuid::new_v4(),
            subject,
            reason: reason.into(),
            rebuild: false,
            emitted: false,
        }
    }

    pub(super) fn to_message(&self) -> v1::StartErasureRequest {
        let events = self.subject.events.iter().map(EventReference::to_message);
        v1::StartErasureRequest {
            id: self.id.to_string(),
            reason: self.reason.clone(),
            rebuild: self.rebuild,
            emitted: self.emitted,
            events: events.collect(),
            streams: self.subject.streams.clone(),
            tombstone: self.subject.tombstone,
        }
    }
}

impl Subject {
    /// Returns these events.
    pub fn events(events: impl IntoIterator<Item = EventReference>) -> Subject {
        Subject {
            events: events.into_iter().collect(),
            ..Subject::default()
        }
    }

    /// Returns the events at these positions.
    pub fn positions(positions: impl IntoIterator<Item = u64>) -> Subject {
        Subject::events(positions.into_iter().map(EventReference::Position))
    }

    /// Returns all events of a stream, which can be appended to again afterwards.
    pub fn stream(stream: impl Into<String>) -> Subject {
        Subject {
            streams: vec![stream.into()],
            ..Subject::default()
        }
    }
}

impl EventReference {
    fn to_message(&self) -> v1::EventReference {
        match self {
            EventReference::Position(position) => v1::EventReference {
                position: *position,
                ..v1::EventReference::default()
            },
            EventReference::Revision { stream, revision } => v1::EventReference {
                position: 0,
                stream: stream.clone(),
                revision: *revision,
            },
        }
    }
}

impl FromStr for EventReference {
    type Err = InvalidEventReference;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // The name of a stream can contain `@`, so the last one separates the revision.
        let Some((stream, revision)) = text.rsplit_once('@') else {
            return match text.parse() {
                Ok(0) | Err(_) => Err(InvalidEventReference),
                Ok(position) => Ok(EventReference::Position(position)),
            };
        };
        if stream.is_empty() {
            return Err(InvalidEventReference);
        }
        Ok(EventReference::Revision {
            stream: stream.to_owned(),
            revision: revision.parse().map_err(|_| InvalidEventReference)?,
        })
    }
}

impl fmt::Display for EventReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventReference::Position(position) => write!(f, "{position}"),
            EventReference::Revision { stream, revision } => write!(f, "{stream}@{revision}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_at_sign_separates_the_revision() {
        let expected = EventReference::Revision {
            stream: "email-ada@example.com".to_owned(),
            revision: 0,
        };
        assert_eq!("email-ada@example.com@0".parse(), Ok(expected));
        assert_eq!("4711".parse(), Ok(EventReference::Position(4711)));
    }

    #[test]
    fn a_reference_that_names_no_event_is_rejected() {
        for text in ["", "0", "-1", "orders-1", "orders-1@", "@3", "3@orders-1"] {
            let parsed = text.parse::<EventReference>();
            assert_eq!(parsed, Err(InvalidEventReference), "{text}");
        }
    }
}
