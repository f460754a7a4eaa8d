//! `/projections`: progress, failures, states and scripts.

use annals_client::{Error, Lifetimes, ProjectionInfo};
use annals_proto::annals::v1::{DescribeReply, failed_reply};
use maud::{Html, html};

use crate::context::RequestContext;
use crate::metrics::Scraped;
use crate::problem::Result;
use crate::view::content::{self, ContentView};
use crate::view::format::{clip, count, counted, duration, from_ticks, time};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{self, ROWS, empty, fact, paged, table};

pub(crate) async fn list(context: &RequestContext) -> Result<WebPage> {
    let mut projections = context.client.projections().list(Lifetimes::All).await?;
    // The standard projections of KurrentDB, such as `$by_category`, are indexes in Annals.
    projections.retain(|info| !info.name.starts_with('$'));

    let (shown, pager) = paged(context, &projections);
    let rows = html! {
        @for info in shown {
            tr {
                td.name { b { a href=(links::path("projections", &info.name)) { (info.name) } } }
                td { (badge(info)) }
                td { (info.mode) }
                td.number { @if let Some(percent) = info.progress { (percent.floor()) " %" } }
                td.number { (count(info.events)) }
                td.prose { (clip(&info.reason, 200)) }
            }
        }
    };
    let body = html! {
        #projections data-live {
            @if projections.is_empty() {
                (empty(
                    "There are no projections that you may see. A projection computes states from events:",
                    "annals projection create totals --file totals.js",
                ))
            } @else {
                (table("Projections", &["Name", "Status", "Mode", "#Progress", "#Events", "Failure"], &rows))
                (pager)
            }
        }
    };
    let actions = html! {
        @if context.is_deployer() { (action_button(context, "New projection", "create-projection", &[])) }
    };
    Ok(WebPage::new("Projections", actions, body))
}

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let name = context.segment("name");
    let projections = context.client.projections();
    let info = projections.info(name).await?;
    let details = projections.describe(name).await?;

    // Operators see the status of every projection, but its contents only with the permission to read it.
    let contents = match projections.failed(name).await {
        Ok(failed) => Contents {
            failures: failures(context, &info, &details, &failed),
            states: super::states::preview(context, name, &details).await?,
            scripts: scripts(context, name).await?,
        },
        Err(Error::AccessDenied(_)) => Contents {
            states: html! {
                h2 { "States" }
                #states data-live { p.empty { "Your account may not read the states of this projection." } }
            },
            ..Contents::default()
        },
        Err(error) => return Err(error.into()),
    };
    // Only the node that runs a projection has its counters.
    let metrics = match details.node {
        0 => Ok(Scraped::default()),
        node => context.named_metrics_of(node).await,
    };

    let body = html! {
        #progress data-live {
            @if let Err(problem) = &metrics { (parts::problem(problem)) }
            (facts(name, &info, &details, &metrics.unwrap_or_default()))
            (rebuild_notice(context, name, &details))
            @if !info.warning.is_empty() { p.notice.warning { "Warning: " (info.warning) "." } }
            (contents.failures)
        }
        (contents.states)
        #scripts data-live { (contents.scripts) }
    };
    let target = [("name", name)];
    let actions = html! {
        @if context.is_deployer() {
            (action_button(context, "Edit", "edit-projection", &target))
            @if info.is_running() { (action_button(context, "Disable", "disable-projection", &target)) }
            @else { (action_button(context, "Enable", "enable-projection", &target)) }
            (action_button(context, "Rebuild", "edit-projection", &[("name", name), ("states", "rebuild")]))
            (action_button(context, "Reset", "reset-projection", &target))
            (action_button(context, "Delete", "delete-projection", &target))
        }
    };
    Ok(WebPage::new(name, actions, body))
}

/// The sections of a projection's page that require the permission to read it.
#[derive(Default)]
struct Contents {
    failures: Html,
    states: Html,
    scripts: Html,
}

/// Returns the name of a partition for display.
pub(crate) fn partition_name(partition: &str) -> String {
    if partition.is_empty() {
        "(whole projection)".to_owned()
    } else {
        clip(partition, 80)
    }
}

fn badge(info: &ProjectionInfo) -> Html {
    // A running projection has a reason while it is halted or some of its partitions have failed.
    let has_failures = info.is_running() && !info.reason.is_empty();
    let needs_attention = has_failures || (info.is_running() && info.has_rejected_events());
    let is_healthy = info.is_running() && !needs_attention;
    html! {
        span.badge.good[is_healthy].warning[needs_attention].bad[info.is_faulted()] {
            (info.status)
            @if has_failures && info.halt.is_none() { ", with failures" }
            @if info.has_rejected_events() {
                ", with rejected events"
            } @else if !info.warning.is_empty() {
                ", with a warning"
            }
        }
    }
}

