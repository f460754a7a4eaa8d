//! `annals group`: consumer groups, which the protocol calls persistent subscriptions.

mod consume;
pub(crate) mod consumers;
mod update;

use std::time::Duration;

use annals_client::system_streams::{StreamKind, kind_of};
use annals_client::{
    Client, Cursor, Direction, Group, GroupInfo, Halt, Item, NewGroup, Place, ReadOptions,
    Resolved, RetryDelay, Source,
};
use annals_proto::event_store::client::persistent_subscriptions::SubscriptionInfo;
use annals_proto::event_store::client::persistent_subscriptions::subscription_info::ConnectionInfo;
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::Connection;
use crate::commands::{cursor, no_match};
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Output, Time};
use crate::{complete, csv, when};

/// The source and the name of a group.
#[derive(clap::Args)]
pub(crate) struct GroupName {
    /// Stream or index that the group reads; $all for all streams.
    #[arg(value_name = "SOURCE", add = ArgValueCandidates::new(complete::sources))]
    source: String,
    /// Name of the group.
    #[arg(add = ArgValueCandidates::new(complete::groups))]
    group: String,
}

impl GroupName {
    fn group(&self) -> Group {
        Group {
            source: self.source.clone(),
            name: self.group.clone(),
        }
    }
}

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Create a group.
    #[command(after_help = "\
Examples:
  annals group create orders-1 mailer
  annals group create '$ce-orders' billing --resolve-links --strategy Pinned --retry-delay 1s..5m
  annals group create '$all' audit --filter-stream orders- --from end
  annals group create orders-1 reports --since 2026-01-31T12:00:00Z")]
    Create {
        #[command(flatten)]
        group_name: GroupName,
        /// First event to deliver: start, end, a revision or a position.
        #[arg(long, value_parser = cursor, default_value = "start")]
        from: Cursor,
        /// Deliver only events after this point in time: a position, a timestamp with a time zone,
        /// or an age such as 2h.
        #[arg(long, value_name = "WHEN", value_parser = when::since, conflicts_with = "from")]
        since: Option<Place>,
        /// Consumer strategy: RoundRobin, DispatchToSingle, Pinned or PinnedByCorrelation.
        #[arg(long, default_value = "RoundRobin")]
        strategy: String,
        /// Resolve links to the events they point to.
        #[arg(long)]
        resolve_links: bool,
        /// Park (dead-letter) an event after this many retries.
        #[arg(long, value_name = "N", default_value_t = 10)]
        max_retries: u32,
        /// Wait before each retry: a range such as 1s..5m for exponential backoff, a constant, or none.
        #[arg(long, value_name = "DELAY", default_value_t = RetryDelay::RECOMMENDED)]
        retry_delay: RetryDelay,
        /// Retry an event that is not acknowledged within this many seconds.
        #[arg(long, value_name = "SECONDS", default_value_t = 30)]
        timeout: u64,
        /// Maximum number of consumers; 0 for no limit.
        #[arg(long, value_name = "N", default_value_t = 0)]
        max_consumers: u32,
        /// With $all: deliver only events of streams whose names start with this prefix. May be
        /// repeated.
        #[arg(long, value_name = "PREFIX")]
        filter_stream: Vec<String>,
    },
    /// List groups and their status.
    #[command(after_help = "\
Examples:
  annals group ls
  annals group ls orders-1 -o json")]
    Ls {
        /// List only groups that read this stream, index or $all.
        #[arg(add = ArgValueCandidates::new(complete::sources))]
        source: Option<String>,
    },
    /// Show the status of a group and its consumers.
    #[command(after_help = "\
Examples:
  annals group show orders-1 mailer
  annals group show '$all' audit -o json")]
    Show {
        #[command(flatten)]
        group_name: GroupName,
    },
    /// Change the settings of a group. Those that are not given stay as they are.
    Update(update::Arguments),
    /// Delete a group with its checkpoint and its parked events. The source is not changed.
    #[command(after_help = "\
