//! Moves correlated subqueries out of expressions, into operators below the one that uses them.
//!
//! Such an operator runs before the expression. So it gets a *guard*: the conditions under which
//! the evaluation of the expression reaches the subquery. For other rows the subquery does not run,
//! cannot fail, and has an arbitrary result that nothing reads.

use std::sync::Arc;

use super::Binder;
use crate::engine::error::Result;
use crate::engine::plan::{ColumnId, Correlated, Expr, JoinKind, Node, Op, Plan};
use crate::engine::types::Type;

pub(super) fn has_correlated(expr: &Expr) -> bool {
    expr.walk()
        .any(|inner| matches!(inner.op, Op::Correlated(_)))
}

/// Returns a condition that is never NULL, and true if `condition` differs from `truth`.
fn differs(condition: &Expr, truth: bool) -> Expr {
    Expr::test(Op::IsDistinct, vec![condition.clone(), Expr::bool(truth)])
}

fn all_differ(conditions: &[Expr], truth: bool) -> Vec<Expr> {
    conditions.iter().map(|it| differs(it, truth)).collect()
}

fn is_true(condition: &Expr) -> Expr {
    differs(condition, true).negated_if(true)
}

fn is_null(value: &Expr) -> Expr {
    Expr::test(Op::IsNull, vec![value.clone()])
}

/// Returns the conditions under which an operation evaluates its argument with this index.
fn conditions_to_reach(operation: &Expr, index: usize) -> Vec<Expr> {
    let earlier = &operation.args[..index];
    match operation.op {
        Op::And => all_differ(earlier, false),
        Op::Or => all_differ(earlier, true),
        Op::Coalesce => earlier.iter().map(is_null).collect(),
        Op::Aggregate(_) => earlier.iter().take(1).map(is_true).collect(),
        Op::Case => conditions_to_reach_branch(earlier),
        _ => Vec::new(),
    }
}

/// `CASE` reaches an argument if no earlier branch was taken. A result also needs its own condition.
fn conditions_to_reach_branch(earlier: &[Expr]) -> Vec<Expr> {
    let (skipped, own) = earlier.as_chunks::<2>();
    let skipped = skipped.iter().map(|[when, _]| differs(when, true));
    skipped.chain(own.iter().map(is_true)).collect()
}

/// Returns the subqueries that are in more than one of the expressions, because an operand was copied.
fn shared_subqueries<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<Expr> {
    let mut first_uses: Vec<(&Arc<Correlated>, usize)> = Vec::new();
    let mut shared = Vec::new();
    for (index, expr) in exprs.into_iter().enumerate() {
        for inner in expr.walk() {
            let Op::Correlated(subquery) = &inner.op else {
                continue;
            };
            let is_same = |(known, _): &&(&Arc<Correlated>, usize)| Arc::ptr_eq(known, subquery);
            match first_uses.iter().find(is_same) {
                None => first_uses.push((subquery, index)),
                Some((_, first)) if *first != index => shared.push(inner.clone()),
                Some(_) => {}
            }
        }
    }
    shared
}

