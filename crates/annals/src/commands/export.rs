//! `annals log export`: writes events as newline-delimited JSON.

mod file;

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use annals_backup::history::{self, EventSelection, Reader};
use annals_backup::line::{PortableEvent, Rolling};
use annals_client::event_json::EventJson;
use annals_client::printable;
use annals_client::system_streams::{StreamKind, kind_of};
use annals_client::{Client, Place};
use schemars::JsonSchema;
use serde::Serialize;

use self::file::ExportFile;
use crate::Connection;
use crate::commands::{NUMBER_MAX, cut_of, last_position, warn_scavenged};
use crate::failure::Failure;
use crate::output::Format;
use crate::progress::Progress;
use crate::when;

/// Flags of `annals log export`.
#[derive(clap::Args)]
#[command(after_help = "\
Each event is one line of JSON, as `annals stream read -o json` prints it. The line preserves
every byte of the data and the metadata. System streams, whose names start with $, are omitted
unless --system is given. Stream metadata is exported with its stream. The naming conventions
are exported unless --stream or --correlation is given. The event count, last position and hash
go to standard error.

With --stream, --prefix or --correlation, only the events that match at least one of them are
exported. Deleted, truncated and expired events are included until a scavenge removes them.
An exported stream has a placeholder of the type $erased for each redacted event. If a scavenge
has removed the last event of a stream, a line of the type $scavenged has its revision.

A new file is named FILE.partial until the export has succeeded. To resume an interrupted export
or to extend a complete one, pass the position of the last line to --after-position; --to then
appends to the file. --since and --until reject a position inside an append.

Examples:
  annals log export --to events.ndjson
  annals log export --prefix order- --after-position 120000 | gzip > orders.ndjson.gz
  annals log export --stream customer-42 --prefix order-42- --correlation checkout-1 --to person.ndjson
  annals log export --since 2026-01-01T00:00:00Z --until 2026-02-01T00:00:00Z --to january.ndjson")]
pub(crate) struct Arguments {
    /// File to write. Default: standard output.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,

    /// Export this stream. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = stored_stream)]
    stream: Vec<String>,

    /// Export the streams whose names start with this prefix. May be repeated.
    #[arg(long, value_name = "PREFIX")]
    prefix: Vec<String>,

    /// Export the events with this correlation id, from any stream. May be repeated.
    #[arg(long, value_name = "ID")]
    correlation: Vec<String>,

    /// Include system streams, such as those that store accounts.
    #[arg(long)]
    system: bool,

    /// Export only events after this position.
    #[arg(long, value_name = "POSITION")]
    after_position: Option<u64>,

    /// Export only events after this point in time: a position, a day in UTC, a timestamp with a
    /// time zone, or an age such as 2h.
    #[arg(long, value_name = "WHEN", value_parser = when::since, conflicts_with = "after_position")]
    since: Option<Place>,

    /// Export only events up to this point in time.
    #[arg(long, value_name = "WHEN", value_parser = when::until)]
    until: Option<Place>,
}

/// Result of an export. It goes to standard error, because the events may go to standard output.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Exported {
    /// Number of events.
    events: u64,
    /// Position of the last event.
    position: u64,
    /// Hash of the exported events, as 32 hexadecimal digits.
    hash: String,
    /// Position up to which scavenges may have removed events from the exported range, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    scavenged: Option<u64>,
    /// Position up to which erasures may have removed events from the exported range, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    erased: Option<u64>,
    /// Names of the legal holds in force, if there are any. An import does not place them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    holds: Vec<String>,
    /// The streams of --stream from which no event was exported, if there are any.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(default)]
    streams_without_events: BTreeSet<String>,
    /// The prefixes of --prefix for which no event was exported, if there are any.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(default)]
    prefixes_without_events: BTreeSet<String>,
    /// The ids of --correlation for which no event was exported, if there are any.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(default)]
    correlations_without_events: BTreeSet<String>,
}

/// Rejects the name of an index. No event belongs to one, so the export would be empty.
fn stored_stream(name: &str) -> Result<String, &'static str> {
    if kind_of(name) == Some(StreamKind::Index) {
        return Err(
            "an index cannot be exported; use --prefix or --correlation, or name its streams",
        );
    }
    Ok(name.to_owned())
}

