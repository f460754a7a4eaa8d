//! `annals group consume`: a consumer for scripts. It processes one event at a time.

use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use annals_client::{Client, Error, Group, GroupConsumer, GroupMessage, Groups, Kind, NackAction};
use annals_program::Stop;
use anyhow::Context as _;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::GroupName;
use crate::events::{self, Events, Numbering};
use crate::failure::Failure;
use crate::output::Output;

/// The exit code with which a program requests that an event be parked: `EX_DATAERR` in sysexits.h.
const PARK: i32 = 65;

/// The delay before reconnecting, and the time allowed for the last acknowledgement to arrive.
const PAUSE: Duration = Duration::from_secs(1);

/// Flags of `annals group consume`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    group_name: GroupName,

    /// Stop after this many deliveries. Default: run until Ctrl-C or SIGTERM.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,

    /// Program to run for each event, with its arguments. Default: print and acknowledge the event.
    #[arg(last = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

pub(super) async fn run(
    client: &Client,
    arguments: Arguments,
    output: Output,
) -> Result<(), Failure> {
    let groups = client.groups();
    let group = arguments.group_name.group();
    let mut consumer = groups.consume(&group, 1).await?;
    let mut printed = Events::new(output, Numbering::Position);
    let mut stop = std::pin::pin!(Stop::new()?.wait(false));
    for _ in 0..arguments.limit.unwrap_or(u64::MAX) {
        let message = tokio::select! {
            // Do not start another event after a signal.
            biased;
            () = &mut stop => break,
            message = next(&mut consumer, &groups, &group) => message?,
        };
        let status = match arguments.program.split_first() {
            Some((program, program_arguments)) => {
                handle(Command::new(program).args(program_arguments), &message)
                    .await
                    .with_context(|| format!("cannot run {}", program.display()))?
            }
            None => printed
                .print(&message.resolved)
                .map(|()| ExitStatus::default())?,
        };
        acknowledge(&mut consumer, &message, status).await;
    }
    // The protocol does not confirm an acknowledgement, but the next event is only sent after it.
    let _ = tokio::time::timeout(PAUSE, consumer.next()).await;
    Ok(())
}

/// Waits for a message. Reconnects until a non-retryable error occurs.
async fn next(
    consumer: &mut GroupConsumer,
    groups: &Groups,
    group: &Group,
) -> Result<GroupMessage, Error> {
    loop {
        match consumer.next().await {
            Ok(message) => return Ok(message),
            Err(error) => eprintln!("{error}; reconnecting"),
        }
        *consumer = loop {
            tokio::time::sleep(PAUSE).await;
            match groups.consume(group, 1).await {
                Err(error) if error.kind() == Kind::Unavailable => {}
                // For example, the group is suspended.
                Err(error) if error.is_retryable() => eprintln!("{error}; retrying"),
                joined => break joined?,
            }
        };
    }
}

/// Runs a program with the event on its standard input.
async fn handle(command: &mut Command, message: &GroupMessage) -> io::Result<ExitStatus> {
    let line = events::as_json(&message.resolved)?.to_line() + "\n";
    let mut child = command.stdin(Stdio::piped()).spawn()?;
    let written = child
        .stdin
        .take()
        .expect("it is piped")
        .write_all(line.as_bytes())
        .await;
    match written {
        // The program does not have to read its input.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => child.wait().await,
    }
}

async fn acknowledge(consumer: &mut GroupConsumer, message: &GroupMessage, status: ExitStatus) {
    let reason = format!("the program ended with {status}");
    // If the connection was lost, the next read reports it, and the event is redelivered.
    let _ = match status.code() {
        Some(0) => consumer.ack(message).await,
        Some(PARK) => consumer.nack(message, NackAction::Park, &reason).await,
        _ => consumer.nack(message, NackAction::Retry, &reason).await,
    };
}
