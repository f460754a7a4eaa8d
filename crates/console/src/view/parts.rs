//! Reusable components: tables, pagers, form fields and notices.

use std::ops::Range;

use annals_proto::OMISSION_CAUSES;
use maud::{Html, ToHtml, html};

use super::format::{clip, count, excerpt, time};
use super::links;
use crate::context::RequestContext;
use crate::problem::HttpProblem;
use crate::selection::SelectedEvent;

/// The number of table rows on one page.
pub(crate) const ROWS: usize = 50;

/// Returns a table that scrolls horizontally on a narrow screen. A `#` before a column title marks a
/// numeric column, which is aligned to the right.
pub(crate) fn table(label: &str, columns: &[&str], rows: &dyn ToHtml) -> Html {
    html! {
        .scroll role="region" aria-label=(label) tabindex="0" {
            table {
                thead {
                    tr {
                        @for title in columns {
                            th.number[title.starts_with('#')] { (title.trim_start_matches('#')) }
                        }
                    }
                }
                tbody { (rows) }
            }
        }
    }
}

/// True if nothing was rendered. It copies the markup, because `Html` does not lend its text.
pub(crate) fn is_blank(markup: &Html) -> bool {
    markup.clone().into_string().is_empty()
}

/// Returns a table whose columns depend on the data. It keeps their titles on a narrow screen.
pub(crate) fn data_table(label: &str, titles: &Html, rows: &[Html]) -> Html {
    html! {
        .scroll role="region" aria-label=(label) tabindex="0" {
            table.data {
                thead { tr { (titles) } }
                tbody { @for row in rows { (row) } }
            }
        }
    }
}

/// Returns a table of events. `stream` is the stream or index that was read, or `None` for the log.
pub(crate) fn events(stream: Option<&str>, events: &[SelectedEvent]) -> Html {
    let show_stream = match stream {
        Some(stream) => events
            .iter()
            .any(|selected| selected.event.stream != stream),
        None => true,
    };
    let mut columns = vec!["#Revision", "Type"];
    if show_stream {
        columns.push("Stream");
    }
    columns.extend(["Created", "#Position", "Data"]);

    let rows = html! {
        @for selected in events {
            // In an index, show the revision of the index entry.
            @let revision = if stream.is_some() { selected.number } else { selected.event.revision };
            (event_row(revision, selected, show_stream))
        }
    };
    table("Events", &columns, &rows)
}

pub(crate) fn event_row(revision: u64, selected: &SelectedEvent, show_stream: bool) -> Html {
    let event = &selected.event;

    // A placeholder has no page.
    let link = |text: &str| {
        if event.is_erased() {
            html! { (text) }
        } else {
            links::event(event.position, text)
        }
    };
    let linker = selected
        .link
        .as_ref()
        .and_then(|link| link.created_by.as_ref());
    html! {
        tr {
            td.number { (link(&count(revision))) }
            td.name {
                b { (link(&event.event_type)) }
                @if let Some(linker) = linker { " " small { "linked by " (linker) } }
            }
            @if show_stream { td.name { (links::stream(&event.stream)) } }
            td { (time(event.created)) }
            td.number { (link(&count(event.position))) }
            td.excerpt { (excerpt(&event.data, 160)) }
        }
    }
}

/// Returns the links to the first and the next page. `param` is the parameter for the start of a page.
pub(crate) fn pager(context: &RequestContext, param: &str, next: Option<impl ToString>) -> Html {
    html! {
        .buttons.pager {
            @if context.params.get(param).is_some() {
                a.button href=(context.url_with(&[(param, "")])) { "First page" }
            }
            @if let Some(next) = next {
                a.button rel="next" href=(context.url_with(&[(param, &next.to_string())])) { "Next page" }
            }
        }
    }
}

/// Returns the items of a list that are on the requested page, and the pager.
pub(crate) fn paged<'a, T>(context: &RequestContext, items: &'a [T]) -> (&'a [T], Html) {
    paged_by(context, "skip", items)
}

/// Like [`paged`], for a further list on the same page. `param` is the parameter for its start.
pub(crate) fn paged_by<'a, T>(
    context: &RequestContext,
    param: &str,
    items: &'a [T],
) -> (&'a [T], Html) {
    let range = page_range(context.params.text(param), items.len());
    let next = if range.end < items.len() {
        Some(range.end)
    } else {
        None
    };
    (&items[range], pager(context, param, next))
}

fn page_range(skip: &str, length: usize) -> Range<usize> {
    let start = skip.parse::<usize>().unwrap_or(0).min(length);
    start..length.min(start + ROWS)
}

pub(crate) fn field(label: &str, name: &str, value: &str) -> Html {
    html! {
        label { (label) input name=(name) value=(value) autocomplete="off" spellcheck="false"; }
    }
}

