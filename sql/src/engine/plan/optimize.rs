//! Rewrites a plan just before it runs, when parameters and the results of earlier steps are known.
//!
//! It computes constants, [moves conditions](super::pushdown) toward the tables,
//! [orders joins](super::joins), and offers orders and limits to the scans. A plan is optimized only
//! once: a scan that has taken an order or a limit must not be offered another.

use std::sync::Arc;

use super::{ColumnId, Comparison, Direction, Expr, Node, Op, Plan, Row, Step, StepKind};
use crate::engine::functions::{Body, Context};
use crate::engine::types::Value;

/// What is known when a plan is about to run.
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
            release_orders(&mut plan, false);
        }
        plan
    }

    /// Inlines the `WITH` queries that are used once, and computes constants.
    fn resolve(&self, plan: &mut Plan) {
        self.inline_single_use(plan);
        for expr in plan.node.expressions_mut() {
            self.fold(expr);
        }
        for input in &mut plan.inputs {
            self.resolve(input);
        }
    }

    fn inline_single_use(&self, plan: &mut Plan) {
        if let Node::Stored { step, columns } = &plan.node
            && let Some(step) = self.steps.get(*step)
            && step.kind == (StepKind::Table { uses: 1 })
        {
            *plan = step.inlined(columns.clone());
        }
    }

    /// Replaces the parts of an expression that are the same for all rows by their values.
    pub(super) fn fold(&self, expr: &mut Expr) {
        for argument in &mut expr.args {
            self.fold(argument);
        }
        if let Some(known) = self.known_result(expr) {
            *expr = Expr::new(known, Vec::new(), expr.ty);
        } else {
            hash_constant_list(expr);
        }
    }

    fn known_result(&self, expr: &Expr) -> Option<Op> {
        match expr.op {
            Op::Parameter(index) => Some(Op::Constant(self.parameters[index].clone())),
            Op::Step(index) => self.results.get(index)?.clone(),
            _ if is_computable(expr) => self.computed(expr),
            _ => None,
        }
    }

    /// An expression that fails stays as it is: it may be in a branch that is never taken.
    fn computed(&self, expr: &Expr) -> Option<Op> {
        let value = expr.evaluate(&Row::empty(self.context)).ok()?;
        Some(Op::Constant(value.into_owned()))
    }
}

/// True for an operation on constants that always has the same, single result.
fn is_computable(expr: &Expr) -> bool {
    is_pure(&expr.op) && expr.args.iter().all(|it| it.as_constant().is_some())
}

/// True if an operation computes one value from nothing but its arguments.
fn is_pure(op: &Op) -> bool {
    match op {
        Op::Column(_) | Op::Constant(_) | Op::Aggregate(_) | Op::Window(_) => false,
        Op::Call(function) => !function.is_volatile && matches!(function.body, Body::Scalar(_)),
        _ => true,
    }
}

/// Turns `= ANY` and `<> ALL` of a constant array into a lookup in a set.
fn hash_constant_list(expr: &mut Expr) {
    if let Op::Quantified { comparison, is_all } = expr.op
        && let (Comparison::Equal, false) | (Comparison::NotEqual, true) = (comparison, is_all)
        && let Some(Value::Array(elements)) = expr.args[1].as_constant()
    {
        let keys = Arc::new(elements.iter().map(Value::key).collect());
        *expr = Expr::test(Op::In(keys), std::mem::take(&mut expr.args)).negated_if(is_all);
    }
}

/// Keeps expressions from being evaluated, and perhaps failing, for rows that a limit drops.
fn limit_before_computing(plan: &mut Plan) {
    if matches!(plan.node, Node::Limit { .. }) && plan.inputs[0].keeps_row_count() {
        move_below_input(plan);
    }
    for input in plan.settled_inputs() {
        limit_before_computing(input);
    }
}

/// Exchanges an operator with its input, so that it applies to the first input of that.
fn move_below_input(plan: &mut Plan) {
    let node = plan.node.clone();
    plan.remove_operator();
    let input = plan.inputs.remove(0);
    plan.inputs.insert(0, input.then(node));
}

/// Offers each sort and each limit to the scan below it, and removes the sorts that a scan takes.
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
    for input in plan.settled_inputs() {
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
                key.rename(columns, &sources[0]);
            }
            offer(&mut plan.inputs[0], keys, limit)
        }
        _ => false,
    }
}

/// Tells the scans whose rows are only aggregated that their order does not matter.
fn release_orders(plan: &mut Plan, is_unobserved: bool) {
    let is_unobserved = match &mut plan.node {
        Node::Scan(scan) if is_unobserved => return scan.allow_any_order(),
        Node::Aggregate { keys, aggregates } => ignores_order(keys, aggregates),
        Node::Filter(_)
        | Node::Compute(_)
        | Node::Expand { .. }
        | Node::Join { .. }
        | Node::Union { .. } => is_unobserved,
        _ => false,
    };
    for input in plan.settled_inputs() {
        release_orders(input, is_unobserved);
    }
}

/// True if an aggregation has the same result for any order of its rows.
fn ignores_order(keys: &[(ColumnId, Expr)], aggregates: &[(ColumnId, Expr)]) -> bool {
    // A group shows the first of equal keys such as 1.0 and 1.00.
    let has_plain_keys = keys.iter().all(|(_, key)| !key.ty.needs_key());
    has_plain_keys && !aggregates.iter().any(|(_, call)| call.observes_order())
}

/// Returns the value of a constant `LIMIT` or `OFFSET`, unless it is NULL or negative.
fn row_count(expr: &Expr) -> Option<u64> {
    match expr.as_constant()? {
        Value::Int(number) => u64::try_from(*number).ok(),
        _ => None,
    }
}

impl Node {
    /// Returns the number of input rows that a valid, constant limit needs.
    pub(crate) fn rows_needed(&self) -> Option<u64> {
        let Node::Limit { offset, count } = self else {
            return None;
        };
        if offset.as_constant()?.is_null() {
            return row_count(count);
        }
        row_count(count)?.checked_add(row_count(offset)?)
    }
}
