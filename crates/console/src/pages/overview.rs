//! `/`: the health of the cluster, its members and its load.

use annals_proto::KEEP_ALIVE_OPTIONS;
use annals_proto::annals::v1::Node;
use futures::future::{join, join_all};
use maud::{Html, html};

use crate::context::RequestContext;
use crate::metrics::{CHARTS, SAMPLE_INTERVAL, SAMPLES_MAX, Scraped};
use crate::node::HealthIssue;
use crate::problem::Result;
use crate::view::format::{NO_VALUE, clip, counted, duration, measured, size};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{copyable, fact};
use crate::view::throttling::{background_limit, overload_badge};

/// The height of a chart in SVG units. Its width is [`SAMPLES_MAX`].
const CHART_HEIGHT: f64 = 40.0;

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let status = &context.status;
    let console = &context.console;
    let metrics = join_all(status.nodes.iter().map(|node| context.metrics_of(node.id)));
    let issues = console.node.health_issues(
        context.client.clone(),
        context.is_operator(),
        context.is_admin(),
    );
    let (metrics, issues) = join(metrics, issues).await;
    // A member without metrics is shown as unreachable.
    let metrics: Vec<Scraped> = metrics.into_iter().map(Result::unwrap_or_default).collect();

    let addresses: Vec<&str> = status
        .nodes
        .iter()
        .map(|node| node.address.as_str())
        .collect();
    let connection_string = format!(
        "kurrentdb://{}?tls={}&{KEEP_ALIVE_OPTIONS}",
        addresses.join(","),
        console.options.has_tls
    );
    let body = html! {
        #cluster data-live {
            @if issues.is_empty() { p.notice.good { "The cluster is healthy." } }
            @for issue in &issues { (issue_notice(issue)) }
            @if !context.is_admin() {
                p.quiet {
                    "Not checked with this account: connectors"
                    @if !context.is_operator() { ", background work, consumer groups" }
                    "."
                }
            }
            (members(context, &metrics))
            (load(context))
        }
        h2 { "Connection string" }
        (copyable(&connection_string))
    };
    let actions = html! {
        @if context.is_operator() { (action_button(context, "Add a member", "add-member", &[])) }
    };
    Ok(WebPage::new("Overview", actions, body))
}

fn issue_notice(issue: &HealthIssue) -> Html {
    let has_page = matches!(issue.check, "connectors" | "groups" | "projections");
    html! {
        p.notice.bad[issue.is_failure].warning[!issue.is_failure] {
            b { (issue.check) ": " (clip(&issue.message, 400)) }
            " – "
            @if has_page { a href={ "/" (issue.check) } { "see details" } } @else { (issue.advice) }
            " (" a href=(links::path("explain", issue.code.as_str())) { (issue.code) } ")"
        }
    }
}

/// Returns a member's log position, or `None` if it did not respond.
fn position(metrics: &Scraped) -> Option<u64> {
    let position = metrics.sum("annals_position", &[])?;
    Some(position as u64)
}

/// `metrics` has one entry for each member, in the order of the cluster status.
fn members(context: &RequestContext, metrics: &[Scraped]) -> Html {
    let nodes = &context.status.nodes;
    assert_eq!(nodes.len(), metrics.len());
    let highest_position = metrics
        .iter()
        .filter_map(position)
        .max()
        .unwrap_or_default();

    let mut voters = 0;
    let mut voters_up = 0;
    for (node, metrics) in nodes.iter().zip(metrics) {
        if node.voter {
            voters += 1;
            voters_up += usize::from(position(metrics).is_some());
        }
    }
    let quorum = voters / 2 + 1;

    html! {
        h2 {
            "Members"
            small {
                (voters_up) " of " (counted(voters, "voter")) " up, quorum of " (quorum)
                " · term " (context.status.term)
            }
        }
        .cards {
            @for (node, metrics) in nodes.iter().zip(metrics) {
                (member_card(context, node, metrics, highest_position))
            }
        }
    }
}

