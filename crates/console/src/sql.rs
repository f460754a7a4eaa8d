//! Runs a SQL statement for the API or for a page, through `annals-sql`.
//!
//! The statement runs with the caller's credentials, so it reads only what the caller may read.
//!
//! # Invariants
//!
//! - An answer is complete, or is marked as truncated. Any other end of a result is an error.
//! - The size of a row is checked before memory is allocated for it.
//! - A statement whose answer is no longer awaited is cancelled.

use std::time::Duration;

use annals_client::sql::{self, Canceller, Column, Connection, Item, Login, SessionOptions};
use annals_client::{Client, ErrorCode, Place, csv};
use http::StatusCode;

use crate::context::Console;
use crate::problem::{HttpProblem, Result};

/// The maximum number of rows of an answer.
pub(crate) const ROWS_MAX: usize = 10_000;
/// The maximum size of an answer in memory.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// A message of this size is received even if the answer is nearly full. It may be an error.
const MESSAGE_BYTES_MIN: usize = 64 * 1024;
/// Further warnings are dropped.
const WARNINGS_MAX: usize = 100;
/// The time after which a statement is cancelled, whatever the settings of `annals-sql`. It must be
/// shorter than the lifetime of a session's ticket.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(120);

/// The credentials with which a statement runs.
pub(crate) struct SqlLogin(Login);

impl SqlLogin {
    /// Returns the name and password of a request to the API. The node must have verified them.
    pub(crate) fn of_request(console: &Console, client: &Client) -> Result<Self> {
        if !console.options.has_accounts {
            return Ok(SqlLogin(Login::anonymous()));
        }
        if !client.headers().contains_key("authorization") {
            return Err(HttpProblem::unauthenticated());
        }
        Ok(SqlLogin(Login::of(client)))
    }

    /// Returns the credentials of a browser session: a user name, and a ticket as the password.
    pub(crate) async fn of_session(console: &Console, client: &Client) -> Result<Self> {
        if !console.options.has_accounts {
            return Ok(SqlLogin(Login::anonymous()));
        }
        let credentials = || {
            let headers = client.headers();
            let authorization = headers.get("authorization")?.to_str().ok()?;
            let (login, ticket) = console.node.session_ticket(authorization)?;
            Some(SqlLogin(Login::new(login, ticket)))
        };
        credentials().ok_or_else(HttpProblem::unauthenticated)
    }
}

/// A statement to run.
pub(crate) struct SqlRequest<'a> {
    /// One query, which other statements such as `SET` may precede.
    pub(crate) statement: &'a str,
    /// The point in time as of which all tables are read.
    pub(crate) as_of: Option<Place>,
    /// The position that all tables must reflect.
    pub(crate) min_position: Option<u64>,
    /// At most [`ROWS_MAX`].
    pub(crate) rows_max: usize,
}

/// The result of a statement.
#[derive(Default)]
pub(crate) struct SqlAnswer {
    pub(crate) columns: Vec<Column>,
    /// The values as PostgreSQL writes them. `None` is NULL.
    pub(crate) rows: Vec<Vec<Option<String>>>,
    /// True if the result has more rows, which exceed the limit on rows or on bytes.
    pub(crate) truncated: bool,
    /// For example, that a projection is stopped.
    pub(crate) warnings: Vec<String>,
}

impl SqlAnswer {
    /// Returns the rows as CSV, with a header.
    pub(crate) fn csv(&self) -> String {
        let mut text = String::new();
        let names = self.columns.iter().map(|column| Some(&column.name));
        csv::write_row(&mut text, names);
        for row in &self.rows {
            csv::write_row(&mut text, row.iter().map(Option::as_ref));
        }
        text
    }
}

/// Runs a statement in a session of its own. Dropping the future cancels it.
pub(crate) async fn run(
    console: &Console,
    client: &Client,
    login: SqlLogin,
    request: SqlRequest<'_>,
) -> Result<SqlAnswer> {
    assert!(request.rows_max <= ROWS_MAX);
    let Some(endpoint) = &console.options.sql else {
        return Err(sql::Error::NotConfigured.into());
    };
    let _slot = console.budget.statement_slot(client).await?;

    let options = SessionOptions {
        as_of: request.as_of,
        min_position: request.min_position,
        cluster: Some(client.cluster().status().await?.cluster),
    };
    let mut connection = Connection::open(endpoint, &login.0, &options).await?;
    let mut running = CancelOnDrop(Some(connection.canceller()));
    connection.send(request.statement).await?;

    let receiving = receive(&mut connection, request.rows_max);
    let Ok(received) = tokio::time::timeout(STATEMENT_TIME_MAX, receiving).await else {
        let seconds = STATEMENT_TIME_MAX.as_secs();
        return Err(rejected(format!(
            "the statement was cancelled after {seconds} s; run it with `annals sql`"
        )));
    };
    let answer = received?;
    if !answer.truncated {
        running.0 = None;
        connection.close().await;
    }
    Ok(answer)
}

/// Receives the response until it is complete, or until a row does not fit.
async fn receive(connection: &mut Connection, rows_max: usize) -> Result<SqlAnswer> {
    let mut answer = SqlAnswer::default();
    let mut has_result = false;
    let mut bytes_left = BYTES_MAX;
    while !answer.truncated {
        let item = match connection.next(bytes_left.max(MESSAGE_BYTES_MIN)).await {
            Ok(Some(item)) => item,
            Ok(None) => break,
            Err(sql::Error::TooLarge(_)) if has_result => {
                answer.truncated = true;
                break;
            }
            Err(error) => return Err(error.into()),
        };
        match item {
            Item::Columns(_) if has_result => {
                return Err(rejected("send one query at a time"));
            }
            Item::Columns(columns) => {
                has_result = true;
                answer.columns = columns;
            }
            Item::Row(row) => match bytes_left.checked_sub(row_bytes(&row)) {
                Some(left) if answer.rows.len() < rows_max => {
                    bytes_left = left;
                    answer.rows.push(row);
                }
                Some(_) | None => answer.truncated = true,
            },
            Item::Notice(notice) if answer.warnings.len() < WARNINGS_MAX => {
                answer.warnings.push(notice.message);
            }
            Item::Notice(_) | Item::Completed => {}
        }
    }
    Ok(answer)
}

fn row_bytes(row: &[Option<String>]) -> usize {
    let text_bytes: usize = row.iter().flatten().map(String::len).sum();
    size_of_val(row) + text_bytes
}

pub(crate) fn rejected(detail: impl Into<String>) -> HttpProblem {
    HttpProblem::new(StatusCode::BAD_REQUEST, ErrorCode::SqlStatement, detail)
}

/// Cancels a statement. `annals-sql` may not notice a closed connection until it has a row to send.
struct CancelOnDrop(Option<Canceller>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(canceller) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // If this fails, the statement ends at the server's own time limit.
            runtime.spawn(async move { canceller.cancel().await });
        }
    }
}
