//! `annals stream append`: one event, or many from standard input.

use std::io::IsTerminal as _;

use annals_client::event_json::{EventInput, add_tags};
use annals_client::{
    Appended, Client, Condition, ConditionalAppend, Error, EventQuery, Expected, NewEvent,
};
use anyhow::Context as _;
use clap_complete::engine::ArgValueCompleter;
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use uuid::Uuid;

use super::{expected, print_written};
use crate::commands::{known_names, no_match};
use crate::failure::Failure;
use crate::output::Format;
use crate::{complete, event_query};

/// Maximum number of events in one append when many come from standard input.
const BATCH_EVENTS: usize = 500;
/// Size of data and metadata, in bytes, at which a batch is sent.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// Size of the input, in bytes, above which it cannot be one append with a condition.
const CONDITIONAL_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(clap::Args)]
pub(crate) struct Append {
    /// Name of the stream.
    #[arg(add = ArgValueCompleter::new(complete::streams))]
    stream: String,
    /// The event's type.
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// The event's data: JSON, @FILE, or - for standard input.
    #[arg(
        long,
        value_name = "JSON|@FILE|-",
        requires = "event_type",
        allow_hyphen_values = true
    )]
    data: Option<String>,
    /// The event's metadata: JSON, or @FILE.
    #[arg(long, value_name = "JSON|@FILE", requires = "event_type")]
    metadata: Option<String>,
    /// A tag of the event. May be repeated. Tags cannot be erased, so hash personal identifiers.
    #[arg(long = "tag", value_name = "TAG", requires = "event_type")]
    tags: Vec<String>,
    /// Id of the event. Appending the same id again is idempotent.
    #[arg(long, value_name = "UUID", requires = "event_type")]
    id: Option<Uuid>,
    /// Store the data as binary instead of JSON.
    #[arg(long, requires = "event_type")]
    binary: bool,
    /// Expected state of the stream: any, no-stream, exists, or its last revision.
    #[arg(long, value_parser = expected, default_value = "any")]
    expect: Expected,
    #[command(flatten)]
    fail_if: FailIf,
    /// The condition ignores the events up to this position. Without it, no event may match at all.
    #[arg(long, value_name = "POSITION", requires = "FailIf")]
    after: Option<u64>,
}

/// Flags for the query of a condition.
#[derive(clap::Args)]
struct FailIf {
    /// Reject the append if an event has this tag, and a type of --fail-if-type if that is given. If
    /// it is repeated, only an event with all of the tags counts.
    #[arg(long, value_name = "TAG")]
    fail_if_tag: Vec<String>,
    /// Reject the append if an event has this type, and all tags of --fail-if-tag. May be repeated.
    #[arg(long, value_name = "TYPE")]
    fail_if_type: Vec<String>,
    /// Reject the append if an event matches any item of this query:
    /// {"items": [{"types": […], "tags": […]}, …]}.
    #[arg(long, value_name = "JSON", value_parser = event_query::parse,
          conflicts_with_all = ["fail_if_tag", "fail_if_type"])]
    fail_if_query: Option<EventQuery>,
}

impl FailIf {
    fn condition(self, after: Option<u64>) -> Option<Condition> {
        let flags = event_query::of_flags(self.fail_if_type, self.fail_if_tag);
        Some(Condition {
            fail_if_events_match: self.fail_if_query.or(flags)?,
            after: after.unwrap_or(0),
        })
    }
}

pub(super) async fn append(
    client: &Client,
    command: Append,
    format: Format,
) -> Result<(), Failure> {
    no_match::check_system_name(&command.stream);
    let condition = command.fail_if.condition(command.after);
    let Some(event_type) = command.event_type else {
        return append_lines(client, &command.stream, command.expect, condition, format).await;
    };
    let data = command.data.as_deref();
    let metadata = command.metadata.as_deref();
    let mut event = event_of_flags(event_type, data, metadata, command.binary).await?;
    if let Some(id) = command.id {
        event.id = id;
    }
    let event = add_tags(&command.stream, event, command.tags)
        .map_err(|error| Failure::usage(error.to_string()))?;
    let data = event.data.clone();
    let appended = send(
        client,
        &command.stream,
        command.expect,
        condition,
        vec![event],
    )
    .await?;
    known_names::check_event(client, &command.stream, &data).await;
    print_written(
        &command.stream,
        "1 event",
        appended.revision,
        appended.position,
        1,
        format,
    )
}

/// Builds an event from the flags `--type`, `--data`, `--metadata` and `--binary`.
pub(crate) async fn event_of_flags(
    event_type: String,
    data: Option<&str>,
    metadata: Option<&str>,
    is_binary: bool,
) -> Result<NewEvent, Failure> {
    let data = match data {
        None => Vec::new(),
        Some(data) => payload(data).await?,
    };
    let json = !is_binary && !data.is_empty();
    if json {
        annals_json::from_slice::<&RawValue>(&data).map_err(|error| {
            Failure::usage(format!(
                "the data is not JSON ({error}); use --binary for other data"
            ))
        })?;
    }
    let mut event = NewEvent::new(event_type, json, data);
    if let Some(metadata) = metadata {
        event.metadata = payload(metadata).await?.into();
    }
    Ok(event)
}

