//! The commands, one file for each group.

pub(crate) mod all;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod catalog;
pub(crate) mod certs;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod connector;
pub(crate) mod context;
pub(crate) mod conventions;
pub(crate) mod doctor;
pub(crate) mod erasure;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod group;
pub(crate) mod hold;
pub(crate) mod import;
mod known_names;
pub(crate) mod log;
pub(crate) mod login;
pub(crate) mod logs;
pub(crate) mod member;
pub(crate) mod new;
mod no_match;
pub(crate) mod node;
pub(crate) mod not_found;
pub(crate) mod policy;
pub(crate) mod projection;
pub(crate) mod provider;
pub(crate) mod reference;
pub(crate) mod scavenge;
pub(crate) mod schema;
pub(crate) mod sql;
pub(crate) mod stream;
pub(crate) mod timer;
pub(crate) mod user;
pub(crate) mod verify;
pub(crate) mod whoami;
pub(crate) mod work;

use std::io::IsTerminal as _;

use annals_client::{
    Client, Cursor, Direction, Host, Item, ReadOptions, Reading, Recorded, Source, Subscription,
};
pub(crate) use annals_program::patient;

use crate::Connection;
use crate::events::Events;
use crate::failure::Failure;
use crate::output::{Format, Output};

impl Connection {
    /// Returns the format for everything but rows. Commands that print rows use `output`.
    pub(crate) fn format(&self) -> Format {
        match self.output {
            Output::Json => Format::Json,
            // `csv::check_supported` has rejected CSV for the commands that do not handle it.
            Output::Table | Output::Csv => Format::Table,
        }
    }
}

