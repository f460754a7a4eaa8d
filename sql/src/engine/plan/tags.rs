//! Finds the uses of tags for which no scan can check whether there are unreadable events.
//!
//! Scans and joins handle the conditions that test the column `tags`, under any name. Any other expression with
//! that column may select by tag too, and so may a test of the stored rows of a `WITH` query.

use std::collections::HashMap;

use super::{ColumnId, Expr, Node, Op, Plan, Program};
use crate::engine::types::Type;

/// Where a column with the tags of events comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Scanned,
    Stored,
}

impl Program {
    /// True if it uses tags other than to return them, or to test them where a scan or a join notices it.
    pub(crate) fn has_unchecked_tags(&self) -> bool {
        let mut search = Search {
            program: self,
            origins: HashMap::new(),
        };
        let steps = self.steps.iter().map(|step| &step.plan);
        steps.chain([&self.query]).any(|plan| search.finds(plan))
    }
}

struct Search<'a> {
    program: &'a Program,
    /// The columns so far that have tags.
    origins: HashMap<ColumnId, Origin>,
}

impl Search<'_> {
    /// Follows the tags through a plan. Returns true at their first unchecked use.
    fn finds(&mut self, plan: &Plan) -> bool {
        if plan.inputs.iter().any(|input| self.finds(input)) {
            return true;
        }
        self.follow(&plan.node);

        let conditions: &[Expr] = match &plan.node {
            Node::Filter(conditions)
            | Node::Join { conditions, .. }
            | Node::GroupJoin { conditions, .. } => conditions,
            _ => &[],
        };
        plan.node.expressions().into_iter().any(|expr| {
            let is_condition = conditions.iter().any(|it| std::ptr::eq(it, expr));
            let mut operations = expr.walk();
            operations.any(|operation| self.is_unchecked(operation, is_condition))
        })
    }

    fn is_unchecked(&self, operation: &Expr, is_in_condition: bool) -> bool {
        let operands = operation.args.iter().filter_map(Expr::as_column);
        match operands.filter_map(|id| self.origins.get(&id)).max() {
            None => false,
            Some(Origin::Scanned) => !(is_in_condition && is_test(operation)),
            Some(Origin::Stored) => true,
        }
    }

    /// Records which of the columns that an operator adds have tags.
    fn follow(&mut self, node: &Node) {
        match node {
            Node::Scan(scan) if scan.reads_events() => {
                for column in &scan.columns {
                    if scan.column_name(*column) == Some("tags") {
                        self.origins.insert(*column, Origin::Scanned);
                    }
                }
            }
            Node::Stored { step, columns } => {
                let step = &self.program.steps[*step];
                let least = if step.runs_ahead() {
                    Origin::Stored
                } else {
                    Origin::Scanned
                };
                self.copy(columns, &step.outputs, least);
            }
            Node::Union { columns, sources }
            | Node::Recursive {
                columns, sources, ..
            } => {
                for source in sources {
                    self.copy(columns, source, Origin::Scanned);
                }
            }
            Node::Compute(definitions)
            | Node::Aggregate {
                keys: definitions, ..
            } => {
                for (column, definition) in definitions {
                    self.copy(
                        &[*column],
                        definition.as_column().as_slice(),
                        Origin::Scanned,
                    );
                }
            }
            _ => {}
        }
    }

    fn copy(&mut self, columns: &[ColumnId], sources: &[ColumnId], least: Origin) {
        for (column, source) in columns.iter().zip(sources) {
            if let Some(origin) = self.origins.get(source).copied() {
                let known = self.origins.entry(*column).or_insert(least);
                *known = origin.max(*known);
            }
        }
    }
}

/// True if an operation compares an array with whole tags.
fn is_test(operation: &Expr) -> bool {
    match &operation.op {
        Op::Call(function) if function.name == "array_position" => true,
        _ => operation.ty == Type::Bool,
    }
}
