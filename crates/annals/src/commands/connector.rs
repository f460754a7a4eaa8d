//! `annals connector`: defines and operates connectors, and runs their worker.
//!
//! `test`, `apply`, `reset` and `run` need the program `annals-connect`. The others only need a server.

mod delegate;

use std::path::{Path, PathBuf};

use annals_client::Client;
use annals_client::connectors::{ConnectorEntry, ConnectorInfo, ConnectorState, ParkedRecord};
use annals_program::connect::protocol::PlaceKind;
use annals_program::connect::{AccessFlags, WorkerFlags};
use schemars::JsonSchema;
use serde::Serialize;

use self::delegate::Delegate;
use crate::Connection;
use crate::commands::no_match;
use crate::consent::Consent;
use crate::csv;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Output, Time};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Preview what a definition would send for the latest events. Sends nothing.
    #[command(after_help = "\
Examples:
  annals connector test reports.toml
  annals connector test reports.toml --limit 20")]
    Test {
        /// TOML file with the definition.
        file: PathBuf,
        /// Number of events to preview.
        #[arg(long, default_value_t = 5)]
        limit: usize,
    },
    /// Validate and store definitions. An existing connector keeps its checkpoint.
    #[command(after_help = "\
Examples:
  annals connector apply reports.toml
  annals connector apply reports.toml partners.toml --dry-run")]
    Apply {
        /// TOML files, each with one definition.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Validate the definitions and print what would change, but store nothing.
        #[arg(long)]
        dry_run: bool,
        /// Do not test the connection to the other system, for example because this machine cannot
        /// reach it or does not have the secrets.
        #[arg(long)]
        no_check: bool,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Run a connector worker. If you start several, they fail over automatically.
    #[command(after_help = "\
Examples:
  annals connector run
  annals connector run --name reports --listen 0.0.0.0:2120")]
    Run(WorkerFlags),
    /// List connectors.
    #[command(after_help = "\
Examples:
  annals connector ls
  annals connector ls -o json")]
    Ls,
    /// Show the state, lag and last error of a connector.
    #[command(after_help = "\
Examples:
  annals connector show reports
  annals connector show reports -o json")]
    Show {
        /// Name of the connector.
        name: String,
    },
    /// Pause a connector. It keeps its checkpoint.
    #[command(after_help = "\
Examples:
  annals connector pause reports
  annals connector pause reports -o json")]
    Pause {
        /// Name of the connector.
        name: String,
    },
    /// Resume a paused or stopped connector.
    #[command(after_help = "\
Examples:
  annals connector resume reports
  annals connector resume reports -o json")]
    Resume {
        /// Name of the connector.
        name: String,
    },
    /// Reset the checkpoint to a position or time. Drops parked events.
    #[command(after_help = "\
Examples:
  annals connector reset reports --to start --truncate
  annals connector reset reports --to 2026-01-31T12:00:00Z --yes")]
    Reset {
        /// Name of the connector.
        name: String,
        /// The first event to send: start, end, a position or a time.
        #[arg(long, value_name = "WHERE")]
        to: String,
        /// First truncate the PostgreSQL event table that the connector created. Not available for
        /// your own tables.
        #[arg(long)]
        truncate: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// List, retry and drop parked (dead-lettered) events.
    #[command(subcommand)]
    Parked(ParkedCommand),
    /// Delete a connector. Data that it has written to the other system is kept.
    #[command(after_help = "\
Examples:
  annals connector delete reports
  annals connector delete reports --yes")]
    Delete {
        /// Name of the connector.
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Subcommand)]
pub(crate) enum ParkedCommand {
    /// List parked (dead-lettered) events and why they were parked, oldest first.
    #[command(after_help = "\
Examples:
  annals connector parked ls reports
  annals connector parked ls reports -o json")]
    Ls {
        /// Name of the connector.
        name: String,
        /// List at most this many events.
        #[arg(long)]
        limit: Option<u64>,
    },
    /// Redeliver all parked events, or a single one.
    #[command(after_help = "\
Examples:
  annals connector parked retry reports
  annals connector parked retry reports --event 0@order-5")]
    Retry {
        /// Name of the connector.
        name: String,
        /// Retry only this event, as shown by `connector parked ls`.
        #[arg(long, value_name = "REVISION@STREAM")]
        event: Option<String>,
    },
    /// Drop all parked events, or a single one. They are never sent.
    #[command(after_help = "\
--event also accepts the event that blocks a stopped connector, which then resumes.

Examples:
  annals connector parked drop reports
  annals connector parked drop reports --event 0@order-5 --yes")]
    Drop {
        /// Name of the connector.
        name: String,
        /// Drop only this event, as shown by `connector parked ls` or in the last error.
        #[arg(long, value_name = "REVISION@STREAM")]
        event: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// A connector and its status. Values that the worker reports are up to five seconds old.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DescribedConnector {
    /// Name of the connector.
    name: String,
    /// `to` or `from`, and the kind of the other system.
    kind: String,
    /// waiting, starting, running, retrying, misconfigured, paused or stopped.
    state: String,
    /// Host and process of the worker that runs it; empty if there is none.
    worker: String,
    /// Checkpoint: the log has been processed up to this position.
    position: u64,
    /// Number of log positions that remain to be processed.
    lag_events: u64,
    /// Age of the oldest unprocessed event, in seconds.
    lag_seconds: u64,
    /// Number of parked events.
    parked: u64,
    /// The last error, even if it has been resolved.
    error: Option<String>,
    /// Its definition, as TOML.
    definition: String,
}

/// A connector that was changed.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ChangedConnector {
    /// Name of the connector.
    name: String,
    /// Human-readable description of the change.
    change: String,
}

/// What a connector would do with an event.
#[derive(Serialize, JsonSchema)]
pub(crate) struct TriedLine {
    /// Position of the event in the log.
    position: u64,
    /// A description of what would be sent; empty if nothing would be sent.
    sent: Vec<String>,
    /// Why the event would be parked.
    error: Option<String>,
}

/// An event that a connector has parked (dead-lettered).
#[derive(Serialize, JsonSchema)]
pub(crate) struct ParkedByConnector {
    /// `revision@stream`, or `topic/partition/offset`.
    origin: String,
    /// The time at which it was parked.
    parked: Time,
    /// The reason, as reported by the other system.
    reason: String,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    if let Command::Run(flags) = &command {
        return delegate::exec_worker(connection, flags).await;
    }
    let client = connection.client()?;
    let format = connection.format();
    let connectors = client.connectors();
    let (done, name, change) = match command {
        Command::Run(_) => unreachable!("it runs without a client"),
        Command::Test { file, limit } => {
            let mut delegate = Delegate::start(connection).await?;
            return try_out(&mut delegate, &file, limit, format).await;
        }
        Command::Apply {
            files,
            dry_run,
            no_check,
            access,
        } => {
            let mut delegate = Delegate::start(connection).await?;
            let mut definitions = Vec::with_capacity(files.len());
            for file in &files {
                definitions.push(read(&mut delegate, file).await?);
            }
            let stored = connectors.entries().await?;
            for definition in &definitions {
                check(&mut delegate, definition, &access, no_check).await?;
            }
            for definition in definitions {
                let old = stored.get(&definition.name);
                let new = delegate.entry(&definition.text).await?;
                store(&client, definition.name, old, new, dry_run, format).await?;
            }
            return Ok(());
        }
        Command::Ls if connection.output == Output::Csv => {
            let columns = [
                "name",
                "kind",
                "state",
                "position",
                "lagEvents",
                "lagSeconds",
                "parked",
                "worker",
                "error",
            ];
            let all = connectors.list().await?;
            return Ok(csv::records(&columns, all.into_iter().map(describe))?);
        }
        Command::Ls => return list(connectors.list().await?, false, format),
        Command::Show { name } => return list(vec![connectors.info(&name).await?], true, format),
        Command::Parked(ParkedCommand::Ls { name, limit }) => {
            return parked(&client, &name, limit, format).await;
        }
        Command::Pause { name } => (connectors.set_paused(&name, true).await, name, "paused"),
        Command::Resume { name } => (connectors.set_paused(&name, false).await, name, "resumed"),
        Command::Parked(ParkedCommand::Retry {
            name,
            event: Some(event),
        }) => {
            let change =
                "the event will be sent again, after later ones; if it fails, it is parked again";
            (connectors.replay_event(&name, &event).await, name, change)
        }
        Command::Parked(ParkedCommand::Drop {
            name,
            event: Some(event),
            consent,
        }) => {
            consent.ask(
                &format!("this skips {event}, which will never be sent"),
                &name,
            )?;
            (
                connectors.skip_event(&name, &event).await,
                name,
                "the event is skipped",
            )
        }
        Command::Parked(ParkedCommand::Retry { name, event: None })
            if connectors.info(&name).await?.parked.is_empty() =>
        {
            (Ok(()), name, "nothing is parked")
        }
        Command::Parked(ParkedCommand::Retry { name, event: None }) => {
            let change = "its parked events will be sent again, after later ones; those that fail are parked again";
            (connectors.replay(&name, u64::MAX).await, name, change)
        }
        Command::Reset {
            name,
            to,
            truncate,
            consent,
        } => {
            let mut delegate = Delegate::start(connection).await?;
            reset(&client, &mut delegate, &name, &to, truncate, &consent).await?;
            (Ok(()), name, "reset")
        }
        Command::Parked(ParkedCommand::Drop {
            name,
            event: None,
            consent,
        }) => {
            // Select the events first, so that the drop spares those that are parked while the prompt is open.
            let selected = connectors.info(&name).await;
            consent.ask(
                "this drops the parked events, which will never be sent",
                &name,
            )?;
            let before = selected?.parked.revisions.end;
            let info = connectors.info(&name).await?;
            if info.parked.count_before(before) == 0 {
                no_match::report("parked events");
                (Ok(()), name, "nothing was dropped")
            } else {
                let change = if info.is_replaying(before) {
                    "its parked events are dropped, but a replay may already have sent some of them"
                } else {
                    "its parked events are dropped"
                };
                (connectors.drop_parked(&name, before).await, name, change)
            }
        }
        Command::Delete { name, consent } => {
            consent.ask(
                "this deletes the connector with its checkpoint and its parked events",
                &name,
            )?;
            (connectors.delete(&name).await, name, "deleted")
        }
    };
    done?;
    changed(name, change.to_owned(), format)
}

/// A definition that `annals-connect` has validated.
struct Definition {
    name: String,
    /// The TOML text.
    text: String,
}

/// Reads and validates a definition. This process reads the file, which may be its standard input.
async fn read(delegate: &mut Delegate, file: &Path) -> Result<Definition, Failure> {
    let invalid =
        |error: &dyn std::fmt::Display| Failure::usage(format!("{}: {error}", file.display()));
    let text = std::fs::read_to_string(file).map_err(|error| invalid(&error))?;
    let validated = delegate.validate(&text).await?;
    let summary = validated.map_err(|error| invalid(&error))?;
    Ok(Definition {
        name: summary.name,
        text,
    })
}

/// Checks a definition against the log and, unless `skip_other_system` is set, against the other
/// system. Prints the warnings.
async fn check(
    delegate: &mut Delegate,
    definition: &Definition,
    access: &AccessFlags,
    skip_other_system: bool,
) -> Result<(), Failure> {
    let Definition { name, text } = definition;

    // This also shows that the author may read what the connector sends.
    for warning in delegate.lint(text, access).await? {
        eprintln!("warning: {name}: {warning}");
    }
    if skip_other_system {
        return Ok(());
    }

    let checked = delegate.check(text, access).await?;
    let warnings = checked.map_err(|fault| {
        let hint = "Nothing was stored. Fix the problem, or if it affects only this machine, use --no-check.";
        Failure::new(Code::Failed, anyhow::anyhow!("{name}: {fault}\n{hint}"))
    })?;
    for warning in warnings {
        eprintln!("warning: {name}: {warning}");
    }
    Ok(())
}

/// Stores a definition if it differs from the stored one, and prints the change.
async fn store(
    client: &Client,
    name: String,
    old: Option<&ConnectorEntry>,
    new: ConnectorEntry,
    dry_run: bool,
    format: Format,
) -> Result<(), Failure> {
    let is_unchanged = old.is_some_and(|old| old.definition == new.definition);
    let change = match old {
        None => "created",
        Some(_) if is_unchanged => "unchanged",
        Some(old) => {
            print_extra_lines('-', &old.definition, &new.definition);
            print_extra_lines('+', &new.definition, &old.definition);
            "changed"
        }
    };
    if dry_run {
        return changed(name, format!("would be {change}"), format);
    }
    if !is_unchanged {
        client.connectors().apply(&name, new).await?;
    }
    changed(name, change.to_owned(), format)
}

/// Prints the lines of `text` that `other` does not have.
fn print_extra_lines(sign: char, text: &str, other: &str) {
    for line in text.lines() {
        if !other.lines().any(|other_line| other_line == line) {
            eprintln!("{sign} {line}");
        }
    }
}

/// Moves the checkpoint of a connector to `place`.
async fn reset(
    client: &Client,
    delegate: &mut Delegate,
    name: &str,
    place: &str,
    truncate: bool,
    consent: &Consent,
) -> Result<(), Failure> {
    let validated = delegate.validate_place(place).await?;
    let kind = validated.map_err(|error| {
        Failure::usage(format!(
            "invalid value '{place}' for '--to <WHERE>': {error}"
        ))
    })?;
    let effect = "this resends or skips events, and drops the parked ones; \
        your own tables keep their rows";
    consent.ask(effect, name)?;

    // Not every connector supports every kind of reset.
    let entry = client.connectors().info(name).await?.entry;
    if entry.is_source && kind != PlaceKind::Boundary {
        return Err(Failure::usage("a source can only be reset to start or end"));
    }
    if truncate {
        let validated = delegate.validate(&entry.definition).await?;
        if !validated.is_ok_and(|summary| summary.makes_table) {
            return Err(Failure::usage(
                "--truncate applies only to an event table that the connector created; \
                 for your own table, pause the connector, empty the table, reset without --truncate, and resume",
            ));
        }
    }

    let after = delegate.locate(place).await?;
    Ok(client.connectors().reset(name, after, truncate).await?)
}

async fn try_out(
    delegate: &mut Delegate,
    file: &Path,
    limit: usize,
    format: Format,
) -> Result<(), Failure> {
    let definition = read(delegate, file).await?;
    let (results, timed_out) = delegate.try_out(&definition.text, limit).await?;
    if timed_out {
        eprintln!(
            "warning: the search timed out after it had found {} events; older ones may match",
            results.len()
        );
    } else if results.is_empty() {
        eprintln!("no events were found in the connector's source");
    }
    for result in results {
        let sent = result.sent;
        if format == Format::Json {
            output::json(&TriedLine {
                position: result.position,
                error: sent.clone().err(),
                sent: sent.unwrap_or_default(),
            })?;
            continue;
        }
        let lines = sent.unwrap_or_else(|reason| vec![format!("fails: {reason}")]);
        let suffix = if lines.is_empty() {
            ": filtered out"
        } else {
            ""
        };
        output::line(&format!(
            "{}@{} {}{suffix}",
            result.revision,
            result.stream,
            result.event_type.escape_debug()
        ))?;
        for line in lines {
            output::line(&format!("    {}", line.replace(char::is_control, " ")))?;
        }
    }
    Ok(())
}

fn describe(info: ConnectorInfo) -> DescribedConnector {
    let direction = if info.entry.is_source { "from" } else { "to" };
    DescribedConnector {
        name: info.name,
        kind: format!("{direction} {}", info.entry.kind),
        state: info.report.state.name(),
        worker: info.report.worker,
        position: info.report.done.position,
        lag_events: info.lag_events,
        lag_seconds: info.lag.as_secs(),
        parked: info.parked.count(),
        error: info.report.error,
        definition: info.entry.definition,
    }
}

fn list(all: Vec<ConnectorInfo>, with_error: bool, format: Format) -> Result<(), Failure> {
    let is_any_waiting = all
        .iter()
        .any(|info| info.report.state == ConnectorState::Waiting);
    if is_any_waiting && format == Format::Table {
        eprintln!(
            "a waiting connector needs a worker. If none picks it up within a few seconds, start one with \
             annals connector run (add --listen for webhooks). A node that cannot start its own worker, \
             for example because annals-connect is not installed, logs the reason"
        );
    }
    let described: Vec<_> = all.into_iter().map(describe).collect();
    if format == Format::Json {
        return Ok(described.iter().try_for_each(output::json)?);
    }
    let row = |connector: &DescribedConnector| {
        let lag = format!(
            "{} events, {} s",
            connector.lag_events, connector.lag_seconds
        );
        [
            &connector.name,
            &connector.kind,
            &connector.state,
            &connector.position.to_string(),
            &lag,
            &connector.parked.to_string(),
            &connector.worker,
        ]
        .map(String::clone)
        .into()
    };
    output::table(
        &[
            "NAME", "KIND", "STATE", "POSITION", "LAG", "PARKED", "WORKER",
        ],
        described.iter().map(row).collect(),
    )?;

    // A running connector's last error has been resolved, so show it only on request.
    for connector in &described {
        let is_running = connector.state == "running";
        let Some(error) = &connector.error else {
            continue;
        };
        if is_running && !with_error {
            continue;
        }
        let note = if is_running { " (resolved)" } else { "" };
        output::line("")?;
        output::line(&format!("last error of {}{note}: {error}", connector.name))?;
    }
    Ok(())
}

async fn parked(
    client: &Client,
    name: &str,
    limit: Option<u64>,
    format: Format,
) -> Result<(), Failure> {
    if client.connectors().info(name).await?.parked.is_empty() {
        eprintln!("nothing is parked");
        return Ok(());
    }
    for record in client
        .connectors()
        .parked_records(name, limit.unwrap_or(u64::MAX), |_| true)
        .await?
    {
        let ParkedRecord {
            origin,
            reason,
            parked,
            ..
        } = record;
        let parked = Time::from(parked);
        match format {
            Format::Json => output::json(&ParkedByConnector {
                origin,
                parked,
                reason,
            })?,
            Format::Table => output::line(&format!("{parked}  {origin}  {reason}"))?,
        }
    }
    Ok(())
}

fn changed(name: String, change: String, format: Format) -> Result<(), Failure> {
    Ok(match format {
        Format::Json => output::json(&ChangedConnector { name, change }),
        Format::Table => output::line(&format!("{name}: {change}")),
    }?)
}
