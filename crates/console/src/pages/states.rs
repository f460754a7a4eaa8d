//! `/projections/<name>/states`: the states of a projection as a table, with filters, sorting and export.
//!
//! The parameters `where`, `order` and `prefix` are those of the HTTP API. The page is not updated
//! while it is open, because a filter without an index examines every state.

mod filters;
mod undeclared;

use std::time::Duration;

use annals_client::select::{Column, ColumnType, Operator, Order, Row, StateQuery, Summary, Value};
use annals_proto::annals::v1::DescribeReply;
use axum::response::Response;
use chrono::DateTime;
use http::StatusCode;
use maud::{Html, html};

use super::projections::partition_name;
use crate::context::RequestContext;
use crate::parameters::{Parameters, url};
use crate::problem::Result;
use crate::view::format::{NO_VALUE, clip, counted, time};
use crate::view::layout::WebPage;
use crate::view::links;
use crate::view::parts::{self, ROWS, data_table, pager};
use crate::{export, states};

/// How long the page counts states, unless the parameter `count` asks for the complete count.
const COUNT_TIME: Duration = Duration::from_secs(2);
/// The number of characters that are shown of a value.
const VALUE_CHARS_MAX: usize = 80;

/// One page of states.
#[derive(Default)]
struct StatesPage {
    /// The table. Empty if there are no rows.
    table: Html,
    rows: u64,
    /// The `after` of the next page.
    next: Option<String>,
    as_of: u64,
    /// True if the node had to sort the states, because no index has the requested order.
    is_sorted_by_node: bool,
    /// Advice that belongs above the table.
    notes: Html,
}

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let name = context.segment("name");
    if context.params.get("column").is_some() {
        let url = filters::with_added_filter(name, &context.params);
        return Ok(WebPage::redirect_to(url));
    }
    let projections = context.client.projections();
    let info = projections.info(name).await?;
    let details = projections.describe(name).await?;

    // Keep the form if a filter or the page token is rejected, so that the reader can correct it.
    let mut status = StatusCode::OK;
    let (results, export_url) = match results(context, name, &details).await {
        Ok((markup, export_url)) => (markup, Some(export_url)),
        Err(problem)
            if matches!(
                problem.status(),
                StatusCode::BAD_REQUEST | StatusCode::CONFLICT
            ) =>
        {
            status = problem.status();
            let first_page = pager(context, "after", None::<String>);
            (html! { (parts::problem(&problem)) (first_page) }, None)
        }
        Err(problem) => return Err(problem),
    };

    let body = html! {
        (filters::form(name, &context.params, &details.columns))
        @if !info.is_running() || info.halt.is_some() {
            p.notice.warning { "The projection is not running (" (info.status) "), so its states are not updated." }
        }
        @if details.failed_partitions > 0 {
            p.notice.warning {
                "The states of " (counted(details.failed_partitions, "failed partition")) " are out of date."
            }
        }
        @if details.first_missing > 0 { (parts::incomplete_states(details.first_missing)) }
        (results)
    };
    let actions = html! {
        a.button href=(links::path("projections", name)) { "Projection" }
        a.button href=(super::query::preview_url("projections", name)) { "Query with SQL" }
        @if let Some(href) = export_url { a.button href=(href) { "Export CSV" } }
    };
    Ok(WebPage::new(&format!("States of {name}"), actions, body).with_status(status))
}

/// Returns the requested page with its count, and the URL of the export.
async fn results(
    context: &RequestContext,
    name: &str,
    details: &DescribeReply,
) -> Result<(Html, String)> {
    let params = &context.params;
    let query = states::query(params)?;
    let page = read_page(context, name, details, params).await?;

    let is_only_page = page.next.is_none() && params.get("after").is_none();
    let count = if is_only_page {
        Count::Exactly(page.rows)
    } else {
        count(context, name, &query).await?
    };
    let markup = html! {
        (page.notes)
        p.quiet #count {
            @match count {
                Count::Exactly(total) => { b { (counted(total, "state")) } }
                Count::AtLeast(total) => {
                    b { "At least " (counted(total, "state")) }
                    " (" a href=(context.url_with(&[("count", "true")])) { "count all" } ")"
                }
            }
            ", as of position " (links::position(page.as_of))
        }
        @if page.rows > 0 { (page.table) }
        @else if params.get("after").is_some() { p.empty { "There are no further states." } }
        @else if query.conditions.is_empty() { (no_states()) }
        @else { p.empty { "No state matches these filters." } }
        (pager(context, "after", page.next))
    };

    // The node sorts only a limited number of states, and an export has all of them.
    let mut dropped = vec![("after", ""), ("count", "")];
    if page.is_sorted_by_node {
        dropped.push(("order", ""));
    }
    let export_url = params.url_with(&format!("{}.csv", links::states(name)), &dropped);
    Ok((markup, export_url))
}

