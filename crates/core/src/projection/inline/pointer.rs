//! JSON pointers (RFC 6901) into an event, whose fields have the names that scripts know.

use std::borrow::Cow;
use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::value::RawValue;

use super::document::Scalar;
use crate::{Position, Timestamp, rfc3339};

/// Levels that a pointer may go down. Each reads its part of the event once more.
const LEVELS_MAX: usize = 8;

/// An event as inline projections see it.
#[derive(Clone, Copy, Debug)]
pub struct InlineEvent<'a> {
    /// Its stream.
    pub stream: &'a str,
    /// Its revision there.
    pub revision: u64,
    /// Its position.
    pub position: Position,
    /// Its type.
    pub event_type: &'a str,
    /// Its time.
    pub created: Timestamp,
    /// Its data. Pointers find nothing in what is not JSON.
    pub data: &'a [u8],
    /// Its metadata, as it is stored.
    pub metadata: &'a [u8],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pointer {
    Data(Vec<String>),
    Metadata(Vec<String>),
    Stream,
    Revision,
    Position,
    EventType,
    Created,
}

impl Pointer {
    pub(super) fn parse(text: &str) -> Result<Pointer, String> {
        let mut parts = text.strip_prefix('/').unwrap_or_default().split('/');
        let first = parts.next();
        let path: Vec<String> = parts.map(|part| part.replace("~1", "/").replace("~0", "~")).collect();
        match (first, path.len()) {
            (Some("data"), ..=LEVELS_MAX) => Ok(Pointer::Data(path)),
            (Some("metadata"), ..=LEVELS_MAX) => Ok(Pointer::Metadata(path)),
            (Some("streamId"), 0) => Ok(Pointer::Stream),
            (Some("sequenceNumber"), 0) => Ok(Pointer::Revision),
            (Some("position"), 0) => Ok(Pointer::Position),
            (Some("eventType"), 0) => Ok(Pointer::EventType),
            (Some("created"), 0) => Ok(Pointer::Created),
            _ => Err(format!(
                "{text} is no part of an event: write /data/… or /metadata/… with at most {LEVELS_MAX} levels, \
                 /streamId, /sequenceNumber, /position, /eventType or /created"
            )),
        }
    }

    pub(super) fn find(&self, event: &InlineEvent<'_>) -> Option<Scalar> {
        match self {
            Pointer::Data(path) => find(event.data, path),
            Pointer::Metadata(path) => find(event.metadata, path),
            Pointer::Stream => Some(Scalar::of_text(event.stream)),
            Pointer::Revision => Some(Scalar::of_number(event.revision)),
            Pointer::Position => Some(Scalar::of_number(event.position.get())),
            Pointer::EventType => Some(Scalar::of_text(event.event_type)),
            Pointer::Created => Some(Scalar::of_text(&rfc3339::exact(event.created))),
        }
    }
}

fn find(json: &[u8], path: &[String]) -> Option<Scalar> {
    let mut json = std::str::from_utf8(json).ok()?;
    if path.is_empty() {
        json = serde_json::from_str::<&RawValue>(json).ok()?.get();
    }
    for name in path {
        let mut reader = serde_json::Deserializer::from_str(json);
        json = reader.deserialize_any(MemberNamed(name)).ok()??.get();
        reader.end().ok()?;
    }
    Scalar::new(json)
}

/// Finds a member of an object or a list, and builds nothing of the others. Of two with one name the
/// last counts, as in scripts.
struct MemberNamed<'a>(&'a str);

#[derive(Deserialize)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for MemberNamed<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((MemberName(name), value)) = members.next_entry()? {
            if name == self.0 {
                found = Some(value);
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let (wanted, mut index, mut found) = (self.0.parse::<usize>().ok(), 0, None);
        while let Some(value) = members.next_element()? {
            if wanted == Some(index) {
                found = Some(value);
            }
            index += 1;
        }
        Ok(found)
    }
}
