//! Runs a plan as streams of Arrow batches.
//!
//! DataFusion sorts, groups and joins, within the memory pool of the session, and spills to files.
//! It sees only columns whose Arrow order is PostgreSQL's; all expressions are evaluated here.
//!
//! Every operator is lazy, returns one stream, and reads one input at a time.

mod aggregate;
mod expand;
mod flow;
mod join;
mod join_keys;
mod keys;
mod lateral;
mod lookup_join;
mod output;
mod program;
mod stored;
mod window;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arrow::compute::SortOptions;
use datafusion_execution::TaskContext;
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion_physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion_physical_plan::sorts::sort::SortExec;
use futures::{StreamExt, TryStreamExt, future, stream};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use self::flow::{Batches, Flow, Layout};
pub(crate) use self::output::Output;
pub(crate) use self::program::{Mode, Statement};
use self::stored::Stored;
use super::error::{Error, Result, code};
use super::functions::Context;
use super::plan::{ColumnId, ColumnSet, Direction, Expr, Node, Plan, Row, TagColumns};
use super::tables::{Scan, Snapshot};
use super::types::{Type, Value, arrays};

/// The largest limit for which a sort keeps only its first rows. Such a sort cannot spill.
const TOP_ROWS_MAX: u64 = 100_000;

/// What the operators of one statement share.
struct Runner {
    snapshot: Arc<Snapshot>,
    task: Arc<TaskContext>,
    /// The number of batches for which expressions are evaluated at the same time.
    threads: usize,
    /// The type of each column of the plan.
    types: Vec<Type>,
    next_column: AtomicUsize,
    /// The rows of `WITH` queries, by step.
    stored: Mutex<HashMap<usize, Arc<Stored>>>,
    is_canceled: Arc<AtomicBool>,
    tags: TagColumns,
    /// Set once the caller has had the warning of unchecked tags, or needs none.
    tags_warning: OnceCell<()>,
}

/// Returns these columns and those that the expressions use.
fn and_used<'a>(columns: &ColumnSet, exprs: impl IntoIterator<Item = &'a Expr>) -> ColumnSet {
    exprs
        .into_iter()
        .flat_map(Expr::columns)
        .chain(columns.iter().copied())
        .collect()
}

fn is_never_true(condition: &Expr) -> bool {
    condition.as_constant().is_some_and(|it| !it.is_true())
}

fn only_needed(definitions: &[(ColumnId, Expr)], needed: &ColumnSet) -> Vec<(ColumnId, Expr)> {
    definitions
        .iter()
        .filter(|(id, _)| needed.contains(id))
        .cloned()
        .collect()
}

/// Returns the indexes of the needed columns, and those columns.
fn needed_among(columns: &[ColumnId], needed: &ColumnSet) -> (Vec<usize>, Vec<ColumnId>) {
    let indexed = columns.iter().copied().enumerate();
    indexed.filter(|(_, id)| needed.contains(id)).unzip()
}

impl Runner {
    fn context(&self) -> &Context {
        &self.snapshot.context
    }

    fn check_canceled(&self) -> Result<()> {
        if self.is_canceled.load(Ordering::Relaxed) {
            return Err(Error::new(code::CANCELED, "the statement was canceled"));
        }
        Ok(())
    }

    /// Allocates a column that exists only within one operator.
    fn temporary(&self) -> ColumnId {
        self.next_column.fetch_add(1, Ordering::Relaxed)
    }

    fn reservation(&self, name: &str) -> MemoryReservation {
        MemoryConsumer::new(name).register(self.task.memory_pool())
    }

    fn layout(&self, columns: &[ColumnId]) -> Layout {
        Layout::new(columns.iter().map(|id| (*id, self.types[*id])))
    }

    /// Starts a plan. The result has those of the needed columns that the plan has.
    fn start(self: &Arc<Self>, plan: &Plan, needed: &ColumnSet) -> Result<Flow> {
        let needed = needed & &plan.outputs();
        let mut flow = self
            .operator(plan, &needed)?
            .select(&needed.into_iter().collect::<Vec<_>>())?;

        let runner = Arc::clone(self);
        let checked = flow
            .batches
            .map(move |batch| runner.check_canceled().and(batch));
        flow.batches = checked
            .try_filter(|batch| future::ready(batch.num_rows() > 0))
            .boxed();
        Ok(flow)
    }

    /// Starts a plan, and returns these columns in this order.
    fn start_columns(self: &Arc<Self>, plan: &Plan, columns: &[ColumnId]) -> Result<Flow> {
        self.start(plan, &columns.iter().copied().collect())?
            .select(columns)
    }

