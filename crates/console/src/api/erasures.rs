//! `/api/erasures` and `/api/holds`.

use annals_client::erasures::{
    ErasureJson, EventReference, Hold, HoldJson, PreviewJson, Report, Request, Retry, Scope,
    Subject,
};
use annals_client::{Error, Kind, Place};
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ApiCall;
use super::{json, json_headers};
use crate::problem::{HttpProblem, Result};
use crate::view::format::utc;

/// The size limit of a request body. It fits 64 events with the longest stream names.
const BODY_BYTES_MAX: usize = 64 * 1024;
const LIMIT_DEFAULT: u32 = 20;
const LIMIT_MAX: u32 = 100;

/// The request for an erasure. It names 1 to 64 events and streams together.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "NewErasure", rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ApiNewErasure {
    /// A repeated request with the same id has no further effect. If absent, the id is generated.
    id: Option<Uuid>,
    /// Why the events are erased; 1 to 512 bytes. It is kept permanently, so it must not contain personal data.
    reason: String,
    /// Single events to redact.
    #[serde(default)]
    events: Vec<ApiEventReference>,
    /// Streams to delete, and whose events to redact.
    #[serde(default)]
    streams: Vec<String>,
    /// With `streams`: close them permanently.
    #[serde(default)]
    tombstone: bool,
    /// Rebuild the projections whose states cannot be corrected otherwise. A rebuild also loses the effect of every event that retention has removed.
    #[serde(default)]
    rebuild: bool,
    /// Also redact the events that projections have emitted for the erased ones. Otherwise they are kept, and the report lists them.
    #[serde(default)]
    emitted: bool,
    /// Return a preview, and change nothing.
    #[serde(default)]
    dry_run: bool,
}

/// The position of an event, or its stream and revision, such as `"order-1@3"`.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "EventReference", untagged)]
enum ApiEventReference {
    Position(u64),
    Text(String),
}

/// The request to run the job of an erasure again.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "ErasureRetry", deny_unknown_fields)]
pub(super) struct ApiRetry {
    /// As in the request for an erasure.
    #[serde(default)]
    rebuild: bool,
    /// As in the request for an erasure.
    #[serde(default)]
    emitted: bool,
}

/// The request to close manual rows of a report. If one is unknown or pending, none is confirmed.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "ErasureConfirmation", deny_unknown_fields)]
pub(super) struct ApiConfirmation {
    /// The keys of the rows. `backup` selects all backups of the report, and `node-files` all single former nodes.
    rows: Vec<String>,
    /// Why the rows need no further action; 1 to 512 bytes. It is kept permanently, so it must not contain personal data.
    reason: String,
}

/// A page of erasures, the latest first.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Erasures", rename_all = "camelCase")]
pub(super) struct ApiErasures<'a> {
    erasures: Vec<ErasureJson<'a>>,
    /// The `before` of the next page, or null at the end.
    next: Option<u64>,
    /// The log position that the page reflects.
    as_of: u64,
}

/// A legal hold to place. It has either `stream` or `prefix`.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "NewHold", deny_unknown_fields)]
pub(super) struct ApiNewHold {
    /// The stream to cover.
    stream: Option<String>,
    /// Covers all streams whose name starts with it, including future ones.
    prefix: Option<String>,
    /// Why the events must be preserved; 1 to 512 bytes. It is kept permanently.
    reason: String,
    /// Also reject deletions, truncations and stricter retention of the streams.
    #[serde(default)]
    immutable: bool,
}

/// The legal holds that are in force, in the order in which they were placed.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Holds")]
pub(super) struct ApiHolds<'a> {
    holds: Vec<HoldJson<'a>>,
}

/// The result of placing or lifting a legal hold.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "HoldChanged")]
pub(super) struct ApiHoldChanged {
    /// The change is in force from this log position on.
    position: u64,
}

