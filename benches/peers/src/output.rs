//! The files with the results of a run, and their copy in the README.

use std::fs;
use std::path::Path;

use anyhow::Context;

use crate::results::Results;
use crate::rows::ROWS;
use crate::{chart, report};

const JSON: &str = "results.json";

/// The lines of the README between which the report is placed.
const BEGIN: &str = "<!-- begin of the output of benches/run --publish -->\n";
const END: &str = "<!-- end of the output of benches/run --publish -->\n";

/// Writes the report, all figures and the charts into a directory.
pub(crate) fn write(results: &Results, directory: &Path) -> anyhow::Result<()> {
    write_charts(results, directory)?;
    fs::write(directory.join("results.md"), report::markdown(results))?;
    fs::write(directory.join(JSON), serde_json::to_string_pretty(results)?)?;
    Ok(())
}

/// Reads the results that an earlier run has written.
pub(crate) fn read(directory: &Path) -> anyhow::Result<Results> {
    let path = directory.join(JSON);
    let context = || format!("cannot read {}", path.display());
    serde_json::from_slice(&fs::read(&path).with_context(context)?).with_context(context)
}

/// Replaces the report in a README, and the charts beside it.
pub(crate) fn publish(results: &Results, readme: &Path) -> anyhow::Result<()> {
    let text = replace_report(&fs::read_to_string(readme)?, &report::markdown(results))?;
    write_charts(results, readme.parent().context("not a file")?)?;
    Ok(fs::write(readme, text)?)
}

fn replace_report(readme: &str, report: &str) -> anyhow::Result<String> {
    let missing = |line: &str| format!("the README lacks the line {}", line.trim());
    let (before, rest) = readme.split_once(BEGIN).with_context(|| missing(BEGIN))?;
    let (_, after) = rest.split_once(END).with_context(|| missing(END))?;
    Ok(format!("{before}{BEGIN}\n{report}\n{END}{after}"))
}

/// Writes a chart for each bar, and removes the charts of bars that have no figures.
fn write_charts(results: &Results, directory: &Path) -> anyhow::Result<()> {
    let charts = directory.join("charts");
    fs::create_dir_all(&charts)?;
    for row in ROWS {
        for bar in row.bars {
            let path = charts.join(chart::file_name(row, bar.figure));
            let measured = results.row(row);
            match measured.and_then(|measured| chart::svg(row, measured, bar.figure)) {
                Some(svg) => fs::write(path, svg)?,
                None if path.exists() => fs::remove_file(path)?,
                None => {}
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readme_of_the_benchmarks_has_a_place_for_the_report() {
        let readme = include_str!("../../README.md");
        let replaced = replace_report(readme, "the new report\n").expect("both lines");
        assert!(replaced.contains("the new report"));
        assert!(!replaced.contains("#### append-3-64"));
        assert!(replaced.starts_with("# Benchmarks") && replaced.contains("## Method"));
    }
}
