//! Subqueries in expressions.
//!
//! Each becomes an aggregate over its rows. One that does not use the outer row is a step, which
//! runs once before the main query, so that its result can be pushed down like a constant. If only
//! its `WHERE` clause, its results, or a function that is its only table use that row, it becomes a
//! [`Node::GroupJoin`], which reads its tables once. Any other becomes a [`Node::Lateral`].

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use sqlparser::ast;

use super::attach::has_correlated;
use super::expr::{Special, forbid};
use super::{Binder, Relation};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::aggregate::Fold;
use crate::engine::plan::{
    ColumnId, ColumnSet, Comparison, Correlated, Direction, Expr, Modifier, Node, Op, Plan, Step,
    StepKind,
};
use crate::engine::types::{Type, Value};

/// Identifies a subquery by its address in the syntax tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SubqueryId(usize);

impl SubqueryId {
    pub(crate) fn of(query: &ast::Query) -> Self {
        SubqueryId(std::ptr::from_ref(query).addr())
    }
}

/// The name of the column of each scalar subquery. For `SELECT *`, the syntax does not show it.
pub(crate) type SubqueryNames = HashMap<SubqueryId, String>;

/// A correlated subquery, taken apart.
struct Parts {
    inner: Plan,
    conditions: Vec<Expr>,
    /// The aggregates of a subquery that has some, and no `GROUP BY`. It returns one row.
    aggregates: Option<Vec<(ColumnId, Expr)>>,
    order: Vec<(Expr, Direction)>,
    /// True if it has `LIMIT 1`.
    is_limited: bool,
    value: Expr,
}

impl Parts {
    /// Leaves a subquery in one piece. It then runs for each outer row.
    fn whole(inner: Plan, value: Expr) -> Parts {
        Parts {
            inner,
            conditions: Vec::new(),
            aggregates: None,
            order: Vec::new(),
            is_limited: false,
            value,
        }
    }

    /// Takes apart a subquery of whose rows only the first `count` matter, if possible.
    fn of_first_rows(plan: Plan, value: Expr, count: i64) -> Parts {
        take_apart(&plan, &value)
            .unwrap_or_else(|| Parts::whole(plan.limited(Expr::int(count)), value))
    }

    /// Takes apart a subquery that has neither aggregates nor a limit, if possible.
    fn of_all_rows(plan: Plan, value: Expr) -> Parts {
        match take_apart(&plan, &value) {
            Some(parts) if !parts.is_limited && parts.aggregates.is_none() => parts,
            _ => Parts::whole(plan, value),
        }
    }

    /// Keeps only the rows for which the value is true.
    fn require_value(&mut self) {
        let mut condition = self.value.clone();
        if condition.may_fail() {
            // A join would evaluate it also for the rows that the other conditions exclude.
            condition = condition.only_if(&Expr::test(Op::And, self.conditions.clone()));
        }
        self.conditions.push(condition);
    }

    /// Removes `LIMIT 1` from the top of the inner plan.
    fn take_limit(&mut self) {
        if let Node::Limit { count, .. } = &self.inner.node
            && count.as_constant() == Some(&Value::Int(1))
            && self.inner.node.rows_needed() == Some(1)
        {
            self.is_limited = true;
            self.inner.remove_operator();
        }
    }

    fn take_order(&mut self) {
        if let Node::Sort(keys) = &mut self.inner.node {
            self.order = std::mem::take(keys);
            self.inner.remove_operator();
        }
    }

    /// Moves the expressions of the select list into the value and the order.
    fn take_select_list(&mut self) {
        if let Node::Compute(definitions) = &self.inner.node {
            for (key, _) in &mut self.order {
                key.substitute(definitions);
            }
            self.value.substitute(definitions);
            self.inner.remove_operator();
        }
    }

    /// Removes aggregates without `GROUP BY`.
    fn take_aggregates(&mut self) {
        if let Node::Aggregate { keys, aggregates } = &mut self.inner.node
            && keys.is_empty()
        {
            self.aggregates = Some(std::mem::take(aggregates));
            self.inner.remove_operator();
        }
    }

