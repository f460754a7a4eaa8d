//! The HTTP API, as documented in `docs/reference/http-api.md`.

mod append;
mod append_if;
mod bounded;
pub(crate) mod erasures;
pub(crate) mod json;
pub(crate) mod openapi;
mod query;
mod sql;
mod states;
mod subscribe;

use std::sync::Arc;

use annals_client::event_json::EventJson;
use annals_client::select::StateHealth;
use annals_client::{Client, Direction, Place};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Redirect, Response};
use http::{HeaderMap, HeaderValue, header};
use serde::Serialize;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use self::json::{ApiPage, ApiState};
use self::openapi::Endpoint;
use crate::budget::{SMALL_BYTES, render_blocking};
use crate::context::Console;
use crate::export::{self, EventSource};
use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};
use crate::scan::ScanSelection;
use crate::selection::{self, EventPage, EventSearch, EventSelection, Omissions, SelectedEvent};

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1_000;
/// The parameters for which an empty value has a meaning: the first page, or an empty name.
const MAY_BE_EMPTY: [&str; 4] = ["from", "after", "partition", "prefix"];
/// The request headers that are passed on to the node.
const FORWARDED_HEADERS: [&str; 4] = [
    "authorization",
    "annals-min-position",
    "annals-consistency",
    "traceparent",
];

/// The format of a response.
#[derive(Clone, Copy, PartialEq)]
enum BodyFormat {
    Json,
    Csv,
}

impl BodyFormat {
    fn parse(params: &Parameters) -> Result<Self> {
        match params.get("format") {
            None | Some("json") => Ok(BodyFormat::Json),
            Some("csv") => Ok(BodyFormat::Csv),
            Some(_) => Err(HttpProblem::invalid("`format` must be json or csv")),
        }
    }
}

/// A request that is valid for its endpoint.
pub(crate) struct ApiCall {
    console: Arc<Console>,
    /// A client of this node, with the caller's credentials.
    client: Client,
    path_params: Parameters,
    params: Parameters,
    headers: HeaderMap,
}

impl ApiCall {
    /// Returns the segment that the endpoint calls `{name}`.
    fn segment(&self, name: &str) -> &str {
        self.path_params
            .raw(name)
            .expect("the endpoint has this segment")
    }

    /// Returns a JSON response that reflects the log up to `position`, charged to the budget.
    fn respond(&self, position: u64, body: &impl Serialize) -> Result<Response> {
        let body = self
            .console
            .budget
            .hold(&self.client, json::text(body) + "\n")?;
        Ok((json_headers(position), body).into_response())
    }
}

/// Validates a request, and passes it to the handler of its endpoint.
pub(crate) async fn handle(
    endpoint: &Endpoint,
    console: Arc<Console>,
    channel: Channel,
    path_params: Parameters,
    request: Request,
) -> Result<Response> {
    let (request, body) = request.into_parts();
    let params = Parameters::parse(&[], request.uri.query());
    endpoint.validate(&params)?;
    reject_empty_parameters(&params)?;

    let headers = forwarded_headers(&request.headers)?;
    let mut client = Client::on_channel(channel, MetadataMap::from_headers(headers));
    if let Some(position) = params.number("minPosition")? {
        client = client.at_least(position);
    }

    let mut _slot = None;
    if endpoint.is_expensive() {
        // Authenticate and wait for `minPosition` first, so that neither happens while a slot is held.
        client.events().locate(Place::Position(0), None).await?;
        // An export takes a slot for each of its chunks instead.
        if BodyFormat::parse(&params)? == BodyFormat::Json {
            _slot = Some(console.budget.response_slot(&client).await);
        }
    }

    let request = ApiCall {
        console,
        client,
        path_params,
        params,
        headers: request.headers,
    };
    (endpoint.handler)(&request, body).await
}

/// A form sends its empty fields, so pages ignore them. In a script, the cause is usually an unset
/// variable, and ignoring it would select too much, or not wait for a write.
fn reject_empty_parameters(params: &Parameters) -> Result<()> {
    for (name, value) in params.iter() {
        if value.is_empty() && !MAY_BE_EMPTY.contains(&name) {
            return Err(HttpProblem::invalid(format!("`{name}` must not be empty")));
        }
    }
    Ok(())
}

