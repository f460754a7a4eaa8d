//! `POST /api/streams/{name}`, and the parts that it shares with `POST /api/append`.

use annals_client::event_json::{EventInput, InvalidEvent};
use annals_client::{Client, Error, ErrorCode, Expected, NewEvent, Place};
use annals_quota::Guard;
use axum::body::{Body, HttpBody as _};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::ApiCall;
use super::json::{self, ApiAppended};
use crate::budget::SMALL_BYTES;
use crate::context::Console;
use crate::problem::{HttpProblem, Result};

/// The size limit of a request body: the largest event as base64, plus some overhead.
const BODY_BYTES_MAX: usize = 22 * 1024 * 1024;
/// The size limit of an event. Together with its id, it fits into the largest gRPC message.
pub(super) const EVENT_BYTES_MAX: usize = 16_760_000;
pub(super) const EVENTS_MAX: usize = 10_000;
/// The gRPC protocol interprets revisions from this one up as other expectations.
pub(super) const REVISION_END: u64 = 1 << 63;

pub(super) async fn append(call: &ApiCall, body: Body) -> Result<Response> {
    let ApiCall {
        console,
        client,
        headers,
        ..
    } = call;
    let stream = call.segment("name");
    require_json(headers)?;
    let expected = expected_revision(headers)?;

    let (body, _slot) = receive(console, client, body).await?;

    let idempotency_key = IdempotencyKey::of(client, headers).await?;
    let mut events = Vec::new();
    for (index, json) in parse_body(&body)?.into_iter().enumerate() {
        let event = EventInput::for_append(json.get(), Some(stream)).map_err(invalid_event)?;
        let default_id = event_id(stream, idempotency_key.as_ref(), index);
        events.push(new_event(&body, stream, event, default_id)?);
    }
    let ids: Vec<Uuid> = events.iter().map(|event| event.id).collect();
    assert!(!ids.is_empty(), "`parse_body` rejects an empty array");

    let appended = client
        .append(stream, expected, events)
        .await
        .map_err(problem)?;

    let revision = appended.revision.unwrap_or_default();
    let position = appended.position.unwrap_or_default();
    let result = ApiAppended {
        first_revision: revision.saturating_sub(ids.len() as u64 - 1),
        revision,
        position,
        ids,
    };
    let headers = [
        (header::ETAG, format!("\"{revision}\"")),
        (header::LOCATION, format!("/api/events/{position}")),
    ];
    // This response bypasses the budget, because a 429 would claim that nothing was written.
    let result = json::text(&result) + "\n";
    Ok((
        StatusCode::CREATED,
        headers,
        super::json_headers(position),
        result,
    )
        .into_response())
}

/// Receives the body of an append, and waits for a slot in which to pass it on.
pub(super) async fn receive(
    console: &Console,
    client: &Client,
    body: Body,
) -> Result<(Bytes, Guard)> {
    // Unauthenticated callers must not use up the memory budget. Any request verifies the credentials.
    let size_max = body.size_hint().upper();
    if size_max.is_none_or(|bytes| bytes > SMALL_BYTES as u64) {
        client.events().locate(Place::Position(0), None).await?;
    }
    let body = console.budget.receive(client, body, BODY_BYTES_MAX).await?;
    let slot = console.budget.append_slot(client, body.len()).await;
    Ok((body, slot))
}

/// Converts the error of an append.
pub(super) fn problem(error: Error) -> HttpProblem {
    // Without an expected revision, only reused ids can make a stream conflict.
    let reuses_ids = matches!(
        error,
        Error::WrongExpectedVersion {
            expected: Expected::Any,
            ..
        }
    );
    let mut problem = HttpProblem::from(error);
    if reuses_ids {
        problem.detail =
            "this Idempotency-Key, or one of these event ids, was already used with different events".into();
    }
    problem
}

/// The `Idempotency-Key` of a request, in the name space of its caller.
pub(super) struct IdempotencyKey(Uuid);

impl IdempotencyKey {
    /// Returns the key of a request, if it has one. It follows the caller's name and not its
    /// credentials, because a retry may have a new token.
    pub(super) async fn of(client: &Client, headers: &HeaderMap) -> Result<Option<Self>> {
        let key = header_text(headers, "idempotency-key")?.unwrap_or_default();
        if key.is_empty() {
            return Ok(None);
        }
        let caller = client.identities().who_am_i().await?;
        Ok(Some(IdempotencyKey::new(&caller.name, key)))
    }

    fn new(caller: &str, key: &str) -> Self {
        let name_space = Uuid::new_v5(&Uuid::NAMESPACE_URL, caller.as_bytes());
        IdempotencyKey(Uuid::new_v5(&name_space, key.as_bytes()))
    }
}

/// Browsers do not let pages of other sites send this content type, so requiring it prevents CSRF.
pub(super) fn require_json(headers: &HeaderMap) -> Result<()> {
    let content_type = header_text(headers, "content-type")?.unwrap_or_default();
    let media_type = content_type.split(';').next().unwrap_or_default();
    if media_type.trim().eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    Err(HttpProblem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        ErrorCode::InvalidRequest,
        "Content-Type must be application/json",
    ))
}

/// Returns the id for an event that has none. With an idempotency key, a retry gets the same ids.
pub(super) fn event_id(stream: &str, key: Option<&IdempotencyKey>, index: usize) -> Uuid {
    match key {
        Some(key) => Uuid::new_v5(&key.0, format!("{stream}\n{index}").as_bytes()),
        None => Uuid::now_v7(),
    }
}

