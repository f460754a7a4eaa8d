//! `/streams/<name>`: the events of a stream, now or at a point in time, beside its state.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_client::printable::shell_word;
use annals_client::system_streams::{self, StreamKind, names};
use annals_client::{Direction, Place, when};
use axum::response::Response;
use http::StatusCode;
use maud::{Html, html};
use serde_json::value::RawValue;

use super::event_list::{self, EventRange};
use super::state::StatePanel;
use crate::context::RequestContext;
use crate::export;
use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};
use crate::selection::{self, EventPage, EventSelection};
use crate::view::content::{self, ContentView, TEXT_BYTES_MAX, raw_json_field};
use crate::view::format::{clip, count, counted, duration, time, utc};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{self, ROWS, empty, hidden_fields, param_field};

/// The step sizes of the time slider, in milliseconds. It uses the smallest one that needs at most
/// [`SLIDER_STEPS_MAX`] steps.
const SLIDER_STEP_SIZES: [u64; 8] = [1, 10, 100, 1_000, 10_000, 60_000, 3_600_000, DAY_MS];
const SLIDER_STEPS_MAX: u64 = 1_000;
const DAY_MS: u64 = 86_400_000;

/// The value of `$tb` that marks a soft-deleted stream.
const SOFT_DELETED: u64 = i64::MAX.unsigned_abs();

/// The label, the name and the effect of each action that hides events.
const REMOVALS: [(&str, &str, &str); 3] = [
    (
        "Truncate",
        "truncate",
        "Hides the events before a revision.",
    ),
    (
        "Delete",
        "delete",
        "Hides all events. The name can be used again.",
    ),
    (
        "Tombstone",
        "tombstone",
        "Hides all events. The name can never be used again.",
    ),
];

/// The parameters of the form that filters the events.
const FILTERS: [&str; 7] = [
    "type",
    "text",
    "since",
    "until",
    "direction",
    "state",
    "partition",
];

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let name = context.segment("name");
    if name == names::ALL {
        return Ok(WebPage::redirect_to("/events?log=true".to_owned()));
    }
    let selection = selection(context, name)?;
    let page = read_page(context, &selection).await?;
    let is_index = system_streams::kind_of(name) == Some(StreamKind::Index);

    // A caller who may read the events may still lack the permission to read the metadata.
    let metadata = match context.client.metadata(name).await {
        Ok(Some((_, metadata))) => Ok(metadata),
        Ok(None) => Ok(Default::default()),
        Err(error) => Err(HttpProblem::from(error)),
    };
    let is_deleted = metadata.as_deref().is_ok_and(is_soft_deleted);
    let tail = Place::Position(context.status.tail);
    let latest = context.client.events().locate(tail, Some(name)).await?;

    // A stream with one event has no history to browse. Do not read that event again: it may be large.
    let time_span = match latest.revision {
        Some(0) => None,
        Some(_) | None => time_span(context, name).await?,
    };

    let range = EventRange::of(&selection);
    let table = html! { @if !page.events.is_empty() { (parts::events(Some(name), &page.events)) } };
    let nothing = if is_deleted {
        html! { p.empty { "This stream was deleted or erased." } }
    } else if latest.revision.is_some() || is_index || selection.at.is_some() {
        html! { p.empty { "No matching events. Deleted, erased, truncated and expired events are not shown." } }
    } else {
        let command = format!(
            "annals stream append {} --type Noted --data '{{}}'",
            shell_word(name)
        );
        empty("This stream has no events. Append one:", &command)
    };
    let listing = event_list::listing(context, &range, &page, table, nothing).await?;

    // When the script continues a search, it takes only the events from the response.
    let mut state_field = html! {};
    let mut state = None;
    let mut holds = html! {};
    let mut removals = html! {};
    if !context.params.flag("partial") {
        let panel = StatePanel::choose(context, name).await?;
        state_field = panel.field();
        state = panel.render(context, selection.at).await;
        holds = super::erasures::hold_notices(context, name).await;
        if !is_index && !context.console.options.read_only {
            removals = removal_actions(context, name).await;
        }
    }

    let target = [("stream", name)];
    let body = html! {
        (holds)
        .columns {
            #events {
                @if let Some(at) = selection.at { (point_in_time_notice(context, at)) }
                @if let Some(first_missing) = page.first_missing { (parts::incomplete(first_missing)) }
                @if selection::is_tag_index(name) {
                    p.quiet { "In the index of a tag, the revision of an event is its position in the log." }
                }
                (range.describe())
                (listing.render(context))
            }
            .side {
                (filter_form(context, &state_field))
                @if let Some((first, last)) = time_span { (time_slider(context, first, last, selection.at)) }
                @if let Some(state) = state { (state) }
            }
        }
        @if !is_index {
            .heading {
                h2 { "Retention and permissions" }
                (action_button(context, "Metadata", "metadata", &target))
            }
            .card {
                @match &metadata {
                    Ok(metadata) => {
                        (describe_metadata(metadata))
                        @if !metadata.is_empty() { (content::show(metadata, ContentView::Auto)) }
                    }
                    Err(problem) if problem.is_server_failure() => { (parts::problem(problem)) }
                    Err(_) => { p.quiet { "The metadata of this stream cannot be read with your account." } }
                }
            }
        }
        (removals)
    };
    let actions = html! {
        @if let Some(id) = name.strip_prefix(names::CORRELATION) {
            a.button href=(links::path("correlations", id)) { "Show the flow" }
        }
        (event_list::export_button(context, &(links::path("streams", name) + "/events.csv")))
        @if !is_index && !is_deleted { (action_button(context, "Append", "append", &target)) }
    };
    Ok(WebPage::new(name, actions, body))
}

