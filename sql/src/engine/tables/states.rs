//! The table of a projection: its live states by `Projections.Select`, or its past states by
//! `Projections.Query`, which folds the events again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annals_client::scan::{HeldRows, ScanQuery};
use annals_client::select::{self, ColumnType, Condition, Operator, Order, Selecting, StateQuery};
use annals_client::{Kind as ErrorKind, Place};
use futures::{StreamExt, stream};

use super::events::as_json;
use super::predicate::{Predicate, Test};
use super::restart::{KeptSelect, Restart, newer_states_error};
use super::state_reads::StateCopy;
use super::{Definition, Kind, Page, Pages, Pushed, Snapshot, bigint};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::{Comparison, Direction};
use crate::engine::settings::Consistency;
use crate::engine::types::{Type, Value, arrays};

/// How long a statement waits for a projection to reach its position.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The node's limits for one request.
const CONDITIONS_MAX: usize = 64;
const VALUES_MAX: usize = 1000;
const VALUE_BYTES_MAX: usize = 200_000;
const ORDER_MAX: usize = 8;
const SORTED_ROWS_MAX: u64 = 10_000;
/// The largest page that is made from a count.
const COUNTED_ROWS_MAX: usize = 8192;
/// The rows in a page that is made from a copy of the states.
const COPIED_PAGE_ROWS: usize = 1024;

/// The index of the column `partition`. The declared columns follow, then `state` and `as_of`.
const PARTITION: usize = 0;

pub(super) fn definition(table: select::Table) -> Definition {
    let declared = declared_columns(&table.columns);
    let nullable = declared.iter().map(|(name, _)| name.clone()).collect();
    let mut columns = vec![("partition".to_owned(), Type::Text)];
    columns.extend(declared);
    columns.extend([
        ("state".to_owned(), Type::Json),
        ("as_of".to_owned(), Type::Int8),
    ]);
    Definition {
        name: table.name,
        kind: Kind::Projection,
        columns,
        nullable,
        indexes: table
            .indexes
            .into_iter()
            .map(|index| index.columns)
            .collect(),
        comment: "The states of a projection",
    }
}

/// Leaves out columns of a type that only a newer node knows.
fn declared_columns(columns: &[select::Column]) -> Vec<(String, Type)> {
    let convert = |column: &select::Column| {
        let ty = match column.r#type() {
            ColumnType::Text => Type::Text,
            ColumnType::Bigint => Type::Int8,
            ColumnType::Double => Type::Float8,
            ColumnType::Boolean => Type::Bool,
            ColumnType::Timestamptz => Type::Timestamptz,
            ColumnType::Unspecified => return None,
        };
        Some((column.name.clone(), ty))
    };
    columns.iter().filter_map(convert).collect()
}

/// Copies the current states for the rest of a statement. Returns their position, or 0 if they are too large.
pub(crate) async fn copy_states(table: Arc<Definition>, snapshot: &Snapshot) -> Result<u64> {
    let scan = StateScan::new(table, false);
    scan.expect_repeated_reads();
    Ok(scan.copy(snapshot).await?.map_or(0, |copy| copy.as_of))
}

/// For each projection whose current states a statement names, the flag `is_repeated` of its scans.
#[derive(Debug, Default)]
pub(crate) struct StateUses(HashMap<String, Arc<AtomicBool>>);

/// What a node is asked for.
#[derive(Clone, Debug)]
pub(super) struct StateScan {
    table: Arc<Definition>,
    is_past: bool,
    query: StateQuery,
    /// The only partition whose past state is needed.
    partition: Option<String>,
    /// True if the statement may read the current states more than once, with this scan or with others.
    is_repeated: Arc<AtomicBool>,
}

impl StateScan {
    pub(super) fn new(table: Arc<Definition>, is_past: bool) -> Self {
        StateScan {
            table,
            is_past,
            query: StateQuery::default(),
            partition: None,
            is_repeated: Arc::default(),
        }
    }

    pub(super) fn is_current(&self) -> bool {
        !self.is_past
    }

    pub(super) fn expect_repeated_reads(&self) {
        self.is_repeated.store(true, Ordering::Relaxed);
    }

    pub(super) fn register(&mut self, uses: &mut StateUses) {
        if self.is_past {
            return;
        }
        if let Some(shared) = uses.0.get(&self.table.name) {
            self.is_repeated = Arc::clone(shared);
            self.expect_repeated_reads();
        }
        uses.0
            .insert(self.table.name.clone(), Arc::clone(&self.is_repeated));
    }