/// Returns the JSON of one event, or that of each element of an array of 1 to [`EVENTS_MAX`] events.
fn parse_body(body: &[u8]) -> Result<Vec<&RawValue>> {
    let invalid = |error: serde_json::Error| {
        HttpProblem::invalid(format!(
            "the body is neither an event nor an array of events: {error}"
        ))
    };
    if !body.trim_ascii_start().starts_with(b"[") {
        let event = annals_json::from_slice(body).map_err(invalid)?;
        return Ok(vec![event]);
    }

    // Count the elements first. `IgnoredAny` has size zero, so this allocates nothing.
    let elements: Vec<IgnoredAny> = annals_json::from_slice(body).map_err(invalid)?;
    if !(1..=EVENTS_MAX).contains(&elements.len()) {
        return Err(HttpProblem::invalid(format!(
            "an array must contain between 1 and {EVENTS_MAX} events"
        )));
    }
    annals_json::from_slice(body).map_err(invalid)
}

/// Converts an event that was parsed from `body`. JSON is shared with `body`, not copied, unless it
/// is metadata to which tags are added.
pub(super) fn new_event(
    body: &Bytes,
    stream: &str,
    event: EventInput<'_>,
    default_id: Uuid,
) -> Result<NewEvent> {
    let event = event
        .into_shared_event(stream, default_id, body)
        .map_err(invalid_event)?;
    if event.data.len() + event.metadata.len() + event.event_type.len() > EVENT_BYTES_MAX {
        return Err(HttpProblem::too_large(format!(
            "an event must not exceed {EVENT_BYTES_MAX} bytes"
        )));
    }
    Ok(event)
}

pub(super) fn invalid_event(error: InvalidEvent) -> HttpProblem {
    HttpProblem::invalid(format!("the body has an invalid event: {error}"))
}

fn expected_revision(headers: &HeaderMap) -> Result<Expected> {
    let invalid = || {
        HttpProblem::invalid(
            r#"send at most one of If-Match: "<revision>", If-Match: * and If-None-Match: *"#,
        )
    };
    let if_match = header_text(headers, "if-match")?;
    let if_none_match = header_text(headers, "if-none-match")?;
    match (if_match, if_none_match) {
        (None, None) => Ok(Expected::Any),
        (None, Some("*")) => Ok(Expected::NoStream),
        (Some("*"), None) => Ok(Expected::Exists),
        (Some(etag), None) => match etag.trim_matches('"').parse::<u64>() {
            Ok(revision) if revision < REVISION_END => Ok(Expected::Exactly(revision)),
            _ => Err(invalid()),
        },
        (_, Some(_)) => Err(invalid()),
    }
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>> {
    let Some(value) = headers.get(name) else {
        return Ok(None);
    };
    match value.to_str() {
        Ok(text) => Ok(Some(text)),
        Err(_) => Err(HttpProblem::invalid(format!(
            "the header {name} must be ASCII"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(*name, HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn conditional_headers_become_the_expected_revision() {
        let expected =
            |pairs: &[(&'static str, &'static str)]| expected_revision(&headers(pairs)).ok();
        assert_eq!(expected(&[]), Some(Expected::Any));
        assert_eq!(
            expected(&[("if-none-match", "*")]),
            Some(Expected::NoStream)
        );
        assert_eq!(expected(&[("if-match", "*")]), Some(Expected::Exists));
        assert_eq!(
            expected(&[("if-match", "\"4\"")]),
            Some(Expected::Exactly(4))
        );
        assert_eq!(expected(&[("if-match", "9223372036854775808")]), None);
        assert_eq!(expected(&[("if-match", "*"), ("if-none-match", "*")]), None);
    }

    #[test]
    fn only_json_is_accepted() {
        assert!(
            require_json(&headers(&[(
                "content-type",
                "Application/JSON; charset=utf-8"
            )]))
            .is_ok()
        );
        assert!(
            require_json(&headers(&[(
                "content-type",
                "text/plain; application/json"
            )]))
            .is_err()
        );
        assert!(require_json(&headers(&[])).is_err());
    }

    #[test]
    fn an_idempotency_key_determines_the_ids_of_one_caller_in_one_stream() {
        let id = |caller, stream, index| {
            event_id(stream, Some(&IdempotencyKey::new(caller, "key")), index)
        };
        assert_eq!(id("ann", "a", 0), id("ann", "a", 0));
        assert_ne!(id("ann", "a", 0), id("ann", "a", 1));
        assert_ne!(id("ann", "a", 0), id("ann", "b", 0));
        assert_ne!(id("ann", "a", 0), id("bob", "a", 0));
        assert_ne!(event_id("a", None, 0), event_id("a", None, 0));
    }

    fn events(body: &Bytes) -> Result<Vec<NewEvent>> {
        let mut events = Vec::new();
        for json in parse_body(body)? {
            let event = EventInput::for_append(json.get(), Some("a")).map_err(invalid_event)?;
            events.push(new_event(body, "a", event, Uuid::nil())?);
        }
        Ok(events)
    }

    #[test]
    fn data_is_stored_byte_for_byte() {
        let body = Bytes::from(
            r#" [{"type":"T","data":{ "n": 9007199254740993 }},{"type":"T","dataBase64":"AP8="}]"#,
        );
        let events = events(&body).expect("two events");
        assert_eq!(events[0].data, r#"{ "n": 9007199254740993 }"#);
        assert_eq!(events[1].data, vec![0_u8, 255]);
    }

    #[test]
    fn empty_and_oversized_arrays_and_unknown_fields_are_rejected() {
        let too_many = format!(
            "[{}]",
            vec![r#"{"type":"T","data":1}"#; EVENTS_MAX + 1].join(",")
        );
        for body in [
            "[]",
            "{",
            r#"{"type":"T","data":1,"metdata":{}}"#,
            &too_many,
        ] {
            assert!(events(&Bytes::from(body.to_owned())).is_err());
        }
    }
}
