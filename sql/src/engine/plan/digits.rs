//! Finds the columns whose values all come from casts to the same `numeric(precision, scale)`.
//!
//! A client such as DuckDB reads a `numeric` exactly only if it knows these digits. Otherwise it
//! rounds the values to floating-point numbers. The digits also decide which side gives `USING` its value.

use std::collections::HashMap;

use super::{ColumnId, Expr, Modifier, Node, Op, Plan, Program, Step};
use crate::engine::functions::aggregate::Fold;
use crate::engine::types::{Type, Value};

/// A precision and a scale.
pub(crate) type Digits = (i64, i64);

impl Program {
    /// Returns the digits of the columns for which they are known.
    pub(crate) fn digits(&self) -> HashMap<ColumnId, Digits> {
        let mut digits = KnownDigits::default();
        digits.add(&self.steps, &self.query);
        digits.known
    }
}

/// The digits of the columns of some plans.
#[derive(Default)]
pub(crate) struct KnownDigits {
    /// The result columns of each step.
    outputs: Vec<Vec<ColumnId>>,
    known: HashMap<ColumnId, Digits>,
}

impl KnownDigits {
    /// Adds the columns of a plan, and of the steps that it may use.
    pub(crate) fn add(&mut self, steps: &[Step], plan: &Plan) {
        self.outputs = steps.iter().map(|step| step.outputs.clone()).collect();
        for step in steps {
            self.visit(&step.plan);
        }
        self.visit(plan);
    }

    /// True if an expression has digits, or may get them from a subquery that has not been added.
    pub(crate) fn may_have(&self, expr: &Expr) -> bool {
        let is_subquery = |part: &Expr| matches!(part.op, Op::Step(_) | Op::Correlated(_));
        expr.ty.innermost() == Type::Numeric
            && (self.of(expr).is_some() || expr.walk().any(is_subquery))
    }

    fn visit(&mut self, plan: &Plan) {
        for input in &plan.inputs {
            self.visit(input);
        }
        match &plan.node {
            Node::Compute(definitions)
            | Node::GroupJoin {
                aggregates: definitions,
                ..
            } => self.define(definitions),
            Node::Aggregate { keys, aggregates } => {
                self.define(keys);
                self.define(aggregates);
            }
            Node::Values { columns, rows } => {
                for (index, id) in columns.iter().enumerate() {
                    self.set(*id, self.of_any(rows.iter().map(|row| &row[index])));
                }
            }
            Node::Stored { step, columns } => {
                self.unite(columns, &[self.outputs[*step].clone()]);
            }
            Node::Union { columns, sources }
            | Node::Recursive {
                columns, sources, ..
            } => self.unite(columns, sources),
            _ => {}
        }
    }

    fn set(&mut self, id: ColumnId, digits: Option<Digits>) {
        if let Some(digits) = digits {
            self.known.insert(id, digits);
        }
    }

    fn define(&mut self, definitions: &[(ColumnId, Expr)]) {
        for (id, expr) in definitions {
            self.set(*id, self.of(expr));
        }
    }

    fn unite(&mut self, columns: &[ColumnId], sources: &[Vec<ColumnId>]) {
        for (index, id) in columns.iter().enumerate() {
            let of_source = |source: &Vec<ColumnId>| self.known.get(source.get(index)?).copied();
            self.set(*id, common(sources.iter().map(of_source)));
        }
    }

    pub(crate) fn of(&self, expr: &Expr) -> Option<Digits> {
        match &expr.op {
            Op::Cast(Modifier::Digits { precision, scale }) => Some((*precision, *scale)),
            Op::Column(id) => self.known.get(id).copied(),
            Op::Step(step) => self.known.get(&self.outputs.get(*step)?[0]).copied(),
            Op::Coalesce | Op::Extreme(_) | Op::Array => self.of_any(expr.args.iter()),
            Op::Subscript | Op::Slice => self.of(&expr.args[0]),
            Op::Case => self.of_any(expr.args.chunks(2).filter_map(<[Expr]>::last)),
            // The value of a scalar subquery.
            Op::Aggregate(call) if matches!(call.fold, Fold::Only | Fold::First) => {
                self.of(&expr.args[1])
            }
            _ => None,
        }
    }

    /// Returns the digits of a value that may come from any of these expressions.
    fn of_any<'e>(&self, exprs: impl Iterator<Item = &'e Expr>) -> Option<Digits> {
        let not_null = exprs.filter(|expr| !matches!(expr.op, Op::Constant(Value::Null)));
        common(not_null.map(|expr| self.of(expr)))
    }
}

fn common(mut all: impl Iterator<Item = Option<Digits>>) -> Option<Digits> {
    let first = all.next()?;
    if all.all(|other| other == first) {
        first
    } else {
        None
    }
}
