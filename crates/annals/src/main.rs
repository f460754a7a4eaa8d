//! The `annals` program: a node, a development cluster, and the command line.
//!
//! Results go to standard output, messages to standard error. The exit codes are the same for all
//! commands: 0 success, 1 failed, 2 usage, 3 not found, 4 conflict, 5 unavailable, 6 unhealthy.
#![forbid(unsafe_code)]

// It comes first, because its macros apply to the modules after it.
#[macro_use]
mod messages;

mod allocator;
mod codes;
mod commands;
mod complete;
mod connect_program;
mod connection;
mod consent;
mod console;
mod contexts;
mod csv;
mod dev;
#[cfg(test)]
mod documented;
mod duration;
mod event_query;
mod events;
mod failure;
mod guess;
mod help;
mod ignored;
mod layers;
mod logging;
mod logins;
mod output;
mod processor;
mod programs;
mod progress;
mod reload;
mod schemas;
mod serve;
mod when;
mod worker;

use std::ffi::OsString;
use std::process::ExitCode;

use annals_program::{colour, exit};
use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches as _, Parser, Subcommand};
use clap_complete::engine::ArgValueCandidates;

use crate::commands::{
    auth, backup, catalog, cluster, completion, connector, context, doctor, erasure, explain,
    group, hold, log, new, node, not_found, projection, reference, schema, sql, stream, timer,
    user, work,
};
use crate::failure::Failure;
use crate::output::Output;

/// A server that copies bytes from sockets to disks allocates often, and the allocator of the
/// system is slow to return the memory of short-lived threads.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A replicated event store that is compatible with KurrentDB clients.
#[derive(Parser)]
#[command(
    name = "annals",
    version = annals_server::version::VERSION,
    arg_required_else_help = true,
    after_help = "\
Examples:
  annals dev                                              # start a local development node
  annals stream append orders-1 --type OrderPlaced --data '{\"total\": 42}'"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,

    #[command(flatten)]
    connection: Connection,
}

// The global options. A doc comment would replace the description of the program.
#[derive(clap::Args, Clone)]
pub(crate) struct Connection {
    /// Connection string of the server. Default: $ANNALS_URL, then the selected context, then
    /// kurrentdb://127.0.0.1:2113?tls=false.
    #[arg(long, value_name = "URL", global = true, help_heading = GLOBAL)]
    server: Option<String>,

    /// Use the server of this context (see `annals context ls`). Default: $ANNALS_CONTEXT.
    #[arg(long, value_name = "NAME", global = true, help_heading = GLOBAL, conflicts_with = "server",
          add = ArgValueCandidates::new(complete::contexts))]
    context: Option<String>,

    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table, global = true, help_heading = GLOBAL)]
    output: Output,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node or a cluster for development.
    Dev(dev::Arguments),
    /// Run a node.
    Serve(serve::Arguments),
    /// Create a project in Rust, TypeScript, Python or Java.
    New(new::Arguments),
    /// Append to, read and manage streams.
    #[command(subcommand)]
    Stream(stream::Command),
    /// Read, follow, export, import and scavenge the events of all streams.
    #[command(subcommand)]
    Log(log::Command),
    /// Query events and projections with read-only SQL.
    Sql(sql::Arguments),
    /// Show the event types, with their fields, producers and consumers.
    #[command(subcommand)]
    Catalog(catalog::Command),
    /// Infer, check and enforce the JSON Schemas of event types.
    #[command(subcommand)]
    Schema(schema::Command),
    /// Manage consumer groups (persistent subscriptions).
    #[command(subcommand)]
    Group(group::Command),
    /// Manage timers, which append an event at a later time.
    #[command(subcommand)]
    Timer(timer::Command),
    /// Manage projections, which fold events into states with scripts.
    #[command(subcommand)]
    Projection(projection::Command),
    /// Manage connectors, which move events to and from other systems.
    #[command(subcommand)]
    Connector(connector::Command),
    /// Manage user accounts and their API keys.
    #[command(subcommand)]
    User(user::Command),
    /// Log in, and manage permissions and identity providers.
    #[command(subcommand)]
    Auth(auth::Command),
    /// Erase streams and events, and follow the removal of their copies.
    #[command(subcommand)]
    Erasure(erasure::Command),
    /// Manage legal holds, which prevent retention and erasure.
    #[command(subcommand)]
    Hold(hold::Command),
    /// Show, change and benchmark a cluster, and create test certificates.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Operate one node: its state, logs, options and data files.
    #[command(subcommand)]
    Node(node::Command),
    /// Create, verify and restore backups.
    #[command(subcommand)]
    Backup(backup::Command),
    /// List, retry and cancel suspended background work.
    #[command(subcommand)]
    Work(work::Command),
    /// Diagnose a server, a cluster or this machine.
    Doctor(doctor::Arguments),
    /// Manage contexts (named servers).
    #[command(subcommand)]
    Context(context::Command),
    /// Explain an error code.
    Explain(explain::Arguments),
    /// Print a shell completion script.
    Completion(completion::Arguments),
    /// Print documentation pages that are generated from the program.
    #[command(hide = true)]
    Reference(reference::Arguments),
    /// Run projection scripts for the server that started this process.
    #[command(hide = true)]
    Projector,
}