/// Returns the filter form and the first states, for the page of the projection. Both lead to [`page`].
pub(super) async fn preview(
    context: &RequestContext,
    name: &str,
    details: &DescribeReply,
) -> Result<Html> {
    let no_params = Parameters::default();
    let page = read_page(context, name, details, &no_params).await?;
    let path = links::states(name);
    Ok(html! {
        .heading {
            h2 { "States" }
            a.button href=(path) { "Browse and export" }
        }
        (filters::form(name, &no_params, &details.columns))
        (page.notes)
        #states data-live {
            @if page.rows > 0 { (page.table) } @else { (no_states()) }
            .buttons.pager {
                @if let Some(next) = &page.next { a.button href=(url(&path, &[("after", next)])) { "Next page" } }
            }
        }
    })
}

/// `/projections/<name>/states.csv`: all matching states, with their columns and their JSON.
pub(crate) async fn csv(context: &RequestContext) -> Result<Response> {
    let name = context.segment("name");
    let query = states::query(&context.params)?;
    let response = export::states(&context.console, &context.client, name, query).await?;
    Ok(super::as_download(response, name))
}

fn no_states() -> Html {
    html! { p.empty { "No states yet. They appear here as events are processed." } }
}

async fn read_page(
    context: &RequestContext,
    name: &str,
    details: &DescribeReply,
    params: &Parameters,
) -> Result<StatesPage> {
    let names_columns = params.get("where").is_some() || params.get("order").is_some();
    if details.columns.is_empty() && !names_columns {
        return undeclared::read_page(context, name, params).await;
    }

    let mut query = states::query(params)?;
    query.limit = Some(ROWS as u64);
    query.with_state = false;
    if let Some(token) = params.get("after") {
        query.after = Some(states::parse("after", token)?);
    }
    let mut selecting = context.client.projections().select(name, &query).await?;
    let summary = selecting.summary().clone();

    // A value can be as large as a state, so render the rows as they arrive instead of collecting them.
    let mut page = StatesPage::default();
    let mut body = Vec::new();
    let mut starts_with_null = false;
    while let Some(rows) = selecting.next().await? {
        for row in &rows {
            if page.rows == 0 {
                starts_with_null = sort_value(&query, &summary, row) == Some(&Value::Null);
            }
            body.push(state_row(name, &summary, row));
            page.rows += 1;
        }
    }

    let head = header(name, params, &summary.columns, query.order.first());
    page.table = data_table("States", &head, &body);
    page.next = selecting.next_page().map(ToString::to_string);
    page.as_of = summary.as_of;
    page.is_sorted_by_node = summary.sorts;
    page.notes = html! {
        @if summary.sorts { (no_index_note(&query, selecting.examined())) }
        @if starts_with_null {
            @if let Some(order) = query.order.first().filter(|order| order.descending) {
                @let condition = format!("{} is not null", order.column);
                p.notice {
                    "States without a value for " code { (order.column) } " come first. "
                    a href=(filters::url_with_condition(name, params, &condition)) { "Hide them" }
                }
            }
        }
    };
    Ok(page)
}

/// Returns the value of a row in the first column of the order.
fn sort_value<'a>(query: &StateQuery, summary: &Summary, row: &'a Row) -> Option<&'a Value> {
    let order = query.order.first()?;
    let mut columns = summary.columns.iter();
    let index = columns.position(|column| column.name == order.column)?;
    row.values.get(index)
}

fn no_index_note(query: &StateQuery, examined: u64) -> Html {
    html! {
        p.notice #unindexed {
            "No index supports this order, so the node examined " (counted(examined, "state"))
            " for this page, and the CSV export is not sorted."
            @if let Some(index) = supporting_index(query) {
                " To change that, add " code { (index) } " to the " code { "indexes" }
                " of the projection and rebuild it."
            }
        }
    }
}