impl ApiNewErasure {
    fn into_request(self) -> Result<Request> {
        if self.events.is_empty() && self.streams.is_empty() {
            return Err(HttpProblem::invalid(
                "the body must have `events` or `streams`",
            ));
        }
        if self.tombstone && self.streams.is_empty() {
            return Err(HttpProblem::invalid("`tombstone` requires `streams`"));
        }
        let events = self.events.into_iter().map(ApiEventReference::parse);
        let subject = Subject {
            events: events.collect::<Result<_>>()?,
            streams: self.streams,
            tombstone: self.tombstone,
        };
        Ok(Request {
            id: self.id.unwrap_or_else(Uuid::new_v4),
            subject,
            reason: self.reason,
            rebuild: self.rebuild,
            emitted: self.emitted,
        })
    }
}

impl ApiEventReference {
    fn parse(self) -> Result<EventReference> {
        let text = match self {
            ApiEventReference::Position(position) => position.to_string(),
            ApiEventReference::Text(text) => text,
        };
        text.parse()
            .map_err(|error| HttpProblem::invalid(format!("`events` is invalid: {error}")))
    }
}

pub(super) async fn start(call: &ApiCall, body: Body) -> Result<Response> {
    let body: ApiNewErasure = receive(call, body).await?;
    let is_dry_run = body.dry_run;
    let request = body.into_request()?;
    if is_dry_run {
        let preview = call
            .client
            .erasures()
            .preview(&request)
            .await
            .map_err(problem)?;
        return call.respond(preview.as_of, &PreviewJson::new(&preview));
    }

    match call.client.erasures().start(&request).await {
        Ok(report) => Ok(accepted(&report)),
        Err(error) => {
            let mut problem = problem(error);
            if problem.status().is_server_error() {
                problem.detail = format!(
                    "the erasure may have started; repeat the request with the id {}: {}",
                    request.id, problem.detail
                );
            }
            Err(problem)
        }
    }
}

pub(super) async fn list(call: &ApiCall) -> Result<Response> {
    let limit = call.params.number("limit")?.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(HttpProblem::invalid(format!(
            "`limit` must be between 1 and {LIMIT_MAX}"
        )));
    }
    let before = call.params.number("before")?;
    let page = call.client.erasures().list(limit, before).await?;
    let body = ApiErasures {
        erasures: page
            .erasures
            .iter()
            .map(|report| ErasureJson::new(report, utc))
            .collect(),
        next: page.next,
        as_of: page.as_of,
    };
    call.respond(page.as_of, &body)
}

pub(super) async fn read(call: &ApiCall) -> Result<Response> {
    let id = call.segment("id");
    let report = call.client.erasures().status(parse_id(id)?).await?;
    call.respond(report.as_of, &ErasureJson::new(&report, utc))
}

pub(super) async fn retry(call: &ApiCall, body: Body) -> Result<Response> {
    let id = call.segment("id");
    let body: ApiRetry = receive(call, body).await?;
    let retry = Retry {
        rebuild: body.rebuild,
        emitted: body.emitted,
    };
    let report = call.client.erasures().retry(parse_id(id)?, retry).await?;
    Ok(accepted(&report))
}

pub(super) async fn confirm(call: &ApiCall, body: Body) -> Result<Response> {
    let id = call.segment("id");
    let body: ApiConfirmation = receive(call, body).await?;
    let id = parse_id(id)?;
    let confirmed = call
        .client
        .erasures()
        .confirm(id, &body.rows, &body.reason)
        .await;
    let report = confirmed.map_err(problem)?;
    Ok(changed(report.as_of, &ErasureJson::new(&report, utc)))
}

pub(super) async fn list_holds(call: &ApiCall) -> Result<Response> {
    let (holds, as_of) = call.client.holds().list_as_of().await?;
    let body = ApiHolds {
        holds: holds.iter().map(HoldJson::new).collect(),
    };
    call.respond(as_of, &body)
}

pub(super) async fn read_hold(call: &ApiCall) -> Result<Response> {
    let name = call.segment("name");
    let (holds, as_of) = call.client.holds().list_as_of().await?;
    match holds.iter().find(|hold| hold.name == name) {
        Some(hold) => call.respond(as_of, &HoldJson::new(hold)),
        None => Err(HttpProblem::not_found("legal hold not found")),
    }
}

