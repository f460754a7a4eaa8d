//! `/sql`: an editor for SQL statements, which `annals-sql` runs with the caller's permissions.
//!
//! # Invariants
//!
//! - A link only fills the form. A statement runs when the form is posted, which requires the CSRF
//!   token, so another site cannot make a browser run one.
//! - A download is complete. A result that was cut is not offered as a file, and one with
//!   warnings only after they have been shown.

mod result;
mod tables;

use annals_client::{ErrorCode, Place};
use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header};
use maud::{Html, html};

pub(super) use self::tables::preview_url;
use crate::context::RequestContext;
use crate::export;
use crate::problem::{HttpProblem, Result};
use crate::sql::{self, SqlAnswer, SqlLogin, SqlRequest};
use crate::view::format::counted;
use crate::view::layout::WebPage;
use crate::view::links;
use crate::view::parts::{copyable, text_area, time_field};

/// The statement in the editor if the URL has none.
const EXAMPLE: &str =
    "SELECT type, count(*) AS events\nFROM events\nGROUP BY type\nORDER BY events DESC";

/// The value of the parameter `format` that exports a result although it has warnings.
const CSV_DESPITE_WARNINGS: &str = "csv-despite-warnings";

/// Shows the editor, without running its statement.
pub(crate) async fn page(context: &RequestContext) -> Response {
    let result = html! {
        @if context.params.get("q").is_some() {
            p.empty { "This statement comes from a link. Read it, then run it with your own permissions." }
        } @else {
            p.empty {
                "Statements are read-only, in the dialect of PostgreSQL. "
                code { "data->>'total'" } " reads a field of an event, and "
                code { "FROM flights AS OF '2026-01-31T10:15:00Z'" } " reads a table as it was."
            }
        }
    };
    editor(context, result).await.respond(context)
}

/// Runs the statement of a posted form. Responds with the page and the result, or with a CSV file.
pub(crate) async fn run(context: &RequestContext) -> Response {
    let outcome = match execute(context).await {
        Ok(answer) if wants_download(context, &answer) => match download(context, &answer) {
            Ok(response) => return response,
            Err(problem) => Err(problem),
        },
        Ok(answer) => Ok(result::show(context, &answer)),
        Err(problem) => Err(problem),
    };
    let (result, status) = match outcome {
        Ok(result) => (result, StatusCode::OK),
        Err(problem) => {
            let statement = context.params.text("q");
            (result::failure(&problem, statement), problem.status())
        }
    };
    let page = editor(context, result).await;
    page.with_status(status).respond(context)
}

async fn execute(context: &RequestContext) -> Result<SqlAnswer> {
    let Some(statement) = context.params.get("q") else {
        return Err(HttpProblem::invalid("enter a statement"));
    };
    ask(context, statement, context.params.point_in_time("at")?).await
}

/// Sends a statement to `annals-sql`, as the account of the session.
async fn ask(context: &RequestContext, statement: &str, as_of: Option<Place>) -> Result<SqlAnswer> {
    let console = &context.console;
    let login = SqlLogin::of_session(console, &context.client).await?;
    let request = SqlRequest {
        statement,
        as_of,
        min_position: None,
        rows_max: sql::ROWS_MAX,
    };
    sql::run(console, &context.client, login, request).await
}

/// A file has no place for warnings. The page shows them instead, with a button to export anyway.
fn wants_download(context: &RequestContext, answer: &SqlAnswer) -> bool {
    match context.params.text("format") {
        "csv" => answer.warnings.is_empty(),
        format => format == CSV_DESPITE_WARNINGS,
    }
}

fn download(context: &RequestContext, answer: &SqlAnswer) -> Result<Response> {
    if answer.truncated {
        return Err(HttpProblem::too_large(format!(
            "the result is too large for the console: it was cut after {}. Add a LIMIT, or export it with \
             `annals sql -o csv`",
            counted(answer.rows.len(), "row")
        )));
    }
    let body = context.console.budget.hold(&context.client, answer.csv())?;
    let response = ([(header::CONTENT_TYPE, export::CONTENT_TYPE)], body).into_response();
    Ok(super::as_download(response, "result"))
}

async fn editor(context: &RequestContext, result: Html) -> WebPage {
    if context.console.options.sql.is_none() {
        return WebPage::new("SQL", html! {}, how_to_get_sql());
    }
    // The script takes only the result from a response, so it does not need the tables again.
    let tables = if context.params.flag("partial") {
        html! {}
    } else {
        tables::list(context).await
    };
    let statement = context.params.raw("q").unwrap_or(EXAMPLE);
    let body = html! {
        .columns {
            form #query method="post" action="/sql" {
                input type="hidden" name="token" value=(context.csrf_token);
                (text_area("Statement", "q", "sql", statement, 7))
                .filters {
                    (time_field(context, "As of", "at"))
                    button.primary { "Run" }
                    button #cancel type="button" hidden { "Stop" }
                    button name="format" value="csv" { "Export CSV" }
                    span.quiet.scripted.hint { kbd { "Ctrl" } " " kbd { "Enter" } " runs it" }
                }
                // The view that a link asks for. It applies until a result has buttons to select one.
                input type="hidden" name="linked-view" value=(result::view(context));
            }
            (tables)
        }
        #result { (result) }
    };
    WebPage::new("SQL", html! {}, body)
}

fn how_to_get_sql() -> Html {
    let code = ErrorCode::SqlUnavailable.as_str();
    html! {
        .card.narrow {
            p {
                "With SQL you can query events and the states of projections, now or as of an earlier time. "
                "Statements run in a separate program, " code { "annals-sql" } ", and this node has no address for it."
            }
            p { "On your own machine, start both programs from a copy of the repository:" }
            (copyable("scripts/start --sql"))
            p {
                "In a cluster, run " code { "annals-sql" } " and set the option " code { "sql_address" }
                " of each node to its " code { "host:port" } ". See "
                a href=(links::path("explain", code)) { (code) } "."
            }
            p {
                "Without SQL, you can still " a href="/events" { "search events" } " and filter the states of "
                a href="/projections" { "projections" } "."
            }
        }
    }
}
