//! Shows what each member is throttling: background work, and appends during overload.
//!
//! All values come from the members' metrics. A member that is unreachable, or runs a version
//! without these metrics, is shown as unknown and never as unlimited.

use maud::{Html, html};

use super::format::{NO_VALUE, count, duration, measured};
use super::parts::{is_blank, table};
use crate::metrics::Scraped;

/// The `kind` label and the title of each kind of background work.
const KINDS: [(&str, &str); 7] = [
    ("read", "Long reads and subscriptions"),
    ("group", "Consumer groups"),
    ("projection", "Projections"),
    ("scan", "Searches and queries"),
    ("backup", "Backups"),
    ("scavenge", "Scavenges"),
    ("node_catch_up", "Catch-up of other nodes"),
];

/// Returns a badge if the member is rejecting or delaying appends, and nothing otherwise.
pub(crate) fn overload_badge(metrics: &Scraped) -> Html {
    html! {
        @if is_overloaded(metrics) == Some(true) { span.badge.bad { "overloaded" } }
    }
}

/// Returns the time per second that the member allows for background work now.
pub(crate) fn background_limit(metrics: &Scraped) -> String {
    let limited = metrics.sum("annals_background_limited", &[]);
    let share = metrics.sum("annals_background_share", &[]);
    let Some((limited, share)) = limited.zip(share) else {
        return NO_VALUE.to_owned();
    };
    if limited > 0.0 {
        format!("limited to {} ms/s", measured(share * 1_000.0))
    } else {
        "unlimited".to_owned()
    }
}

/// Returns a table with the limits of each member, and one with the work that it has done.
pub(crate) fn details(members: &[(u64, Scraped)]) -> Html {
    let limits = html! { @for (node, metrics) in members { (limits_row(*node, metrics)) } };
    let work = html! {
        @for (node, metrics) in members {
            @for (kind, title) in KINDS { (work_row(*node, metrics, kind, title)) }
        }
    };
    let limit_columns = ["Member", "Appends", "Background work", "#Waiting tasks"];
    let work_columns = [
        "Member",
        "Kind of work",
        "#Waiting tasks",
        "#Time throttled",
        "#Time worked",
    ];
    html! {
        p.quiet {
            "A node limits background work while it has appends or short reads to protect. "
            "At 1,000 ms/s, that work can keep one thread busy. "
            "A limit has no effect while no task is waiting. To give background work more time, raise "
            code { "background_latency_increase_percent" } " or "
            code { "background_min_ms_per_second" } "."
        }
        (table("Limits of the members", &limit_columns, &limits))
        @if !is_blank(&work) {
            p.quiet { "Times are summed over all tasks since the node started." }
            (table("Background work", &work_columns, &work))
        }
    }
}

fn is_overloaded(metrics: &Scraped) -> Option<bool> {
    let overloaded = metrics.sum("annals_append_overloaded", &[])?;
    Some(overloaded > 0.0)
}

fn limits_row(node: u64, metrics: &Scraped) -> Html {
    let waiting = metrics.sum("annals_background_waiting_tasks", &[]);
    html! {
        tr {
            td { "Node " (node) }
            td {
                @match is_overloaded(metrics) {
                    Some(true) => { (overload_badge(metrics)) }
                    Some(false) => { "not overloaded" }
                    None => { (NO_VALUE) }
                }
            }
            td { (background_limit(metrics)) }
            td.number {
                @if let Some(tasks) = waiting { (count(tasks as u64)) } @else { (NO_VALUE) }
            }
        }
    }
}

/// Returns nothing if the member has had no work of this kind.
fn work_row(node: u64, metrics: &Scraped, kind: &str, title: &str) -> Html {
    let value = |name: &str| metrics.sum(name, &[("kind", kind)]).unwrap_or_default();
    let waiting = value("annals_background_waiting_tasks") as u64;
    let throttled = value("annals_background_throttled_seconds_total");
    let worked = value("annals_background_work_seconds_total");
    let is_waiting = waiting > 0;
    let has_history = throttled > 0.0 || worked > 0.0;
    if !is_waiting && !has_history {
        return html! {};
    }
    html! {
        tr {
            td { "Node " (node) }
            td {
                (title)
                @if is_waiting { " " span.badge.warning { "throttled" } }
            }
            td.number { (count(waiting)) }
            td.number { (duration(throttled)) }
            td.number { (duration(worked)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: &str = r#"annals_append_overloaded 1
annals_background_limited 1
annals_background_share 0.02
annals_background_waiting_tasks{kind="backup"} 0
annals_background_waiting_tasks{kind="read"} 3
annals_background_waiting_tasks{kind="scan"} 0
annals_background_throttled_seconds_total{kind="backup"} 90
annals_background_work_seconds_total{kind="backup"} 2
"#;

    const IDLE: &str = "annals_append_overloaded 0
annals_background_limited 0
annals_background_share 0
";

    fn details_of(metrics: &str) -> String {
        details(&[(1, Scraped(metrics.to_owned()))]).into_string()
    }

    #[test]
    fn a_busy_member_shows_its_limit_and_the_work_that_it_throttles() {
        let html = details_of(BUSY);
        for expected in [
            ">overloaded<",
            ">limited to 20 ms/s<",
            "Long reads and subscriptions <span",
            ">Backups</td>",
            ">90 s<",
            ">2 s<",
        ] {
            assert!(html.contains(expected), "{expected} in {html}");
        }
        assert_eq!(html.matches(">throttled<").count(), 1, "{html}");
        assert!(!html.contains("Searches"), "{html}");
    }

    #[test]
    fn an_idle_member_is_unlimited() {
        let html = details_of(IDLE);
        assert!(html.contains(">unlimited<"), "{html}");
        assert!(html.contains(">not overloaded<"), "{html}");
        assert!(!html.contains("badge"), "{html}");
    }

    #[test]
    fn a_member_without_metrics_is_not_reported_as_idle() {
        let html = details_of("");
        assert_eq!(html.matches(NO_VALUE).count(), 3, "{html}");
    }
}