    /// Starts a plan that the optimizer has returned, with a warning if it uses tags that nothing checks.
    fn start_optimized(self: &Arc<Self>, plan: &Plan, columns: &[ColumnId]) -> Result<Flow> {
        let mut flow = self.start_columns(plan, columns)?;
        if self.tags.are_unchecked_in(plan) {
            flow.batches = self.after_warning_of_tags(flow.batches);
        }
        Ok(flow)
    }

    fn after_warning_of_tags(self: &Arc<Self>, batches: Batches) -> Batches {
        let runner = Arc::clone(self);
        let warned = async move { runner.warn_of_unchecked_tags().await.map(|()| batches) };
        stream::once(warned).try_flatten().boxed()
    }

    async fn warn_of_unchecked_tags(&self) -> Result<()> {
        let warn = || self.snapshot.warn_of_unchecked_tags();
        self.tags_warning.get_or_try_init(warn).await.copied()
    }

    fn operator(self: &Arc<Self>, plan: &Plan, needed: &ColumnSet) -> Result<Flow> {
        match &plan.node {
            Node::Scan(scan) => Ok(self.scan(scan, needed)),
            Node::Values { columns, rows } => Ok(self.values(columns, rows)),
            Node::Stored { step, columns } => self.read_stored(*step, self.layout(columns)),
            // Tools ask for the columns of a table with `WHERE 1 = 0`.
            Node::Filter(conditions) if conditions.iter().any(is_never_true) => Ok(Flow {
                layout: self.layout(&Vec::from_iter(needed.iter().copied())),
                batches: stream::empty().boxed(),
            }),
            Node::Filter(conditions) => {
                let input = self.start_filtered(plan, &and_used(needed, conditions))?;
                Ok(self.filter(input, conditions.clone()))
            }
            Node::Compute(definitions) => {
                let definitions = only_needed(definitions, needed);
                Ok(self.compute(self.input_for(plan, &definitions, needed)?, definitions))
            }
            Node::Join { kind, conditions } => self.join_plans(plan, *kind, conditions, needed),
            Node::GroupJoin {
                guard,
                conditions,
                aggregates,
                requires_match: _,
            } => {
                let aggregates = only_needed(aggregates, needed);
                self.group_join(plan, guard.as_ref(), conditions, aggregates, needed)
            }
            Node::Lateral { keeps_empty } => self.lateral(plan, *keeps_empty, needed),
            Node::Aggregate { keys, aggregates } => {
                let aggregates = only_needed(aggregates, needed);
                let used = and_used(&ColumnSet::new(), keys.iter().map(|(_, key)| key));
                self.group(self.input_for(plan, &aggregates, &used)?, keys, aggregates)
            }
            Node::Window(calls) => {
                let calls = only_needed(calls, needed);
                self.window(self.input_for(plan, &calls, needed)?, calls)
            }
            Node::Expand {
                calls,
                ordinality,
                keeps_empty,
            } => {
                let input = self.input(plan, needed)?;
                Ok(self.expand(input, calls.clone(), *ordinality, *keeps_empty, needed))
            }
            Node::Sort(keys) => self.sort(self.input(plan, needed)?, keys, None),
            Node::Number(column) => Ok(join::numbered(self.input(plan, needed)?, *column)),
            Node::Limit { offset, count } => self.limit(plan, offset, count, needed),
            Node::Union { columns, sources } => self.union(plan, columns, sources, needed),
            Node::Recursive {
                columns,
                sources,
                work_table,
                is_distinct,
            } => {
                let layout = self.layout(columns);
                Ok(self.recurse(plan, layout, sources, *work_table, *is_distinct))
            }
        }
    }

    /// Starts the input of an operator, with the needed columns and those that the operator uses.
    fn input(self: &Arc<Self>, plan: &Plan, needed: &ColumnSet) -> Result<Flow> {
        self.start(&plan.inputs[0], &and_used(needed, plan.node.expressions()))
    }

    /// Like [`Runner::input`], for an operator that evaluates only these of its definitions.
    fn input_for(
        self: &Arc<Self>,
        plan: &Plan,
        definitions: &[(ColumnId, Expr)],
        needed: &ColumnSet,
    ) -> Result<Flow> {
        let exprs = definitions.iter().map(|(_, expr)| expr);
        self.start(&plan.inputs[0], &and_used(needed, exprs))
    }

    fn scan(&self, scan: &Scan, needed: &ColumnSet) -> Flow {
        let (indexes, columns) = needed_among(&scan.columns, needed);
        let pages = scan.read(Arc::clone(&self.snapshot), indexes);
        Flow::from_pages(self.layout(&columns), pages)
    }

    fn values(&self, columns: &[ColumnId], rows: &[Vec<Expr>]) -> Flow {
        let row = Row::empty(self.context());
        let column = |(index, id): (usize, &ColumnId)| {
            let values = rows.iter().map(|exprs| exprs[index].evaluate(&row));
            arrays::collect(self.types[*id], values)
        };
        let arrays: Result<_> = columns.iter().enumerate().map(column).collect();
        let page = arrays.map(|arrays| (rows.len(), arrays));
        Flow::from_pages(self.layout(columns), stream::iter([page]).boxed())
    }

