//! `annals stream`: appends to, reads and manages streams.

mod append;

use annals_client::system_streams::names;
use annals_client::{
    Client, Cursor, Direction, Error, Expected, Place, Query, ReadOptions, Resolved, Source,
};
use annals_proto::annals::v1::list_streams_reply::Stream;
use clap_complete::engine::ArgValueCompleter;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

pub(super) use self::append::event_of_flags;
use self::append::{Append, append};
use crate::Connection;
use crate::commands::{
    cursor, follow, hold, known_names, no_match, print_query, print_read, subscription_cursor,
};
use crate::consent::Consent;
use crate::events::{Events, LocalFilter, Numbering};
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Output, Time};
use crate::when::{self, TimeRange};
use crate::{complete, csv};

/// Number of streams per request.
const LIST_PAGE: u32 = 1_000;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Append one event, or many from standard input.
    #[command(after_help = "\
Without --type, standard input must contain one JSON object per line:
  {\"type\": \"OrderPlaced\", \"data\": {…}, \"metadata\": {…}, \"tags\": […], \"id\": \"…\"}
Only the type is required. Use dataBase64 and metadataBase64 for bytes that are not JSON. A line
can also be an event as a read or an export prints it.

With a condition (--fail-if-…), all events are one atomic append. If an event after the position
--after matches the condition, nothing is written and the command exits with code 4.

Examples:
  annals stream append orders-1 --type OrderPlaced --data '{\"total\": 42}'
  annals stream append orders-1 --expect no-stream < events.ndjson
  annals stream append seats --type Reserved --tag seat:4a --fail-if-tag seat:4a --after 41")]
    Append(Append),
    /// Print the events of a stream.
    #[command(after_help = "\
Examples:
  annals stream read orders-1
  annals stream read orders-1 --at 2026-01-31T12:00:00Z
  annals stream read account-7 --since 2024-01 --until 2024-01 --type Deposited -o csv
  annals stream read orders-1 --snapshot cart-3
  annals stream read '$ce-orders' --resolve-links --backwards --limit 10 -o json")]
    Read(Read),
    /// Print the events of a stream as they arrive.
    #[command(after_help = "\
Examples:
  annals stream tail orders-1
  annals stream tail orders-1 --since 2h
  annals stream tail '$ce-orders' --resolve-links --from start -o json")]
    Tail {
        /// Name of the stream.
        #[arg(add = ArgValueCompleter::new(complete::streams))]
        stream: String,
        /// First event to print: start, end, or a revision.
        #[arg(long, value_parser = cursor, default_value = "end")]
        from: Cursor,
        /// Start after this point in time: a position, a day in UTC, a timestamp with a time zone,
        /// or an age such as 2h.
        #[arg(long, value_name = "WHEN", value_parser = when::since, conflicts_with = "from")]
        since: Option<Place>,
        /// Resolve links to the events they point to.
        #[arg(long)]
        resolve_links: bool,
        /// Stop after this many events.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
    },
    /// Print the events of a stream between two points in time.
    #[command(after_help = "\
Examples:
  annals stream diff orders-1 --at 2026-01-31T12:00:00Z --at 2026-01-31T13:00:00Z
  annals stream diff orders-1 --at 2h")]
    Diff {
        /// Name of the stream.
        #[arg(add = ArgValueCompleter::new(complete::streams))]
        stream: String,
        /// A point in time: a position, a day in UTC, a timestamp with a time zone, or an age such
        /// as 2h. Pass it twice for a range, or once for all events since then.
        #[arg(long, value_name = "WHEN", value_parser = when::until, required = true)]
        at: Vec<Place>,
        /// Resolve links to the events they point to.
        #[arg(long)]
        resolve_links: bool,
    },
    /// List streams, sorted by name.
    #[command(after_help = "\
Examples:
  annals stream ls
  annals stream ls --prefix orders- --limit 20 -o json")]
    Ls {
        /// List only streams whose names start with this prefix.
        #[arg(long, default_value = "")]
        prefix: String,
        /// List only streams after this name.
        #[arg(long, default_value = "", value_name = "STREAM")]
        after: String,
        /// List at most this many streams.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
        /// Include system streams, whose names start with $.
        #[arg(long)]
        system: bool,
    },
    /// Show the state and the metadata of a stream.
    #[command(after_help = "\
Examples:
  annals stream show orders-1
  annals stream show orders-1 -o json")]
    Show {
        /// Name of the stream.
        #[arg(add = ArgValueCompleter::new(complete::streams))]
        stream: String,
    },
    /// Soft-delete a stream. Its events are hidden, and it can be appended to again.
    #[command(after_help = "\
Examples:
  annals stream delete orders-1
  annals stream delete orders-1 --expect 41 --yes")]
    Delete {
        /// Name of the stream.
        #[arg(add = ArgValueCompleter::new(complete::streams))]
        stream: String,
        /// Expected state of the stream: any, no-stream, exists, or its last revision.
        #[arg(long, value_parser = expected, default_value = "any")]
        expect: Expected,
        #[command(flatten)]
        consent: Consent,
    },
    /// Permanently delete a stream (hard delete). It can never be appended to again.
    #[command(after_help = "\
Examples:
  annals stream tombstone orders-1
  annals stream tombstone orders-1 --expect 41 --yes")]
    Tombstone {
        /// Name of the stream.
        #[arg(add = ArgValueCompleter::new(complete::streams))]
        stream: String,
        /// Expected state of the stream: any, no-stream, exists, or its last revision.
        #[arg(long, value_parser = expected, default_value = "any")]
        expect: Expected,
        #[command(flatten)]
        consent: Consent,
    },
    /// Show or change the metadata of a stream.
    Meta {
        #[command(subcommand)]
        command: Meta,
    },
}