Examples:
  annals group delete orders-1 mailer
  annals group delete orders-1 mailer --yes")]
    Delete {
        #[command(flatten)]
        group_name: GroupName,
        #[command(flatten)]
        consent: Consent,
    },
    /// Consume events from a group, and print them or run a program for each.
    #[command(after_help = "\
The program receives the event as one line of JSON on standard input. Exit code 0 acknowledges
the event, 65 parks (dead-letters) it, and any other code retries it after the group's retry
delay, up to its retry limit. Delivery is at least once. After a failover the command reconnects
automatically.

Examples:
  annals group consume orders-1 mailer -- ./send-mail
  annals group consume orders-1 mailer --limit 10 -o json")]
    Consume(consume::Arguments),
    /// Show or set the accounts that may consume from a group.
    #[command(after_help = "\
A consumer also needs permission to read the source. If a group has no list, operators may
consume from it, and so may accounts that are allowed to delete its source, if that is an
ordinary stream. Administrators may always consume. The list can be set before the group is
created, and is kept when the group is deleted.

Examples:
  annals group consumers '$ce-orders' billing --set billing-service,accounting
  annals group consumers '$ce-orders' billing
  annals group consumers '$ce-orders' billing --reset")]
    Consumers(consumers::Arguments),
    /// List, retry and drop parked (dead-lettered) events.
    #[command(subcommand)]
    Parked(ParkedCommand),
}

#[derive(clap::Subcommand)]
pub(crate) enum ParkedCommand {
    /// Print a group's parked (dead-lettered) events and why they were parked.
    #[command(after_help = "\
Retried events are listed until consumers have processed all of them.

Examples:
  annals group parked ls orders-1 mailer
  annals group parked ls orders-1 mailer --limit 1 -o json")]
    Ls {
        #[command(flatten)]
        group_name: GroupName,
        /// Print at most this many events.
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: u64,
    },
    /// Redeliver parked events, oldest first.
    #[command(after_help = "\
Examples:
  annals group parked retry orders-1 mailer
  annals group parked retry orders-1 mailer --count 1")]
    Retry {
        #[command(flatten)]
        group_name: GroupName,
        /// Retry only this many of the oldest events. Default: all.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
    },
    /// Drop parked events, oldest first. The events remain in their streams.
    #[command(after_help = "\
Fails while parked events are being retried.

Examples:
  annals group parked drop orders-1 mailer --count 1
  annals group parked drop orders-1 mailer --yes")]
    Drop {
        #[command(flatten)]
        group_name: GroupName,
        /// Drop only this many of the oldest events. Default: all.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// A group that was changed.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangedGroup {
    /// Stream or index that the group reads; $all for all streams.
    source: String,
    /// Name of the group.
    group: String,
    /// Number of events that `group parked drop` has dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    dropped: Option<u64>,
}

/// A parked (dead-lettered) event, which consumers failed to process.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Parked {
    /// Revision in the stream of parked events.
    revision: u64,
    /// Reason for parking it; may be empty.
    reason: String,
    /// Time at which it was parked, if known.
    added: Option<Time>,
    /// Stream of the event. This and the next properties are null if the event no longer exists.
    stream: Option<String>,
    /// Revision in that stream.
    stream_revision: Option<u64>,
    /// Type of the event.
    #[serde(rename = "type")]
    event_type: Option<String>,
    /// Id of the event.
    id: Option<Uuid>,
}

/// A group and its status.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Described {
    /// Stream or index that the group reads; $all for all streams.
    source: String,
    /// Name of the group.
    group: String,
    /// Live, Behind or NotReady, possibly followed by details.
    status: String,
    /// Consumer strategy: RoundRobin, DispatchToSingle, Pinned or PinnedByCorrelation.
    strategy: String,
    /// Delay before each retry, such as 1s..1m or none. Only `group show` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_delay: Option<String>,
    /// Starting point: a revision, a position as C:1/P:1, or -1 for new events only.
    from: String,
    /// Checkpoint, in the same form: all events up to it are processed. Empty if there is none.
    checkpoint: String,
    /// Latest event of the source, in the same form; empty if there is none.
    newest: String,
    /// Number of buffered events that are waiting for a consumer.
    waiting: i32,
    /// Number of those events that are waiting for a retry.
    retried: i32,
    /// Number of events that were delivered but not yet acknowledged.
    in_flight: i32,
    /// Number of parked events.
    parked: i64,
    /// Events delivered per second, on average.
    per_second: i32,
    /// Connected consumers.
    consumers: Vec<ListedConsumer>,
}

