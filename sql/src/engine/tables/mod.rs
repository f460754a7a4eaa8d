//! The tables, and what their scans ask a node to do.
//!
//! A scan reports a condition as *exact* only if the node evaluates all of it. Otherwise the plan
//! keeps the condition, and the scan gets no limit. It declares only orders that the node guarantees.

mod events;
mod held;
mod keys;
mod predicate;
mod ranges;
mod restart;
mod snapshot;
mod state_reads;
mod states;
mod streams;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::ArrayRef;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use self::events::EventScan;
pub(crate) use self::held::{ErasureWatch, Reads};
use self::predicate::Predicate;
pub(crate) use self::restart::{NewerStates, Restart, newer_states_error};
pub(crate) use self::snapshot::{
    Connections, Snapshot, Warnings, fetch_projections, fix_position, with_consistency,
};
pub(crate) use self::state_reads::{StateReads, StateVersions};
use self::states::StateScan;
pub(crate) use self::states::{StateUses, copy_states};
use self::streams::StreamScan;
use super::Settings;
use super::catalog::Class;
use super::error::{Error, Result};
use super::functions::Context;
use super::plan::{ColumnId, Direction, Expr, Row};
use super::settings::{end_of_microsecond, invalid_point_in_time, parse_point_in_time};
use super::types::{Type, Value, Zone};

/// Some rows of a table: their number, and an array for each requested column.
pub(crate) type Page = (usize, Vec<ArrayRef>);
pub(crate) type Pages = BoxStream<'static, Result<Page>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Events,
    SystemEvents,
    Streams,
    Projection,
    /// A table of the catalog, with its OID.
    Catalog(i64),
}

/// The name and the columns of a table.
#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) name: String,
    kind: Kind,
    pub(crate) columns: Vec<(String, Type)>,
    /// The names of the columns that may be NULL.
    pub(crate) nullable: Vec<String>,
    pub(crate) indexes: Vec<Vec<String>>,
    pub(crate) comment: &'static str,
}

impl Definition {
    pub(crate) const BUILTIN: [&str; 3] = ["events", "streams", "system_events"];

    pub(crate) fn builtin(name: &str) -> Option<Arc<Definition>> {
        let definition = match name {
            "events" => events::definition(name, Kind::Events),
            "system_events" => events::definition(name, Kind::SystemEvents),
            "streams" => streams::definition(),
            _ => return None,
        };
        Some(Arc::new(definition))
    }

    /// Returns the definition of one of the catalog's own tables.
    pub(crate) fn of_catalog(class: &Class) -> Arc<Definition> {
        Arc::new(Definition {
            name: class.name.clone(),
            kind: Kind::Catalog(class.oid),
            columns: class.columns.clone(),
            nullable: Vec::new(),
            indexes: Vec::new(),
            comment: "",
        })
    }

    /// True if the table is read without a node or a position.
    pub(crate) fn is_of_catalog(&self) -> bool {
        matches!(self.kind, Kind::Catalog(_))
    }

    /// Returns the column that identifies a row.
    pub(crate) fn primary_key(&self) -> &str {
        &self.columns[0].0
    }
}

/// How much of a condition a node evaluates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pushed {
    Nothing,
    /// The node may return rows that do not satisfy it.
    Inexact,
    Exact,
}

#[derive(Clone, Debug)]
enum Request {
    Events(EventScan),
    States(StateScan),
    Streams(StreamScan),
    /// All rows of the catalog's table with this OID.
    Catalog(i64),
}

/// One use of a table.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    pub(crate) table: Arc<Definition>,
    /// The column for each of the table's.
    pub(crate) columns: Vec<ColumnId>,
    pub(crate) as_of: Option<Expr>,
    request: Request,
    /// The conditions that the node evaluates completely, and those that only narrow its search.
    pub(crate) exact: Vec<Expr>,
    pub(crate) inexact: Vec<Expr>,
    /// The number of rows that the node has returned.
    received: Arc<AtomicU64>,
}

