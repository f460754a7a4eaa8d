//! `/connectors`: state, lag, last error and parked (dead-lettered) events.

use annals_client::connectors::{self, ConnectorInfo, ConnectorState};
use maud::{Html, html};

use super::groups;
use crate::context::RequestContext;
use crate::problem::Result;
use crate::view::content::{self, ContentView};
use crate::view::format::{NO_VALUE, clip, count, duration};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{empty, fact, table};

const STATISTICS: [&str; 4] = ["#Position", "#Lag (events)", "#Lag (time)", "#Parked"];

pub(crate) async fn list(context: &RequestContext) -> Result<WebPage> {
    let connectors = context.client.connectors().list().await?;
    let rows = html! {
        @for info in &connectors {
            tr {
                td.name { b { a href=(links::path("connectors", &info.name)) { (info.name) } } }
                td { (kind(info)) }
                td { (badge(info)) }
                @for value in statistics(info) { td.number { (value) } }
                td.prose { (clip(info.report.error.as_deref().unwrap_or_default(), 200)) }
            }
        }
    };
    let columns = [&["Name", "Kind", "State"], &STATISTICS[..], &["Last error"]].concat();
    let body = html! {
        #connectors data-live {
            @if connectors.is_empty() {
                (empty(
                    "There are no connectors yet. A connector moves events to or from another system:",
                    "annals connector apply reports.toml",
                ))
            } @else {
                (table("Connectors", &columns, &rows))
            }
        }
    };
    Ok(WebPage::new("Connectors", html! {}, body))
}

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let name = context.segment("name");
    let info = context.client.connectors().info(name).await?;
    let state = info.report.state;

    // The buttons for the parked events up to a revision. Those of a source cannot be replayed.
    let parked_buttons = |scope: &str, through: u64| {
        let through = through.to_string();
        let target = [("name", name), ("through", &through)];
        html! {
            @if !info.entry.is_source {
                (action_button(context, &format!("Replay {scope}"), "replay-connector", &target))
            }
            (action_button(context, &format!("Drop {scope}"), "drop-connector", &target))
        }
    };
    let row_buttons = |revision: u64| parked_buttons("up to here", revision);
    let parked_stream = connectors::parked(name);
    let parked =
        groups::parked_table(context, &parked_stream, &info.parked.removed, &row_buttons).await;

    let body = html! {
        #connector data-live {
            dl.card.facts {
                (fact("Kind", kind(&info)))
                (fact("State", badge(&info)))
                @for (title, value) in STATISTICS.iter().zip(statistics(&info)) {
                    (fact(title.trim_start_matches('#'), value))
                }
                @if !info.report.worker.is_empty() { (fact("Worker", &info.report.worker)) }
            }
            @if state == ConnectorState::Waiting {
                (empty("No worker is running this connector. Start one:", "annals connector run"))
            }
            @if let Some(error) = &info.report.error {
                p.notice.bad[state != ConnectorState::Running] { b { "Last error: " } (clip(error, 1_000)) }
            }
            .heading {
                h2 { "Parked (dead-lettered) events" }
                @if !info.parked.is_empty() {
                    .buttons { (parked_buttons("all", info.parked.revisions.end - 1)) }
                }
            }
            @if info.parked.is_empty() { p.empty { "Nothing is parked." } } @else {
                (parked)
                p.quiet {
                    "Fix the target or the definition, then replay. "
                    "An event that fails again is parked again, with a new time."
                }
            }
        }
        h2 { "Definition" small { "change it with " code { "annals connector apply FILE" } } }
        (content::show(info.entry.definition.as_bytes(), ContentView::Text))
    };
    let actions = if info.entry.paused || state == ConnectorState::Stopped {
        action_button(context, "Resume", "resume-connector", &[("name", name)])
    } else {
        action_button(context, "Pause", "pause-connector", &[("name", name)])
    };
    Ok(WebPage::new(name, actions, body))
}

fn kind(info: &ConnectorInfo) -> String {
    let role = if info.entry.is_source {
        "source"
    } else {
        "sink"
    };
    format!("{} {role}", info.entry.kind)
}

fn badge(info: &ConnectorInfo) -> Html {
    let colour = match info.report.state {
        ConnectorState::Running => "good",
        ConnectorState::Waiting | ConnectorState::Retrying => "warning",
        ConnectorState::Misconfigured | ConnectorState::Stopped => "bad",
        ConnectorState::Starting | ConnectorState::Paused => "",
    };
    html! { span.badge.(colour) { (info.report.state.name()) } }
}

fn statistics(info: &ConnectorInfo) -> [Html; STATISTICS.len()] {
    let parked = info.parked.count();
    [
        links::position(info.report.done.position),
        html! { @if info.entry.is_source { (NO_VALUE) } @else { (count(info.lag_events)) } },
        html! { @if info.lag.is_zero() { (NO_VALUE) } @else { (duration(info.lag.as_secs_f64())) } },
        html! { span.badge[parked > 0].warning[parked > 0] { (count(parked)) } },
    ]
}
