//! Formats the results as Markdown.

use std::fmt::Write as _;

use crate::chart;
use crate::contestant::Contestant;
use crate::disk::Disk;
use crate::results::{Change, Results, RowResults, Spread, Verdict};
use crate::rows::{Bar, Claim, Figure, ROWS, Row};

/// Returns the whole report. Its links expect the charts in the directory `charts`.
pub(crate) fn markdown(results: &Results) -> String {
    let rows: Vec<(&Row, &RowResults)> = ROWS
        .iter()
        .filter_map(|row| Some((row, results.row(row)?)))
        .collect();
    let mut text = preamble(results);
    text.push_str(&bars(&rows));
    text.push_str(&changes(&rows));
    text.push_str("\n### Results by workload\n");
    for (row, measured) in rows {
        text.push_str(&details(row, measured));
    }
    text
}

fn preamble(results: &Results) -> String {
    let mut text = format!(
        "### Targets\n\n{}. Figures are medians (lowest–highest).\n\n",
        results.machine
    );
    for (contestant, version) in &results.versions {
        let _ = writeln!(text, "- {}: {version}", contestant.title());
    }
    text.push_str("\n| fdatasync of 4 KiB | growing file p50 / p99 | written before p50 / p99 |\n|---|---:|---:|\n");
    let disks = [
        ("before the run", Some(results.disk_before)),
        ("after it", results.disk_after),
    ];
    for (when, disk) in disks {
        let Some(Disk {
            growing,
            written_before,
        }) = disk
        else {
            continue;
        };
        let _ = writeln!(
            text,
            "| {when} | {:.2} / {:.2} ms | {:.2} / {:.2} ms |",
            growing.p50_ms, growing.p99_ms, written_before.p50_ms, written_before.p99_ms
        );
    }
    text
}

/// Returns one line for each bar.
fn bars(rows: &[(&Row, &RowResults)]) -> String {
    let mut text =
        "\n| row | figure | Annals | Annals ÷ peer | must | goal |\n|---|---|---:|---|---|---|\n"
            .to_owned();
    for (row, measured) in rows {
        for bar in row.bars {
            let annals = measured.spread(Contestant::Annals, bar.figure);
            let annals = annals.map(|annals| number(annals.median));
            let _ = writeln!(
                text,
                "| {} | {} | {} | {} | {} | {} |",
                row.name,
                figure_title(bar.figure, row.unit),
                cell(measured, Contestant::Annals, annals),
                ratios(measured, bar),
                judged(measured, bar.figure, bar.must),
                judged(measured, bar.figure, bar.goal),
            );
        }
    }
    text
}

/// Returns a system's value with a note if it was overloaded, or the reason why there is none.
fn cell(measured: &RowResults, contestant: Contestant, value: Option<String>) -> String {
    match value {
        Some(value) if measured.overloaded_rounds(contestant) > 0 => {
            format!("{value} (overloaded)")
        }
        Some(value) => value,
        None if measured.failures.contains_key(&contestant) => "**failed**".to_owned(),
        None => "–".to_owned(),
    }
}

fn ratios(measured: &RowResults, bar: &Bar) -> String {
    let mut ratios = Vec::new();
    for other in measured.contestants() {
        if matches!(other, Contestant::Annals | Contestant::Baseline) {
            continue;
        }
        let ratio = measured.ratio(other, bar.figure);
        let ratio = cell(measured, other, ratio.map(|ratio| format!("{ratio:.2}")));
        ratios.push(format!("{} {ratio}", other.title()));
    }
    ratios.join(", ")
}

/// Compares Annals with the baseline in every figure that has a bar. Empty without a baseline.
fn changes(rows: &[(&Row, &RowResults)]) -> String {
    let mut lines = String::new();
    for (row, measured) in rows {
        if !measured.contestants().contains(&Contestant::Baseline) {
            continue;
        }
        for figure in row.bars.iter().map(|bar| bar.figure) {
            let value = |one| cell(measured, one, measured.spread(one, figure).map(spread));
            let ratio = measured.ratio(Contestant::Baseline, figure);
            let verdict = match measured.change(figure) {
                Change::Better => "better",
                Change::WithinSpread => "not worse than its spread",
                Change::Worse => "**worse**",
                Change::Unknown => "none: it needs two rounds of each",
            };
            let _ = writeln!(
                lines,
                "| {} | {} | {} | {} | {} | {verdict} |",
                row.name,
                figure_title(figure, row.unit),
                value(Contestant::Baseline),
                value(Contestant::Annals),
                ratio.map_or_else(|| "–".to_owned(), |ratio| format!("{ratio:.2}")),
            );
        }
    }
    if lines.is_empty() {
        return lines;
    }
    format!(
        "\n### Compared with the baseline\n\n\
         | row | figure | baseline | Annals | Annals ÷ baseline | verdict |\n\
         |---|---|---:|---:|---:|---|\n{lines}"
    )
}

