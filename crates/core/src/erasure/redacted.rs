//! The event that records a redaction.

use annals_system_streams::names;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::decide::own_id;
use crate::{EventId, Position};

/// The data of an event in `$redactions`. It repeats only what the stubs keep anyway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redacted {
    /// The erasure to which the redaction belongs. Its stream has the author and the reason.
    pub erasure: Uuid,
    /// The events, by ascending position; at most [`super::EVENTS_MAX`].
    pub events: Vec<RedactedEvent>,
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
        let is_valid = redacted.events.len() <= super::EVENTS_MAX
            && redacted
                .events
                .iter()
                .all(|event| earlier.contains(&event.position));
        is_valid.then_some(redacted)
    }
}
