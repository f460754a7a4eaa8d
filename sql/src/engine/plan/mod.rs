//! The plan of a statement: a tree of relational operators over typed expressions.
//!
//! Every column of a statement has its own [`ColumnId`], and keeps it in all operators above the one
//! that defines it. So an expression means the same wherever its columns are available, and can be
//! moved without renaming.

mod digits;
mod estimate;
mod evaluate;
mod explain;
mod expr;
mod joins;
mod keys;
mod optimize;
mod pushdown;
mod tags;

use std::cmp::Ordering;
use std::collections::BTreeSet;

pub(crate) use self::digits::{Digits, KnownDigits};
pub(crate) use self::evaluate::Row;
pub(crate) use self::explain::Explainer;
pub(crate) use self::expr::{Comparison, Correlated, Expr, Modifier, Op, WindowUse};
pub(crate) use self::keys::{KEYS_MAX, KeyTransfer};
pub(crate) use self::optimize::Optimizer;
pub(crate) use self::tags::TagColumns;
use super::tables::Scan;
use super::types::{Type, Value};

/// An index into [`Program::columns`].
pub(crate) type ColumnId = usize;
pub(crate) type ColumnSet = BTreeSet<ColumnId>;

/// A statement whose names and types are resolved.
#[derive(Debug)]
pub(crate) struct Program {
    /// The name and the type of each column. Names are only for `EXPLAIN`.
    pub(crate) columns: Vec<(String, Type)>,
    /// What runs before the main query, in this order. A step uses only earlier ones.
    pub(crate) steps: Vec<Step>,
    pub(crate) query: Plan,
    /// The columns of the result, with their names.
    pub(crate) outputs: Vec<(String, ColumnId)>,
}

/// A query that runs once, and whose result is kept in memory.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) kind: StepKind,
    pub(crate) plan: Plan,
    pub(crate) outputs: Vec<ColumnId>,
}

impl Step {
    /// Returns a copy of the plan whose results are in these columns.
    pub(crate) fn inlined(&self, columns: Vec<ColumnId>) -> Plan {
        // A union of one input only renames its columns.
        let sources = vec![self.outputs.clone()];
        self.plan.clone().then(Node::Union { columns, sources })
    }

    /// True if it runs before the main query. The other `WITH` queries are inlined or unused.
    pub(crate) fn runs_ahead(&self) -> bool {
        matches!(self.kind, StepKind::Value | StepKind::Table { uses: 2.. })
            && self.plan.free_columns().is_empty()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepKind {
    /// A subquery that returns one value, for [`Op::Step`].
    Value,
    /// A `WITH` query, for [`Node::Stored`], with the number of its uses. With one use it is inlined.
    Table { uses: usize },
    /// The rows of the previous iteration of a [`Node::Recursive`]. It has no plan of its own, and its
    /// outputs are those of that operator, or of the first term while the second is bound.
    WorkTable { uses: usize },
}

/// An operator and its inputs.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) node: Node,
    pub(crate) inputs: Vec<Plan>,
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Scan(Box<Scan>),
    Values {
        columns: Vec<ColumnId>,
        rows: Vec<Vec<Expr>>,
    },
    /// The rows of a step.
    Stored {
        step: usize,
        columns: Vec<ColumnId>,
    },
    /// Keeps the rows that satisfy all conditions. Each is evaluated only if the earlier ones hold.
    Filter(Vec<Expr>),
    /// Adds columns.
    Compute(Vec<(ColumnId, Expr)>),
    Join {
        kind: JoinKind,
        conditions: Vec<Expr>,
    },
    /// Adds to each row of the first input aggregates over the rows of the second that match it.
    /// Only if the second input is a function call may it use the columns of the first.
    GroupJoin {
        /// A column of the first input that is true or NULL. A row with NULL matches nothing.
        guard: Option<Expr>,
        conditions: Vec<Expr>,
        aggregates: Vec<(ColumnId, Expr)>,
        /// True if a filter above drops the rows without a match, as that of `EXISTS` does.
        requires_match: bool,
    },
    /// Joins each row of the first input with the rows that the second returns for it. The second
    /// uses the columns of the first, and is optimized only when their values are known.
    Lateral {
        /// True if a row without such rows stays, with NULL.
        keeps_empty: bool,
    },
    /// Without keys it returns exactly one row.
    Aggregate {
        keys: Vec<(ColumnId, Expr)>,
        aggregates: Vec<(ColumnId, Expr)>,
    },
    /// Adds the results of window functions that have the same partitions and order.
    Window(Vec<(ColumnId, Expr)>),
    /// Repeats each row for the rows of set-returning functions, which run side by side.
    Expand {
        calls: Vec<(Vec<ColumnId>, Expr)>,
        ordinality: Option<ColumnId>,
        keeps_empty: bool,
    },
    Sort(Vec<(Expr, Direction)>),
    /// Adds a column that increases from row to row. Only a sort reads it, so it may have gaps.
    Number(ColumnId),
    /// NULL means no offset, or no limit.
    Limit {
        offset: Expr,
        count: Expr,
    },
    /// The rows of all inputs. `sources` has the columns to take from each.
    Union {
        columns: Vec<ColumnId>,
        sources: Vec<Vec<ColumnId>>,
    },
    /// Like a union of two inputs. The second runs until it adds no rows, and reads those of the
    /// previous iteration from `work_table`.
    Recursive {
        columns: Vec<ColumnId>,
        sources: Vec<Vec<ColumnId>>,
        work_table: usize,
        is_distinct: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
}

impl JoinKind {
    /// True if the join may replace a row of the input with this index by NULL.
    pub(crate) fn pads(self, input: usize) -> bool {
        match self {
            JoinKind::Inner => false,
            JoinKind::Left => input == 1,
            JoinKind::Right => input == 0,
            JoinKind::Full => true,
        }
    }
}

/// The direction of a sort key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Direction {
    pub(crate) descending: bool,
    pub(crate) nulls_first: bool,
}

impl Direction {
    pub(crate) fn compare(self, left: &Value<'_>, right: &Value<'_>) -> Ordering {
        let is_reversed = if left.is_null() || right.is_null() {
            self.nulls_first
        } else {
            self.descending
        };
        if is_reversed {
            right.compare(left)
        } else {
            left.compare(right)
        }
    }

