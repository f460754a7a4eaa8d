//! `annals event`: operations on single events.

use annals_client::erasures::{EventReference, Subject};

use crate::commands::At;
use crate::commands::erasure::start;
use crate::failure::Failure;

/// Flags of `annals event`.
pub(crate) type Arguments = At<Command>;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Permanently erase events and the states that were computed from them.
    #[command(after_help = "\
The events disappear from all reads immediately, and leave a gap in their streams. A job then
removes their copies: see `annals erasure status`. If one event cannot be redacted, for example
because of a legal hold, none is, and the command exits with code 4.

Examples:
  annals event redact customer-7@3 --reason 'ticket 4711' --dry-run
  annals event redact 1041 1077 --reason 'ticket 4711' --yes --wait")]
    Redact {
        /// Up to 64 events, each as a position or as STREAM@REVISION.
        #[arg(value_name = "EVENT", required = true)]
        events: Vec<EventReference>,
        #[command(flatten)]
        options: start::Options,
    },
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let format = arguments.connection.format();
    match arguments.command {
        Command::Redact { events, options } => {
            start::run(&client, Subject::events(events), options, format).await
        }
    }
}