fn is_soft_deleted(metadata: &[u8]) -> bool {
    raw_json_field(metadata, "$tb").is_some_and(|value| value.get().parse() == Ok(SOFT_DELETED))
}

/// Returns the filters, which are folded unless one of them is in use.
fn filter_form(context: &RequestContext, state_field: &Html) -> Html {
    let is_in_use = FILTERS
        .iter()
        .any(|name| context.params.get(name).is_some());
    html! {
        details.card open[is_in_use] {
            summary { "Filter, or show a state" }
            form #filters.filters {
                (param_field(context, "Type", "type"))
                (param_field(context, "Data or metadata contains", "text"))
                (event_list::range_fields(context))
                (param_field(context, "From revision", "from"))
                (event_list::order_field(context))
                (state_field)
                span #moment { (hidden_fields(context, &["at", "ms", "utc"])) }
                button { "Show" }
            }
        }
    }
}

async fn removal_actions(context: &RequestContext, name: &str) -> Html {
    let mut actions = REMOVALS.to_vec();
    if !name.starts_with('$') && super::erasures::may_erase(context, name).await {
        actions.push((
            "Erase",
            "erase",
            "Permanently removes the content of all events, and its copies.",
        ));
    }
    html! {
        h2 { "Remove events" }
        .card.destructive.removals {
            @for (label, action, effect) in actions {
                (action_button(context, label, action, &[("stream", name)]))
                span { (effect) }
            }
        }
    }
}

/// `/streams/<name>/events.csv`: all matching events.
pub(crate) async fn csv(context: &RequestContext) -> Result<Response> {
    let name = context.segment("name");
    let selection = selection(context, name)?;
    let response = export::events(&context.console, &context.client, selection).await?;
    Ok(super::as_download(response, name))
}

fn selection(context: &RequestContext, name: &str) -> Result<EventSelection> {
    let mut selection = EventSelection::parse(Some(name), &context.params, Direction::Backwards)?;
    if let Some(time) = requested_time(&context.params)?
        && time < SystemTime::now()
    {
        selection.at = Some(Place::Time(time));
    }
    Ok(selection)
}

/// Reads one page of events. A stream that does not exist has an empty page.
pub(super) async fn read_page(
    context: &RequestContext,
    selection: &EventSelection,
) -> Result<EventPage> {
    match selection.page(&context.client, ROWS).await {
        Err(problem) if problem.status() == StatusCode::NOT_FOUND => Ok(EventPage::default()),
        other => other,
    }
}

/// Returns the times of the first and the last visible event, if there are any.
async fn time_span(
    context: &RequestContext,
    name: &str,
) -> Result<Option<(SystemTime, SystemTime)>> {
    let first = selection::first_event(&context.client, name)
        .await?
        .map(|event| event.created);
    let last = selection::last_event(&context.client, name)
        .await?
        .map(|event| event.created);
    Ok(first.zip(last))
}

/// Returns the time from the date field (`utc`) or the slider (`ms`), as sent without JavaScript.
fn requested_time(params: &Parameters) -> Result<Option<SystemTime>> {
    if let Some(text) = params.get("utc") {
        return match when::until(&format!("{text}Z")) {
            Ok(Place::Time(time)) => Ok(Some(time)),
            // The time is before 1970.
            Ok(_) => Ok(Some(UNIX_EPOCH)),
            Err(_) => Err(HttpProblem::invalid(
                "enter a time such as 2026-01-31T12:00",
            )),
        };
    }
    let Some(millis) = params.number("ms")? else {
        return Ok(None);
    };
    Ok(UNIX_EPOCH.checked_add(Duration::from_millis(millis)))
}