#[derive(clap::Args)]
pub(crate) struct Read {
    /// Name of the stream.
    #[arg(add = ArgValueCompleter::new(complete::streams))]
    stream: String,
    /// First event to print: start, end, or a revision.
    #[arg(long, value_parser = cursor, conflicts_with_all = ["at", "since", "until", "hidden"])]
    from: Option<Cursor>,
    #[command(flatten)]
    range: TimeRange,
    /// Print only events of this type. May be repeated. Implies --resolve-links.
    #[arg(long = "type", value_name = "TYPE", conflicts_with = "snapshot")]
    types: Vec<String>,
    /// Print the latest events first.
    #[arg(long)]
    backwards: bool,
    /// Print at most this many events.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Resolve links to the events they point to.
    #[arg(long)]
    resolve_links: bool,
    /// Start with the most advanced snapshot of this name, then print the events after it.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "since", "backwards", "hidden"])]
    snapshot: Option<String>,
    /// Also print truncated, expired and deleted events, unless a scavenge has removed them.
    #[arg(long)]
    hidden: bool,
}

#[derive(clap::Subcommand)]
pub(crate) enum Meta {
    /// Print the metadata of a stream.
    #[command(after_help = "\
Examples:
  annals stream meta show orders-1
  annals stream meta show orders-1 -o json")]
    Show {
        /// Name of the stream.
        #[arg(add = ArgValueCompleter::new(complete::streams))]
        stream: String,
    },
    /// Replace the metadata of a stream.
    #[command(after_help = "\
Keys that are not given are removed. The retention settings $maxAge, $maxCount and $tb hide
events, which the next scavenge removes permanently. Changing one of them requires
confirmation if the stream has events.

Examples:
  annals stream meta set orders-1 '{\"$maxCount\": 100}' --yes
  annals stream meta set orders-1 '{\"$maxAge\": 86400, \"owner\": \"shop\"}'")]
    Set {
        /// Name of the stream.
        #[arg(add = ArgValueCompleter::new(complete::streams))]
        stream: String,
        /// The new metadata, a JSON object.
        json: String,
        /// Expected state of the metastream: any, no-stream, exists, or its last revision.
        #[arg(long, value_parser = expected, default_value = "any")]
        expect: Expected,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Parses `any`, `no-stream`, `exists` or a revision.
fn expected(text: &str) -> Result<Expected, String> {
    match text {
        "any" => Ok(Expected::Any),
        "no-stream" => Ok(Expected::NoStream),
        "exists" => Ok(Expected::Exists),
        revision => revision
            .parse()
            .map(Expected::Exactly)
            .map_err(|_| "expected any, no-stream, exists or a revision".to_owned()),
    }
}

/// Result of a write.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Written {
    /// Name of the stream.
    stream: String,
    /// Revision of the last event in the stream; null if the write deleted the stream or left it
    /// empty.
    revision: Option<u64>,
    /// Position of the last event in the log; null if the server did not return it.
    position: Option<u64>,
    /// Number of events that were written.
    events: usize,
}

/// A stream in a list.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Listed {
    /// Name of the stream.
    stream: String,
    /// Revision of its last event; null if it has none.
    last_revision: Option<u64>,
    /// State of the stream. An ended stream has a tombstone and can never be appended to again.
    #[schemars(extend("enum" = ["live", "deleted", "ended"]))]
    state: &'static str,
}

