//! `annals projection state` and `query`.

use std::path::PathBuf;

use annals_client::printable::shell_name;
use annals_client::select::StateHealth;
use annals_client::{Client, Place, Projections, QueryScript};
use annals_proto::annals::v1::PartitionState;
use anyhow::Context as _;
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{failed, find, problem, progress_bar, read, warn_about_history_of};
use crate::commands::{no_match, warn_incomplete_states};
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::{complete, csv, when};

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("many").multiple(true)
    .args(["all", "rows", "conditions", "order", "columns", "after", "verbose"]))]
pub(crate) struct StateFlags {
    /// Partition to print. Default: the state of the whole projection.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    partition: String,
    /// Print the result: the state after transformBy and filterBy.
    #[arg(long, conflicts_with = "at_least")]
    result: bool,
    /// List all partitions with their states and results.
    #[arg(long, conflicts_with_all = ["partition", "result", "at_least"])]
    all: bool,
    /// With --all: list only partitions whose names start with this prefix.
    #[arg(long, default_value = "", hide_default_value = true, requires = "all",
          conflicts_with_all = ["partition", "result", "at_least"])]
    prefix: String,
    #[command(flatten)]
    rows: Option<find::RowFlags>,
    #[command(flatten)]
    target: Target,
}

/// The arguments that several forms of `annals projection state` share.
#[derive(clap::Args)]
pub(super) struct Target {
    /// Name of the projection.
    #[arg(add = ArgValueCandidates::new(complete::projections))]
    pub(super) name: String,
    /// With --all or --rows: print at most this many states. Default: all.
    #[arg(long, value_name = "N", requires = "many", conflicts_with_all = ["partition", "result"])]
    pub(super) limit: Option<u64>,
    /// Wait until the states reflect all events up to this position, for example that of an append.
    #[arg(long, value_name = "POSITION")]
    pub(super) at_least: Option<u64>,
}

#[derive(clap::Args)]
pub(crate) struct QueryFlags {
    /// Name of a projection whose script to run.
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    #[arg(add = ArgValueCandidates::new(complete::projections))]
    name: Option<String>,
    /// File with the script; - for standard input.
    #[arg(long, value_name = "FILE|-")]
    file: Option<PathBuf>,
    /// Fold only this partition. Default: all.
    #[arg(long, value_name = "NAME")]
    partition: Option<String>,
    /// Fold the log as of this point in time: a position, a day in UTC, a timestamp with a time
    /// zone, or an age such as 2h.
    #[arg(long, value_name = "WHEN", value_parser = when::until)]
    at: Option<Place>,
}

/// The state of a partition.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedState {
    /// Name of the partition; empty for the whole projection.
    partition: String,
    /// Position up to which the state reflects all events.
    as_of: u64,
    /// The state.
    state: Box<RawValue>,
    /// The result, if the script has transformBy or filterBy.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Box<RawValue>>,
    /// Position of the first source event that was removed before it could be folded, if there is
    /// one. It may belong to another partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_missing: Option<u64>,
}

/// Runs `annals projection state`.
pub(super) async fn run(client: &Client, flags: StateFlags, output: Output) -> Result<(), Failure> {
    let projections = client.projections();
    let target = &flags.target;
    if let Some(rows) = flags.rows {
        return find::run(client, target, rows, output).await;
    }
    if flags.all {
        return list(&projections, target, &flags.prefix, output).await;
    }

    // Print a single state.
    if output == Output::Csv {
        return Err(Failure::usage(
            "a single state cannot be printed as CSV; use -o json, --all or --rows",
        ));
    }
    let name = &target.name;
    let partition = &flags.partition;
    let state = match target.at_least {
        Some(position) => projections.state_at(name, partition, position).await?,
        None if flags.result => projections.result(name, partition).await?,
        None => projections.state(name, partition).await?,
    };
    super::print(state, output)?;
    if target.at_least.is_none() {
        failed::warn(&projections, name, partition).await;
    }
    warn_about_history_of(&projections, name).await;
    Ok(())
}

