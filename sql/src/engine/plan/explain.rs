//! The text of `EXPLAIN`: one line for each operator, indented below the one that reads it.

use std::fmt::Write as _;

use super::{ColumnId, Direction, Expr, Node, Op, Plan};
use crate::engine::error::excerpt;
use crate::engine::tables::Scan;
use crate::engine::types::{Type, Value, Zone};

pub(crate) struct Explainer<'a> {
    pub(crate) columns: &'a [(String, Type)],
    pub(crate) zone: Zone,
}

impl Explainer<'_> {
    /// Returns a line for each operator, with its depth and, for a scan, the scan.
    pub(crate) fn lines<'p>(&self, plan: &'p Plan) -> Vec<(usize, String, Option<&'p Scan>)> {
        let mut lines = Vec::new();
        let mut pending = vec![(0, plan)];
        while let Some((depth, plan)) = pending.pop() {
            let scan = if let Node::Scan(scan) = &plan.node {
                Some(&**scan)
            } else {
                None
            };
            lines.push((depth, self.node(&plan.node), scan));
            pending.extend(plan.inputs.iter().rev().map(|input| (depth + 1, input)));
        }
        lines
    }

    fn node(&self, node: &Node) -> String {
        let definitions =
            |columns: &[(ColumnId, Expr)]| self.list(columns.iter().map(|(_, expr)| expr), ", ");
        match node {
            Node::Scan(scan) => format!("Scan {}", scan.table.name),
            Node::Values { rows, .. } => format!("Values: rows={}", rows.len()),
            Node::Stored { step, .. } => format!("Rows of step {}", step + 1),
            Node::Filter(conditions) => format!("Filter: {}", self.list(conditions, " AND ")),
            Node::Compute(columns) => format!("Compute: {}", definitions(columns)),
            Node::Join { conditions, .. } if conditions.is_empty() => {
                "Join of all pairs".to_owned()
            }
            Node::Join { kind, conditions } => {
                format!("{kind:?} join: {}", self.list(conditions, " AND "))
            }
            Node::Lateral { keeps_empty: true } => "Left join, once for each row".to_owned(),
            Node::Lateral { keeps_empty: false } => "Inner join, once for each row".to_owned(),
            Node::GroupJoin { conditions, .. } => {
                format!("Correlated subquery: {}", self.list(conditions, " AND "))
            }
            Node::Aggregate { keys, aggregates } if keys.is_empty() => {
                format!("Aggregate: {}", definitions(aggregates))
            }
            Node::Aggregate { keys, aggregates } if aggregates.is_empty() => {
                format!("Group by {}", definitions(keys))
            }
            Node::Aggregate { keys, aggregates } => format!(
                "Group by {}: {}",
                definitions(keys),
                definitions(aggregates)
            ),
            Node::Window(columns) => format!("Window: {}", definitions(columns)),
            Node::Expand { calls, .. } => format!(
                "Expand: {}",
                self.list(calls.iter().map(|(_, call)| call), ", ")
            ),
            Node::Sort(keys) => {
                let keys: Vec<_> = keys
                    .iter()
                    .map(|(key, direction)| self.expr(key) + suffix(*direction))
                    .collect();
                format!("Sort: {}", keys.join(", "))
            }
            Node::Number(column) => format!("Number the rows: {}", self.columns[*column].0),
            Node::Limit { offset, count } if offset.as_constant().is_some_and(Value::is_null) => {
                format!("Limit: {}", self.expr(count))
            }
            Node::Limit { offset, count } => {
                format!("Limit: {} after {}", self.expr(count), self.expr(offset))
            }
            Node::Union { sources, .. } if sources.len() == 1 => "WITH query".to_owned(),
            Node::Union { .. } => "Union".to_owned(),
            Node::Recursive { work_table, .. } => {
                format!("Recursive union: step {}", work_table + 1)
            }
        }
    }

    pub(crate) fn list<'e>(
        &self,
        exprs: impl IntoIterator<Item = &'e Expr>,
        separator: &str,
    ) -> String {
        let texts: Vec<_> = exprs.into_iter().map(|expr| self.expr(expr)).collect();
        texts.join(separator)
    }

    fn expr(&self, expr: &Expr) -> String {
        let argument = |index: usize| self.expr(&expr.args[index]);
        let call = |name: &str| format!("{name}({})", self.list(&expr.args, ", "));
        let infix = |symbol: &str| format!("({})", self.list(&expr.args, &format!(" {symbol} ")));
        match &expr.op {
            Op::Column(id) => self.columns[*id].0.clone(),
            Op::Constant(Value::Null) => "NULL".to_owned(),
            Op::Constant(Value::Bool(flag)) => flag.to_string(),
            Op::Constant(value) => {
                let text = excerpt(&value.to_text(self.zone).unwrap_or_default());
                if expr.ty.is_number() {
                    text
                } else {
                    format!("'{text}'")
                }
            }
            Op::Parameter(index) => format!("${}", index + 1),
            Op::Step(index) => format!("step {}", index + 1),
            Op::Fail(error) => format!("error {}", error.code),
            Op::Call(function) if function.is_operator() && expr.args.len() == 2 => {
                infix(function.name)
            }
            Op::Call(function) => call(function.name),
            Op::Cast(_) => format!("{}::{}", argument(0), expr.ty),
            Op::Compare(comparison) => infix(comparison.symbol()),
            Op::Quantified { comparison, is_all } => infix(&format!(
                "{} {}",
                comparison.symbol(),
                if *is_all { "ALL" } else { "ANY" }
            )),
            Op::In(_) => infix("= ANY"),
            Op::IsDistinct => infix("IS DISTINCT FROM"),
            Op::IsNull => format!("({} IS NULL)", argument(0)),
            Op::Not => format!("NOT {}", argument(0)),
            Op::And => infix("AND"),
            Op::Or => infix("OR"),
            Op::Case => call("case"),
            Op::Coalesce => call("coalesce"),
            Op::Extreme(wanted) => call(if wanted.is_gt() { "greatest" } else { "least" }),
            Op::Array => call("array"),
            Op::Subscript => format!("{}[{}]", argument(0), argument(1)),
            Op::Slice => format!("{}[{}:{}]", argument(0), argument(1), argument(2)),
            Op::Key => argument(0),
            Op::Aggregate(aggregate) => {
                let mut text = format!("{}({})", aggregate.name, self.list(&expr.args[1..], ", "));
                if expr.args[0].as_constant().is_none() {
                    let _ = write!(text, " FILTER {}", argument(0));
                }
                text
            }
            Op::Window(window) => format!("{}()", window.call.name),
            Op::Correlated(_) => call("subquery"),
            Op::Grouping => call("grouping"),
        }
    }
}

fn suffix(direction: Direction) -> &'static str {
    match (direction.descending, direction.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}