    pub(crate) fn compare_rows(
        order: &[Direction],
        left: &[Value<'_>],
        right: &[Value<'_>],
    ) -> Ordering {
        let mut orderings = order
            .iter()
            .zip(left)
            .zip(right)
            .map(|((direction, left), right)| direction.compare(left, right));
        orderings
            .find(|ordering| ordering.is_ne())
            .unwrap_or(Ordering::Equal)
    }
}

impl Plan {
    pub(crate) fn leaf(node: Node) -> Plan {
        Plan {
            node,
            inputs: Vec::new(),
        }
    }

    pub(crate) fn of_scan(scan: Scan) -> Plan {
        Plan::leaf(Node::Scan(Box::new(scan)))
    }

    /// Returns a plan for one row without columns.
    pub(crate) fn unit() -> Plan {
        Plan::leaf(Node::Values {
            columns: Vec::new(),
            rows: vec![Vec::new()],
        })
    }

    /// Makes this plan the input of an operator, unless that would do nothing.
    pub(crate) fn then(self, node: Node) -> Plan {
        match &node {
            Node::Filter(conditions) if conditions.is_empty() => self,
            Node::Compute(columns) if columns.is_empty() => self,
            Node::Sort(keys) if keys.is_empty() => self,
            _ => Plan {
                node,
                inputs: vec![self],
            },
        }
    }

    pub(crate) fn with(self, other: Plan, node: Node) -> Plan {
        Plan {
            node,
            inputs: vec![self, other],
        }
    }

    /// Keeps the first `count` rows.
    pub(crate) fn limited(self, count: Expr) -> Plan {
        let offset = Expr::null(Type::Int8);
        self.then(Node::Limit { offset, count })
    }

    /// Keeps conditions from moving into the plan if they could tell apart the rows of one of its groups.
    pub(crate) fn fenced(self) -> Plan {
        if self.any(&Node::merges_different_values) {
            return self.limited(Expr::null(Type::Int8));
        }
        self
    }

    /// Replaces the plan by its first input.
    pub(crate) fn remove_operator(&mut self) {
        *self = self.inputs.swap_remove(0);
    }

    /// Returns the inputs of a join.
    pub(crate) fn sides(&self) -> (&Plan, &Plan) {
        (&self.inputs[0], &self.inputs[1])
    }

    /// Returns the inputs that are optimized with the plan: all but the second of a lateral join.
    fn settled_inputs(&mut self) -> &mut [Plan] {
        match self.node {
            Node::Lateral { .. } => &mut self.inputs[..1],
            _ => &mut self.inputs,
        }
    }

    /// Returns this plan and all below it.
    pub(crate) fn walk(&self) -> impl Iterator<Item = &Plan> {
        let mut pending = vec![self];
        std::iter::from_fn(move || {
            let next = pending.pop()?;
            pending.extend(&next.inputs);
            Some(next)
        })
    }

    pub(crate) fn is_volatile(&self) -> bool {
        self.any(&|node| node.expressions().into_iter().any(Expr::is_volatile))
    }

    /// Replaces a column of an outer query by another column or a constant.
    pub(crate) fn replace_column(&mut self, id: ColumnId, replacement: &Op) {
        for expr in self.node.expressions_mut() {
            expr.replace_column(id, replacement);
        }
        for input in &mut self.inputs {
            input.replace_column(id, replacement);
        }
    }

    /// True if the operator returns one row for each row of its first input, in the same order.
    pub(crate) fn keeps_row_count(&self) -> bool {
        match self.node {
            Node::Compute(_) => true,
            Node::Lateral { keeps_empty } => keeps_empty && self.inputs[1].has_at_most_one_row(),
            _ => false,
        }
    }

    fn has_at_most_one_row(&self) -> bool {
        match &self.node {
            Node::Aggregate { keys, .. } => keys.is_empty(),
            Node::Limit { .. } if self.node.rows_needed() == Some(1) => true,
            Node::Limit { .. } | Node::Compute(_) | Node::Filter(_) => {
                self.inputs[0].has_at_most_one_row()
            }
            _ => false,
        }
    }

    /// Returns the first input.
    pub(crate) fn into_input(mut self) -> Plan {
        self.inputs.swap_remove(0)
    }

    /// Returns the columns of the rows that the plan returns.
    pub(crate) fn outputs(&self) -> ColumnSet {
        let mut outputs = Vec::new();
        let mut pending = vec![self];
        while let Some(plan) = pending.pop() {
            outputs.extend(plan.node.defined());
            match plan.node {
                Node::Aggregate { .. } | Node::Union { .. } | Node::Recursive { .. } => {}
                Node::GroupJoin { .. } => pending.push(&plan.inputs[0]),
                _ => pending.extend(&plan.inputs),
            }
        }
        outputs.into_iter().collect()
    }

    /// Returns the columns that the plan uses but does not define: those of an outer query.
    pub(crate) fn free_columns(&self) -> ColumnSet {
        let mut used = ColumnSet::new();
        let mut defined = ColumnSet::new();
        for plan in self.walk() {
            used.extend(plan.node.expressions().into_iter().flat_map(Expr::columns));
            defined.extend(plan.node.defined());
        }
        &used - &defined
    }

    /// True if the plan is nothing but a function in `FROM`.
    pub(crate) fn is_function_call(&self) -> bool {
        matches!(self.node, Node::Expand { .. })
            && matches!(&self.inputs[0].node, Node::Values { columns, .. } if columns.is_empty())
    }

    /// True for a [`Node::GroupJoin`] whose second input is a function of the rows of the first.
    pub(crate) fn calls_for_each_row(&self) -> bool {
        !self.inputs[1].free_columns().is_empty()
    }

    pub(crate) fn any(&self, test: &impl Fn(&Node) -> bool) -> bool {
        test(&self.node) || self.inputs.iter().any(|input| input.any(test))
    }
}

/// Lists the expressions of a node, by shared or by exclusive reference.
macro_rules! expressions {
    ($node:expr, $iter:ident) => {
        match $node {
            Node::Scan(scan) => scan.as_of.$iter().collect(),
            Node::Values { rows, .. } => rows.$iter().flatten().collect(),
            Node::Filter(conditions) | Node::Join { conditions, .. } => {
                conditions.$iter().collect()
            }
            Node::Compute(columns) | Node::Window(columns) => {
                columns.$iter().map(|(_, expr)| expr).collect()
            }
            Node::GroupJoin {
                guard,
                conditions,
                aggregates,
                requires_match: _,
            } => guard
                .$iter()
                .chain(conditions)
                .chain(aggregates.$iter().map(|(_, expr)| expr))
                .collect(),
            Node::Aggregate { keys, aggregates } => keys
                .$iter()
                .chain(aggregates)
                .map(|(_, expr)| expr)
                .collect(),
            Node::Expand { calls, .. } => calls.$iter().map(|(_, expr)| expr).collect(),
            Node::Sort(keys) => keys.$iter().map(|(expr, _)| expr).collect(),
            Node::Limit { offset, count } => vec![offset, count],
            Node::Stored { .. }
            | Node::Number(_)
            | Node::Lateral { .. }
            | Node::Union { .. }
            | Node::Recursive { .. } => Vec::new(),
        }
    };
}

impl Node {
    pub(crate) fn expressions(&self) -> Vec<&Expr> {
        expressions!(self, iter)
    }

    pub(crate) fn expressions_mut(&mut self) -> Vec<&mut Expr> {
        expressions!(self, iter_mut)
    }

    /// True if it has groups or partitions whose keys can be equal and yet differ, like 1.0 and 1.00.
    fn merges_different_values(&self) -> bool {
        let needs_key = |key: &Expr| key.ty.needs_key();
        match self {
            Node::Aggregate { keys, .. } => keys.iter().map(|(_, key)| key).any(needs_key),
            Node::Window(calls) => calls
                .iter()
                .flat_map(|(_, call)| call.partition())
                .any(needs_key),
            _ => false,
        }
    }

    /// Returns the columns that this operator adds.
    pub(crate) fn defined(&self) -> Vec<ColumnId> {
        match self {
            Node::Scan(scan) => scan.columns.clone(),
            Node::Number(column) => vec![*column],
            Node::Values { columns, .. }
            | Node::Stored { columns, .. }
            | Node::Union { columns, .. }
            | Node::Recursive { columns, .. } => columns.clone(),
            Node::Compute(columns)
            | Node::Window(columns)
            | Node::GroupJoin {
                aggregates: columns,
                ..
            } => columns.iter().map(|(id, _)| *id).collect(),
            Node::Aggregate { keys, aggregates } => {
                keys.iter().chain(aggregates).map(|(id, _)| *id).collect()
            }
            Node::Expand {
                calls, ordinality, ..
            } => calls
                .iter()
                .flat_map(|(ids, _)| ids)
                .chain(ordinality)
                .copied()
                .collect(),
            Node::Filter(_)
            | Node::Join { .. }
            | Node::Lateral { .. }
            | Node::Sort(_)
            | Node::Limit { .. } => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests;
