//! `annals cluster bench`: measures a server or a cluster under load.
//!
//! The `annals-bench` crate runs the benchmark. This module parses the flags, shows progress and
//! prints the results. The first Ctrl-C stops the benchmark and prints partial results; the second
//! one exits the process.

use std::io::IsTerminal as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annals_bench::report::Report;
use annals_bench::target::Target;
use annals_bench::watch::Watch;
use annals_bench::{append, mixed, read, subscribe};
use indicatif::{ProgressBar, ProgressStyle};
use tokio_util::sync::CancellationToken;

use crate::Connection;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// Interval between updates of the progress bar.
const BAR_UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// Exit code after SIGINT, by shell convention.
const INTERRUPTED: i32 = 130;

/// Flags of `annals cluster bench`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Spread connections over all hosts of the connection string. Default: connect to the node
    /// that the connection string selects, usually the leader.
    #[arg(long, global = true)]
    spread: bool,

    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Measure append throughput and latency.
    #[command(after_help = "\
Fails if an append returns an unexpected revision.

Examples:
  annals cluster bench append --clients 256 --seconds 30
  annals cluster bench append --mode batch --clients 4 --in-flight 64 -o json
  annals cluster bench append --rate 5000 --server 'kurrentdb://127.0.0.1:2113,127.0.0.1:2114?tls=false' --spread")]
    Append(append::Arguments),
    /// Measure reads of the whole log, of whole streams, or of single events.
    #[command(after_help = "\
Fails if an event is missing, duplicated or out of order.

Examples:
  annals cluster bench read --clients 4 --events 1000000
  annals cluster bench read --what stream --prepare --streams 500 --events 100 --clients 16
  annals cluster bench read --what single --prefix bench0a1b2c3d --clients 64 --consistency linearizable")]
    Read(read::Arguments),
    /// Measure the delivery latency of subscriptions.
    #[command(after_help = "\
Fails if a subscription misses an event or receives one twice.

Examples:
  annals cluster bench subscribe --subscriptions 100 --to filtered --rate 2000
  annals cluster bench subscribe --slow 20 --idle 1000 -o json")]
    Subscribe(subscribe::Arguments),
    /// Append, read and subscribe concurrently, with periodic reports.
    #[command(after_help = "\
Fails if any response is incorrect.

Examples:
  annals cluster bench mixed --seconds 1200 --append-rate 2000 --read-rate 500
  annals cluster bench mixed --appenders 32 --readers 0 --subscriptions 100 --report 1")]
    Mixed(mixed::Arguments),
}

impl Command {
    /// Returns the duration of the benchmark, or `None` if it is not limited by time.
    fn total(&self) -> Option<Duration> {
        match self {
            Command::Append(arguments) => Some(arguments.length().total()),
            Command::Read(arguments) => arguments.length().map(|length| length.total()),
            Command::Subscribe(arguments) => Some(arguments.length().total()),
            Command::Mixed(arguments) => Some(arguments.length().total()),
        }
    }
}

pub(crate) async fn run(arguments: Arguments, connection: &Connection) -> Result<(), Failure> {
    let target = Target::new(connection.settings()?, arguments.spread);
    let bar = bar(arguments.command.total());
    let watch = watch(&bar);
    let bar_updates = tokio::spawn(update_bar(bar.clone(), watch.counted.clone()));
    let interrupts = tokio::spawn(interrupts(watch.stop.clone()));
    let result = measure(&target, &arguments.command, &watch).await;
    interrupts.abort();
    bar_updates.abort();
    bar.finish_and_clear();
    let report = result.map_err(failure)?;
    match connection.format() {
        Format::Json => output::json(&report.json())?,
        Format::Table => output::table(&["METRIC", "VALUE"], report.rows())?,
    }
    match target.gave_up() {
        Some(reason) => {
            let error =
                anyhow::anyhow!("the benchmark ended early, so the results are partial: {reason}");
            Err(Failure::new(Code::Unavailable, error))
        }
        None => Ok(()),
    }
}

async fn measure(target: &Target, command: &Command, watch: &Watch) -> anyhow::Result<Report> {
    match command {
        Command::Append(arguments) => append::run(target, arguments, watch).await,
        Command::Read(arguments) => read::run(target, arguments, watch).await,
        Command::Subscribe(arguments) => subscribe::run(target, arguments, watch).await,
        Command::Mixed(arguments) => mixed::run(target, arguments, watch).await,
    }
}

/// Uses the exit code of the client error, if that is the cause.
fn failure(error: anyhow::Error) -> Failure {
    let code = error.downcast_ref().map_or(Code::Failed, Code::of);
    Failure::new(code, error)
}

fn watch(bar: &ProgressBar) -> Watch {
    let bar = bar.clone();
    Watch {
        counted: Arc::new(AtomicU64::new(0)),
        stop: CancellationToken::new(),
        // Hide the bar while the line is printed.
        say: Arc::new(move |line| bar.suspend(|| eprintln!("{line}"))),
    }
}

async fn interrupts(stop: CancellationToken) {
    // If the handler cannot be installed, the signal terminates the process as usual.
    if tokio::signal::ctrl_c().await.is_ok() {
        stop.cancel();
        if tokio::signal::ctrl_c().await.is_ok() {
            std::process::exit(INTERRUPTED);
        }
    }
}

/// Returns a progress bar, which is hidden unless standard error is a terminal. Its length is the
/// duration of the benchmark, if known.
fn bar(total: Option<Duration>) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let (bar, template) = match total {
        Some(total) => (
            ProgressBar::new(milliseconds(total)),
            "{elapsed_precise} {wide_bar} {percent:>3}% {msg}",
        ),
        None => (
            ProgressBar::new_spinner(),
            "{elapsed_precise} {spinner} {msg}",
        ),
    };
    bar.with_style(ProgressStyle::with_template(template).expect("the template is valid"))
}

async fn update_bar(bar: ProgressBar, counted: Arc<AtomicU64>) {
    let started = Instant::now();
    let mut previous_count = 0;
    loop {
        tokio::time::sleep(BAR_UPDATE_INTERVAL).await;
        let count = counted.load(Ordering::Relaxed);
        let rate = (count - previous_count) as f64 / BAR_UPDATE_INTERVAL.as_secs_f64();
        previous_count = count;
        bar.set_message(format!("{count} done, {rate:.0}/s"));
        bar.set_position(milliseconds(started.elapsed()));
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
