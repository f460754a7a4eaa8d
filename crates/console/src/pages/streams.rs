//! `/streams`: all streams, their categories, and recently changed streams. Also handles the search box.

use std::collections::HashSet;

use annals_client::Place;
use annals_client::system_streams::names;
use annals_proto::annals::v1::SearchRequest;
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Html, html};

use crate::context::RequestContext;
use crate::parameters::url;
use crate::problem::{HttpProblem, Result};
use crate::selection::{self, EventSelection};
use crate::view::format::{clip, count, from_ticks, time};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::listing::Listing;
use crate::view::parts::{ROWS, empty, pager, param_field, table};

const CATEGORY_ROWS: u32 = 20;
const RECENT_ROWS: usize = 10;

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let params = &context.params;
    let search = SearchRequest {
        prefix: params.text("prefix").to_owned(),
        contains: params.text("part").to_owned(),
        after: params.text("after").to_owned(),
        limit: ROWS as u32,
        ..SearchRequest::default()
    };
    let is_filtered = !search.prefix.is_empty() || !search.contains.is_empty();
    let found = context.client.events().search(&search).await?;
    let categories = categories(context).await?;
    let recently_changed = recently_changed(context).await;

    let rows = html! {
        @for stream in &found.matches {
            tr {
                td.name { (links::stream(&stream.name)) }
                td.number { (count(stream.events)) }
                @if let Some(last) = &stream.last {
                    td.name { (links::event(last.position, &last.r#type)) }
                    td { (time(from_ticks(last.created))) }
                } @else {
                    td colspan="2" { span.badge { @if stream.tombstoned { "tombstoned" } @else { "empty" } } }
                }
            }
        }
    };
    let nothing = if is_filtered {
        html! {
            p.empty {
                "No stream that you may read has a matching name. "
                @if let Some(text) = params.get("part") {
                    a href=(url("/events", &[("text", text)])) { "Search the data and metadata of events" }
                }
            }
        }
    } else if !context.is_admin() {
        html! { p.empty { "There are no streams that your account may read. If you expect some, ask an administrator for the permission." } }
    } else {
        empty(
            "There are no streams yet. The first append creates a stream:",
            r#"annals stream append order-1 --type OrderPlaced --data '{"total": 42}'"#,
        )
    };
    let columns = ["Stream", "#Events", "Last event", "Changed"];
    let listing = Listing {
        table: html! { @if !found.matches.is_empty() { (table("Streams", &columns, &rows)) } },
        rows: found.matches.len(),
        param: "after",
        next: found.next,
        progress: None,
        nothing,
    };

    let body = html! {
        form.filters {
            (param_field(context, "Name starts with", "prefix"))
            (param_field(context, "Name contains", "part"))
            button { "Search" }
            a.button href="/streams?prefix=$" { "System streams" }
        }
        .columns {
            div { (listing.render(context)) }
            .side { (categories) (recently_changed) }
        }
    };
    let actions = action_button(context, "New stream", "append", &[]);
    Ok(WebPage::new("Streams", actions, body))
}

async fn categories(context: &RequestContext) -> Result<Html> {
    let search = SearchRequest {
        after: context.params.text("category").to_owned(),
        limit: CATEGORY_ROWS,
        categories: true,
        ..SearchRequest::default()
    };
    let found = context.client.events().search(&search).await?;
    if found.matches.is_empty() {
        return Ok(html! {});
    }
    let rule = context.client.conventions().await?.conventions.category();
    let rows = html! {
        @for category in &found.matches {
            @let prefix = rule.prefix_of(&category.name);
            @let index = format!("{}{}", names::CATEGORY, category.name);
            tr {
                td.wrap { a href=(url("/streams", &[("prefix", &prefix)])) { (clip(&category.name, 60)) } }
                td.number { a href=(links::path("streams", &index)) { (count(category.events)) } }
            }
        }
    };
    Ok(html! {
        (table("Categories", &["Category", "#Events"], &rows))
        (pager(context, "category", found.next))
    })
}

async fn recently_changed(context: &RequestContext) -> Html {
    // By default, only administrators may read the log. For others, each attempt would be an audited denial.
    if !context.is_admin() {
        return html! {};
    }
    let Ok(page) = EventSelection::latest(None)
        .page(&context.client, ROWS)
        .await
    else {
        return html! { p.quiet { "The recently changed streams could not be read." } };
    };

    // Keep the latest event of each stream.
    let mut streams = HashSet::new();
    let mut latest_events = Vec::new();
    for selected in &page.events {
        let event = &selected.event;
        if latest_events.len() < RECENT_ROWS && streams.insert(&event.stream) {
            latest_events.push(event);
        }
    }
    if latest_events.is_empty() {
        return html! {};
    }

    let rows = html! {
        @for event in latest_events {
            tr {
                td.wrap { (links::stream(&event.stream)) }
                td.number { (links::position(event.position)) }
            }
        }
    };
    table(
        "Recently changed",
        &["Recently changed", "#Position"],
        &rows,
    )
}

/// `/search`: leads from the search box to a page.
pub(crate) async fn search(context: &RequestContext) -> Result<Response> {
    Ok(Redirect::to(&search_target(context).await?).into_response())
}

/// Returns the URL of the page that best matches the input of the search box.
async fn search_target(context: &RequestContext) -> Result<String> {
    let text = context.params.text("q").trim();

    // An exact name of a stream, a correlation, an event type or a tag.
    if has_events(context, text).await? {
        return Ok(links::path("streams", text));
    }
    if has_events(context, &format!("{}{text}", names::CORRELATION)).await? {
        return Ok(links::path("correlations", text));
    }
    let type_index = format!("{}{text}", names::EVENT_TYPE);
    if has_events(context, &type_index).await? {
        return Ok(links::path("streams", &type_index));
    }

    // Every position is a revision of a tag's index, so only a read shows whether it has events.
    let tag_index = format!("{}{text}", names::TAG);
    if is_found(selection::last_event(&context.client, &tag_index).await)? {
        return Ok(links::path("streams", &tag_index));
    }

    // A position, which may have been copied with its thousands separators, or an event id.
    if let Ok(position) = text.replace(',', "").parse::<u64>()
        && position <= context.status.tail
    {
        return Ok(format!("/events/{position}"));
    }
    if uuid::Uuid::parse_str(text).is_ok() {
        return Ok(links::path("events", text));
    }

    // A part of a stream name. System streams are listed only for a prefix.
    let param = if text.starts_with('$') {
        "prefix"
    } else {
        "part"
    };
    Ok(url("/streams", &[(param, text)]))
}

pub(super) async fn has_events(context: &RequestContext, stream: &str) -> Result<bool> {
    let tail = Place::Position(context.status.tail);
    let latest = context.client.events().locate(tail, Some(stream)).await;
    let revision = latest.map(|latest| latest.revision);
    is_found(revision.map_err(HttpProblem::from))
}

/// A name that is invalid, or that the caller may not read, counts as not found. A failure does not.
fn is_found<T>(response: Result<Option<T>>) -> Result<bool> {
    match response {
        Ok(found) => Ok(found.is_some()),
        Err(problem) if problem.is_server_failure() => Err(problem),
        Err(_) => Ok(false),
    }
}
