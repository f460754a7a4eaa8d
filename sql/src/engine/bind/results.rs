//! The last steps of a `SELECT`: its result columns, `DISTINCT` and `ORDER BY`.
//!
//! As in PostgreSQL, a sort key refers to a result column, or to a hidden column after those. So
//! `SELECT random() AS r ... ORDER BY r` sorts by the values that it returns.
//!
//! Two result columns never share a [`ColumnId`], even if they have the same expression. An outer query
//! may group by only one of them.

use sqlparser::ast;

use super::call::{direction, session_value};
use super::expr::Special;
use super::literal::signed_number;
use super::window::row_number;
use super::{Binder, Field, Relation, name_of, syntax_error, without_brackets};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::{Body, Function};
use crate::engine::plan::{ColumnId, Comparison, Direction, Expr, Node, Op, Plan};
use crate::engine::types::Type;

/// What a `SELECT` returns, and in which order. Keys are indexes into `fields`.
pub(super) struct Results {
    /// The select list, followed by the keys that it lacks.
    pub(super) fields: Vec<Field>,
    /// The length of the select list.
    visible: usize,
    order: Vec<(usize, Direction)>,
    /// True for `DISTINCT` without `ON`.
    is_distinct: bool,
    distinct_on: Vec<usize>,
}

impl Results {
    pub(super) fn new(fields: Vec<Field>) -> Results {
        Results {
            visible: fields.len(),
            fields,
            order: Vec::new(),
            is_distinct: false,
            distinct_on: Vec::new(),
        }
    }

    pub(super) fn select_list(&self) -> &[Field] {
        &self.fields[..self.visible]
    }

    pub(super) fn is_sorted(&self) -> bool {
        !self.order.is_empty()
    }

    pub(super) fn has_distinct_on(&self) -> bool {
        !self.distinct_on.is_empty()
    }

    /// Returns the expressions of `ORDER BY`.
    pub(super) fn sort_keys(&self) -> Vec<(Expr, Direction)> {
        let key = |(index, direction): &(usize, Direction)| {
            (self.fields[*index].expr.clone(), *direction)
        };
        self.order.iter().map(key).collect()
    }

    /// Returns the expressions by which rows are sorted or made distinct, in the order of the list.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Expr> {
        let indexes = (0..self.fields.len()).filter(|index| self.is_key(*index));
        indexes.map(|index| &self.fields[index].expr)
    }

    fn is_key(&self, index: usize) -> bool {
        let is_sorted = self.order.iter().any(|(key, _)| *key == index);
        self.is_distinct || is_sorted || self.distinct_on.contains(&index)
    }

    /// Returns the number of sort keys at the start of `ORDER BY` that are also in `DISTINCT ON`.
    fn leading_keys(&self) -> usize {
        let is_shared = |(key, _): &&(usize, Direction)| self.distinct_on.contains(key);
        self.order.iter().take_while(is_shared).count()
    }

    /// Checks that one sort can serve both `DISTINCT` and `ORDER BY`.
    fn check_distinct(&self) -> Result<()> {
        let (leading, rest) = self.order.split_at(self.leading_keys());
        let is_leading = |key: &usize| leading.iter().any(|(sorted, _)| sorted == key);
        let message = if self.is_distinct && self.fields.len() > self.visible {
            "for SELECT DISTINCT, ORDER BY expressions must appear in select list"
        } else if !rest.is_empty() && !self.distinct_on.iter().all(is_leading) {
            "SELECT DISTINCT ON expressions must match initial ORDER BY expressions"
        } else {
            return Ok(());
        };
        Err(Error::new(code::INVALID_COLUMN_REFERENCE, message))
    }

    /// Returns the fields that are evaluated before the sort, and those that are evaluated after it.
    fn split_at_sort(&self) -> (Vec<usize>, Vec<usize>) {
        let volatile_keys: Vec<_> = self.keys().filter(|key| key.is_volatile()).collect();
        let has_sets = self
            .fields
            .iter()
            .any(|field| Special::SetReturning.is_in(&field.expr));
        let is_late = |index: usize| {
            let expr = &self.fields[index].expr;
            let uses_volatile_key = expr.walk().any(|inner| volatile_keys.contains(&inner));
            // `random()` has a new value for each row that a set-returning function adds.
            let needs_sets = Special::SetReturning.is_in(expr) || (has_sets && expr.is_volatile());
            !self.is_key(index) && (uses_volatile_key || needs_sets)
        };
        (0..self.fields.len()).partition(|index| self.order.is_empty() || !is_late(*index))
    }

    fn expressions(&mut self) -> Vec<&mut Expr> {
        self.fields
            .iter_mut()
            .map(|field| &mut field.expr)
            .collect()
    }
}

