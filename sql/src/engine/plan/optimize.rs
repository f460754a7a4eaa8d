//! Rewrites a plan just before it runs, when parameters and the results of earlier steps are known.
//!
//! It computes constants, moves conditions toward the tables, and offers conditions, orders and
//! limits to the scans. Joins stay in the order in which they are written.

use std::sync::Arc;

use super::{
    ColumnId, ColumnSet, Comparison, Direction, Expr, JoinKind, Node, Op, Plan, Row, Step, StepKind,
};
use crate::engine::functions::{Body, Context};
use crate::engine::types::Value;

/// A condition is not moved if replacing its columns by their definitions would add more operations.
const GROWTH_MAX: usize = 200;

pub(crate) struct Optimizer<'a> {
    pub(crate) context: &'a Context,
    pub(crate) parameters: &'a [Value<'static>],
    pub(crate) steps: &'a [Step],
    /// The constant or the failure that replaces each step that has run for a value.
    pub(crate) results: &'a [Option<Op>],
}

impl<'a> Optimizer<'a> {
    /// Returns an optimizer for a part of a plan whose parameters and steps are already replaced.
    pub(crate) fn for_resolved(context: &'a Context) -> Self {
        Optimizer {
            context,
            parameters: &[],
            steps: &[],
            results: &[],
        }
    }

    pub(crate) fn optimize(&self, mut plan: Plan) -> Plan {
        self.resolve(&mut plan);
        let mut plan = self.push_conditions(plan, Vec::new());
        limit_before_computing(&mut plan);
        if self.context.settings.pushdown {
            push_orders_and_limits(&mut plan);
        }
        plan
    }

    /// Inlines the `WITH` queries that are used once, and computes constants.
    fn resolve(&self, plan: &mut Plan) {
        if let Node::Stored { step, columns } = &plan.node
            && let Some(step) = self.steps.get(*step)
            && step.kind == (StepKind::Table { uses: 1 })
        {
            *plan = step.inlined(columns.clone());
        }
        for expr in plan.node.expressions_mut() {
            self.fold(expr);
        }
        for input in &mut plan.inputs {
            self.resolve(input);
        }
    }

    fn fold(&self, expr: &mut Expr) {
        for argument in &mut expr.args {
            self.fold(argument);
        }
        let value = match &expr.op {
            Op::Parameter(index) => Some(self.parameters[*index].clone()),
            Op::Step(index) => {
                if let Some(Some(result)) = self.results.get(*index) {
                    expr.op = result.clone();
                }
                return;
            }
            Op::Column(_) | Op::Constant(_) | Op::Aggregate(_) | Op::Window(_) => None,
            Op::Call(function)
                if function.is_volatile || !matches!(function.body, Body::Scalar(_)) =>
            {
                None
            }
            // An expression that fails stays as it is: it may be in a branch that is never taken.
            _ if expr
                .args
                .iter()
                .all(|argument| argument.as_constant().is_some()) =>
            {
                expr.evaluate(&Row::empty(self.context))
                    .ok()
                    .map(Value::into_owned)
            }
            _ => None,
        };
        if let Some(value) = value {
            *expr = Expr::constant(value, expr.ty);
        } else if let Op::Quantified { comparison, is_all } = expr.op
            && let (Comparison::Equal, false) | (Comparison::NotEqual, true) = (comparison, is_all)
            && let Some(Value::Array(elements)) = expr.args[1].as_constant()
        {
            let keys = Arc::new(elements.iter().map(Value::key).collect());
            *expr = Expr::test(Op::In(keys), std::mem::take(&mut expr.args)).negated_if(is_all);
        }
    }

    /// Returns a plan for those rows of `plan` that satisfy the conditions.
    fn push_conditions(&self, mut plan: Plan, mut conditions: Vec<Expr>) -> Plan {
        let mut pushed = vec![Vec::new(); plan.inputs.len()];
        match &mut plan.node {
            Node::Filter(own) => {
                let own = std::mem::take(own).into_iter().flat_map(Expr::conjuncts);
                return self.push_conditions(plan.into_input(), own.chain(conditions).collect());
            }
            Node::Scan(scan) if self.context.settings.pushdown => {
                conditions.retain(|condition| !scan.push_condition(condition, self.context.zone()));
            }
            Node::Compute(definitions) => {
                pushed[0] = take_substituted(&mut conditions, definitions)
            }
            Node::Aggregate { keys, .. } if !keys.is_empty() => {
                // A condition could distinguish 1.0 from 1.00, which are in one group.
                let plain_keys = keys.iter().filter(|(_, key)| !key.ty.needs_key());
                let mut movable =
                    take_within(&mut conditions, &plain_keys.map(|(id, _)| *id).collect());
                pushed[0] = take_substituted(&mut movable, keys);
                conditions.extend(movable);
            }
            Node::Union { columns, sources } => {
                let movable = take_within(&mut conditions, &columns.iter().copied().collect());
                for (source, pushed) in sources.iter().zip(&mut pushed) {
                    pushed.extend(
                        movable
                            .iter()
                            .map(|condition| rename(condition.clone(), columns, source)),
                    );
                }
            }
            Node::Lateral { .. } => {
                let outer = plan.inputs.remove(0);
                let movable = take_within(&mut conditions, &outer.outputs());
                plan.inputs.insert(0, self.push_conditions(outer, movable));
                return filtered(plan, conditions);
            }
            Node::Sort(_) | Node::Expand { .. } | Node::GroupJoin { .. } => {
                pushed[0] = take_within(&mut conditions, &plan.inputs[0].outputs());
            }
            Node::Join {
                kind,
                conditions: own,
            } => {
                *own = std::mem::take(own)
                    .into_iter()
                    .flat_map(Expr::conjuncts)
                    .collect();
                if *kind == JoinKind::Inner {
                    own.append(&mut conditions);
                }
                // A condition after the join may move to a side that is never padded with NULL. A
                // condition of the join may move to a side whose unmatched rows are dropped.
                for (side, input) in plan.inputs.iter().enumerate() {
                    let movable = match (*kind, side) {
                        (JoinKind::Full, _) => continue,
                        (JoinKind::Left, 0) | (JoinKind::Right, 1) => &mut conditions,
                        _ => &mut *own,
                    };
                    pushed[side] = take_within(movable, &input.outputs());
                }
            }
            _ => {}
        }

        let inputs = std::mem::take(&mut plan.inputs).into_iter().zip(pushed);
        plan.inputs = inputs
            .map(|(input, pushed)| self.push_conditions(input, pushed))
            .collect();
        filtered(plan, conditions)
    }
}

