//! The text of `EXPLAIN`: one line for each operator, indented below the one that reads it.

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
            lines.push((depth, self.node(&plan.node), scan_of(plan)));
            pending.extend(plan.inputs.iter().rev().map(|input| (depth + 1, input)));
        }
        lines
    }

    fn node(&self, node: &Node) -> String {
        match node {
            Node::Scan(scan) => format!("Scan {}", scan.table.name),
            Node::Values { rows, .. } => format!("Values: rows={}", rows.len()),
            Node::Stored { step, .. } => format!("Rows of step {}", step + 1),
            Node::Filter(conditions) => format!("Filter: {}", self.list(conditions, " AND ")),
            Node::Compute(columns) => format!("Compute: {}", self.definitions(columns)),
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
            Node::Aggregate { keys, aggregates } => self.aggregation(keys, aggregates),
            Node::Window(columns) => format!("Window: {}", self.definitions(columns)),
            Node::Expand { calls, .. } => format!(
                "Expand: {}",
                self.list(calls.iter().map(|(_, call)| call), ", ")
            ),
            Node::Sort(keys) => format!("Sort: {}", self.order(keys)),
            Node::Number(column) => format!("Number the rows: {}", self.columns[*column].0),
            Node::Limit { offset, count } => self.limit(offset, count),
            Node::Union { sources, .. } if sources.len() == 1 => "WITH query".to_owned(),
            Node::Union { .. } => "Union".to_owned(),
            Node::Recursive { work_table, .. } => {
                format!("Recursive union: step {}", work_table + 1)
            }
        }
    }

    fn definitions(&self, columns: &[(ColumnId, Expr)]) -> String {
        self.list(columns.iter().map(|(_, expr)| expr), ", ")
    }

    fn aggregation(&self, keys: &[(ColumnId, Expr)], aggregates: &[(ColumnId, Expr)]) -> String {
        let calls = self.definitions(aggregates);
        match (keys, aggregates) {
            ([], _) => format!("Aggregate: {calls}"),
            (_, []) => format!("Group by {}", self.definitions(keys)),
            _ => format!("Group by {}: {calls}", self.definitions(keys)),
        }
    }

    fn order(&self, keys: &[(Expr, Direction)]) -> String {
        let texts = keys
            .iter()
            .map(|(key, direction)| self.expr(key) + suffix(*direction));
        Vec::from_iter(texts).join(", ")
    }

    fn limit(&self, offset: &Expr, count: &Expr) -> String {
        if offset.as_constant().is_some_and(Value::is_null) {
            return format!("Limit: {}", self.expr(count));
        }
        format!("Limit: {} after {}", self.expr(count), self.expr(offset))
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
            Op::Constant(value) => self.literal(value, expr.ty),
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
            Op::Aggregate(aggregate) => self.aggregate_call(aggregate.name, &expr.args),
            Op::Window(window) => format!("{}()", window.call.name),
            Op::Correlated(_) => call("subquery"),
            Op::Grouping => call("grouping"),
        }
    }

    /// Shortens a long value, and quotes it unless it is a number.
    fn literal(&self, value: &Value<'_>, ty: Type) -> String {
        let text = excerpt(&value.to_text(self.zone).unwrap_or_default());
        if ty.is_number() {
            text
        } else {
            format!("'{text}'")
        }
    }

    /// The first input of an aggregate is its filter, which is left out if it is constant.
    fn aggregate_call(&self, name: &str, inputs: &[Expr]) -> String {
        let call = format!("{name}({})", self.list(&inputs[1..], ", "));
        match inputs[0].as_constant() {
            Some(_) => call,
            None => format!("{call} FILTER {}", self.expr(&inputs[0])),
        }
    }
}

fn scan_of(plan: &Plan) -> Option<&Scan> {
    match &plan.node {
        Node::Scan(scan) => Some(scan),
        _ => None,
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
