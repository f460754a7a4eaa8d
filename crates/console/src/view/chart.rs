//! Bar and line charts of a table, as SVG.
//!
//! Lengths are percentages, so that a chart fills its container and its text keeps its size. Colours
//! come from the style sheet, because the content security policy forbids inline styles.

use std::collections::HashSet;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use maud::{Html, html};

use super::format::{NO_VALUE, clip, count};

/// The style sheet has a colour for this many series.
pub(crate) const SERIES_MAX: usize = 4;
const BARS_MAX: usize = 100;
/// A line with more points than this has no markers.
const MARKERS_MAX: usize = 100;
/// The value axis has about this many intervals.
const INTERVALS: f64 = 4.0;
/// The least distance between two labels of the horizontal axis, in percent.
const LABEL_DISTANCE: f64 = 22.0;
/// The difference of two larger numbers could overflow.
const MAGNITUDE_MAX: f64 = 1e300;

/// One column of numbers.
pub(crate) struct Series<'a> {
    pub(crate) name: &'a str,
    /// One value for each label, as text. NULL, NaN and the infinities are not drawn.
    pub(crate) values: Vec<Option<&'a str>>,
}

impl Series<'_> {
    fn number(&self, row: usize) -> Option<f64> {
        number(self.values[row]?)
    }
}

/// The data of a chart.
pub(crate) struct Chart<'a> {
    labels: Vec<&'a str>,
    series: Vec<Series<'a>>,
    axis: Axis,
}

impl<'a> Chart<'a> {
    pub(crate) fn new(mut labels: Vec<&'a str>, series: Vec<Series<'a>>) -> Self {
        assert!(series.len() <= SERIES_MAX);
        assert!(series.iter().all(|one| one.values.len() == labels.len()));

        // Days, hours and minutes that come from `date_trunc` all end in the same way.
        for suffix in [" 00:00:00+00", ":00+00"] {
            let shortened = labels.iter().map(|label| label.strip_suffix(suffix));
            if let Some(shortened) = shortened.collect() {
                labels = shortened;
            }
        }

        let values = series.iter().flat_map(|one| &one.values);
        let axis = Axis::covering(values.filter_map(|value| number((*value)?)));
        Chart {
            labels,
            series,
            axis,
        }
    }

    /// Returns one horizontal bar for each row and series.
    pub(crate) fn bars(&self) -> Html {
        let zero = self.axis.percent(0.0);
        html! {
            (self.legend())
            dl.bars {
                @for (row, label) in self.labels.iter().enumerate().take(BARS_MAX) {
                    div {
                        dt { (clip(label, 60)) }
                        @for (index, series) in self.series.iter().enumerate() {
                            @let end = self.axis.percent(series.number(row).unwrap_or(0.0));
                            dd {
                                svg.(colour(index)) aria-hidden="true" {
                                    rect x=(percent(zero.min(end))) width=(percent((end - zero).abs()))
                                        height="100%" rx="2" {}
                                }
                                span { (clip(series.values[row].unwrap_or(NO_VALUE), 12)) }
                            }
                        }
                    }
                }
            }
            @if self.labels.len() > BARS_MAX {
                p.notice.warning { "The chart shows only the first " (BARS_MAX) " rows." }
            }
        }
    }

    /// Returns one line for each series. Numbers and times are placed to scale, other labels evenly.
    pub(crate) fn lines(&self) -> Html {
        let distinct: HashSet<&str> = self.labels.iter().copied().collect();
        if distinct.len() < self.labels.len() {
            return html! {
                p.empty { "A line chart needs a different value in the first column of each row." }
            };
        }

        let points = horizontal_positions(&self.labels);
        let y = |value: f64| percent(100.0 - self.axis.percent(value));
        html! {
            (self.legend())
            svg.plot role="img" aria-label="A line chart of the result. The table has the same values." {
                @for tick in self.axis.ticks() {
                    line x2="100%" y1=(y(tick)) y2=(y(tick)) {}
                    text x="-8" y=(y(tick)) dy="4" text-anchor="end" { (self.axis.label(tick)) }
                }
                (self.horizontal_labels(&points))
                @for (index, series) in self.series.iter().enumerate() {
                    g.(colour(index)) {
                        svg viewBox="0 0 100 100" preserveAspectRatio="none" {
                            path d=(self.path(series, &points)) {}
                        }
                        @if points.len() <= MARKERS_MAX {
                            @for &(row, x) in &points {
                                @if let Some(value) = series.number(row) {
                                    circle cx=(percent(x)) cy=(y(value)) r="3.5" {
                                        title { (clip(self.labels[row], 60)) ": " (clip(&value.to_string(), 24)) }
                                    }
                                }
                            }
                        }
                    }
                }
            }
        }
    }

