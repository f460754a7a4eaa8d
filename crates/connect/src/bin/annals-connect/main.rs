//! The `annals-connect` program: the worker that runs connectors.
//!
//! It is separate from `annals`, so that the process that holds the data links no broker client.
//! `annals_program::connect` describes how `annals` starts it. Exit codes are those of `annals`.
#![forbid(unsafe_code)]

mod requests;
mod worker;

use std::process::ExitCode;
use std::time::Duration;

use annals_client::Settings;
use annals_connect::ConnectorAccess;
use annals_program::DEFAULT_URL;
use annals_program::connect::protocol::CommandError;
use annals_program::connect::{
    AccessFlags, PROGRAM, TOKEN_COMMAND_VARIABLE, URL_VARIABLE, VERSION, WorkerFlags,
};
use annals_program::exit::{self, Code};
use clap::{Parser, Subcommand};

/// Returns the memory of large batches to the system sooner than the default allocator does.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The time that remaining tasks get to finish before the process exits.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The worker that runs the connectors of an Annals cluster.
#[derive(Parser)]
#[command(
    name = PROGRAM,
    version = VERSION,
    arg_required_else_help = true,
    after_help = "\
Use `annals connector` to define and operate connectors.

Examples:
  annals-connect run
  annals-connect run --name reports --listen 0.0.0.0:2120"
)]
struct Cli {
    /// Connection string of the server. Default: $ANNALS_URL, else
    /// kurrentdb://127.0.0.1:2113?tls=false. To use a context, run `annals connector run`.
    #[arg(long, value_name = "URL", global = true)]
    server: Option<String>,

    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run connectors. If several workers run, one takes over when another fails.
    Run(Box<WorkerFlags>),
    /// Respond to the requests of the `annals` process that started this one.
    #[command(hide = true)]
    Requests,
}

fn main() -> ExitCode {
    exit::abort_on_panic();
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            exit::print_error(error.error_code(), &error.to_string());
            ExitCode::from(error.exit_code as u8)
        }
    }
}

fn run(cli: Cli) -> Result<(), CommandError> {
    let settings = settings(cli.server)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let result = match cli.command {
        Command::Run(flags) => runtime.block_on(worker::run(settings, *flags)),
        Command::Requests => runtime.block_on(requests::serve(settings)),
    };
    // A thread that is blocked in a read must not keep the process alive.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

/// Parses the first connection string that is set: the flag, the variable or the default.
fn settings(flag: Option<String>) -> Result<Settings, CommandError> {
    if let Some(url) = flag {
        return url.parse().map_err(usage);
    }
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let Some(url) = variable(URL_VARIABLE) else {
        return DEFAULT_URL.parse().map_err(usage);
    };
    let mut settings: Settings = url.parse().map_err(usage)?;
    if let Some(command) = variable(TOKEN_COMMAND_VARIABLE) {
        settings.token = Some(annals_program::token_command::source(&command));
    }
    Ok(settings)
}

/// Returns the error for an invalid argument or definition.
fn usage(message: impl std::fmt::Display) -> CommandError {
    CommandError::new(Code::Usage, message)
}

/// Returns the resources of this machine that the flags allow connectors to use.
fn access(flags: AccessFlags) -> ConnectorAccess {
    let names_in = |list: Option<String>| {
        let list = list.unwrap_or_default();
        list.split(',').map(|name| name.trim().to_owned()).collect()
    };
    ConnectorAccess {
        secrets_dir: flags.secrets_dir,
        env_prefix: flags.env_prefix,
        files_dir: flags.files_dir,
        s3_buckets: names_in(flags.s3_buckets),
        aws_queues: names_in(flags.aws_queues),
    }
}
