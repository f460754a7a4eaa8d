//! `/groups`: consumer groups, their consumers and their parked (dead-lettered) messages.

use std::collections::BTreeSet;

use annals_client::printable::shell_word;
use annals_client::{Group, GroupInfo, Place, Query, Recorded, connectors};
use annals_proto::event_store::client::persistent_subscriptions::SubscriptionInfo;
use maud::{Html, html};

use crate::context::RequestContext;
use crate::metrics::Scraped;
use crate::problem::Result;
use crate::selection;
use crate::view::content::json_field;
use crate::view::format::{NO_VALUE, clip, count, duration, excerpt, time};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{self, ROWS, empty, fact, paged, pager, table};

const STATISTICS: [&str; 6] = [
    "#Lag (events)",
    "#Lag (time)",
    "#Consumers",
    "#In flight",
    "#Parked",
    "#Oldest parked",
];

pub(crate) async fn list(context: &RequestContext) -> Result<WebPage> {
    let mut groups = context.client.groups().list(None).await?;
    // Groups run on the leader, so only its metrics have their lag.
    let metrics = context.named_metrics_of(context.status.leader).await;
    // Hide the internal groups that assign connectors to workers.
    let internal_source = connectors::ownership("").source;
    groups.retain(|info| info.event_source != internal_source);

    let (shown, pager) = paged(context, &groups);
    let rows = html! {
        @for info in shown {
            @let href = links::group(&info.event_source, &info.group_name);
            tr {
                td.name { b { a href=(href) { (clip(&info.group_name, 80)) } } }
                td.name { (links::stream(&info.event_source)) }
                @for value in statistics(info, &metrics) { td.number { (value) } }
            }
        }
    };
    let columns = [&["Group", "Source"], &STATISTICS[..]].concat();
    let body = html! {
        #groups data-live {
            @if let Err(problem) = &metrics { (parts::problem(problem)) }
            @if groups.is_empty() {
                (empty(
                    "There are no consumer groups yet. A group distributes events among its consumers:",
                    "annals group create '$ce-order' billing",
                ))
            } @else {
                (table("Groups", &columns, &rows))
                (pager)
            }
        }
    };
    Ok(WebPage::new("Consumer groups", html! {}, body))
}

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let source = context.segment("source");
    let name = context.segment("name");
    let group = Group {
        source: source.to_owned(),
        name: name.to_owned(),
    };
    let GroupInfo { info, retry_delay } = context.client.groups().describe(&group).await?;
    let metrics = context.named_metrics_of(context.status.leader).await;

    let row_buttons = |revision: u64| {
        let revision = revision.to_string();
        let target = [("source", source), ("group", name), ("through", &revision)];
        html! {
            @if context.is_operator() {
                (action_button(context, "Replay up to here", "replay", &target))
                (action_button(context, "Drop up to here", "drop", &target))
            }
        }
    };
    let parked = if info.parked_message_count == 0 {
        html! { p.empty { "Nothing is parked." } }
    } else {
        let stream = group.parked();
        parked_table(context, &stream, &BTreeSet::new(), &row_buttons).await
    };

    let target = [("source", source), ("group", name)];
    let timeout_seconds = f64::from(info.message_timeout_milliseconds) / 1e3;
    let body = html! {
        #group data-live {
            @if let Err(problem) = &metrics { (parts::problem(problem)) }
            dl.card.facts {
                (fact("Source", links::stream(source)))
                @for (title, value) in STATISTICS.iter().zip(statistics(&info, &metrics)) {
                    (fact(title.trim_start_matches('#'), value))
                }
                (fact("Strategy", &info.named_consumer_strategy))
                (fact("Retries", info.max_retry_count))
                @if let Some(retry_delay) = retry_delay { (fact("Retry delay", retry_delay.to_string())) }
                (fact("Timeout", duration(timeout_seconds)))
            }
            h2 { "Consumers" }
            (consumers(context, &group, &info))
            .heading {
                h2 { "Parked (dead-lettered) messages" }
                @if info.parked_message_count > 0 && context.is_operator() {
                    .buttons {
                        (action_button(context, "Replay all", "replay", &target))
                        (action_button(context, "Drop all", "drop", &target))
                    }
                }
            }
            (parked)
        }
    };
    let actions = html! {
        @if context.is_operator() { (action_button(context, "Settings", "group-settings", &target)) }
    };
    Ok(WebPage::new(name, actions, body))
}

fn consumers(context: &RequestContext, group: &Group, info: &SubscriptionInfo) -> Html {
    let (consumers, pager) = paged(context, &info.connections);
    if consumers.is_empty() {
        let command = format!(
            "annals group consume {} {}",
            shell_word(&group.source),
            shell_word(&group.name)
        );
        return empty("No consumer is connected. Start one:", &command);
    }
    let rows = html! {
        @for consumer in consumers {
            tr {
                td.name { (clip(&consumer.connection_name, 80)) }
                td.name { (consumer.username) }
                td.number { (count(consumer.in_flight_messages)) }
                td.number { (count(consumer.available_slots)) }
                td.number { (count(consumer.total_items)) }
            }
        }
    };
    let columns = [
        "Connection",
        "Account",
        "#In flight",
        "#Free slots",
        "#Delivered",
    ];
    html! {
        (table("Consumers", &columns, &rows))
        (pager)
    }
}

