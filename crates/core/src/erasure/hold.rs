//! Legal holds: named sets of streams whose events must be preserved.
//!
//! The latest event of `$holds` lists all holds. They are not stream metadata, because that is replaced
//! as a whole by whoever sets a retention policy.

use annals_system_streams::names;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::REASON_BYTES_MAX;
use crate::StreamName;

/// The maximum number of holds in a cluster.
pub const HOLDS_MAX: usize = 1_000;

/// The maximum length of a hold's name, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// A legal hold. No scavenge and no erasure removes an event that it covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// Its name, unique among the holds in force.
    pub name: String,
    /// The streams that it covers. It also covers their metadata streams.
    #[serde(flatten)]
    pub scope: Scope,
    /// Why it was placed, such as the number of a case.
    pub reason: String,
    /// True if the events cannot be hidden either: deletions and stricter retention are rejected.
    pub immutable: bool,
}

/// The streams that a hold covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// The stream with this name.
    Stream(String),
    /// All streams whose name starts with this string, including future ones.
    Prefix(String),
}

/// The rule that a hold breaks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHold {
    /// The name is empty or too long, or has a control character.
    #[error("the name of a hold must have 1 to {NAME_BYTES_MAX} bytes and no control characters")]
    Name,
    /// The reason is blank or too long.
    #[error("the reason must have 1 to {REASON_BYTES_MAX} bytes")]
    Reason,
    /// The stream or the prefix is not a valid name.
    #[error(transparent)]
    Scope(#[from] crate::stream_name::Invalid),
    /// It covers streams that the server must be able to truncate.
    #[error("the only system stream that can be held is {}", names::AUDIT)]
    SystemStream,
}

impl Hold {
    /// Checks that the hold can be placed.
    ///
    /// # Errors
    /// [`InvalidHold`].
    pub fn check(&self) -> Result<(), InvalidHold> {
        Hold::check_name(&self.name)?;
        if self.reason.trim().is_empty() || self.reason.len() > REASON_BYTES_MAX {
            return Err(InvalidHold::Reason);
        }
        let (Scope::Stream(name) | Scope::Prefix(name)) = &self.scope;
        let is_audit_trail = matches!(&self.scope, Scope::Stream(name) if name == names::AUDIT);
        if StreamName::new(name.as_str())?.is_system() && !is_audit_trail {
            return Err(InvalidHold::SystemStream);
        }
        Ok(())
    }

    /// Checks that a hold can have this name.
    ///
    /// # Errors
    /// [`InvalidHold::Name`].
    pub fn check_name(name: &str) -> Result<(), InvalidHold> {
        let has_valid_length = (1..=NAME_BYTES_MAX).contains(&name.len());
        if !has_valid_length || name.chars().any(char::is_control) {
            return Err(InvalidHold::Name);
        }
        Ok(())
    }

    /// True if the hold covers the events of a stream.
    pub fn covers(&self, stream: &str) -> bool {
        let subject = stream.strip_prefix("$$").unwrap_or(stream);
        match &self.scope {
            Scope::Stream(name) => subject == name,
            Scope::Prefix(prefix) => subject.starts_with(prefix.as_str()),
        }
    }
}

/// All holds that are in force: the data of the latest event of `$holds`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holds {
    /// The holds, in the order in which they were placed; at most [`HOLDS_MAX`].
    pub holds: Vec<Hold>,
}

impl Holds {
    /// The type of the event that a new hold writes.
    pub const PLACED: &str = "$holdPlaced";
    /// The type of the event that the end of a hold writes.
    pub const LIFTED: &str = "$holdLifted";

    /// Parses the data of the latest event of `$holds`. Anything else that was written there before the
    /// stream was reserved counts as no holds.
    pub fn parse(json: &[u8]) -> Holds {
        annals_json::from_slice(json).unwrap_or_default()
    }

    /// Returns the first hold that covers a stream.
    pub fn covering(&self, stream: &str) -> Option<&Hold> {
        self.holds.iter().find(|hold| hold.covers(stream))
    }

    /// Returns the first immutable hold that covers a stream.
    pub fn immutable_covering(&self, stream: &str) -> Option<&Hold> {
        self.holds
            .iter()
            .find(|hold| hold.immutable && hold.covers(stream))
    }

    /// Returns the hold with a name.
    pub fn named(&self, name: &str) -> Option<&Hold> {
        self.holds.iter().find(|hold| hold.name == name)
    }

    pub(crate) fn to_json(&self) -> Bytes {
        super::to_json(self)
    }
}
