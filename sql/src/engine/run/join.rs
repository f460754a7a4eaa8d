//! Joins and correlated subqueries, on DataFusion's hash and nested loop joins or on [our own](super::lookup_join).
//!
//! One side is read completely before the other one starts. Only the nested loop join can spill it to a file.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Int64Array, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use datafusion_common::Result as DataFusionResult;
use datafusion_common::{JoinSide, JoinType, NullEquality};
use datafusion_expr::ColumnarValue;
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion_physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, PartitionMode};
use futures::{StreamExt, TryStreamExt};

use super::flow::{Flow, Layout};
use super::join_keys::JoinKeys;
use super::{Runner, and_used};
use crate::engine::error::Result;
use crate::engine::functions::aggregate::Fold;
use crate::engine::plan::{ColumnId, ColumnSet, Direction, Expr, JoinKind, Node, Op, Plan};
use crate::engine::types::Type;

/// Returns the kind of a join whose inputs are exchanged.
fn mirrored(kind: JoinKind) -> JoinKind {
    match kind {
        JoinKind::Left => JoinKind::Right,
        JoinKind::Right => JoinKind::Left,
        JoinKind::Inner | JoinKind::Full => kind,
    }
}

fn join_type(kind: JoinKind) -> JoinType {
    match kind {
        JoinKind::Inner => JoinType::Inner,
        JoinKind::Left => JoinType::Left,
        JoinKind::Right => JoinType::Right,
        JoinKind::Full => JoinType::Full,
    }
}

impl Runner {
    pub(super) fn join_plans(
        self: &Arc<Self>,
        plan: &Plan,
        kind: JoinKind,
        conditions: &[Expr],
        needed: &ColumnSet,
    ) -> Result<Flow> {
        let [left, right] = self.start_sides(plan, &and_used(needed, conditions))?;
        self.join(left, right, kind, conditions, plan)
    }

    /// Joins two flows, which stand for the inputs of `plan`.
    fn join(
        self: &Arc<Self>,
        left: Flow,
        right: Flow,
        kind: JoinKind,
        conditions: &[Expr],
        plan: &Plan,
    ) -> Result<Flow> {
        // All operators keep their left input in memory.
        let (kept, streamed, kind) = match plan.kept_side() {
            0 => (left, right, kind),
            _ => (right, left, mirrored(kind)),
        };

        // Conditions that cannot fail come first, because they may protect the others.
        let mut conditions = conditions.to_vec();
        conditions.sort_by_key(Expr::may_fail);

        let keys = JoinKeys::of(&conditions, [&kept.layout, &streamed.layout]);
        if keys.are_plain() {
            return self.plain_join(kept, streamed, join_type(kind), keys);
        }
        Ok(self.lookup_join(kept, streamed, kind, conditions, keys))
    }

    /// Runs DataFusion's hash join, or its nested loop join if there are no keys.
    fn plain_join(
        self: &Arc<Self>,
        kept: Flow,
        streamed: Flow,
        join_type: JoinType,
        keys: JoinKeys,
    ) -> Result<Flow> {
        let JoinKeys {
            equalities, others, ..
        } = keys;
        let operands = |side: usize| equalities.iter().map(move |it| it[side].clone().keyed());
        let (kept, kept_keys) = self.materialize(self.with_a_column(kept), operands(0));
        let (streamed, streamed_keys) = self.materialize(self.with_a_column(streamed), operands(1));
        let mut keys = Vec::new();
        for (kept_key, streamed_key) in kept_keys.iter().zip(&streamed_keys) {
            keys.push((
                kept.layout.physical(kept_key)?,
                streamed.layout.physical(streamed_key)?,
            ));
        }

        let layout = Layout::new(kept.layout.iter().chain(streamed.layout.iter()));
        let filter = self.join_filter(others, &kept.layout, &streamed.layout);
        let kept = kept.into_operator()?;
        let streamed = streamed.into_operator()?;
        if keys.is_empty() {
            return self.execute(
                &NestedLoopJoinExec::try_new(kept, streamed, filter, &join_type, None)?,
                layout,
            );
        }
        let mode = PartitionMode::CollectLeft;
        let join = HashJoinExec::try_new(
            kept,
            streamed,
            keys,
            filter,
            &join_type,
            None,
            mode,
            NullEquality::NullEqualsNothing,
            false,
        )?;
        self.execute(&join, layout)
    }

    fn join_filter(
        self: &Arc<Self>,
        conditions: Vec<Expr>,
        left: &Layout,
        right: &Layout,
    ) -> Option<JoinFilter> {
        if conditions.is_empty() {
            return None;
        }
        // The filter gets at least one column, so that its batches have a length.
        let used = and_used(&ColumnSet::from([left.columns[0]]), &conditions);
        let mut columns = Vec::new();
        let mut indexes = Vec::new();
        for (side, layout) in [(JoinSide::Left, left), (JoinSide::Right, right)] {
            for (index, column) in layout
                .iter()
                .enumerate()
                .filter(|(_, (id, _))| used.contains(id))
            {
                columns.push(column);
                indexes.push(ColumnIndex { index, side });
            }
        }
        let layout = Layout::new(columns);
        let schema = Arc::clone(&layout.schema);
        Some(JoinFilter::new(
            Arc::new(Conditions {
                runner: Arc::clone(self),
                layout,
                conditions,
            }),
            indexes,
            schema,
        ))
    }

    /// Reads all rows before it returns the first. They keep their order, and may spill to files.
    pub(super) fn buffer(self: &Arc<Self>, input: Flow) -> Result<Flow> {
        let number = self.temporary();
        self.sort_by_number(numbered(input, number), number)
    }

