//! Measures Annals and its peers in the same run, through the same loop.
//!
//! Each row of `rows` runs in rounds. Each round takes every system in turn (A B C, A B C), every
//! time without data, so that other load on the machine affects all of them. `measure` has
//! the loads, `system` their form for each system, `results` the verdicts.
//!
//! A measurement that fails is recorded in the results, and the run continues. The exit code is
//! then 1.
//!
//! All servers are children of this process and end with it. Their data is in one directory, which
//! is removed. README.md explains the columns and lists what cannot be compared.

mod chart;
mod contestant;
mod disk;
mod measure;
mod output;
mod place;
mod process;
mod report;
mod results;
mod rows;
mod system;
mod usage;
mod versions;
mod wait;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Parser;
use clap::builder::RangedU64ValueParser;
use futures::FutureExt;
use tokio::signal::unix::{SignalKind, signal};

use crate::contestant::Contestant;
use crate::measure::{Figures, Setup};
use crate::place::Place;
use crate::results::{Results, RowResults, is_overloaded};
use crate::rows::{Figure, Load, ROWS, Row};
use crate::system::Programs;

/// For the clients of all systems: their allocations are not part of the comparison.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A measurement fails if it exceeds its planned duration by this much.
const OVERRUN_MAX: Duration = Duration::from_secs(600);

/// Measures Annals and its peers on this machine.
#[derive(Parser)]
#[command(args_override_self = true)]
struct Arguments {
    /// The `annals` program. Default: the one in the directory of this program.
    #[arg(long)]
    annals: Option<PathBuf>,
    /// Another `annals` program. It is measured as one more system, and compared with the first.
    #[arg(long)]
    baseline: Option<PathBuf>,
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Directory with the JAR files of Kafka.
    #[arg(long, default_value = "/opt/kafka/libs")]
    kafka: PathBuf,
    #[arg(long, default_value = "nats-server")]
    nats: PathBuf,
    /// Directory with PostgreSQL's programs.
    #[arg(long, default_value = "/usr/lib/postgresql/15/bin")]
    postgres: PathBuf,
    #[arg(long, default_value = "umadb")]
    umadb: PathBuf,
    /// Run only these rows.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<String>,
    /// Measure only these systems.
    #[arg(long, value_delimiter = ',')]
    systems: Vec<Contestant>,
    /// Number of rounds.
    #[arg(long, default_value_t = 3, value_parser = positive())]
    rounds: usize,
    /// Measure the other systems only in this many of the rounds.
    #[arg(long, value_parser = positive())]
    peer_rounds: Option<usize>,
    /// Measured seconds of each load.
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Seconds of warm-up before each measurement.
    #[arg(long, default_value_t = 2)]
    warm_up: u64,
    /// Seconds of load for the JVMs of Kafka, once before its first measurement.
    #[arg(long, default_value_t = 180)]
    kafka_warm_up: u64,
    /// Number of times that the row `failover` kills the leader.
    #[arg(long, default_value_t = 10, value_parser = positive())]
    kills: usize,
    /// Divide the amount of data for reads by this number. For tests of the comparison itself.
    #[arg(long, default_value_t = 1, value_parser = positive())]
    shrink: usize,
    /// Directory for results.md, results.json and the charts. Default: a directory beside this
    /// program.
    #[arg(long)]
    out: Option<PathBuf>,
    /// Keep the rows in --out that this run does not measure.
    #[arg(long)]
    keep: bool,
    /// Measure nothing. Replace the tables in this README, and the charts beside it, with the
    /// results in --out.
    #[arg(long, value_name = "README")]
    publish: Option<PathBuf>,
}

fn positive() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // An interrupted run is dropped, and with it its servers and their data.
    tokio::select! {
        done = compare(arguments) => done,
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    }
}

async fn compare(arguments: Arguments) -> anyhow::Result<()> {
    let out = arguments
        .out
        .clone()
        .map_or_else(|| beside("compare"), Ok)?;
    if let Some(readme) = &arguments.publish {
        return output::publish(&output::read(&out)?, readme);
    }
    let rows = chosen(&arguments.rows)?;
    let programs = programs(&arguments)?;
    let place = Place::new()?;
    let mut results = if arguments.keep {
        output::read(&out)?
    } else {
        Results {
            machine: versions::machine()?,
            versions: BTreeMap::new(),
            disk_before: disk::measure(place.path())?,
            disk_after: None,
            rows: BTreeMap::new(),
        }
    };
    ensure!(
        results.machine == versions::machine()?,
        "the results to keep are from another machine"
    );
    let kafka = Cell::new(None);
    let setup = Setup {
        programs: &programs,
        place: &place,
        warm_up: Duration::from_secs(arguments.warm_up),
        measure: Duration::from_secs(arguments.seconds),
        kills: arguments.kills,
        shrink: arguments.shrink,
        kafka: &kafka,
        kafka_warm_up: Duration::from_secs(arguments.kafka_warm_up),
    };

    let mut versions = BTreeMap::new();
    for row in rows {
        let contestants = contestants(row, &arguments);
        if contestants.is_empty() {
            continue;
        }
        for contestant in &contestants {
            // A system that cannot run fails again in its measurement, which reports the error.
            versions.entry(*contestant).or_insert_with(|| {
                versions::of(*contestant, &programs).unwrap_or_else(|_| "unknown".to_owned())
            });
        }
        let measured = measure_row(&setup, row, &contestants, &arguments).await;
        results.versions.extend(versions.clone());
        results.rows.insert(row.name.to_owned(), measured);
        // Write after every row, so that an interruption loses little.
        output::write(&results, &out)?;
    }
    ensure!(!versions.is_empty(), "these rows have none of the systems");

    results.disk_after = Some(disk::measure(place.path())?);
    output::write(&results, &out)?;
    println!("{}", report::markdown(&results));
    eprintln!("written to {}", out.display());
    let failures: usize = results.rows.values().map(|row| row.failures.len()).sum();
    ensure!(failures == 0, "measurements that failed: {failures}");
    Ok(())
}