    fn take_conditions(&mut self) {
        if let Node::Filter(conditions) = &mut self.inner.node {
            self.conditions = conditions.drain(..).flat_map(Expr::conjuncts).collect();
            self.inner.remove_operator();
        }
    }

    /// Moves the conditions that do not use the outer row back to the tables.
    fn with_local_filter(mut self) -> Parts {
        let inner_columns = self.inner.outputs();
        let is_local = |condition: &mut Expr| condition.columns().is_subset(&inner_columns);
        let local = self.conditions.extract_if(.., is_local).collect();
        self.inner = self.inner.then(Node::Filter(local));
        self
    }
}

/// Returns the aggregate that is true if a test is true for some row.
fn any(test: Expr) -> Expr {
    let greatest = Fold::Extreme(Ordering::Greater);
    test.folded("bool_or", greatest, Vec::new(), Type::Bool)
}

/// Returns the aggregate that picks the only value, and fails if there are several.
fn only(value: Expr) -> Expr {
    let ty = value.ty;
    value.folded("only", Fold::Only, Vec::new(), ty)
}

/// `array_agg` of no rows is NULL, but the array of a subquery is empty.
fn or_empty(array: Expr) -> Expr {
    let ty = array.ty;
    let empty = Expr::constant(Value::Array([].into()), ty);
    Expr::new(Op::Coalesce, vec![array, empty], ty)
}

fn count_rows() -> Expr {
    Expr::bool(true).folded("count", Fold::Count, Vec::new(), Type::Int8)
}

fn only_column(relation: &Relation) -> Result<Expr> {
    match &relation.fields[..] {
        [field] => Ok(field.expr.clone()),
        _ => Err(Error::new(
            code::SYNTAX_ERROR,
            "subquery must return only one column",
        )),
    }
}

/// Takes apart `SELECT value FROM inner WHERE conditions ORDER BY order LIMIT 1`. Returns `None`
/// unless `inner` is the same for all outer rows, or a function call.
fn take_apart(plan: &Plan, value: &Expr) -> Option<Parts> {
    if plan.is_volatile() {
        return None;
    }

    // Remove the operators from the top down, in the reverse order of their execution.
    let mut parts = Parts::whole(plan.clone(), value.clone());
    parts.take_limit();
    parts.take_order();
    parts.take_select_list();
    parts.take_aggregates();
    parts.take_conditions();

    if parts.inner.free_columns().is_empty() {
        Some(parts.with_local_filter())
    } else if parts.inner.is_function_call() {
        Some(parts)
    } else {
        None
    }
}

