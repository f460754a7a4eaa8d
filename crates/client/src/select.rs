//! Finds the states of a projection by the columns that it declares. Annals only.
//!
//! ```no_run
//! use annals_client::select::StateQuery;
//!
//! # async fn example(client: annals_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let query = StateQuery {
//!     conditions: vec!["status=Delayed".parse()?],
//!     order: vec!["-delay".parse()?],
//!     limit: Some(50),
//!     ..StateQuery::default()
//! };
//! for row in client.projections().select("flights", &query).await?.collect().await? {
//!     println!("{}: {:?}", row.partition, row.values);
//! }
//! # Ok(())
//! # }
//! ```

mod syntax;

use std::fmt;
use std::str::FromStr;

pub use annals_proto::annals::v1::column::Type as ColumnType;
pub use annals_proto::annals::v1::condition::Operator;
use annals_proto::annals::v1::value::Kind;
use annals_proto::annals::v1::{self as pb, SelectReply, SelectRequest};
pub use annals_proto::annals::v1::{Column, Index, Table};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat};
use tonic::Streaming;

pub use self::syntax::InvalidSyntax;
use crate::Error;

/// The value of a column.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// The state lacks the value, or has one of another type.
    Null,
    /// A `text`.
    Text(String),
    /// A `bigint`.
    BigInt(i64),
    /// A `double`. It is finite.
    Double(f64),
    /// A `boolean`.
    Boolean(bool),
    /// A `timestamptz`, in microseconds since 1970.
    Timestamp(i64),
    /// Only in a condition: a string that the node parses as the type of the column.
    Literal(String),
}

impl Value {
    /// Returns the value as a string, or `None` for NULL. Times are in RFC 3339 and in UTC.
    pub fn to_text(&self) -> Option<String> {
        match self.to_json() {
            serde_json::Value::Null => None,
            serde_json::Value::String(text) => Some(text),
            other => Some(other.to_string()),
        }
    }

    /// Returns the value as JSON. Times are strings, as for [`Value::to_text`].
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Value::Null => serde_json::Value::Null,
            Value::Text(text) | Value::Literal(text) => text.as_str().into(),
            Value::BigInt(number) => (*number).into(),
            Value::Double(number) => (*number).into(),
            Value::Boolean(flag) => (*flag).into(),
            Value::Timestamp(micros) => match DateTime::from_timestamp_micros(*micros) {
                Some(time) => time.to_rfc3339_opts(SecondsFormat::AutoSi, true).into(),
                // No time in RFC 3339 is this far from 1970.
                None => (*micros).into(),
            },
        }
    }
}

impl From<pb::Value> for Value {
    fn from(value: pb::Value) -> Self {
        match value.kind {
            None => Value::Null,
            Some(Kind::Text(text)) => Value::Text(text),
            Some(Kind::Bigint(number)) => Value::BigInt(number),
            Some(Kind::Double(number)) => Value::Double(number),
            Some(Kind::Boolean(flag)) => Value::Boolean(flag),
            Some(Kind::Timestamptz(micros)) => Value::Timestamp(micros),
            Some(Kind::Literal(text)) => Value::Literal(text),
        }
    }
}

impl From<Value> for pb::Value {
    fn from(value: Value) -> Self {
        let kind = match value {
            Value::Null => None,
            Value::Text(text) => Some(Kind::Text(text)),
            Value::BigInt(number) => Some(Kind::Bigint(number)),
            Value::Double(number) => Some(Kind::Double(number)),
            Value::Boolean(flag) => Some(Kind::Boolean(flag)),
            Value::Timestamp(micros) => Some(Kind::Timestamptz(micros)),
            Value::Literal(text) => Some(Kind::Literal(text)),
        };
        pb::Value { kind }
    }
}

/// Returns the name of a type, as a projection declares it.
pub fn type_name(column_type: ColumnType) -> &'static str {
    match column_type {
        ColumnType::Unspecified => "unknown",
        ColumnType::Text => "text",
        ColumnType::Bigint => "bigint",
        ColumnType::Double => "double",
        ColumnType::Boolean => "boolean",
        ColumnType::Timestamptz => "timestamptz",
    }
}

/// A condition on a column. As in SQL, a NULL satisfies only [`Operator::IsNull`].
///
/// It can be parsed from a string:
///
/// | string | matches |
/// |---|---|
/// | `status=Delayed`, `status!=Delayed` | an equal or a different value |
/// | `delay>30`, and likewise `>=`, `<` and `<=` | a range |
/// | `gate^=B` | text that starts with a prefix |
/// | `status in (Delayed, Cancelled)` | one of several values |
/// | `gate is null`, `gate is not null` | a missing or a present value |
///
/// Spaces around a value are ignored. A value can be in single or double quotes, within which the
/// quote is written twice.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    /// A declared column, or `partition`.
    pub column: String,
    /// The comparison.
    pub operator: Operator,
    /// None for the tests of NULL, any number for [`Operator::In`], and otherwise one.
    pub values: Vec<Value>,
}

