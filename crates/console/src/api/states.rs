//! `GET /api/projections/{name}/states`.
//!
//! A plain listing pages by partition and includes results. With any of [`FIND_PARAMETERS`], or as
//! CSV, the states are found by their columns instead.

use std::collections::BTreeMap;

use annals_client::select::{Column, Row, StateHealth, StateQuery};
use axum::response::Response;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::ApiCall;
use super::json::{ApiState, ApiStates};
use super::{BodyFormat, limit, mark_states};
use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};
use crate::{export, states};

const FIND_PARAMETERS: [&str; 3] = ["where", "order", "columns"];

/// The response, which depends on the parameters.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "StatesResponse", untagged)]
pub(super) enum ApiStatesResponse<'a> {
    Listed(ApiStates<'a>),
    Found(ApiFoundStates<'a>),
    Counted(ApiCount),
}

/// A page of states, in response to `where`, `order` or `columns`.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "FoundStates", rename_all = "camelCase")]
pub(super) struct ApiFoundStates<'a> {
    states: Vec<ApiFoundState<'a>>,
    /// The `after` of the next page, or null at the end. A page can be short and still have a next page.
    next: Option<String>,
    /// The log position that all partitions reflect, except failed ones.
    as_of: u64,
}

/// A state with the values of its columns.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "FoundState", rename_all = "camelCase")]
struct ApiFoundState<'a> {
    partition: &'a str,
    /// The value of each requested column. Times are in UTC (RFC 3339).
    columns: BTreeMap<&'a str, Value>,
    /// Absent if the parameter `columns` does not include `state`.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'a RawValue>,
    /// The state reflects all events up to this position. A failed partition stays just before the event that failed.
    as_of: u64,
}

/// The number of matching states, in response to `count=true`.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "Count", rename_all = "camelCase")]
pub(super) struct ApiCount {
    count: u64,
    /// The log position that all partitions reflect, except failed ones.
    as_of: u64,
}

pub(super) async fn read(call: &ApiCall) -> Result<Response> {
    let name = call.segment("name");
    if call.params.flag("count") {
        return count(call, name).await;
    }
    if BodyFormat::parse(&call.params)? == BodyFormat::Csv {
        let query = StateQuery {
            limit: call.params.number("limit")?,
            ..paged_query(&call.params)?
        };
        return export::states(&call.console, &call.client, name, query).await;
    }
    if FIND_PARAMETERS
        .iter()
        .any(|name| call.params.raw(name).is_some())
    {
        find(call, name).await
    } else {
        list(call, name).await
    }
}

fn paged_query(params: &Parameters) -> Result<StateQuery> {
    let mut query = states::query(params)?;
    if let Some(token) = params.get("after") {
        query.after = Some(states::parse("after", token)?);
    }
    Ok(query)
}

async fn list(call: &ApiCall, name: &str) -> Result<Response> {
    let prefix = call.params.text("prefix");
    // The empty string is a valid partition name.
    let after = call.params.raw("after").map(str::to_owned);
    let limit = limit(&call.params)? as u32;
    // To the node, 0 is its default limit.
    let mut page = call
        .client
        .projections()
        .partitions(name, prefix, after, limit.max(1))
        .await?;
    if limit == 0 {
        page.partitions.clear();
        page.next = None;
    }
    let body = ApiStatesResponse::Listed(ApiStates {
        states: page.partitions.iter().map(ApiState::of).collect(),
        next: page.next.as_deref(),
        as_of: page.as_of,
    });
    let response = call.respond(page.as_of, &body)?;
    Ok(mark_states(response, StateHealth::from(&page)))
}

async fn find(call: &ApiCall, name: &str) -> Result<Response> {
    let query = StateQuery {
        limit: Some(limit(&call.params)? as u64),
        ..paged_query(&call.params)?
    };
    let page = states::page(&call.client, name, query).await?;
    let summary = &page.summary;
    let rows = page.rows.iter();
    let body = ApiStatesResponse::Found(ApiFoundStates {
        states: rows.map(|row| found(&summary.columns, row)).collect(),
        next: page.next.as_ref().map(ToString::to_string),
        as_of: summary.as_of,
    });
    let response = call.respond(summary.as_of, &body)?;
    Ok(mark_states(response, StateHealth::from(summary)))
}

fn found<'a>(columns: &'a [Column], row: &'a Row) -> ApiFoundState<'a> {
    let values = columns.iter().zip(&row.values);
    ApiFoundState {
        partition: &row.partition,
        columns: values
            .map(|(column, value)| (column.name.as_str(), value.to_json()))
            .collect(),
        // The state is empty if it was not requested.
        state: annals_json::from_slice(&row.state).ok(),
        as_of: row.as_of,
    }
}

async fn count(call: &ApiCall, name: &str) -> Result<Response> {
    for other in ["order", "columns", "limit", "after", "format"] {
        if call.params.get(other).is_some() {
            return Err(HttpProblem::invalid(format!(
                "`count` cannot be combined with `{other}`"
            )));
        }
    }
    let query = StateQuery {
        conditions: states::query(&call.params)?.conditions,
        columns: Some(Vec::new()),
        count_only: true,
        ..StateQuery::default()
    };
    let page = states::page(&call.client, name, query).await?;
    let as_of = page.summary.as_of;
    let body = ApiStatesResponse::Counted(ApiCount {
        count: page.count,
        as_of,
    });
    let response = call.respond(as_of, &body)?;
    Ok(mark_states(response, StateHealth::from(&page.summary)))
}
