//! `/operations`: scavenge, throttling, backups, certificates, and the node's log, configuration
//! and limits.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1::LogLevelReply;
use annals_proto::annals::v1::scavenge_reply::Phase;
use futures::future::join_all;
use maud::{Html, html};

use crate::context::RequestContext;
use crate::metrics::Scraped;
use crate::problem::Result;
use crate::view::format::{clip, count, duration, from_ticks, seconds_between, size, time};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::markdown;
use crate::view::parts::{self, empty, fact, param_field, select, table};
use crate::view::throttling;

/// The path segment and the label of each tab.
const TABS: [(&str, &str); 4] = [
    ("", "Maintenance"),
    ("log", "Node log"),
    ("configuration", "Configuration"),
    ("limits", "Limits"),
];
const LOG_LEVELS: [(&str, &str); 4] = [
    ("", "any"),
    ("info", "info"),
    ("warn", "warn"),
    ("error", "error"),
];
const LOG_LINES_MAX: usize = 200;
/// A certificate that expires within this time is highlighted.
const EXPIRY_WARNING_SECONDS: f64 = 14.0 * 86_400.0;
/// Roughly the year 10000. Later timestamps are treated as invalid.
const TIMESTAMP_SECONDS_MAX: f64 = 2.6e11;

pub(crate) async fn page(context: &RequestContext, tab: &str) -> Result<WebPage> {
    // Only operators may make this request. It also authorizes the tabs that need no request of their own.
    let level = context.client.logs().level().await?;
    let content = match tab {
        "" => maintenance(context).await?,
        "log" => node_log(context, &level).await?,
        "configuration" => configuration(context),
        "limits" => markdown::page(&context.console.options.limits).1,
        _ => return Err(super::not_found()),
    };
    let tabs = html! {
        @for (name, label) in TABS {
            a.button href={ "/operations/" (name) } aria-current=[(name == tab).then_some("page")] { (label) }
        }
    };
    Ok(WebPage::new("Operations", tabs, content))
}

async fn maintenance(context: &RequestContext) -> Result<Html> {
    let scavenge = context.client.cluster().scavenge_status().await?;
    let phase = scavenge.phase();
    let requests = context
        .status
        .nodes
        .iter()
        .map(|node| async { (node.id, context.metrics_of(node.id).await) });
    let metrics = join_all(requests).await;

    let progress =
        html! { progress value=(scavenge.cursor) max=(scavenge.point) aria-label="Scavenge" {} };
    Ok(html! {
        #maintenance data-live {
            .heading {
                h2 { "Scavenge" }
                @if phase == Phase::Running { (action_button(context, "Stop", "stop-scavenge", &[])) }
                @else { (action_button(context, "Start", "start-scavenge", &[])) }
            }
            @if phase == Phase::Unspecified {
                p.empty {
                    "No scavenge has run yet. "
                    "A scavenge (compaction) reclaims the space of deleted, truncated and expired events."
                }
            } @else {
                dl.card.facts {
                    (fact("Status", phase.as_str_name().to_lowercase()))
                    (fact("Progress", &progress))
                    (fact("Started", time(from_ticks(scavenge.started))))
                    (fact("Events removed", count(scavenge.events)))
                    (fact("Space reclaimed", size(scavenge.bytes)))
                }
            }
            (from_metrics(context.status.node, metrics))
        }
    })
}

/// Returns the sections that show the metrics of the members, after a notice for each failed request.
fn from_metrics(this_node: u64, responses: Vec<(u64, Result<Scraped>)>) -> Html {
    let mut members = Vec::new();
    let mut problems = Vec::new();
    let mut backups_section = unknown();
    for (node, response) in responses {
        match &response {
            Ok(metrics) if node == this_node => backups_section = backups(metrics),
            Ok(_) => {}
            Err(problem) => problems.push(parts::problem(problem)),
        }
        members.push((node, response.unwrap_or_default()));
    }
    html! {
        @for problem in &problems { (problem) }
        h2 { "Throttling" }
        (throttling::details(&members))
        h2 { "Backups" }
        (backups_section)
        h2 { "Certificates" }
        @if problems.len() == members.len() { (unknown()) } @else { (certificates(&members)) }
    }
}

fn unknown() -> Html {
    html! { p.empty { "Unknown, because the metrics could not be read." } }
}

/// Returns the time in a gauge of Unix seconds, unless it is missing, zero or out of range.
fn timestamp(metrics: &Scraped, name: &str, labels: &[(&str, &str)]) -> Option<SystemTime> {
    let seconds = metrics.sum(name, labels)?;
    if !(1.0..TIMESTAMP_SECONDS_MAX).contains(&seconds) {
        return None;
    }
    Some(UNIX_EPOCH + Duration::from_secs_f64(seconds))
}