/// A consumer of a group.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedConsumer {
    /// Name of its connection.
    name: String,
    /// Name of its user; may be empty.
    user: String,
    /// Number of events that were delivered to it but not yet acknowledged.
    in_flight: i32,
    /// Number of additional events that it can receive now.
    free: i32,
    /// Number of events delivered to it so far.
    delivered: i64,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let groups = client.groups();
    let format = connection.format();
    match command {
        Command::Consume(consume) => consume::run(&client, consume, connection.output).await?,
        Command::Consumers(consumers) => consumers::run(&client, consumers, format).await?,
        Command::Create {
            group_name,
            from,
            since,
            strategy,
            resolve_links,
            max_retries,
            retry_delay,
            timeout,
            max_consumers,
            filter_stream,
        } => {
            if group_name.source != "$all" && !filter_stream.is_empty() {
                return Err(Failure::usage(
                    "--filter-stream applies only to groups on $all",
                ));
            }
            let new = NewGroup {
                from: match since {
                    Some(since) => cursor_after(&client, &group_name.source, since).await?,
                    None => from,
                },
                strategy,
                resolve_links,
                max_retries,
                retry_delay,
                message_timeout: Duration::from_secs(timeout),
                max_consumers,
                stream_prefixes: filter_stream,
            };
            groups.create(&group_name.group(), &new).await?;
            print_change(&group_name, "created", format)?;
            no_match::check_stream(&client, &group_name.source).await;
            if let Cursor::At(first) = new.from {
                warn_of_skipped_revisions(&client, &group_name.source, first).await;
            }
            for prefix in &new.stream_prefixes {
                no_match::check_prefix(&client, prefix).await;
            }
        }
        Command::Ls { source } => {
            let found = match groups.list(source.as_deref()).await.map_err(Failure::from) {
                // The protocol reports a source without groups as a missing group with an empty name.
                Err(failure) if failure.is_not_found() => Vec::new(),
                listed => listed?,
            };
            list(&found, connection.output)?;
            if found.is_empty() {
                no_match::report("groups");
                if let Some(source) = &source {
                    no_match::check_stream(&client, source).await;
                }
            }
        }
        Command::Show { group_name } => show(&groups.describe(&group_name.group()).await?, format)?,
        Command::Delete {
            group_name,
            consent,
        } => {
            let what = "with its checkpoint and its parked events";
            consent.ask(
                &format!(
                    "this deletes the group {} on {} {what}",
                    group_name.group, group_name.source
                ),
                &group_name.group,
            )?;
            groups.delete(&group_name.group()).await?;
            print_change(&group_name, "deleted", format)?;
        }
        Command::Update(arguments) => update::run(&groups, arguments, format).await?,
        Command::Parked(command) => run_parked(&client, command, format).await?,
    }
    Ok(())
}

async fn run_parked(
    client: &Client,
    command: ParkedCommand,
    format: Format,
) -> Result<(), Failure> {
    let groups = client.groups();
    match command {
        ParkedCommand::Ls { group_name, limit } => {
            let events = parked(client, &group_name.group(), limit).await?;
            if events.is_empty() && limit > 0 {
                check_exists(client, &group_name.group()).await?;
                no_match::report("parked events");
            }
            for event in events {
                print_parked(&event, format)?;
            }
        }
        ParkedCommand::Retry { group_name, count } => {
            let was_empty = has_no_parked(client, &group_name.group()).await;
            let before = revision_after_oldest(client, &group_name.group(), count).await?;
            groups.replay(&group_name.group(), before).await?;
            if was_empty {
                no_match::report("parked events");
            }
            print_change(&group_name, "is replaying its parked events", format)?;
        }
        ParkedCommand::Drop {
            group_name,
            count,
            consent,
        } => drop_parked(client, &group_name, count, &consent, format).await?,
    }
    Ok(())
}