    fn state_column(&self) -> usize {
        self.table.columns.len() - 2
    }

    pub(super) fn push(&mut self, predicate: &Predicate) -> Pushed {
        predicate.offer(|test| match test {
            Test::In(names)
                if self.is_past && predicate.column == PARTITION && names.len() == 1 =>
            {
                self.partition = Some(names[0].str().to_owned());
                Pushed::Inexact
            }
            _ if self.is_past || predicate.column >= self.state_column() => Pushed::Nothing,
            _ => self
                .push_live(predicate.column, test)
                .unwrap_or(Pushed::Nothing),
        })
    }

    fn push_live(&mut self, column: usize, test: &Test) -> Option<Pushed> {
        let (operator, values) = match test {
            Test::In(values) if values.len() == 1 => (Operator::Equal, values.clone()),
            Test::In(values) => (Operator::In, values.clone()),
            Test::Compare(comparison, value) => (operator(*comparison), vec![value.clone()]),
            Test::Prefix(prefix) => (Operator::Prefix, vec![Value::text(prefix.clone())]),
            Test::Contains(_) => return None,
            Test::IsNull => (Operator::IsNull, Vec::new()),
            Test::IsNotNull => (Operator::IsNotNull, Vec::new()),
        };
        let values: Vec<_> = values.iter().map(to_node).collect::<Option<_>>()?;

        let all_values = self
            .query
            .conditions
            .iter()
            .flat_map(|condition| &condition.values)
            .chain(&values);
        let bytes: usize = all_values
            .clone()
            .map(|value| {
                if let select::Value::Text(text) = value {
                    text.len()
                } else {
                    0
                }
            })
            .sum();
        if self.query.conditions.len() == CONDITIONS_MAX
            || all_values.count() > VALUES_MAX
            || bytes > VALUE_BYTES_MAX
        {
            return None;
        }
        self.query.conditions.push(Condition {
            column: self.table.columns[column].0.clone(),
            operator,
            values,
        });
        Some(Pushed::Exact)
    }

    /// Takes the orders that the node accepts with or without an index.
    pub(super) fn push_order_and_limit(
        &mut self,
        order: &[(usize, Direction)],
        limit: Option<u64>,
    ) -> bool {
        let is_node_order = |(place, (column, direction)): (usize, &(usize, Direction))| {
            let is_repeated = order[..place].iter().any(|(earlier, _)| earlier == column);
            let has_null_greatest =
                *column == PARTITION || direction.nulls_first == direction.descending;
            *column < self.state_column() && has_null_greatest && !is_repeated
        };
        let is_stored_order = matches!(order, [] | [(PARTITION, _)]);
        let is_short =
            limit.is_some_and(|limit| limit <= SORTED_ROWS_MAX) && order.len() <= ORDER_MAX;
        if self.is_past
            || !order.iter().enumerate().all(is_node_order)
            || !(is_stored_order || is_short)
        {
            return false;
        }
        let convert = |(column, direction): &(usize, Direction)| Order {
            column: self.table.columns[*column].0.clone(),
            descending: direction.descending,
        };
        self.query.order = order.iter().map(convert).collect();
        self.query.limit = limit;
        true
    }

    pub(super) async fn read(
        self,
        snapshot: Arc<Snapshot>,
        position: u64,
        indexes: Vec<usize>,
    ) -> Result<Pages> {
        if self.is_past {
            return self.read_past(snapshot, position, indexes).await;
        }
        match self.copy(&snapshot).await? {
            Some(copy) if snapshot.accepts_states(copy.as_of) => Ok(self.read_copy(copy, indexes)),
            Some(copy) => Err(self.end_attempt(&snapshot, copy.as_of, Vec::new())),
            None => self.read_from_node(&snapshot, indexes).await,
        }
    }

    /// Asks for an attempt at the position of newer states. Returns the error that ends this one.
    fn end_attempt(
        &self,
        snapshot: &Snapshot,
        position: u64,
        to_copy: Vec<Arc<Definition>>,
    ) -> Error {
        snapshot.request_restart(Restart { position, to_copy });
        newer_states_error(&format!("projection \"{}\"", self.table.name))
    }

    /// Returns the statement's copy of the states. The first of several reads makes it.
    async fn copy(&self, snapshot: &Snapshot) -> Result<Option<Arc<StateCopy>>> {
        let name = &self.table.name;
        if self.is_repeated.load(Ordering::Relaxed) && !snapshot.states.has_tried_copy(name) {
            let copy = match self.make_copy(snapshot).await {
                // The node limits long selects. The scan's own may be short.
                Err(error) if error.code == code::INSUFFICIENT_RESOURCES => None,
                outcome => outcome?,
            };
            snapshot.states.keep_copy(name, copy);
        }
        Ok(snapshot.states.copy(name))
    }

