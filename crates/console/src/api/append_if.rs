//! `POST /api/append`: events for any streams, with checks and a condition.
//!
//! The node decides the checks and the condition. This module only converts the request.

use std::collections::BTreeMap;

use annals_client::event_json::EventInput;
use annals_client::{Condition, ConditionalAppend, Expected};
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::ApiCall;
use super::append::{self, EVENT_BYTES_MAX, EVENTS_MAX, IdempotencyKey, REVISION_END};
use super::bounded::at_most;
use super::json;
use super::query::ApiQuery;
use crate::problem::{HttpProblem, Result};

/// The node's limit for the streams of an append. It is repeated here to bound the memory for parsing.
const CHECKS_MAX: usize = 1_000;

/// The bytes of an event in the message to the node, besides its stream, type, data and metadata.
const EVENT_OVERHEAD_BYTES: usize = 64;

/// The size limit of the JSON of an expected state.
const EXPECTED_BYTES_MAX: usize = 32;

/// Events that are appended atomically, if all checks and the condition hold.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "ConditionalAppend", deny_unknown_fields)]
pub(super) struct ApiConditionalAppend<'a> {
    /// From 1 to 10,000 events, each with its `stream`.
    #[serde(borrow, deserialize_with = "at_most::<_, _, EVENTS_MAX>")]
    #[schemars(with = "Vec<EventInput<'static>>")]
    events: Vec<&'a RawValue>,
    /// The states that streams or indexes must be in. A stream without a check may be in any state.
    #[serde(borrow, default, deserialize_with = "at_most::<_, _, CHECKS_MAX>")]
    checks: Vec<ApiCheck<'a>>,
    condition: Option<ApiCondition>,
}

/// The state that a stream or an index must be in, whether the append writes it or not.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "Check", deny_unknown_fields)]
struct ApiCheck<'a> {
    stream: String,
    // An untagged enum copies its input first, so it is parsed only once its size is known.
    #[serde(borrow)]
    #[schemars(with = "ApiExpected")]
    expected: &'a RawValue,
}

/// The revision of the last event, or a state.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "Expected", untagged)]
enum ApiExpected {
    Revision(u64),
    State(ApiStreamState),
}

/// Whether a stream has events.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "StreamState", rename_all = "kebab-case")]
enum ApiStreamState {
    NoStream,
    Exists,
}

/// The append is rejected with 412 if an event after the position `after` matches the query.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "Condition", rename_all = "camelCase", deny_unknown_fields)]
struct ApiCondition {
    fail_if_events_match: ApiQuery,
    /// The `asOf` of the query on which the decision is based. Without it, no event may match at all.
    after: Option<u64>,
}

/// The result of an append, which is durable on a majority of the nodes.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "ConditionallyAppended")]
pub(super) struct ApiAppendedIf {
    /// The position of the last event.
    position: u64,
    /// The revision of the last event of each stream that was written.
    revisions: BTreeMap<String, u64>,
    /// The ids of all events, for the `$causationId` of later ones.
    ids: Vec<Uuid>,
}

pub(super) async fn append(call: &ApiCall, body: Body) -> Result<Response> {
    let ApiCall {
        console,
        client,
        headers,
        ..
    } = call;
    append::require_json(headers)?;
    // Ignoring these headers would drop a condition that the caller relies on.
    if headers.contains_key(header::IF_MATCH) || headers.contains_key(header::IF_NONE_MATCH) {
        return Err(HttpProblem::invalid(
            "use `checks` in the body instead of If-Match and If-None-Match",
        ));
    }
    let (body, _slot) = append::receive(console, client, body).await?;
    let idempotency_key = IdempotencyKey::of(client, headers).await?;
    let request = parse_body(&body, idempotency_key.as_ref())?;

    let appended = client.append_if(&request).await.map_err(append::problem)?;
    let position = appended.position;
    let result = ApiAppendedIf {
        position,
        revisions: appended.revisions,
        ids: request.events.iter().map(|(_, event)| event.id).collect(),
    };

    // This response bypasses the budget, because a 429 would claim that nothing was written.
    let location = [(header::LOCATION, format!("/api/events/{position}"))];
    let headers = super::json_headers(position);
    let result = json::text(&result) + "\n";
    Ok((StatusCode::CREATED, location, headers, result).into_response())
}