fn member_card(
    context: &RequestContext,
    node: &Node,
    metrics: &Scraped,
    highest_position: u64,
) -> Html {
    let status = &context.status;
    let position = position(metrics);
    let is_up = position.is_some();
    let is_this_node = node.id == status.node;
    let is_leader = is_up && node.id == status.leader;
    let is_drained = status.lease.is_some_and(|lease| lease.node == node.id);

    let lag = position.map(|position| counted(highest_position - position, "event"));
    let free_disk = node.disk.map(|disk| size(disk.free_bytes));
    let memory = metrics
        .sum("process_resident_memory_bytes", &[])
        .map(|bytes| size(bytes as u64));
    let version = if node.version.is_empty() {
        NO_VALUE
    } else {
        node.version.as_str()
    };

    let id = node.id.to_string();
    let button =
        |label: &str, action: &str| action_button(context, label, action, &[("node", &id)]);
    html! {
        section.card.member.leader[is_leader].away[!is_up] {
            h3 {
                "Node " (id)
                @if !node.address.starts_with(&node.name) { " · " (clip(&node.name, 40)) }
                @if !is_up { span.badge.bad { "unreachable" } }
                @else if is_leader { span.badge.accent { "leader" } }
                @else if node.replica { span.badge { "replica" } }
                @else if node.voter { span.badge { "follower" } }
                @else { span.badge { "learner" } }
                @if is_drained { span.badge.warning { "in maintenance" } }
                (overload_badge(metrics))
            }
            p.quiet {
                @if is_this_node { (node.address) " · this node" }
                @else { a href={ "//" (node.address) "/" } { (node.address) } }
            }
            dl.rows {
                (fact("Voter", if node.voter { "yes" } else { "no" }))
                (fact("Replication lag", lag.as_deref().unwrap_or(NO_VALUE)))
                (fact("Free disk space", free_disk.as_deref().unwrap_or(NO_VALUE)))
                (fact("Memory", memory.as_deref().unwrap_or(NO_VALUE)))
                (fact("Background work", background_limit(metrics)))
                (fact("Version", version))
            }
            @if context.is_operator() {
                .buttons {
                    @if is_this_node && is_drained { (button("Resume", "resume")) }
                    @else if is_this_node { (button("Drain", "drain")) }
                    @if node.voter && is_up && !is_leader { (button("Make leader", "hand-over")) }
                    @if status.nodes.len() > 1 { (button("Remove", "remove-member")) }
                }
            }
        }
    }
}

fn load(context: &RequestContext) -> Html {
    let samples = context.console.history.lock().samples.clone();
    let seconds = samples.len().max(1) as f64 * SAMPLE_INTERVAL.as_secs_f64();
    html! {
        h2 { "Load" small { "last " (duration(seconds)) } }
        .cards {
            @for (index, (title, unit)) in CHARTS.iter().enumerate() {
                @let values = samples.iter().map(|sample| sample[index]).collect::<Vec<f64>>();
                (chart(title, unit, &values))
            }
        }
    }
}

fn chart(title: &str, unit: &str, values: &[f64]) -> Html {
    let peak = values.iter().copied().fold(0.0, f64::max);
    let latest = values.last().copied().unwrap_or_default();

    // Stretch the values over the whole width. Leave a margin above and below for the stroke.
    let step = SAMPLES_MAX as f64 / (values.len().max(2) - 1) as f64;
    let baseline = CHART_HEIGHT - 1.0;
    let scale = (CHART_HEIGHT - 3.0) / peak.max(1.0);
    let mut points = String::new();
    for (index, value) in values.iter().enumerate() {
        let x = index as f64 * step;
        let y = baseline - value * scale;
        points.push_str(&format!("{x:.1},{y:.1} "));
    }
    let area = format!("0,{CHART_HEIGHT} {points}{SAMPLES_MAX},{CHART_HEIGHT}");
    let view_box = format!("0 0 {SAMPLES_MAX} {CHART_HEIGHT}");

    html! {
        section.card.chart {
            h3 { (title) }
            p {
                b { (measured(latest)) } " " (unit)
                span { "peak " (measured(peak)) }
            }
            svg viewBox=(view_box) preserveAspectRatio="none" aria-hidden="true" {
                @if values.len() > 1 {
                    polygon points=(area) {}
                    polyline points=(points) {}
                }
            }
        }
    }
}