    /// Returns `None` if the states are too large, or no longer have the columns of the table.
    async fn make_copy(&self, snapshot: &Snapshot) -> Result<Option<StateCopy>> {
        let everything = StateQuery {
            with_state: true,
            ..StateQuery::default()
        };
        let mut selecting = self.select(snapshot, &everything).await?;
        let expected = &self.table.columns[PARTITION + 1..self.state_column()];
        if declared_columns(&selecting.summary().columns) != expected {
            return Ok(None);
        }
        let copy = StateCopy::read(&mut selecting, &snapshot.states.memory).await?;
        if copy.is_some() {
            self.record(snapshot, selecting.summary())?;
        }
        Ok(copy)
    }

    fn read_copy(self, copy: Arc<StateCopy>, indexes: Vec<usize>) -> Pages {
        let found = copy.select(&self.query);
        let pages: Vec<Vec<usize>> = found.chunks(COPIED_PAGE_ROWS).map(Vec::from).collect();
        let convert = move |page: Vec<usize>| {
            let rows: Vec<_> = page.iter().map(|row| copy.rows[*row].clone()).collect();
            self.page(&copy.columns, &rows, &indexes)
        };
        stream::iter(pages).map(convert).boxed()
    }

    /// Notes that the statement uses the rows of a select. Fails if it has used other states before.
    fn record(&self, snapshot: &Snapshot, summary: &select::Summary) -> Result<()> {
        let name = &self.table.name;
        let states = &snapshot.states;
        states.record_build(name, summary.projection_id, summary.generation)?;
        states.record_version(name, summary.as_of, summary.digest)?;
        snapshot.reads.add(HeldRows::states(name, snapshot.latest));
        self.warn(snapshot, summary);
        Ok(())
    }

    async fn read_from_node(mut self, snapshot: &Snapshot, indexes: Vec<usize>) -> Result<Pages> {
        self.request_columns(&indexes);
        let states = &snapshot.states;
        let (summary, pages) = match states.replay_select(&self.table.name, &self.query, &indexes) {
            Some(kept) => kept,
            None => self.clone().open(snapshot, indexes.clone()).await?,
        };
        self.record(snapshot, &summary)?;
        if snapshot.accepts_states(summary.as_of) {
            return Ok(pages);
        }

        // If a select was kept in vain, the next attempt may have other join keys again. A copy serves all keys.
        let name = &self.table.name;
        let as_of = summary.as_of;
        if states.has_kept_select(name) && !states.has_tried_copy(name) {
            return Err(self.end_attempt(snapshot, as_of, vec![Arc::clone(&self.table)]));
        }
        if snapshot.may_restart() {
            let kept = KeptSelect::read(snapshot, self.query.clone(), indexes, (summary, pages));
            states.keep_select(name, kept.await?);
        }
        Err(self.end_attempt(snapshot, as_of, Vec::new()))
    }

    fn request_columns(&mut self, indexes: &[usize]) {
        let declared = indexes
            .iter()
            .filter(|index| (PARTITION + 1..self.state_column()).contains(index));
        self.query.columns = Some(
            declared
                .map(|index| self.table.columns[*index].0.clone())
                .collect(),
        );
        self.query.with_state = indexes.contains(&self.state_column());
        self.query.count_only = indexes.is_empty() && self.query.order.is_empty();
    }

    async fn open(
        self,
        snapshot: &Snapshot,
        indexes: Vec<usize>,
    ) -> Result<(select::Summary, Pages)> {
        let selecting = self.select(snapshot, &self.query).await?;
        let summary = selecting.summary().clone();
        let pages = stream::try_unfold(
            (self, selecting, indexes, 0),
            |(scan, mut selecting, indexes, mut counted)| async move {
                // A count becomes pages without columns.
                let mut rows = Vec::new();
                if !scan.query.count_only || counted == selecting.count() {
                    let Some(next) = selecting.next().await? else {
                        return Ok::<_, Error>(None);
                    };
                    rows = next;
                }
                let mut page = scan.page(&selecting.summary().columns, &rows, &indexes)?;
                if scan.query.count_only {
                    page.0 = COUNTED_ROWS_MAX.min((selecting.count() - counted) as usize);
                    counted += page.0 as u64;
                }
                Ok(Some((page, (scan, selecting, indexes, counted))))
            },
        );
        Ok((summary, pages.boxed()))
    }

