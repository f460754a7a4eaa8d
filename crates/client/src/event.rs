//! Events, as they are written and as they are read.

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::batch;
use annals_proto::event_store::client::streams::read_resp;
use annals_proto::event_store::client::uuid::Value;
use annals_system_streams::{ERASED_EVENT_TYPE, metadata_keys, names};
use bytes::Bytes;
use uuid::Uuid;

use crate::Error;

/// The content type of JSON.
pub const JSON: &str = "application/json";
/// The content type of anything else.
pub const BINARY: &str = "application/octet-stream";

/// An event to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEvent {
    /// The idempotency key. Keep it for a retry: appending the same id to the same stream again
    /// returns the original result.
    pub id: Uuid,
    /// Its type.
    pub event_type: String,
    /// True if the data is JSON.
    pub json: bool,
    /// Metadata, opaque.
    pub metadata: Bytes,
    /// Data.
    pub data: Bytes,
}

impl NewEvent {
    /// An event with a new id that sorts by time (UUID version 7).
    pub fn new(event_type: impl Into<String>, json: bool, data: impl Into<Bytes>) -> Self {
        NewEvent {
            id: Uuid::now_v7(),
            event_type: event_type.into(),
            json,
            metadata: Bytes::new(),
            data: data.into(),
        }
    }
}

/// The state that a stream must be in for a write to succeed (optimistic concurrency).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// No condition.
    Any,
    /// It has no event.
    NoStream,
    /// It has events.
    Exists,
    /// Its last event has this revision.
    Exactly(u64),
}

impl Expected {
    /// Returns the number that stands for this state in a check.
    pub(crate) fn number(self) -> i64 {
        match self {
            Expected::Any => -2,
            Expected::NoStream => -1,
            Expected::Exists => -4,
            // No stream is that long. `i64::MAX` itself would mean a tombstone.
            Expected::Exactly(revision) => revision.min(i64::MAX.unsigned_abs() - 1).cast_signed(),
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expected::Any => f.write_str("any state"),
            Expected::NoStream => f.write_str("no stream"),
            Expected::Exists => f.write_str("an existing stream"),
            Expected::Exactly(revision) => write!(f, "revision {revision}"),
        }
    }
}

/// An event as it was recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded {
    /// Its stream.
    pub stream: String,
    /// Its number in the stream, from 0.
    pub revision: u64,
    /// Its position in the log.
    pub position: u64,
    /// Its id.
    pub id: Uuid,
    /// Its type.
    pub event_type: String,
    /// When it was written.
    pub created: SystemTime,
    /// Its authenticated author: a login name, or a name that starts with `$` such as
    /// `$projection:totals`. `None` if the server has recorded none.
    pub created_by: Option<String>,
    /// The content type of the data.
    pub content_type: String,
    /// Metadata.
    pub metadata: Bytes,
    /// Data.
    pub data: Bytes,
}

/// An event with the link through which it was found, if there was one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// The event, or the target of the link. `None` if the target was deleted.
    pub event: Option<Recorded>,
    /// The link.
    pub link: Option<Recorded>,
}

impl Resolved {
    /// Returns the record in the stream that was read: the link if there is one, otherwise the
    /// event.
    pub fn original(&self) -> Option<&Recorded> {
        self.link.as_ref().or(self.event.as_ref())
    }

    /// Returns the author who vouches for the event at this place: that of the event, unless another
    /// author has linked to it. Anybody who may read an event can link to it any number of times, so use
    /// this, and not [`Recorded::created_by`], to decide whether to trust a resolved event.
    pub fn sole_author(&self) -> Option<&str> {
        let author = self.event.as_ref()?.created_by.as_deref();
        match self.written_link() {
            Some(link) if link.created_by.as_deref() != author => None,
            Some(_) | None => author,
        }
    }

    /// Returns the link, unless it is only an index entry for the event itself. An entry for a link that
    /// somebody wrote has the author and the position of that link.
    pub fn written_link(&self) -> Option<&Recorded> {
        let link = self.link.as_ref()?;
        let is_entry_of_event = self
            .event
            .as_ref()
            .is_some_and(|event| event.position == link.position);
        if is_entry_of_event { None } else { Some(link) }
    }
}

impl Recorded {
    /// True if the data is labelled as JSON.
    pub fn is_json(&self) -> bool {
        self.content_type == JSON
    }

    /// True for the placeholder of a redacted event. It has no content, but its revision counts.
    pub fn is_erased(&self) -> bool {
        self.event_type == ERASED_EVENT_TYPE
    }

    /// True for the index entry that reports a deleted stream (docs/reference/protocol.md#deleted-streams).
    /// Only this entry shows the deletion: its target is hidden, or is ordinary metadata.
    pub fn reports_deletion(&self) -> bool {
        let is_index_entry = self.stream.starts_with(names::CATEGORY)
            || self.stream.strip_prefix(names::EVENT_TYPE) == Some("$deleted");
        is_index_entry && annals_json::last_value(&self.metadata, metadata_keys::DELETED).is_some()
    }

    /// Converts an event that was decoded from `batch`. Its content shares the memory of the batch.
    pub(crate) fn from_batch(event: batch::Event<'_>, batch: &Bytes) -> Result<Self, Error> {
        let name = |bytes: &[u8]| {
            String::from_utf8(bytes.to_vec()).map_err(|_| Error::Protocol("a name is not UTF-8"))
        };
        let created_by = match event.created_by {
            [] => None,
            author => Some(name(author)?),
        };
        let content_type = if event.is_json { JSON } else { BINARY };
        Ok(Recorded {
            stream: name(event.stream)?,
            revision: event.revision,
            position: event.position,
            id: Uuid::from_bytes(event.id),
            created: time_of(event.created),
            created_by,
            event_type: name(event.event_type)?,
            content_type: content_type.to_owned(),
            metadata: batch.slice_ref(event.metadata),
            data: batch.slice_ref(event.data),
        })
    }

    pub(crate) fn read(event: read_resp::read_event::RecordedEvent) -> Result<Self, Error> {
        let id = match event.id.and_then(|id| id.value) {
            Some(Value::String(text)) => {
                Uuid::parse_str(&text).map_err(|_| Error::Protocol("an event id is not a UUID"))?
            }
            Some(Value::Structured(id)) => Uuid::from_u64_pair(
                id.most_significant_bits.cast_unsigned(),
                id.least_significant_bits.cast_unsigned(),
            ),
            None => return Err(Error::Protocol("an event has no id")),
        };
        let stream = event
            .stream_identifier
            .ok_or(Error::Protocol("an event has no stream"))?
            .stream_name;
        Ok(Recorded {
            stream: String::from_utf8_lossy(&stream).into_owned(),
            revision: event.stream_revision,
            position: event.commit_position,
            id,
            created: created(&event.metadata)?,
            created_by: event.metadata.get("created-by").cloned(),
            event_type: event.metadata.get("type").cloned().unwrap_or_default(),
            content_type: event
                .metadata
                .get("content-type")
                .cloned()
                .unwrap_or_default(),
            metadata: event.custom_metadata,
            data: event.data,
        })
    }
}

/// Parses the creation time, a decimal number of 100 ns ticks since 1970.
fn created(metadata: &HashMap<String, String>) -> Result<SystemTime, Error> {
    let ticks: u64 = metadata
        .get("created")
        .and_then(|text| text.parse().ok())
        .ok_or(Error::Protocol("an event has no time"))?;
    Ok(time_of(ticks))
}

fn time_of(ticks: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(ticks.saturating_mul(100))
}
