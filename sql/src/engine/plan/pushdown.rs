//! Moves conditions toward the tables, and offers them to the scans.
//!
//! A condition moves below an operator only if that changes no result. A volatile one never moves.
//!
//! There is one exception, as in PostgreSQL: a condition on the keys of groups or partitions moves below
//! them even if it distinguishes equal values, such as 1.0 and 1.00. Where PostgreSQL would not move it, the
//! binder has [fenced](Plan::fenced) the plan.

use super::joins::{add_common_conditions, flatten, join_in_order};
use super::keys::is_partition;
use super::{ColumnId, ColumnSet, Expr, JoinKind, Node, Op, Optimizer, Plan};
use crate::engine::functions::aggregate::Fold;
use crate::engine::types::Value;

/// A condition is not moved if replacing its columns by their definitions would add more operations.
const GROWTH_MAX: usize = 200;

impl Optimizer<'_> {
    /// Returns a plan for those rows of `plan` that satisfy the conditions.
    pub(super) fn push_conditions(&self, mut plan: Plan, mut conditions: Vec<Expr>) -> Plan {
        match &mut plan.node {
            Node::Filter(own) => {
                let own = std::mem::take(own).into_iter().flat_map(Expr::conjuncts);
                return self.push_conditions(plan.into_input(), own.chain(conditions).collect());
            }
            Node::Join {
                kind: JoinKind::Inner,
                ..
            } => return self.push_into_inner_joins(plan, conditions),
            Node::Scan(scan) if self.context.settings.pushdown => {
                conditions.retain(|condition| !scan.push_condition(condition, self.context.zone()));
            }
            Node::Scan(scan) => {
                for condition in &conditions {
                    scan.note_tags(condition);
                }
            }
            Node::GroupJoin {
                aggregates,
                requires_match,
                ..
            } => {
                *requires_match = conditions
                    .iter()
                    .any(|it| self.fails_without_match(it, aggregates));
            }
            _ => {}
        }

        let pushed = take_for_inputs(&mut plan, &mut conditions);
        self.push_into_inputs(&mut plan, pushed);

        // Conditions that cannot fail come first, because they may protect the others.
        conditions.sort_by_key(Expr::may_fail);
        plan.then(Node::Filter(conditions))
    }

    /// Optimizes each input with its list of conditions. The last inputs may have no list.
    fn push_into_inputs(&self, plan: &mut Plan, conditions: Vec<Vec<Expr>>) {
        let mut conditions = conditions.into_iter();
        for input in plan.settled_inputs() {
            let unfiltered = std::mem::replace(input, Plan::unit());
            *input = self.push_conditions(unfiltered, conditions.next().unwrap_or_default());
        }
    }

    /// True if a condition cannot hold for a row whose subquery has aggregated no rows.
    fn fails_without_match(&self, condition: &Expr, aggregates: &[(ColumnId, Expr)]) -> bool {
        let mut condition = condition.clone();
        for (id, call) in aggregates {
            condition.replace_column(*id, &Op::Constant(result_without_rows(call)));
        }
        self.fold(&mut condition);
        condition
            .as_constant()
            .is_some_and(|value| !value.is_true())
    }

    /// Filters the inputs of a tree of inner joins, and then orders them by what is left of each.
    fn push_into_inner_joins(&self, join: Plan, above: Vec<Expr>) -> Plan {
        let mut inputs = Vec::new();
        let mut conditions = Vec::new();
        flatten(join, &mut inputs, &mut conditions);
        conditions.extend(above);
        add_common_conditions(&mut conditions);

        let mut filtered = Vec::new();
        for input in inputs {
            let local = take_within(&mut conditions, &input.outputs());
            filtered.push(self.push_conditions(input, local));
        }
        join_in_order(filtered, conditions)
    }
}

/// Returns the result of an aggregate over no rows.
fn result_without_rows(call: &Expr) -> Value<'static> {
    match &call.op {
        Op::Aggregate(aggregate) if aggregate.fold == Fold::Count => Value::Int(0),
        _ => Value::Null,
    }
}

