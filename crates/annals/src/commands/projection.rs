//! `annals projection`: manages scripts that the server folds over the log.

mod apply;
mod dry_run;
mod failed;
mod find;
mod flags;
mod folding;
mod gaps;
mod problem;
mod readers;
mod rebuild;
mod selection;
mod states;
mod versions;

use std::path::Path;
use std::time::{Duration, Instant};

use annals_client::printable::shell_name;
use annals_client::select::type_name;
use annals_client::{
    Client, Error, Lifetime, Lifetimes, ProjectionInfo, ProjectionState, Projections,
};
use annals_proto::annals::v1::DescribeReply;
use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;

pub(crate) use self::dry_run::{DryRunLine, ensure_utc};
pub(crate) use self::failed::{ListedFailure, RetriedEvents};
pub(crate) use self::find::FoundLine;
pub(crate) use self::flags::Command;
use self::flags::ParkedCommand;
pub(crate) use self::readers::ProjectionReaders;
use self::readers::ReaderChange;
pub(crate) use self::states::ListedState;
pub(crate) use self::versions::ScriptVersion;
use crate::Connection;
use crate::commands::work;
use crate::csv;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Output};

/// How long a command waits for a projection to catch up or fail.
const SETTLED_WITHIN: Duration = Duration::from_secs(5);

/// States whose JSON is longer than this are printed on several lines.
const LINE_CHARS_MAX: usize = 100;

/// A projection that was changed.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangedProjection {
    /// Name of the projection.
    name: String,
    /// Its status afterwards, such as Running or Stopped; null if it was deleted.
    status: Option<String>,
}

/// A projection and its progress.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DescribedProjection {
    /// Name of the projection.
    name: String,
    /// Continuous, OneTime or Transient.
    mode: String,
    /// Running, Running/Rebuilding, Running/Building, Running/Suspended, Running/Paused, Stopped, Faulted, Faulted/Suspended, Faulted/Paused, Aborted/Stopped or Completed/Stopped.
    status: String,
    /// Reason for a fault, or for the first failed partition; empty if there is none.
    reason: String,
    /// Warning about the history from which its states were computed, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    /// Percentage of the log that it has read; null if the node does not know.
    progress: Option<f32>,
    /// Position up to which it has read, as C:12/P:12.
    position: String,
    /// Position up to which its states are stored, in the same form.
    checkpoint: String,
    /// Number of events that it has processed since it was created, reset or rebuilt. For an inline
    /// projection, the number of events in its history.
    events: u64,
    /// Number of times that it was changed.
    version: i64,
    /// Number of times that it was reset.
    epoch: i64,
    /// The script. Only `projection show` prints it, and only to accounts that may read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    script: Option<String>,
    /// Account that it runs as. Printed together with the script, unless there is no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    /// Account or external identity that stored the script. Printed together with it, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    author: Option<String>,
    /// Id of the node that runs it, if one does. Only `projection show` prints it.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    /// Why its rebuild is blocked, if it is. Only `projection show` prints it.
    #[serde(skip_serializing_if = "Option::is_none")]
    rebuild_fault: Option<String>,
    /// The columns that it declares, if any. Only `projection show` prints them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    columns: Vec<DeclaredColumn>,
    /// The columns of each of its indexes, if it has any. Only `projection show` prints them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    indexes: Vec<Vec<String>>,
}

/// A column of a projection's states.
#[derive(Serialize, JsonSchema)]
struct DeclaredColumn {
    /// Name of the column.
    name: String,
    /// text, bigint, double, boolean or timestamptz.
    r#type: &'static str,
    /// JSON pointer to its value in a state.
    pointer: String,
}