/// Parses a member's advertised address, `HOST:PORT`.
pub(crate) fn host(address: &str) -> Host {
    let (name, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let port = port
        .parse()
        .unwrap_or(annals_client::connection_string::DEFAULT_PORT);
    Host {
        name: name.trim_matches(['[', ']']).to_owned(),
        port,
    }
}

/// Returns the position of the latest event, for a progress bar. `None` if the caller may not read
/// `$all`.
async fn last_position(client: &Client) -> Option<u64> {
    let source = Source::All {
        from: Cursor::End,
        filter: None,
        resolve_links: false,
    };
    let reading = client
        .read(ReadOptions {
            source,
            direction: Direction::Backwards,
            count: 1,
        })
        .await
        .ok()?;
    Some(reading.collect().await.ok()?.first()?.position)
}

/// Returns the atomic write that a located position is inside of.
fn cut_of(located: &annals_client::Located) -> Option<annals_backup::Cut> {
    use annals_backup::{Cut, Position};
    let cut = located.cut?;
    let at = Position::new(located.position?);
    Some(Cut {
        at,
        before: Position::new(cut.before),
        after: Position::new(cut.after),
    })
}

/// A revision or position that no log reaches. The KurrentDB protocol accepts it and the next one, but
/// none above.
const NUMBER_MAX: u64 = (1 << 63) - 2;

/// Parses `start`, `end` or a number.
pub(crate) fn cursor(text: &str) -> Result<Cursor, String> {
    match text {
        "start" => Ok(Cursor::Start),
        "end" => Ok(Cursor::End),
        number => number
            .parse::<u64>()
            .map(|number| Cursor::At(number.min(NUMBER_MAX)))
            .map_err(|_| "expected start, end or a number".to_owned()),
    }
}

/// Returns the cursor of a subscription that starts with `from`. The protocol starts after a cursor,
/// but `--from` is always inclusive.
fn subscription_cursor(from: Cursor) -> Cursor {
    match from {
        Cursor::At(0) => Cursor::Start,
        Cursor::At(number) => Cursor::At(number - 1),
        Cursor::Start | Cursor::End => from,
    }
}

/// Warns that a result is missing removed events. `first` is the position of the first of them.
fn warn_incomplete(first: u64) {
    eprintln!(
        "warning: the history is incomplete: events were truncated, deleted, expired or scavenged, the first at \
         position {first}"
    );
}

/// Warns that the states of a projection lack events. `first` is the position of the first of them.
fn warn_incomplete_states(first: u64) {
    eprintln!(
        "warning: the history is incomplete: events {}, the first at position {first}",
        annals_proto::OMISSION_CAUSES
    );
}

/// Warns that a result may lack events that a scavenge or an erasure has removed, up to a position.
fn warn_scavenged(through: u64) {
    eprintln!(
        "warning: the history may be incomplete: a scavenge or an erasure may have removed events up to position {through}"
    );
}

/// Warns if a historical read of an index or the log may be missing events. For a stream, the
/// server reports missing events exactly.
fn warn_if_scavenged(query: &annals_client::Query, reading: &Reading) {
    use annals_client::system_streams::{StreamKind, kind_of};

    let is_index_or_log = query
        .stream
        .as_ref()
        .is_none_or(|name| kind_of(name) == Some(StreamKind::Index));
    let Some(through) = reading.caveats().scavenged else {
        return;
    };
    let starts_later =
        matches!(query.after, Some(annals_client::Place::Position(after)) if after >= through);
    if is_index_or_log && !starts_later {
        warn_scavenged(through);
    }
}

/// Prints a read of the KurrentDB protocol.
async fn print_read(client: &Client, options: ReadOptions, events: Events) -> Result<(), Failure> {
    let reading = client_for(client, &events).read(options).await?;
    print(reading, events).await.map(|_| ())
}

/// Returns the client that reads for this output.
fn client_for(client: &Client, events: &Events) -> Client {
    if events.is_export() {
        client.strict(None)
    } else {
        client.clone()
    }
}

/// Prints a point-in-time read, and returns the number of events.
async fn print_query(
    client: &Client,
    query: &annals_client::Query,
    events: Events,
) -> Result<u64, Failure> {
    let reading = client_for(client, &events).events().read(query).await?;
    if query.matching.is_none() {
        warn_if_scavenged(query, &reading);
    }
    print(reading, events).await
}

/// Prints what a read delivers, and returns the number of events.
async fn print(mut reading: Reading, mut events: Events) -> Result<u64, Failure> {
    if events.is_export() && reading.snapshot().is_none() {
        return Err(Failure::usage(
            "this server cannot ensure that a CSV export reflects one position: use -o json",
        ));
    }
    if let Some(first) = reading.caveats().first_missing {
        warn_incomplete(first);
    }
    if let Some(bound) = reading.caveats().partial_append {
        eprintln!(
            "warning: position {bound} is inside an append, of which only a part is shown; \
             see: annals log locate {bound}"
        );
    }
    while let Some(item) = reading.next().await? {
        if let Item::Event(event) = item
            && !events.is_full()
        {
            events.print(&event)?;
        }
        if events.is_full() {
            break;
        }
    }
    events.ensure_csv_header()?;
    report_unmatched(&events);
    Ok(events.printed())
}

/// Reports a read that has printed nothing, or nothing for a value of its filter, unless its limit has ended it.
fn report_unmatched(events: &Events) {
    if events.is_full() {
        return;
    }
    if events.printed() == 0 {
        return no_match::report("events");
    }
    for name in &events.unmatched().types {
        no_match::report_value("--type", name);
    }
    for prefix in &events.unmatched().stream_prefixes {
        no_match::report_value("--filter-stream", prefix);
    }
}

/// Prints what a subscription delivers, until the limit of `events` is reached.
async fn follow(mut subscription: Subscription, mut events: Events) -> Result<(), Failure> {
    let mut show_hint = std::io::stderr().is_terminal();
    events.ensure_csv_header()?;
    while !events.is_full() {
        match subscription.next().await? {
            Item::Event(event) => events.print(&event)?,
            Item::CaughtUp if show_hint => {
                eprintln!("waiting for events (press Ctrl-C to stop)");
                show_hint = false;
            }
            Item::Confirmed | Item::CaughtUp | Item::Checkpoint(_) => {}
        }
    }
    Ok(())
}

/// Returns the last event of a stream that is not after `at`, if there is one.
async fn event_at(
    client: &Client,
    stream: &str,
    at: Cursor,
) -> Result<Option<Recorded>, annals_client::Error> {
    let options = ReadOptions {
        source: Source::Stream {
            name: stream.to_owned(),
            from: at,
            resolve_links: false,
        },
        direction: Direction::Backwards,
        count: 1,
    };
    let read = async { client.read(options).await?.collect().await };
    match read.await {
        Ok(mut events) => Ok(events.pop()),
        Err(annals_client::Error::StreamNotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