/// A column to sort by. NULL is greater than every value. Parsed from `delay` or, if descending,
/// from `-delay`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// A declared column, or `partition`.
    pub column: String,
    /// True if the greatest value comes first.
    pub descending: bool,
}

/// The place at which the next page starts. It is valid on any node, for the same conditions and
/// order, until the projection is rebuilt or reset. As a string it is safe in a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageToken(Bytes);

impl fmt::Display for PageToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(&self.0))
    }
}

impl FromStr for PageToken {
    type Err = InvalidSyntax;

    fn from_str(text: &str) -> Result<Self, InvalidSyntax> {
        match URL_SAFE_NO_PAD.decode(text) {
            Ok(bytes) if !bytes.is_empty() => Ok(PageToken(bytes.into())),
            Ok(_) | Err(_) => Err(InvalidSyntax::PageToken),
        }
    }
}

/// The states to find. The default is all states, with all columns and without their JSON.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StateQuery {
    /// All of these must hold.
    pub conditions: Vec<Condition>,
    /// Any order works with a limit of at most 10,000. Otherwise an index must have it.
    pub order: Vec<Order>,
    /// The maximum number of rows. `None`: all.
    pub limit: Option<u64>,
    /// [`Selecting::next_page`] of the previous page.
    pub after: Option<PageToken>,
    /// The declared columns to return, in this order. `None`: all.
    pub columns: Option<Vec<String>>,
    /// Also returns each state as JSON.
    pub with_state: bool,
    /// Returns no rows, only [`Selecting::count`]. There must be no `order` and no `after`.
    pub count_only: bool,
    /// Reads no states, and only reports [`Selecting::summary`].
    pub explain: bool,
    /// If the projection is stalled before the position that the client waits for, returns the
    /// states as they are and sets [`Summary::stalled`], instead of failing.
    pub allow_stalled: bool,
}

impl StateQuery {
    /// Chooses what to return besides the partition. Each name is that of a declared column, or
    /// `state` for the JSON of the state.
    pub fn set_columns<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        let mut columns = Vec::new();
        self.with_state = false;
        for name in names {
            match name.trim() {
                "partition" => {}
                "state" => self.with_state = true,
                column => columns.push(column.to_owned()),
            }
        }
        self.columns = Some(columns);
    }

    pub(crate) fn request(&self, name: &str) -> SelectRequest {
        let condition = |condition: &Condition| pb::Condition {
            column: condition.column.clone(),
            operator: condition.operator.into(),
            values: condition.values.iter().cloned().map(Into::into).collect(),
        };
        let order = |order: &Order| pb::Order {
            column: order.column.clone(),
            descending: order.descending,
        };
        SelectRequest {
            name: name.to_owned(),
            conditions: self.conditions.iter().map(condition).collect(),
            order: self.order.iter().map(order).collect(),
            limit: self.limit,
            after: self.after.clone().map(|token| token.0).unwrap_or_default(),
            columns: self.columns.clone().unwrap_or_default(),
            with_state: self.with_state,
            all_columns: self.columns.is_none(),
            count_only: self.count_only,
            explain: self.explain,
            allow_stalled: self.allow_stalled,
        }
    }
}

/// The state of one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// The name of the partition. Empty if the projection is not partitioned.
    pub partition: String,
    /// One value for each of [`Summary::columns`].
    pub values: Vec<Value>,
    /// The state as JSON. Empty without [`StateQuery::with_state`].
    pub state: Bytes,
    /// The state reflects all events up to this position. It is before [`Summary::as_of`] if the
    /// partition has failed.
    pub as_of: u64,
}

/// What the node reports before the first row.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// The columns of each row.
    pub columns: Vec<Column>,
    /// The states reflect all events up to this position, except in failed partitions.
    pub as_of: u64,
    /// The columns of the index that is read, joined by commas. Empty: the states are read by partition.
    pub index: String,
    /// True if the node sorts the rows, because they are not read in the requested order.
    pub sorts: bool,
    /// Empty, or the reason why the projection is stalled. See [`StateQuery::allow_stalled`].
    pub stalled: String,
    /// As in [`StateHealth`].
    pub running: bool,
    /// The number of partitions that have failed.
    pub failed_partitions: u32,
    /// The position of the first event that was removed before it could be folded.
    pub first_missing: Option<u64>,
    /// The build of the states. A rebuild or a reset changes it.
    pub generation: u32,
    /// Differs from that of a deleted projection with the same name.
    pub projection_id: u32,
    /// Two selects have read the same states if they agree in this, the id, the generation and `as_of`.
    pub digest: u64,
}

