//! The preview of a projection script. It runs the script as a query, which stores and emits nothing.

use std::collections::BTreeMap;

use annals_client::{ErrorCode, Place, QueryScript};
use bytes::Bytes;
use maud::{Html, html};

use crate::context::RequestContext;
use crate::pages::projections::partition_name;
use crate::problem::Result;
use crate::view::format::{NO_VALUE, count, counted, excerpt};
use crate::view::parts::{self, table};

const ROWS_MAX: usize = 20;

/// The result of each partition, by its name.
type States = BTreeMap<String, Bytes>;

#[derive(Default)]
struct QueryResult {
    states: States,
    /// The position of the first event that was missing because it has been removed, or 0.
    first_missing: u64,
}

/// One partition in the comparison of two scripts.
struct Row<'a> {
    partition: &'a str,
    new: Option<&'a Bytes>,
    old: Option<&'a Bytes>,
    differs: bool,
}

/// Shows the states that `script` produces. With `projection`, compares them with those that the
/// current script of that projection produces from the same events.
///
/// Fails only if the script is invalid or access is denied. Other failures are displayed and do not
/// prevent saving, because they may affect only one partition.
pub(super) async fn dry_run(
    context: &RequestContext,
    script: &str,
    projection: Option<&str>,
) -> Result<Html> {
    let last = context.params.number("last")?.unwrap_or(0);
    let new = match run_query(context, QueryScript::Text(script), last).await {
        Ok(result) => result,
        Err(problem) => {
            if matches!(
                problem.code,
                Some(ErrorCode::AccessDenied | ErrorCode::InvalidScript)
            ) {
                return Err(problem);
            }
            return Ok(html! { h3 { "The dry run failed" } (parts::problem(&problem)) });
        }
    };

    let mut old_states = None;
    let mut old_problem = None;
    if let Some(name) = projection {
        match run_query(context, QueryScript::Of(name), last).await {
            Ok(result) => old_states = Some(result.states),
            Err(problem) => old_problem = Some(problem),
        }
    }

    let rows = compare(&new.states, old_states.as_ref());
    let differing = rows.iter().filter(|row| row.differs).count();
    Ok(html! {
        p {
            "A dry run over "
            @if last == 0 { "all events" } @else { "at most the last " (counted(last, "event")) }
            " of the source produced " b { (counted(new.states.len(), "state")) } ". "
            @if old_states.is_some() { "States that differ: " (count(differing)) "." }
            @if let Some(problem) = &old_problem { "The current script fails: " (problem.detail) }
        }
        @if new.first_missing > 0 { (parts::incomplete_states(new.first_missing)) }
        @if !rows.is_empty() { (comparison_table(&rows, old_states.is_some())) }
    })
}

/// Runs a script over the `last` events of its source, or over all of them if `last` is 0.
async fn run_query(
    context: &RequestContext,
    script: QueryScript<'_>,
    last: u32,
) -> Result<QueryResult> {
    // A fixed position gives both scripts the same events.
    let as_of = Some(Place::Position(context.status.tail));
    let mut responses = context
        .client
        .projections()
        .query_last(script, None, as_of, last)
        .await?;
    let mut result = QueryResult::default();
    while let Some(response) = responses.next().await? {
        result.first_missing = response.first_missing;
        for partition in response.partitions {
            let value = partition.result.unwrap_or(partition.state);
            result.states.insert(partition.partition, value);
        }
    }
    Ok(result)
}

/// Returns a row for each partition that either script produced, with the differing ones first.
///
/// States are compared as bytes and displayed side by side, so the cost is linear in their size.
fn compare<'a>(new: &'a States, old: Option<&'a States>) -> Vec<Row<'a>> {
    let mut rows = Vec::new();
    for (partition, new_state) in new {
        let old_state = old.and_then(|old| old.get(partition));
        let differs = old.is_some() && old_state != Some(new_state);
        rows.push(Row {
            partition,
            new: Some(new_state),
            old: old_state,
            differs,
        });
    }
    for (partition, old_state) in old.into_iter().flatten() {
        if !new.contains_key(partition) {
            rows.push(Row {
                partition,
                new: None,
                old: Some(old_state),
                differs: true,
            });
        }
    }
    rows.sort_by_key(|row| !row.differs);
    rows
}

fn comparison_table(rows: &[Row<'_>], show_old: bool) -> Html {
    let mut columns = vec!["Partition", "With this script"];
    if show_old {
        columns.push("With the current script");
    }
    let body = html! {
        @for row in rows.iter().take(ROWS_MAX) {
            tr {
                td.name {
                    (partition_name(row.partition))
                    @if row.differs { " " span.badge.warning { "differs" } }
                }
                (state_cell(row.new))
                @if show_old { (state_cell(row.old)) }
            }
        }
    };
    table("Dry run", &columns, &body)
}

fn state_cell(state: Option<&Bytes>) -> Html {
    html! {
        td.prose {
            code { @if let Some(state) = state { (excerpt(state, 600)) } @else { (NO_VALUE) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn states(pairs: &[(&str, &'static str)]) -> States {
        pairs
            .iter()
            .map(|(partition, state)| ((*partition).to_owned(), Bytes::from(*state)))
            .collect()
    }

    #[test]
    fn changed_added_and_removed_partitions_come_first() {
        let new = states(&[("a-same", "1"), ("b-changed", "2"), ("c-added", "3")]);
        let old = states(&[("a-same", "1"), ("b-changed", "0"), ("a-removed", "4")]);
        let rows = compare(&new, Some(&old));
        let rows: Vec<_> = rows
            .iter()
            .map(|row| (row.partition, row.differs))
            .collect();
        assert_eq!(
            rows,
            [
                ("b-changed", true),
                ("c-added", true),
                ("a-removed", true),
                ("a-same", false)
            ]
        );
    }

    #[test]
    fn nothing_differs_without_a_current_script() {
        let new = states(&[("a", "1")]);
        assert!(compare(&new, None).iter().all(|row| !row.differs));
    }
}
