//! `annals projection state NAME --rows`: filters, sorts and counts states by their columns.

use std::io;

use annals_client::Client;
use annals_client::csv::{state, state_header};
use annals_client::select::{
    Condition, Order, PageToken, Row, Selecting, StateHealth, StateQuery, Summary,
};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::states::{Target, warn_if_out_of_date};
use crate::commands::{no_match, warn_incomplete_states};
use crate::csv;
use crate::failure::Failure;
use crate::output::{self, Output};

/// The flags that print states as rows. Each of them implies `--rows`.
#[derive(clap::Args)]
#[group(multiple = true, conflicts_with_all = ["partition", "result", "prefix"])]
pub(crate) struct RowFlags {
    /// Print each state as a row of the columns that the projection declares. The next six flags
    /// imply this.
    #[arg(long)]
    rows: bool,
    /// Print only states that meet this condition. May be repeated; all must hold.
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<Condition>,
    /// Sort by these columns, separated by commas. A leading - means descending.
    #[arg(
        long,
        value_name = "COLUMNS",
        value_delimiter = ',',
        allow_hyphen_values = true
    )]
    order: Vec<Order>,
    /// Print the partition and these columns, separated by commas. `state` is the state as JSON.
    /// Default: all columns, and the state unless a table has other columns.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    columns: Option<Vec<String>>,
    /// Print the next page. A command that reaches its --limit reports the token.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    after: Option<PageToken>,
    /// Print only the number of matching states.
    #[arg(long, conflicts_with_all = ["order", "columns", "limit", "after"])]
    count: bool,
    /// Report on standard error which index was read, and how many states were examined.
    #[arg(short, long)]
    verbose: bool,
}

/// A line of `projection state --rows`.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum FoundLine {
    /// A state.
    State(FoundState),
    /// The only line with --count.
    Count(StateCount),
}

/// A state with the values of its columns.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FoundState {
    /// Name of the partition; empty for the whole projection.
    partition: String,
    /// Position up to which the state reflects all events.
    as_of: u64,
    /// The value of each requested column.
    columns: Map<String, Value>,
    /// The state, unless --columns leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<Box<RawValue>>,
}

/// The number of matching states.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StateCount {
    /// Number of states.
    count: u64,
    /// Position up to which the states reflect all events, except in failed partitions.
    as_of: u64,
}

pub(super) async fn run(
    client: &Client,
    target: &Target,
    flags: RowFlags,
    output: Output,
) -> Result<(), Failure> {
    let client = match target.at_least {
        Some(position) => client.at_least(position),
        None => client.clone(),
    };
    let projections = client.projections();
    let mut query = StateQuery {
        conditions: flags.conditions,
        order: flags.order,
        limit: target.limit,
        after: flags.after,
        count_only: flags.count,
        ..StateQuery::default()
    };
    match &flags.columns {
        Some(columns) => query.set_columns(columns.iter().map(String::as_str)),
        None if flags.count => query.set_columns([]),
        // In a table, the JSON would hide the columns.
        None if output == Output::Table => {
            query.with_state = projections.describe(&target.name).await?.columns.is_empty();
        }
        None => query.with_state = true,
    }

    let mut selecting = projections.select(&target.name, &query).await?;
    if flags.count {
        print_count(&mut selecting, output).await?;
    } else {
        print_rows(&mut selecting, query.with_state, output).await?;
        if selecting.count() == 0 && query.limit != Some(0) {
            no_match::report("states");
        }
    }

    if let Some(token) = selecting.next_page() {
        eprintln!("note: more states match; for the next page add: --after {token}");
    }
    if flags.verbose {
        report_plan(&selecting);
    }
    let health = StateHealth::from(selecting.summary());
    warn_if_out_of_date(&target.name, health);
    if let Some(first) = health.first_missing {
        warn_incomplete_states(first);
    }
    Ok(())
}

async fn print_count(selecting: &mut Selecting, output: Output) -> Result<(), Failure> {
    selecting.collect().await?;
    let counted = StateCount {
        count: selecting.count(),
        as_of: selecting.summary().as_of,
    };
    match output {
        Output::Table => output::line(&counted.count.to_string())?,
        Output::Json => output::json(&FoundLine::Count(counted))?,
        Output::Csv => csv::records(&["count"], [counted])?,
    }
    Ok(())
}

async fn print_rows(
    selecting: &mut Selecting,
    with_state: bool,
    output: Output,
) -> Result<(), Failure> {
    let summary = selecting.summary().clone();
    let header = state_header(&summary.columns, with_state);
    if output == Output::Csv {
        csv::header(&header)?;
    }
    let mut table = Vec::new();
    while let Some(rows) = selecting.next().await? {
        for row in rows {
            match output {
                Output::Table => {
                    let fields = state(&row, with_state).into_iter();
                    table.push(fields.map(output::cell).collect());
                }
                Output::Json => output::json(&found(&summary, row, with_state)?)?,
                Output::Csv => csv::row(state(&row, with_state))?,
            }
        }
    }
    if output == Output::Table {
        output::data_table(&header, table)?;
    }
    Ok(())
}

fn found(summary: &Summary, row: Row, with_state: bool) -> io::Result<FoundLine> {
    let mut columns = Map::new();
    for (column, value) in summary.columns.iter().zip(&row.values) {
        columns.insert(column.name.clone(), value.to_json());
    }
    let state = if with_state {
        Some(annals_json::from_slice(&row.state)?)
    } else {
        None
    };
    Ok(FoundLine::State(FoundState {
        partition: row.partition,
        as_of: row.as_of,
        columns,
        state,
    }))
}

fn report_plan(selecting: &Selecting) {
    let summary = selecting.summary();
    let source = match summary.index.as_str() {
        "" => "by partition, without an index".to_owned(),
        index => format!("by the index ({index})"),
    };
    let sorted = if summary.sorts { ", then sorted" } else { "" };
    eprintln!(
        "read {source}{sorted}: examined {}, found {}, as of position {}",
        selecting.examined(),
        selecting.count(),
        summary.as_of
    );
}