/// A stream.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Described {
    /// Name of the stream.
    stream: String,
    /// State of the stream. An ended stream has a tombstone and can never be appended to again.
    #[schemars(extend("enum" = ["live", "deleted", "ended"]))]
    state: &'static str,
    /// Revision of its last event, visible or not; null if it has none.
    last_revision: Option<u64>,
    /// Revision of the first visible event. This and the next three properties are null if no event
    /// is visible.
    first_visible_revision: Option<u64>,
    /// Time at which the first visible event was written.
    first_created: Option<Time>,
    /// Time at which the last visible event was written.
    last_created: Option<Time>,
    /// Position of the last visible event in the log.
    last_position: Option<u64>,
    /// Its metadata; null if it has none, or if that cannot be decoded as a JSON object.
    metadata: Option<Metadata>,
    /// Names of the legal holds that cover it; null if they are unknown, because only
    /// administrators can list them.
    holds: Option<Vec<String>>,
}

/// Metadata of a stream. Keys that the server interprets start with $; applications may use all
/// other keys.
pub(crate) type Metadata = Map<String, Value>;

/// Parses metadata.
fn parse_metadata(json: &str) -> Result<Metadata, Failure> {
    annals_json::object(json.as_bytes()).map_err(|error| {
        Failure::new(
            Code::Failed,
            anyhow::anyhow!("the metadata is not a JSON object ({error}): {json}"),
        )
    })
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let format = connection.format();
    let output = connection.output;
    match command {
        Command::Append(command) => append(&client, command, format).await,
        Command::Read(command) => read(&client, command, output).await,
        Command::Tail {
            stream,
            from,
            since,
            resolve_links,
            limit,
        } => {
            let subscription = match since {
                None => {
                    client
                        .subscribe(Source::Stream {
                            name: stream.clone(),
                            from: subscription_cursor(from),
                            resolve_links,
                        })
                        .await?
                }
                after => {
                    let query = Query {
                        stream: Some(stream.clone()),
                        after,
                        resolve_links,
                        ..Query::default()
                    };
                    client.events().watch(query).await?
                }
            };
            // The unread events of the subscription can block its connection.
            no_match::check_stream(&client.with_own_connection(), &stream).await;
            let events = Events::new(output, Numbering::Revision);
            follow(subscription, events.only(LocalFilter::default(), limit)).await
        }
        Command::Diff {
            stream,
            at,
            resolve_links,
        } => diff(&client, stream, &at, resolve_links, output).await,
        Command::Ls {
            prefix,
            after,
            limit,
            system,
        } => ls(&client, &prefix, after, limit, system, output).await,
        Command::Show { stream } => info(&client, &stream, format).await,
        Command::Delete {
            stream,
            expect,
            consent,
        } => {
            consent.ask(
                &format!("this hides all events of the stream {stream}"),
                &stream,
            )?;
            let deleted = client.delete(&stream, expect).await?;
            print_written(&stream, "deleted", None, deleted.position, 0, format)
        }
        Command::Tombstone {
            stream,
            expect,
            consent,
        } => {
            consent.ask(
                &format!("this permanently deletes the stream {stream}"),
                &stream,
            )?;
            no_match::check_stream(&client, &stream).await;
            let ended = client.tombstone(&stream, expect).await?;
            print_written(
                &stream,
                "permanently deleted",
                None,
                ended.position,
                0,
                format,
            )
        }
        Command::Meta {
            command: Meta::Show { stream },
        } => match client.metadata(&stream).await? {
            Some((_, json)) => {
                let json = String::from_utf8_lossy(&json);
                match format {
                    Format::Json => Ok(output::json(&parse_metadata(&json)?)?),
                    Format::Table => Ok(output::lines(&json)?),
                }
            }
            None => Err(Failure::new(
                Code::NotFound,
                anyhow::anyhow!("stream \"{stream}\" has no metadata"),
            )),
        },
        Command::Meta {
            command:
                Meta::Set {
                    stream,
                    json,
                    expect,
                    consent,
                },
        } => {
            let metadata = annals_json::object(json.as_bytes()).map_err(|error| {
                Failure::usage(format!("metadata must be a JSON object: {error}"))
            })?;
            if let Some(key) = changed_retention_key(&client, &stream, &metadata).await? {
                consent.ask(
                    &format!("this changes {key} of the stream {stream}, which may hide events"),
                    &stream,
                )?;
            }
            no_match::check_stream(&client, &stream).await;
            let result = client.set_metadata(&stream, expect, json).await?;
            known_names::check_metadata(&client, &metadata).await;
            print_written(
                &stream,
                "metadata set",
                result.revision,
                result.position,
                1,
                format,
            )
        }
    }
}