/// Returns the index of the result column that a number or a plain name refers to.
pub(super) fn result_column(
    expr: &ast::Expr,
    fields: &[Field],
    clause: &str,
) -> Result<Option<usize>> {
    if let Some(digits) = signed_number(expr) {
        return column_at(&digits, fields, clause).map(Some);
    }
    match without_brackets(expr) {
        ast::Expr::Value(ast::ValueWithSpan {
            value: ast::Value::Placeholder(_),
            span: _,
        }) => Ok(None),
        ast::Expr::Value(_) => Err(Error::new(
            code::SYNTAX_ERROR,
            format!("non-integer constant in {clause}"),
        )),
        ast::Expr::Identifier(name) if session_value(name).is_none() => {
            column_named(&name_of(name)?, fields, clause)
        }
        _ => Ok(None),
    }
}

fn column_at(digits: &str, fields: &[Field], clause: &str) -> Result<usize> {
    match digits.parse::<usize>() {
        Ok(position) if (1..=fields.len()).contains(&position) => Ok(position - 1),
        _ => {
            let message = format!("{clause} position {digits} is not in select list");
            Err(Error::new(code::INVALID_COLUMN_REFERENCE, message))
        }
    }
}

/// Several columns may have the name if they all have the same expression.
fn column_named(name: &str, fields: &[Field], clause: &str) -> Result<Option<usize>> {
    let Some(first) = fields.iter().position(|field| field.name == name) else {
        return Ok(None);
    };
    let is_rival = |other: &Field| other.name == name && other.expr != fields[first].expr;
    if fields.iter().any(is_rival) {
        let message = format!("{clause} \"{name}\" is ambiguous");
        return Err(Error::new(code::AMBIGUOUS_COLUMN, message));
    }
    Ok(Some(first))
}

/// Replaces each occurrence of an expression.
fn replace(expr: &mut Expr, old: &Expr, new: &Expr) {
    if expr == old {
        *expr = new.clone();
        return;
    }
    for argument in &mut expr.args {
        replace(argument, old, new);
    }
}

/// Rejects a function such as `json_each` in the select list, where it would return whole rows.
fn check_returns_one_column(call: &Expr) -> Result<()> {
    match call.op {
        Op::Call(Function {
            name,
            body: Body::Set(_, [_, _, ..]),
            ..
        }) => Err(Error::unsupported(format!("{name} outside of FROM"))),
        _ => Ok(()),
    }
}