/// A state or result, as the script produced it; an empty object if there is none.
#[derive(Serialize, JsonSchema)]
#[serde(transparent)]
pub(crate) struct FoldedState(Value);

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let format = connection.format();
    if let Command::Test(flags) = command {
        return dry_run::run(flags, format).await;
    }
    let client = connection.client()?;
    let projections = client.projections();
    let output = connection.output;
    match command {
        Command::Test(_) => unreachable!("it runs without a client"),
        Command::Apply(flags) => apply::run(&client, flags, format).await?,
        Command::Create {
            name,
            file,
            emit,
            track_emitted_streams,
            one_time: _,
            run_as,
        } => {
            let script = read(&file).await?;
            let run_as = run_as.as_deref();
            let created = match name {
                Some(name) => {
                    let lifetime = Lifetime::Continuous {
                        name: name.clone(),
                        emit,
                        track_emitted_streams,
                    };
                    create(&projections, &lifetime, &script, run_as)
                        .await
                        .map(|()| name)
                }
                None => create_one_time(&client, &script, run_as).await,
            };
            let name = created.map_err(|error| problem::rejected(error, &script, &file))?;
            let settled = settle(&projections, &name).await?;
            print_started(&settled, "was created", Some((&script, &file)), format)?;
        }
        Command::Ls { system } => {
            let mut found = projections.list(Lifetimes::All).await?;
            found.retain(|info| system || !info.name.starts_with('$'));
            list(&found, output)?;
        }
        Command::Show { name } => {
            let info = projections.info(&name).await?;
            // Built-in projections have only a status.
            if name.starts_with('$') {
                show(info, None, None, format)?;
            } else {
                let details = projections.describe(&name).await?;
                let current = versions::current(&client, &name).await?;
                show(info, Some(details), current, format)?;
            }
        }
        Command::State(flags) => states::run(&client, flags, output).await?,
        Command::Query(query_flags) => states::query(&projections, query_flags, output).await?,
        Command::Rebuild(flags) => rebuild::run(&projections, flags, format).await?,
        Command::Parked(ParkedCommand::Ls { name }) => {
            failed::list(&projections, &name, format).await?
        }
        Command::Parked(ParkedCommand::Retry(part)) => {
            failed::retry(&projections, part, format).await?
        }
        Command::Parked(ParkedCommand::Drop { part, consent }) => {
            failed::skip(&projections, part, consent, format).await?
        }
        Command::Versions { name } => versions::list(&client, &name, format).await?,
        Command::Grant(flags) => readers::run(&client, flags, ReaderChange::Grant, format).await?,
        Command::Revoke(flags) => {
            readers::run(&client, flags, ReaderChange::Revoke, format).await?
        }
        Command::Update {
            name,
            file,
            emit,
            no_emit,
            run_as,
        } => {
            let script = read(&file).await?;
            // Without either flag, the setting stays as it is.
            let emit = if emit || no_emit { Some(emit) } else { None };
            let edited = match &run_as {
                Some(account) => projections.update_as(&name, &script, emit, account).await,
                None => projections.update(&name, &script, emit).await,
            };
            edited.map_err(|error| problem::rejected(error, &script, &file))?;
            let settled = settle(&projections, &name).await?;
            print_started(&settled, "has a new script", Some((&script, &file)), format)?;
        }
        Command::Resume { name } => {
            projections.enable(&name).await?;
            print_started(
                &settle(&projections, &name).await?,
                "was resumed",
                None,
                format,
            )?;
        }
        Command::Pause { name, abort } => {
            if abort {
                projections.abort(&name).await?;
            } else {
                projections.disable(&name).await?;
            }
            print_changed(name, "was paused", Some("Stopped"), format)?;
        }
        Command::Reset { name, consent } => {
            consent.ask(
                &format!("this removes all states of the projection {name}"),
                &name,
            )?;
            projections.reset(&name).await?;
            let status = projections.info(&name).await?.status;
            print_changed(name.clone(), "was reset", Some(&status), format)?;
            warn_about_history(&settle(&projections, &name).await?);
        }
        Command::Delete {
            name,
            emitted_streams,
            consent,
        } => {
            let more = if emitted_streams {
                " and the streams that it emitted to"
            } else {
                ""
            };
            consent.ask(
                &format!("this deletes the projection {name} with all its states{more}"),
                &name,
            )?;
            stop_and_delete(&projections, &name, emitted_streams).await?;
            print_changed(name, "was deleted", None, format)?;
            if emitted_streams {
                eprintln!(
                    "note: emitted streams remain if the projection was created without --track-emitted-streams, \
                     or if another writer has appended to them"
                );
            }
        }
    }
    Ok(())
}