impl Scan {
    pub(crate) fn new(
        table: Arc<Definition>,
        columns: Vec<ColumnId>,
        as_of: Option<Expr>,
        settings: &Settings,
    ) -> Result<Scan> {
        let is_past = as_of.is_some() || settings.as_of.is_some();
        let request = match table.kind {
            Kind::Events => Request::Events(EventScan::new(false)),
            Kind::SystemEvents => Request::Events(EventScan::new(true)),
            Kind::Projection => Request::States(StateScan::new(Arc::clone(&table), is_past)),
            Kind::Streams if is_past => {
                return Err(
                    Error::unsupported("reading the table streams as of a point in time")
                        .with_hint("Group the table events by stream, or RESET annals.as_of."),
                );
            }
            Kind::Streams => Request::Streams(StreamScan::default()),
            Kind::Catalog(_) if as_of.is_some() => {
                return Err(Error::unsupported("AS OF on a table of the catalog"));
            }
            Kind::Catalog(oid) => Request::Catalog(oid),
        };
        Ok(Scan {
            table,
            columns,
            as_of,
            request,
            exact: Vec::new(),
            inexact: Vec::new(),
            received: Arc::default(),
        })
    }

    /// Announces that [`Scan::read`] may be called more than once. Otherwise a second read of a projection's
    /// current states fails if they have changed.
    pub(crate) fn expect_repeated_reads(&self) {
        if let Request::States(scan) = &self.request {
            scan.expect_repeated_reads();
        }
    }

    /// Lets all scans of a projection's current states know that the statement has others.
    pub(crate) fn register(&mut self, uses: &mut StateUses) {
        if let Request::States(scan) = &mut self.request {
            scan.register(uses);
        }
    }

    /// Offers a condition. Returns true if every row of the scan now satisfies it.
    pub(crate) fn push_condition(&mut self, condition: &Expr, zone: Zone) -> bool {
        let is_exact = self.push_predicate(condition, zone);
        if !is_exact {
            self.note_tags(condition);
        }
        is_exact
    }

    /// Makes the scan warn of unreadable events with the tags in a condition that the node does not get.
    pub(crate) fn note_tags(&mut self, condition: &Expr) {
        if let Request::Events(scan) = &mut self.request {
            scan.note_tags(condition, &self.columns);
        }
    }

    /// Returns the column with the tags, if this is a scan of events.
    pub(crate) fn tags_column(&self) -> Option<ColumnId> {
        let mut columns = self.columns.iter().copied();
        columns.find(|id| self.reads_events() && self.column_name(*id) == Some("tags"))
    }

    /// True if an operation has only the scan's tags and constants as operands, and the scan warns of the
    /// unreadable events with those.
    pub(crate) fn checks_tags(&self, operation: &Expr) -> bool {
        let Request::Events(scan) = &self.request else {
            return false;
        };
        let tags = self.tags_column();
        let (columns, others): (Vec<_>, Vec<_>) =
            operation.args.iter().partition(|it| it.as_column() == tags);
        let is_checked = |other: &Expr| other.as_constant().is_some_and(|it| scan.checks_tags(it));
        columns.len() == 1 && others.into_iter().all(is_checked)
    }

    fn push_predicate(&mut self, condition: &Expr, zone: Zone) -> bool {
        let Some(predicate) = Predicate::recognize(condition, &self.columns, zone) else {
            return false;
        };
        let pushed = match &mut self.request {
            Request::Events(scan) => scan.push(&predicate),
            Request::States(scan) => scan.push(&predicate),
            Request::Streams(scan) => scan.push(&predicate),
            Request::Catalog(_) => Pushed::Nothing,
        };
        let is_exact = pushed == Pushed::Exact && predicate.is_equivalent;
        if is_exact {
            self.exact.push(condition.clone());
        } else if pushed != Pushed::Nothing {
            self.inexact.push(condition.clone());
        }
        is_exact
    }

    /// Offers an order, which may be empty, and a limit that applies to that order. Returns true if
    /// the rows now have the order.
    pub(crate) fn push_order_and_limit(
        &mut self,
        keys: &[(Expr, Direction)],
        limit: Option<u64>,
    ) -> bool {
        let index_of = |key: &Expr| {
            self.columns
                .iter()
                .position(|id| key.as_column() == Some(*id))
        };
        let order: Option<Vec<_>> = keys
            .iter()
            .map(|(key, direction)| Some((index_of(key)?, *direction)))
            .collect();
        match (&mut self.request, order) {
            (Request::Events(scan), Some(order)) => scan.push_order_and_limit(&order, limit),
            (Request::States(scan), Some(order)) => scan.push_order_and_limit(&order, limit),
            _ => false,
        }
    }

