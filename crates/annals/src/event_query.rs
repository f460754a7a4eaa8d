//! Queries by type and tag on the command line. Their JSON is that of the HTTP API.

use annals_client::{EventQuery, QueryItem};
use serde::Deserialize;

// Unknown fields are rejected, because an item without its misspelled field would match other events.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonQuery {
    items: Vec<JsonItem>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonItem {
    #[serde(default)]
    types: Vec<String>,
    #[serde(default)]
    tags: Vec<String>,
}

/// Parses `{"items": [{"types": […], "tags": […]}, …]}`.
pub(crate) fn parse(json: &str) -> Result<EventQuery, serde_json::Error> {
    let query: JsonQuery = annals_json::from_str(json)?;
    let items = query.items.into_iter().map(|item| QueryItem {
        types: item.types,
        tags: item.tags,
    });
    Ok(EventQuery {
        items: items.collect(),
    })
}

/// Returns the query for the events that have any of the types and all of the tags. `None` if neither
/// is given.
pub(crate) fn of_flags(types: Vec<String>, tags: Vec<String>) -> Option<EventQuery> {
    if types.is_empty() && tags.is_empty() {
        return None;
    }
    Some(EventQuery {
        items: vec![QueryItem { types, tags }],
    })
}
