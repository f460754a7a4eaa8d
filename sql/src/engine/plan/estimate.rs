//! Guesses the sizes of plans, to order joins and to choose the side that is kept in memory.
//!
//! There are no statistics. A guess affects the speed and the memory of a plan, and never its rows.

use super::keys::KeyCondition;
use super::{Expr, Node, Plan};
use crate::engine::tables::Scan;

/// The guess for the rows of a step.
const STORED_ROWS: u64 = 1000;
const ROWS_PER_GROUP: u64 = 30;
const ROWS_PER_CALL: u64 = 4;

impl Plan {
    /// Returns the index of the input that a join reads first, and keeps in memory.
    pub(crate) fn kept_side(&self) -> usize {
        // A subquery that may fail must not start before it is known that some row needs it.
        if self.guards_failing_subquery() {
            return 0;
        }
        let (first, second) = self.sides();
        usize::from(first.guess_rows() > second.guess_rows())
    }

    fn guards_failing_subquery(&self) -> bool {
        let may_fail = |node: &Node| node.expressions().into_iter().any(Expr::may_fail);
        matches!(self.node, Node::GroupJoin { guard: Some(_), .. }) && self.inputs[1].any(&may_fail)
    }

    pub(super) fn guess_rows(&self) -> u64 {
        let input = || self.inputs[0].guess_rows();
        match &self.node {
            Node::Scan(scan) => {
                let by_keys = scan.guess_rows_by_keys().unwrap_or(u64::MAX);
                scan.guess_rows().min(by_keys)
            }
            Node::Values { rows, .. } => rows.len() as u64,
            Node::Stored { .. } => STORED_ROWS,
            Node::Filter(_) => input().div_ceil(2),
            Node::Join { conditions, .. } => self.guess_joined_rows(conditions),
            Node::Aggregate { keys, .. } if keys.is_empty() => 1,
            Node::Aggregate { .. } => input().div_ceil(ROWS_PER_GROUP),
            Node::Expand { .. } => input().saturating_mul(ROWS_PER_CALL),
            Node::Limit { .. } => input().min(self.node.rows_needed().unwrap_or(u64::MAX)),
            Node::Union { .. } | Node::Recursive { .. } => {
                let inputs = self.inputs.iter().map(Plan::guess_rows);
                inputs.fold(0, u64::saturating_add)
            }
            Node::Compute(_)
            | Node::GroupJoin { .. }
            | Node::Lateral { .. }
            | Node::Window(_)
            | Node::Number(_)
            | Node::Sort(_) => input(),
        }
    }

    fn guess_joined_rows(&self, conditions: &[Expr]) -> u64 {
        let (first, second) = self.sides();
        let mut sides = [first, second].map(|side| (side.guess_rows(), side));
        sides.sort_by_key(|(rows, _)| *rows);
        let [(few, _), (many, larger)] = sides;
        if conditions.is_empty() {
            return few.saturating_mul(many);
        }

        // A join on an indexed column finds a known number of rows for each row of the smaller side.
        match larger.rows_per_key(conditions) {
            Some(rows) if self.drops_unmatched(larger) => many.min(few.saturating_mul(rows)),
            _ => many,
        }
    }

    /// Returns the rows for one key of the most selective index that the conditions of a join can use.
    fn rows_per_key(&self, conditions: &[Expr]) -> Option<u64> {
        let scan = self.filtered_scan()?;
        let keys = conditions.iter().flat_map(KeyCondition::readings);
        keys.filter_map(|key| scan.rows_per_key(key.column)).min()
    }

    /// Returns the scan of a plan that only filters one.
    fn filtered_scan(&self) -> Option<&Scan> {
        match &self.node {
            Node::Scan(scan) => Some(scan),
            Node::Filter(_) => self.inputs[0].filtered_scan(),
            _ => None,
        }
    }
}
