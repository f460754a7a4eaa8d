//! `/erasures` and `/holds`: the reports of erasures, and the legal holds that are in force.

use std::time::Duration;

use annals_client::erasures::{CopyStatus, Hold, Kept, Report, Scope, State};
use annals_client::permissions::Question;
use maud::{Html, html};

use crate::api::erasures::parse_id;
use crate::context::RequestContext;
use crate::problem::Result;
use crate::view::format::{NO_VALUE, clip, time};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{empty, fact, paged, pager, table};

/// The number of erasures on one page. It is lower than that of other tables, because each row is
/// computed from a whole report.
const ERASURES_PER_PAGE: u32 = 20;

/// The number of copies that one table shows. Those that need attention come first.
const COPIES_MAX: usize = 200;

/// The number of kept values of each kind that a table shows.
const KEPT_MAX: usize = 50;

/// The number of holds that the page of a stream names.
const NAMED_HOLDS_MAX: usize = 5;

/// The list of holds and the check of a permission need a leader, and the page of a stream must also work without one.
const HINT_TIMEOUT: Duration = Duration::from_millis(500);

/// The notice in the report and the preview of a caller that is no administrator.
pub(crate) const FILTERED: &str =
    "This names and counts only what your account may read. An administrator sees everything.";

pub(crate) async fn list(context: &RequestContext) -> Result<WebPage> {
    let before = context.params.number("before")?;
    let erasures = context.client.erasures();
    let page = erasures.list(ERASURES_PER_PAGE, before).await?;
    let rows = html! {
        @for report in &page.erasures {
            tr {
                td { a href={ "/erasures/" (report.id) } { (time(report.requested_at)) } }
                td { (badge(report.state())) }
                td { @if let Some(at) = report.completed_at { (time(at)) } @else { (NO_VALUE) } }
                td.name { (subject(report)) }
                td.name { (report.requested_by.as_deref().unwrap_or(NO_VALUE)) }
                td.prose { (clip(&report.reason, 200)) }
            }
        }
    };
    let body = html! {
        #erasures data-live {
            @if page.erasures.is_empty() {
                (empty(
                    "Nothing has been erased. Start an erasure on the page of an event or a stream, or with:",
                    "annals erasure create customer-7 --reason 'ticket 4711'",
                ))
            } @else {
                (table("Erasures", &["Requested", "State", "Completed", "Erases", "By", "Reason"], &rows))
            }
            (pager(context, "before", page.next))
        }
    };
    let actions = html! { @if context.is_admin() { a.button href="/holds" { "Legal holds" } } };
    Ok(WebPage::new("Erasures", actions, body))
}

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let id = context.segment("id");
    let report = context.client.erasures().status(parse_id(id)?).await?;
    let state = report.state();
    let body = html! {
        #erasure data-live {
            dl.card.facts {
                (fact("State", badge(state)))
                (fact("Erases", subject(&report)))
                (fact("Requested", time(report.requested_at)))
                @if let Some(login) = &report.requested_by { (fact("By", login)) }
                @if let Some(at) = report.completed_at { (fact("Completed", time(at))) }
                (fact("Reason", clip(&report.reason, 512)))
                (fact("Id", html! { code { (report.id) } }))
            }
            @match state {
                State::Done => {}
                State::Pending => {
                    p.notice { "The job is removing the copies. It continues if you leave this page." }
                }
                State::Manual => {
                    p.notice.warning {
                        "The content may still be in the copies that are marked manual. "
                        "Remove the cause and retry, or deal with the copy and confirm its row: "
                        code { "annals erasure confirm " (report.id) " ROW --reason TEXT" }
                    }
                }
            }
            @if report.filtered { p.notice { (FILTERED) } }
            h2 { "Copies" }
            (copies(&report.copies))
            @if let Some(values) = &report.kept {
                h2 { "What remains" }
                (kept(values, report.filtered))
            }
        }
        p.quiet { "Not tracked: exports, copies of backups, and what applications have read." }
    };
    let id = report.id.to_string();
    let actions = action_button(context, "Retry", "retry-erasure", &[("id", &id)]);
    Ok(WebPage::new("Erasure", actions, body))
}

/// Returns a table of copies.
pub(crate) fn copies(copies: &[CopyStatus]) -> Html {
    let mut sorted: Vec<&CopyStatus> = copies.iter().collect();
    sorted.sort_by_key(|copy| copy.state == State::Done);
    let rows = html! {
        @for copy in sorted.iter().take(COPIES_MAX) {
            tr {
                td { (badge(copy.state)) }
                td.name { (clip(if copy.key.is_empty() { &copy.kind } else { &copy.key }, 200)) }
                td.name { (clip(&copy.name, 200)) }
                td.prose { (clip(&copy.detail, 1_000)) }
            }
        }
    };
    html! {
        (table("Copies", &["State", "Row", "Name", "Detail"], &rows))
        @if copies.len() > COPIES_MAX {
            p.notice.warning {
                "Only " (COPIES_MAX) " of " (copies.len()) " copies are shown. The command line shows all."
            }
        }
    }
}