fn judged(measured: &RowResults, figure: Figure, claims: &[Claim]) -> String {
    if claims.is_empty() {
        return "–".to_owned();
    }
    let wanted = claims
        .iter()
        .map(|claim| claim_text(*claim))
        .collect::<Vec<_>>()
        .join(" and ");
    match measured.verdict(figure, claims) {
        Verdict::Met => format!("{wanted}: **met**"),
        Verdict::Missed => format!("{wanted}: **missed**"),
        Verdict::Open => format!("{wanted}: not measured"),
    }
}

fn claim_text(claim: Claim) -> String {
    match claim {
        Claim::AtLeast(bound) => format!("≥ {}", number(bound)),
        Claim::AtMost(bound) => format!("≤ {}", number(bound)),
        Claim::TimesAtLeast(times, others) => {
            let others = others
                .iter()
                .map(|other| other.title())
                .collect::<Vec<_>>()
                .join(" and ");
            format!("≥ {times} × {others}")
        }
        Claim::TimesAtMost(times, other) => format!("≤ {times} × {}", other.title()),
    }
}

/// Returns all figures of all systems of one row.
fn details(row: &Row, measured: &RowResults) -> String {
    let mut text = format!("\n#### {}\n\n{}.\n", row.name, row.title);
    let _ = writeln!(text, "{}", measured.conditions);
    let figures = measured.figures();
    for bar in row.bars {
        if chart::svg(row, measured, bar.figure).is_some() {
            let title = figure_title(bar.figure, row.unit);
            let file = chart::file_name(row, bar.figure);
            let _ = writeln!(text, "[Chart of {title}](charts/{file}).");
        }
    }

    text.push_str("\n| system | rounds |");
    for figure in &figures {
        let _ = write!(text, " {} |", figure_title(*figure, row.unit));
    }
    let _ = write!(text, "\n|---|---:|{}\n", "---:|".repeat(figures.len()));
    for contestant in measured.contestants() {
        let rounds = rounds(measured, contestant);
        let _ = write!(text, "| {} | {rounds} |", contestant.title());
        for figure in &figures {
            let cell = measured
                .spread(contestant, *figure)
                .map_or_else(|| "–".to_owned(), spread);
            let _ = write!(text, " {cell} |");
        }
        text.push('\n');
    }

    // An error may continue with the log of a server, which only `results.json` keeps.
    for (contestant, error) in &measured.failures {
        let summary = error.lines().next().unwrap_or_default();
        let _ = write!(text, "\n{} failed in {summary}\n", contestant.title());
    }
    text
}

fn rounds(measured: &RowResults, contestant: Contestant) -> String {
    if measured.failures.contains_key(&contestant) {
        return "**failed**".to_owned();
    }
    let rounds = measured.round_count(contestant);
    match measured.overloaded_rounds(contestant) {
        0 => rounds.to_string(),
        overloaded => format!("{rounds}, **overloaded** in {overloaded}"),
    }
}

/// Returns the title of a figure, with its unit.
pub(crate) fn figure_title(figure: Figure, unit: &str) -> String {
    match figure {
        Figure::OfferedRate => format!("offered {unit}/s"),
        Figure::Rate => format!("{unit}/s"),
        Figure::P50Ms => "p50 ms".to_owned(),
        Figure::P99Ms => "p99 ms".to_owned(),
        Figure::P999Ms => "p99.9 ms".to_owned(),
        Figure::DeliveryP50Ms => "delivery p50 ms".to_owned(),
        Figure::DeliveryP99Ms => "delivery p99 ms".to_owned(),
        Figure::DeliveryP999Ms => "delivery p99.9 ms".to_owned(),
        Figure::GroupP99Ms => "group p99 ms".to_owned(),
        Figure::ReplayRate => "replayed events/s".to_owned(),
        Figure::DrainMs => "drain ms".to_owned(),
        Figure::RetriesPercent => "retries per 100 appends".to_owned(),
        Figure::CpuPerMillion => format!("server CPU s per million {unit}"),
        Figure::WrittenPerByte => "bytes written per event byte".to_owned(),
        Figure::MemoryMb => "peak MB of a node".to_owned(),
    }
}

fn spread(spread: Spread) -> String {
    if spread.min == spread.max {
        return number(spread.median);
    }
    format!(
        "{} ({}–{})",
        number(spread.median),
        number(spread.min),
        number(spread.max)
    )
}

/// Formats a number with three significant digits and separated thousands.
pub(crate) fn number(value: f64) -> String {
    if value < 100.0 {
        let decimals = if value < 1.0 {
            2
        } else {
            usize::from(value < 20.0)
        };
        return format!("{value:.decimals$}");
    }
    let digits = format!("{value:.0}");
    let mut text = String::with_capacity(digits.len() * 2);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_easily() {
        let written = [0.254, 1.26, 42.4, 812.6, 1_234_567.0].map(number);
        assert_eq!(written, ["0.25", "1.3", "42", "813", "1,234,567"]);
    }
}
