//! `annals erasure create`.

use annals_client::erasures::{
    ErasureJson, Erasures, EventReference, Preview, PreviewJson, Request, Subject,
};
use annals_client::{Error, Kind};
use clap_complete::engine::ArgValueCompleter;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::report;
use super::{Waiting, finish, parse_id};
use crate::complete;
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// Flags of `annals erasure create`.
#[derive(clap::Args)]
#[command(after_help = "\
A stream is deleted, and the content of all its events is removed, including hidden ones. Its name
and its metadata remain. A single event (--event) is redacted, which leaves a gap in its stream.

A single event disappears from all reads immediately. A stream reads as deleted immediately, but
`$all` and exports have its events until a job has redacted them. That job also removes their
copies: see `annals erasure show`. One erasure names up to 64 streams and events. If one of them
is rejected, for example because of a legal hold, nothing is erased, and the command exits with
code 4.

Examples:
  annals erasure create customer-7 --reason 'ticket 4711' --dry-run
  annals erasure create customer-7 cart-7 --event order-1@3 --reason 'ticket 4711'
  annals erasure create --event 1041 1077 --reason 'ticket 4711' --yes --wait")]
pub(crate) struct Arguments {
    /// Streams to erase.
    #[arg(value_name = "STREAM", required_unless_present = "events",
          add = ArgValueCompleter::new(complete::streams))]
    streams: Vec<String>,
    /// Single events to erase, each as a position or as STREAM@REVISION.
    #[arg(long = "event", value_name = "EVENT", num_args = 1..)]
    events: Vec<EventReference>,
    /// Also close the streams permanently, so that they can never be appended to again.
    #[arg(long, requires = "streams")]
    tombstone: bool,
    /// Why the events are erased, such as the number of a ticket. It is kept permanently, so it
    /// must not contain personal data.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Rebuild the projections whose states cannot be corrected otherwise. A rebuild also loses
    /// the effect of every event that retention has removed.
    #[arg(long)]
    rebuild: bool,
    /// Also redact the events that projections have emitted for the erased ones, and what follows
    /// from those. Otherwise they are kept, and the report lists them.
    #[arg(long)]
    emitted: bool,
    /// Id of the erasure, a UUID. Repeating the command with the same id has no further effect.
    /// Default: a random one.
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Show what would be erased and what would be kept, and change nothing.
    #[arg(long, conflicts_with_all = ["wait", "timeout"])]
    dry_run: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    consent: Consent,
}

/// The report of the erasure, or its preview with `--dry-run`.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum ErasureRequested<'a> {
    #[expect(dead_code, reason = "it describes what `report::print` prints")]
    Report(ErasureJson<'a>),
    Preview(PreviewJson<'a>),
}

/// Previews an erasure, asks for confirmation, and starts it.
pub(super) async fn run(
    erasures: &Erasures,
    arguments: Arguments,
    format: Format,
) -> Result<(), Failure> {
    let subject = Subject {
        events: arguments.events,
        streams: arguments.streams,
        tombstone: arguments.tombstone,
    };
    let mut request = Request::new(subject, arguments.reason);
    request.rebuild = arguments.rebuild;
    request.emitted = arguments.emitted;
    if let Some(id) = &arguments.id {
        request.id = parse_id(id)?;
    }

    if arguments.dry_run {
        if arguments.id.is_some() {
            require_unused(erasures, request.id).await?;
        }
        let preview = erasures.preview(&request).await?;
        if format == Format::Json {
            let preview = PreviewJson::new(&preview);
            return Ok(output::json(&ErasureRequested::Preview(preview))?);
        }
        for line in report::describe_preview(&request, &preview) {
            output::line(&line)?;
        }
        return Ok(());
    }

    // With `--yes` there is no preview. It ignores the id, so it could reject the retry of an erasure
    // that has already started.
    if !arguments.consent.is_given() {
        let preview = erasures.preview(&request).await?;
        confirm(&request, &preview, &arguments.consent)?;
    }

    let report = match erasures.start(&request).await {
        Ok(report) => report,
        Err(error) => return Err(start_failure(error, request.id)),
    };
    finish(erasures, report, &arguments.waiting, format).await
}

/// Fails if an erasure has this id. A preview ignores the id, and would list events that are not erased.
async fn require_unused(erasures: &Erasures, id: Uuid) -> Result<(), Failure> {
    match erasures.status(id).await {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => {
            let error = anyhow::anyhow!(
                "erasure {id} already exists, so nothing would be erased: the same request has no \
                 further effect, and any other is rejected"
            );
            Err(Failure::new(Code::Conflict, error))
        }
    }
}

/// Shows the preview on standard error, and asks for confirmation.
fn confirm(request: &Request, preview: &Preview, consent: &Consent) -> Result<(), Failure> {
    for line in report::describe_preview(request, preview) {
        eprintln!("{}", annals_client::printable::line(&line));
    }
    let events = report::events(preview.event_count);
    let name = match (&request.subject.streams[..], &preview.events[..]) {
        ([stream], _) if request.subject.events.is_empty() => stream.clone(),
        ([], [only]) if request.subject.events.len() == 1 || !preview.filtered => {
            format!("{}@{}", only.stream, only.revision)
        }
        _ => events.clone(),
    };
    let erased = report::erased_events(preview);
    consent.ask(&format!("this permanently erases {erased}"), &name)
}

/// Adds the id to an error after which the erasure may have started.
fn start_failure(error: Error, id: Uuid) -> Failure {
    if !error.is_retryable() {
        return error.into();
    }
    let advice = format!(
        "it is unknown whether erasure {id} has started; repeat the command with --id {id} --yes"
    );
    Failure::new(Code::Unavailable, anyhow::Error::new(error).context(advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_rejects_a_timeout() {
        let parse = |line: &str| crate::help::cli().try_get_matches_from(line.split(' '));
        let line = "annals erasure create s --reason r --dry-run";
        assert!(parse(line).is_ok());
        assert!(parse(&format!("{line} --timeout 1s")).is_err());
    }

    #[test]
    fn only_an_unknown_outcome_asks_for_a_retry_with_the_same_id() {
        let id = Uuid::new_v4();
        let flag = format!("--id {id}");
        let unknown = start_failure(Error::NoNode("timeout".to_owned()), id);
        assert!(unknown.text().contains(&flag), "{}", unknown.text());
        let rejected = start_failure(Error::Unauthenticated, id);
        assert!(!rejected.text().contains(&flag), "{}", rejected.text());
    }
}