fn point_in_time_notice(context: &RequestContext, at: Place) -> Html {
    let present = context.url_with(&[("at", ""), ("ms", ""), ("utc", ""), ("from", "")]);
    html! {
        p.notice.warning role="status" {
            "This is the stream as it was at "
            @match at {
                Place::Time(at) => (time(at)),
                Place::Position(at) | Place::Revision(at) => { "position " (links::position(at)) }
            }
            ". " a href=(present) { "Back to the present" }
        }
    }
}

fn time_slider(
    context: &RequestContext,
    first: SystemTime,
    last: SystemTime,
    at: Option<Place>,
) -> Html {
    // Round the range outwards to whole steps. Its end is after the last event, and means "now".
    let span = unix_millis(last).saturating_sub(unix_millis(first));
    let step = SLIDER_STEP_SIZES
        .into_iter()
        .find(|step| span / step <= SLIDER_STEPS_MAX)
        .unwrap_or(DAY_MS);
    let min = unix_millis(first) / step * step;
    let max = (unix_millis(last) + 1).next_multiple_of(step);

    let selected = match at {
        Some(Place::Time(time)) => Some(time),
        _ => None,
    };
    let slider_value = selected.map_or(max, unix_millis);
    let field_value = selected.map(|time| utc(time).replace('Z', ""));
    let filters = hidden_fields(context, &FILTERS);
    html! {
        .card {
            form.slider {
                label {
                    "Time travel"
                    input #slider type="range" name="ms" min=(min) max=(max) step=(step) value=(slider_value);
                }
                .ends {
                    (time(first))
                    button.unscripted { "Go there" }
                    (time(last))
                }
                (filters)
            }
            form.filters {
                label {
                    span { "Point in time" span.unscripted { " (UTC)" } }
                    input #exact type="datetime-local" name="utc" step="any" value=[field_value];
                }
                (filters)
                button { "Go" }
            }
        }
    }
}

fn unix_millis(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis() as u64
}

/// Describes the retention rules and the ACL in a stream's metadata.
pub(crate) fn describe_metadata(metadata: &[u8]) -> Html {
    if metadata.len() > TEXT_BYTES_MAX {
        return html! { p { "The metadata is too large to describe here." } };
    }
    let positive_number = |key: &str| {
        let value = raw_json_field(metadata, key)?;
        value.get().parse::<u64>().ok().filter(|number| *number > 0)
    };
    let max_count = positive_number("$maxCount");
    let max_age = positive_number("$maxAge");
    let truncate_before = positive_number("$tb");
    let hides_events = max_count.is_some() || max_age.is_some() || truncate_before.is_some();
    html! {
        p {
            @if let Some(events) = max_count { "The stream keeps only its latest " (counted(events, "event")) ". " }
            @if let Some(seconds) = max_age { "Events expire after " (duration(seconds as f64)) ". " }
            @if let Some(revision) = truncate_before {
                @if revision >= SOFT_DELETED { "The stream is deleted until the next append. " }
                @else { "Events before revision " (count(revision)) " are hidden. " }
            }
            @if hides_events { "The next scavenge permanently removes hidden events." }
            @else { "Events are kept forever." }
        }
        p { (describe_acl(raw_json_field(metadata, "$acl"), "The stream has no ACL of its own.")) }
        p.quiet {
            "A rule in " (links::stream(annals_client::system_streams::names::POLICIES))
            " takes precedence. " code { "annals auth check" } " names what decides a permission."
        }
    }
}

/// Describes an access control list. Returns `fallback` if there is none.
pub(super) fn describe_acl(acl: Option<&RawValue>, fallback: &str) -> Html {
    let Some(acl) = acl else {
        return html! { (fallback) };
    };
    let permissions = [
        ("$r", "Read"),
        ("$w", "Append"),
        ("$d", "Delete"),
        ("$mr", "Read metadata"),
        ("$mw", "Write metadata"),
    ];
    html! {
        @for (key, label) in permissions {
            @if let Some(roles) = raw_json_field(acl.get().as_bytes(), key) {
                (label) ": " code { (clip(roles.get(), 400)) } ". "
            }
        }
        "Other permissions follow the defaults. Administrators have all permissions."
    }
}