/// Whether the states in a response are current and complete. Every response that lists states has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateHealth {
    /// The states reflect all events up to this position, except in failed partitions.
    pub as_of: u64,
    /// False if the projection is stopped, faulted, completed, suspended, cancelled or paused.
    pub running: bool,
    /// The number of partitions that have failed, in the whole projection.
    pub failed_partitions: u32,
    /// The position of the first event that was removed before it could be folded.
    pub first_missing: Option<u64>,
}

impl From<&Summary> for StateHealth {
    fn from(summary: &Summary) -> Self {
        StateHealth {
            as_of: summary.as_of,
            running: summary.running,
            failed_partitions: summary.failed_partitions,
            first_missing: summary.first_missing,
        }
    }
}

impl From<&pb::PartitionsReply> for StateHealth {
    fn from(page: &pb::PartitionsReply) -> Self {
        StateHealth {
            as_of: page.as_of,
            running: page.running,
            failed_partitions: page.failed_partitions,
            first_missing: Some(page.first_missing).filter(|position| *position > 0),
        }
    }
}

/// A select in progress. All rows are from one snapshot of the node's store, so it cannot resume on
/// another node. Dropping it cancels the select.
#[derive(Debug)]
pub struct Selecting {
    replies: Streaming<SelectReply>,
    summary: Summary,
    /// The first reply, until its rows have been returned.
    first: Option<SelectReply>,
    count: u64,
    examined: u64,
    next_page: Option<PageToken>,
}

impl Selecting {
    pub(crate) async fn open(mut replies: Streaming<SelectReply>) -> Result<Self, Error> {
        let first = replies.message().await?;
        let first = first.ok_or(Error::Protocol("a select has no reply"))?;
        let summary = Summary {
            columns: first.columns.clone(),
            as_of: first.as_of,
            index: first.index.clone(),
            sorts: first.sorts,
            stalled: first.stalled.clone(),
            running: first.running,
            failed_partitions: first.failed_partitions,
            first_missing: Some(first.first_missing).filter(|position| *position > 0),
            generation: first.generation,
            projection_id: first.projection_id,
            digest: first.digest,
        };
        Ok(Selecting {
            replies,
            summary,
            first: Some(first),
            count: 0,
            examined: 0,
            next_page: None,
        })
    }

    /// Returns the columns, the position and the plan.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Returns the next rows, which can be none. Returns `None` once the result is complete.
    ///
    /// # Errors
    /// The connection was lost, or the select exceeded a limit of the node. The rows so far are then
    /// only a part of the result.
    pub async fn next(&mut self) -> Result<Option<Vec<Row>>, Error> {
        let reply = match self.first.take() {
            Some(first) => first,
            None => match self.replies.message().await? {
                Some(reply) => reply,
                None => return Ok(None),
            },
        };
        self.count = reply.count;
        self.examined = reply.examined;
        if !reply.next.is_empty() {
            self.next_page = Some(PageToken(reply.next));
        }

        let mut rows = Vec::with_capacity(reply.rows.len());
        for row in reply.rows {
            if row.values.len() != self.summary.columns.len() {
                return Err(Error::Protocol("a row does not match its columns"));
            }
            rows.push(Row {
                partition: row.partition,
                values: row.values.into_iter().map(Value::from).collect(),
                state: row.state,
                as_of: row.as_of,
            });
        }
        Ok(Some(rows))
    }

    /// Returns all remaining rows.
    ///
    /// # Errors
    /// As [`Selecting::next`].
    pub async fn collect(&mut self) -> Result<Vec<Row>, Error> {
        let mut all = Vec::new();
        while let Some(rows) = self.next().await? {
            all.extend(rows);
        }
        Ok(all)
    }

    /// Returns the number of matching rows so far. It is the total once the result is complete.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the number of states or index entries that the node has examined so far.
    pub fn examined(&self) -> u64 {
        self.examined
    }

    /// Once the result is complete: the token for the next page, if the limit was reached and
    /// another row matches.
    pub fn next_page(&self) -> Option<&PageToken> {
        self.next_page.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_null_has_no_text() {
        let text = |value: Value| value.to_text();
        assert_eq!(text(Value::Null), None);
        assert_eq!(text(Value::Text(String::new())).as_deref(), Some(""));
        assert_eq!(
            text(Value::BigInt(i64::MAX)).as_deref(),
            Some("9223372036854775807")
        );
        assert_eq!(text(Value::Double(0.1)).as_deref(), Some("0.1"));
        assert_eq!(
            text(Value::Timestamp(-1)).as_deref(),
            Some("1969-12-31T23:59:59.999999Z")
        );
    }

    #[test]
    fn a_page_token_survives_a_round_trip() {
        let token = PageToken(Bytes::from_static(b"\x00\xff\xfe"));
        assert_eq!(token.to_string().parse(), Ok(token));
        assert!("".parse::<PageToken>().is_err());
        assert!("a b".parse::<PageToken>().is_err());
    }
}
