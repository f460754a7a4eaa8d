//! Checks a recorded history.
//!
//! Exit codes: 0 if every property held; 1 if one was violated; 2 if no violation was found but the
//! history is inconclusive; 3 if the history could not be read.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use annals_checker::history::{NodeNumber, Record};
use annals_checker::{Settings, Verdict, check, edn, load, report};
use anyhow::{Context as _, Result};
use clap::Parser;

/// Check a recorded history.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The history file, or a directory that contains history.jsonl.
    history: PathBuf,
    /// Fault classes that must have occurred, such as F1,F3.
    #[arg(long, value_delimiter = ',')]
    require: Vec<String>,
    /// The minimum number of appends acknowledged during the faults of each required class.
    #[arg(long, default_value_t = 50)]
    minimum: u64,
    /// Nodes whose complete final state must have been read, such as 1,2,3.
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<NodeNumber>,
    /// The log also has the events of loads that are not in the history, as in the scenario production.
    #[arg(long)]
    shares_log: bool,
    /// Write the verdict to this file. Default: verdict.json in the history's directory.
    #[arg(long)]
    verdict: Option<PathBuf>,
    /// Also export the history for Elle into this directory.
    #[arg(long)]
    edn: Option<PathBuf>,
    /// Also write an HTML report to this file.
    #[arg(long)]
    report: Option<PathBuf>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match judge(&arguments) {
        Ok(verdict) => ExitCode::from(verdict.exit_code()),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(3)
        }
    }
}

fn judge(arguments: &Arguments) -> Result<Verdict> {
    let records = load(&arguments.history)?;
    let settings = Settings {
        required: arguments.require.clone(),
        minimum: arguments.minimum,
        final_nodes: arguments.nodes.clone(),
        shares_log: arguments.shares_log,
        ..Settings::default()
    };
    let verdict = check(&records, &settings);
    print!("{}", verdict.table());
    write(arguments, &records, &verdict)?;
    Ok(verdict)
}

fn write(arguments: &Arguments, records: &[Record], verdict: &Verdict) -> Result<()> {
    let beside = if arguments.history.is_dir() {
        arguments.history.clone()
    } else {
        arguments
            .history
            .parent()
            .unwrap_or(Path::new("."))
            .to_owned()
    };
    let path = arguments
        .verdict
        .clone()
        .unwrap_or_else(|| beside.join("verdict.json"));
    let json = serde_json::to_string_pretty(verdict).context("encoding the verdict")?;
    fs::write(&path, json).with_context(|| format!("writing {}", path.display()))?;
    if let Some(dir) = &arguments.edn {
        edn::export(records, dir).with_context(|| format!("exporting to {}", dir.display()))?;
    }
    if let Some(path) = &arguments.report {
        fs::write(path, report::html(records, verdict))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}
