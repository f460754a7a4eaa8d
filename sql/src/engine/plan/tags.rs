//! Finds the uses of tags for which no scan can check whether there are unreadable events.
//!
//! Scans and joins handle the conditions that test the column `tags`, under any name. Any other expression with
//! that column may select by tag too, and so may a test that cannot move down to its scan.

use std::collections::HashMap;

use super::{ColumnId, Comparison, Expr, JoinKind, Node, Op, Plan, Program};

/// Where a column with the tags of events comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Scanned,
    /// It has passed an operator below which a condition may not move.
    Detached,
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

        if self.uses_tags_unchecked(plan) {
            return true;
        }

        if detaches(&plan.node) {
            for column in plan.outputs() {
                self.origins
                    .entry(column)
                    .and_modify(|origin| *origin = Origin::Detached);
            }
        }
        false
    }

    /// Examines the top operator of a plan.
    fn uses_tags_unchecked(&self, plan: &Plan) -> bool {
        let conditions: &[Expr] = match &plan.node {
            Node::Filter(conditions)
            | Node::Join { conditions, .. }
            | Node::GroupJoin { conditions, .. } => conditions,
            Node::Lateral { .. } => {
                let passed = plan.inputs[1].free_columns();
                return passed
                    .iter()
                    .any(|column| self.origins.contains_key(column));
            }
            _ => &[],
        };
        plan.node.expressions().into_iter().any(|expr| {
            let is_condition = conditions.iter().any(|it| std::ptr::eq(it, expr));
            expr.walk()
                .any(|operation| match self.origin_of_operands(operation) {
                    None => false,
                    Some(Origin::Scanned) => !is_condition || !is_checked_test(plan, operation),
                    Some(Origin::Detached) => true,
                })
        })
    }

    fn origin_of_operands(&self, operation: &Expr) -> Option<Origin> {
        let operands = operation.args.iter().filter_map(Expr::as_column);
        operands
            .filter_map(|id| self.origins.get(&id))
            .max()
            .copied()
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
                    Origin::Detached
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

/// True if a condition on the outputs of an operator may have to stay above it.
fn detaches(node: &Node) -> bool {
    match node {
        Node::Join { kind, .. } => *kind != JoinKind::Inner,
        Node::Limit { .. }
        | Node::Window(_)
        | Node::Aggregate { .. }
        | Node::Number(_)
        | Node::Lateral { .. }
        | Node::Recursive { .. } => true,
        _ => false,
    }
}

/// True if an operation compares tags with whole ones that are constant, or come from the other side of a join.
fn is_checked_test(plan: &Plan, operation: &Expr) -> bool {
    let is_test = match &operation.op {
        Op::Call(function) => ["@>", "<@", "&&", "array_position"].contains(&function.name),
        Op::Compare(comparison) | Op::Quantified { comparison, .. } => {
            *comparison == Comparison::Equal
        }
        _ => false,
    };
    let columns = operation.columns();
    let is_join = |node: &Node| matches!(node, Node::Join { .. } | Node::GroupJoin { .. });
    let mut tables = plan.walk().filter(|part| !part.any(&is_join));
    let is_within_a_row =
        columns.len() > 1 && tables.any(|table| columns.is_subset(&table.outputs()));
    is_test && !is_within_a_row
}