    fn legend(&self) -> Html {
        html! {
            p.legend {
                @for (index, series) in self.series.iter().enumerate() {
                    span.(colour(index)) { (clip(series.name, 60)) }
                }
            }
        }
    }

    /// Returns the SVG path of a series. A missing value interrupts the line.
    fn path(&self, series: &Series<'_>, points: &[(usize, f64)]) -> String {
        let mut path = String::new();
        let mut is_drawing = false;
        for &(row, x) in points {
            let Some(value) = series.number(row) else {
                is_drawing = false;
                continue;
            };
            let y = 100.0 - self.axis.percent(value);
            if is_drawing {
                path.push_str(&format!("L{x:.2} {y:.2}"));
            } else {
                // The segment without length makes a point between two gaps visible.
                path.push_str(&format!("M{x:.2} {y:.2}h0"));
            }
            is_drawing = true;
        }
        path
    }

    /// Labels the first point, the last point, and as many between them as fit.
    fn horizontal_labels(&self, points: &[(usize, f64)]) -> Html {
        let mut labelled = Vec::new();
        let mut free_from = 0.0;
        for (index, &(row, x)) in points.iter().enumerate() {
            let anchor = if index == 0 {
                "start"
            } else if index + 1 == points.len() {
                "end"
            } else if (free_from..=100.0 - LABEL_DISTANCE).contains(&x) {
                "middle"
            } else {
                continue;
            };
            labelled.push((row, x, anchor));
            free_from = x + LABEL_DISTANCE;
        }
        html! {
            @for (row, x, anchor) in labelled {
                text x=(percent(x)) y="100%" dy="20" text-anchor=(anchor) { (clip(self.labels[row], 19)) }
            }
        }
    }
}

/// The value axis. It includes zero, and starts and ends at multiples of a round step.
#[derive(Debug, PartialEq)]
struct Axis {
    step: f64,
    /// The ends of the axis, in steps.
    first: i32,
    last: i32,
}

impl Axis {
    fn covering(values: impl Iterator<Item = f64>) -> Self {
        let mut low = 0.0_f64;
        let mut high = 0.0_f64;
        for value in values {
            low = low.min(value);
            high = high.max(value);
        }
        if high - low < 1.0 / MAGNITUDE_MAX {
            high = 1.0;
        }

        // The step is 1, 2 or 5 times a power of ten.
        let exact_step = (high - low) / INTERVALS;
        let power = 10.0_f64.powf(exact_step.log10().floor());
        let step = [1.0, 2.0, 5.0]
            .into_iter()
            .map(|factor| factor * power)
            .find(|step| *step >= exact_step)
            .unwrap_or(10.0 * power);
        Axis {
            step,
            first: (low / step).floor() as i32,
            last: (high / step).ceil() as i32,
        }
    }

    fn ticks(&self) -> impl Iterator<Item = f64> {
        (self.first..=self.last).map(|steps| f64::from(steps) * self.step)
    }

    /// Returns the distance of a value from the start of the axis, in percent.
    fn percent(&self, value: f64) -> f64 {
        let steps = value / self.step - f64::from(self.first);
        100.0 * steps / f64::from(self.last - self.first)
    }

    fn label(&self, tick: f64) -> String {
        let sign = if tick < 0.0 { "-" } else { "" };
        if tick == 0.0 {
            "0".to_owned()
        } else if !(1e-4..1e7).contains(&self.step) {
            format!("{tick:.1e}")
        } else if self.step >= 1.0 {
            format!("{sign}{}", count(tick.abs().round() as u64))
        } else {
            let decimals = -self.step.log10().floor() as usize;
            format!("{tick:.decimals$}")
        }
    }
}

/// Returns each row with its horizontal position in percent, from left to right.
fn horizontal_positions(labels: &[&str]) -> Vec<(usize, f64)> {
    let to_scale: Option<Vec<f64>> = labels
        .iter()
        .map(|label| number(label).or_else(|| unix_seconds(label)))
        .collect();
    let evenly = || (0..labels.len()).map(|row| row as f64).collect();
    let mut points: Vec<(usize, f64)> = to_scale
        .unwrap_or_else(evenly)
        .into_iter()
        .enumerate()
        .collect();
    points.sort_by(|(_, left), (_, right)| left.total_cmp(right));

    let start = points.first().map_or(0.0, |(_, x)| *x);
    let end = points.last().map_or(0.0, |(_, x)| *x);
    let span = (end - start).max(f64::MIN_POSITIVE);
    for (_, x) in &mut points {
        *x = (*x - start) / span * 100.0;
    }
    points
}