/// Returns one page of the parked messages in `stream`, oldest first, without the `removed` revisions.
/// `buttons` returns the actions for the row with a revision. An error is displayed instead of the table.
pub(super) async fn parked_table(
    context: &RequestContext,
    stream: &str,
    removed: &BTreeSet<u64>,
    buttons: &(dyn Fn(u64) -> Html + Sync),
) -> Html {
    if let Some(problem) = context.parked_denied.get() {
        return parts::problem(problem);
    }
    match parked_page(context, stream, removed, buttons).await {
        Ok(page) => page,
        Err(problem) if problem.status() == http::StatusCode::FORBIDDEN => {
            parts::problem(context.parked_denied.get_or_init(|| problem))
        }
        Err(problem) => parts::problem(&problem),
    }
}

async fn parked_page(
    context: &RequestContext,
    stream: &str,
    removed: &BTreeSet<u64>,
    buttons: &(dyn Fn(u64) -> Html + Sync),
) -> Result<Html> {
    let query = Query {
        stream: Some(stream.to_owned()),
        after: context.params.number("after")?.map(Place::Revision),
        limit: Some(ROWS as u64),
        resolve_links: true,
        ..Query::default()
    };
    let mut rows = Vec::new();
    let mut next = None;
    let mut bytes = 0;
    let entries = selection::read_resolved(&context.client, &query).await?;
    for (count, resolved) in (1..).zip(entries) {
        let Some(entry) = resolved.original().cloned() else {
            continue;
        };
        bytes += selection::content_bytes(&resolved);
        if !removed.contains(&entry.revision) {
            let event = if entry.event_type == connectors::PARKED_EVENT {
                let event = link_target(context, &entry.data).await;
                if let Ok(Some(event)) = &event {
                    bytes += event.data.len() + event.metadata.len();
                }
                event
            } else if entry.event_type == "$>" && resolved.link.is_none() {
                Ok(None)
            } else {
                Ok(resolved.event)
            };
            rows.push(parked_row(&entry, &event, &buttons(entry.revision)));
        }
        // Only a full page can have a next one.
        if count == ROWS || bytes > selection::PAGE_BYTES {
            next = Some(entry.revision);
            break;
        }
    }
    let rows = html! { @for row in rows { (row) } };
    let columns = ["Event", "Type", "Data", "Parked", "Reason", "Actions"];
    Ok(html! {
        (table("Parked", &columns, &rows))
        (pager(context, "after", next))
    })
}

/// Reads the event `revision@stream`. The node does not resolve the entries of a connector.
async fn link_target(context: &RequestContext, link: &[u8]) -> Result<Option<Recorded>> {
    let Some((revision, stream)) = parse_link(link) else {
        return Ok(None);
    };
    selection::at_revision(&context.client, stream, revision).await
}

fn parse_link(link: &[u8]) -> Option<(u64, &str)> {
    let (revision, stream) = std::str::from_utf8(link).ok()?.split_once('@')?;
    Some((revision.parse().ok()?, stream))
}

/// `event` is the result of reading the parked event. A removed event looks like one that the caller may not read.
fn parked_row(entry: &Recorded, event: &Result<Option<Recorded>>, buttons: &Html) -> Html {
    html! {
        tr {
            td.name { (parked_link(entry)) }
            @match event {
                Ok(Some(event)) => {
                    td.name { b { (clip(&event.event_type, 80)) } }
                    td.excerpt { (excerpt(&event.data, 160)) }
                }
                Err(problem) if problem.is_server_failure() => {
                    td.prose colspan="2" { (parts::problem(problem)) }
                }
                _ => { td.quiet colspan="2" { "Removed, or not readable" } }
            }
            td { (time(entry.created)) }
            td.prose { (json_field(&entry.metadata, "reason").unwrap_or_default()) }
            td { .buttons { (buttons) } }
        }
    }
}

fn parked_link(entry: &Recorded) -> Html {
    if entry.event_type == "$>" || entry.event_type == connectors::PARKED_EVENT {
        return links::target(&entry.data);
    }
    // A source connector parks the record itself, because it never became an event.
    let origin = json_field(&entry.metadata, "origin").unwrap_or_default();
    links::event(entry.position, &origin)
}

fn statistics(info: &SubscriptionInfo, metrics: &Result<Scraped>) -> [Html; STATISTICS.len()] {
    let labels = [
        ("source", info.event_source.as_str()),
        ("group", info.group_name.as_str()),
    ];
    let metric = |name: &str| metrics.as_ref().ok()?.sum(name, &labels);
    let lag_events = match metric("annals_group_lag_events") {
        Some(events) => html! { (count(events)) },
        None => html! { (NO_VALUE) },
    };
    let age = |name: &str| match metric(name) {
        Some(seconds) if seconds > 0.0 => html! { (duration(seconds)) },
        _ => html! { (NO_VALUE) },
    };
    let has_parked = info.parked_message_count > 0;
    [
        lag_events,
        age("annals_group_lag_seconds"),
        html! { (info.connections.len()) },
        html! { (count(info.total_in_flight_messages)) },
        html! { span.badge[has_parked].warning[has_parked] { (count(info.parked_message_count)) } },
        age("annals_group_oldest_parked_seconds"),
    ]
}

#[cfg(test)]
mod tests {
    use annals_client::Error;

    use super::*;
    use crate::testing::event;

    fn row_after(error: Error) -> String {
        let entry = event("parked", connectors::PARKED_EVENT, "0@order-1");
        parked_row(&entry, &Err(error.into()), &html! {}).into_string()
    }

    #[test]
    fn a_parked_event_whose_read_has_failed_is_not_shown_as_removed() {
        let failed = row_after(tonic::Status::internal("disk error").into());
        assert!(failed.contains("disk error"), "{failed}");
        assert!(!failed.contains("Removed"), "{failed}");

        let denied = row_after(Error::AccessDenied("order-1".to_owned()));
        assert!(denied.contains("Removed, or not readable"), "{denied}");
    }
}