    fn sort_by_number(self: &Arc<Self>, input: Flow, number: ColumnId) -> Result<Flow> {
        let order = [(Expr::column(number, Type::Int8), Direction::default())];
        self.sort_unstable(input, &order, None)
    }

    /// Numbers the outer rows, joins their matches, and groups by that number again. The rows keep
    /// their order, which may be that of a subquery with `ORDER BY`.
    pub(super) fn group_join(
        self: &Arc<Self>,
        plan: &Plan,
        guard: Option<&Expr>,
        conditions: &[Expr],
        mut aggregates: Vec<(ColumnId, Expr)>,
        needed: &ColumnSet,
    ) -> Result<Flow> {
        if aggregates.is_empty() {
            return self.start(&plan.inputs[0], needed);
        }
        let conditions = Vec::from_iter(guard.into_iter().chain(conditions).cloned());
        let calls = aggregates.iter().map(|(_, call)| call);
        let number = self.temporary();
        let mut used = and_used(needed, conditions.iter().chain(calls));
        used.insert(number);

        // An outer row without matches stays, but its aggregates ignore it.
        let (joined, is_match) = if plan.calls_for_each_row() {
            self.match_calls(plan, conditions, &used, number)?
        } else {
            self.match_rows(plan, &conditions, &used, number)?
        };
        for (_, aggregate) in &mut aggregates {
            aggregate.args[0] = aggregate.args[0].clone().only_if(&is_match);
        }

        let outer_columns = self.layout(&Vec::from_iter(needed & &plan.inputs[0].outputs()));
        let mut keys = vec![Expr::column(number, Type::Int8)];
        for (id, ty) in outer_columns.iter() {
            let column = Expr::column(id, ty);
            if ty.needs_key() {
                // As a key, the value could become one that is only equal, such as 0 for -0.
                aggregates.push((id, column.folded("first", Fold::First, Vec::new(), ty)));
            } else {
                keys.push(column);
            }
        }
        let grouped = self.aggregate(joined, &keys, aggregates)?;
        self.sort_by_number(grouped, number)
    }

    /// Pairs the numbered outer rows with their matches. Also returns the test for a real match.
    fn match_rows(
        self: &Arc<Self>,
        plan: &Plan,
        conditions: &[Expr],
        used: &ColumnSet,
        number: ColumnId,
    ) -> Result<(Flow, Expr)> {
        let [outer, inner] = self.start_sides(plan, used)?;
        let outer = numbered(outer, number);
        let (marked, marker) = self.materialize(inner, [Expr::bool(true)]);
        let joined = self.join(outer, marked, JoinKind::Left, conditions, plan)?;
        Ok((joined, Expr::test(Op::IsNull, marker).negated_if(true)))
    }

    /// Like [`Runner::match_rows`], for a subquery whose only table is a function of the outer row.
    fn match_calls(
        self: &Arc<Self>,
        plan: &Plan,
        mut conditions: Vec<Expr>,
        used: &ColumnSet,
        number: ColumnId,
    ) -> Result<(Flow, Expr)> {
        let (outer, inner) = plan.sides();
        let Node::Expand {
            calls, ordinality, ..
        } = &inner.node
        else {
            unreachable!("the subquery is a function call")
        };
        let outer = numbered(self.start(outer, &(used | &inner.free_columns()))?, number);
        let marker = ordinality.unwrap_or_else(|| self.temporary());
        let joined = self.expand(outer, calls.clone(), Some(marker), true, used);

        let is_padding = Expr::test(Op::IsNull, vec![Expr::column(marker, Type::Int8)]);
        conditions.insert(0, is_padding.negated_if(true));
        Ok((joined, Expr::test(Op::And, conditions)))
    }
}

/// Adds a column with the number of each row.
pub(super) fn numbered(input: Flow, column: ColumnId) -> Flow {
    let layout = Layout::new(input.layout.iter().chain([(column, Type::Int8)]));
    let mut next = 0;
    let pages = input.batches.map_ok(move |batch| {
        let first = next;
        next += batch.num_rows() as i64;
        let mut arrays = batch.columns().to_vec();
        arrays.push(Arc::new(Int64Array::from_iter_values(first..next)));
        (batch.num_rows(), arrays)
    });
    Flow::from_pages(layout, pages.boxed())
}

/// The conditions of a join that are no equalities, as an expression for DataFusion.
struct Conditions {
    runner: Arc<Runner>,
    layout: Layout,
    conditions: Vec<Expr>,
}

impl PhysicalExpr for Conditions {
    fn data_type(&self, _: &Schema) -> DataFusionResult<DataType> {
        Ok(DataType::Boolean)
    }

    fn nullable(&self, _: &Schema) -> DataFusionResult<bool> {
        Ok(false)
    }

    fn evaluate(&self, batch: &RecordBatch) -> DataFusionResult<ColumnarValue> {
        // A join may test pairs for a long time without returning a batch.
        self.runner.check_canceled()?;
        let passes = self
            .layout
            .test(batch, &self.conditions, self.runner.context())?;
        Ok(ColumnarValue::Array(Arc::new(passes)))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        Vec::new()
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn PhysicalExpr>>,
    ) -> DataFusionResult<Arc<dyn PhysicalExpr>> {
        Ok(self)
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("join conditions")
    }
}

impl fmt::Debug for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.conditions.fmt(f)
    }
}

impl PartialEq for Conditions {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Conditions {}

impl Hash for Conditions {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.layout.columns.hash(state);
    }
}