/// Rejects the parameter `system` where it would have no effect. `None` is the log.
fn reject_system_for_stream(stream: Option<&str>, params: &Parameters) -> Result<()> {
    if stream.is_some_and(|name| name != "$all") && params.get("system").is_some() {
        return Err(HttpProblem::invalid(
            "`system` applies only to the whole log, not to one stream",
        ));
    }
    Ok(())
}

fn forwarded_headers(headers: &HeaderMap) -> Result<HeaderMap> {
    let mut forwarded = HeaderMap::new();
    for (name, value) in headers {
        // The node cannot distinguish the API's requests from those of pages, for which it accepts
        // session tokens. A session must work only for pages.
        if name == header::AUTHORIZATION && value.as_bytes().starts_with(b"Session ") {
            return Err(HttpProblem::unauthenticated());
        }
        if FORWARDED_HEADERS.contains(&name.as_str()) {
            forwarded.append(name.clone(), value.clone());
        }
    }
    Ok(forwarded)
}

/// Reads the stream in the path, or the log if the endpoint names no stream.
async fn read_stream(call: &ApiCall) -> Result<Response> {
    let stream = call.path_params.raw("name");
    reject_system_for_stream(stream, &call.params)?;
    let selection = EventSelection::parse(stream, &call.params, Direction::Forwards)?;
    read_events(call, selection.into()).await
}

async fn find_events(call: &ApiCall) -> Result<Response> {
    let source = EventSource::Scan(ScanSelection::parse(&call.params)?);
    read_events(call, source).await
}

async fn read_events(call: &ApiCall, source: EventSource) -> Result<Response> {
    if BodyFormat::parse(&call.params)? == BodyFormat::Csv {
        // The limit of an export has no default and no maximum.
        return match call.params.number("limit")? {
            Some(limit) => export::first_events(&call.console, &call.client, source, limit).await,
            None => export::events(&call.console, &call.client, source).await,
        };
    }

    let page = source.page(&call.client, limit(&call.params)?).await?;
    respond_with_page(&call.console, &call.client, page).await
}

/// Returns a page as JSON, charged to the budget. The caller must hold a response slot.
async fn respond_with_page(
    console: &Console,
    client: &Client,
    page: EventPage,
) -> Result<Response> {
    let as_of = page.as_of;
    let first_missing = page.first_missing.unwrap_or(0);
    let omissions = page.omissions;
    let sizes = page
        .events
        .iter()
        .map(|selected| selected.event.data.len() + selected.event.metadata.len());
    let content_bytes: usize = sizes.sum();

    let body = if content_bytes <= SMALL_BYTES {
        page_body(&page)
    } else {
        // A page whose content alone exceeds the budget is rejected before it is rendered.
        let reservation = console.budget.try_reserve(client, content_bytes)?;
        let rendered = render_blocking(move || {
            let _reservation = reservation;
            page_body(&page)
        });
        rendered.await
    };
    let response = (json_headers(as_of), console.budget.hold(client, body)?).into_response();
    let response = mark_omissions(response, omissions);
    Ok(mark_incomplete(response, first_missing))
}

fn page_body(page: &EventPage) -> Vec<u8> {
    let api_page = ApiPage {
        events: page.events.iter().map(SelectedEvent::as_json).collect(),
        next: page.next,
        as_of: page.as_of,
    };
    let event_bytes: usize = api_page.events.iter().map(EventJson::size_hint).sum();
    let mut body = Vec::with_capacity(event_bytes + 1024);
    serde_json::to_writer(&mut body, &api_page).expect("a page has only strings as keys");
    body.push(b'\n');
    body
}

async fn read_event(call: &ApiCall) -> Result<Response> {
    let id_or_position = call.segment("id");
    match selection::find(&call.client, id_or_position, call.params.number("from")?).await? {
        EventSearch::Found(event) => call.respond(event.position, &EventJson::new(&event)),
        EventSearch::Unfinished(next) => {
            Ok(Redirect::temporary(&format!("?from={next}")).into_response())
        }
    }
}

