//! Reads the JSON form of an event, for an append or an import.
//!
//! Both give every field the same meaning. An append also rejects what it would otherwise drop: an unknown field,
//! which may be a typing error, and a field that the server assigns. An import has files of other systems to read,
//! so it ignores unknown fields.

use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::content;
use crate::NewEvent;
use crate::tags::PER_EVENT_MAX;

/// The fields that the writer of an event chooses.
const CHOSEN_FIELDS: [&str; 9] = [
    "stream",
    "id",
    "type",
    "tags",
    "json",
    "data",
    "dataBase64",
    "metadata",
    "metadataBase64",
];

/// The fields that the server assigns.
const ASSIGNED_FIELDS: [&str; 5] = ["revision", "position", "created", "createdBy", "link"];

/// An event to append. It can be a copy of a recorded event, with all its fields.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "NewEvent", rename_all = "camelCase")]
pub struct EventInput<'a> {
    /// The stream of the event. It is required unless the request names the stream.
    pub stream: Option<String>,
    /// If absent, the id is derived from `Idempotency-Key`, or generated.
    pub id: Option<Uuid>,
    /// The type of the event.
    r#type: String,
    /// At most 32. They are added to the metadata as `$tags`, and cannot be erased.
    #[serde(borrow)]
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<String>>"))]
    tags: Option<&'a RawValue>,
    /// Whether to label the data as JSON. The default is true if there is `data`.
    json: Option<bool>,
    /// Any JSON value. It is stored byte for byte.
    #[serde(
        borrow,
        default,
        deserialize_with = "any_value",
        skip_serializing_if = "Option::is_none"
    )]
    data: Option<&'a RawValue>,
    /// The bytes of the data in base64.
    data_base64: Option<String>,
    /// Any JSON value but null. With `tags`, it must be an object without other `$tags`.
    #[serde(borrow)]
    metadata: Option<&'a RawValue>,
    /// The bytes of the metadata in base64.
    metadata_base64: Option<String>,

    /// The revision in the source of an import.
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub revision: Option<u64>,
    /// The position in the source. It marks a copy of a recorded event.
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub position: Option<u64>,
    /// The time in the source of an import. It is not validated.
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub created: Option<String>,
    /// Files from other systems may have any value under this name.
    #[serde(borrow)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    created_by: Option<&'a RawValue>,
}