/// Returns a table of the values that an erasure keeps.
pub(crate) fn kept(kept: &Kept, is_filtered: bool) -> Html {
    let rows = html! {
        @for (kind, values) in kept.by_kind() {
            tr {
                td { (clip(kind, 40)) }
                td.prose {
                    @for value in values.iter().take(KEPT_MAX) { div { (clip(value, 600)) } }
                    @if values.len() > KEPT_MAX {
                        div.quiet { "And " (values.len() - KEPT_MAX) " more, which the command line shows." }
                    }
                }
            }
        }
    };
    html! {
        p { "These values are kept permanently, with the id, time, size and checksum of each event." }
        (table("What remains", &["Kind", "Values"], &rows))
        @if kept.truncated {
            p.notice.warning { "This list is truncated: further values may be kept." }
        }
        @if is_filtered {
            p.notice.warning {
                "This list omits the kept values that your account may not read, such as the names of result streams. "
                "They stay even if the report is done. An administrator sees them."
            }
        }
    }
}

fn badge(state: State) -> Html {
    let colour = match state {
        State::Done => "good",
        State::Pending => "warning",
        State::Manual => "bad",
    };
    html! { span.badge.(colour) { (state.as_str()) } }
}

fn subject(report: &Report) -> Html {
    html! { (clip(&report.subject(), 120)) }
}

pub(crate) async fn holds(context: &RequestContext) -> Result<WebPage> {
    let holds = context.client.holds().list().await?;
    let (shown, pager) = paged(context, &holds);
    let rows = html! {
        @for hold in shown {
            tr {
                td.name { b { (hold.name) } }
                td.prose { (scope(hold)) }
                td { @if hold.immutable { span.badge { "immutable" } } @else { "preserving" } }
                td.prose { (clip(&hold.reason, 512)) }
                td { (action_button(context, "Lift", "lift-hold", &[("name", &hold.name)])) }
            }
        }
    };
    let body = html! {
        @if holds.is_empty() {
            (empty(
                "There are no legal holds. A hold preserves events against retention, deletion and erasure:",
                "annals hold create case-17 --stream customer-7 --reason 'court order 17/26'",
            ))
        } @else {
            (table("Legal holds", &["Name", "Covers", "Kind", "Reason", "Actions"], &rows))
            (pager)
        }
    };
    let actions = action_button(context, "Place a hold", "place-hold", &[]);
    Ok(WebPage::new("Legal holds", actions, body))
}

/// Describes the streams that a hold covers.
pub(crate) fn scope(hold: &Hold) -> Html {
    match &hold.scope {
        Scope::Stream(stream) => html! { "the stream " (links::stream(stream)) },
        Scope::Prefix(prefix) => {
            html! { "all streams that start with " code { (clip(prefix, 80)) } }
        }
    }
}

/// True if the caller is known to have `$erase` on a stream. It only decides whether a button is shown.
pub(super) async fn may_erase(context: &RequestContext, stream: &str) -> bool {
    if context.is_admin() {
        return true;
    }
    let question = Question {
        permission: "$erase".to_owned(),
        stream: stream.to_owned(),
        ..Question::default()
    };
    let permissions = context.client.permissions();
    let answer = tokio::time::timeout(HINT_TIMEOUT, permissions.check(&question)).await;
    matches!(answer, Ok(Ok(answer)) if answer.allowed)
}

/// Returns a notice for each hold that covers a stream. Only administrators can list holds.
pub(super) async fn hold_notices(context: &RequestContext, stream: &str) -> Html {
    if !context.is_admin() {
        return html! {};
    }
    // The notice is only a hint, so the page does not depend on it. The node enforces the holds.
    let holds = context.client.holds();
    let holds = tokio::time::timeout(HINT_TIMEOUT, holds.list()).await;
    let Ok(Ok(holds)) = holds else {
        return html! {
            p.quiet { "The " a href="/holds" { "legal holds" } " could not be read. One may cover this stream." }
        };
    };
    let covering = holds.iter().filter(|hold| hold.covers(stream));
    html! {
        @for hold in covering.take(NAMED_HOLDS_MAX) {
            p.notice.warning {
                "This stream is under the legal hold " a href="/holds" { (hold.name) } ". "
                @if hold.immutable { "Its events cannot be erased, deleted or truncated." }
                @else { "Its events can be hidden, but not erased or scavenged." }
            }
        }
    }
}