/// Prints the result of a write.
pub(super) fn print_written(
    stream: &str,
    what: &str,
    revision: Option<u64>,
    position: Option<u64>,
    events: usize,
    format: Format,
) -> Result<(), Failure> {
    match format {
        Format::Json => {
            output::json(&Written {
                stream: stream.to_owned(),
                revision,
                position,
                events,
            })?;
        }
        Format::Table => {
            let revision = revision
                .map(|revision| format!(", revision {revision}"))
                .unwrap_or_default();
            let position = position
                .map(|position| format!(", position {position}"))
                .unwrap_or_default();
            output::line(&format!("{stream}: {what}{revision}{position}"))?;
        }
    }
    Ok(())
}

async fn read(client: &Client, command: Read, output: Output) -> Result<(), Failure> {
    let (direction, default) = if command.backwards {
        (Direction::Backwards, Cursor::End)
    } else {
        (Direction::Forwards, Cursor::Start)
    };
    // Without this, every entry of an index would have the type of a link.
    let resolve_links = command.resolve_links || !command.types.is_empty();
    let filter = LocalFilter {
        types: command.types,
        ..LocalFilter::default()
    };
    let events = Events::new(output, Numbering::Revision).only(filter, command.limit);
    if !command.range.is_everything() || command.hidden || command.snapshot.is_some() {
        if command.stream == "$all" {
            return Err(Failure::usage("to read all streams, use: annals log read"));
        }
        let query = Query {
            stream: Some(command.stream),
            direction,
            limit: events.read_limit(),
            resolve_links,
            hidden: command.hidden,
            snapshot: command.snapshot,
            ..command.range.query()
        };
        no_match::check_snapshot(client, &query).await;
        return print_range(client, &query, events).await;
    }
    let source = Source::Stream {
        name: command.stream,
        from: command.from.unwrap_or(default),
        resolve_links,
    };
    let options = ReadOptions {
        source,
        direction,
        count: events.read_limit().unwrap_or(u64::MAX),
    };
    print_read(client, options, events).await
}

