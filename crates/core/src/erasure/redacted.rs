//! The event that records a redaction.

use annals_system_streams::names;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::event::own_id;
use crate::{EventId, Position};

/// The data of an event in `$redactions`. It repeats only what the stubs keep anyway.
///
/// It lists at most [`super::EVENTS_MAX`] events in all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redacted {
    /// The erasure to which the redaction belongs. Its stream has the author and the reason.
    pub erasure: Uuid,
    /// The events that a request names, singly or by their stream, by ascending position.
    #[serde(rename = "events")]
    pub named: Vec<RedactedEvent>,
    /// The events that were derived from those, by ascending position.
    pub copies: Vec<RedactedCopy>,
}

/// A derived event that was redacted. A script may have computed its stream and its type from the erased content,
/// so only its stub has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedactedCopy {
    /// Its position in the log.
    pub position: u64,
    /// Its id.
    pub id: Uuid,
}

/// An event that was redacted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedactedEvent {
    /// The name of its stream.
    pub stream: String,
    /// Its revision in that stream.
    pub revision: u64,
    /// Its position in the log.
    pub position: u64,
    /// Its id.
    pub id: Uuid,
    /// Its type.
    #[serde(rename = "type")]
    pub event_type: String,
}

impl Redacted {
    /// The type of the event.
    pub const TYPE: &str = "$redacted";

    /// Returns the redaction that an event records, if it does.
    ///
    /// Only `apply` writes the id that is checked here. That distinguishes a redaction from an event that
    /// an administrator wrote before the stream was reserved.
    pub fn in_event(
        stream: &str,
        position: Position,
        id: EventId,
        event_type: &str,
        data: &[u8],
    ) -> Option<Redacted> {
        if stream != names::REDACTIONS || event_type != Self::TYPE || id != own_id(stream, position)
        {
            return None;
        }
        let redacted: Redacted = annals_json::from_slice(data).ok()?;
        let earlier = 1..position.get();
        let is_valid = redacted.positions().count() <= super::EVENTS_MAX
            && redacted.positions().all(|at| earlier.contains(&at.get()));
        is_valid.then_some(redacted)
    }

    /// Returns the positions of all its events: the named ones, and then the copies.
    pub fn positions(&self) -> impl Iterator<Item = Position> {
        let named = self.named.iter().map(|event| event.position);
        let copies = self.copies.iter().map(|copy| copy.position);
        named.chain(copies).map(Position::new)
    }
}
