//! `UNION`, `INTERSECT` and `EXCEPT`. All three start with the rows of both sides.

use std::cmp::Ordering;

use sqlparser::ast::{SetOperator, SetQuantifier};

use super::coerce::common_type;
use super::{Binder, Field, Relation, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::aggregate::Fold;
use crate::engine::plan::{ColumnId, Comparison, Expr, Node, Op, Plan};
use crate::engine::types::Type;

pub(super) fn is_all(quantifier: SetQuantifier) -> Result<bool> {
    match quantifier {
        SetQuantifier::All => Ok(true),
        SetQuantifier::Distinct | SetQuantifier::None => Ok(false),
        other => Err(unsupported(other)),
    }
}

/// Returns the names and types of the columns of a set operation.
pub(super) fn common_columns(
    left: &[Field],
    operator: SetOperator,
    right: &[Field],
) -> Result<Vec<(String, Type)>> {
    if left.len() != right.len() {
        let message = format!("each {operator} query must have the same number of columns");
        return Err(Error::new(code::SYNTAX_ERROR, message));
    }
    let mut columns = Vec::new();
    for (left, right) in left.iter().zip(right) {
        let ty = common_type(&operator.to_string(), [left.expr.ty, right.expr.ty])?;
        columns.push((left.name.clone(), ty));
    }
    Ok(columns)
}

/// Returns an aggregate that counts the rows that satisfy a condition.
fn count_if(condition: Expr) -> Expr {
    let mut count = Expr::bool(true).folded("count", Fold::Count, Vec::new(), Type::Int8);
    count.args[0] = condition;
    count
}

/// The distinct rows of two queries, and how often each occurs on each side.
struct Counted {
    rows: Relation,
    on_left: Expr,
    on_right: Expr,
}

impl Binder<'_> {
    pub(super) fn set_operation(
        &mut self,
        left: Relation,
        operator: SetOperator,
        is_all: bool,
        right: Relation,
    ) -> Result<Relation> {
        match operator {
            SetOperator::Union if is_all => self.union(left, operator, right),
            SetOperator::Union => {
                let union = self.union(left, operator, right)?;
                self.distinct(union)
            }
            SetOperator::Intersect | SetOperator::Except => {
                let counted = self.count_sides(left, operator, right)?;
                self.keep_counted(counted, operator, is_all)
            }
            SetOperator::Minus => Err(unsupported(operator)),
        }
    }

    /// Converts the columns of a query to the types of a set operation.
    pub(super) fn convert(
        &mut self,
        relation: Relation,
        columns: &[(String, Type)],
    ) -> Result<(Plan, Vec<ColumnId>)> {
        let mut definitions = Vec::new();
        let mut converted = Vec::new();
        for (field, (name, ty)) in relation.fields.into_iter().zip(columns) {
            let mut expr = self.cast(field.expr, *ty)?;
            if expr.as_column().is_none() {
                expr = self.define_as(name, expr, &mut definitions);
            }
            converted.extend(expr.as_column());
        }
        Ok((relation.plan.then(Node::Compute(definitions)), converted))
    }

    /// Returns all rows of both sides. The operator is only for error messages.
    fn union(
        &mut self,
        left: Relation,
        operator: SetOperator,
        right: Relation,
    ) -> Result<Relation> {
        let common = common_columns(&left.fields, operator, &right.fields)?;
        let (left, left_columns) = self.convert(left, &common)?;
        let (right, right_columns) = self.convert(right, &common)?;
        let (columns, fields) = self.define_all(&common);
        let sources = vec![left_columns, right_columns];
        let plan = left.with(right, Node::Union { columns, sources });
        Ok(Relation { plan, fields })
    }

    fn count_sides(
        &mut self,
        left: Relation,
        operator: SetOperator,
        right: Relation,
    ) -> Result<Counted> {
        let left = self.mark_side(left, true);
        let right = self.mark_side(right, false);
        let mut union = self.union(left, operator, right)?;
        let is_left = union.fields.pop().expect("the column was added").expr;

        // Add the counts to the aggregation that removes the duplicates.
        let mut rows = self.distinct(union)?;
        let Node::Aggregate { aggregates, .. } = &mut rows.plan.node else {
            unreachable!("DISTINCT is an aggregation")
        };
        let on_left = self.define_as("count", count_if(is_left.clone()), aggregates);
        let on_right = self.define_as("count", count_if(is_left.negated_if(true)), aggregates);
        Ok(Counted {
            rows,
            on_left,
            on_right,
        })
    }

    fn mark_side(&mut self, mut side: Relation, is_left: bool) -> Relation {
        let (id, column) = self.define("is_left", Type::Bool);
        side.fields.push(Field::new("is_left", column));
        side.plan = side
            .plan
            .then(Node::Compute(vec![(id, Expr::bool(is_left))]));
        side
    }

    /// Returns each row as often as `INTERSECT` or `EXCEPT` requires.
    fn keep_counted(
        &mut self,
        counted: Counted,
        operator: SetOperator,
        is_all: bool,
    ) -> Result<Relation> {
        let Counted {
            mut rows,
            on_left,
            on_right,
        } = counted;
        let copies = match operator {
            SetOperator::Intersect => Expr::new(
                Op::Extreme(Ordering::Less),
                vec![on_left, on_right],
                Type::Int8,
            ),
            _ if is_all => self.call("-", vec![on_left, on_right])?,
            _ => on_left.only_if(&on_right.compare(Comparison::Equal, Expr::int(0))),
        };
        let node = if is_all {
            self.repeat(copies)?
        } else {
            Node::Filter(vec![copies.compare(Comparison::Greater, Expr::int(0))])
        };
        rows.plan = rows.plan.then(node);
        if operator == SetOperator::Except {
            rows.plan = rows.plan.fenced();
        }
        Ok(rows)
    }

    /// Returns an operator that repeats each row.
    fn repeat(&mut self, copies: Expr) -> Result<Node> {
        let series = self.call("generate_series", vec![Expr::int(1), copies])?;
        let (id, _) = self.define("copy", Type::Int8);
        Ok(Node::Expand {
            calls: vec![(vec![id], series)],
            ordinality: None,
            keeps_empty: false,
        })
    }
}
