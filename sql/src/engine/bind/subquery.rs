//! Subqueries in expressions.
//!
//! Each becomes an aggregate over its rows. One that does not use the outer row is a step, which
//! runs once before the main query, so that its result can be pushed down like a constant. One that
//! does is supported if only its `WHERE` clause, its results, or a function that is its only table
//! use that row. It becomes a [`Node::GroupJoin`].

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use sqlparser::ast;

use super::{Binder, Relation};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::aggregate::Fold;
use crate::engine::plan::{
    ColumnId, ColumnSet, Comparison, Correlated, Direction, Expr, Node, Op, Plan, Step, StepKind,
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

fn unsupported_correlation() -> Error {
    Error::unsupported("this correlated subquery")
        .with_hint("Only the WHERE clause and the select list of a subquery can use the enclosing query. Use a join.")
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

fn limited(plan: Plan, rows: i64) -> Plan {
    plan.then(Node::Limit {
        offset: Expr::null(Type::Int8),
        count: Expr::int(rows),
    })
}

/// Takes apart `SELECT value FROM inner WHERE conditions ORDER BY order LIMIT 1`.
fn take_apart(mut plan: Plan, mut value: Expr) -> Result<Parts> {
    let is_limited = matches!(&plan.node, Node::Limit { count, .. } if count.as_constant() == Some(&Value::Int(1)))
        && plan.node.rows_needed() == Some(1);
    if is_limited {
        plan = plan.into_input();
    }
    let mut order = Vec::new();
    if let Node::Sort(keys) = &mut plan.node {
        order = std::mem::take(keys);
        plan = plan.into_input();
    }
    if let Node::Compute(definitions) = &plan.node {
        for expr in order.iter_mut().map(|(key, _)| key).chain([&mut value]) {
            expr.substitute(definitions);
        }
        plan = plan.into_input();
    }
    let mut aggregates = None;
    if let Node::Aggregate {
        keys,
        aggregates: own,
    } = &mut plan.node
        && keys.is_empty()
    {
        aggregates = Some(std::mem::take(own));
        plan = plan.into_input();
    }
    let mut conditions = Vec::new();
    if let Node::Filter(own) = &mut plan.node {
        conditions = std::mem::take(own)
            .into_iter()
            .flat_map(Expr::conjuncts)
            .collect();
        plan = plan.into_input();
    }

    if plan.free_columns().is_empty() {
        let inner_columns = plan.outputs();
        let is_local = |condition: &mut Expr| condition.columns().is_subset(&inner_columns);
        plan = plan.then(Node::Filter(conditions.extract_if(.., is_local).collect()));
    } else if !plan.is_function_call() {
        return Err(unsupported_correlation());
    }
    Ok(Parts {
        inner: plan,
        conditions,
        aggregates,
        order,
        is_limited,
        value,
    })
}

impl Binder<'_> {
    pub(super) fn scalar_subquery(&mut self, query: &ast::Query) -> Result<Expr> {
        let relation = self.typed_query(query)?;
        let value = only_column(&relation)?;
        self.subquery_names
            .insert(SubqueryId::of(query), relation.fields[0].name.clone());
        let ty = value.ty;
        let outer = relation.plan.free_columns();
        if outer.is_empty() {
            return self.step(
                limited(relation.plan, 2),
                value.folded("only", Fold::Only, Vec::new(), ty),
            );
        }

        let mut parts = take_apart(relation.plan, value)?;
        let result = match parts.aggregates {
            Some(_) => parts.value.clone(),
            None if parts.is_limited => {
                let first =
                    parts
                        .value
                        .clone()
                        .folded("first", Fold::First, parts.order.clone(), ty);
                self.add_aggregate(&mut parts, first)
            }
            None => {
                let only = parts
                    .value
                    .clone()
                    .folded("only", Fold::Only, Vec::new(), ty);
                self.add_aggregate(&mut parts, only)
            }
        };
        Ok(self.correlated(parts, result, &outer, Vec::new()))
    }

    pub(super) fn exists(&mut self, query: &ast::Query) -> Result<Expr> {
        let plan = self.typed_query(query)?.plan;
        let count = Expr::bool(true).folded("count", Fold::Count, Vec::new(), Type::Int8);
        let outer = plan.free_columns();
        let count = if outer.is_empty() {
            self.step(limited(plan, 1), count)?
        } else {
            let mut parts = take_apart(plan, Expr::bool(true))?;
            if parts.aggregates.is_some() {
                return Ok(Expr::bool(true));
            }
            let count = self.add_aggregate(&mut parts, count);
            self.correlated(parts, count, &outer, Vec::new())
        };
        Ok(count.compare(Comparison::Greater, Expr::int(0)))
    }

    pub(super) fn array_subquery(&mut self, query: &ast::Query) -> Result<Expr> {
        let relation = self.typed_query(query)?;
        self.collect(relation, false)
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
            let array = self.collect(relation, true)?;
            return self.quantified_array(value, comparison, is_all, array);
        }

        let element = only_column(&relation)?;
        let [value, element] = self
            .compare(value, comparison, element)?
            .args
            .try_into()
            .expect("a comparison has two operands");
        let mut parts = take_apart(relation.plan, element)?;
        if parts.is_limited || parts.aggregates.is_some() {
            return Err(unsupported_correlation());
        }

        // One comparison that is true decides ANY, and one that is false decides ALL. Otherwise one
        // that is NULL makes the result NULL.
        let (id, column) = self.define("value", value.ty);
        let holds = column.compare(comparison, parts.value.clone());
        let any = |test: Expr| {
            test.folded(
                "bool_or",
                Fold::Extreme(Ordering::Greater),
                Vec::new(),
                Type::Bool,
            )
        };
        let is_decided = self.add_aggregate(&mut parts, any(holds.clone().negated_if(is_all)));
        let is_unknown = self.add_aggregate(&mut parts, any(Expr::test(Op::IsNull, vec![holds])));
        let branches = vec![
            is_decided,
            Expr::bool(!is_all),
            is_unknown,
            Expr::null(Type::Bool),
            Expr::bool(is_all),
        ];
        Ok(self.correlated(
            parts,
            Expr::test(Op::Case, branches),
            &outer,
            vec![(id, value)],
        ))
    }

    /// Binds `(a, b) IN (SELECT ...)`. The result is false where it should be NULL, so it is only
    /// for the conditions of `WHERE`.
    pub(super) fn row_in_subquery(
        &mut self,
        row: &[ast::Expr],
        query: &ast::Query,
    ) -> Result<Expr> {
        let values = self.exprs(row)?;
        let relation = self.typed_query(query)?;
        if relation.fields.len() != values.len() {
            let message = "the row and the subquery have different numbers of columns";
            return Err(Error::new(code::SYNTAX_ERROR, message));
        }
        if !relation.plan.free_columns().is_empty() {
            return Err(unsupported_correlation());
        }

        // Join the distinct rows of the subquery on all fields.
        let relation = self.distinct(relation)?;
        let mut arguments = Vec::new();
        let mut conditions = Vec::new();
        for (value, field) in values.into_iter().zip(relation.fields) {
            let mut is_equal = self.compare(value, Comparison::Equal, field.expr)?;
            let (id, column) = self.define("value", is_equal.args[0].ty);
            arguments.push((id, std::mem::replace(&mut is_equal.args[0], column)));
            conditions.push(is_equal);
        }
        let mut parts = Parts {
            inner: relation.plan,
            conditions,
            aggregates: None,
            order: Vec::new(),
            is_limited: false,
            value: Expr::bool(true),
        };
        let count = Expr::bool(true).folded("count", Fold::Count, Vec::new(), Type::Int8);
        let count = self.add_aggregate(&mut parts, count);
        let matches = self.correlated(parts, count, &ColumnSet::new(), arguments);
        Ok(matches.compare(Comparison::Greater, Expr::int(0)))
    }

    /// Returns the values of a query as an array.
    fn collect(&mut self, mut relation: Relation, is_distinct: bool) -> Result<Expr> {
        let ty = only_column(&relation)?.ty.array()?;
        let outer = relation.plan.free_columns();
        let array = if outer.is_empty() {
            if is_distinct {
                relation = self.distinct(relation)?;
            }
            let values = only_column(&relation)?.folded("array_agg", Fold::Array, Vec::new(), ty);
            self.step(relation.plan, values)?
        } else {
            let value = only_column(&relation)?;
            let mut parts = take_apart(relation.plan, value)?;
            if parts.is_limited || parts.aggregates.is_some() {
                return Err(unsupported_correlation());
            }
            let values =
                parts
                    .value
                    .clone()
                    .folded("array_agg", Fold::Array, parts.order.clone(), ty);
            let values = self.add_aggregate(&mut parts, values);
            self.correlated(parts, values, &outer, Vec::new())
        };
        Ok(Expr::new(
            Op::Coalesce,
            vec![array, Expr::constant(Value::Array([].into()), ty)],
            ty,
        ))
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
        mut result: Expr,
        outer: &ColumnSet,
        mut arguments: Vec<(ColumnId, Expr)>,
    ) -> Expr {
        let mut renamed = Vec::new();
        for id in outer {
            let (name, ty) = self.columns[*id].clone();
            let (argument, column) = self.define(&name, ty);
            arguments.push((argument, Expr::column(*id, ty)));
            renamed.push((*id, column));
        }

        let Parts {
            mut inner,
            mut conditions,
            aggregates,
            ..
        } = parts;
        let mut aggregates = aggregates.unwrap_or_default();
        let aggregate_calls = aggregates.iter_mut().map(|(_, call)| call);
        for expr in conditions
            .iter_mut()
            .chain(aggregate_calls)
            .chain(inner.node.expressions_mut())
            .chain([&mut result])
        {
            expr.substitute(&renamed);
        }
        let ty = result.ty;
        let (arguments, values) = arguments.into_iter().unzip();
        Expr::new(
            Op::Correlated(Arc::new(Correlated {
                arguments,
                inner,
                conditions,
                aggregates,
                result,
            })),
            values,
            ty,
        )
    }

    /// Makes a plan the input of an operator, and moves the correlated subqueries of the operator's
    /// expressions between the two.
    pub(super) fn then(&mut self, mut plan: Plan, mut node: Node) -> Result<Plan> {
        for expr in node.expressions_mut() {
            plan = self.attach(plan, expr)?;
        }
        Ok(plan.then(node))
    }

    fn attach(&mut self, mut plan: Plan, expr: &mut Expr) -> Result<Plan> {
        for argument in &mut expr.args {
            plan = self.attach(plan, argument)?;
        }
        let Op::Correlated(subquery) = expr.op.clone() else {
            return Ok(plan);
        };
        let arguments = subquery
            .arguments
            .iter()
            .copied()
            .zip(std::mem::take(&mut expr.args))
            .collect();
        *expr = subquery.result.clone();

        // An operand that was copied is attached only once.
        if !plan.outputs().contains(&subquery.arguments[0]) {
            self.count_relation()?;
            let node = Node::GroupJoin {
                conditions: subquery.conditions.clone(),
                aggregates: subquery.aggregates.clone(),
            };
            plan = plan
                .then(Node::Compute(arguments))
                .with(subquery.inner.clone(), node);
        }
        Ok(plan)
    }

    /// Checks that a plan can be a step: its rows must be the same throughout the statement.
    pub(super) fn check_runs_once(&self, plan: &Plan) -> Result<()> {
        if !plan.free_columns().is_empty() {
            return Err(unsupported_correlation());
        }
        let reads_iteration = |node: &Node| {
            let Node::Stored { step, .. } = node else {
                return false;
            };
            let is_open = self
                .named_queries
                .iter()
                .any(|query| query.step == Some(*step));
            is_open && matches!(self.steps[*step].kind, StepKind::WorkTable { .. })
        };
        if plan.any(&reads_iteration) {
            return Err(Error::new(
                code::INVALID_RECURSION,
                "a recursive reference must not appear within a subquery",
            ));
        }
        Ok(())
    }
}

/// Rejects correlated subqueries in a place where they cannot be attached.
pub(crate) fn forbid_correlated(expr: &Expr) -> Result<()> {
    if expr
        .walk()
        .any(|inner| matches!(inner.op, Op::Correlated(_)))
    {
        return Err(unsupported_correlation());
    }
    Ok(())
}