/// Sends one append. Without a condition it uses the official protocol, which any server understands.
async fn send(
    client: &Client,
    stream: &str,
    expect: Expected,
    condition: Option<Condition>,
    events: Vec<NewEvent>,
) -> Result<Appended, Error> {
    if condition.is_none() {
        return client.append(stream, expect, events).await;
    }
    let mut checks = Vec::new();
    if expect != Expected::Any {
        checks.push((stream.to_owned(), expect));
    }
    let events = events.into_iter().map(|event| (stream.to_owned(), event));
    let append = ConditionalAppend {
        events: events.collect(),
        checks,
        condition,
    };
    let appended = client.append_if(&append).await?;
    Ok(Appended {
        revision: appended.revisions.get(stream).copied(),
        position: Some(appended.position),
    })
}

async fn payload(text: &str) -> Result<Vec<u8>, Failure> {
    if text == "-" {
        let mut bytes = Vec::new();
        tokio::io::stdin().read_to_end(&mut bytes).await?;
        return Ok(bytes);
    }
    match text.strip_prefix('@') {
        Some(file) => Ok(tokio::fs::read(file)
            .await
            .with_context(|| format!("cannot read {file}"))?),
        None => Ok(text.as_bytes().to_vec()),
    }
}

async fn append_lines(
    client: &Client,
    stream: &str,
    expect: Expected,
    condition: Option<Condition>,
    format: Format,
) -> Result<(), Failure> {
    if std::io::stdin().is_terminal() {
        return Err(Failure::usage(
            "pass --type and --data, or provide events on standard input, one JSON object per line",
        ));
    }
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut appender = Appender {
        client,
        stream,
        expect,
        condition,
        batch: Vec::new(),
        bytes: 0,
        written: 0,
        last: None,
    };
    let mut number = 0u64;
    let mut input_bytes = 0;
    while let Some(line) = lines.next_line().await? {
        number += 1;
        if line.trim().is_empty() {
            continue;
        }
        input_bytes += line.len();
        if appender.condition.is_some() && input_bytes > CONDITIONAL_BYTES_MAX {
            return Err(Failure::usage(format!(
                "with a condition, the input is one append and must not exceed {CONDITIONAL_BYTES_MAX} bytes"
            )));
        }
        let event = EventInput::for_append(&line, Some(stream))
            .and_then(|input| input.into_event(stream, Uuid::now_v7()))
            .map_err(|error| Failure::usage(format!("line {number}: {error}")))?;
        appender
            .push(event)
            .await
            .map_err(|failure| appender.failed(failure))?;
    }
    if appender.condition.is_some() && appender.batch.is_empty() {
        return Err(Failure::usage(
            "an append with a condition needs at least one event",
        ));
    }
    appender
        .flush()
        .await
        .map_err(|failure| appender.failed(failure))?;
    let (revision, position) = appender.last.map_or((None, None), |appended| {
        (appended.revision, appended.position)
    });
    print_written(
        stream,
        &format!("{} events", appender.written),
        revision,
        position,
        appender.written,
        format,
    )
}

/// Collects events and appends them in batches.
struct Appender<'a> {
    client: &'a Client,
    stream: &'a str,
    expect: Expected,
    /// With a condition all events are one batch, because it must hold for all of them or none.
    condition: Option<Condition>,
    batch: Vec<NewEvent>,
    bytes: usize,
    written: usize,
    last: Option<Appended>,
}

impl Appender<'_> {
    async fn push(&mut self, event: NewEvent) -> Result<(), Error> {
        self.bytes += event.data.len() + event.metadata.len();
        self.batch.push(event);
        let is_full = self.batch.len() >= BATCH_EVENTS || self.bytes >= BATCH_BYTES;
        if is_full && self.condition.is_none() {
            self.flush().await
        } else {
            Ok(())
        }
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let Some(last_data) = self.batch.last().map(|event| event.data.clone()) else {
            return Ok(());
        };
        let batch = std::mem::take(&mut self.batch);
        self.bytes = 0;
        let events = batch.len();
        let appended = send(
            self.client,
            self.stream,
            self.expect,
            self.condition.clone(),
            batch,
        )
        .await?;
        // Of settings and metadata, only the latest event counts.
        known_names::check_event(self.client, self.stream, &last_data).await;
        self.written += events;
        // The expected revision applies to the input as a whole, so each batch must follow the
        // previous one.
        self.expect = match (self.expect, appended.revision) {
            (Expected::NoStream | Expected::Exactly(_), Some(revision)) => {
                Expected::Exactly(revision)
            }
            (expect, _) => expect,
        };
        self.last = Some(appended);
        Ok(())
    }

    fn failed(&self, error: Error) -> Failure {
        if self.written > 0 {
            eprintln!("{} events were appended before the failure", self.written);
        }
        error.into()
    }
}
