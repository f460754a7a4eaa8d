//! Finds the columns whose values all come from casts to the same `numeric(precision, scale)`.
//!
//! A client such as DuckDB reads a `numeric` exactly only if it knows these digits. Otherwise it
//! rounds the values to floating-point numbers.

use std::collections::HashMap;

use super::{ColumnId, Expr, Modifier, Node, Op, Plan, Program, Step};
use crate::engine::functions::aggregate::Fold;
use crate::engine::types::Value;

/// A precision and a scale.
pub(crate) type Digits = (i64, i64);

impl Program {
    /// Returns the digits of the columns for which they are known.
    pub(crate) fn digits(&self) -> HashMap<ColumnId, Digits> {
        let mut search = Search {
            steps: &self.steps,
            known: HashMap::new(),
        };
        for step in &self.steps {
            search.visit(&step.plan);
        }
        search.visit(&self.query);
        search.known
    }
}

struct Search<'a> {
    steps: &'a [Step],
    known: HashMap<ColumnId, Digits>,
}

impl Search<'_> {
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
                self.unite(columns, std::slice::from_ref(&self.steps[*step].outputs));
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

    fn of(&self, expr: &Expr) -> Option<Digits> {
        match &expr.op {
            Op::Cast(Modifier::Digits { precision, scale }) => Some((*precision, *scale)),
            Op::Column(id) => self.known.get(id).copied(),
            Op::Step(step) => self.known.get(&self.steps[*step].outputs[0]).copied(),
            Op::Coalesce | Op::Extreme(_) => self.of_any(expr.args.iter()),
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