async fn drop_parked(
    client: &Client,
    group_name: &GroupName,
    count: Option<u64>,
    consent: &Consent,
    format: Format,
) -> Result<(), Failure> {
    // Select the events first, so that the drop spares those that are parked while the prompt is open.
    let group = group_name.group();
    let mut before = revision_after_oldest(client, &group, count).await?;
    if before.is_none() && !consent.is_given() {
        before = revision_after_newest(client, &group).await?;
    }
    let scope = match (count, before) {
        (Some(count), _) => format!("the oldest {count} of the parked events"),
        (None, Some(_)) => "all of the parked events".to_owned(),
        (None, None) => "all events that are parked when you confirm,".to_owned(),
    };
    let what = format!("this drops {scope} of {} on {}", group.name, group.source);
    consent.ask(&what, &group.name)?;

    // A replay or another drop may have removed some of them, so report the server's number.
    let dropped = client.groups().drop_parked(&group, before).await?;
    let change = match dropped {
        Some(0) => {
            no_match::report("parked events");
            "has dropped nothing".to_owned()
        }
        Some(1) => "has dropped 1 parked event".to_owned(),
        Some(dropped) => format!("has dropped {dropped} parked events"),
        None => "has dropped the parked events".to_owned(),
    };
    match format {
        Format::Table => print_change(group_name, &change, format)?,
        Format::Json => output::json(&ChangedGroup {
            source: group.source,
            group: group.name,
            dropped,
        })?,
    }
    Ok(())
}

/// Returns the cursor of a source's first event after a point in time.
async fn cursor_after(client: &Client, source: &str, since: Place) -> Result<Cursor, Failure> {
    let stream = if source == "$all" { None } else { Some(source) };
    let located = client.events().locate_start(since, stream).await?;
    let last = if stream.is_some() {
        located.revision
    } else {
        located.position
    };
    Ok(last.map_or(Cursor::Start, |last| Cursor::At(last + 1)))
}

/// Warns if a group on a stream starts later than with its next event. The node rejects that for other sources.
async fn warn_of_skipped_revisions(client: &Client, source: &str, first: u64) {
    if source == "$all" || kind_of(source) == Some(StreamKind::Index) {
        return;
    }
    // Unlike a read, this also counts truncated and deleted events.
    let events = client.events();
    let located = async {
        events
            .locate(Place::Position(events.end().await?), Some(source))
            .await
    };
    if let Ok(located) = located.await
        && first > located.revision.map_or(0, |last| last + 1)
    {
        eprintln!(
            "warning: the group will skip the events before revision {first}, which {source:?} does not have yet"
        );
    }
}

fn print_change(group_name: &GroupName, what: &str, format: Format) -> std::io::Result<()> {
    match format {
        Format::Table => output::line(&format!(
            "group {} on {} {what}",
            group_name.group, group_name.source
        )),
        Format::Json => output::json(&ChangedGroup {
            source: group_name.source.clone(),
            group: group_name.group.clone(),
            dropped: None,
        }),
    }
}

/// Fails if a group does not exist. Only the leader knows, and parked events can be read without one, so
/// any other problem is a warning.
async fn check_exists(client: &Client, group: &Group) -> Result<(), Failure> {
    let groups = client.groups();
    let problem = match tokio::time::timeout(Duration::from_secs(5), groups.info(group)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => {
            let failure = Failure::from(error);
            if failure.is_not_found() {
                return Err(failure);
            }
            failure.text()
        }
        Err(_) => "the leader did not respond in time".to_owned(),
    };
    eprintln!("warning: cannot check whether the group exists: {problem}");
    Ok(())
}

/// Reads a group's parked messages, oldest first, with links resolved.
async fn parked(
    client: &Client,
    group: &Group,
    limit: u64,
) -> Result<Vec<Resolved>, annals_client::Error> {
    let source = Source::Stream {
        name: group.parked(),
        from: Cursor::Start,
        resolve_links: true,
    };
    let options = ReadOptions {
        source,
        direction: Direction::Forwards,
        count: limit,
    };
    read(client, options).await
}

