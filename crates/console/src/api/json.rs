//! The request and response bodies of the API. Their doc comments appear in `openapi.json`.

use annals_client::event_json::EventJson;
use annals_proto::annals::v1::PartitionState;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

/// A page of events.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Page", rename_all = "camelCase")]
pub(super) struct ApiPage<'a> {
    pub(super) events: Vec<EventJson<'a>>,
    /// The `from` of the next page, or null at the end. A page can be short or empty and still have a next page.
    pub(super) next: Option<u64>,
    /// The log position that the page reflects.
    pub(super) as_of: u64,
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

/// Serializes a value as compact JSON.
pub(crate) fn text(body: &impl Serialize) -> String {
    serde_json::to_string(body).expect("all keys of a body are strings")
}
