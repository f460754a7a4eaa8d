//! `annals sql`: runs statements through `annals-sql`.
//!
//! The command asks the node where `annals-sql` is, and logs in there with the same password or
//! token. It exits with code 0 only if it has printed every row.

use std::io::{self, IsTerminal as _, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use annals_client::sql::{
    Column, Connection, Endpoint, Error, Item, Login, STATEMENT_BYTES_MAX, SessionOptions,
};
use annals_client::{ErrorCode, Place, Settings};
use annals_program::Stop;
use anyhow::Context as _;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{host, patient};
use crate::failure::{Code, Failure};
use crate::output::{self, Output};
use crate::{csv, when};

/// The size limit of a row. The largest event takes 32 MiB as `bytea`.
const ROW_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Flags of `annals sql`.
#[derive(clap::Args)]
#[command(after_help = "\
Requires annals-sql, whose address is the node's option sql_address. Statements run with the
permissions of your account or login. Ctrl-C cancels the statement.

A table is printed when it is complete. JSON and CSV are printed as the rows arrive, so check
the exit code: after an error the output is incomplete.

Examples:
  annals sql \"SELECT created, type, data FROM events WHERE stream = 'order-1'\"
  annals sql --at 2026-01-31 'SELECT count(*) FROM events' -o json
  annals sql --file report.sql -o csv")]
pub(crate) struct Arguments {
    /// One statement, or several separated by semicolons. Default: read from standard input.
    #[arg(conflicts_with = "file")]
    statement: Option<String>,

    /// File with the statements; - for standard input.
    #[arg(short, long, value_name = "FILE|-")]
    file: Option<PathBuf>,

    /// Read all tables as of this point in time: a position, a timestamp with a time zone, the end
    /// of a day or month in UTC, or an age such as 2h.
    #[arg(long, value_name = "WHEN", value_parser = when::until)]
    at: Option<Place>,

    /// Address of annals-sql, if the one that the node reports is not reachable from here.
    #[arg(long, value_name = "HOST:PORT")]
    sql_address: Option<String>,
}

/// A row, with one property for each column. Numbers, booleans and JSON keep their type. Other
/// values are strings, as PostgreSQL writes them.
#[derive(JsonSchema)]
#[schemars(transparent)]
pub(crate) struct SqlRow(
    #[schemars(with = "serde_json::Map<String, Value>")] Vec<(String, Box<RawValue>)>,
);

impl Serialize for SqlRow {
    /// Keeps the order of the columns.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

pub(crate) async fn run(arguments: Arguments, server: &crate::Connection) -> Result<(), Failure> {
    let statements = match arguments.statement {
        Some(statement) => statement,
        None => read_statements(arguments.file.as_deref())?,
    };

    // Find annals-sql and log in.
    let settings = server.settings()?;
    let client = patient(settings.clone());
    let status = client.cluster().status().await?;
    let endpoint = Endpoint {
        address: match arguments.sql_address {
            Some(address) => address,
            None => reported_address(status.sql_address, &settings)?,
        },
        ca_file: settings.tls_ca_file,
        requires_tls: settings.tls,
    };
    let options = SessionOptions {
        as_of: arguments.at,
        min_position: None,
        cluster: Some(status.cluster),
    };
    let mut connection = Connection::open(&endpoint, &Login::of(&client), &options).await?;

    // Print the results until they end, or until a signal arrives.
    let stop = Stop::new()?;
    let canceller = connection.canceller();
    connection.send(&statements).await?;
    let printer = Printer::new(server.output);
    let printed = tokio::select! {
        printed = print_all(&mut connection, printer, &statements) => printed,
        () = stop.wait(false) => Err(anyhow::anyhow!("the statement was cancelled").into()),
    };
    if printed.is_ok() {
        connection.close().await;
    } else {
        // If this fails, the statement ends at the server's time limit.
        let _ = canceller.cancel().await;
    }
    printed
}

/// Reads the statements from a file or from standard input.
fn read_statements(file: Option<&Path>) -> Result<String, Failure> {
    let source: Box<dyn Read> = match file {
        None if io::stdin().is_terminal() => {
            return Err(Failure::usage(
                "pass a statement or --file; for an interactive session, use psql",
            ));
        }
        Some(file) if file != Path::new("-") => Box::new(
            std::fs::File::open(file).with_context(|| format!("cannot read {}", file.display()))?,
        ),
        Some(_) | None => Box::new(io::stdin()),
    };
    // With one byte more than the limit, a text that is too long is rejected when it is sent.
    let limited = source.take(STATEMENT_BYTES_MAX as u64 + 1);
    Ok(io::read_to_string(limited).context("cannot read the statements")?)
}

/// Checks the address that the node reports.
fn reported_address(address: String, settings: &Settings) -> Result<String, Failure> {
    if address.is_empty() {
        return Err(Error::NotConfigured.into());
    }
    // The loopback address of another machine would lead the password to some program on this one.
    let is_node_local = settings.hosts.iter().all(|node| is_loopback(&node.name));
    if is_loopback(&host(&address).name) && !is_node_local {
        let why = "this address is valid only on the node's machine; pass --sql-address".to_owned();
        return Err(Error::Unreachable { address, why }.into());
    }
    Ok(address)
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

async fn print_all(
    connection: &mut Connection,
    mut printer: Printer,
    statements: &str,
) -> Result<(), Failure> {
    loop {
        let item = connection.next(ROW_BYTES_MAX).await;
        match item.map_err(|error| with_line_number(error, statements))? {
            Some(Item::Columns(columns)) => printer.start(columns)?,
            Some(Item::Row(values)) => printer.row(values)?,
            Some(Item::Completed) => printer.finish()?,
            Some(Item::Notice(notice)) => eprintln!("warning: {notice}"),
            None => return Ok(()),
        }
    }
}

/// Adds the line to which an error refers, if the text has several.
fn with_line_number(mut error: Error, statements: &str) -> Error {
    if let Error::Rejected(diagnostic) = &mut error
        && let Some(position) = diagnostic.position
        && statements.trim_end().contains('\n')
    {
        let before = statements.chars().take(position.saturating_sub(1) as usize);
        let line = before.filter(|character| *character == '\n').count() + 1;
        diagnostic.message = format!("line {line}: {}", diagnostic.message);
    }
    error
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match error.code() {
            ErrorCode::SqlUnavailable | ErrorCode::Unavailable => Code::Unavailable,
            _ => Code::Failed,
        };
        Failure::new(code, error)
    }
}

/// Prints the results of statements.
struct Printer {
    output: Output,
    /// The columns of the current result. `None` between results.
    columns: Option<Vec<Column>>,
    /// The rows of a table, which is printed when the widths of its columns are known.
    table: Vec<Vec<String>>,
    has_printed_result: bool,
}

impl Printer {
    fn new(output: Output) -> Self {
        Printer {
            output,
            columns: None,
            table: Vec::new(),
            has_printed_result: false,
        }
    }

    fn start(&mut self, columns: Vec<Column>) -> Result<(), Failure> {
        let names = names(&columns);
        match self.output {
            Output::Table if self.has_printed_result => output::line("")?,
            Output::Table => {}
            Output::Csv if self.has_printed_result => {
                return Err(Failure::usage("CSV holds one result; send one query"));
            }
            Output::Csv => csv::header(&names)?,
            Output::Json => {
                // A reader of JSON would silently keep only one of the values.
                for (index, name) in names.iter().enumerate() {
                    if names[..index].contains(name) {
                        return Err(Failure::usage(format!(
                            "two columns are named \"{name}\"; rename one with AS"
                        )));
                    }
                }
            }
        }
        self.columns = Some(columns);
        self.has_printed_result = true;
        Ok(())
    }

    fn row(&mut self, values: Vec<Option<String>>) -> io::Result<()> {
        match self.output {
            Output::Table => {
                self.table
                    .push(values.into_iter().map(output::cell).collect());
                Ok(())
            }
            Output::Csv => csv::row(values),
            Output::Json => {
                let mut properties = Vec::new();
                for (column, value) in self.columns.iter().flatten().zip(&values) {
                    properties.push((column.name.clone(), column.to_json(value.as_deref())));
                }
                output::json(&SqlRow(properties))
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        match self.columns.take() {
            Some(columns) if self.output == Output::Table => {
                let rows = std::mem::take(&mut self.table);
                let header = names(&columns);
                if header != ["QUERY PLAN"] {
                    return output::data_table(&header, rows);
                }
                // A plan is indented, and a table would quote such lines.
                output::line(header[0])?;
                for line in rows.iter().flatten() {
                    output::line(line.as_str())?;
                }
                Ok(())
            }
            Some(_) | None => Ok(()),
        }
    }
}

fn names(columns: &[Column]) -> Vec<&str> {
    columns.iter().map(|column| column.name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_address_of_another_machine_is_not_used() {
        let is_used = |address: &str, node: &str| {
            let settings = format!("kurrentdb://{node}").parse().expect("valid");
            reported_address(address.to_owned(), &settings).is_ok()
        };
        assert!(is_used("127.0.0.1:5433", "localhost"));
        assert!(is_used("sql.example:5433", "db.example"));
        assert!(!is_used("127.0.0.1:5433", "db.example"));
        assert!(!is_used("[::1]:5433", "db.example"));
        assert!(!is_used("", "localhost"));
    }
}
