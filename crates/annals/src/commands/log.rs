//! `annals log`: the events of all streams, in the order of the log.

use annals_client::{Client, Located, Place};
use clap_complete::engine::ArgValueCompleter;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::{all, conventions, cut_of, export, import, no_match, scavenge};
use crate::complete;
use crate::failure::Failure;
use crate::output::{self, Format, Time};
use crate::when;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Events(all::Command),
    /// Find the position of the latest event at a point in time, and its revision in a stream.
    #[command(after_help = "\
Examples:
  annals log locate 2026-01-31T12:00:00Z
  annals log locate 2h --stream orders-1 -o json")]
    Locate {
        /// A position, a timestamp with a time zone, or an age such as 2h.
        #[arg(value_name = "WHEN", value_parser = when::until)]
        at: Place,
        /// Also find the revision of this stream or index.
        #[arg(long, add = ArgValueCompleter::new(complete::streams))]
        stream: Option<String>,
    },
    /// Export events as newline-delimited JSON.
    Export(export::Arguments),
    /// Import events from newline-delimited JSON or from another server.
    Import(import::Arguments),
    /// Show and set the rule for categories, and the keys of correlation and causation ids.
    #[command(subcommand)]
    Conventions(conventions::Command),
    /// Reclaim the disk space of deleted, truncated and expired events (compaction).
    #[command(subcommand)]
    Scavenge(scavenge::Command),
}

/// A point in time in the log.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LocatedPoint {
    /// Position of the latest event at that time; null if there was none.
    position: Option<u64>,
    /// Time at which that event was written.
    created: Option<Time>,
    /// True if the result can no longer change. False if the next event may still fall at or before
    /// that time.
    r#final: bool,
    /// Revision of the stream's latest event at that time; null if it had none or no stream was
    /// given.
    revision: Option<u64>,
    /// Position up to which scavenges may have removed events; null if there was no scavenge.
    scavenged: Option<u64>,
    /// The nearest earlier and later positions between two appends, if the position is inside one.
    #[serde(skip_serializing_if = "Option::is_none")]
    nearest_valid: Option<[u64; 2]>,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    match command {
        Command::Events(command) => all::run(command, connection).await,
        Command::Locate { at, stream } => {
            locate(
                &connection.client()?,
                at,
                stream.as_deref(),
                connection.format(),
            )
            .await
        }
        Command::Export(arguments) => export::run(arguments, connection).await,
        Command::Import(arguments) => import::run(arguments, connection).await,
        Command::Conventions(command) => conventions::run(command, connection).await,
        Command::Scavenge(command) => scavenge::run(command, connection).await,
    }
}

async fn locate(
    client: &Client,
    at: Place,
    stream: Option<&str>,
    format: Format,
) -> Result<(), Failure> {
    let located = client.events().locate(at, stream).await?;
    let Located {
        position,
        created,
        is_final,
        revision,
        scavenged,
        ..
    } = located;
    if let Some(stream) = stream
        && revision.is_none()
    {
        no_match::check_stream(client, stream).await;
    }
    let cut = cut_of(&located);
    let created = created.map(Time::from);
    if format == Format::Json {
        let nearest_valid = cut.map(|cut| [cut.before.get(), cut.after.get()]);
        output::json(&LocatedPoint {
            position,
            created,
            r#final: is_final,
            revision,
            scavenged,
            nearest_valid,
        })?;
        return Ok(());
    }
    match position.zip(created) {
        Some((position, created)) => {
            output::line(&format!("position  {position}, written {created}"))?
        }
        None => output::line("position  none: the log was empty")?,
    }
    if let Some(stream) = stream {
        let revision = revision.map_or_else(
            || "none: it was empty".to_owned(),
            |revision| revision.to_string(),
        );
        output::line(&format!("revision  {revision} of {stream}"))?;
    }
    if let Some(cut) = cut {
        output::line(&format!("partial   {cut}"))?;
    }
    if !is_final {
        output::line("final     no: the next event may still fall at or before this time")?;
    }
    if let Some(scavenged) = scavenged {
        output::line(&format!(
            "complete  after position {scavenged}: a scavenge or an erasure may have removed earlier events"
        ))?;
    }
    Ok(())
}