impl Binder<'_> {
    /// Makes a plan the input of an operator, and moves the correlated subqueries of the operator's
    /// expressions between the two.
    pub(super) fn then(&mut self, mut plan: Plan, mut node: Node) -> Result<Plan> {
        for mut shared in shared_subqueries(node.expressions()) {
            plan = self.attach(plan, &mut shared, &[])?;
        }
        for expr in node.expressions_mut() {
            plan = self.attach(plan, expr, &[])?;
        }
        Ok(plan.then(node))
    }

    /// Replaces the subqueries of an expression that is evaluated only where `guard` holds.
    fn attach(&mut self, mut plan: Plan, expr: &mut Expr, guard: &[Expr]) -> Result<Plan> {
        // A subquery runs once for all its copies, so its guard must cover them all.
        for mut shared in shared_subqueries(&expr.args) {
            plan = self.attach(plan, &mut shared, guard)?;
        }
        for index in 0..expr.args.len() {
            if has_correlated(&expr.args[index]) {
                let guard = self.narrow_guard(guard, conditions_to_reach(expr, index))?;
                plan = self.attach(plan, &mut expr.args[index], &guard)?;
            }
        }

        let Op::Correlated(subquery) = expr.op.clone() else {
            return Ok(plan);
        };
        let values = std::mem::replace(expr, subquery.result.clone()).args;
        if plan.outputs().contains(&subquery.arguments[0]) {
            return Ok(plan);
        }
        self.count_relation()?;
        let arguments = subquery.arguments.iter().copied().zip(values).collect();
        let (plan, is_needed) = self.compute_arguments(plan, arguments, guard);
        Ok(self.join_subquery(plan, &subquery, is_needed))
    }

    fn narrow_guard(&mut self, guard: &[Expr], mut added: Vec<Expr>) -> Result<Vec<Expr>> {
        // A volatile condition could have another value in the guard than in the expression.
        added.retain(|condition| !condition.is_volatile());
        let narrowed = [guard, &added].concat();
        self.count_operations(narrowed.iter().flat_map(Expr::walk).count())?;
        Ok(narrowed)
    }

    /// Adds the arguments of a subquery to a plan. With a guard, also returns a column that is true
    /// where it holds. Elsewhere that column and all arguments are NULL.
    fn compute_arguments(
        &mut self,
        plan: Plan,
        arguments: Vec<(ColumnId, Expr)>,
        guard: &[Expr],
    ) -> (Plan, Option<Expr>) {
        if guard.is_empty() {
            return (plan.then(Node::Compute(arguments)), None);
        }
        let (id, is_needed) = self.define("is_needed", Type::Bool);
        let holds = Expr::bool(true).only_if(&Expr::test(Op::And, guard.to_vec()));
        let guarded = arguments
            .into_iter()
            .map(|(id, value)| (id, value.only_if(&is_needed)));
        let plan = plan
            .then(Node::Compute(vec![(id, holds)]))
            .then(Node::Compute(guarded.collect()));
        (plan, Some(is_needed))
    }

    fn join_subquery(&mut self, outer: Plan, subquery: &Correlated, guard: Option<Expr>) -> Plan {
        let inner = subquery.inner.clone();
        let conditions = subquery.conditions.clone();
        let aggregates = subquery.aggregates.clone();
        if inner.free_columns().is_empty() || inner.is_function_call() {
            let node = Node::GroupJoin {
                guard,
                conditions,
                aggregates,
                requires_match: false,
            };
            return outer.with(inner, node);
        }

        let keys = Vec::new();
        let mut inner = inner
            .then(Node::Filter(conditions))
            .then(Node::Aggregate { keys, aggregates });
        if let Some(guard) = guard {
            inner = skipped_unless(inner, guard);
        }
        self.repeat_for_each(outer, inner, JoinKind::Left)
    }

    /// Joins each row of `outer` with the rows that `inner` returns for it.
    pub(super) fn repeat_for_each(&mut self, outer: Plan, inner: Plan, kind: JoinKind) -> Plan {
        // An inlined WITH query would run again for each row. That is only useful if the row's values
        // can reach its scan, and wrong if it is volatile. A second use makes it a step.
        for plan in inner.walk() {
            if let Node::Stored { step, .. } = plan.node
                && !is_plain_scan(&self.steps[step].plan)
            {
                self.count_use(&plan.node);
            }
        }
        let keeps_empty = kind == JoinKind::Left;
        outer.with(inner, Node::Lateral { keeps_empty })
    }
}

/// Returns a plan that runs only if the guard is true. A limit of 0 does not read its input.
fn skipped_unless(single_row: Plan, guard: Expr) -> Plan {
    let branches = vec![guard, Expr::int(1), Expr::int(0)];
    single_row.limited(Expr::new(Op::Case, branches, Type::Int8))
}

fn is_plain_scan(plan: &Plan) -> bool {
    let is_plain = |node: &Node| matches!(node, Node::Scan(_) | Node::Filter(_) | Node::Compute(_));
    !plan.is_volatile() && plan.walk().all(|plan| is_plain(&plan.node))
}
