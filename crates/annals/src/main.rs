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

use std::process::ExitCode;

use annals_program::{colour, exit};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::engine::ArgValueCandidates;

use crate::commands::{
    all, auth, backup, bench, certs, cluster, completion, config, connector, context, conventions,
    doctor, erasure, event, explain, export, group, hold, import, log, login, metrics, new, node,
    policy, projection, provider, reference, scavenge, sql, stream, user, verify, version, whoami,
    work,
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
}

/// Flags of every command that connects to a server.
#[derive(clap::Args, Clone)]
pub(crate) struct Connection {
    /// Connection string of the server. Default: $ANNALS_URL, then the selected context, then
    /// kurrentdb://127.0.0.1:2113?tls=false.
    #[arg(long, value_name = "URL", global = true)]
    server: Option<String>,

    /// Use the server of this context (see `annals context ls`). Default: $ANNALS_CONTEXT.
    #[arg(long, value_name = "NAME", global = true, conflicts_with = "server",
          add = ArgValueCandidates::new(complete::contexts))]
    context: Option<String>,

    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table, global = true)]
    output: Output,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node.
    Serve(serve::Arguments),
    /// Run a node or a cluster for development.
    Dev(dev::Arguments),
    /// Create a project in Rust, TypeScript, Python or Java.
    New(new::Arguments),
    /// Append to, read and manage streams.
    Stream(stream::Arguments),
    /// Redact single events.
    Event(event::Arguments),
    /// Read the events of all streams.
    All(all::Arguments),
    /// Find the log position of a point in time.
    Log(log::Arguments),
    /// Show and set the rule for categories, and the keys of correlation and causation ids.
    Conventions(conventions::Arguments),
    /// Manage consumer groups (persistent subscriptions).
    Psub(group::Arguments),
    /// Manage projections, which fold events into states with scripts.
    Projection(projection::Arguments),
    /// Query events and projections with read-only SQL.
    Sql(sql::Arguments),
    /// Manage connectors, which move events to and from other systems.
    Connector(connector::Arguments),
    /// Manage user accounts.
    User(user::Arguments),
    /// Manage identity providers: single sign-on (OIDC) and LDAP.
    Provider(provider::Arguments),
    /// Log in through an identity provider (single sign-on).
    Login(login::Arguments),
    /// Delete and revoke the tokens of a login.
    Logout(login::LogoutArguments),
    /// Print the access token of a login, for other programs.
    Token(login::TokenArguments),
    /// Show the name and the groups with which the server knows you.
    Whoami(whoami::Arguments),
    /// Manage permissions by stream prefix.
    Policy(policy::Arguments),
    /// Explain the permissions of a user.
    Auth(auth::Arguments),
    /// Show and change the members of a cluster.
    Cluster(cluster::Arguments),
    /// Operate one node: drain, resume, check, logs.
    Node(node::Arguments),
    /// Reclaim the disk space of deleted, truncated and expired events (compaction).
    Scavenge(scavenge::Arguments),
    /// List, retry and cancel suspended erasures, scavenges, projections and groups.
    Work(work::Arguments),
    /// Follow the removal of the copies of erased events.
    Erasure(erasure::Arguments),
    /// Manage legal holds, which preserve events against retention and erasure.
    Hold(hold::Arguments),
    /// Create, verify and restore backups.
    Backup(backup::Arguments),
    /// Export events as newline-delimited JSON.
    Export(export::Arguments),
    /// Import events from newline-delimited JSON or from another server.
    Import(import::Arguments),
    /// Benchmark a server or a cluster.
    Bench(bench::Arguments),
    /// Create a CA and certificates for a test cluster.
    Certs(certs::Arguments),
    /// Verify the data files of a stopped node.
    Verify(verify::Arguments),
    /// Diagnose a server, a cluster or this machine.
    Doctor(doctor::Arguments),
    /// Explain an error code.
    Explain(explain::Arguments),
    /// Manage contexts (named servers).
    Context(context::Arguments),
    /// Show the configuration options and limits of a node.
    Config(config::Arguments),
    /// List the metrics of a node.
    Metrics(metrics::Arguments),
    /// Print a shell completion script.
    Completion(completion::Arguments),
    /// Print documentation pages that are generated from the program.
    #[command(hide = true)]
    Reference(reference::Arguments),
    /// Run projection scripts for the server that started this process.
    #[command(hide = true)]
    Projector,
    /// Print the version.
    Version(version::Arguments),
}

/// Time that tasks get to end once their work is done.
const LINGER: std::time::Duration = std::time::Duration::from_secs(5);

fn main() -> ExitCode {
    exit::abort_on_panic();
    complete::complete_if_requested(Cli::command);
    let matches = Cli::command().get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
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
    let result = runtime.block_on(run(cli.command));
    // Tasks release what they hold before the process ends, but a thread that hangs in a disk read
    // must not delay the end for ever.
    runtime.shutdown_timeout(LINGER);
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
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

async fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Serve(arguments) => serve::run(arguments).await,
        Command::Dev(arguments) => dev::run(arguments).await,
        Command::New(arguments) => new::run(&arguments),
        Command::Stream(arguments) => stream::run(arguments).await,
        Command::Event(arguments) => event::run(arguments).await,
        Command::All(arguments) => all::run(arguments).await,
        Command::Log(arguments) => log::run(arguments).await,
        Command::Psub(arguments) => group::run(arguments).await,
        Command::Projection(arguments) => projection::run(arguments).await,
        Command::Sql(arguments) => sql::run(arguments).await,
        Command::Connector(arguments) => connector::run(arguments).await,
        Command::User(arguments) => user::run(arguments).await,
        Command::Provider(arguments) => provider::run(arguments).await,
        Command::Login(arguments) => login::run(arguments).await,
        Command::Logout(arguments) => login::logout(arguments).await,
        Command::Token(arguments) => login::token(arguments).await,
        Command::Whoami(arguments) => whoami::run(arguments).await,
        Command::Conventions(arguments) => conventions::run(arguments).await,
        Command::Policy(arguments) => policy::run(arguments).await,
        Command::Auth(arguments) => auth::run(arguments).await,
        Command::Cluster(arguments) => cluster::run(arguments).await,
        Command::Node(arguments) => node::run(arguments).await,
        Command::Scavenge(arguments) => scavenge::run(arguments).await,
        Command::Work(arguments) => work::run(arguments).await,
        Command::Erasure(arguments) => erasure::run(arguments).await,
        Command::Hold(arguments) => hold::run(arguments).await,
        Command::Backup(arguments) => backup::run(arguments).await,
        Command::Export(arguments) => export::run(arguments).await,
        Command::Import(arguments) => import::run(arguments).await,
        Command::Bench(arguments) => bench::run(arguments).await,
        Command::Certs(arguments) => certs::run(&arguments),
        Command::Verify(arguments) => verify::run(&arguments),
        Command::Doctor(arguments) => doctor::run(arguments).await,
        Command::Explain(arguments) => explain::run(&arguments),
        Command::Context(arguments) => context::run(arguments).await,
        Command::Config(arguments) => config::run(&arguments),
        Command::Metrics(arguments) => metrics::run(&arguments),
        Command::Completion(arguments) => completion::run(&arguments),
        Command::Reference(arguments) => reference::run(&arguments, Cli::command()),
        Command::Projector => unreachable!("it runs without the runtime"),
        Command::Version(arguments) => version::run(&arguments),
    }
}
