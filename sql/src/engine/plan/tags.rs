//! Finds the conditions on tags that no scan can check for unreadable events.
//!
//! Scans and joins handle the conditions on the column `tags`, under any name. They cannot see those on values that
//! were computed from it, or on the stored rows of a `WITH` query.

use std::collections::HashMap;

use super::{ColumnId, Expr, Node, Plan, Program};
use crate::engine::types::Type;

/// How a column relates to the tags of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    /// It is the column of a scan, perhaps under another name.
    Scanned,
    Derived,
}

impl Program {
    /// True if a condition uses text that comes from tags, but is not the column of a scan.
    pub(crate) fn compares_derived_tags(&self) -> bool {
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
    /// Follows the tags through a plan. Returns true at a condition on derived ones.
    fn finds(&mut self, plan: &Plan) -> bool {
        if plan.inputs.iter().any(|input| self.finds(input)) {
            return true;
        }
        self.follow(&plan.node);

        let (Node::Filter(conditions)
        | Node::Join { conditions, .. }
        | Node::GroupJoin { conditions, .. }) = &plan.node
        else {
            return false;
        };
        let mut used = conditions.iter().flat_map(Expr::columns);
        used.any(|column| self.origins.get(&column) == Some(&Origin::Derived))
    }

    /// Records the origins of the columns that an operator adds.
    fn follow(&mut self, node: &Node) {
        match node {
            Node::Scan(scan) if scan.reads_events() => {
                let is_tags = |column: &&ColumnId| scan.column_name(**column) == Some("tags");
                let tags = scan.columns.iter().filter(is_tags);
                self.origins
                    .extend(tags.map(|column| (*column, Origin::Scanned)));
            }
            Node::Stored { step, columns } => {
                let step = &self.program.steps[*step];
                let least = if step.runs_ahead() {
                    Origin::Derived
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
            | Node::Window(definitions)
            | Node::GroupJoin {
                aggregates: definitions,
                ..
            } => self.define_all(definitions),
            Node::Aggregate { keys, aggregates } => {
                self.define_all(keys);
                self.define_all(aggregates);
            }
            Node::Expand { calls, .. } => {
                for (columns, call) in calls {
                    for column in columns {
                        self.define(*column, call);
                    }
                }
            }
            Node::Scan(_)
            | Node::Values { .. }
            | Node::Filter(_)
            | Node::Join { .. }
            | Node::Lateral { .. }
            | Node::Sort(_)
            | Node::Number(_)
            | Node::Limit { .. } => {}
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

    fn define_all(&mut self, definitions: &[(ColumnId, Expr)]) {
        for (column, definition) in definitions {
            self.define(*column, definition);
        }
    }

    fn define(&mut self, column: ColumnId, definition: &Expr) {
        if let Some(source) = definition.as_column() {
            return self.copy(&[column], &[source], Origin::Scanned);
        }
        // A number, such as a count of tags, cannot name one.
        let is_text = matches!(
            self.program.columns[column].1,
            Type::Text | Type::Array(&Type::Text)
        );
        let used = definition.columns();
        if is_text && used.iter().any(|used| self.origins.contains_key(used)) {
            self.origins.insert(column, Origin::Derived);
        }
    }
}