/// Deletes a projection, disabling it first if necessary. The deletion is tried first, because
/// operators may disable projections that they may not delete.
async fn stop_and_delete(
    projections: &Projections,
    name: &str,
    emitted_streams: bool,
) -> Result<(), Error> {
    let Err(error) = delete(projections, name, emitted_streams).await else {
        return Ok(());
    };
    let is_final =
        matches!(error, Error::AccessDenied(_)) || error.kind() == annals_client::Kind::Unavailable;
    if is_final || !projections.info(name).await?.is_running() {
        return Err(error);
    }
    projections.disable(name).await?;
    delete(projections, name, emitted_streams).await
}

async fn delete(projections: &Projections, name: &str, emitted_streams: bool) -> Result<(), Error> {
    if emitted_streams {
        projections.delete_with_emitted(name).await
    } else {
        projections.delete(name).await
    }
}

/// Reads a script from a file or from standard input.
async fn read(file: &Path) -> Result<String, Failure> {
    if file == Path::new("-") {
        let mut script = String::new();
        tokio::io::stdin().read_to_string(&mut script).await?;
        return Ok(script);
    }
    Ok(tokio::fs::read_to_string(file)
        .await
        .with_context(|| format!("cannot read {}", file.display()))?)
}

/// Creates a one-time projection and returns the name that the server assigned. The server does not
/// return the name, so this looks for a new projection with the same script.
async fn create_one_time(
    client: &Client,
    script: &str,
    run_as: Option<&str>,
) -> Result<String, Error> {
    let projections = client.projections();
    let before = projections.list(Lifetimes::OneTime).await?;
    create(&projections, &Lifetime::OneTime, script, run_as).await?;
    for info in projections.list(Lifetimes::OneTime).await? {
        let is_new = !before.iter().any(|known| known.name == info.name);
        if is_new
            && versions::current(client, &info.name)
                .await?
                .is_none_or(|stored| stored.script == script)
        {
            return Ok(info.name);
        }
    }
    Err(Error::Protocol(
        "a one-time projection was created but is not listed",
    ))
}

async fn create(
    projections: &Projections,
    lifetime: &Lifetime,
    script: &str,
    run_as: Option<&str>,
) -> Result<(), Error> {
    match run_as {
        Some(account) => projections.create_as(lifetime, script, account).await,
        None => projections.create(lifetime, script).await,
    }
}

