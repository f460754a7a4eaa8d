//! Starts an erasure, for `annals event redact` and `annals stream erase`.

use annals_client::erasures::{EventReference, Preview, Request, Subject};
use annals_client::{Client, Error};
use clap_complete::engine::ArgValueCompleter;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::report::{self, ErasurePreview, ErasureReport};
use super::{Waiting, finish, parse_id};
use crate::complete;
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// The flags of every command that starts an erasure.
#[derive(clap::Args)]
pub(crate) struct Options {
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
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    consent: Consent,
}

/// Flags of `annals stream erase`.
#[derive(clap::Args)]
#[command(after_help = "\
Deletes the streams, and permanently removes the content of all their events, including hidden
ones. A job then removes their copies: see `annals erasure status`. The names of the streams and
their metadata remain. One erasure names up to 64 streams and events. If one of them is rejected,
nothing is erased.

Examples:
  annals stream erase customer-7 --reason 'ticket 4711' --dry-run
  annals stream erase customer-7 cart-7 --event order-1@3 --reason 'ticket 4711'
  annals stream erase customer-7 --reason 'ticket 4711' --tombstone --yes --wait")]
pub(crate) struct EraseStream {
    /// Names of the streams.
    #[arg(value_name = "STREAM", required = true, add = ArgValueCompleter::new(complete::streams))]
    streams: Vec<String>,
    /// Also redact this event of another stream, as a position or as STREAM@REVISION. Can be repeated.
    #[arg(long = "event", value_name = "EVENT")]
    events: Vec<EventReference>,
    /// Also close the streams permanently, so that they can never be appended to again.
    #[arg(long)]
    tombstone: bool,
    #[command(flatten)]
    options: Options,
}

/// The report of the erasure, or its preview with `--dry-run`.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum ErasureRequested {
    #[expect(dead_code, reason = "it describes what `report::print` prints")]
    Report(ErasureReport),
    Preview(ErasurePreview),
}

pub(crate) async fn erase_stream(
    client: &Client,
    command: EraseStream,
    format: Format,
) -> Result<(), Failure> {
    let subject = Subject {
        events: command.events,
        streams: command.streams,
        tombstone: command.tombstone,
    };
    run(client, subject, command.options, format).await
}

/// Previews an erasure, asks for confirmation, and starts it.
pub(crate) async fn run(
    client: &Client,
    subject: Subject,
    options: Options,
    format: Format,
) -> Result<(), Failure> {
    let erasures = client.erasures();
    let mut request = Request::new(subject, options.reason);
    request.rebuild = options.rebuild;
    request.emitted = options.emitted;
    if let Some(id) = &options.id {
        request.id = parse_id(id)?;
    }

    if options.dry_run {
        let preview = erasures.preview(&request).await?;
        if format == Format::Json {
            let preview = ErasurePreview::of(&preview);
            return Ok(output::json(&ErasureRequested::Preview(preview))?);
        }
        for line in report::describe_preview(&request, &preview) {
            output::line(&line)?;
        }
        return Ok(());
    }

    // With `--yes` there is no preview. It ignores the id, so it could reject the retry of an erasure
    // that has already started.
    if !options.consent.is_given() {
        let preview = erasures.preview(&request).await?;
        confirm(&request, &preview, &options.consent)?;
    }

    let report = match erasures.start(&request).await {
        Ok(report) => report,
        Err(error) => return Err(start_failure(error, request.id)),
    };
    finish(&erasures, report, &options.waiting, format).await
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
    fn only_an_unknown_outcome_asks_for_a_retry_with_the_same_id() {
        let id = Uuid::new_v4();
        let flag = format!("--id {id}");
        let unknown = start_failure(Error::NoNode("timeout".to_owned()), id);
        assert!(unknown.text().contains(&flag), "{}", unknown.text());
        let rejected = start_failure(Error::Unauthenticated, id);
        assert!(!rejected.text().contains(&flag), "{}", rejected.text());
    }
}