async fn diff(
    client: &Client,
    stream: String,
    points: &[Place],
    resolve_links: bool,
    output: Output,
) -> Result<(), Failure> {
    if stream == "$all" {
        return Err(Failure::usage(
            "to read all streams, use: annals log read --since WHEN --until WHEN",
        ));
    }
    let (first, second) = match points {
        [since] => (*since, None),
        [first, second] => (*first, Some(*second)),
        _ => return Err(Failure::usage("pass --at once or twice")),
    };

    // Resolve the points in time to positions, so that they can be ordered.
    let position = async |at| {
        let located = client.events().locate(at, None).await?;
        Ok::<_, Error>(located.position.unwrap_or(0))
    };
    let first = position(first).await?;
    let second = match second {
        Some(second) => Some(position(second).await?),
        None => None,
    };
    // The two points may be given in either order.
    let after = second.map_or(first, |second| first.min(second));
    let until = second.map(|second| first.max(second));
    let query = Query {
        stream: Some(stream),
        after: Some(Place::Position(after)),
        as_of: until.map(Place::Position),
        resolve_links,
        ..Query::default()
    };
    print_range(client, &query, Events::new(output, Numbering::Revision)).await
}

/// Prints a range of a stream. If the result is empty although the stream had events at that time,
/// explains why on standard error.
async fn print_range(client: &Client, query: &Query, events: Events) -> Result<(), Failure> {
    let is_filtered = events.is_filtered();
    let printed = print_query(client, query, events).await;
    let is_empty = match &printed {
        Ok(count) => *count == 0 && !is_filtered,
        Err(failure) => failure.is_not_found(),
    };
    // Every position is a revision of a tag's index, so its revision does not show that it had events.
    let is_tag = query
        .stream
        .as_ref()
        .is_some_and(|name| name.starts_with(names::TAG));
    if is_empty
        && !is_tag
        && !query.hidden
        && let Some(at) = query.as_of
        && let Ok(located) = client.events().locate(at, query.stream.as_deref()).await
        && let Some(revision) = located.revision
    {
        eprintln!(
            "note: the stream had events at that time, up to revision {revision}. If none is shown, they have since \
             been truncated, deleted or expired: `annals stream read --hidden` shows them, unless a scavenge has \
             removed them"
        );
    }
    printed.map(|_| ())
}

async fn ls(
    client: &Client,
    prefix: &str,
    mut after: String,
    limit: Option<u64>,
    system: bool,
    output: Output,
) -> Result<(), Failure> {
    const CSV_COLUMNS: [&str; 3] = ["stream", "lastRevision", "state"];
    if output == Output::Csv {
        csv::header(&CSV_COLUMNS)?;
    }
    // Such a prefix could match nothing otherwise.
    let system = system || prefix.starts_with('$');
    let mut is_empty = true;
    let mut left = limit.unwrap_or(u64::MAX);
    let mut rows = Vec::new();
    while left > 0 {
        let page = u32::try_from(left).unwrap_or(LIST_PAGE).min(LIST_PAGE);
        let streams = client
            .cluster()
            .list_streams(prefix, &after, page, system)
            .await?;
        let Some(last) = streams.last() else { break };
        is_empty = false;
        after.clone_from(&last.name);
        left -= streams.len() as u64;
        let full = streams.len() == page as usize;
        for stream in streams {
            let listed = Listed {
                state: state(&stream),
                stream: stream.name,
                last_revision: stream.last_revision,
            };
            match output {
                Output::Json => output::json(&listed)?,
                Output::Csv => csv::record(&CSV_COLUMNS, &listed)?,
                Output::Table => rows.push(vec![
                    listed.stream,
                    listed
                        .last_revision
                        .map_or_else(|| "-".to_owned(), |revision| revision.to_string()),
                    listed.state.to_owned(),
                ]),
            }
        }
        if !full {
            break;
        }
    }
    if output == Output::Table {
        output::table(&["STREAM", "LAST REVISION", "STATE"], rows)?;
    }
    if is_empty && limit != Some(0) {
        no_match::report("streams");
    }
    Ok(())
}