    /// Announces that all rows are read, and that their order does not matter.
    pub(crate) fn allow_any_order(&mut self) {
        if let Request::Events(scan) = &mut self.request {
            scan.allows_any_order = true;
        }
    }

    /// Guesses the number of rows, to choose the side of a join that is kept in memory.
    pub(crate) fn guess_rows(&self) -> u64 {
        let all = match self.request {
            Request::Events(_) => 1_000_000,
            Request::Catalog(_) => 1000,
            _ => 50_000,
        };
        all >> (2 * self.exact.len()).min(16)
    }

    pub(crate) fn reads_current_states(&self) -> bool {
        matches!(&self.request, Request::States(scan) if scan.is_current())
    }

    pub(crate) fn reset_received(&self) {
        self.received.store(0, Ordering::Relaxed);
    }

    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Returns the columns with these indexes. It calls the node when the first page is needed.
    pub(crate) fn read(&self, snapshot: Arc<Snapshot>, indexes: Vec<usize>) -> Pages {
        let scan = self.clone();
        let opened = stream::once(async move {
            let position = scan.position(&snapshot).await?;
            match scan.request {
                Request::Events(request) => request.read(&snapshot, position, indexes).await,
                Request::States(request) => request.read(snapshot, position, indexes).await,
                Request::Streams(request) => Ok(request.read(&snapshot, indexes)),
                Request::Catalog(oid) => Ok(read_catalog(&snapshot.context, oid, &indexes)),
            }
        });
        let received = Arc::clone(&self.received);
        let count = move |(rows, _): &Page| _ = received.fetch_add(*rows as u64, Ordering::Relaxed);
        opened.try_flatten().inspect_ok(count).boxed()
    }

    /// Asks the node how it would find the rows.
    pub(crate) async fn explain(&self, snapshot: &Snapshot) -> Result<Vec<String>> {
        let position = self.position(snapshot).await?;
        match &self.request {
            Request::Events(request) => request.explain(snapshot, position).await,
            Request::States(request) => request.explain(snapshot, position).await,
            Request::Streams(request) => Ok(vec![request.describe().to_owned()]),
            Request::Catalog(_) => Ok(vec!["reads: the catalog".to_owned()]),
        }
    }

    /// Returns the position as of which the table is read.
    async fn position(&self, snapshot: &Snapshot) -> Result<u64> {
        let Some(as_of) = &self.as_of else {
            return Ok(snapshot.position);
        };
        let point = match as_of.evaluate(&Row::empty(&snapshot.context))? {
            Value::Timestamptz(micros) => end_of_microsecond(micros),
            Value::Null => return Err(invalid_point_in_time("NULL")),
            // In SQL a date is the start of its day in the session's zone, unlike the same day as a string.
            date @ Value::Date(_) => {
                return Err(invalid_point_in_time(
                    &date.to_text(snapshot.context.zone())?,
                ));
            }
            other => parse_point_in_time(&other.to_text(snapshot.context.zone())?)?,
        };
        snapshot.resolve(point).await
    }
}

fn read_catalog(context: &Context, oid: i64, indexes: &[usize]) -> Pages {
    let page = context.session().map(|session| {
        let (rows, columns) = context.catalog.contents(oid, session);
        let requested = indexes.iter().map(|index| Arc::clone(&columns[*index]));
        (rows, requested.collect())
    });
    stream::iter([page]).boxed()
}

/// Converts a position, a revision or a count. The log cannot reach 2^63.
fn bigint(number: u64) -> Value<'static> {
    Value::Int(number.try_into().unwrap_or(i64::MAX))
}

/// Converts the 100 ns ticks of the log.
fn timestamp(ticks: u64) -> Value<'static> {
    Value::Timestamptz((ticks / 10) as i64)
}

fn owned_columns(columns: &[(&str, Type)]) -> Vec<(String, Type)> {
    columns
        .iter()
        .map(|(name, ty)| ((*name).to_owned(), *ty))
        .collect()
}

#[cfg(test)]
mod tests;