/// Reads all events. A stream that does not exist has none.
async fn read(
    client: &Client,
    options: ReadOptions,
) -> Result<Vec<Resolved>, annals_client::Error> {
    let mut reading = match client.read(options).await {
        Ok(reading) => reading,
        Err(annals_client::Error::StreamNotFound(_)) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut events = Vec::new();
    loop {
        match reading.next().await {
            Ok(Some(Item::Event(event))) => events.push(*event),
            Ok(Some(Item::Confirmed | Item::CaughtUp | Item::Checkpoint(_))) => {}
            Ok(None) | Err(annals_client::Error::StreamNotFound(_)) => return Ok(events),
            Err(error) => return Err(error),
        }
    }
}

/// True if the group is known to have no parked messages. That also holds if it does not exist.
async fn has_no_parked(client: &Client, group: &Group) -> bool {
    let oldest = parked(client, group, 1).await;
    oldest.is_ok_and(|events| events.is_empty())
}

/// Returns the revision after the newest parked message. `None` if the caller may not read them.
async fn revision_after_newest(client: &Client, group: &Group) -> Result<Option<u64>, Failure> {
    let source = Source::Stream {
        name: group.parked(),
        from: Cursor::End,
        resolve_links: false,
    };
    let options = ReadOptions {
        source,
        direction: Direction::Backwards,
        count: 1,
    };
    let messages = match read(client, options).await {
        Ok(messages) => messages,
        Err(annals_client::Error::AccessDenied(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let newest = messages.last().and_then(Resolved::original);
    Ok(Some(newest.map_or(0, |newest| newest.revision + 1)))
}

/// Returns the revision after the oldest `count` parked messages.
async fn revision_after_oldest(
    client: &Client,
    group: &Group,
    count: Option<u64>,
) -> Result<Option<u64>, Failure> {
    let Some(count) = count else {
        return Ok(None);
    };

    // The protocol takes a revision and not a count, so the messages have to be read.
    let messages = match parked(client, group, count).await {
        Ok(messages) => messages,
        Err(error @ annals_client::Error::AccessDenied(_)) => {
            let need = format!(
                "--count needs permission to read ($r) the stream {}",
                group.parked()
            );
            return Err(anyhow::Error::new(error).context(need).into());
        }
        Err(error) => return Err(error.into()),
    };
    match messages.last().and_then(Resolved::original) {
        Some(last) => Ok(Some(last.revision + 1)),
        None => {
            check_exists(client, group).await?;
            Err(Failure::new(
                Code::NotFound,
                anyhow::anyhow!("the group has no parked events"),
            ))
        }
    }
}

fn print_parked(resolved: &Resolved, format: Format) -> std::io::Result<()> {
    let Some(link) = resolved.original() else {
        return Ok(());
    };
    let metadata = annals_json::tree(&link.metadata).unwrap_or_default();
    // Without a separate link, `event` is the unresolved link itself: its target no longer exists.
    let event = if resolved.link.is_some() {
        resolved.event.as_ref()
    } else {
        None
    };
    let reason = metadata["reason"].as_str().unwrap_or_default();
    if format == Format::Json {
        return output::json(&Parked {
            revision: link.revision,
            reason: reason.to_owned(),
            added: metadata["added"]
                .as_str()
                .map(|added| Time::of_text(added.to_owned())),
            stream: event.map(|event| event.stream.clone()),
            stream_revision: event.map(|event| event.revision),
            event_type: event.map(|event| event.event_type.clone()),
            id: event.map(|event| event.id),
        });
    }
    let event = event.map_or_else(
        || "(event no longer exists)".to_owned(),
        |event| {
            format!(
                "{}@{} {} {}",
                event.revision, event.stream, event.event_type, event.id
            )
        },
    );
    output::line(&format!(
        "{}  {event}  {}",
        link.revision,
        reason.replace('\n', " ")
    ))
}

fn list(all: &[SubscriptionInfo], output: Output) -> std::io::Result<()> {
    if output == Output::Csv {
        let columns = [
            "source",
            "group",
            "status",
            "inFlight",
            "parked",
            "checkpoint",
            "newest",
        ];
        return csv::records(&columns, all.iter().map(described));
    }
    if output == Output::Json {
        return all
            .iter()
            .try_for_each(|info| output::json(&described(info)));
    }
    let row = |info: &SubscriptionInfo| {
        vec![
            info.event_source.clone(),
            info.group_name.clone(),
            info.status.clone(),
            info.connections.len().to_string(),
            info.total_in_flight_messages.to_string(),
            info.parked_message_count.to_string(),
            or_none(&info.last_checkpointed_event_position),
            or_none(&info.last_known_event_position),
        ]
    };
    let header = [
        "SOURCE",
        "GROUP",
        "STATUS",
        "CONSUMERS",
        "IN FLIGHT",
        "PARKED",
        "CHECKPOINT",
        "LATEST",
    ];
    output::table(&header, all.iter().map(row).collect())
}

fn or_none(text: &str) -> String {
    if text.is_empty() {
        "none".to_owned()
    } else {
        text.to_owned()
    }
}

fn show(group: &GroupInfo, format: Format) -> std::io::Result<()> {
    let info = &group.info;
    if format == Format::Json {
        return output::json(&Described {
            retry_delay: group.retry_delay.map(|delay| delay.to_string()),
            ..described(info)
        });
    }
    output::line(&format!(
        "group       {} on {}, {}",
        info.group_name, info.event_source, info.status
    ))?;
    match Halt::of_status(&info.status) {
        Some(Halt::Suspended) => {
            output::line("reason      see `annals work ls`; `annals work retry` resumes the group")?
        }
        Some(Halt::Paused) => output::line("reason      a node has the option pause_work")?,
        None => {}
    }
    output::line(&format!(
        "settings    {}, from {}{}, ack timeout {} s, parked after {} retries, retry delay {}",
        info.named_consumer_strategy,
        info.start_from,
        if info.resolve_link_tos {
            ", links resolved"
        } else {
            ""
        },
        info.message_timeout_milliseconds / 1_000,
        info.max_retry_count,
        group.retry_delay.unwrap_or(RetryDelay::NONE)
    ))?;
    output::line(&format!(
        "checkpoint  {} of {}",
        or_none(&info.last_checkpointed_event_position),
        or_none(&info.last_known_event_position)
    ))?;
    output::lines(&format!(
        "events      {} buffered, {} of them for retry, {} in flight, {} parked; {} per second\n",
        info.read_buffer_count,
        info.retry_buffer_count,
        info.total_in_flight_messages,
        info.parked_message_count,
        info.average_per_second
    ))?;
    let row = |consumer: &ConnectionInfo| {
        vec![
            consumer.connection_name.clone(),
            consumer.username.clone(),
            consumer.in_flight_messages.to_string(),
            consumer.available_slots.to_string(),
            consumer.total_items.to_string(),
        ]
    };
    output::table(
        &["CONSUMER", "USER", "IN FLIGHT", "FREE", "DELIVERED"],
        info.connections.iter().map(row).collect(),
    )
}

fn described(info: &SubscriptionInfo) -> Described {
    let consumer = |consumer: &ConnectionInfo| ListedConsumer {
        name: consumer.connection_name.clone(),
        user: consumer.username.clone(),
        in_flight: consumer.in_flight_messages,
        free: consumer.available_slots,
        delivered: consumer.total_items,
    };
    Described {
        source: info.event_source.clone(),
        group: info.group_name.clone(),
        status: info.status.clone(),
        strategy: info.named_consumer_strategy.clone(),
        retry_delay: None,
        from: info.start_from.clone(),
        checkpoint: info.last_checkpointed_event_position.clone(),
        newest: info.last_known_event_position.clone(),
        waiting: info.read_buffer_count,
        retried: info.retry_buffer_count,
        in_flight: info.total_in_flight_messages,
        parked: info.parked_message_count,
        per_second: info.average_per_second,
        consumers: info.connections.iter().map(consumer).collect(),
    }
}
