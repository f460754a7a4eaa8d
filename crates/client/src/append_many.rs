//! Appends to several streams at once.

use std::collections::BTreeMap;

use annals_proto::kurrentdb::protocol::v2::streams::consistency_check::{StreamStateCheck, Type};
use annals_proto::kurrentdb::protocol::v2::streams::streams_service_client::StreamsServiceClient;
use annals_proto::kurrentdb::protocol::v2::streams::{
    AppendRecord, AppendRecordsRequest, ConsistencyCheck, SchemaFormat, SchemaInfo,
};
use prost_types::value::Kind;
use serde_json::{Map, Value};
use tonic::Status;

use crate::client::Deadline;
use crate::{Client, Error, Expected, NewEvent};

/// The part of [`Client::append_many`] that concerns one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamAppend {
    /// The stream. If it appears in several parts, all of them must expect [`Expected::Any`].
    pub stream: String,
    /// The state that it must be in.
    pub expected: Expected,
    /// Its new events. Without any, the stream is only checked.
    pub events: Vec<NewEvent>,
}

/// The result of [`Client::append_many`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendedMany {
    /// The revision of the last event of each stream that was written.
    pub revisions: BTreeMap<String, u64>,
    /// The position of the last event.
    pub position: u64,
}

impl StreamAppend {
    /// Appends events to a stream that is in the expected state.
    pub fn new(stream: impl Into<String>, expected: Expected, events: Vec<NewEvent>) -> Self {
        StreamAppend {
            stream: stream.into(),
            expected,
            events,
        }
    }

    /// Requires a stream to be in the expected state, without appending to it.
    pub fn check(stream: impl Into<String>, expected: Expected) -> Self {
        StreamAppend::new(stream, expected, Vec::new())
    }
}

impl Client {
    /// Appends to several streams atomically, in the order of the parts. Durable on return.
    /// KurrentDB supports this since 26.1. See the [example](crate#append-to-several-streams).
    ///
    /// The protocol is stricter here than for one stream. Event types consist of letters, digits
    /// and `_.$:-`. Metadata must be empty or a JSON object. Readers get its numbers as doubles,
    /// and two extra fields: `$schema.name` and `$schema.format`. All parts together must fit into
    /// one message of less than 16 MiB.
    ///
    /// # Errors
    /// As for [`Client::append`]. If several streams conflict, the error names the first.
    pub async fn append_many(&self, parts: &[StreamAppend]) -> Result<AppendedMany, Error> {
        let records = parts
            .iter()
            .flat_map(|part| part.events.iter().map(|event| record(&part.stream, event)));
        let message = AppendRecordsRequest {
            records: records.collect::<Result<_, _>>()?,
            checks: parts.iter().filter_map(check).collect(),
        };
        let call = |channel| {
            let request = self.request(message.clone(), Deadline::Default);
            async move {
                StreamsServiceClient::new(channel)
                    .append_records(request)
                    .await
            }
        };
        let reply = self.call(call).await?;
        let revisions = reply
            .revisions
            .iter()
            .map(|last| (last.stream().to_owned(), last.revision().unsigned_abs()));
        Ok(AppendedMany {
            revisions: revisions.collect(),
            position: reply.position().unsigned_abs(),
        })
    }
}

fn check(part: &StreamAppend) -> Option<ConsistencyCheck> {
    if part.expected == Expected::Any {
        return None;
    }
    let check = StreamStateCheck {
        stream: Some(part.stream.clone()),
        expected_state: Some(part.expected.number()),
    };
    Some(ConsistencyCheck {
        r#type: Some(Type::StreamState(check)),
    })
}

fn record(stream: &str, event: &NewEvent) -> Result<AppendRecord, Error> {
    let metadata = if event.metadata.is_empty() {
        Ok(Map::new())
    } else {
        annals_json::object(&event.metadata)
    };
    let metadata = metadata.map_err(|error| {
        Status::invalid_argument(format!(
            "the metadata of event {} is not a JSON object: {error}",
            event.id
        ))
    })?;
    let format = if event.json {
        SchemaFormat::Json
    } else {
        SchemaFormat::Bytes
    };
    Ok(AppendRecord {
        record_id: Some(event.id.to_string()),
        properties: properties(metadata).collect(),
        schema: Some(SchemaInfo {
            format: Some(format.into()),
            name: Some(event.event_type.clone()),
            id: None,
        }),
        data: Some(event.data.clone()),
        stream: Some(stream.to_owned()),
    })
}

fn properties(fields: Map<String, Value>) -> impl Iterator<Item = (String, prost_types::Value)> {
    fields
        .into_iter()
        .map(|(name, value)| (name, property(value)))
}

fn property(value: Value) -> prost_types::Value {
    match value {
        Value::Null => Kind::NullValue(0).into(),
        Value::Bool(value) => value.into(),
        Value::Number(number) => number.as_f64().unwrap_or(f64::NAN).into(),
        Value::String(text) => text.into(),
        Value::Array(values) => values.into_iter().map(property).collect::<Vec<_>>().into(),
        Value::Object(fields) => properties(fields).collect::<BTreeMap<_, _>>().into(),
    }
}