pub(super) async fn place_hold(call: &ApiCall, body: Body) -> Result<Response> {
    let name = call.segment("name");
    let body: ApiNewHold = receive(call, body).await?;
    let scope = match (body.stream, body.prefix) {
        (Some(stream), None) => Scope::Stream(stream),
        (None, Some(prefix)) => Scope::Prefix(prefix),
        (Some(_), Some(_)) | (None, None) => {
            return Err(HttpProblem::invalid(
                "the body must have either `stream` or `prefix`",
            ));
        }
    };
    let hold = Hold {
        name: name.to_owned(),
        scope,
        reason: body.reason,
        immutable: body.immutable,
    };
    let position = call.client.holds().place(&hold).await.map_err(problem)?;
    Ok(changed(position, &ApiHoldChanged { position }))
}

pub(super) async fn lift_hold(call: &ApiCall) -> Result<Response> {
    let name = call.segment("name");
    let position = call.client.holds().lift(name).await?;
    Ok(changed(position, &ApiHoldChanged { position }))
}

/// Parses the id of an erasure.
pub(crate) fn parse_id(text: &str) -> Result<Uuid> {
    text.parse()
        .map_err(|_| HttpProblem::invalid("the id of an erasure must be a UUID"))
}

/// Receives a JSON body.
async fn receive<T: DeserializeOwned>(call: &ApiCall, body: Body) -> Result<T> {
    super::append::require_json(&call.headers)?;
    // Unauthenticated callers must not use up the memory budget. Any request verifies the credentials.
    call.client
        .events()
        .locate(Place::Position(0), None)
        .await?;
    let body = call
        .console
        .budget
        .receive(&call.client, body, BODY_BYTES_MAX)
        .await?;
    annals_json::from_slice(&body)
        .map_err(|error| HttpProblem::invalid(format!("the body is invalid: {error}")))
}

/// Converts the error of a change. A name or an id that is taken, and too many holds, have the codes of
/// an invalid request and of a rate limit, but they are conflicts with the current state.
fn problem(error: Error) -> HttpProblem {
    match (error.kind(), error.code()) {
        (Kind::Conflict, Some(code)) => {
            HttpProblem::new(StatusCode::CONFLICT, code, error.to_string())
        }
        _ => error.into(),
    }
}

/// Returns the response to a request that has started the job of an erasure.
fn accepted(report: &Report) -> Response {
    let location = [(header::LOCATION, format!("/api/erasures/{}", report.id))];
    let response = changed(report.as_of, &ErasureJson::new(report, utc));
    (StatusCode::ACCEPTED, location, response).into_response()
}

/// Returns the response to a change. It bypasses the budget, because a 429 would claim that nothing was
/// changed.
fn changed(position: u64, body: &impl Serialize) -> Response {
    (json_headers(position), json::text(body) + "\n").into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(json: &str) -> Option<Subject> {
        let body: ApiNewErasure = annals_json::from_str(json).ok()?;
        Some(body.into_request().ok()?.subject)
    }

    #[test]
    fn events_are_positions_or_revisions() {
        let second = EventReference::Revision {
            stream: "order-1".to_owned(),
            revision: 3,
        };
        assert_eq!(
            subject(r#"{"reason": "r", "events": [7, "order-1@3"]}"#),
            Some(Subject::events([EventReference::Position(7), second]))
        );
    }

    #[test]
    fn an_ambiguous_or_misspelled_request_is_rejected() {
        for json in [
            r#"{"reason": "r"}"#,
            r#"{"reason": "r", "events": [7], "stream": "order-1"}"#,
            r#"{"reason": "r", "events": [7], "tombstone": true}"#,
            r#"{"reason": "r", "events": [0]}"#,
            // Ignoring this key would erase the stream.
            r#"{"reason": "r", "streams": ["order-1"], "dry_run": true}"#,
        ] {
            assert_eq!(subject(json), None, "{json}");
        }
    }
}