    /// Starts the select, once the projection has reached the position that the settings require.
    async fn select(&self, snapshot: &Snapshot, query: &StateQuery) -> Result<Selecting> {
        let name = &self.table.name;
        let settings = &snapshot.context.settings;
        let position = match settings.consistency {
            Consistency::Linearizable => Some(snapshot.position),
            Consistency::Local => settings.min_position,
        };
        let query = StateQuery {
            allow_stalled: settings.min_position.is_none(),
            ..query.clone()
        };
        let Some(position) = position else {
            return Ok(snapshot
                .connection
                .projections()
                .select(name, &query)
                .await?);
        };

        let projections = snapshot.connection.at_least(position).projections();
        let mut selecting = std::pin::pin!(projections.select(name, &query));
        let timeout = match tokio::time::timeout(WAIT_MAX, &mut selecting).await {
            Ok(Err(error)) if error.kind() == ErrorKind::Unavailable => Some(error),
            Ok(outcome) => return Ok(outcome?),
            Err(_) => None,
        };

        // The node may be slow for another reason than the projection.
        let reached = snapshot
            .connection
            .projections()
            .describe(name)
            .await?
            .position;
        if reached < position {
            let message = format!(
                "projection \"{name}\" is at position {reached}, and did not reach position {position} in time"
            );
            return Err(
                Error::new(code::NOT_IN_PREREQUISITE_STATE, message).with_hint(
                    "Try again, or SET annals.consistency = local to read the states as they are.",
                ),
            );
        }
        match timeout {
            Some(error) => Err(error.into()),
            None => Ok(selecting.await?),
        }
    }

    fn warn(&self, snapshot: &Snapshot, summary: &select::Summary) {
        let name = &self.table.name;
        if !summary.running {
            snapshot.warnings.add(format!(
                "projection \"{name}\" is not running; its states are as of position {}",
                summary.as_of
            ));
        }
        if summary.failed_partitions > 0 {
            snapshot.warnings.add(format!(
                "projection \"{name}\" has {} failed partitions, whose states are out of date",
                summary.failed_partitions
            ));
        } else if summary.running && !summary.stalled.is_empty() {
            snapshot.warnings.add(format!(
                "projection \"{name}\" is out of date: {}",
                summary.stalled
            ));
        }
        self.warn_of_missing_events(snapshot, summary.first_missing.unwrap_or(0));
    }

    fn warn_of_missing_events(&self, snapshot: &Snapshot, first_missing: u64) {
        if first_missing > 0 {
            snapshot.warnings.add(format!(
                "the states of projection \"{}\" lack events that were deleted, truncated, rejected or skipped, or have expired; the first is at position {first_missing}",
                self.table.name
            ));
        }
    }

    async fn read_past(
        self,
        snapshot: Arc<Snapshot>,
        position: u64,
        indexes: Vec<usize>,
    ) -> Result<Pages> {
        // Only the node knows which events the script reads.
        for system in [false, true] {
            let all = ScanQuery {
                system,
                ..ScanQuery::default()
            };
            snapshot
                .reads
                .add(HeldRows::events(&all, 0, position, snapshot.latest));
        }
        let projections = snapshot.client().projections();
        let replies = projections.query_columns(
            &self.table.name,
            self.partition.as_deref(),
            Some(Place::Position(position)),
        );
        let replies = replies.await.map_err(past_error)?;
        if replies.has_other_permissions() {
            snapshot.warnings.add(format!(
                "the past states of projection \"{}\" were computed from the events that you may read; its owner may read others",
                self.table.name
            ));
        }
        let pages = stream::try_unfold(
            (self, snapshot, replies, indexes, 0),
            |(scan, snapshot, mut replies, indexes, first_missing)| async move {
                let Some(reply) = replies.next().await.map_err(past_error)? else {
                    return Ok::<_, Error>(None);
                };
                let name = &scan.table.name;
                snapshot
                    .states
                    .record_build(name, reply.projection_id, reply.generation)?;
                if first_missing == 0 {
                    scan.warn_of_missing_events(&snapshot, reply.first_missing);
                }
                for caveat in &reply.caveats {
                    snapshot.warnings.add(format!(
                        "the past states of projection \"{name}\" may differ from those that it had: {caveat}"
                    ));
                }
                let rows = reply.partitions.into_iter().map(|state| select::Row {
                    partition: state.partition,
                    values: state.values.into_iter().map(Into::into).collect(),
                    state: state.state,
                    as_of: reply.as_of,
                });
                let page = scan.page(&reply.columns, &rows.collect::<Vec<_>>(), &indexes)?;
                Ok(Some((
                    page,
                    (scan, snapshot, replies, indexes, reply.first_missing),
                )))
            },
        );
        Ok(pages.boxed())
    }