async fn list(
    projections: &Projections,
    target: &Target,
    prefix: &str,
    output: Output,
) -> Result<(), Failure> {
    let mut after = None;
    let mut left = target
        .limit
        .and_then(|limit| u32::try_from(limit).ok())
        .unwrap_or(u32::MAX);
    let mut rows = Vec::new();
    let mut health = None;
    let mut is_empty = true;
    start(output)?;
    while left > 0 {
        let page = projections
            .partitions(&target.name, prefix, after, left)
            .await?;
        health = Some(StateHealth::from(&page));
        left = left.saturating_sub(u32::try_from(page.partitions.len()).unwrap_or(u32::MAX));
        is_empty &= page.partitions.is_empty();
        print(page.partitions, page.first_missing, output, &mut rows)?;
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    finish(rows, is_empty, output)?;
    if after.is_some() {
        eprintln!("note: there are more states; raise --limit to list them");
    }
    if let Some(health) = health {
        warn_if_out_of_date(&target.name, health);
    }
    warn_about_history_of(projections, &target.name).await;
    Ok(())
}

/// Warns if the printed states do not follow the log.
pub(super) fn warn_if_out_of_date(name: &str, health: StateHealth) {
    if !health.running {
        eprintln!(
            "warning: projection {name} is not running; its states are as of position {}",
            health.as_of
        );
    }
    if health.failed_partitions > 0 {
        eprintln!(
            "warning: the states of failed partitions are out of date; see: annals projection parked ls {}",
            shell_name(name)
        );
    }
}

pub(super) async fn query(
    projections: &Projections,
    flags: QueryFlags,
    output: Output,
) -> Result<(), Failure> {
    let (text, file) = match flags.file {
        Some(file) => (read(&file).await?, file),
        None => Default::default(),
    };
    let script = flags
        .name
        .as_deref()
        .map_or(QueryScript::Text(&text), QueryScript::Of);
    let rejected = |error| problem::rejected(error, &text, &file);
    let mut responses = projections
        .query(script, flags.partition.as_deref(), flags.at)
        .await
        .map_err(rejected)?;
    start(output)?;
    let bar = progress_bar();
    let mut rows = Vec::new();
    let mut first_missing = 0;
    let mut caveats = Vec::new();
    let mut is_empty = true;
    while let Some(response) = responses.next().await.map_err(rejected)? {
        first_missing = response.first_missing;
        caveats = response.caveats;
        if response.position < response.as_of {
            bar.set_length(response.as_of);
            bar.set_position(response.position);
        } else {
            bar.finish_and_clear();
            is_empty &= response.partitions.is_empty();
            print(response.partitions, first_missing, output, &mut rows)?;
        }
    }
    finish(rows, is_empty, output)?;
    if first_missing > 0 {
        warn_incomplete_states(first_missing);
    }
    for caveat in caveats {
        eprintln!("warning: these states may differ from those that the projection had: {caveat}");
    }
    if responses.has_other_permissions() {
        eprintln!(
            "warning: these states were computed from the events that you may read; the projection's owner may read others"
        );
    }
    Ok(())
}

/// Prints states as JSON or CSV, or adds them to the rows of a table. `first_missing` is 0 if no event is missing.
fn print(
    states: Vec<PartitionState>,
    first_missing: u64,
    output: Output,
    rows: &mut Vec<Vec<String>>,
) -> Result<(), Failure> {
    let first_missing = Some(first_missing).filter(|first| *first > 0);
    let json = |bytes: &[u8]| {
        annals_json::from_slice::<Box<RawValue>>(bytes).context("a state is not valid JSON")
    };
    for PartitionState {
        partition,
        state,
        result,
        as_of,
        ..
    } in states
    {
        let state = json(&state)?;
        let result = result.as_deref().map(json).transpose()?;
        if output == Output::Csv {
            let result = result.as_deref().map(RawValue::get);
            csv::row([
                Some(&*partition),
                Some(&as_of.to_string()),
                Some(state.get()),
                result,
            ])?;
            continue;
        }
        if output == Output::Json {
            output::json(&ListedState {
                partition,
                as_of,
                state,
                result,
                first_missing,
            })?;
            continue;
        }
        let name = if partition.is_empty() {
            "(whole projection)".to_owned()
        } else {
            partition
        };
        let mut row = vec![name, as_of.to_string(), state.to_string()];
        if let Some(result) = result {
            row.push(result.to_string());
        }
        rows.push(row);
    }
    Ok(())
}

fn start(output: Output) -> std::io::Result<()> {
    if output == Output::Csv {
        csv::header(&["partition", "asOf", "state", "result"])?;
    }
    Ok(())
}

fn finish(rows: Vec<Vec<String>>, is_empty: bool, output: Output) -> std::io::Result<()> {
    if is_empty && output != Output::Table {
        no_match::report("states");
    }
    match (output, rows.iter().map(Vec::len).max()) {
        (Output::Json | Output::Csv, _) => Ok(()),
        (Output::Table, None) => output::line("no states found"),
        (Output::Table, Some(columns)) => {
            output::table(&["PARTITION", "AS OF", "STATE", "RESULT"][..columns], rows)
        }
    }
}