fn number(text: &str) -> Option<f64> {
    let number: f64 = text.parse().ok()?;
    if number.abs() < MAGNITUDE_MAX {
        Some(number)
    } else {
        None
    }
}

/// Parses a `timestamptz`, a `timestamp` or a `date` in PostgreSQL's text format, or a shortened label.
fn unix_seconds(text: &str) -> Option<f64> {
    let time = if let Ok(zoned) = DateTime::parse_from_str(text, "%F %T%.f%#z") {
        zoned.naive_utc()
    } else if let Ok(local) = NaiveDateTime::parse_from_str(text, "%F %T%.f") {
        local
    } else if let Ok(minute) = NaiveDateTime::parse_from_str(text, "%F %R") {
        minute
    } else {
        let day = NaiveDate::parse_from_str(text, "%F").ok()?;
        day.and_time(NaiveTime::MIN)
    };
    Some(time.and_utc().timestamp_micros() as f64 / 1e6)
}

fn percent(value: f64) -> String {
    format!("{value:.2}%")
}

fn colour(series: usize) -> String {
    format!("series-{series}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart<'a>(rows: &[(&'a str, Option<&'a str>)]) -> Chart<'a> {
        let (labels, values) = rows.iter().copied().unzip();
        Chart::new(labels, vec![Series { name: "n", values }])
    }

    fn axis_labels(values: &[f64]) -> Vec<String> {
        let axis = Axis::covering(values.iter().copied());
        axis.ticks().map(|tick| axis.label(tick)).collect()
    }

    #[test]
    fn the_axis_includes_zero_and_has_round_steps() {
        assert_eq!(
            axis_labels(&[900.0, 1_400.0]),
            ["0", "500", "1,000", "1,500"]
        );
        assert_eq!(
            axis_labels(&[-120.0, 30.0]),
            ["-150", "-100", "-50", "0", "50"]
        );
        assert_eq!(axis_labels(&[0.55]), ["0", "0.2", "0.4", "0.6"]);
        assert_eq!(axis_labels(&[]), ["0", "0.5", "1.0"]);
    }

    #[test]
    fn times_are_placed_to_scale_and_other_labels_evenly() {
        let times = [
            "2026-01-05",
            "2026-01-01 01:00:00+01",
            "2026-01-02 00:00:00",
        ];
        assert_eq!(
            horizontal_positions(&times),
            [(1, 0.0), (2, 25.0), (0, 100.0)]
        );
        assert_eq!(
            horizontal_positions(&["b", "7", "a"]),
            [(0, 0.0), (1, 50.0), (2, 100.0)]
        );
        assert_eq!(horizontal_positions(&["a"]), [(0, 0.0)]);
    }

    #[test]
    fn hours_have_short_labels_and_stay_to_scale() {
        let hours = chart(&[
            ("2026-01-01 00:00:00+00", None),
            ("2026-01-01 01:00:00+00", None),
            ("2026-01-01 04:00:00+00", None),
        ]);
        assert_eq!(hours.labels[1], "2026-01-01 01:00");
        assert_eq!(horizontal_positions(&hours.labels)[1], (1, 25.0));
    }

    #[test]
    fn a_negative_bar_extends_to_the_left_of_zero() {
        let html = chart(&[("a", Some("-10")), ("b", Some("30"))])
            .bars()
            .into_string();
        assert!(html.contains(r#"x="0.00%" width="25.00%""#), "{html}");
        assert!(html.contains(r#"x="25.00%" width="75.00%""#), "{html}");
    }

    #[test]
    fn a_value_that_cannot_be_drawn_interrupts_the_line() {
        for gap in [None, Some("NaN"), Some("-Infinity"), Some("1e308")] {
            let html = chart(&[("a", Some("0")), ("b", gap), ("c", Some("4"))])
                .lines()
                .into_string();
            assert!(
                html.contains(r#"d="M0.00 100.00h0M100.00 0.00h0""#),
                "{html}"
            );
        }
    }

    #[test]
    fn repeated_labels_are_not_joined_by_a_line() {
        let html = chart(&[("a", Some("1")), ("a", Some("2"))])
            .lines()
            .into_string();
        assert!(!html.contains("<path"), "{html}");
    }
}