    /// Converts rows whose values belong to `sent`.
    fn page(
        &self,
        sent: &[select::Column],
        rows: &[select::Row],
        indexes: &[usize],
    ) -> Result<Page> {
        let mut arrays = Vec::new();
        for index in indexes.iter().copied() {
            let (name, ty) = &self.table.columns[index];
            let values: Vec<_> = match index {
                PARTITION => rows
                    .iter()
                    .map(|row| Value::text(row.partition.as_str()))
                    .collect(),
                _ if index == self.state_column() => {
                    rows.iter().map(|row| as_json(&row.state)).collect()
                }
                _ if index > self.state_column() => {
                    rows.iter().map(|row| bigint(row.as_of)).collect()
                }
                _ => {
                    let is_same = |column: &select::Column| {
                        declared_columns(std::slice::from_ref(column)) == [(name.clone(), *ty)]
                    };
                    let place = sent.iter().position(is_same).ok_or_else(|| {
                        let message = format!(
                            "the columns of projection \"{}\" changed during the statement",
                            self.table.name
                        );
                        Error::new(code::SERIALIZATION_FAILURE, message)
                    })?;
                    rows.iter()
                        .map(|row| from_node(&row.values[place]))
                        .collect()
                }
            };
            arrays.push(arrays::build(*ty, &values));
        }
        Ok((rows.len(), arrays))
    }

    pub(super) async fn explain(&self, snapshot: &Snapshot, position: u64) -> Result<Vec<String>> {
        if self.is_past {
            return Ok(vec![
                format!("as of: {position}"),
                "reads: the events of the projection, and folds them again".to_owned(),
            ]);
        }
        let query = StateQuery {
            explain: true,
            ..self.query.clone()
        };
        let selecting = snapshot
            .connection
            .projections()
            .select(&self.table.name, &query)
            .await?;
        let summary = selecting.summary();

        let mut lines = Vec::new();
        if !query.order.is_empty() {
            let keys: Vec<_> = query
                .order
                .iter()
                .map(|key| key.column.clone() + if key.descending { " DESC" } else { "" })
                .collect();
            lines.push(format!(
                "order: {}{}",
                keys.join(", "),
                if summary.sorts {
                    " (sorted by the node)"
                } else {
                    ""
                }
            ));
        }
        lines.extend(query.limit.map(|limit| format!("limit: {limit}")));
        lines.push(match summary.index.as_str() {
            "" => "reads: the states, by partition".to_owned(),
            index => format!("reads: index ({index})"),
        });
        Ok(lines)
    }
}

fn past_error(error: annals_client::Error) -> Error {
    let error = Error::from(error);
    match error.code {
        code::INSUFFICIENT_RESOURCES => error.with_hint(
            "Past states are folded from the events, within the limits of a projection query. A condition partition = '...' may need fewer.",
        ),
        _ => error,
    }
}

fn operator(comparison: Comparison) -> Operator {
    match comparison {
        Comparison::Equal => Operator::Equal,
        Comparison::NotEqual => Operator::NotEqual,
        Comparison::Less => Operator::Less,
        Comparison::LessOrEqual => Operator::LessOrEqual,
        Comparison::Greater => Operator::Greater,
        Comparison::GreaterOrEqual => Operator::GreaterOrEqual,
    }
}

fn to_node(value: &Value<'_>) -> Option<select::Value> {
    Some(match value {
        Value::Text(text) => select::Value::Text(text.to_string()),
        Value::Int(number) => select::Value::BigInt(*number),
        // Adding zero turns -0 into 0.
        Value::Float(number) if number.is_finite() => select::Value::Double(number + 0.0),
        Value::Bool(flag) => select::Value::Boolean(*flag),
        Value::Timestamptz(micros) => select::Value::Timestamp(*micros),
        _ => return None,
    })
}

fn from_node(value: &select::Value) -> Value<'_> {
    match value {
        select::Value::Null => Value::Null,
        select::Value::Text(text) | select::Value::Literal(text) => Value::text(text.as_str()),
        select::Value::BigInt(number) => Value::Int(*number),
        select::Value::Double(number) => Value::Float(*number),
        select::Value::Boolean(flag) => Value::Bool(*flag),
        select::Value::Timestamp(micros) => Value::Timestamptz(*micros),
    }
}
