//! The result of a statement: a table and its charts, or an error.
//!
//! The page contains the table and both charts, and the style sheet shows the selected one. Switching
//! between them therefore does not run the statement again.

use maud::{Html, html};

use super::CSV_DESPITE_WARNINGS;
use crate::context::RequestContext;
use crate::parameters::url;
use crate::problem::HttpProblem;
use crate::sql::SqlAnswer;
use crate::view::chart::{Chart, SERIES_MAX, Series};
use crate::view::format::{clip, count, counted};
use crate::view::links;
use crate::view::parts::{self, data_table};

/// The table ends after this many rows, or with the row that takes its markup above this size.
const SHOWN_ROWS_MAX: usize = 1_000;
const SHOWN_BYTES_MAX: usize = 400_000;
const VALUE_CHARS_MAX: usize = 300;
/// Proxies commonly reject a longer URL.
const LINK_BYTES_MAX: usize = 8_000;
/// The number of characters of the statement that an error shows on each side of its position.
const CONTEXT_CHARS: usize = 40;

/// The name and the label of each way to show a result.
const VIEWS: [(&str, &str); 3] = [
    ("table", "Table"),
    ("bar", "Bar chart"),
    ("line", "Line chart"),
];

/// Returns the selected view: that of the previous result, or else that of the link.
pub(super) fn view(context: &RequestContext) -> &'static str {
    let params = &context.params;
    let requested = params.get("view").or(params.get("linked-view"));
    let known = VIEWS.iter().find(|(name, _)| Some(*name) == requested);
    known.map_or("table", |(name, _)| name)
}

pub(super) fn show(context: &RequestContext, answer: &SqlAnswer) -> Html {
    let (table, shown_rows) = table(answer);
    let chart = chart(answer, shown_rows);
    let selected = view(context);
    let params = &context.params;
    let link = url(
        "/sql",
        &[
            ("q", params.text("q")),
            ("at", params.text("at")),
            ("view", selected),
        ],
    );
    html! {
        .heading {
            h2 {
                "Result"
                small role="status" {
                    @if answer.truncated { "more than " }
                    (counted(answer.rows.len(), "row"))
                    @if let Some(at) = params.get("at") {
                        ", as of "
                        @if at.trim().parse::<u64>().is_ok() { "log position " }
                        (clip(at, 40))
                    }
                }
            }
            .buttons {
                @for (name, label) in VIEWS {
                    label.check {
                        input type="radio" form="query" name="view" value=(name) checked[name == selected];
                        (label)
                    }
                }
                @if link.len() <= LINK_BYTES_MAX { a #share.button href=(link) { "Link to this query" } }
                @else { span.quiet { "The statement is too long for a link." } }
            }
        }
        @for warning in answer.warnings.iter().take(10) { p.notice.warning { (clip(warning, 1_000)) } }
        @if !answer.warnings.is_empty() && !answer.truncated {
            p { button form="query" name="format" value=(CSV_DESPITE_WARNINGS) { "Export despite the warnings" } }
        }
        @if answer.truncated {
            p.notice.warning {
                "The result was cut after " (counted(answer.rows.len(), "row")) ", and this page shows "
                (count(shown_rows)) " of them. Aggregate the rows, or get all of them with "
                code { "annals sql" } " or a PostgreSQL client."
            }
        } @else if shown_rows < answer.rows.len() {
            p.notice.warning {
                "This page shows only the first " (counted(shown_rows, "row")) ". The CSV export has all of them."
            }
        }
        .view-table { (table) }
        @if let Some(chart) = chart {
            .card.view-bar { (chart.bars()) }
            .card.view-line { (chart.lines()) }
        } @else {
            p.empty.view-bar.view-line {
                "A chart needs labels in the first column, and numbers in 1 to " (SERIES_MAX) " other columns."
            }
        }
    }
}

/// Returns the table, and the number of rows that fit into it.
fn table(answer: &SqlAnswer) -> (Html, usize) {
    let head = html! {
        @for column in &answer.columns {
            th.name.number[column.is_number()] title=(column.type_name()) { (clip(&column.name, 80)) }
        }
    };
    let mut body = Vec::new();
    let mut shown_bytes = 0;
    let mut shown_rows = 0;
    for row in answer.rows.iter().take(SHOWN_ROWS_MAX) {
        let markup = html! {
            tr {
                @for (column, value) in answer.columns.iter().zip(row) {
                    td.number[column.is_number()].prose[is_long(value.as_deref())] {
                        @if let Some(text) = value { (clip(text, VALUE_CHARS_MAX)) }
                        @else { i.quiet { "NULL" } }
                    }
                }
            }
        };
        let text = markup.into_string();
        shown_bytes += text.len();
        body.push(Html::from_already_escaped(text));
        shown_rows += 1;
        if shown_bytes > SHOWN_BYTES_MAX {
            break;
        }
    }
    (data_table("Result", &head, &body), shown_rows)
}

/// Returns true for a value that is wrapped instead of widening its column.
fn is_long(value: Option<&str>) -> bool {
    value.is_some_and(|text| text.len() > 48)
}

/// Returns the chart of the first rows. The first column has the labels, and each other numeric column
/// is a series.
fn chart(answer: &SqlAnswer, rows: usize) -> Option<Chart<'_>> {
    let rows = &answer.rows[..rows];
    let mut series = Vec::new();
    for (index, column) in answer.columns.iter().enumerate().skip(1) {
        if !column.is_number() {
            continue;
        }
        if series.len() == SERIES_MAX {
            return None;
        }
        series.push(Series {
            name: &column.name,
            values: rows.iter().map(|row| row[index].as_deref()).collect(),
        });
    }
    if series.is_empty() || rows.is_empty() {
        return None;
    }
    let labels = rows.iter().map(|row| row[0].as_deref().unwrap_or("NULL"));
    Some(Chart::new(labels.collect(), series))
}

pub(super) fn failure(problem: &HttpProblem, statement: &str) -> Html {
    let Some(details) = &problem.sql else {
        return parts::problem(problem);
    };
    let place = details
        .position
        .and_then(|position| point_at(statement, position as usize));
    html! {
        p.notice.bad role="alert" {
            b { "SQLSTATE " (details.sqlstate) ": " } (clip(&problem.detail, 2_000))
            @if let Some(code) = problem.code {
                " (" a href=(links::path("explain", code.as_str())) { (code) } ")"
            }
            @if let Some(hint) = &details.hint { br; "Hint: " (clip(hint, 1_000)) }
        }
        @if let Some(place) = place { pre.hex tabindex="0" { (place) } }
    }
}

/// Returns the line of a statement that has a position, with a mark below it. Positions count
/// characters from 1.
fn point_at(statement: &str, position: usize) -> Option<String> {
    let mut column = position.checked_sub(1)?;
    for (index, line) in statement.split('\n').enumerate() {
        let length = line.chars().count();
        if column > length {
            column -= length + 1;
            continue;
        }
        let skipped = column.saturating_sub(CONTEXT_CHARS);
        let excerpt: String = line.chars().skip(skipped).take(2 * CONTEXT_CHARS).collect();
        let label = format!("line {}: ", index + 1);
        let indent = " ".repeat(label.len() + column - skipped);
        return Some(format!("{label}{}\n{indent}^", excerpt.replace('\t', " ")));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_points_at_a_character() {
        let statement = "SELECT 'ü'\nFROM nope";
        assert_eq!(
            point_at(statement, 17).as_deref(),
            Some("line 2: FROM nope\n             ^")
        );
        assert_eq!(point_at(statement, 0), None);
        assert_eq!(point_at(statement, 99), None);
    }
}