/// Returns the selected systems of a row, in the order in which a round measures them.
fn contestants(row: &Row, arguments: &Arguments) -> Vec<Contestant> {
    let mut contestants = row.contestants.to_vec();
    if arguments.baseline.is_some() {
        contestants.push(Contestant::Baseline);
    }
    contestants.retain(|one| one.is_among(&arguments.systems));
    contestants.sort();
    contestants
}

async fn measure_row(
    setup: &Setup<'_>,
    row: &Row,
    contestants: &[Contestant],
    arguments: &Arguments,
) -> RowResults {
    let mut results = RowResults {
        conditions: conditions(row, arguments),
        ..RowResults::default()
    };
    let peer_rounds = arguments.peer_rounds.unwrap_or(arguments.rounds);
    for round in 1..=arguments.rounds {
        for contestant in contestants.iter().copied() {
            let has_failed = results.failures.contains_key(&contestant);
            if has_failed || (round > peer_rounds && !contestant.is_annals()) {
                continue;
            }
            let what = format!("{} round {round}: {}", row.name, contestant.title());
            let begin = Instant::now();
            match measure_guarded(setup, row, contestant).await {
                Ok(figures) => {
                    let seconds = begin.elapsed().as_secs_f64();
                    eprintln!("{what}: {} ({seconds:.1} s)", summary(row, &figures));
                    results.add(contestant, figures);
                }
                Err(error) => {
                    eprintln!("{what}: FAILED: {error:#}");
                    results.fail(contestant, format!("round {round}: {error:#}"));
                }
            }
        }
    }
    results
}

/// Measures once. A panic, or a system that stops responding, becomes an error.
async fn measure_guarded(
    setup: &Setup<'_>,
    row: &Row,
    contestant: Contestant,
) -> anyhow::Result<Figures> {
    // The mixed load first measures the maximum throughput, which takes less than the load itself.
    let planned = 2 * (setup.warm_up + setup.measure) + setup.kafka_warm_up;
    let measurement = AssertUnwindSafe(setup.measure(row, contestant)).catch_unwind();
    tokio::time::timeout(planned + OVERRUN_MAX, measurement)
        .await
        .context("the measurement did not end")?
        .map_err(|_| anyhow!("the measurement panicked"))?
}

/// Returns the options that a row's figures depend on, as a sentence.
fn conditions(row: &Row, arguments: &Arguments) -> String {
    let mut text = match row.load {
        Load::CatchUp(_) | Load::ReadIndex { .. } => "A round reads them once.".to_owned(),
        Load::Failover => format!("A round has {} kills.", arguments.kills),
        _ => format!(
            "A round lasts {} s, after {} s of warm-up.",
            arguments.seconds, arguments.warm_up
        ),
    };
    let contestants = contestants(row, arguments);
    if contestants.contains(&Contestant::Kafka) || contestants.contains(&Contestant::KafkaFsync) {
        let seconds = arguments.kafka_warm_up;
        text += &format!(" Kafka's JVMs were warmed up for {seconds} s.");
    }
    if arguments.shrink > 1 {
        text += &format!(" **Data for reads was divided by {}.**", arguments.shrink);
    }
    text
}

/// Returns the main figures of one measurement, in one line.
fn summary(row: &Row, figures: &Figures) -> String {
    let mut parts = Vec::new();
    for (figure, value) in figures {
        if *figure == Figure::Rate || row.bars.iter().any(|bar| bar.figure == *figure) {
            let title = report::figure_title(*figure, row.unit);
            parts.push(format!("{} {title}", report::number(*value)));
        }
    }
    if is_overloaded(figures) {
        parts.push("OVERLOADED".to_owned());
    }
    parts.join(", ")
}

/// Returns the named rows, or all rows if none is named.
fn chosen(names: &[String]) -> anyhow::Result<Vec<&'static Row>> {
    if let Some(unknown) = names
        .iter()
        .find(|name| ROWS.iter().all(|row| row.name != name.as_str()))
    {
        let known: Vec<&str> = ROWS.iter().map(|row| row.name).collect();
        bail!("there is no row {unknown}; there are {}", known.join(", "));
    }
    Ok(ROWS
        .iter()
        .filter(|row| names.is_empty() || names.iter().any(|name| name == row.name))
        .collect())
}

/// Returns the path of a file in the directory of this program.
fn beside(name: &str) -> anyhow::Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name(name))
}

fn programs(arguments: &Arguments) -> anyhow::Result<Programs> {
    Ok(Programs {
        annals: arguments
            .annals
            .clone()
            .map_or_else(|| beside("annals"), Ok)?,
        baseline: arguments.baseline.clone(),
        etcd: arguments.etcd.clone(),
        kafka: arguments.kafka.clone(),
        nats: arguments.nats.clone(),
        postgres: arguments.postgres.clone(),
        umadb: arguments.umadb.clone(),
    })
}