fn parse_body(body: &Bytes, idempotency_key: Option<&IdempotencyKey>) -> Result<ConditionalAppend> {
    let request: ApiConditionalAppend<'_> = annals_json::from_slice(body).map_err(|error| {
        HttpProblem::invalid(format!("the body is not a valid append: {error}"))
    })?;
    if request.events.is_empty() {
        return Err(HttpProblem::invalid("`events` must not be empty"));
    }

    // All events travel to the node in one message.
    let mut events = Vec::new();
    let mut bytes = 0;
    for (index, json) in request.events.into_iter().enumerate() {
        let mut event = EventInput::for_append(json.get(), None).map_err(append::invalid_event)?;
        let Some(stream) = event.stream.take() else {
            return Err(HttpProblem::invalid("each event must have a `stream`"));
        };
        let default_id = append::event_id(&stream, idempotency_key, index);
        let event = append::new_event(body, &stream, event, default_id)?;
        let names_bytes = stream.len() + event.event_type.len();
        bytes += EVENT_OVERHEAD_BYTES + names_bytes + event.data.len() + event.metadata.len();
        if bytes > EVENT_BYTES_MAX {
            return Err(HttpProblem::too_large(format!(
                "the events must not exceed {EVENT_BYTES_MAX} bytes in total"
            )));
        }
        events.push((stream, event));
    }

    let mut checks = Vec::new();
    for check in request.checks {
        checks.push((check.stream, parse_expected(check.expected)?));
    }
    let condition = request.condition.map(|condition| Condition {
        fail_if_events_match: condition.fail_if_events_match.into(),
        after: condition.after.unwrap_or(0),
    });
    Ok(ConditionalAppend {
        events,
        checks,
        condition,
    })
}

fn parse_expected(json: &RawValue) -> Result<Expected> {
    let invalid =
        || HttpProblem::invalid(r#"`expected` must be a revision, "no-stream" or "exists""#);
    if json.get().len() > EXPECTED_BYTES_MAX {
        return Err(invalid());
    }
    match annals_json::from_str(json.get()).map_err(|_| invalid())? {
        ApiExpected::Revision(REVISION_END..) => Err(invalid()),
        ApiExpected::Revision(revision) => Ok(Expected::Exactly(revision)),
        ApiExpected::State(ApiStreamState::NoStream) => Ok(Expected::NoStream),
        ApiExpected::State(ApiStreamState::Exists) => Ok(Expected::Exists),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(fields: &str) -> Result<ConditionalAppend> {
        let event = r#"{"stream": "a", "type": "T", "tags": ["t"], "data": 1}"#;
        parse_body(
            &format!(r#"{{"events": [{event}], {fields}}}"#).into(),
            None,
        )
    }

    #[test]
    fn checks_become_expected_states() {
        let expected = |json: &str| {
            let append = parse(&format!(
                r#""checks": [{{"stream": "b", "expected": {json}}}]"#
            ));
            append.ok().map(|append| append.checks[0].1)
        };
        assert_eq!(expected("4"), Some(Expected::Exactly(4)));
        assert_eq!(expected(r#""no-stream""#), Some(Expected::NoStream));
        assert_eq!(expected(r#""exists""#), Some(Expected::Exists));
        for json in ["-1", "null", r#""4""#, "9223372036854775808"] {
            assert_eq!(expected(json), None, "{json}");
        }
    }

    #[test]
    fn a_misspelled_condition_is_not_dropped() {
        assert!(parse(r#""condition": {"failIfEventsMatch": {"items": []}}"#).is_ok());
        for fields in [
            r#""conditions": {"failIfEventsMatch": {"items": []}}"#,
            r#""condition": {}"#,
            r#""condition": {"failIfEventsMatch": {}}"#,
            r#""condition": {"failIfEventsMatch": {"items": []}, "asOf": 4}"#,
        ] {
            assert!(parse(fields).is_err(), "{fields}");
        }
    }
}
