//! Output of commands: tables for people, JSON for programs.
//!
//! Everything that is printed as JSON has a type, the type has a schema, and the schemas are
//! checked in (`schemas.rs`), so programs can rely on the shape of the output.
//!
//! Names, events and errors are untrusted input, so every function here except `bytes` escapes
//! terminal control characters. The `messages` module does the same for standard error.

use std::fmt;
use std::io::{self, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_client::printable;
use annals_server::time::rfc3339;
use comfy_table::{ContentArrangement, Table, presets};
use schemars::JsonSchema;
use serde::Serialize;

use crate::colour::{self, Style};

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON: one object, or one object per line.
    Json,
}

/// The value of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON: one object, or one object per line.
    Json,
    /// CSV with a header, for commands that print rows.
    Csv,
}

/// Prints one line of JSON.
pub(crate) fn json<T: Serialize + JsonSchema>(value: &T) -> io::Result<()> {
    write_line(&printable::json(&serde_json::to_string(value)?))
}

/// Prints a JSON document for a file, with indentation.
pub(crate) fn pretty_json(document: &serde_json::Value) -> io::Result<()> {
    for line in format!("{document:#}").lines() {
        write_line(&printable::json(line))?;
    }
    Ok(())
}

/// Prints one line. A line break in it is escaped, so that no value can forge another line.
pub(crate) fn line(text: &str) -> io::Result<()> {
    write_line(&printable::line(text))
}

/// Prints text that has several lines, such as a script or a page of the documentation.
pub(crate) fn lines(text: &str) -> io::Result<()> {
    write_line(&printable::lines(text))
}

/// Prints one line with a part that has a style, if standard output gets colours.
pub(crate) fn styled(before: &str, style: Style, part: &str, after: &str) -> io::Result<()> {
    write_line(&styled_line(before, style, part, after))
}

fn styled_line(before: &str, style: Style, part: &str, after: &str) -> String {
    let part = colour::paint(&io::stdout(), style, &printable::line(part));
    format!(
        "{}{part}{}",
        printable::line(before),
        printable::line(after)
    )
}

/// Prints the first line of a table.
pub(crate) fn heading(text: &str) -> io::Result<()> {
    styled("", colour::HEADING, text, "")
}

fn write_line(escaped: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(escaped.as_bytes())?;
    out.write_all(b"\n")?;
    out.flush()
}

/// Prints bytes without escaping. Unless they are CSV for a file or a pipe, they must not include
/// anything from a server or a file.
pub(crate) fn bytes(text: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text)?;
    out.flush()
}

/// Prints a table.
pub(crate) fn table(header: &[&str], rows: Vec<Vec<String>>) -> io::Result<()> {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(header);
    for row in &rows {
        // Escaped before the widths of the columns are measured.
        table.add_row(row.iter().map(|cell| printable::line(cell)));
    }
    let text = table.to_string();
    let mut lines = text
        .lines()
        .map(|line| line.trim_end().trim_start_matches(' '));
    heading(lines.next().unwrap_or_default())?;
    lines.try_for_each(line)
}

/// Prints a table of values, in which any cell can be empty or start with a space.
pub(crate) fn data_table(header: &[&str], rows: Vec<Vec<String>>) -> io::Result<()> {
    // `table` removes leading spaces, which would shift such a row.
    let visible = |text: String| {
        if text.is_empty() || text.starts_with(' ') {
            format!("\"{text}\"")
        } else {
            text
        }
    };
    let header: Vec<String> = header
        .iter()
        .map(|name| printable::line(name).into_owned())
        .collect();
    let header: Vec<&str> = header.iter().map(String::as_str).collect();
    let rows = rows
        .into_iter()
        .map(|row| row.into_iter().map(visible).collect());
    table(&header, rows.collect())
}

/// Returns a value as a cell of [`data_table`].
pub(crate) fn cell(value: Option<String>) -> String {
    value.unwrap_or_else(|| "NULL".to_owned())
}

/// A point in time as it is printed: RFC 3339, in UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub(crate) struct Time(String);

impl Time {
    /// Converts ticks of 100 ns since 1970, the unit that servers use.
    pub(crate) fn of_ticks(ticks: u64) -> Self {
        Time::from(UNIX_EPOCH + Duration::from_micros(ticks / 10))
    }

    /// Converts ticks as [`Time::of_ticks`] does; 0 means never.
    pub(crate) fn unless_never(ticks: u64) -> Option<Self> {
        (ticks > 0).then(|| Time::of_ticks(ticks))
    }

    /// Wraps a time that is already formatted.
    pub(crate) fn of_text(text: String) -> Self {
        Time(text)
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        Time(rfc3339(time))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl JsonSchema for Time {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "format": "date-time" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_styled_line_can_control_the_terminal() {
        let hostile = "a\u{1b}[2J\nb";
        assert_eq!(
            styled_line(hostile, Style::new(), hostile, hostile),
            r"a\u{1b}[2J\nb".repeat(3)
        );
    }
}