fn state(stream: &Stream) -> &'static str {
    match (stream.tombstoned, stream.soft_deleted) {
        (true, _) => "ended",
        (false, true) => "deleted",
        (false, false) => "live",
    }
}

async fn info(client: &Client, stream: &str, format: Format) -> Result<(), Failure> {
    let listed = client
        .cluster()
        .list_streams(stream, "", 1, stream.starts_with('$'))
        .await?;
    let Some(head) = listed.into_iter().find(|listed| listed.name == stream) else {
        return Err(Error::StreamNotFound(stream.to_owned()).into());
    };
    let first = first_visible(client, stream, Direction::Forwards).await?;
    let last = first_visible(client, stream, Direction::Backwards).await?;
    let metadata = if head.tombstoned {
        None
    } else {
        client.metadata(stream).await?
    };
    let metadata = metadata.map(|(_, json)| String::from_utf8_lossy(&json).into_owned());
    let holds = hold::covering(client, stream).await;
    let first = first.as_ref().and_then(Resolved::original);
    let last = last.as_ref().and_then(Resolved::original);
    if format == Format::Json {
        output::json(&Described {
            stream: stream.to_owned(),
            state: state(&head),
            last_revision: head.last_revision,
            first_visible_revision: first.map(|event| event.revision),
            first_created: first.map(|event| event.created.into()),
            last_created: last.map(|event| event.created.into()),
            last_position: last.map(|event| event.position),
            metadata: metadata.and_then(|json| annals_json::object(json.as_bytes()).ok()),
            holds,
        })?;
        return Ok(());
    }
    output::line(&format!("stream    {stream}"))?;
    output::line(&format!("state     {}", state(&head)))?;
    if let Some(revision) = head.last_revision {
        output::line(&format!("last      revision {revision}"))?;
    }
    if let (Some(first), Some(last)) = (first, last) {
        output::line(&format!(
            "visible   revisions {} to {}",
            first.revision, last.revision
        ))?;
        output::line(&format!(
            "written   {} to {}",
            Time::from(first.created),
            Time::from(last.created)
        ))?;
    }
    if let Some(json) = metadata {
        output::line(&format!("metadata  {json}"))?;
    }
    for name in holds.unwrap_or_default() {
        output::line(&format!("hold      {name}"))?;
    }
    Ok(())
}

/// Returns the first visible event in this direction.
async fn first_visible(
    client: &Client,
    stream: &str,
    direction: Direction,
) -> Result<Option<Resolved>, Failure> {
    let from = match direction {
        Direction::Forwards => Cursor::Start,
        Direction::Backwards => Cursor::End,
    };
    let source = Source::Stream {
        name: stream.to_owned(),
        from,
        resolve_links: false,
    };
    let first = async {
        let mut reading = client
            .read(ReadOptions {
                source,
                direction,
                count: 1,
            })
            .await?;
        reading.next_event().await
    };
    match first.await {
        Ok(event) => Ok(event),
        Err(Error::StreamNotFound(_) | Error::StreamDeleted(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the first key of the new metadata that may hide events which are visible now.
async fn changed_retention_key(
    client: &Client,
    stream: &str,
    new: &Metadata,
) -> Result<Option<&'static str>, Failure> {
    const RETENTION_KEYS: [&str; 3] = ["$maxAge", "$maxCount", "$tb"];
    if !RETENTION_KEYS.iter().any(|key| new.contains_key(*key))
        || first_visible(client, stream, Direction::Forwards)
            .await?
            .is_none()
    {
        return Ok(None);
    }
    let before = match client.metadata(stream).await? {
        Some((_, json)) => annals_json::object(&json).unwrap_or_default(),
        None => Metadata::new(),
    };
    Ok(RETENTION_KEYS
        .into_iter()
        .find(|key| new.contains_key(*key) && new.get(*key) != before.get(*key)))
}
