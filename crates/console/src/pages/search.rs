//! `/events`: the events of all streams, from the node's indexes or from the log.
//!
//! Unlike the log, a search needs no permission on `$all`, and shows an event only if its stream does.

use annals_client::Direction;
use annals_client::scan::{Plan, ScanQuery};
use annals_client::system_streams::names;
use axum::response::Response;
use http::StatusCode;
use maud::{Html, html};

use super::event_list::{self, EventRange};
use super::log;
use crate::context::RequestContext;
use crate::export::{self, EventSource};
use crate::problem::Result;
use crate::scan::ScanSelection;
use crate::view::format::{clip, counted};
use crate::view::layout::WebPage;
use crate::view::parts::{self, ROWS, checkbox, param_field};

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let is_log = log::is_requested(context);
    let results = if is_log {
        log::results(context).await
    } else {
        results(context).await
    };

    // Keep the form if a filter or the log is rejected, so that the reader can correct the request.
    let (results, status) = match results {
        Ok(results) => (results, StatusCode::OK),
        Err(problem)
            if matches!(
                problem.status(),
                StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN
            ) =>
        {
            (parts::problem(&problem), problem.status())
        }
        Err(problem) => return Err(problem),
    };
    let body = html! { (form(context, is_log)) (results) };

    // The filters that both have stay in force when the reader switches.
    let mut to_log = vec![("log", "true"), ("from", "")];
    to_log.extend(log::INDEX_FILTERS.map(|(_, name)| (name, "")));
    let to_search = [("log", ""), ("from", "")];
    let actions = html! {
        a.button href=(context.url_with(&to_search)) aria-current=[(!is_log).then_some("page")] { "Indexed search" }
        a.button href=(context.url_with(&to_log)) aria-current=[is_log.then_some("page")] { "Live log" }
        (event_list::export_button(context, "/events.csv"))
    };
    Ok(WebPage::new("Events", actions, body).with_status(status))
}

fn form(context: &RequestContext, is_log: bool) -> Html {
    let mut rare_filters = vec![("Stream prefix", "prefix")];
    let mut system_label = "Include system streams";
    if !is_log {
        rare_filters.extend(log::INDEX_FILTERS);
        system_label = "Only system streams";
    }
    let mut rare_names = rare_filters
        .iter()
        .map(|(_, name)| *name)
        .chain(["direction", "system"]);
    let has_rare_filter = rare_names.any(|name| context.params.get(name).is_some());
    html! {
        form.search {
            .filters {
                (param_field(context, "Data or metadata contains", "text"))
                (param_field(context, "Type", "type"))
                (param_field(context, "Category", "category"))
                (event_list::range_fields(context))
                (parts::hidden_fields(context, &["at", "log"]))
                button.primary { "Search" }
            }
            details open[has_rare_filter] {
                summary { "More filters" }
                .filters {
                    @for (label, name) in rare_filters { (param_field(context, label, name)) }
                    (event_list::order_field(context))
                    (checkbox(context, system_label, "system"))
                }
            }
        }
    }
}

/// `/events.csv`: all matching events.
pub(crate) async fn csv(context: &RequestContext) -> Result<Response> {
    let source = if log::is_requested(context) {
        log::selection(context)?.into()
    } else {
        EventSource::Scan(selection(context)?)
    };
    let response = export::events(&context.console, &context.client, source).await?;
    Ok(super::as_download(response, "events"))
}

fn selection(context: &RequestContext) -> Result<ScanSelection> {
    let mut selection = ScanSelection::parse(&context.params)?;
    selection.query.direction = context.params.direction(Direction::Backwards)?;
    Ok(selection)
}

async fn results(context: &RequestContext) -> Result<Html> {
    let selection = selection(context)?;
    let page = selection.page(&context.client, ROWS).await?;

    let query = &selection.query;
    let range = EventRange {
        stream: None,
        since: query.after,
        until: query.until,
        at: query.as_of,
        from: selection.from,
        backwards: query.direction == Direction::Backwards,
    };
    let table = html! { @if !page.events.is_empty() { (parts::events(None, &page.events)) } };
    let nothing = html! { p.empty { "No event that you may read matches these filters." } };
    let listing = event_list::listing(context, &range, &page, table, nothing).await?;

    let explain = ScanQuery {
        explain: true,
        ..query.clone()
    };
    let explained = context.client.events().scan(&explain).await?;
    Ok(html! {
        (range.describe())
        @if let Some(plan) = explained.plan() { (describe_plan(plan)) }
        @if page.omissions.has_unreadable { p.quiet { "The result may be incomplete: events with these tags are in streams that you may not read." } }
        (listing.render(context))
    })
}

/// Says which indexes the node reads. It reports that only to callers who may read the log.
fn describe_plan(plan: &Plan) -> Html {
    html! {
        @if !plan.lists.is_empty() {
            p #plan.quiet {
                "The node reads up to " (counted(plan.entries, "event")) " from "
                @if plan.lists == [names::ALL] {
                    "the log. A type, tag, category, stream or correlation id lets it use an index."
                } @else {
                    code { (clip(&plan.lists.join(", "), 200)) } "."
                }
            }
        }
    }
}
