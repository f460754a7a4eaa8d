//! annals-jepsen injects faults into a cluster of real `annals serve` processes, and checks the
//! responses that their clients received.
//!
//! The method follows Jepsen. The checker is our own.
//!
//! | module | purpose |
//! |---|---|
//! | `harness` | the lifecycle of one run |
//! | `scenario` | the list of scenarios, by name |
//! | `mix`, `directed`, `projections`, `power_loss`, `corruption`, `disks`, `client_faults`, `minority` | the scenarios |
//! | `production` | the scenario with TLS, accounts and all loads at once |
//! | `smoke`, `long`, `bugs` | series of runs: to test a change, for the track record, to test the suite |
#![forbid(unsafe_code)]

mod access;
mod bugs;
mod client_faults;
mod corruption;
mod directed;
mod disks;
mod enrolment;
mod erasure;
mod harness;
mod long;
mod minority;
mod mix;
mod offline;
mod power_loss;
mod production;
mod projections;
mod revocation;
mod scavenge;
mod scenario;
mod smoke;
mod timers;
mod upgrade;
mod verdict;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Parser, Subcommand};

use crate::harness::Job;
use crate::scenario::Amount;

/// Inject faults into a cluster of real annals processes and check its consistency.
///
/// Requires root: it creates and removes network namespaces, loop devices and mounts. No traffic
/// leaves the namespaces.
#[derive(Parser)]
#[command(
    name = "annals-jepsen",
    version,
    after_help = "Examples:
  annals-jepsen list
  annals-jepsen run kill --seed 7 --faults 15
  annals-jepsen smoke
  annals-jepsen bugs S2 S19 --binary target/debug/annals
  annals-jepsen long --hours 2
  annals-jepsen long --hours 1 production production+eviction"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Args, Clone)]
struct Common {
    /// The annals program.
    #[arg(long, default_value = "target/debug/annals")]
    binary: PathBuf,
    /// The output directory. Each run gets a subdirectory with its history, logs, verdict and
    /// report.
    #[arg(long, default_value = "target/jepsen")]
    out: PathBuf,
    /// The official clients that the scenario `minority` runs.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "python,node,rust",
        value_parser = ["python", "node", "rust", "go", "java"]
    )]
    clients: Vec<String>,
}

