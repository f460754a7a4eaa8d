//! The columns by which a node finds rows without reading the others, and how many it finds.
//!
//! There are no statistics, so the numbers are guesses. They affect the speed of a plan, and never
//! its result.

use super::{Kind, Request, Scan};
use crate::engine::plan::{ColumnId, Comparison, Expr, Op};

impl Scan {
    /// Returns the name of one of the scan's columns.
    pub(crate) fn column_name(&self, column: ColumnId) -> Option<&str> {
        let index = self.columns.iter().position(|id| *id == column)?;
        Some(&self.table.columns[index].0)
    }

    /// True if separate requests read the same snapshot, so that the scan may be split by its keys.
    pub(crate) fn reads_events(&self) -> bool {
        matches!(self.table.kind, Kind::Events | Kind::SystemEvents)
    }

    /// True for a scan of events that has replaced a sort, and therefore must not be split.
    pub(crate) fn is_ordered(&self) -> bool {
        matches!(&self.request, Request::Events(scan) if scan.is_ordered())
    }

    /// Guesses the number of rows with one value of a column. Returns `None` if it has no index.
    pub(crate) fn rows_per_key(&self, column: ColumnId) -> Option<u64> {
        let name = self.column_name(column)?;
        if name == self.table.primary_key() {
            return Some(1);
        }
        if self.reads_events() {
            return match name {
                "stream" | "correlation_id" => Some(20),
                "tags" => Some(100),
                "type" | "category" => Some(250_000),
                _ => None,
            };
        }

        // A later column of an index helps if other conditions fix the earlier ones.
        let indexes = self.table.indexes.iter();
        let places = indexes.filter_map(|index| index.iter().position(|known| known == name));
        places
            .min()
            .map(|place| if place == 0 { 1000 } else { 10_000 })
    }

    /// Guesses the number of rows that the conditions on keys leave, if there are any.
    pub(crate) fn guess_rows_by_keys(&self) -> Option<u64> {
        let conditions = self.exact.iter().chain(&self.inexact);
        conditions
            .filter_map(|condition| self.rows_matching(condition))
            .min()
    }

    fn rows_matching(&self, condition: &Expr) -> Option<u64> {
        let keys = match &condition.op {
            Op::In(keys) => keys.len() as u64,
            Op::Compare(Comparison::Equal) | Op::Quantified { .. } => 1,
            _ => return None,
        };
        let column = condition.args.iter().find_map(Expr::as_column)?;
        Some(keys * self.rows_per_key(column)?)
    }
}