fn filtered(plan: Plan, mut conditions: Vec<Expr>) -> Plan {
    // Conditions that cannot fail come first, because they may protect the others.
    conditions.sort_by_key(|condition| condition.walk().any(may_fail));
    plan.then(Node::Filter(conditions))
}

/// Returns the inputs that are optimized now. The second one of a lateral join is optimized later.
fn settled_inputs(plan: &mut Plan) -> &mut [Plan] {
    match plan.node {
        Node::Lateral { .. } => &mut plan.inputs[..1],
        _ => &mut plan.inputs,
    }
}

fn may_fail(expr: &Expr) -> bool {
    match expr.op {
        Op::Call(function) => !matches!(function.name, "~~" | "~~*" | "!~~" | "!~~*"),
        Op::Cast(_) | Op::Fail(_) => true,
        _ => false,
    }
}

/// Removes and returns the conditions that need only these columns.
fn take_within(conditions: &mut Vec<Expr>, columns: &ColumnSet) -> Vec<Expr> {
    conditions
        .extract_if(.., |condition| {
            !condition.is_volatile() && condition.columns().is_subset(columns)
        })
        .collect()
}

/// Removes the conditions in which columns can be replaced by their definitions, and returns them so.
fn take_substituted(conditions: &mut Vec<Expr>, definitions: &[(ColumnId, Expr)]) -> Vec<Expr> {
    let is_movable = |condition: &mut Expr| {
        let used = condition.walk().filter_map(|expr| {
            definitions
                .iter()
                .find(|(id, _)| expr.as_column() == Some(*id))
        });
        let used: Vec<&Expr> = used.map(|(_, definition)| definition).collect();
        let growth: usize = used
            .iter()
            .map(|definition| definition.walk().count() - 1)
            .sum();
        growth <= GROWTH_MAX && !used.iter().any(|definition| definition.is_volatile())
    };
    let mut moved: Vec<Expr> = conditions.extract_if(.., is_movable).collect();
    for condition in &mut moved {
        condition.substitute(definitions);
    }
    moved
}

fn rename(mut expr: Expr, old: &[ColumnId], new: &[ColumnId]) -> Expr {
    if let Some(place) = old.iter().position(|id| expr.as_column() == Some(*id)) {
        expr.op = Op::Column(new[place]);
    }
    expr.args = expr
        .args
        .into_iter()
        .map(|argument| rename(argument, old, new))
        .collect();
    expr
}

/// Keeps expressions from being evaluated, and perhaps failing, for rows that a limit drops.
fn limit_before_computing(plan: &mut Plan) {
    if matches!(plan.node, Node::Limit { .. }) && plan.inputs[0].keeps_row_count() {
        let limit = plan.node.clone();
        plan.remove_operator();
        let input = plan.inputs.remove(0);
        plan.inputs.insert(0, input.then(limit));
    }
    for input in settled_inputs(plan) {
        limit_before_computing(input);
    }
}

fn push_orders_and_limits(plan: &mut Plan) {
    let limit = plan.node.rows_needed();
    let target = if limit.is_some() {
        &mut plan.inputs[0]
    } else {
        &mut *plan
    };
    if let Node::Sort(keys) = &target.node {
        let keys = keys.clone();
        if offer(&mut target.inputs[0], keys, limit) {
            *target = target.inputs.remove(0);
        }
    } else if limit.is_some() {
        offer(target, Vec::new(), limit);
    }
    for input in settled_inputs(plan) {
        push_orders_and_limits(input);
    }
}

/// Offers an order and a limit to the scan below. Returns true if the plan now has that order.
fn offer(plan: &mut Plan, mut keys: Vec<(Expr, Direction)>, limit: Option<u64>) -> bool {
    match &mut plan.node {
        Node::Scan(scan) => scan.push_order_and_limit(&keys, limit),
        Node::Compute(_) => offer(&mut plan.inputs[0], keys, limit),
        // The scan cannot know how many of its rows pass the filter.
        Node::Filter(_) => offer(&mut plan.inputs[0], keys, None),
        Node::Union { columns, sources } if sources.len() == 1 => {
            for (key, _) in &mut keys {
                *key = rename(key.clone(), columns, &sources[0]);
            }
            offer(&mut plan.inputs[0], keys, limit)
        }
        _ => false,
    }
}

impl Node {
    /// Returns the number of input rows that a valid, constant limit needs.
    pub(crate) fn rows_needed(&self) -> Option<u64> {
        let Node::Limit { offset, count } = self else {
            return None;
        };
        let number = |expr: &Expr| match expr.as_constant()? {
            Value::Int(number) => u64::try_from(*number).ok(),
            _ => None,
        };
        let offset = if offset.as_constant()?.is_null() {
            0
        } else {
            number(offset)?
        };
        number(count)?.checked_add(offset)
    }
}