impl Binder<'_> {
    /// Binds `ORDER BY` and `DISTINCT`.
    pub(super) fn result_keys(
        &mut self,
        results: &mut Results,
        order_by: &[ast::OrderByExpr],
        distinct: Option<&ast::Distinct>,
    ) -> Result<()> {
        for item in order_by {
            let (expr, direction) = direction(item)?;
            let key = self.result_key(results, expr, "ORDER BY")?;
            results.order.push((key, direction));
        }
        match distinct {
            None | Some(ast::Distinct::All) => {}
            Some(ast::Distinct::Distinct) => results.is_distinct = true,
            Some(ast::Distinct::On(exprs)) if exprs.is_empty() => return Err(syntax_error(")")),
            Some(ast::Distinct::On(exprs)) => {
                for expr in exprs {
                    let key = self.result_key(results, expr, "DISTINCT ON")?;
                    results.distinct_on.push(key);
                }
            }
        }
        results.check_distinct()
    }

    /// Returns the index of the field for a key.
    fn result_key(
        &mut self,
        results: &mut Results,
        expr: &ast::Expr,
        clause: &str,
    ) -> Result<usize> {
        if let Some(index) = result_column(expr, results.select_list(), clause)? {
            let field = &mut results.fields[index];
            field.expr = self.comparable(field.expr.clone())?;
            return Ok(index);
        }

        // An expression means the first field that is equal to it, or else a hidden one.
        let key = self.key(expr)?;
        if let Some(index) = results.fields.iter().position(|field| field.expr == key) {
            return Ok(index);
        }
        results.fields.push(Field::new("key", key));
        Ok(results.fields.len() - 1)
    }

    /// Plans what follows the window functions.
    ///
    /// PostgreSQL calls the set-returning functions after the sort and `DISTINCT ON`. But if there is no
    /// `ORDER BY`, or any key of the query has such a function, it calls all of them before.
    pub(super) fn plan_results(
        &mut self,
        mut plan: Plan,
        mut results: Results,
        has_set_returning_key: bool,
    ) -> Result<Relation> {
        if has_set_returning_key || results.order.is_empty() {
            plan = self.plan_set_returning(plan, &mut results.expressions())?;
        }

        // Sort the rows, and remove duplicates.
        let (early, late) = results.split_at_sort();
        let written_keys: Vec<_> = results.keys().cloned().collect();
        plan = self.plan_fields(plan, &mut results.fields, &early)?;
        plan = self.plan_distinct(plan, &mut results)?;
        plan = plan.then(Node::Sort(results.sort_keys()));

        // Evaluate the remaining fields. Where they repeat a key, they use its value.
        let key_columns: Vec<_> = results.keys().cloned().collect();
        for index in &late {
            for (written, column) in written_keys.iter().zip(&key_columns) {
                replace(&mut results.fields[*index].expr, written, column);
            }
        }
        plan = self.plan_set_returning(plan, &mut results.expressions())?;
        plan = self.plan_fields(plan, &mut results.fields, &late)?;

        let mut fields = results.fields;
        fields.truncate(results.visible);
        Ok(Relation { plan, fields })
    }

    /// Moves the set-returning functions of expressions into an operator.
    pub(super) fn plan_set_returning(
        &mut self,
        plan: Plan,
        exprs: &mut [&mut Expr],
    ) -> Result<Plan> {
        let mut calls = Vec::new();
        for (id, call) in self.extract_all(exprs, Special::SetReturning) {
            check_returns_one_column(&call)?;
            // Only volatile calls can repeat. PostgreSQL makes one or two of them, depending on its plan.
            if calls.iter().any(|(_, earlier)| *earlier == call) {
                return Err(Error::unsupported(
                    "repeating a set-returning call that uses random()",
                ));
            }
            calls.push((vec![id], call));
        }
        if calls.is_empty() {
            return Ok(plan);
        }
        self.then(
            plan,
            Node::Expand {
                calls,
                ordinality: None,
                keeps_empty: false,
            },
        )
    }

    /// Gives each of the selected fields a column that no other field has.
    fn plan_fields(
        &mut self,
        plan: Plan,
        fields: &mut [Field],
        selected: &[usize],
    ) -> Result<Plan> {
        let mut unclaimed = plan.outputs();
        for (index, field) in fields.iter().enumerate() {
            if let Some(id) = field.expr.as_column()
                && !selected.contains(&index)
            {
                unclaimed.remove(&id);
            }
        }

        let mut definitions = Vec::new();
        for index in selected {
            let Field { name, expr } = &mut fields[*index];
            // A column that was cast to a wider integer needs a new one with that type.
            if let Some(id) = expr.as_column()
                && self.columns[id].1 == expr.ty
                && unclaimed.remove(&id)
            {
                continue;
            }
            *expr = self.define_new(name, expr.clone(), &mut definitions);
        }
        self.then(plan, Node::Compute(definitions))
    }

    fn plan_distinct(&mut self, plan: Plan, results: &mut Results) -> Result<Plan> {
        if results.is_distinct {
            let fields = std::mem::take(&mut results.fields);
            let relation = self.distinct(Relation { plan, fields })?;
            results.fields = relation.fields;
            return Ok(relation.plan);
        }
        if results.distinct_on.is_empty() {
            return Ok(plan);
        }
        Ok(self.plan_distinct_on(plan, results))
    }

    /// Numbers the rows of each group by the remaining sort keys, and keeps the first.
    fn plan_distinct_on(&mut self, plan: Plan, results: &Results) -> Plan {
        let keys = results
            .distinct_on
            .iter()
            .map(|index| results.fields[*index].expr.clone());
        let order = results.sort_keys().split_off(results.leading_keys());
        let (id, number) = self.define("row_number", Type::Int8);
        let numbered = plan.then(Node::Window(vec![(id, row_number(keys.collect(), order))]));
        let is_first = number.compare(Comparison::Equal, Expr::int(1));
        numbered.then(Node::Filter(vec![is_first]))
    }

    /// Removes duplicate rows.
    pub(super) fn distinct(&mut self, relation: Relation) -> Result<Relation> {
        let Relation { plan, mut fields } = relation;
        if fields.is_empty() {
            return Err(Error::unsupported("DISTINCT without columns"));
        }
        let mut keys: Vec<(ColumnId, Expr)> = Vec::new();
        for field in &mut fields {
            let key = self.comparable(field.expr.clone())?;
            field.expr = self.define_new(&field.name, key, &mut keys);
        }
        let plan = plan.then(Node::Aggregate {
            keys,
            aggregates: Vec::new(),
        });
        Ok(Relation { plan, fields })
    }
}
