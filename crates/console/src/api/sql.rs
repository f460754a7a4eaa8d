//! `POST /api/sql`.

use annals_client::sql::STATEMENT_BYTES_MAX;
use annals_client::{Client, Place};
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::ApiCall;
use super::{BodyFormat, json};
use crate::budget::render_blocking;
use crate::export;
use crate::problem::{HttpProblem, Result};
use crate::sql::{self, ROWS_MAX, SqlAnswer, SqlLogin, SqlRequest};

/// A SQL statement.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "Statement", deny_unknown_fields)]
pub(super) struct ApiStatement {
    /// One query. Statements without a result, such as `SET`, may precede it.
    statement: String,
}

/// The result of a SQL statement.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "SqlResult")]
pub(super) struct ApiSqlResult<'a> {
    columns: Vec<ApiSqlColumn<'a>>,
    /// One value for each column. Numbers, booleans and JSON keep their type. Other values are strings, as PostgreSQL writes them.
    rows: Vec<Vec<Box<RawValue>>>,
    /// True if the result has more rows than these. A response has at most 10,000 rows and about 8 MiB.
    truncated: bool,
    /// For example, that a projection is stopped and its states are out of date.
    warnings: &'a [String],
}

/// A column of a result.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "SqlColumn")]
struct ApiSqlColumn<'a> {
    name: &'a str,
    /// PostgreSQL's name of the type, or `other`.
    r#type: &'static str,
}

pub(super) async fn run(call: &ApiCall, body: Body) -> Result<Response> {
    let ApiCall {
        console,
        client,
        params,
        headers,
        ..
    } = call;
    super::append::require_json(headers)?;
    let format = BodyFormat::parse(params)?;
    let as_of = params.point_in_time("at")?;
    let min_position = min_position(client)?;

    // The node verifies the password first. Only it knows the caller's address, by which it slows
    // down wrong passwords.
    client.events().locate(Place::Position(0), None).await?;
    let login = SqlLogin::of_request(console, client)?;

    let body = console
        .budget
        .receive(client, body, STATEMENT_BYTES_MAX)
        .await?;
    let body: ApiStatement = annals_json::from_slice(&body).map_err(|error| {
        HttpProblem::invalid(format!(
            "the body must be {{\"statement\": \"SELECT …\"}}: {error}"
        ))
    })?;
    let request = SqlRequest {
        statement: &body.statement,
        as_of,
        min_position,
        rows_max: ROWS_MAX,
    };
    let answer = sql::run(console, client, login, request).await?;

    // A CSV file has no place to say that it is incomplete.
    if format == BodyFormat::Csv && answer.truncated {
        return Err(sql::rejected(
            "the result exceeds 10,000 rows or 8 MiB; add a LIMIT, or use `annals sql -o csv`",
        ));
    }
    let warnings = answer.warnings.len();
    let _slot = console.budget.response_slot(client).await;
    let (content_type, text) = render_blocking(move || match format {
        BodyFormat::Json => ("application/json", json_body(&answer)),
        BodyFormat::Csv => (export::CONTENT_TYPE, answer.csv()),
    })
    .await;
    let headers = [
        ("content-type", content_type.to_owned()),
        ("annals-warnings", warnings.to_string()),
    ];
    Ok((headers, console.budget.hold(client, text)?).into_response())
}

/// Returns the position that the request asks for, by its parameter or by its header.
fn min_position(client: &Client) -> Result<Option<u64>> {
    let headers = client.headers();
    let Some(header) = headers.get("annals-min-position") else {
        return Ok(None);
    };
    match header.to_str().map(str::parse) {
        Ok(Ok(position)) => Ok(Some(position)),
        Ok(Err(_)) | Err(_) => Err(HttpProblem::invalid(
            "annals-min-position must be a position",
        )),
    }
}

fn json_body(answer: &SqlAnswer) -> String {
    let columns = answer.columns.iter().map(|column| ApiSqlColumn {
        name: &column.name,
        r#type: column.type_name(),
    });
    let rows = answer.rows.iter().map(|row| {
        let values = answer.columns.iter().zip(row);
        values
            .map(|(column, value)| column.to_json(value.as_deref()))
            .collect()
    });
    let result = ApiSqlResult {
        columns: columns.collect(),
        rows: rows.collect(),
        truncated: answer.truncated,
        warnings: &answer.warnings,
    };
    json::text(&result) + "\n"
}
