//! `annals erasure`: starts erasures, follows and retries them, and confirms their rows.
//!
//! A command that waits for an erasure or shows its status exits with code 0 only if every copy is done. The codes for
//! pending and manual copies differ from that of a rejection, after which nothing was erased.

mod kept;
mod report;
pub(crate) mod start;

use std::time::Duration;

use annals_client::erasures::{ErasureJson, Erasures, Report, Retry, State};
use annals_server::time::rfc3339;
use clap_complete::engine::ArgValueCandidates;
use uuid::Uuid;

use crate::Connection;
use crate::commands::work;
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Time};
use crate::progress::Progress;
use crate::{complete, duration};

/// The number of erasures per request, which is the server's maximum.
const LIST_PAGE: u32 = 100;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Permanently erase streams or single events, and the states that were computed from them.
    Create(start::Arguments),
    /// Show the state of every copy of the erased events.
    #[command(after_help = "\
Each copy is done, pending (it will be removed without further action) or manual (you have to
remove it, and then run `annals erasure confirm`). Exits with code 0 if all copies are done, 5 if
any is pending, and otherwise 6.

Examples:
  annals erasure show 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10
  annals erasure show 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10 --wait --timeout 1h -o json")]
    Show {
        /// Id of the erasure.
        #[arg(add = ArgValueCandidates::new(complete::erasures))]
        id: String,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// List erasures, the latest first.
    #[command(after_help = "\
Examples:
  annals erasure ls
  annals erasure ls --limit 1000 -o json")]
    Ls {
        /// List at most this many erasures.
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: u32,
    },
    /// Run the job of an erasure again.
    #[command(after_help = "\
Use it after you have removed the cause of a manual copy, for example by lifting a legal hold
or by enabling a projection. --rebuild and --emitted require confirmation.

Examples:
  annals erasure retry 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10 --wait
  annals erasure retry 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10 --rebuild --yes")]
    Retry {
        /// Id of the erasure.
        #[arg(add = ArgValueCandidates::new(complete::erasures))]
        id: String,
        /// Rebuild the projections whose states cannot be corrected otherwise. A rebuild also
        /// loses the effect of every event that retention has removed.
        #[arg(long)]
        rebuild: bool,
        /// Also redact the events that projections have emitted for the erased ones, and what follows
        /// from those. Otherwise they are kept, and the report lists them.
        #[arg(long)]
        emitted: bool,
        #[command(flatten)]
        waiting: Waiting,
        #[command(flatten)]
        consent: Consent,
    },
    /// Close manual rows of a report, and record who did so and why.
    #[command(after_help = "\
Run this after you have removed a copy, or have checked that it may stay. The command removes and
checks nothing, and cannot be undone. If one row is unknown or pending, none is confirmed.

Confirming a backup or a former node states that it is deleted, which closes it in all reports,
also in later ones. A connector's target is confirmed for all erasures so far. Any other row
belongs to one erasure, and opens again if a retry finds more.

Examples:
  annals erasure confirm 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10 emitted-events --reason 'only amounts'
  annals erasure confirm 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10 node-files:4 --reason 'disk wiped' --yes")]
    Confirm {
        /// Id of the erasure.
        #[arg(add = ArgValueCandidates::new(complete::erasures))]
        id: String,
        /// Rows, as the report names them. `backup` selects all its backups, and `node-files` all
        /// its former nodes, but no former cluster.
        #[arg(value_name = "ROW", required = true)]
        rows: Vec<String>,
        /// Why the rows need no further action. It is kept permanently, so it must not contain
        /// personal data.
        #[arg(long, value_name = "TEXT")]
        reason: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// The flags that make a command wait for an erasure.
#[derive(clap::Args)]
pub(crate) struct Waiting {
    /// Wait until no copy is pending. Exits with code 0 if all copies are done, 6 if any is
    /// manual, and 5 at the timeout.
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time. The erasure continues.
    #[arg(long, value_name = "DURATION", value_parser = duration::time, default_value = "10m", requires = "wait")]
    timeout: Duration,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let erasures = connection.client()?.erasures();
    let format = connection.format();
    match command {
        Command::Create(arguments) => start::run(&erasures, arguments, format).await,
        Command::Show { id, waiting } => {
            let id = parse_id(&id)?;
            let mut report = erasures.status(id).await?;
            if waiting.wait {
                report = wait(&erasures, report, waiting.timeout).await?;
            }
            report::print(&report, format)?;
            require_done(&erasures, &report).await
        }
        Command::Ls { limit } => ls(&erasures, limit, format).await,
        Command::Retry {
            id,
            rebuild,
            emitted,
            waiting,
            consent,
        } => {
            let id = parse_id(&id)?;
            if rebuild {
                let what = "this rebuilds projections, which loses the effect of every event that \
                            retention has removed";
                consent.ask(what, "rebuild")?;
            }
            if emitted {
                let what = "this permanently erases the events that projections have emitted for the erased ones";
                consent.ask(what, "emitted")?;
            }
            let report = erasures.retry(id, Retry { rebuild, emitted }).await?;
            finish(&erasures, report, &waiting, format).await
        }
        Command::Confirm {
            id,
            rows,
            reason,
            consent,
        } => {
            let id = parse_id(&id)?;
            let what = format!(
                "this permanently records that no further action is needed for {}. A backup or a former node \
                 then counts as deleted in all reports, also in later ones",
                rows.join(", ")
            );
            consent.ask(&what, "confirm")?;
            let report = erasures.confirm(id, &rows, &reason).await?;
            Ok(report::print(&report, format)?)
        }
    }
}

fn parse_id(text: &str) -> Result<Uuid, Failure> {
    text.parse()
        .map_err(|_| Failure::usage(format!("the id of an erasure must be a UUID: {text}")))
}

/// Prints the report of a job that was just started, after waiting for it if that was requested.
async fn finish(
    erasures: &Erasures,
    report: Report,
    waiting: &Waiting,
    format: Format,
) -> Result<(), Failure> {
    let id = report.id;
    if !waiting.wait {
        report::print(&report, format)?;
        eprintln!("note: to wait for the copies, run: annals erasure show {id} --wait");
        return Ok(());
    }
    eprintln!("waiting for erasure {id}; it continues if you press Ctrl-C");
    let report = wait(erasures, report, waiting.timeout).await?;
    report::print(&report, format)?;
    require_done(erasures, &report).await
}

/// Returns the first report without a pending copy, or the latest one at the timeout or at a pause.
async fn wait(erasures: &Erasures, first: Report, timeout: Duration) -> Result<Report, Failure> {
    if first.state() != State::Pending {
        return Ok(first);
    }
    let mut progress = Progress::new();
    let on_progress = |report: &Report| progress.report(0, None, |_| describe_progress(report));
    Ok(erasures.wait(first.id, timeout, on_progress).await?)
}

fn describe_progress(report: &Report) -> String {
    let done = report.count(State::Done);
    let total = report.copies.len();
    let mut copies = report.copies.iter();
    match copies.find(|copy| copy.state == State::Pending) {
        Some(copy) => format!(
            "{done} of {total} copies done; waiting for {}",
            report::label(copy)
        ),
        None => format!("{done} of {total} copies done; the job is searching for further ones"),
    }
}

/// Turns the state of an erasure into the exit code.
async fn require_done(erasures: &Erasures, report: &Report) -> Result<(), Failure> {
    let id = report.id;
    match erasures.halt_of(report).await {
        Ok(None) => {}
        Ok(Some(halt)) => {
            let remedy = work::remedy(halt, "erasure", &id.to_string());
            let error =
                anyhow::anyhow!("erasure {id} is pending, and its job does not run; {remedy}");
            return Err(Failure::new(Code::Unavailable, error));
        }
        Err(error) => eprintln!("warning: cannot check whether the erasure is paused: {error}"),
    }
    match report.state() {
        State::Done => Ok(()),
        State::Pending => Err(Failure::new(
            Code::Unavailable,
            anyhow::anyhow!("erasure {id} is still pending; it continues in the background"),
        )),
        State::Manual => Err(Failure::new(
            Code::Unhealthy,
            anyhow::anyhow!(
                "erasure {id} needs manual action for {} of {} copies",
                report.count(State::Manual),
                report.copies.len()
            ),
        )),
    }
}

async fn ls(erasures: &Erasures, limit: u32, format: Format) -> Result<(), Failure> {
    let mut rows = Vec::new();
    let mut remaining = limit;
    let mut before = None;
    while remaining > 0 {
        let page = erasures.list(remaining.min(LIST_PAGE), before).await?;
        for report in page.erasures.iter().take(remaining as usize) {
            remaining -= 1;
            match format {
                Format::Json => output::json(&ErasureJson::new(report, rfc3339))?,
                Format::Table => rows.push(vec![
                    report.id.to_string(),
                    report.state().to_string(),
                    Time::from(report.requested_at).to_string(),
                    report
                        .completed_at
                        .map_or("-".to_owned(), |time| Time::from(time).to_string()),
                    report.requested_by.as_deref().unwrap_or("-").to_owned(),
                    report.subject(),
                    report.reason.clone(),
                ]),
            }
        }
        before = page.next;
        if before.is_none() {
            break;
        }
    }
    if format == Format::Table {
        let header = [
            "ID",
            "STATE",
            "REQUESTED",
            "COMPLETED",
            "BY",
            "ERASES",
            "REASON",
        ];
        output::table(&header, rows)?;
    }
    if before.is_some() {
        eprintln!("note: there are earlier erasures; raise --limit to list them");
    }
    Ok(())
}
