//! `annals work`: lists, retries and cancels the work that a cluster resumes after elections and restarts.

use annals_client::Halt;
use annals_client::printable::shell_name;
use annals_proto::annals::v1;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List the work that is suspended or cancelled.
    #[command(after_help = "\
The server suspends an erasure, a scavenge, a projection, a group or timers that keep
crashing nodes or keep failing. `annals explain ANN-3025` describes what to do.

Examples:
  annals work ls
  annals work ls -o json")]
    Ls,
    /// Resume work that is suspended or cancelled.
    #[command(after_help = "\
If the cause remains, the work crashes nodes or fails again, until it is suspended again.

Examples:
  annals work retry projection totals
  annals work retry group orders-1::mailer")]
    Retry(Named),
    /// Keep work from running until it is retried, and end its alert.
    #[command(after_help = "\
The work need not be suspended. A cancelled erasure stays pending, and only administrators may
cancel one. A scavenge is stopped, as by `annals log scavenge stop`, so start a new one to continue.

Examples:
  annals work cancel projection totals
  annals work cancel erasure 0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10")]
    Cancel(Named),
}

#[derive(clap::Args)]
pub(crate) struct Named {
    /// Kind of the work: erasure, scavenge, projection, group or timers.
    kind: String,
    /// Id of the erasure or scavenge, name of the projection, or SOURCE::GROUP.
    name: String,
}

/// Work that a cluster resumes after elections and restarts.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Work {
    /// Kind of the work: erasure, scavenge, projection, group or timers.
    kind: String,
    /// Id of the erasure or scavenge, name of the projection, or SOURCE::GROUP.
    name: String,
    /// State of the work: crashed or failed if it is suspended, cancelled, or resumed after a retry.
    state: String,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let maintenance = connection.client()?.maintenance();
    let shown = match command {
        Command::Ls => {
            let listed = maintenance.list_work().await?;
            for node in listed.paused_by {
                eprintln!(
                    "warning: no such work runs, because node {node} has the option pause_work"
                );
            }
            listed.work
        }
        Command::Retry(Named { kind, name }) => vec![maintenance.retry_work(&kind, &name).await?],
        Command::Cancel(Named { kind, name }) => vec![maintenance.cancel_work(&kind, &name).await?],
    };
    print(shown, connection.format())
}

/// Returns a sentence that says how a piece of halted work is resumed.
pub(crate) fn remedy(halt: Halt, kind: &str, name: &str) -> String {
    match halt {
        Halt::Suspended => format!(
            "to resume it, an operator runs: annals work retry {kind} {}",
            shell_name(name)
        ),
        Halt::Paused => {
            "to resume it, an operator restarts the nodes without the option pause_work".to_owned()
        }
    }
}

fn print(shown: Vec<v1::Work>, format: Format) -> Result<(), Failure> {
    match format {
        Format::Table => {
            let row = |work: v1::Work| vec![work.kind, work.name, work.state];
            let rows = shown.into_iter().map(row).collect();
            output::table(&["KIND", "NAME", "STATE"], rows)?;
        }
        Format::Json => {
            for work in shown {
                output::json(&Work {
                    kind: work.kind,
                    name: work.name,
                    state: work.state,
                })?;
            }
        }
    }
    Ok(())
}
