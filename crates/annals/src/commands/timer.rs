//! `annals timer`: sets, lists, cancels and releases timers.

use std::time::{Duration, SystemTime};

use annals_client::system_streams::names::TIMER_IMPORTS;
use annals_client::system_streams::timers::stream_of;
use annals_client::{Appended, Client, NewTimer, PendingTimer, when};
use anyhow::anyhow;
use clap_complete::engine::ArgValueCompleter;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::no_match;
use crate::commands::stream::{event_of_flags, print_written};
use crate::complete;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Time};

/// The longest delay: about a thousand years.
const DELAY_MAX: Duration = Duration::from_secs(365_000 * 24 * 60 * 60);

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Set a timer that appends an event to a stream, or replace one with the same name.
    #[command(after_help = "\
Examples:
  annals timer set booking-7 unpaid --in 3d --type PaymentOverdue --data '{}' --if-revision 0
  annals timer set booking-7 check-in --at 2027-01-08T10:00:00Z --type CheckInOpened")]
    Set(Set),
    /// List the pending timers of the streams that you may read.
    #[command(after_help = "\
Examples:
  annals timer ls --stream booking-7
  annals timer ls --author ann -o json")]
    Ls {
        /// List only the timers of this stream.
        #[arg(long, add = ArgValueCompleter::new(complete::streams))]
        stream: Option<String>,
        /// List only the timers that this account has set.
        #[arg(long, value_name = "LOGIN")]
        author: Option<String>,
    },
    /// Cancel a pending timer.
    #[command(after_help = "\
Examples:
  annals timer cancel booking-7 unpaid
  annals timer cancel booking-7 unpaid -o json")]
    Cancel(Named),
    /// Let the timers fire that were imported so far. Run it when all imports are complete.
    #[command(after_help = "\
Examples:
  annals timer release
  annals timer release -o json")]
    Release,
}

#[derive(clap::Args)]
pub(crate) struct Named {
    /// The stream to which the timer appends its event.
    #[arg(add = ArgValueCompleter::new(complete::streams))]
    stream: String,
    /// Name of the timer, without @.
    name: String,
}

#[derive(clap::Args)]
pub(crate) struct Set {
    #[command(flatten)]
    timer: Named,
    #[command(flatten)]
    due: Due,
    /// The event's type.
    #[arg(long = "type", value_name = "TYPE")]
    event_type: String,
    /// The event's data: JSON, @FILE, or - for standard input.
    #[arg(
        long,
        value_name = "JSON|@FILE|-",
        default_value = "{}",
        allow_hyphen_values = true
    )]
    data: String,
    /// The event's metadata: JSON, or @FILE.
    #[arg(long, value_name = "JSON|@FILE")]
    metadata: Option<String>,
    /// Store the data as binary instead of JSON.
    #[arg(long)]
    binary: bool,
    /// Skip the timer unless the stream's last revision is this one when it is due.
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Due {
    /// Fire after this time, such as 90s, 15m, 2h or 3d.
    #[arg(long = "in", value_name = "DURATION", value_parser = parse_delay)]
    delay: Option<Duration>,
    /// Fire at this time, which must have a zone.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<SystemTime>,
}

/// A pending timer.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedTimer {
    /// The stream to which it appends its event.
    stream: String,
    /// Name of the timer.
    name: String,
    /// The earliest time at which it fires; null if its metadata cannot be shown as JSON.
    due: Option<Time>,
    /// Type of the event that it appends.
    #[serde(rename = "type")]
    event_type: String,
    /// The account that has set it; null without accounts.
    author: Option<String>,
}

fn parse_delay(text: &str) -> Result<Duration, &'static str> {
    let delay = when::parse_duration(text).filter(|delay| *delay <= DELAY_MAX);
    delay.ok_or("expected a duration such as 90s, 15m, 2h or 3d, of at most 365000d")
}

fn parse_time(text: &str) -> Result<SystemTime, &'static str> {
    when::instant(text)
        .ok_or("expected a timestamp with a zone from 1970 on, such as 2027-01-08T10:00:00Z")
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let format = connection.format();
    match command {
        Command::Set(set) => {
            let Named { stream, name } = &set.timer;
            let metadata = set.metadata.as_deref();
            let event =
                event_of_flags(set.event_type, Some(&set.data), metadata, set.binary).await?;
            let delay = set.due.delay.unwrap_or_default();
            let timer = NewTimer {
                stream: stream.clone(),
                name: name.clone(),
                due: set.due.at.unwrap_or(SystemTime::now() + delay),
                if_revision: set.if_revision,
                event,
            };
            let appended = client.timers().set(timer).await?;
            no_match::check_stream(&client, stream).await;
            print_change(&set.timer, "set", appended, format)
        }
        Command::Ls { stream, author } => {
            list(&client, stream.as_deref(), author.as_deref(), format).await
        }
        Command::Cancel(timer) => {
            let Named { stream, name } = &timer;
            let Some(appended) = client.timers().cancel(stream, name).await? else {
                let error = anyhow!("the stream {stream} has no pending timer {name}");
                return Err(Failure::new(Code::NotFound, error));
            };
            print_change(&timer, "cancelled", appended, format)
        }
        Command::Release => {
            let Appended { revision, position } = client.timers().release_imported().await?;
            print_written(TIMER_IMPORTS, "released", revision, position, 1, format)
        }
    }
}

fn print_change(
    timer: &Named,
    change: &str,
    appended: Appended,
    format: Format,
) -> Result<(), Failure> {
    let stream = stream_of(&timer.stream, &timer.name);
    let Appended { revision, position } = appended;
    print_written(&stream, change, revision, position, 1, format)
}

async fn list(
    client: &Client,
    stream: Option<&str>,
    author: Option<&str>,
    format: Format,
) -> Result<(), Failure> {
    let mut rows = Vec::new();
    let mut has_any = false;
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = client.timers().list(stream, &after).await?;
        next = page.next;
        for timer in page.timers {
            if author.is_some() && timer.set.created_by.as_deref() != author {
                continue;
            }
            has_any = true;
            match format {
                Format::Json => output::json(&ListedTimer::new(timer))?,
                Format::Table => rows.push(ListedTimer::new(timer).into_row()),
            }
        }
    }

    if !has_any {
        no_match::report("timers");
    }
    if format == Format::Table {
        output::table(&["STREAM", "NAME", "DUE", "TYPE", "AUTHOR"], rows)?;
    }
    Ok(())
}

impl ListedTimer {
    fn new(timer: PendingTimer) -> ListedTimer {
        ListedTimer {
            stream: timer.stream,
            name: timer.name,
            due: timer.due.map(Time::from),
            event_type: timer.event_type,
            author: timer.set.created_by,
        }
    }

    fn into_row(self) -> Vec<String> {
        let due = output::cell(self.due.map(|due| due.to_string()));
        let author = output::cell(self.author);
        vec![self.stream, self.name, due, self.event_type, author]
    }
}