pub(crate) async fn run(arguments: Arguments, connection: &Connection) -> Result<(), Failure> {
    if let Some(path) = &arguments.to {
        annals_backup::place::check_local(path)?;
    }
    let client = connection.client()?;
    let mut streams_without_events = BTreeSet::from_iter(arguments.stream.iter().cloned());
    let mut prefixes_without_events = BTreeSet::from_iter(arguments.prefix.iter().cloned());
    let mut correlations_without_events =
        BTreeSet::from_iter(arguments.correlation.iter().cloned());
    let selection = EventSelection {
        streams: arguments.stream,
        correlations: arguments.correlation,
        prefixes: arguments.prefix,
        system: arguments.system,
    };

    // The bounds are checked before the file is created.
    let after = match arguments.since {
        Some(since) => Some(boundary(&client, since).await?),
        None => arguments.after_position,
    };
    let mut until = None;
    if let Some(at) = arguments.until {
        let log_end = client.linearizable().events().end().await?;
        until = Some(boundary(&client, at).await?.min(log_end));
    }

    // Find out whether a scavenge affects the range.
    let mut scavenged = scavenged_through(&client, after).await?;

    // The same for erasures and legal holds. A caller that may not read them gets no warning.
    let mut erased = erased_through(&client, after).await?;
    let holds = if_offered(history::holds_in_force(&client).await)?.unwrap_or_default();
    let end = match until {
        Some(until) => Some(until),
        None => last_position(&client).await,
    };

    // An export that is denied, or cannot reach a node, fails here and touches no file.
    let mut reader = Reader::for_export(&client, selection, after);
    if let Some(until) = until {
        reader = reader.until(until);
    }
    let mut next = Ok(reader.next().await?);

    // Open the output. A resumed export appends to its file.
    let file = match &arguments.to {
        None => None,
        Some(path) => Some(ExportFile::open(path, arguments.after_position.is_some())?),
    };
    let out: Box<dyn Write + Send> = match &file {
        None => Box::new(io::stdout()),
        Some(file) => Box::new(file.file().try_clone()?),
    };
    let is_terminal = file.is_none() && io::IsTerminal::is_terminal(&io::stdout());
    let mut out = BufWriter::with_capacity(1024 * 1024, out);
    let continues_file = match &file {
        Some(file) => file.file().metadata()?.len() > 0,
        None => false,
    };
    if let Some(resumed) = arguments.after_position
        && !continues_file
        && end.is_some_and(|end| resumed < end)
    {
        // The unread events of the reader can block its connection.
        warn_if_partial(&client.with_own_connection(), resumed).await;
    }

    // Write the events. A read error is returned only after the summary.
    let mut progress = Progress::new();
    let mut hash = Rolling::new(true);
    let mut events = 0_u64;
    let mut last = after.unwrap_or(0);
    let result: Result<(), annals_backup::Error> = loop {
        let event = match next {
            Ok(Some(event)) => event,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };
        if !correlations_without_events.is_empty()
            && let Some(id) = reader.correlation_of(&event)
        {
            correlations_without_events.remove(&id);
        }
        let position = event.position;
        let revision = event.revision;
        let encoded = EventJson::new(&event).to_line();
        let event = PortableEvent::from(event);
        let encoded = if is_terminal {
            printable::json(&encoded)
        } else {
            encoded.as_str().into()
        };
        out.write_all(encoded.as_bytes())?;
        out.write_all(b"\n")?;
        hash.add(&event, revision);
        streams_without_events.remove(&event.stream);
        prefixes_without_events.retain(|prefix| !event.stream.starts_with(prefix.as_str()));
        events += 1;
        last = position;
        progress.report(last, end, |seconds| {
            format!(
                "exported {events} events, to position {last}, {:.0} events/s",
                events as f64 / seconds.max(0.001)
            )
        });
        next = reader.next().await;
    };
    drop(progress);

    // The start may be beyond the end of the log. Only Annals servers support this request.
    if events == 0
        && let Ok(log_end) = client.linearizable().events().end().await
    {
        last = last.min(log_end);
    }

    // Keep what was read, even if the server failed.
    out.flush()?;
    if let Some(file) = &file {
        file.file().sync_all()?;
        if result.is_ok() {
            file.complete()?;
        }
    }

    // A scavenge or an erasure may have started meanwhile. The unread events of the reader can block its connection.
    if result.is_ok() {
        let client = client.with_own_connection();
        scavenged = scavenged.max(scavenged_through(&client, after).await?);
        erased = erased.max(erased_through(&client, after).await?);
    }
    match connection.format() {
        Format::Json => {
            let exported = Exported {
                events,
                position: last,
                hash: hash.to_string(),
                scavenged,
                erased,
                holds,
                streams_without_events,
                prefixes_without_events,
                correlations_without_events,
            };
            eprintln!(
                "{}",
                serde_json::to_string(&exported).map_err(io::Error::from)?
            );
        }
        Format::Table => {
            if let Some(through) = scavenged {
                warn_scavenged(through);
            }
            if let Some(through) = erased {
                eprintln!(
                    "warning: the history may be incomplete: an erasure has removed events before position {through}"
                );
            }
            if scavenged.is_some() || erased.is_some() {
                warn_about_lost_tags();
            }
            warn_about_holds(&holds);
            if result.is_ok() {
                for stream in &streams_without_events {
                    eprintln!(
                        "warning: stream {stream:?} has no events in this export; check its name"
                    );
                }
                for prefix in &prefixes_without_events {
                    eprintln!(
                        "warning: no stream with the prefix {prefix:?} has events in this export"
                    );
                }
                for id in &correlations_without_events {
                    eprintln!("warning: no event in this export has the correlation id {id:?}");
                }
            }
            eprintln!("exported {events} events, to position {last}, hash {hash}");
            if let Some(file) = &file
                && result.is_err()
            {
                eprintln!(
                    "warning: {} is incomplete; continue with --after-position {last}",
                    file.path().display()
                );
            }
        }
    }
    Ok(result?)
}

