//! Finds the uses of tags for which no node is asked whether there are unreadable events.
//!
//! It examines a plan as it is about to run, when its scans have recorded the tags that they check. Every use
//! counts as unchecked, unless the scan below it has recorded its tags, or its join passes them as keys.

use super::{ColumnId, ColumnSet, Comparison, Expr, KeyTransfer, Node, Op, Plan, Program};

/// The columns of a statement that may have the tags of events, unchanged.
pub(crate) struct TagColumns(ColumnSet);

impl TagColumns {
    pub(crate) fn of(program: &Program) -> TagColumns {
        let steps = program.steps.iter().map(|step| &step.plan);
        let plans = steps.chain([&program.query]).flat_map(Plan::walk);
        let mut tags = ColumnSet::new();
        let mut copies = Vec::new();
        for plan in plans {
            if let Node::Scan(scan) = &plan.node {
                tags.extend(scan.tags_column());
            }
            copies.extend(copied_columns(program, &plan.node));
        }

        // Copies can form cycles, in a recursive query.
        copies.sort_unstable();
        let mut pending = Vec::from_iter(tags.iter().copied());
        while let Some(column) = pending.pop() {
            let first = copies.partition_point(|(source, _)| *source < column);
            for (_, copy) in copies[first..].iter().take_while(|it| it.0 == column) {
                if tags.insert(*copy) {
                    pending.push(*copy);
                }
            }
        }
        TagColumns(tags)
    }

    /// True if an optimized plan uses tags without a check, other than to return or to sort them.
    pub(crate) fn are_unchecked_in(&self, plan: &Plan) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let mut inputs = &plan.inputs[..];
        if let Node::Lateral { .. } = plan.node {
            if !plan.inputs[1].free_columns().is_disjoint(&self.0) {
                return true;
            }
            // Its scans get their conditions for each row, and each of those plans is examined.
            if plan.inputs[1].any(&|node| matches!(node, Node::Scan(_))) {
                inputs = &inputs[..1];
            }
        }
        let is_unchecked = !self.uses(&plan.node).is_empty()
            && self.are_unchecked_at(plan, plan.key_transfer().as_ref());
        is_unchecked || inputs.iter().any(|input| self.are_unchecked_in(input))
    }

    /// Examines only the top operator of a plan, which passes these keys.
    pub(crate) fn are_unchecked_at(&self, plan: &Plan, keys: Option<&KeyTransfer>) -> bool {
        let mut uses = self.uses(&plan.node).into_iter();
        uses.any(|(operation, column)| !is_checked(plan, keys, operation, column))
    }

    /// Returns the operations of an operator that read tags, each with the column that it reads.
    fn uses<'a>(&self, node: &'a Node) -> Vec<(&'a Expr, ColumnId)> {
        let tags_in = |expr: &Expr| expr.as_column().filter(|column| self.0.contains(column));
        let mut uses = Vec::new();
        for expr in node.expressions() {
            if !only_passes_columns(node) {
                uses.extend(tags_in(expr).map(|column| (expr, column)));
            }
            for operation in expr.walk() {
                let columns = operation.args.iter().filter_map(tags_in);
                uses.extend(columns.map(|column| (operation, column)));
            }
        }
        uses
    }
}

/// True if an operator computes nothing from an expression that is only a column.
fn only_passes_columns(node: &Node) -> bool {
    match node {
        Node::Compute(_) | Node::Sort(_) => true,
        // `DISTINCT` has no aggregates. `INTERSECT` and `EXCEPT` do.
        Node::Aggregate { aggregates, .. } => aggregates.is_empty(),
        _ => false,
    }
}

/// Returns pairs of a column and the one into which an operator copies it.
fn copied_columns(program: &Program, node: &Node) -> Vec<(ColumnId, ColumnId)> {
    let pairs = |sources: &[ColumnId], copies: &[ColumnId]| {
        Vec::from_iter(sources.iter().copied().zip(copies.iter().copied()))
    };
    match node {
        Node::Stored { step, columns } => pairs(&program.steps[*step].outputs, columns),
        Node::Union { columns, sources }
        | Node::Recursive {
            columns, sources, ..
        } => sources.iter().flat_map(|it| pairs(it, columns)).collect(),
        Node::Compute(definitions)
        | Node::Aggregate {
            keys: definitions, ..
        } => definitions
            .iter()
            .filter_map(|(copy, definition)| Some((definition.as_column()?, *copy)))
            .collect(),
        // An expression of these that reads tags is a use.
        Node::Scan(_)
        | Node::Values { .. }
        | Node::Filter(_)
        | Node::Join { .. }
        | Node::GroupJoin { .. }
        | Node::Lateral { .. }
        | Node::Window(_)
        | Node::Expand { .. }
        | Node::Sort(_)
        | Node::Number(_)
        | Node::Limit { .. } => Vec::new(),
    }
}

/// True if a node is asked for the unreadable events with the tags that an operation looks for in a column.
fn is_checked(plan: &Plan, keys: Option<&KeyTransfer>, operation: &Expr, column: ColumnId) -> bool {
    if !tests_whole_tags(operation) {
        return false;
    }
    match &plan.node {
        Node::Filter(_) => {
            matches!(&plan.inputs[0].node, Node::Scan(scan) if scan.checks_tags(operation))
        }
        Node::Join { conditions, .. } | Node::GroupJoin { conditions, .. } => {
            let mut parts = conditions.iter().flat_map(Expr::walk);
            keys.is_some_and(|keys| keys.are_tags_of(column))
                && parts.any(|part| std::ptr::eq(part, operation))
        }
        _ => false,
    }
}

fn tests_whole_tags(operation: &Expr) -> bool {
    match &operation.op {
        Op::Call(function) => ["@>", "<@", "&&", "array_position"].contains(&function.name),
        Op::Compare(comparison) | Op::Quantified { comparison, .. } => {
            *comparison == Comparison::Equal
        }
        _ => false,
    }
}