/// The reason why JSON is not an event. It is a message for the user.
#[derive(Debug, thiserror::Error)]
pub enum InvalidEvent {
    /// It is not JSON, lacks `type`, or a field has the wrong type.
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    /// It is not an object.
    #[error("an event must be a JSON object")]
    NotAnObject,
    /// An append has a field that an event does not have. This is the beginning of its name.
    #[error("unknown field {0:?}")]
    UnknownField(String),
    /// An append has this field, which it cannot set.
    #[error("`{0}` is assigned by the server, so an append cannot set it")]
    AssignedField(String),
    /// An append names two different streams.
    #[error("`stream` is not the stream to which the event is appended")]
    OtherStream,
    /// The bytes of the data or the metadata cannot be decoded.
    #[error("{0}Base64 is not valid base64")]
    Base64(&'static str),
    /// The value and the bytes of the data or the metadata differ.
    #[error("{0} and {0}Base64 differ: use only one of them")]
    Contradiction(&'static str),
    /// The tags are not a list of strings, or too many.
    #[error("`tags` must be a list of at most {PER_EVENT_MAX} strings")]
    Tags,
    /// The metadata cannot take the tags.
    #[error("to get tags, the metadata must be a JSON object without $tags")]
    TagsInMetadata,
    /// An event of a system stream has tags.
    #[error("events of system streams have no tags")]
    TagsInSystemStream,
}

impl<'a> EventInput<'a> {
    /// Parses an event of an import.
    ///
    /// # Errors
    /// [`InvalidEvent::Syntax`] or [`InvalidEvent::NotAnObject`].
    pub fn for_import(json: &'a str) -> Result<Self, InvalidEvent> {
        let input = annals_json::from_str(json)?;
        // serde also accepts an array, with the fields in their order.
        if !json.trim_ascii_start().starts_with('{') {
            return Err(InvalidEvent::NotAnObject);
        }
        Ok(input)
    }

    /// Parses an event of an append. `stream` is the stream that the request names, if it names one.
    ///
    /// A copy of a recorded event is appended like a new one: its stream and what the server has assigned to it
    /// are ignored.
    ///
    /// # Errors
    /// It is not an event, or has a field that the append would drop.
    pub fn for_append(json: &'a str, stream: Option<&str>) -> Result<Self, InvalidEvent> {
        let input = EventInput::for_import(json)?;
        let is_copy = input.position.is_some() && input.revision.is_some();

        let mut problem = None;
        let check_field = |name: &str, _: &str| {
            if problem.is_some() || CHOSEN_FIELDS.contains(&name) {
                return;
            }
            if !ASSIGNED_FIELDS.contains(&name) {
                problem = Some(InvalidEvent::UnknownField(format!("{name:.64}")));
            } else if !is_copy {
                problem = Some(InvalidEvent::AssignedField(name.to_owned()));
            }
        };
        annals_json::for_each_field(json.as_bytes(), check_field)
            .map_err(|_| InvalidEvent::NotAnObject)?;
        if let Some(problem) = problem {
            return Err(problem);
        }

        if let (Some(named), Some(stream)) = (&input.stream, stream)
            && named != stream
            && !is_copy
        {
            return Err(InvalidEvent::OtherStream);
        }
        Ok(input)
    }

    /// Returns the author that the event had in its source. No append or import sends it.
    pub fn created_by(&self) -> Option<String> {
        annals_json::from_str(self.created_by?.get()).ok()
    }

    /// Returns the event to write to `stream`. It has `default_id` unless it has an id of its own.
    ///
    /// # Errors
    /// Its data, metadata or tags are invalid.
    pub fn into_event(self, stream: &str, default_id: Uuid) -> Result<NewEvent, InvalidEvent> {
        self.convert(stream, default_id, Bytes::copy_from_slice)
    }

    /// Like [`EventInput::into_event`], but shares JSON with the buffer from which it was parsed.
    ///
    /// # Errors
    /// Its data, metadata or tags are invalid.
    ///
    /// # Panics
    /// It was not parsed from `buffer`.
    pub fn into_shared_event(
        self,
        stream: &str,
        default_id: Uuid,
        buffer: &Bytes,
    ) -> Result<NewEvent, InvalidEvent> {
        self.convert(stream, default_id, |json| buffer.slice_ref(json))
    }

    fn convert(
        self,
        stream: &str,
        default_id: Uuid,
        keep: impl Fn(&[u8]) -> Bytes,
    ) -> Result<NewEvent, InvalidEvent> {
        let data_base64 = self.data_base64.as_deref();
        let metadata_base64 = self.metadata_base64.as_deref();
        let event = NewEvent {
            id: self.id.unwrap_or(default_id),
            event_type: self.r#type,
            json: self.json.unwrap_or(self.data.is_some()),
            metadata: content::decode("metadata", self.metadata, metadata_base64, &keep)?,
            data: content::decode("data", self.data, data_base64, &keep)?,
        };
        match self.tags {
            Some(tags) => add_tags(stream, event, parse_tags(tags)?),
            None => Ok(event),
        }
    }
}

/// Adds tags to an event for `stream`, unless its metadata has just these, as that of a copy does.
///
/// # Errors
/// [`InvalidEvent::TagsInSystemStream`] or [`InvalidEvent::TagsInMetadata`].
pub fn add_tags(
    stream: &str,
    event: NewEvent,
    tags: Vec<String>,
) -> Result<NewEvent, InvalidEvent> {
    if tags.is_empty() || event.tags() == tags {
        return Ok(event);
    }
    if stream.starts_with('$') && annals_system_streams::timers::split(stream).is_none() {
        return Err(InvalidEvent::TagsInSystemStream);
    }
    event
        .with_tags(tags)
        .map_err(|_| InvalidEvent::TagsInMetadata)
}

/// Counts the tags first, because a parsed list can take many times the memory of its JSON.
fn parse_tags(json: &RawValue) -> Result<Vec<String>, InvalidEvent> {
    let mut count = 0;
    annals_json::for_each_element(json.get(), |_| count += 1).map_err(|_| InvalidEvent::Tags)?;
    if count > PER_EVENT_MAX {
        return Err(InvalidEvent::Tags);
    }
    annals_json::from_str(json.get()).map_err(|_| InvalidEvent::Tags)
}

/// Keeps `null` as a value, which `Option` would take for a missing field.
fn any_value<'de, D: Deserializer<'de>>(json: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(json).map(Some)
}