/// Removes the conditions that can move below an operator, and returns those for each input.
fn take_for_inputs(plan: &mut Plan, conditions: &mut Vec<Expr>) -> Vec<Vec<Expr>> {
    match &mut plan.node {
        Node::Compute(definitions) => vec![take_substituted(conditions, definitions)],
        Node::Aggregate { keys, .. } if !keys.is_empty() => vec![take_on_keys(conditions, keys)],
        Node::Window(_) => vec![take_within(conditions, &shared_partition(plan))],
        Node::Union { columns, sources } => take_for_union(conditions, columns, sources),
        Node::Sort(_)
        | Node::Number(_)
        | Node::Expand { .. }
        | Node::GroupJoin { .. }
        | Node::Lateral { .. } => {
            vec![take_within(conditions, &plan.inputs[0].outputs())]
        }
        Node::Join {
            kind,
            conditions: own,
        } => take_for_outer_join(*kind, &plan.inputs, own, conditions),
        _ => Vec::new(),
    }
}

fn take_on_keys(conditions: &mut Vec<Expr>, keys: &[(ColumnId, Expr)]) -> Vec<Expr> {
    let mut movable = take_within(conditions, &keys.iter().map(|(id, _)| *id).collect());
    let moved = take_substituted(&mut movable, keys);
    conditions.extend(movable);
    moved
}

/// Returns the columns by which this window and all directly below it are partitioned.
fn shared_partition(window: &Plan) -> ColumnSet {
    let mut shared = window.inputs[0].outputs();
    let mut plan = window;
    while let Node::Window(calls) = &plan.node {
        shared.retain(|column| calls.iter().all(|(_, call)| is_partition(call, *column)));
        plan = &plan.inputs[0];
    }
    shared
}

fn take_for_union(
    conditions: &mut Vec<Expr>,
    columns: &[ColumnId],
    sources: &[Vec<ColumnId>],
) -> Vec<Vec<Expr>> {
    let movable = take_within(conditions, &columns.iter().copied().collect());
    let for_input = |source: &Vec<ColumnId>| renamed(movable.clone(), columns, source);
    sources.iter().map(for_input).collect()
}

fn renamed(mut conditions: Vec<Expr>, old: &[ColumnId], new: &[ColumnId]) -> Vec<Expr> {
    for condition in &mut conditions {
        condition.rename(old, new);
    }
    conditions
}

/// A condition above the join may move to a side that is never padded with NULL. One of the join's
/// own may move to a side whose unmatched rows are dropped.
fn take_for_outer_join(
    kind: JoinKind,
    inputs: &[Plan],
    own: &mut Vec<Expr>,
    above: &mut Vec<Expr>,
) -> Vec<Vec<Expr>> {
    *own = own.drain(..).flat_map(Expr::conjuncts).collect();
    add_common_conditions(own);
    let (for_left, for_right) = match kind {
        JoinKind::Left => (above, own),
        JoinKind::Right => (own, above),
        JoinKind::Inner | JoinKind::Full => return Vec::new(),
    };
    vec![
        take_within(for_left, &inputs[0].outputs()),
        take_within(for_right, &inputs[1].outputs()),
    ]
}

/// Removes and returns the conditions that need only these columns.
fn take_within(conditions: &mut Vec<Expr>, columns: &ColumnSet) -> Vec<Expr> {
    let is_movable =
        |condition: &mut Expr| !condition.is_volatile() && condition.columns().is_subset(columns);
    conditions.extract_if(.., is_movable).collect()
}

/// Removes the conditions in which columns can be replaced by their definitions, and returns them so.
fn take_substituted(conditions: &mut Vec<Expr>, definitions: &[(ColumnId, Expr)]) -> Vec<Expr> {
    let is_movable = |condition: &mut Expr| can_substitute(condition, definitions);
    let mut moved: Vec<Expr> = conditions.extract_if(.., is_movable).collect();
    for condition in &mut moved {
        condition.substitute(definitions);
    }
    moved
}

fn can_substitute(condition: &Expr, definitions: &[(ColumnId, Expr)]) -> bool {
    let mut growth = 0;
    for column in condition.walk().filter_map(Expr::as_column) {
        match definitions.iter().find(|(id, _)| *id == column) {
            Some((_, definition)) if definition.is_volatile() => return false,
            Some((_, definition)) => growth += definition.walk().count() - 1,
            None => {}
        }
    }
    growth <= GROWTH_MAX
}