#[derive(Subcommand)]
enum Command {
    /// List the scenarios.
    List,
    /// Run one scenario. Exits with 0 if the run is valid, and with 1 otherwise.
    Run {
        /// The name of the scenario, as shown by `list`.
        scenario: String,
        #[command(flatten)]
        common: Common,
        /// The random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The initial number of nodes.
        #[arg(long, default_value_t = 3)]
        nodes: u32,
        /// After this many seconds, start only the faults without which the run would be inconclusive.
        #[arg(long, default_value_t = 300)]
        seconds: u64,
        /// Stop after this many faults. A random schedule adds some for a class below --minimum.
        #[arg(long, default_value_t = 6)]
        faults: usize,
        /// The minimum number of appends that must be acknowledged during the faults of each class.
        #[arg(long, default_value_t = 50)]
        minimum: u64,
        /// Shorten randomly scheduled faults by this factor.
        #[arg(long, default_value_t = 1.0)]
        hurry: f64,
        /// The seeded bug to enable: S1 … S54. Needs a build from jepsen-tests/seeded-bugs.
        #[arg(long)]
        seeded_bug: Option<String>,
        /// The program of an earlier release, with which the scenario `upgrade` starts.
        #[arg(long, value_name = "PATH")]
        older: Option<PathBuf>,
    },
    /// Run a sample of most fault classes. Use this after changes to the log, replication, groups
    /// or projections.
    Smoke {
        #[command(flatten)]
        common: Common,
        /// The random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The fraction to run: 0.34 injects a third of the faults in a third of the time. Each
        /// class gets at least one fault, and a run in which a class did not occur still fails.
        #[arg(long, default_value_t = 1.0, value_parser = share)]
        share: f64,
        /// Run only these scenarios.
        only: Vec<String>,
    },
    /// Run the scenarios in turn for hours, for the track record.
    Long {
        #[command(flatten)]
        common: Common,
        /// The duration, in hours.
        #[arg(long, default_value_t = 2.0)]
        hours: f64,
        /// The seed of the first run. It increases by one with each run.
        #[arg(long, default_value_t = 1_000)]
        seed: u64,
        /// Run only these scenarios.
        only: Vec<String>,
    },
    /// Check that the suite catches the seeded bugs. Needs a build from jepsen-tests/seeded-bugs.
    /// Exits with code 0 if every bug was caught.
    Bugs {
        #[command(flatten)]
        common: Common,
        /// The bugs to test: S1 … S54. Default: all.
        bugs: Vec<String>,
        /// The first seed to try.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
}

impl Command {
    /// Returns the official clients that this command will run.
    fn clients(&self) -> &[String] {
        let is_minority = |scenario: &String| scenario == "minority";
        match self {
            Command::Run {
                scenario, common, ..
            } if is_minority(scenario) => &common.clients,
            Command::Smoke { common, only, .. } | Command::Long { common, only, .. }
                if only.is_empty() || only.iter().any(is_minority) =>
            {
                &common.clients
            }
            Command::List
            | Command::Run { .. }
            | Command::Smoke { .. }
            | Command::Long { .. }
            | Command::Bugs { .. } => &[],
        }
    }
}

/// Parses a fraction that is greater than 0 and at most 1.
fn share(text: &str) -> Result<f64, String> {
    let share: f64 = text.parse().map_err(|error| format!("{error}"))?;
    if share > 0.0 && share <= 1.0 {
        Ok(share)
    } else {
        Err("must be above 0 and at most 1".to_owned())
    }
}

fn main() -> Result<ExitCode> {
    annals_workload::abort_on_panic();
    let cli = Cli::parse();
    if matches!(cli.command, Command::List) {
        for scenario in scenario::SCENARIOS {
            println!(
                "{:16} {:12} {}",
                scenario.name,
                scenario.classes.join(" "),
                scenario.about
            );
        }
        return Ok(ExitCode::SUCCESS);
    }
    if !annals_testbed::namespaces::is_inside() {
        minority::install(cli.command.clients())?;
    }
    annals_testbed::Testbed::enter_load_namespace()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    // Concurrent moves all run on this thread.
    let passed = tokio::task::LocalSet::new().block_on(&runtime, async {
        match cli.command {
            Command::List => Ok(true),
            Command::Run {
                scenario,
                common,
                seed,
                nodes,
                seconds,
                faults,
                minimum,
                hurry,
                seeded_bug,
                older,
            } => {
                let job = Job {
                    scenario,
                    seed,
                    nodes,
                    duration: Duration::from_secs(seconds),
                    binary: harness::require_binary(&common.binary)?,
                    older,
                    clients: common.clients,
                    out: common.out,
                    seeded_bug,
                };
                let report = scenario::run(
                    job,
                    Amount {
                        faults,
                        minimum,
                        hurry,
                    },
                )
                .await?;
                verdict::print(&report);
                Ok(report.is_valid())
            }
            Command::Smoke {
                common,
                seed,
                share,
                only,
            } => {
                smoke::run(
                    &common.binary,
                    &common.out,
                    seed,
                    share,
                    &only,
                    &common.clients,
                )
                .await
            }
            Command::Long {
                common,
                hours,
                seed,
                only,
            } => {
                long::run(
                    &common.binary,
                    &common.out,
                    hours,
                    seed,
                    &only,
                    &common.clients,
                )
                .await
            }
            Command::Bugs { common, bugs, seed } => {
                bugs::run(&common.binary, &common.out, &bugs, seed).await
            }
        }
    });
    // Remaining tasks own nodes and mounts, which are released when the tasks are dropped.
    runtime.shutdown_timeout(Duration::from_secs(5));
    Ok(if passed? {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
