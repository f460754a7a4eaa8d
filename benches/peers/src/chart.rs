//! Draws a bar chart for each figure that has a target, as SVG for light and dark pages.

use std::fmt::Write as _;

use crate::contestant::Contestant;
use crate::report::{figure_title, number};
use crate::results::{RowResults, Spread};
use crate::rows::{Figure, Row};

const WIDTH: f64 = 760.0;
const LABELS: f64 = 170.0;
/// Space for the value after the longest bar.
const VALUES: f64 = 160.0;
const TOP: f64 = 56.0;
const LINE: f64 = 30.0;
const THICKNESS: f64 = 18.0;

const STYLE: &str = "
    text { font: 13px system-ui, sans-serif; fill: #24292f }
    .title { font-weight: 600; font-size: 15px }
    .unit { fill: #57606a }
    .peer { fill: #8c959f } .annals { fill: #0969da } .spread { stroke: #24292f; stroke-width: 1.5 }
    @media (prefers-color-scheme: dark) {
      text { fill: #e6edf3 } .unit { fill: #9198a1 }
      .peer { fill: #6e7681 } .annals { fill: #4493f8 } .spread { stroke: #e6edf3 }
    }";

/// Returns the name of the file for a chart.
pub(crate) fn file_name(row: &Row, figure: Figure) -> String {
    let figure = match figure {
        Figure::OfferedRate => "offered",
        Figure::Rate => "rate",
        Figure::P50Ms => "p50",
        Figure::P99Ms => "p99",
        Figure::P999Ms => "p999",
        Figure::DeliveryP50Ms => "delivery-p50",
        Figure::DeliveryP99Ms => "delivery-p99",
        Figure::DeliveryP999Ms => "delivery-p999",
        Figure::GroupP99Ms => "group-p99",
        Figure::ReplayRate => "replay",
        Figure::DrainMs => "drain",
        Figure::RetriesPercent => "retries",
        Figure::CpuPerMillion => "cpu",
        Figure::WrittenPerByte => "written",
        Figure::MemoryMb => "memory",
    };
    format!("{}.{figure}.svg", row.name)
}

/// Returns none if no system has this figure. The baseline is not drawn.
pub(crate) fn svg(row: &Row, measured: &RowResults, figure: Figure) -> Option<String> {
    let bars: Vec<(Contestant, Spread)> = measured
        .contestants()
        .into_iter()
        .filter(|one| *one != Contestant::Baseline)
        .filter_map(|one| Some((one, measured.spread(one, figure)?)))
        .collect();
    let longest = bars.iter().map(|(_, spread)| spread.max).reduce(f64::max)?;
    let height = TOP + LINE * bars.len() as f64 + 10.0;
    let direction = if figure.more_is_better() {
        "more is better"
    } else {
        "less is better"
    };
    let mut text = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}" role="img">
  <title>{title}</title>
  <style>{STYLE}
  </style>
  <text class="title" x="8" y="22">{title}</text>
  <text class="unit" x="8" y="42">{unit}, {direction}; the line spans all rounds</text>
"#,
        title = row.title,
        unit = figure_title(figure, row.unit),
    );
    let scale = (WIDTH - LABELS - VALUES) / longest.max(f64::EPSILON);
    for (turn, (contestant, spread)) in bars.iter().enumerate() {
        let mut caption = number(spread.median);
        if measured.overloaded_rounds(*contestant) > 0 {
            caption.push_str(" (overloaded)");
        }
        let y = TOP + LINE * turn as f64;
        text.push_str(&bar(*contestant, *spread, &caption, y, scale));
    }
    text.push_str("</svg>\n");
    Some(text)
}

fn bar(contestant: Contestant, spread: Spread, caption: &str, y: f64, scale: f64) -> String {
    let class = if contestant == Contestant::Annals {
        "annals"
    } else {
        "peer"
    };
    let x = LABELS;
    let length = spread.median * scale;
    let from = LABELS + spread.min * scale;
    let to = LABELS + spread.max * scale;
    let middle = y + THICKNESS / 2.0;
    let baseline = y + THICKNESS - 4.0;
    let mut text = String::new();
    let _ = writeln!(
        text,
        r#"  <text x="{label:.1}" y="{baseline:.1}" text-anchor="end">{name}</text>
  <rect class="{class}" x="{x:.1}" y="{y:.1}" width="{length:.1}" height="{THICKNESS}" rx="2"/>
  <line class="spread" x1="{from:.1}" y1="{middle:.1}" x2="{to:.1}" y2="{middle:.1}"/>
  <text x="{value:.1}" y="{baseline:.1}">{caption}</text>"#,
        label = LABELS - 8.0,
        name = contestant.title(),
        value = to.max(x + length) + 8.0,
    );
    text
}
