//! `POST /api/query`: the events that match a query by type and tag.
//!
//! # Invariant
//! The `asOf` of a page is never above a matching event that is left for another page. A client that
//! uses it in a condition without having read all pages gets a conflict, not a wrong decision.

use annals_client::{EventQuery, Place, QueryItem};
use axum::body::Body;
use axum::response::Response;
use schemars::JsonSchema;
use serde::Deserialize;

use super::ApiCall;
use super::bounded::at_most;
use crate::problem::{HttpProblem, Result};
use crate::selection::{EventPage, EventSelection};

/// The size limit of a request body. The largest query fits, even if all its characters are escaped.
const BODY_BYTES_MAX: usize = 128 * 1024;

// The node's limits for a query. They are repeated here to bound the memory for parsing.
const ITEMS_MAX: usize = 64;
const TYPES_MAX: usize = 64;
const TAGS_MAX: usize = 16;

/// A query, and the page of its events to return.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "QueryRequest", rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ApiQueryRequest {
    /// An event must match any of these, at most 64. Without items, all events of application streams match.
    #[serde(deserialize_with = "at_most::<_, _, ITEMS_MAX>")]
    items: Vec<ApiQueryItem>,
    /// Return only events after this position.
    after: Option<u64>,
    /// The position to start at (inclusive): the `next` of the previous page.
    from: Option<u64>,
    /// Default: forwards.
    direction: Option<ApiDirection>,
    /// The maximum number of events, up to 1,000. Default: 100.
    limit: Option<usize>,
    /// By default, the response is 403 if a matching event is in a stream that the caller may not read. With true, such events are omitted.
    skip_unreadable: Option<bool>,
}

/// Matches events of application streams by their types and tags.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "Query", deny_unknown_fields)]
pub(super) struct ApiQuery {
    /// An event must match any of these, at most 64. Without items, all events of application streams match.
    #[serde(deserialize_with = "at_most::<_, _, ITEMS_MAX>")]
    items: Vec<ApiQueryItem>,
}

/// Matches the events that have any of the types, and all of the tags.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "QueryItem", deny_unknown_fields)]
struct ApiQueryItem {
    /// At most 64. Without types, events of every type match.
    #[serde(default, deserialize_with = "at_most::<_, _, TYPES_MAX>")]
    types: Vec<String>,
    /// At most 16.
    #[serde(default, deserialize_with = "at_most::<_, _, TAGS_MAX>")]
    tags: Vec<String>,
}

/// The order of the events.
#[derive(Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename = "Direction", rename_all = "lowercase")]
enum ApiDirection {
    Forwards,
    Backwards,
}

impl From<ApiQuery> for EventQuery {
    fn from(query: ApiQuery) -> Self {
        let items = query.items.into_iter().map(|item| QueryItem {
            types: item.types,
            tags: item.tags,
        });
        EventQuery {
            items: items.collect(),
        }
    }
}

pub(super) async fn read(call: &ApiCall, body: Body) -> Result<Response> {
    let ApiCall {
        console,
        client,
        params,
        headers,
        ..
    } = call;
    super::append::require_json(headers)?;

    // Authenticate, wait for `minPosition` and receive the body before a response slot is held.
    client.events().locate(Place::Position(0), None).await?;
    let body = console.budget.receive(client, body, BODY_BYTES_MAX).await?;
    let request = parse_body(&body)?;
    let limit = super::checked_limit(request.limit)?;
    let selection = EventSelection {
        at: params.point_in_time("at")?,
        ..request.selection()
    };

    let _slot = console.budget.response_slot(client).await;
    let mut page = selection.page(client, limit).await?;
    page.as_of = covered_through(&selection, &page);
    super::respond_with_page(console, client, page).await
}

fn parse_body(body: &[u8]) -> Result<ApiQueryRequest> {
    annals_json::from_slice(body)
        .map_err(|error| HttpProblem::invalid(format!("the body is not a valid query: {error}")))
}

impl ApiQueryRequest {
    fn selection(self) -> EventSelection {
        let backwards = self.direction == Some(ApiDirection::Backwards);
        let mut after = self.after.unwrap_or(0);
        let mut until = None;
        if let Some(from) = self.from {
            if backwards {
                until = Some(Place::Position(from));
            } else {
                after = after.max(from.saturating_sub(1));
            }
        }
        EventSelection {
            matching: Some(ApiQuery { items: self.items }.into()),
            skip_unreadable: self.skip_unreadable.unwrap_or(false),
            backwards,
            since: (after > 0).then_some(Place::Position(after)),
            until,
            ..EventSelection::default()
        }
    }
}

/// Returns the highest position that was searched for this page.
fn covered_through(selection: &EventSelection, page: &EventPage) -> u64 {
    match (selection.until, page.next) {
        (Some(Place::Position(from)), _) => page.as_of.min(from),
        (_, Some(next)) if !selection.backwards => next - 1,
        _ => page.as_of,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(fields: &str) -> EventSelection {
        let body = format!(r#"{{"items": []{fields}}}"#);
        parse_body(body.as_bytes()).expect("valid").selection()
    }

    #[test]
    fn from_cannot_widen_the_range() {
        let since = |fields| selection(fields).since;
        assert_eq!(
            since(r#", "after": 5, "from": 2"#),
            Some(Place::Position(5))
        );
        assert_eq!(
            since(r#", "after": 5, "from": 9"#),
            Some(Place::Position(8))
        );
        assert_eq!(since(r#", "after": null, "from": 0"#), None);
    }

    #[test]
    fn a_page_covers_no_event_of_a_page_with_higher_positions() {
        let covered = |fields, next| {
            let page = EventPage {
                next,
                as_of: 100,
                ..EventPage::default()
            };
            covered_through(&selection(fields), &page)
        };
        assert_eq!(covered("", None), 100);
        assert_eq!(covered("", Some(40)), 39);
        assert_eq!(covered(r#", "direction": "backwards""#, Some(40)), 100);
        assert_eq!(
            covered(r#", "direction": "backwards", "from": 40"#, None),
            40
        );
    }

    #[test]
    fn a_misspelled_query_does_not_match_everything() {
        for body in [
            "{}",
            r#"{"items": [{"tag": "a"}]}"#,
            r#"{"items": [{"tags": "a"}]}"#,
        ] {
            assert!(parse_body(body.as_bytes()).is_err(), "{body}");
        }
    }
}