/// Returns a text field that is filled with the request's parameter of the same name.
pub(crate) fn param_field(context: &RequestContext, label: &str, name: &str) -> Html {
    field(label, name, context.params.text(name))
}

/// Returns a field for a point in time, in any form that `annals_client::when` accepts.
pub(crate) fn time_field(context: &RequestContext, label: &str, name: &str) -> Html {
    html! {
        label {
            (label)
            input name=(name) value=(context.params.text(name)) autocomplete="off" spellcheck="false"
                placeholder="e.g. 2026-01-31, 2h"
                title="A day or month in UTC (2026-01-31, 2026-01), a time with its zone \
                       (2026-01-31 13:00+01:00), an age (15m, 2h, 3d) or a log position";
        }
    }
}

/// Preserves parameters of this request when a form is submitted.
pub(crate) fn hidden_fields(context: &RequestContext, names: &[&str]) -> Html {
    html! {
        @for name in names {
            @if let Some(value) = context.params.get(name) { input type="hidden" name=(name) value=(value); }
        }
    }
}

/// Returns a text area, which the script replaces by an editor for `language`: `js`, `json` or `sql`.
pub(crate) fn text_area(label: &str, name: &str, language: &str, value: &str, rows: usize) -> Html {
    html! {
        label {
            (label)
            // Browsers drop the first line break, which must not be one of the value.
            textarea name=(name) data-language=(language) rows=(rows) spellcheck="false" { "\n" (value) }
        }
    }
}

/// Returns a drop-down list. Each option is a value and its label.
pub(crate) fn select(label: &str, name: &str, selected: &str, options: &[(&str, &str)]) -> Html {
    html! {
        label {
            (label)
            select name=(name) {
                @for (value, text) in options {
                    option value=(value) selected[*value == selected] { (text) }
                }
            }
        }
    }
}

pub(crate) fn checkbox(context: &RequestContext, label: &str, name: &str) -> Html {
    html! {
        label.check {
            input type="checkbox" name=(name) value="true" checked[context.params.flag(name)];
            (label)
        }
    }
}

/// Returns one entry of a `dl.facts` list.
pub(crate) fn fact(name: &str, value: impl ToHtml) -> Html {
    html! { div { dt { (name) } dd { (value) } } }
}

/// Returns preformatted text with a button that copies it.
pub(crate) fn copyable(text: &str) -> Html {
    html! {
        .copyable {
            pre { (text) }
            button.scripted type="button" data-copy { "Copy" }
        }
    }
}

/// Returns the placeholder for an empty list, with a command that creates the first item.
pub(crate) fn empty(text: &str, command: &str) -> Html {
    html! { .empty { p { (text) } (copyable(command)) } }
}

/// Displays an error, with a link to the explanation of its code.
pub(crate) fn problem(problem: &HttpProblem) -> Html {
    html! {
        p.notice.bad role="alert" {
            (clip(&problem.detail, 2_000))
            @if let Some(code) = problem.code {
                " (" a href=(links::path("explain", code.as_str())) { (code) } ")"
            }
        }
    }
}

/// Warns that a result lacks events that were removed. `first_missing` is the position of the first one.
pub(crate) fn incomplete(first_missing: u64) -> Html {
    html! {
        p.notice.warning {
            "The history is incomplete: events were truncated, deleted, expired or scavenged, "
            "the first at position " (first_missing) "."
        }
    }
}

/// Warns that the states of a projection lack events. `first_missing` is the position of the first one.
pub(crate) fn incomplete_states(first_missing: u64) -> Html {
    html! {
        p.notice.warning {
            "The history is incomplete: events " (OMISSION_CAUSES) ", "
            "the first at position " (first_missing) "."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::event;

    #[test]
    fn a_page_of_a_list_stays_within_the_list() {
        assert_eq!(page_range("", 120), 0..50);
        assert_eq!(page_range("100", 120), 100..120);
        assert_eq!(page_range("18446744073709551615", 120), 120..120);
        assert_eq!(page_range("-1", 10), 0..10);
    }

    #[test]
    fn incomplete_states_have_more_causes_than_removed_events() {
        let notice = incomplete_states(7).into_string();
        assert!(notice.contains("invalid data, or were rejected, the first at position 7."));
    }

    #[test]
    fn a_placeholder_is_not_a_link() {
        let row = |event_type: &str| {
            let selected = SelectedEvent::new(1, event("order-1", event_type, "{}"));
            event_row(1, &selected, false).into_string()
        };
        assert!(row("Placed").contains("/events/"));
        assert!(!row("$erased").contains("/events/"));
    }

    #[test]
    fn markup_in_an_event_is_escaped() {
        let hostile = "\"><img src=x>";
        let selected = SelectedEvent::new(1, event(hostile, hostile, hostile));
        let html = events(None, &[selected]).into_string();
        assert_eq!(html.matches("&lt;img").count(), 3, "{html}");
        assert!(!html.contains("<img"), "{html}");
    }
}