/// Returns the declaration of an index that has the order of a query, if the order has one column.
fn supporting_index(query: &StateQuery) -> Option<String> {
    const INDEX_COLUMNS_MAX: usize = 4;
    let [order] = &query.order[..] else {
        return None;
    };
    if order.column == "partition" {
        return None;
    }

    // Columns with a fixed value come first, so that the index also serves the filters.
    let mut columns = Vec::new();
    for condition in &query.conditions {
        let column = condition.column.as_str();
        let is_fixed = matches!(condition.operator, Operator::Equal | Operator::IsNull);
        if is_fixed && column != "partition" && column != order.column && !columns.contains(&column)
        {
            columns.push(column);
        }
    }
    columns.truncate(INDEX_COLUMNS_MAX - 1);
    columns.push(&order.column);
    Some(format!("[\"{}\"]", columns.join("\", \"")))
}

/// Returns the titles of the columns. Each is a link that sorts by the column, or reverses that order.
fn header(name: &str, params: &Parameters, columns: &[Column], order: Option<&Order>) -> Html {
    let title = |column: &str, is_number: bool| {
        let (current, next) = match order {
            Some(order) if order.column != column => (None, column.to_owned()),
            Some(order) if order.descending => (Some("descending"), column.to_owned()),
            Some(_) => (Some("ascending"), format!("-{column}")),
            None => (None, column.to_owned()),
        };
        let href = params.url_with(&links::states(name), &[("order", &next), ("after", "")]);
        html! { th.number[is_number] aria-sort=[current] { a href=(href) { (column) } } }
    };
    html! {
        (title("partition", false))
        @for column in columns {
            (title(&column.name, matches!(column.r#type(), ColumnType::Bigint | ColumnType::Double)))
        }
    }
}

fn state_row(name: &str, summary: &Summary, row: &Row) -> Html {
    html! {
        tr {
            (partition_cell(name, &row.partition, row.as_of < summary.as_of))
            @for (column, value) in summary.columns.iter().zip(&row.values) {
                @let is_number = matches!(column.r#type(), ColumnType::Bigint | ColumnType::Double);
                td.name.number[is_number] { (show_value(value)) }
            }
        }
    }
}

fn partition_cell(name: &str, partition: &str, has_failed: bool) -> Html {
    let path = links::path("projections", name) + "/state";
    html! {
        td.name {
            a href=(url(&path, &[("partition", partition)])) { (partition_name(partition)) }
            @if has_failed { " " span.badge.warning { "out of date" } }
        }
    }
}

fn show_value(value: &Value) -> Html {
    if let Value::Timestamp(micros) = value
        && let Some(timestamp) = DateTime::from_timestamp_micros(*micros)
    {
        return time(timestamp.into());
    }
    match value.to_text() {
        Some(text) => html! { (clip(&text, VALUE_CHARS_MAX)) },
        None => html! { span.quiet { (NO_VALUE) } },
    }
}

enum Count {
    Exactly(u64),
    /// Counting was stopped after [`COUNT_TIME`].
    AtLeast(u64),
}

async fn count(context: &RequestContext, name: &str, query: &StateQuery) -> Result<Count> {
    let query = StateQuery {
        conditions: query.conditions.clone(),
        count_only: true,
        ..StateQuery::default()
    };
    let deadline = tokio::time::Instant::now() + COUNT_TIME;
    let mut selecting = context.client.projections().select(name, &query).await?;
    loop {
        let reply = if context.params.flag("count") {
            selecting.next().await
        } else {
            match tokio::time::timeout_at(deadline, selecting.next()).await {
                Ok(reply) => reply,
                Err(_elapsed) => return Ok(Count::AtLeast(selecting.count())),
            }
        };
        if reply?.is_none() {
            return Ok(Count::Exactly(selecting.count()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::params;

    #[test]
    fn the_suggested_index_starts_with_the_columns_that_have_a_fixed_value() {
        let index = |query: &str| supporting_index(&states::query(&params(query)).expect("valid"));
        assert_eq!(index("order=-delay").as_deref(), Some(r#"["delay"]"#));
        assert_eq!(
            index("where=gate>A&where=status=Delayed&prefix=f&order=delay").as_deref(),
            Some(r#"["status", "delay"]"#)
        );
        assert_eq!(index("order=gate,-delay"), None);
    }
}