fn facts(name: &str, info: &ProjectionInfo, details: &DescribeReply, metrics: &Scraped) -> Html {
    let counter = |metric: &str| {
        metrics
            .sum(metric, &[("projection", name)])
            .unwrap_or_default()
    };
    let events = counter("annals_projection_events_total");
    let script_seconds = counter("annals_projection_engine_seconds_total");
    let position =
        html! { (links::position(details.position)) " of " (links::position(details.tail)) };
    html! {
        dl.card.facts {
            (fact("Status", badge(info)))
            (fact("Position", &position))
            (fact("Lag", duration(details.lag_ms as f64 / 1e3)))
            (fact("Events processed", count(info.events)))
            @if script_seconds > 0.0 {
                @let throughput = count((events / script_seconds) as u64);
                (fact("Script throughput", format!("{throughput} events/s")))
            }
            (fact("Generation", details.generation))
            @if details.inline { (fact("Runs on", "every node, inline")) }
            @else if details.node != 0 { (fact("Runs on", format!("node {}", details.node))) }
        }
    }
}

fn rebuild_notice(context: &RequestContext, name: &str, details: &DescribeReply) -> Html {
    let Some(rebuild) = &details.rebuild else {
        return html! {};
    };
    let generation = rebuild.generation.to_string();
    let target = [("name", name), ("generation", generation.as_str())];
    html! {
        p.notice.warning {
            "Generation " (generation) " is being built: " (counted(rebuild.events, "event")) " "
            progress value=(rebuild.position) max=(details.tail) aria-label="Rebuild" {}
            " " (rebuild.fault) " "
            @if context.is_deployer() {
                @if rebuild.needs_confirmation {
                    (action_button(context, "Switch anyway", "confirm-rebuild", &target)) " "
                }
                (action_button(context, "Cancel", "cancel-rebuild", &[("name", name)]))
            }
        }
    }
}

fn failures(
    context: &RequestContext,
    info: &ProjectionInfo,
    details: &DescribeReply,
    failed: &[failed_reply::Failure],
) -> Html {
    let row = |partition: &str, position: u64, reason: &str| {
        let target = [("name", info.name.as_str()), ("partition", partition)];
        html! {
            tr {
                td.name { (partition_name(partition)) }
                td.number { (links::position(position)) }
                td.prose { (clip(reason, 500)) }
                td {
                    @if context.is_deployer() {
                        .buttons {
                            (action_button(context, "Retry", "retry", &target))
                            (action_button(context, "Skip", "skip", &target))
                        }
                    }
                }
            }
        }
    };
    let (shown, pager) = paged(context, failed);
    let rows = html! {
        // A faulted projection has stopped at the event after its checkpoint.
        @if info.is_faulted() { (row("", details.position + 1, &info.reason)) }
        @for failure in shown { (row(&failure.partition, failure.position, &failure.reason)) }
    };
    if !info.is_faulted() && shown.is_empty() {
        return html! {};
    }
    html! {
        h2 { "Failures" small { "a fixed script resumes at the event that failed" } }
        (table("Failures", &["Partition", "#Event", "Reason", "Actions"], &rows))
        (pager)
    }
}

async fn scripts(context: &RequestContext, name: &str) -> Result<Html> {
    let versions = context.client.projections().versions(name).await?;
    let rows = html! {
        @for version in versions.iter().take(ROWS) {
            @let revision = version.revision.to_string();
            @let target = [("name", name), ("version", revision.as_str())];
            tr {
                td.number { (revision) }
                td { (time(from_ticks(version.created))) }
                td.name { (version.user) }
                td {
                    @if version.current { span.badge.good { "current" } }
                    @else if context.is_deployer() { (action_button(context, "Compare", "edit-projection", &target)) }
                }
            }
        }
    };
    Ok(html! {
        h2 { "Script" }
        @if let Some(current) = versions.iter().find(|version| version.current) {
            (content::show(current.script.as_bytes(), ContentView::Text))
        }
        @if versions.len() > 1 {
            h2 { "Versions" }
            (table("Versions", &["#Version", "Saved", "Runs as", "Actions"], &rows))
        }
    })
}