/// The heading of the options that every command accepts, in any position.
const GLOBAL: &str = "Global options";

/// Time that tasks get to end once their work is done.
const LINGER: std::time::Duration = std::time::Duration::from_secs(5);

fn main() -> ExitCode {
    exit::abort_on_panic();
    complete::complete_if_requested(help::cli);
    let matches = parse();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    // This can start the program again, so it comes before any output.
    if matches!(
        cli.command,
        Command::Projection(projection::Command::Test(_))
    ) {
        projection::ensure_utc();
    }
    if let Err(failure) = csv::check_supported(&matches) {
        return failure.report();
    }
    if let Err(failure) = ignored::report(&matches) {
        return failure.report();
    }
    if let Some(instructions) = processor::missing_feature() {
        eprintln!(
            "error: annals requires {instructions}, which this processor does not support (x86-64 servers have had it since 2011)"
        );
        return ExitCode::FAILURE;
    }
    if matches!(cli.command, Command::Projector) {
        return projector();
    }
    // This fails only if `MALLOC_CONF` configures the allocator differently, which takes precedence.
    let _ = allocator::release_large_buffers_immediately();
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: cannot start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    runtime.spawn(allocator::release_missed_buffers());
    let result = runtime.block_on(run(cli.command, &cli.connection));
    let suggestion = match &result {
        Err(failure) if failure.is_not_found() => {
            runtime.block_on(not_found::suggestion(&matches, &cli.connection))
        }
        Ok(()) | Err(_) => None,
    };
    // Tasks release what they hold before the process ends, but a thread that hangs in a disk read
    // must not delay the end for ever.
    runtime.shutdown_timeout(LINGER);
    let Err(failure) = result else {
        return ExitCode::SUCCESS;
    };
    let code = failure.report();
    if let Some(suggestion) = suggestion {
        eprintln!("  did you mean: {suggestion}");
    }
    code
}

/// Parses the command line. Exits after printing help or an error.
fn parse() -> ArgMatches {
    let line: Vec<OsString> = std::env::args_os().collect();
    let mut cli = help::cli();
    let matches = cli.try_get_matches_from_mut(&line).unwrap_or_else(|error| {
        let arguments = line.iter().skip(1).cloned();
        if error.kind() == ErrorKind::InvalidSubcommand
            && let Some(guessed) = guess::error(&help::cli(), arguments.clone())
        {
            guessed.exit();
        }
        guess::with_tip(error, arguments).exit()
    });
    if let Some(error) = ignored::arguments::conflict(&mut cli, &line, &matches) {
        error.exit();
    }
    matches
}

/// Runs the projection engine, which communicates with its server over standard input and output.
fn projector() -> ExitCode {
    let confine_and_serve = || -> anyhow::Result<()> {
        let confinement = annals_projector::sandbox::confine()?;
        let mut output = std::io::stdout().lock();
        annals_projector::frames::write(&confinement, &mut output)?;
        Ok(annals_projector::process::serve(
            std::io::stdin().lock(),
            output,
        )?)
    };
    match confine_and_serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("annals projector: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    match command {
        Command::Dev(arguments) => dev::run(arguments).await,
        Command::Serve(arguments) => serve::run(arguments).await,
        Command::New(arguments) => new::run(&arguments),
        Command::Stream(command) => stream::run(command, connection).await,
        Command::Log(command) => log::run(command, connection).await,
        Command::Sql(arguments) => sql::run(arguments, connection).await,
        Command::Group(command) => group::run(command, connection).await,
        Command::Projection(command) => projection::run(command, connection).await,
        Command::Connector(command) => connector::run(command, connection).await,
        Command::User(command) => user::run(command, connection).await,
        Command::Auth(command) => auth::run(command, connection).await,
        Command::Erasure(command) => erasure::run(command, connection).await,
        Command::Catalog(command) => catalog::run(command, connection).await,
        Command::Schema(command) => schema::run(command, connection).await,
        Command::Timer(command) => timer::run(command, connection).await,
        Command::Hold(command) => hold::run(command, connection).await,
        Command::Cluster(command) => cluster::run(command, connection).await,
        Command::Node(command) => node::run(command, connection).await,
        Command::Backup(command) => backup::run(command, connection).await,
        Command::Work(command) => work::run(command, connection).await,
        Command::Doctor(arguments) => doctor::run(arguments, connection).await,
        Command::Context(command) => context::run(command, connection.format()).await,
        Command::Explain(arguments) => explain::run(&arguments, connection.format()),
        Command::Completion(arguments) => completion::run(&arguments),
        Command::Reference(arguments) => reference::run(&arguments, help::cli()),
        Command::Projector => unreachable!("it runs without the runtime"),
    }
}
