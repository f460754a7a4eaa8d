//! Finds the states of a projection by their columns, for pages and for the API.

use std::str::FromStr;

use annals_client::Client;
use annals_client::select::{
    Condition, InvalidSyntax, Operator, PageToken, Row, StateQuery, Summary, Value,
};

use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};

/// A page ends with the reply of the node that takes it above this size.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// Takes `where`, `prefix`, `order` and `columns` from the parameters. Without `columns`, the query
/// returns all columns and the state.
pub(crate) fn query(params: &Parameters) -> Result<StateQuery> {
    let mut query = StateQuery {
        with_state: true,
        ..StateQuery::default()
    };
    for condition in params.all("where") {
        query.conditions.push(parse("where", condition)?);
    }
    if let Some(prefix) = params.get("prefix") {
        query.conditions.push(Condition {
            column: "partition".to_owned(),
            operator: Operator::Prefix,
            values: vec![Value::Text(prefix.to_owned())],
        });
    }
    for order in params.all("order").flat_map(|list| list.split(',')) {
        query.order.push(parse("order", order)?);
    }
    if let Some(columns) = params.get("columns") {
        query.set_columns(columns.split(','));
    }
    Ok(query)
}

/// Parses the value of a parameter as a condition, an order or a page token.
pub(crate) fn parse<T: FromStr<Err = InvalidSyntax>>(name: &str, text: &str) -> Result<T> {
    text.parse()
        .map_err(|error| HttpProblem::invalid(format!("`{name}` is invalid: {error}")))
}

/// A page of states, all from one snapshot. It can be short and still have a next page.
pub(crate) struct StatePage {
    pub(crate) summary: Summary,
    pub(crate) rows: Vec<Row>,
    /// The number of rows. If the query only counts, the number of matching states.
    pub(crate) count: u64,
    pub(crate) next: Option<PageToken>,
}

/// Reads the states up to the limit of the query, or up to the size limit of a page.
pub(crate) async fn page(client: &Client, name: &str, mut query: StateQuery) -> Result<StatePage> {
    'select: loop {
        let mut selecting = client.projections().select(name, &query).await?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(more) = selecting.next().await? {
            // The node returns a token only at the limit. So start again with the number of rows
            // that fit, which is lower each time.
            if bytes > PAGE_BYTES && !more.is_empty() {
                query.limit = Some(rows.len() as u64);
                continue 'select;
            }
            bytes += more.iter().map(row_bytes).sum::<usize>();
            rows.extend(more);
        }
        return Ok(StatePage {
            summary: selecting.summary().clone(),
            rows,
            count: selecting.count(),
            next: selecting.next_page().cloned(),
        });
    }
}

fn row_bytes(row: &Row) -> usize {
    let mut bytes = row.partition.len() + row.state.len() + size_of_val(&row.values[..]);
    for value in &row.values {
        if let Value::Text(text) = value {
            bytes += text.len();
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::params;

    #[test]
    fn every_condition_and_order_is_used() {
        let text = "where=a%3D1&where=b>2&prefix=p&order=a,-b&order=c&columns=b,state";
        let parsed = query(&params(text)).expect("valid parameters");
        let conditions: Vec<&str> = parsed.conditions.iter().map(|c| &*c.column).collect();
        assert_eq!(conditions, ["a", "b", "partition"]);
        let descending: Vec<bool> = parsed.order.iter().map(|order| order.descending).collect();
        assert_eq!(descending, [false, true, false]);
        assert_eq!(parsed.columns, Some(vec!["b".to_owned()]));
        assert!(parsed.with_state);
        assert!(query(&params("where=a")).is_err());
    }
}
