//! Compares counted instructions with the baseline and with the reference.
//!
//! `benches/micro/run` passes the output of the benchmarks. The check fails if a count is
//! [`verdict::TOLERANCE_PERCENT`] above either, or if a benchmark is missing on one side. Counts
//! from other tools cannot be compared, so the check is then reported as skipped.
#![forbid(unsafe_code)]

mod baseline;
mod counts;
mod reference;
mod verdict;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Parser;
use comfy_table::{CellAlignment, Table, presets};

use crate::baseline::Baseline;
use crate::reference::Reference;
use crate::verdict::{Row, Verdict};

/// Compares what the benchmarks print, read from the standard input, with the baseline.
#[derive(Parser)]
struct Arguments {
    /// File with the baseline.
    #[arg(long)]
    baseline: PathBuf,
    /// File with the reference, which is never written.
    #[arg(long)]
    reference: PathBuf,
    /// Save the counts as the new baseline.
    #[arg(long)]
    update: bool,
    /// A tool on which the counts depend, and its version.
    #[arg(long, value_name = "TOOL=VERSION", value_parser = tool)]
    built_with: Vec<(String, String)>,
}

fn tool(text: &str) -> Result<(String, String), String> {
    let (tool, version) = text.split_once('=').ok_or("it has no =")?;
    Ok((tool.to_owned(), version.to_owned()))
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let mut printed = String::new();
    std::io::stdin()
        .read_to_string(&mut printed)
        .context("read what the benchmarks printed")?;
    let now = Baseline {
        built_with: BTreeMap::from_iter(arguments.built_with),
        instructions: counts::parse(&printed).context("understand what the benchmarks printed")?,
    };
    let path = &arguments.baseline;
    if arguments.update {
        now.save(path)
            .with_context(|| format!("write {}", path.display()))?;
        println!("{} benchmarks are the baseline now", now.instructions.len());
        return Ok(ExitCode::SUCCESS);
    }
    let baseline = Baseline::load(path).with_context(|| format!("read {}", path.display()))?;
    let path = &arguments.reference;
    let reference = Reference::load(path).with_context(|| format!("read {}", path.display()))?;
    let rows = verdict::compare(&baseline.instructions, &now.instructions);
    println!("{}", table(&rows, &reference));

    let other_tools = baseline.other_tools(&now);
    if !other_tools.is_empty() {
        let reason = format!("no baseline for these tools ({})", other_tools.join("; "));
        report_skip(&reason).context("report the skip")?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut failures = failures(&rows);
    failures.extend(reference.failures(&now));
    for failure in &failures {
        eprintln!("{failure}");
    }
    if rows.iter().any(|row| row.verdict == Verdict::Better) {
        println!(
            "better than the baseline: make it the new one, or the gain can be lost unnoticed"
        );
    }
    Ok(if failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Prints that nothing was compared, and records it for the test runner.
fn report_skip(reason: &str) -> std::io::Result<()> {
    println!("skipped: {reason}");
    if let Some(path) = std::env::var_os("TEST_SKIPS") {
        let mut file = File::options().create(true).append(true).open(path)?;
        file.write_all(format!("instruction counts\t{reason}\n").as_bytes())?;
    }
    Ok(())
}

fn failures(rows: &[Row]) -> Vec<String> {
    let failure = |row: &Row| match row.verdict {
        Verdict::Same | Verdict::Better => None,
        Verdict::Worse => Some(format!("{} takes more instructions than it may", row.name)),
        Verdict::Missing => Some(format!("{} is in the baseline and was not run", row.name)),
        Verdict::New => Some(format!("{} has no baseline", row.name)),
    };
    rows.iter().filter_map(failure).collect()
}

fn table(rows: &[Row], reference: &Reference) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header([
        "benchmark",
        "baseline",
        "now",
        "change",
        "since the reference",
    ]);
    let count = |count: Option<u64>| count.map_or_else(String::new, grouped);
    let change = |row: &Row| {
        row.change().map_or_else(
            || row.verdict.to_string(),
            |change| format!("{:+.2} %", change * 100.0),
        )
    };
    for row in rows {
        let fixed = reference.instructions.get(&row.name).copied();
        table.add_row([
            row.name.clone(),
            count(row.before),
            count(row.now),
            change(row),
            change(&Row::new(&row.name, fixed, row.now)),
        ]);
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Formats a number with commas between its thousands.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let groups: Vec<&str> = digits
        .as_bytes()
        .rchunks(3)
        .rev()
        .map(|group| str::from_utf8(group).expect("digits"))
        .collect();
    groups.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn baseline(rustc: &str, counts: &[(&str, u64)]) -> Baseline {
        Baseline {
            built_with: BTreeMap::from([("rustc".to_owned(), rustc.to_owned())]),
            instructions: counts
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count))
                .collect(),
        }
    }

    fn failures_of(before: &Baseline, now: &Baseline) -> Vec<String> {
        failures(&verdict::compare(&before.instructions, &now.instructions))
    }

    #[test]
    fn counts_within_the_tolerance_pass() {
        let before = baseline("1.95", &[("a", 100), ("b", 200)]);
        assert!(failures_of(&before, &baseline("1.95", &[("a", 105), ("b", 20)])).is_empty());
    }

    #[test]
    fn a_worse_a_missing_and_a_new_benchmark_each_fail() {
        let before = baseline("1.95", &[("a", 100), ("b", 200)]);
        let failures = failures_of(&before, &baseline("1.95", &[("a", 106), ("c", 1)]));
        assert_eq!(failures.len(), 3, "{failures:?}");
    }

    #[test]
    fn other_tools_are_detected_whatever_was_counted() {
        let before = baseline("1.95", &[("a", 100)]);
        assert!(
            !before
                .other_tools(&baseline("1.96", &[("a", 100)]))
                .is_empty()
        );
    }

    #[test]
    fn thousands_are_told_apart() {
        assert_eq!(
            [0, 999, 1_000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
    }
}