/// Returns the position up to which scavenges may have removed events, if it is beyond `after`. Only Annals
/// servers support this request.
async fn scavenged_through(client: &Client, after: Option<u64>) -> Result<Option<u64>, Failure> {
    let located = client.events().locate(Place::Position(0), None).await;
    let located = if_offered(located.map_err(annals_backup::Error::from))?;
    Ok(located
        .and_then(|located| located.scavenged)
        .filter(|through| *through > after.unwrap_or(0)))
}

/// Returns the position of the latest redaction, if it is beyond `after` and the caller may know it.
async fn erased_through(client: &Client, after: Option<u64>) -> Result<Option<u64>, Failure> {
    let last_redaction = if_offered(history::last_redaction(client).await)?.flatten();
    Ok(last_redaction.filter(|through| *through > after.unwrap_or(0)))
}

/// Returns the result of a request, or `None` if the server does not offer it to this caller.
///
/// # Errors
/// The cluster is unavailable. An export that continued would lack its warnings.
pub(super) fn if_offered<T>(result: Result<T, annals_backup::Error>) -> Result<Option<T>, Failure> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(annals_backup::Error::Cluster(error)) if error.is_retryable() => Err(error.into()),
        Err(_) => Ok(None),
    }
}

/// Warns that an import lacks what the source keeps of its erased and scavenged events.
pub(super) fn warn_about_lost_tags() {
    eprintln!(
        "warning: an import does not copy the tags and types of erased or scavenged events. Such events no longer fail \
         conditions in the target, so a unique name that one of them took is free there. A backup keeps them"
    );
}

/// Warns that the legal holds with these names do not follow their events into another cluster.
pub(super) fn warn_about_holds(holds: &[String]) {
    if let Some(example) = holds.first() {
        eprintln!(
            "warning: the source has {} legal holds, such as {example:?}. An import does not place them: use `annals \
             hold create` in the target before a scavenge runs there",
            holds.len()
        );
    }
}

/// Returns the position of a bound of the export, which may be beyond the end of the log.
///
/// # Errors
/// It is inside an append (exit code 2). The message names the nearest valid positions.
async fn boundary(client: &Client, at: Place) -> Result<u64, Failure> {
    if let Place::Position(position) = at
        && position > client.linearizable().events().end().await?
    {
        return Ok(position.min(NUMBER_MAX));
    }
    let located = client.events().locate(at, None).await?;
    match cut_of(&located) {
        Some(cut) => Err(Failure::usage(cut)),
        None => Ok(located.position.unwrap_or(0)),
    }
}

/// Warns if an export starts inside an append. This is allowed, because an earlier export may have
/// been interrupted there. Only Annals servers support the check.
async fn warn_if_partial(client: &Client, after: u64) {
    if let Ok(located) = client.events().locate(Place::Position(after), None).await
        && let Some(cut) = cut_of(&located)
    {
        eprintln!("warning: the export starts in the middle of an append; {cut}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_rejected_as_a_stream() {
        for name in ["$tag-student:s7", "$ce-order", "$et-Placed", "$bc-1"] {
            assert!(stored_stream(name).is_err(), "{name}");
        }
        for name in ["order-1", "$$order-1", "$audit"] {
            assert_eq!(stored_stream(name).as_deref(), Ok(name));
        }
    }
}