    fn union(
        self: &Arc<Self>,
        plan: &Plan,
        columns: &[ColumnId],
        sources: &[Vec<ColumnId>],
        needed: &ColumnSet,
    ) -> Result<Flow> {
        let (indexes, columns) = needed_among(columns, needed);
        let mut branches = Vec::new();
        for (input, source) in plan.inputs.iter().zip(sources) {
            let source: Vec<_> = indexes.iter().map(|index| source[*index]).collect();
            branches.push(self.start_columns(input, &source)?.batches);
        }
        Ok(Flow {
            layout: self.layout(&columns),
            batches: stream::iter(branches).flatten().boxed(),
        })
    }

    /// Rows with equal keys keep their order. PostgreSQL does not sort rows that are sorted already,
    /// so statements rely on the order of a subquery to break ties.
    fn sort(
        self: &Arc<Self>,
        input: Flow,
        keys: &[(Expr, Direction)],
        top: Option<usize>,
    ) -> Result<Flow> {
        if keys.is_empty() {
            return Ok(input);
        }
        let number = self.temporary();
        let mut keys = keys.to_vec();
        keys.push((Expr::column(number, Type::Int8), Direction::default()));
        self.sort_unstable(join::numbered(input, number), &keys, top)
    }

    fn sort_unstable(
        self: &Arc<Self>,
        input: Flow,
        keys: &[(Expr, Direction)],
        top: Option<usize>,
    ) -> Result<Flow> {
        let (input, columns) =
            self.materialize(input, keys.iter().map(|(key, _)| key.clone().keyed()));
        let mut order = Vec::new();
        for (column, (_, direction)) in columns.iter().zip(keys) {
            let options = SortOptions {
                descending: direction.descending,
                nulls_first: direction.nulls_first,
            };
            order.push(PhysicalSortExpr::new(
                input.layout.physical(column)?,
                options,
            ));
        }
        let Some(order) = LexOrdering::new(order) else {
            return Ok(input);
        };
        let layout = input.layout.clone();
        self.execute(
            &SortExec::new(order, input.into_operator()?).with_fetch(top),
            layout,
        )
    }

    fn limit(
        self: &Arc<Self>,
        plan: &Plan,
        offset: &Expr,
        count: &Expr,
        needed: &ColumnSet,
    ) -> Result<Flow> {
        let offset = self.row_count(offset, code::INVALID_OFFSET, "OFFSET")?;
        let count = self.row_count(count, code::INVALID_LIMIT, "LIMIT")?;
        let Flow { layout, batches } = self.limited_input(plan, needed)?;
        let batches = slice(batches, offset.unwrap_or(0), count.unwrap_or(usize::MAX));
        Ok(Flow { layout, batches })
    }

    /// Evaluates the number of `LIMIT` or `OFFSET`.
    fn row_count(
        &self,
        expr: &Expr,
        sqlstate: &'static str,
        clause: &str,
    ) -> Result<Option<usize>> {
        match expr.evaluate(&Row::empty(self.context()))? {
            Value::Null => Ok(None),
            Value::Int(number @ 0..) => Ok(Some(number as usize)),
            _ => Err(Error::new(
                sqlstate,
                format!("{clause} must not be negative"),
            )),
        }
    }

    /// Starts the input of a limit. A sort there keeps only the rows that the limit needs.
    fn limited_input(self: &Arc<Self>, limit: &Plan, needed: &ColumnSet) -> Result<Flow> {
        let input = &limit.inputs[0];
        match (&input.node, limit.node.rows_needed()) {
            (Node::Sort(keys), Some(top @ 1..=TOP_ROWS_MAX)) => {
                self.sort(self.input(input, needed)?, keys, Some(top as usize))
            }
            _ => self.start(input, needed),
        }
    }
}

/// Skips `offset` rows, and returns the next `count`.
fn slice(batches: Batches, offset: usize, count: usize) -> Batches {
    // The input is dropped with the last row, which ends its scan before another one starts.
    let state = (Some(batches), offset, count);
    let sliced = stream::try_unfold(state, |(batches, offset, count)| async move {
        let (Some(mut batches), 1..) = (batches, count) else {
            return Ok::<_, Error>(None);
        };
        let Some(batch) = batches.try_next().await? else {
            return Ok(None);
        };
        let skipped = offset.min(batch.num_rows());
        let taken = count.min(batch.num_rows() - skipped);
        let rest = if taken == count { None } else { Some(batches) };
        let state = (rest, offset - skipped, count - taken);
        Ok(Some((batch.slice(skipped, taken), state)))
    });
    sliced.boxed()
}
