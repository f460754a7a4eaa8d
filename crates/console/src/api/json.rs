//! The request and response bodies of the API. Their doc comments appear in `openapi.json`.

use annals_client::Recorded;
use annals_proto::annals::v1::PartitionState;
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, SecondsFormat, Utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::bounded::at_most;

/// The node's limit for the tags of an event. It is repeated here to bound the memory for parsing.
pub(super) const TAGS_MAX: usize = 32;

/// A recorded event.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Event", rename_all = "camelCase")]
pub(crate) struct ApiEvent<'a> {
    stream: &'a str,
    /// The number of the event in its stream, starting at 0.
    revision: u64,
    /// The number of the event in the log, starting at 1.
    position: u64,
    r#type: &'a str,
    id: Uuid,
    /// The time of the append, in UTC (RFC 3339).
    created: String,
    /// The authenticated author. Null if the server has recorded none.
    created_by: Option<&'a str>,
    /// The tags in `$tags` of the metadata. Events of system streams have none.
    tags: Vec<String>,
    /// True if `data` is not JSON and is therefore encoded as base64.
    binary: bool,
    data: ApiContent<'a>,
    /// Null if the event has no metadata.
    metadata: Option<ApiContent<'a>>,
}

/// JSON exactly as it was appended, or other bytes as `{"base64": "…"}`.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Content", untagged)]
enum ApiContent<'a> {
    Json(&'a RawValue),
    Bytes {
        #[serde(serialize_with = "serialize_base64")]
        #[schemars(with = "String")]
        base64: &'a [u8],
    },
}

/// Encodes bytes directly into the output, without a temporary string.
fn serialize_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
}

/// A page of events.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Page", rename_all = "camelCase")]
pub(super) struct ApiPage<'a> {
    pub(super) events: Vec<ApiEvent<'a>>,
    /// The `from` of the next page, or null at the end. A page can be short or empty and still have a next page.
    pub(super) next: Option<u64>,
    /// The log position that the page reflects.
    pub(super) as_of: u64,
}

/// An event to append.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "NewEvent", deny_unknown_fields)]
pub(super) struct ApiNewEvent<'a> {
    pub(super) r#type: String,
    /// If absent, the id is derived from `Idempotency-Key`, or generated.
    pub(super) id: Option<Uuid>,
    /// At most 32. They are added to the metadata as `$tags`, and cannot be erased.
    #[serde(default, deserialize_with = "at_most::<_, _, TAGS_MAX>")]
    pub(super) tags: Vec<String>,
    /// True if `data` is `{"base64": "…"}` and the decoded bytes are to be stored.
    #[serde(default)]
    pub(super) binary: bool,
    /// Any JSON value. It is stored byte for byte.
    #[serde(borrow)]
    pub(super) data: &'a RawValue,
    /// Any JSON value. With `tags`, it must be an object without `$tags`.
    #[serde(borrow)]
    pub(super) metadata: Option<&'a RawValue>,
}

/// The result of an append, which is durable on a majority of the nodes.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Appended", rename_all = "camelCase")]
pub(super) struct ApiAppended {
    /// The revision of the first event.
    pub(super) first_revision: u64,
    /// The revision of the last event, for the next `If-Match`.
    pub(super) revision: u64,
    /// The position of the last event.
    pub(super) position: u64,
    /// The ids of all events, for the `$causationId` of later ones.
    pub(super) ids: Vec<Uuid>,
}

/// The state of a partition.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "State", rename_all = "camelCase")]
pub(super) struct ApiState<'a> {
    /// The name of the partition. Empty if the projection is not partitioned.
    pub(super) partition: &'a str,
    /// Null if the partition has no state.
    pub(super) state: Option<&'a RawValue>,
    /// The state after `transformBy` and `filterBy`.
    pub(super) result: Option<&'a RawValue>,
    /// The state reflects all events up to this position. A failed partition stays just before the event that failed.
    pub(super) as_of: u64,
}

/// A page of states, ordered by partition.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "States", rename_all = "camelCase")]
pub(super) struct ApiStates<'a> {
    pub(super) states: Vec<ApiState<'a>>,
    /// The `after` of the next page, which can be the empty string. Null at the end.
    pub(super) next: Option<&'a str>,
    /// The log position that all partitions reflect, except failed ones.
    pub(super) as_of: u64,
}

impl<'a> ApiState<'a> {
    pub(super) fn of(stored: &'a PartitionState) -> Self {
        let state = annals_json::from_slice(&stored.state).ok();
        let result = match &stored.result {
            Some(result) => annals_json::from_slice(result).ok(),
            None => None,
        };
        ApiState {
            partition: &stored.partition,
            state,
            // Without a transformation, the result is the state.
            result: result.or(state),
            as_of: stored.as_of,
        }
    }
}

impl<'a> ApiEvent<'a> {
    pub(crate) fn of(event: &'a Recorded) -> Self {
        let data = if event.is_json() {
            ApiContent::json_or_base64(&event.data)
        } else {
            ApiContent::base64(&event.data)
        };
        let metadata = if event.metadata.is_empty() {
            None
        } else {
            Some(ApiContent::json_or_base64(&event.metadata))
        };
        let created = DateTime::<Utc>::from(event.created);
        ApiEvent {
            stream: &event.stream,
            revision: event.revision,
            position: event.position,
            r#type: &event.event_type,
            id: event.id,
            created: created.to_rfc3339_opts(SecondsFormat::AutoSi, true),
            created_by: event.created_by.as_deref(),
            tags: event.tags(),
            binary: matches!(data, ApiContent::Bytes { .. }),
            data,
            metadata,
        }
    }
}

impl<'a> ApiContent<'a> {
    /// Content that is labelled as JSON is not validated on append, so it can be anything.
    fn json_or_base64(bytes: &'a [u8]) -> Self {
        match annals_json::from_slice(bytes) {
            Ok(json) => ApiContent::Json(json),
            Err(_) => ApiContent::base64(bytes),
        }
    }

    fn base64(bytes: &'a [u8]) -> Self {
        ApiContent::Bytes { base64: bytes }
    }
}

/// Serializes a value as compact JSON.
pub(crate) fn text(body: &impl Serialize) -> String {
    serde_json::to_string(body).expect("all keys of a body are strings")
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::*;

    #[test]
    fn binary_content_of_any_length_is_padded_base64() {
        for length in [0, 1, 2, 767, 768, 769, 10_000] {
            let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(length).collect();
            let expected = format!(r#"{{"base64":"{}"}}"#, STANDARD.encode(&bytes));
            assert_eq!(text(&ApiContent::base64(&bytes)), expected);
        }
    }
}
