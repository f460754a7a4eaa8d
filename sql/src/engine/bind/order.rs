//! Keeps the order of a sorted subquery across the joins of a `FROM` clause.
//!
//! SQL does not promise that order, but PostgreSQL's joins often keep it, and statements rely on that.
//! Ours do not. So the rows of the subquery are numbered, and the joined rows are sorted by that number.

use super::Binder;
use crate::engine::plan::{Direction, Expr, Node, Plan};
use crate::engine::types::Type;

/// True if an operator returns the columns of its first input, and keeps the order of those rows.
fn passes_rows_on(node: &Node) -> bool {
    matches!(
        node,
        Node::Filter(_)
            | Node::Compute(_)
            | Node::Expand { .. }
            | Node::GroupJoin { .. }
            | Node::Lateral { .. }
    )
}

impl Binder<'_> {
    /// Sorts the rows of a `FROM` clause like those of the sorted subqueries that it joins, if there are any.
    pub(super) fn keep_subquery_order(&mut self, mut from: Plan) -> Plan {
        if self.is_sorted(&from) {
            return from;
        }
        let keys = self.number_sorted_inputs(&mut from);
        from.then(Node::Sort(keys))
    }

    /// Numbers the rows of each sorted input that no outer join pads. Returns the numbers as sort keys.
    fn number_sorted_inputs(&mut self, plan: &mut Plan) -> Vec<(Expr, Direction)> {
        if self.is_sorted(plan) {
            let (id, number) = self.define("subquery order", Type::Int8);
            *plan = std::mem::replace(plan, Plan::unit()).then(Node::Number(id));
            return vec![(number, Direction::default())];
        }
        let inputs = match plan.node {
            Node::Join { kind, .. } => (0..2).filter(|input| !kind.pads(*input)).collect(),
            _ if passes_rows_on(&plan.node) => vec![0],
            _ => Vec::new(),
        };
        let number = |input: usize| self.number_sorted_inputs(&mut plan.inputs[input]);
        inputs.into_iter().flat_map(number).collect()
    }

    /// True if the rows of a plan have the order of an `ORDER BY`.
    fn is_sorted(&self, plan: &Plan) -> bool {
        match &plan.node {
            Node::Sort(_) => true,
            Node::Stored { step, .. } => self.is_sorted(&self.steps[*step].plan),
            Node::Limit { .. } | Node::Window(_) => self.is_sorted(&plan.inputs[0]),
            Node::Union { sources, .. } => sources.len() == 1 && self.is_sorted(&plan.inputs[0]),
            node => passes_rows_on(node) && self.is_sorted(&plan.inputs[0]),
        }
    }
}