async fn read_state(call: &ApiCall) -> Result<Response> {
    let name = call.segment("name");
    let partition = call.params.text("partition");
    let projections = call.client.projections();

    // This fails if the partition has failed before the position that the caller waits for.
    projections.wait_for_partition(name, partition).await?;

    // The listing returns the state as it was written, together with its position.
    let failed_before = failure_position(&call.client, name, partition).await?;
    let page = projections.partitions(name, partition, None, 1).await?;
    let state = match page.partitions.first() {
        Some(found) if found.partition == partition => ApiState::of(found),
        _ => {
            // A partition also has no state if it failed at its first event. Such a failure can
            // start or end while the page is read, so check on both sides of the read.
            let failed_after = failure_position(&call.client, name, partition).await?;
            let mut as_of = page.as_of;
            for position in [failed_before, failed_after].into_iter().flatten() {
                as_of = as_of.min(position.saturating_sub(1));
            }
            ApiState {
                partition,
                state: None,
                result: None,
                as_of,
            }
        }
    };
    let response = call.respond(state.as_of, &state)?;
    Ok(mark_states(response, StateHealth::from(&page)))
}

/// Returns the position of the event at which a partition has failed.
async fn failure_position(client: &Client, name: &str, partition: &str) -> Result<Option<u64>> {
    let failures = client.projections().failed(name).await?;
    let failure = failures
        .iter()
        .find(|failure| failure.partition == partition);
    Ok(failure.map(|failure| failure.position))
}

/// Adds `annals-incomplete`: the position of the first event that the response lacks because it was
/// removed. 0 means that the response is complete.
pub(crate) fn mark_incomplete(mut response: Response, first_missing: u64) -> Response {
    if first_missing > 0 {
        response
            .headers_mut()
            .insert("annals-incomplete", first_missing.into());
    }
    response
}

/// Adds the headers that report why a scan has omitted matches.
pub(crate) fn mark_omissions(mut response: Response, omissions: Omissions) -> Response {
    if omissions.has_unreadable {
        let headers = response.headers_mut();
        headers.insert("annals-unreadable", HeaderValue::from_static("true"));
    }
    response
}

/// Adds the headers that report why states are incomplete or out of date.
pub(crate) fn mark_states(response: Response, health: StateHealth) -> Response {
    let mut response = mark_incomplete(response, health.first_missing.unwrap_or(0));
    let headers = response.headers_mut();
    if !health.running {
        headers.insert("annals-running", HeaderValue::from_static("false"));
    }
    if health.failed_partitions > 0 {
        headers.insert("annals-failed-partitions", health.failed_partitions.into());
    }
    response
}

fn limit(params: &Parameters) -> Result<usize> {
    checked_limit(params.number("limit")?)
}

fn checked_limit(requested: Option<usize>) -> Result<usize> {
    let limit = requested.unwrap_or(LIMIT_DEFAULT);
    if limit > LIMIT_MAX {
        return Err(HttpProblem::invalid(format!(
            "`limit` must be at most {LIMIT_MAX}"
        )));
    }
    Ok(limit)
}

fn json_headers(position: u64) -> [(&'static str, String); 2] {
    [
        ("content-type", "application/json".to_owned()),
        ("annals-position", position.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::testing::params;

    #[test]
    fn the_limit_has_a_default_and_bounds() {
        let parse = |query: &str| limit(&params(query)).ok();
        assert_eq!(parse(""), Some(100));
        assert_eq!(parse("limit=1000"), Some(1_000));
        assert_eq!(parse("limit=0"), Some(0));
        assert_eq!(parse("limit=1001"), None);
    }

    #[test]
    fn a_parameter_without_effect_is_rejected() {
        let is_accepted = |stream: Option<&str>, query: &str| {
            let params = params(query);
            reject_empty_parameters(&params).is_ok()
                && reject_system_for_stream(stream, &params).is_ok()
        };
        assert!(is_accepted(None, "from=&prefix=&system=true"));
        assert!(is_accepted(Some("$all"), "system=true"));
        assert!(!is_accepted(None, "minPosition="));
        assert!(!is_accepted(None, "where="));
        assert!(!is_accepted(Some("$ce-order"), "system=false"));
        assert!(!is_accepted(Some("a"), "system=true"));
    }

    #[test]
    fn cookies_and_session_tokens_do_not_reach_the_node() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, HeaderValue::from_static("a=b"));
        headers.append(
            header::AUTHORIZATION,
            HeaderValue::from_static("Basic YTpi"),
        );
        let forwarded = forwarded_headers(&headers).expect("a password is accepted");
        assert_eq!(forwarded.len(), 1);
        assert_eq!(forwarded[header::AUTHORIZATION], "Basic YTpi");

        headers.append(
            header::AUTHORIZATION,
            HeaderValue::from_static("Session token"),
        );
        assert!(forwarded_headers(&headers).is_err());
    }
}