fn backups(metrics: &Scraped) -> Html {
    let name = "annals_backup_last_success_timestamp_seconds";
    let Some(completed) = timestamp(metrics, name, &[]) else {
        return empty(
            "This cluster has no backup. Create one:",
            "annals backup create --to /backups/annals",
        );
    };
    let age = seconds_between(completed, SystemTime::now());
    let value = |name: &str| metrics.sum(name, &[]).unwrap_or_default() as u64;
    let row = html! {
        tr {
            td { (time(completed)) }
            td.number { (duration(age)) }
            td.number { (size(value("annals_backup_last_bytes"))) }
            td.number { (links::position(value("annals_backup_last_position"))) }
        }
    };
    table(
        "Backups",
        &["Latest backup", "#Age", "#Size", "#Up to position"],
        &row,
    )
}

fn certificates(members: &[(u64, Scraped)]) -> Html {
    let rows = html! {
        @for (node, metrics) in members {
            (certificate_row(*node, metrics, "certificate", "node certificate"))
            (certificate_row(*node, metrics, "ca", "CA certificate"))
        }
    };
    if parts::is_blank(&rows) {
        return html! { p.empty { "This cluster runs without TLS." } };
    }
    table(
        "Certificates",
        &["Member", "Certificate", "Expires", "#Remaining"],
        &rows,
    )
}

fn certificate_row(node: u64, metrics: &Scraped, file: &str, label: &str) -> Html {
    let metric = "annals_tls_certificate_expiry_timestamp_seconds";
    let Some(expiry) = timestamp(metrics, metric, &[("file", file)]) else {
        return html! {};
    };
    let remaining = seconds_between(SystemTime::now(), expiry);
    let expires_soon = remaining < EXPIRY_WARNING_SECONDS;
    html! {
        tr {
            td { "Node " (node) }
            td { (label) }
            td { (time(expiry)) }
            td.number { span.badge[expires_soon].bad[expires_soon] { (duration(remaining)) } }
        }
    }
}

async fn node_log(context: &RequestContext, level: &LogLevelReply) -> Result<Html> {
    let level_min = context.params.text("level");
    let search = context.params.text("text").to_lowercase();

    // The lines arrive oldest first. Keep the latest ones that match, in reverse order.
    let mut lines = context.client.logs().lines(0, level_min, false).await?;
    let mut rows = VecDeque::new();
    while let Some(line) = lines.next().await? {
        let mut fields = String::new();
        for field in &line.fields {
            fields.push_str(&format!(" {}={}", field.name, field.value));
        }
        let searched = format!("{} {}{fields}", line.target, line.message).to_lowercase();
        if !searched.contains(&search) {
            continue;
        }
        rows.push_front(html! {
            tr {
                td { (time(from_ticks(line.time))) }
                td { span.badge.bad[line.level == "error"].warning[line.level == "warn"] { (line.level) } }
                td.prose { (clip(&line.message, 300)) code.quiet { (clip(&fields, 400)) } }
            }
        });
        rows.truncate(LOG_LINES_MAX);
    }
    let rows = html! { @for row in rows { (row) } };

    Ok(html! {
        form.filters {
            (select("Minimum level", "level", level_min, &LOG_LEVELS))
            (param_field(context, "Contains", "text"))
            button { "Search" }
            (action_button(context, "Change the level", "log-level", &[]))
        }
        #lines data-live {
            p.quiet {
                "Node " (level.node) " logs at " code { (level.directives) }
                @if level.ends != 0 { " until " (time(from_ticks(level.ends))) }
                ". The latest lines come first."
            }
            (table("Log lines", &["Time", "Level", "Message"], &rows))
        }
    })
}

fn configuration(context: &RequestContext) -> Html {
    // List the options that were set explicitly first.
    let mut options: Vec<_> = context.console.options.configuration.iter().collect();
    options.sort_by_key(|option| option.origin == "default");
    let rows = html! {
        @for option in options {
            tr {
                td.prose {
                    details {
                        summary { code { (option.name) } }
                        .quiet { (markdown::render(option.doc)) }
                    }
                }
                td.prose { code { (option.value) } }
                td.prose.quiet[option.origin == "default"] { (option.origin) }
            }
        }
    };
    html! {
        p.quiet { "The configuration of node " (context.status.node) " at startup." }
        (table("Options", &["Option", "Value", "Source"], &rows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::HttpProblem;

    const CLAIMS: [&str; 2] = ["has no backup", "runs without TLS"];

    #[test]
    fn failed_metrics_are_not_shown_as_a_cluster_without_backups_and_tls() {
        let problem = HttpProblem::no_metrics(1, "no response");
        let failed = from_metrics(1, vec![(1, Err(problem))]).into_string();
        assert!(failed.contains("node 1 could not be read"), "{failed}");

        let answered = from_metrics(1, vec![(1, Ok(Scraped::default()))]).into_string();
        for claim in CLAIMS {
            assert!(!failed.contains(claim), "{failed}");
            assert!(answered.contains(claim), "{answered}");
        }
    }
}
