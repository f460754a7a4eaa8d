//! `annals log scavenge`: reclaims the disk space of deleted events (compaction).

use std::io::IsTerminal as _;
use std::time::Duration;

use annals_client::Client;
use annals_proto::annals::v1::ScavengeReply;
use annals_proto::annals::v1::scavenge_reply::Phase;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::work;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Time};

/// Interval between status requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Start a cluster-wide scavenge, unless one is already running.
    #[command(after_help = "\
Permanently removes the events of deleted streams, events hidden by $maxCount or $tb, and
events older than $maxAge. They disappear from the log and all indexes immediately. The disk
space is reclaimed shortly afterwards.

Examples:
  annals log scavenge start
  annals log scavenge start --wait")]
    Start {
        /// Wait until the scavenge has finished.
        #[arg(long)]
        wait: bool,
    },
    /// Show the progress of the last scavenge, as seen by the responding node.
    #[command(after_help = "\
Examples:
  annals log scavenge show
  annals log scavenge show --wait -o json")]
    Show {
        /// Wait until the scavenge has finished.
        #[arg(long)]
        wait: bool,
    },
    /// Stop the running scavenge. Events that it has already removed are not restored.
    #[command(after_help = "\
Examples:
  annals log scavenge stop
  annals log scavenge stop 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10")]
    Stop {
        /// Stop the scavenge only if it has this id.
        id: Option<String>,
    },
}

/// The last scavenge, as seen by the responding node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Scavenge {
    /// Id of the scavenge; null if no scavenge has run.
    scavenge: Option<String>,
    /// State of the scavenge; none if no scavenge has run.
    #[schemars(extend("enum" = ["none", "running", "completed", "stopped"]))]
    phase: &'static str,
    /// Position up to which the scavenge examines events.
    point: u64,
    /// Position up to which it has examined events so far.
    position: u64,
    /// Number of events that it has removed.
    events: u64,
    /// Bytes of their data and metadata.
    bytes: u64,
    /// Time at which it started.
    started: Option<Time>,
    /// Time at which it ended; null while it runs.
    ended: Option<Time>,
    /// Id of the responding node.
    node: u64,
    /// Size of the event files on this node, in bytes.
    file_bytes: u64,
    /// Number of log positions whose disk space this node has yet to reclaim. Each node does this
    /// independently, and may continue after the scavenge has finished.
    to_give_back: u64,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let cluster = client.cluster();
    let format = connection.format();
    let (reply, wait) = match command {
        Command::Start { wait } => {
            let reply = cluster.start_scavenge().await?;
            if !reply.carried_out {
                eprintln!("a scavenge is already running");
            }
            (reply, wait)
        }
        Command::Show { wait } => (cluster.scavenge_status().await?, wait),
        Command::Stop { id } => (cluster.stop_scavenge(id.as_deref()).await?, false),
    };
    let reply = if wait {
        wait_until_finished(&client, reply).await?
    } else {
        reply
    };
    print_status(&reply, format)?;
    match reply.phase() {
        Phase::Unspecified => Err(Failure::new(
            Code::NotFound,
            anyhow::anyhow!("no scavenge has run yet"),
        )),
        Phase::Running | Phase::Completed | Phase::Stopped => Ok(()),
    }
}

/// Waits until the scavenge has finished on the responding node. Errors are only reported, because
/// the scavenge continues while a node is unreachable.
///
/// # Errors
/// The scavenge is suspended or paused.
async fn wait_until_finished(
    client: &Client,
    first: ScavengeReply,
) -> Result<ScavengeReply, Failure> {
    let cluster = client.cluster();
    let maintenance = client.maintenance();
    let mut last = first;
    while last.phase() == Phase::Running {
        let id = &last.scavenge;
        match maintenance.halt_of("scavenge", id).await {
            Ok(None) => {}
            Ok(Some(halt)) => {
                let remedy = work::remedy(halt, "scavenge", id);
                let error = anyhow::anyhow!("the scavenge does not run; {remedy}");
                return Err(Failure::new(Code::Unavailable, error));
            }
            Err(error) => {
                eprintln!("warning: cannot check whether the scavenge is halted: {error}")
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match cluster.scavenge_status().await {
            Ok(reply) if reply.scavenge == last.scavenge => last = reply,
            // A node that has not applied the start yet returns an earlier scavenge.
            Ok(reply) if reply.started <= last.started => {}
            Ok(reply) => return Ok(reply),
            Err(error) => eprintln!("warning: {error}"),
        }
        if std::io::stderr().is_terminal() {
            eprintln!("{}", progress(&last));
        }
    }
    Ok(last)
}

fn progress(reply: &ScavengeReply) -> String {
    let percent = reply
        .cursor
        .saturating_mul(100)
        .checked_div(reply.point)
        .unwrap_or(100);
    format!(
        "{} of {} ({percent} %), {} events reclaimed",
        reply.cursor, reply.point, reply.events
    )
}

fn phase(reply: &ScavengeReply) -> &'static str {
    match reply.phase() {
        Phase::Unspecified => "none",
        Phase::Running => "running",
        Phase::Completed => "completed",
        Phase::Stopped => "stopped",
    }
}

fn print_status(reply: &ScavengeReply, format: Format) -> std::io::Result<()> {
    if format == Format::Json {
        return output::json(&Scavenge {
            scavenge: (!reply.scavenge.is_empty()).then(|| reply.scavenge.clone()),
            phase: phase(reply),
            point: reply.point,
            position: reply.cursor,
            events: reply.events,
            bytes: reply.bytes,
            started: Time::unless_never(reply.started),
            ended: Time::unless_never(reply.ended),
            node: reply.node,
            file_bytes: reply.file_bytes,
            to_give_back: reply.to_give_back,
        });
    }
    if reply.phase() == Phase::Unspecified {
        return Ok(());
    }
    output::line(&format!("scavenge  {}, {}", reply.scavenge, phase(reply)))?;
    output::line(&format!("position  {}", progress(reply)))?;
    output::line(&format!(
        "reclaimed {} bytes of data and metadata",
        reply.bytes
    ))?;
    let ended = Time::unless_never(reply.ended)
        .map(|time| format!(", ended {time}"))
        .unwrap_or_default();
    output::line(&format!(
        "started   {}{ended}",
        Time::of_ticks(reply.started)
    ))?;
    output::line(&format!(
        "files     {} bytes of events on node {}",
        reply.file_bytes, reply.node
    ))?;
    if reply.to_give_back > 0 {
        output::line("space     is being reclaimed on each node, which can take several minutes")?;
    }
    Ok(())
}