/// Waits until a projection has caught up, completed or failed, for at most [`SETTLED_WITHIN`].
async fn settle(projections: &Projections, name: &str) -> Result<ProjectionInfo, Failure> {
    let started_at = Instant::now();
    loop {
        let info = projections.info(name).await?;
        // A one-time projection is done only when its status says so.
        let has_caught_up = info.mode == "Continuous"
            && info.state != ProjectionState::Building
            && info.progress.is_some_and(|percent| percent >= 100.0)
            && (info.reason.is_empty() || !has_retried_partitions(projections, name).await);
        let is_stalled = !info.is_running() || info.halt.is_some();
        if is_stalled || has_caught_up || started_at.elapsed() >= SETTLED_WITHIN {
            return Ok(info);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns true if retried partitions are still catching up, and false if that cannot be
/// determined.
async fn has_retried_partitions(projections: &Projections, name: &str) -> bool {
    projections
        .failed(name)
        .await
        .is_ok_and(|failed| failed.iter().any(|partition| partition.retried))
}

/// Fails if a projection is suspended, cancelled or paused. Only an operator can change that.
fn require_not_halted(info: &ProjectionInfo) -> Result<(), Failure> {
    let Some(halt) = info.halt else {
        return Ok(());
    };
    let error = anyhow::anyhow!(
        "the projection {} does not run: {}\n{}",
        info.name,
        info.reason,
        work::remedy(halt, "projection", &info.name)
    );
    Err(Failure::new(Code::Failed, error))
}

/// Prints the outcome of a command that starts a projection.
///
/// # Errors
/// The projection is halted, or has faulted. The message includes the reason and the line of the script.
fn print_started(
    info: &ProjectionInfo,
    what: &str,
    script: Option<(&str, &Path)>,
    format: Format,
) -> Result<(), Failure> {
    if info.is_faulted() {
        let place = script.and_then(|(script, file)| problem::pointer(&info.reason, script, file));
        let hint = if failed::is_about_emitting(&info.reason) {
            "\nto allow it: annals projection update --emit"
        } else {
            ""
        };
        let text = format!(
            "the projection {} {what}, but it failed: {}",
            info.name, info.reason
        );
        return Err(Failure::new(
            Code::Failed,
            anyhow::anyhow!("{text}{}{hint}", place.unwrap_or_default()),
        ));
    }
    print_changed(info.name.clone(), what, Some(&info.status), format)?;
    require_not_halted(info)?;
    if !info.reason.is_empty() {
        eprintln!(
            "warning: {}\nsee: annals projection show {}",
            info.reason,
            shell_name(&info.name)
        );
    }
    warn_about_history(info);
    if format == Format::Table
        && info.is_running()
        && let Some(percent) = info.progress
        && percent < 100.0
    {
        output::line(&format!(
            "it has read {percent:.0} % of the log; see: annals projection show {}",
            shell_name(&info.name)
        ))?;
    }
    Ok(())
}

/// Prints the warning about the history of a projection, if it has one.
fn warn_about_history(info: &ProjectionInfo) {
    if !info.warning.is_empty() {
        eprintln!("warning: projection {}: {}", info.name, info.warning);
    }
}

/// Like [`warn_about_history`], but fetches the status first. An error is only a warning, because the
/// state has already been printed.
async fn warn_about_history_of(projections: &Projections, name: &str) {
    match projections.info(name).await {
        Ok(info) => warn_about_history(&info),
        Err(error) => eprintln!(
            "warning: cannot check whether the history of projection {name} is complete: {error}"
        ),
    }
}

fn print_changed(
    name: String,
    what: &str,
    status: Option<&str>,
    format: Format,
) -> std::io::Result<()> {
    match format {
        Format::Json => output::json(&ChangedProjection {
            name,
            status: status.map(str::to_owned),
        }),
        Format::Table => {
            let status = status
                .map(|status| format!(": {status}"))
                .unwrap_or_default();
            output::line(&format!("projection {name} {what}{status}"))
        }
    }
}

/// Returns a bar for progress through the log. It is drawn only on a terminal and cleared on drop.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{wide_bar} {percent:>3} %, {eta} left")
        .expect("the template is valid");
    ProgressBar::no_length().with_style(style)
}

fn print(state: Value, output: Output) -> std::io::Result<()> {
    if output == Output::Json {
        return output::json(&FoldedState(state));
    }
    let line = state.to_string();
    if line == "{}" {
        eprintln!(
            "note: the state is empty or does not exist; `annals projection state NAME --all` lists the states"
        );
    }
    if line.chars().count() <= LINE_CHARS_MAX {
        output::line(&line)
    } else {
        output::lines(&format!("{state:#}"))
    }
}

fn list(all: &[ProjectionInfo], output: Output) -> std::io::Result<()> {
    if output == Output::Csv {
        let columns = [
            "name", "mode", "status", "progress", "position", "reason", "warning",
        ];
        let records = all.iter().map(|info| described(info.clone(), None));
        return csv::records(&columns, records);
    }
    if output == Output::Json {
        return all
            .iter()
            .try_for_each(|info| output::json(&described(info.clone(), None)));
    }
    let row = |info: &ProjectionInfo| {
        let mut status = info.status.clone();

        // For a running projection, the reason starts with the number of failed partitions.
        if info.has_partial_failure() {
            let failed_partitions = info.reason.split(',').next().unwrap_or_default();
            status = format!("{status}, {failed_partitions}");
        }
        if info.has_rejected_events() {
            status.push_str(", with rejected events");
        } else if !info.warning.is_empty() {
            status.push_str(", with a warning");
        }
        vec![
            info.name.clone(),
            info.mode.clone(),
            status,
            progress(info),
            info.position.clone(),
        ]
    };
    output::table(
        &["PROJECTION", "MODE", "STATUS", "PROGRESS", "POSITION"],
        all.iter().map(row).collect(),
    )
}

fn progress(info: &ProjectionInfo) -> String {
    info.progress
        .map_or_else(|| "-".to_owned(), |percent| format!("{percent:.0} %"))
}

fn show(
    info: ProjectionInfo,
    details: Option<DescribeReply>,
    current: Option<ScriptVersion>,
    format: Format,
) -> std::io::Result<()> {
    let (script, owner, author) = match current {
        Some(version) => (Some(version.script), Some(version.user), version.author),
        None => (None, None, None),
    };
    let owner = owner.filter(|owner| !owner.is_empty());
    let DescribeReply {
        node,
        inline,
        lag_ms,
        rebuild,
        tail,
        columns,
        indexes,
        ..
    } = details.unwrap_or_default();
    let columns = columns.into_iter().map(|column| DeclaredColumn {
        r#type: type_name(column.r#type()),
        name: column.name,
        pointer: column.pointer,
    });
    let indexes = indexes.into_iter().map(|index| index.columns);
    let node = Some(node).filter(|node| *node > 0);
    let rebuild_fault = rebuild
        .as_ref()
        .map(|rebuild| rebuild.fault.clone())
        .filter(|fault| !fault.is_empty());
    if format == Format::Json {
        return output::json(&DescribedProjection {
            owner,
            author,
            node,
            rebuild_fault,
            columns: columns.collect(),
            indexes: indexes.collect(),
            ..described(info, script)
        });
    }
    output::line(&format!(
        "projection  {}, {}, {}",
        info.name, info.mode, info.status
    ))?;
    output::line(&format!(
        "progress    {}, to {}",
        progress(&info),
        info.position
    ))?;
    output::line(&format!("checkpoint  {}", info.checkpoint))?;
    if let Some(owner) = owner {
        output::line(&format!("runs as     {owner}"))?;
    }
    if let Some(author) = author {
        output::line(&format!("author      {author}"))?;
    }
    if inline {
        output::line("runs        inline: on every node, together with each append")?;
    } else {
        output::line(&format!("events      {} folded", info.events))?;
    }
    if let Some(node) = node {
        output::line(&format!("runs        on node {node}, {lag_ms} ms behind"))?;
    }
    if let Some(rebuild) = rebuild {
        let fault = rebuild_fault
            .map(|fault| format!(", blocked:\n{fault}"))
            .unwrap_or_default();
        let text = format!(
            "rebuild     at position {} of {tail}{fault}",
            rebuild.position
        );
        output::lines(&text.replace('\n', "\n            "))?;
    }
    for column in columns {
        output::line(&format!(
            "column      {} {}, from {}",
            column.name, column.r#type, column.pointer
        ))?;
    }
    for index in indexes {
        output::line(&format!("index       {}", index.join(", ")))?;
    }
    failed::advise(&info.reason);
    if !info.reason.is_empty() {
        output::lines(&format!(
            "reason      {}",
            info.reason.replace('\n', "\n            ")
        ))?;
    }
    if !info.warning.is_empty() {
        output::line(&format!("warning     {}", info.warning))?;
    }
    match script {
        Some(script) => output::lines(&format!("\n{}", script.trim_end())),
        None => Ok(()),
    }
}

fn described(info: ProjectionInfo, script: Option<String>) -> DescribedProjection {
    DescribedProjection {
        name: info.name,
        mode: info.mode,
        status: info.status,
        reason: info.reason,
        warning: Some(info.warning).filter(|warning| !warning.is_empty()),
        progress: info.progress,
        position: info.position,
        checkpoint: info.checkpoint,
        events: info.events,
        version: info.version,
        epoch: info.epoch,
        script,
        owner: None,
        author: None,
        node: None,
        rebuild_fault: None,
        columns: Vec::new(),
        indexes: Vec::new(),
    }
}
