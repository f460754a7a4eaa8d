//! The output of `-o csv`.
//!
//! A file or a pipe gets every value unchanged. Only on a terminal are control characters escaped.

use std::io::{self, IsTerminal as _};

use annals_client::csv::write_row;
use clap::ArgMatches;
use serde::Serialize;
use serde_json::Value;

use crate::failure::Failure;
use crate::ignored::arguments::command_of;
use crate::output::{self, Output};

/// The commands that print rows.
const COMMANDS: [&str; 14] = [
    "stream read",
    "stream tail",
    "stream diff",
    "stream ls",
    "log read",
    "log tail",
    "group ls",
    "projection ls",
    "projection state",
    "projection query",
    "sql",
    "connector ls",
    "user ls",
    "user show",
];

/// Rejects `-o csv` for a command that prints no rows, before the command changes anything.
pub(crate) fn check_supported(matches: &ArgMatches) -> Result<(), Failure> {
    let (command, matches) = command_of(matches);
    let requested = matches.get_one::<Output>("output");
    if requested == Some(&Output::Csv) && !COMMANDS.contains(&command.as_str()) {
        return Err(Failure::usage(format!(
            "`annals {command}` cannot print CSV; use -o json. These commands can: {}",
            COMMANDS.join(", ")
        )));
    }
    Ok(())
}

/// Prints the names of the columns.
pub(crate) fn header(names: &[&str]) -> io::Result<()> {
    row(names.iter().map(Some))
}

/// Prints one row. `None` is NULL.
pub(crate) fn row<T: AsRef<str>>(fields: impl IntoIterator<Item = Option<T>>) -> io::Result<()> {
    let mut line = String::new();
    write_row(&mut line, fields);
    if io::stdout().is_terminal() {
        output::lines(line.strip_suffix('\n').unwrap_or(&line))
    } else {
        output::bytes(line.as_bytes())
    }
}

/// Prints some properties of what `-o json` would print. An array or an object is written as JSON.
pub(crate) fn record(properties: &[&str], record: &impl Serialize) -> io::Result<()> {
    let object = annals_json::tree(&serde_json::to_vec(record)?)?;
    row(properties.iter().map(|name| match &object[*name] {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }))
}

/// Prints a header, and each record as [`record`] does.
pub(crate) fn records<T: Serialize>(
    properties: &[&str],
    records: impl IntoIterator<Item = T>,
) -> io::Result<()> {
    header(properties)?;
    for each in records {
        record(properties, &each)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    fn is_accepted(line: &str) -> bool {
        let matches = Cli::command().get_matches_from(line.split(' '));
        check_supported(&matches).is_ok()
    }

    #[test]
    fn only_commands_that_print_rows_accept_csv() {
        assert!(is_accepted("annals stream read a -o csv"));
        assert!(is_accepted("annals stream delete a -o json"));
        assert!(is_accepted("annals explain -o json"));
        assert!(!is_accepted("annals stream delete a -o csv"));
        assert!(!is_accepted("annals -o csv stream meta show a"));
    }
}
