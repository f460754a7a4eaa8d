//! Stored events, with their positions and times.

use std::fmt;
use std::str::FromStr;
use std::time::SystemTime;

use annals_system_streams::ERASED_EVENT_TYPE;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Decider;

/// A position in the global order of events. It is also the token for read-your-writes consistency.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position(u64);

/// A point in time, formatted and serialized as ISO 8601 in UTC, such as `2025-07-16T08:30:00Z`.
/// The year is between 1970 and 9999.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Time(pub SystemTime);

/// An event to be appended. [`NewEvent::encode`] creates one from an enum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEvent {
    /// The id by which the store deduplicates a retried append.
    pub id: Uuid,
    /// The type: letters, digits and `_.:-`.
    pub event_type: String,
    /// The body, as JSON.
    pub data: Bytes,
    /// A JSON object, or empty.
    pub metadata: Bytes,
}

/// An event in a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded {
    /// Its stream.
    pub stream: String,
    /// Its number in the stream, from 0.
    pub revision: u64,
    /// Its position in the log.
    pub position: Position,
    /// Its id.
    pub id: Uuid,
    /// Its type, as it was written.
    pub event_type: String,
    /// The time at which the store wrote it.
    pub created: SystemTime,
    /// The account that the server authenticated for the append, which is usually the application's
    /// own. `None` without authentication, and in stores other than Annals.
    pub created_by: Option<String>,
    /// Its body, as it was written.
    pub data: Bytes,
    /// Its metadata. [`Recorded::meta`] reads one field.
    pub metadata: Bytes,
}

impl Position {
    /// The position before all events.
    pub const START: Position = Position(0);

    /// Returns the position with this number.
    pub const fn new(number: u64) -> Self {
        Position(number)
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Recorded {
    /// True for the placeholder of an erased event. It has no content, but its revision counts.
    pub fn is_erased(&self) -> bool {
        self.event_type == ERASED_EVENT_TYPE
    }

    /// Returns the part of the stream name after the first dash: `17` for `order-17`. Returns the
    /// whole name if it has no dash.
    ///
    /// This is only for streams with the default [`Decider::SEPARATOR`]. For others, use
    /// [`Recorded::entity_of`]: the part of `account:ACC-001` after the dash is not its id.
    pub fn entity(&self) -> &str {
        self.stream
            .split_once('-')
            .map_or(&self.stream, |(_, id)| id)
    }

    /// Returns the id of the entity, if the event is in a stream of this decider: `ACC-001` for
    /// `account:ACC-001`, if its name is `account` and its separator is `:`.
    pub fn entity_of<D: Decider>(&self) -> Option<&str> {
        let after_name = self.stream.strip_prefix(D::NAME)?;
        after_name.strip_prefix(D::SEPARATOR)
    }

    /// Returns a field of the metadata, if it is a string.
    pub fn meta(&self, name: &str) -> Option<String> {
        let value = annals_json::last_value(&self.metadata, name)?;
        annals_json::from_str(value).ok()
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_rfc3339(self.0).fmt(f)
    }
}

impl FromStr for Time {
    type Err = String;

    /// A date without a time means the start of that day.
    fn from_str(text: &str) -> Result<Self, String> {
        let time = humantime::parse_rfc3339(text)
            .or_else(|_| humantime::parse_rfc3339(&format!("{text}T00:00:00Z")));
        time.map(Time).map_err(|_| {
            format!(
                "{text:?} is not a valid UTC time; expected a value such as 2025-07-16T08:30:00Z"
            )
        })
    }
}

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Time> for String {
    fn from(time: Time) -> String {
        time.to_string()
    }
}