impl Binder<'_> {
    pub(super) fn scalar_subquery(&mut self, query: &ast::Query) -> Result<Expr> {
        let relation = self.typed_query(query)?;
        let value = only_column(&relation)?;
        self.subquery_names
            .insert(SubqueryId::of(query), relation.fields[0].name.clone());

        // Two rows are enough to know that there is more than one.
        let outer = relation.plan.free_columns();
        if outer.is_empty() {
            return self.step(relation.plan.limited(Expr::int(2)), only(value));
        }
        let mut parts = Parts::of_first_rows(relation.plan, value, 2);
        let result = self.single_value(&mut parts);
        Ok(self.correlated(parts, result, &outer, Vec::new()))
    }

    /// Returns the result of a scalar subquery, and adds the aggregate that picks its row.
    fn single_value(&mut self, parts: &mut Parts) -> Expr {
        let value = parts.value.clone();
        let ty = value.ty;
        let picked = match parts.aggregates {
            Some(_) => return value,
            None if parts.is_limited => value.folded("first", Fold::First, parts.order.clone(), ty),
            None => only(value),
        };
        self.add_aggregate(parts, picked)
    }

    pub(super) fn exists(&mut self, query: &ast::Query) -> Result<Expr> {
        let plan = self.typed_query(query)?.plan;
        let outer = plan.free_columns();
        if outer.is_empty() {
            return self.has_rows(plan);
        }
        let parts = Parts::of_first_rows(plan, Expr::bool(true), 1);
        if parts.aggregates.is_some() {
            return Ok(Expr::bool(true));
        }
        Ok(self.has_match(parts, &outer, Vec::new()))
    }

    /// Returns the test that an uncorrelated subquery has a row.
    fn has_rows(&mut self, plan: Plan) -> Result<Expr> {
        let count = self.step(plan.limited(Expr::int(1)), count_rows())?;
        Ok(count.compare(Comparison::Greater, Expr::int(0)))
    }

    pub(super) fn array_subquery(&mut self, query: &ast::Query) -> Result<Expr> {
        let relation = self.typed_query(query)?;
        self.digits.add(&self.steps, &relation.plan);
        let digits = self.digits.of(&only_column(&relation)?);
        let array = self.collect(relation)?;

        // Unlike `array_agg`, it keeps the digits of its elements. The cast changes no value.
        let Some((precision, scale)) = digits else {
            return Ok(array);
        };
        let ty = array.ty;
        let cast = Op::Cast(Modifier::Digits { precision, scale });
        Ok(Expr::new(cast, vec![array], ty))
    }

    pub(super) fn quantified_subquery(
        &mut self,
        value: Expr,
        comparison: Comparison,
        is_all: bool,
        query: &ast::Query,
    ) -> Result<Expr> {
        let relation = self.typed_query(query)?;
        let outer = relation.plan.free_columns();
        if outer.is_empty() {
            let array = self.collect_distinct(relation)?;
            return self.quantified_array(value, comparison, is_all, array);
        }
        let (holds, argument) =
            self.compare_argument(value, comparison, only_column(&relation)?)?;
        let mut parts = Parts::of_all_rows(relation.plan, holds);
        let holds = parts.value.clone();
        let result = self.quantify(&mut parts, holds, is_all);
        Ok(self.correlated(parts, result, &outer, vec![argument]))
    }

    /// Compares a value of the outer query with a column of a subquery. Also returns the value as an argument.
    fn compare_argument(
        &mut self,
        value: Expr,
        comparison: Comparison,
        element: Expr,
    ) -> Result<(Expr, (ColumnId, Expr))> {
        let mut test = self.compare(value, comparison, element)?;
        let (id, column) = self.define("value", test.args[0].ty);
        let value = std::mem::replace(&mut test.args[0], column);
        Ok((test, (id, value)))
    }

    /// Returns whether a test holds for any row of a subquery, or for all.
    fn quantify(&mut self, parts: &mut Parts, holds: Expr, is_all: bool) -> Expr {
        // One test that is true decides ANY, and one that is false decides ALL. Otherwise one that
        // is NULL makes the result NULL.
        let is_decided = self.add_aggregate(parts, any(holds.clone().negated_if(is_all)));
        let is_unknown = self.add_aggregate(parts, any(Expr::test(Op::IsNull, vec![holds])));
        let branches = vec![
            is_decided,
            Expr::bool(!is_all),
            is_unknown,
            Expr::null(Type::Bool),
            Expr::bool(is_all),
        ];
        Expr::test(Op::Case, branches)
    }

    /// Binds `value IN (SELECT ...)`. The value may be a row.
    pub(super) fn in_subquery(&mut self, value: &ast::Expr, query: &ast::Query) -> Result<Expr> {
        let ast::Expr::Tuple(row) = value else {
            let value = self.compared_value(value)?;
            return self.quantified_subquery(value, Comparison::Equal, false, query);
        };
        let (mut parts, arguments) = self.match_row(row, query)?;
        let outer = parts.inner.free_columns();
        let is_equal = Expr::test(Op::And, std::mem::take(&mut parts.conditions));
        let result = self.quantify(&mut parts, is_equal, false);
        Ok(self.correlated(parts, result, &outer, arguments))
    }

    fn compared_value(&mut self, value: &ast::Expr) -> Result<Expr> {
        let value = self.expr(value)?;
        forbid(
            &value,
            &[Special::SetReturning],
            "a comparison with a subquery",
        )?;
        Ok(value)
    }

    /// Binds `value IN (SELECT ...)` with the equality as a condition of the join, which can pass its keys.
    /// The result may be false where it should be NULL, so it is only for the conditions of `WHERE`.
    pub(super) fn in_condition(&mut self, value: &ast::Expr, query: &ast::Query) -> Result<Expr> {
        if let ast::Expr::Tuple(row) = value {
            return self.row_in_condition(row, query);
        }
        let value = self.compared_value(value)?;
        let relation = self.typed_query(query)?;
        let outer = relation.plan.free_columns();
        if outer.is_empty() {
            let array = self.collect_distinct(relation)?;
            return self.quantified_array(value, Comparison::Equal, false, array);
        }
        let (is_equal, argument) =
            self.compare_argument(value, Comparison::Equal, only_column(&relation)?)?;
        let mut parts = Parts::of_all_rows(relation.plan, is_equal);
        parts.require_value();
        Ok(self.has_match(parts, &outer, vec![argument]))
    }

    fn row_in_condition(&mut self, row: &[ast::Expr], query: &ast::Query) -> Result<Expr> {
        let (parts, arguments) = self.match_row(row, query)?;
        let outer = parts.inner.free_columns();
        Ok(self.has_match(parts, &outer, arguments))
    }

    /// Returns the test that a correlated subquery has a row.
    fn has_match(
        &mut self,
        mut parts: Parts,
        outer: &ColumnSet,
        arguments: Vec<(ColumnId, Expr)>,
    ) -> Expr {
        let count = self.add_aggregate(&mut parts, count_rows());
        let count = self.correlated(parts, count, outer, arguments);
        count.compare(Comparison::Greater, Expr::int(0))
    }

    /// Returns the distinct rows of a subquery with the conditions that they equal a row, and that
    /// row's values as arguments.
    fn match_row(
        &mut self,
        row: &[ast::Expr],
        query: &ast::Query,
    ) -> Result<(Parts, Vec<(ColumnId, Expr)>)> {
        let values = self.exprs(row)?;
        let relation = self.typed_query(query)?;
        if relation.fields.len() != values.len() {
            let message = "the row and the subquery have different numbers of columns";
            return Err(Error::new(code::SYNTAX_ERROR, message));
        }

        let relation = self.distinct(relation)?;
        let mut parts = Parts::whole(relation.plan, Expr::bool(true));
        let mut arguments = Vec::new();
        for (value, field) in values.into_iter().zip(relation.fields) {
            let (is_equal, argument) =
                self.compare_argument(value, Comparison::Equal, field.expr)?;
            arguments.push(argument);
            parts.conditions.push(is_equal);
        }
        Ok((parts, arguments))
    }

    /// Returns the values of a query as an array.
    fn collect(&mut self, relation: Relation) -> Result<Expr> {
        let value = only_column(&relation)?;
        let array = if relation.plan.free_columns().is_empty() {
            self.array_step(relation.plan, value)?
        } else {
            self.correlated_array(relation.plan, value)?
        };
        Ok(or_empty(array))
    }

    /// Returns the distinct values of an uncorrelated query as an array.
    fn collect_distinct(&mut self, relation: Relation) -> Result<Expr> {
        // A wrong number of columns, or a type without arrays, is reported first.
        only_column(&relation)?.ty.array()?;
        let relation = self.distinct(relation)?;
        self.collect(relation)
    }

    fn array_step(&mut self, plan: Plan, value: Expr) -> Result<Expr> {
        let ty = value.ty.array()?;
        self.step(plan, value.folded("array_agg", Fold::Array, Vec::new(), ty))
    }

    fn correlated_array(&mut self, plan: Plan, value: Expr) -> Result<Expr> {
        let ty = value.ty.array()?;
        let outer = plan.free_columns();
        let mut parts = Parts::of_all_rows(plan, value);

        // The aggregate sorts the values, because the sort of the subquery was removed.
        let order = parts.order.clone();
        let aggregate = parts
            .value
            .clone()
            .folded("array_agg", Fold::Array, order, ty);
        let array = self.add_aggregate(&mut parts, aggregate);
        Ok(self.correlated(parts, array, &outer, Vec::new()))
    }

    /// Adds a step that computes an aggregate over the rows of a plan.
    fn step(&mut self, plan: Plan, aggregate: Expr) -> Result<Expr> {
        self.check_runs_once(&plan)?;
        let ty = aggregate.ty;
        let (id, _) = self.define("subquery", ty);
        let plan = plan.then(Node::Aggregate {
            keys: Vec::new(),
            aggregates: vec![(id, aggregate)],
        });
        self.steps.push(Step {
            kind: StepKind::Value,
            plan,
            outputs: vec![id],
        });
        Ok(Expr::new(Op::Step(self.steps.len() - 1), Vec::new(), ty))
    }

    fn add_aggregate(&mut self, parts: &mut Parts, aggregate: Expr) -> Expr {
        self.define_as(
            "subquery",
            aggregate,
            parts.aggregates.get_or_insert_default(),
        )
    }

    /// Makes the outer columns, and these values, the arguments of a subquery. The outer query may
    /// then replace them, as it does when it groups its rows.
    fn correlated(
        &mut self,
        parts: Parts,
        result: Expr,
        outer: &ColumnSet,
        arguments: Vec<(ColumnId, Expr)>,
    ) -> Expr {
        let (arguments, mut values): (Vec<_>, Vec<_>) = arguments.into_iter().unzip();
        let mut subquery = Correlated {
            arguments,
            inner: parts.inner,
            conditions: parts.conditions,
            aggregates: parts.aggregates.unwrap_or_default(),
            result,
        };
        for id in outer {
            let (name, ty) = self.columns[*id].clone();
            let (argument, _) = self.define(&name, ty);
            subquery.add_argument(*id, argument);
            values.push(Expr::column(*id, ty));
        }
        let ty = subquery.result.ty;
        Expr::new(Op::Correlated(Arc::new(subquery)), values, ty)
    }

    /// Binds the number of `LIMIT` or `OFFSET`, which may use the columns of an outer query.
    pub(super) fn row_count(&mut self, expr: &ast::Expr, place: &str) -> Result<Expr> {
        let count = self.expr(expr)?;
        forbid(&count, Special::ALL, place)?;
        forbid_correlated(&count)?;
        if count.is_volatile() {
            return Err(Error::unsupported(format!("random() in {place}")));
        }
        Ok(count)
    }

    /// Checks that a plan can be a step: it must not read the rows of an iteration.
    pub(super) fn check_runs_once(&self, plan: &Plan) -> Result<()> {
        if plan.any(&|node| self.reads_iteration(node)) {
            return Err(Error::new(
                code::INVALID_RECURSION,
                "a recursive reference must not appear within a subquery",
            ));
        }
        Ok(())
    }

    /// True if an operator reads the work table of a recursive query that is still being bound.
    fn reads_iteration(&self, node: &Node) -> bool {
        let Node::Stored { step, .. } = *node else {
            return false;
        };
        let is_open = self.named_queries.iter().any(|it| it.step == Some(step));
        is_open && matches!(self.steps[step].kind, StepKind::WorkTable { .. })
    }
}

/// Rejects correlated subqueries in a place where they cannot be attached.
pub(crate) fn forbid_correlated(expr: &Expr) -> Result<()> {
    if has_correlated(expr) {
        return Err(Error::unsupported("a correlated subquery in this place"));
    }
    Ok(())
}
