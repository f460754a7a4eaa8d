//! Runs a plan for each row of another one, with that row's values as constants.
//!
//! The inner plan is optimized for each run, so that its scans get conditions, orders and limits.
//! Results are remembered by the values, as far as memory allows. The order of the outer rows is kept.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{concat_batches, take};
use datafusion_execution::memory_pool::MemoryReservation;
use futures::{StreamExt, TryStreamExt, stream};

use super::Runner;
use super::flow::{Batches, Flow, Layout};
use crate::engine::error::{Error, Result};
use crate::engine::plan::{ColumnId, ColumnSet, Node, Op, Optimizer, Plan};
use crate::engine::tables::Page;
use crate::engine::types::{Type, Value, arrays};

/// A page ends when it reaches one of these sizes.
const PAGE_ROWS_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 8 << 20;
/// The size of all remembered results.
const CACHE_BYTES_MAX: usize = 32 << 20;

fn has_scan(plan: &Plan) -> bool {
    plan.any(&|node| matches!(node, Node::Scan(_)))
}

/// Makes all runs of a plan see the same states of each projection.
fn expect_repeated_reads(plan: &Plan) {
    for part in plan.walk() {
        if let Node::Scan(scan) = &part.node {
            scan.expect_repeated_reads();
        }
    }
}

impl Runner {
    pub(super) fn lateral(
        self: &Arc<Self>,
        plan: &Plan,
        keeps_empty: bool,
        needed: &ColumnSet,
    ) -> Result<Flow> {
        let (outer_plan, inner_plan) = plan.sides();
        let added = Vec::from_iter(needed & &inner_plan.outputs());
        if added.is_empty() && plan.keeps_row_count() {
            return self.start(outer_plan, needed);
        }

        expect_repeated_reads(inner_plan);

        // A statement reads one scan at a time, so the outer scan must end before the first run.
        let arguments = inner_plan.free_columns();
        let mut outer = self.start(outer_plan, &(needed | &arguments))?;
        if has_scan(outer_plan) && has_scan(inner_plan) {
            outer = self.buffer(outer)?;
        }

        let inner = Inner {
            runner: Arc::clone(self),
            plan: inner_plan.clone(),
            layout: self.layout(&added),
            keeps_empty,
            is_volatile: inner_plan.is_volatile(),
            cache: Cache::new(self.reservation("LATERAL")),
        };
        Ok(Repetition::new(outer, inner, &arguments, needed).into_flow())
    }
}

/// The results of earlier runs, by the values of their arguments.
struct Cache {
    results: HashMap<String, Vec<RecordBatch>>,
    /// Covers `results`, and the batches that the current run has recorded.
    memory: MemoryReservation,
}

impl Cache {
    fn new(memory: MemoryReservation) -> Cache {
        let results = HashMap::new();
        Cache { results, memory }
    }

    /// Reserves memory. If there is none, forgets everything and returns false.
    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.memory.size() + bytes <= CACHE_BYTES_MAX;
        if fits && self.memory.try_grow(bytes).is_ok() {
            return true;
        }
        self.results = HashMap::new();
        self.memory.free();
        false
    }
}

/// The plan that is repeated.
struct Inner {
    runner: Arc<Runner>,
    plan: Plan,
    layout: Layout,
    /// True if a run without rows returns one row of NULL.
    keeps_empty: bool,
    is_volatile: bool,
    cache: Cache,
}

/// The inner rows of one outer row.
struct Run {
    batches: Batches,
    /// The part of a batch that did not fit into a page.
    rest: Option<RecordBatch>,
    has_rows: bool,
    /// The key and the batches so far, while the result is to be remembered.
    recording: Option<(String, Vec<RecordBatch>)>,
}

impl Inner {
    fn start(&mut self, arguments: &[(ColumnId, Value<'_>)]) -> Result<Run> {
        let mut run = Run {
            batches: stream::empty().boxed(),
            rest: None,
            has_rows: false,
            recording: None,
        };

        // Unlike SQL's equality, this key distinguishes 1.0 from 1.00, and 0 from -0.
        let key = format!("{arguments:?}");
        if let Some(batches) = self.cache.results.get(&key) {
            run.batches = stream::iter(batches.clone()).map(Ok).boxed();
            return Ok(run);
        }

        let plan = self.plan_for(arguments);
        let flow = self.runner.start_optimized(&plan, &self.layout.columns)?;
        run.batches = flow.batches;
        let entry_bytes = key.capacity() + 2 * size_of::<(String, Vec<RecordBatch>)>();
        if !self.is_volatile && self.cache.reserve(entry_bytes) {
            run.recording = Some((key, Vec::new()));
        }
        Ok(run)
    }

    fn plan_for(&self, arguments: &[(ColumnId, Value<'_>)]) -> Plan {
        let mut plan = self.plan.clone();
        for (id, value) in arguments {
            plan.replace_column(*id, &Op::Constant(value.to_static()));
        }
        Optimizer::for_resolved(self.runner.context()).optimize(plan)
    }

    /// Returns the next rows of a run, or `None` at its end.
    async fn next(&mut self, run: &mut Run) -> Result<Option<RecordBatch>> {
        if run.rest.is_some() {
            return Ok(run.rest.take());
        }
        if let Some(batch) = run.batches.try_next().await? {
            run.has_rows = true;
            self.record(run, &batch);
            return Ok(Some(batch));
        }

        run.batches = stream::empty().boxed();
        self.cache.results.extend(run.recording.take());
        if run.has_rows || !self.keeps_empty {
            return Ok(None);
        }
        run.has_rows = true;
        let null = |ty: &Type| new_null_array(&ty.to_arrow(), 1);
        let nulls = self.layout.types.iter().map(null).collect();
        self.layout.batch(1, nulls).map(Some)
    }

    fn record(&mut self, run: &mut Run, batch: &RecordBatch) {
        let Some((_, batches)) = &mut run.recording else {
            return;
        };
        let bytes = size_of::<RecordBatch>() + batch.get_array_memory_size();
        if self.cache.reserve(bytes) {
            batches.push(batch.clone());
        } else {
            run.recording = None;
        }
    }
}

/// The progress within one outer batch.
struct Cursor {
    batch: RecordBatch,
    row: usize,
    run: Option<Run>,
}

impl Cursor {
    fn is_done(&self) -> bool {
        self.row == self.batch.num_rows()
    }

    fn value(&self, layout: &Layout, index: usize) -> Value<'_> {
        arrays::read(self.batch.column(index), self.row, layout.types[index])
    }
}

struct Repetition {
    outer: Flow,
    inner: Inner,
    /// The indexes of the outer columns that the inner plan uses, and of those that are returned.
    arguments: Vec<usize>,
    kept: Vec<usize>,
    cursor: Option<Cursor>,
    /// It starts at 1 and doubles, so that a limit above causes few needless runs.
    page_rows: usize,
}

impl Repetition {
    fn new(outer: Flow, inner: Inner, arguments: &ColumnSet, needed: &ColumnSet) -> Repetition {
        let columns = &outer.layout.columns;
        let indexes_of = |wanted: &ColumnSet| -> Vec<usize> {
            let indexes = 0..columns.len();
            indexes
                .filter(|at| wanted.contains(&columns[*at]))
                .collect()
        };
        Repetition {
            arguments: indexes_of(arguments),
            kept: indexes_of(needed),
            outer,
            inner,
            cursor: None,
            page_rows: 1,
        }
    }

    fn into_flow(self) -> Flow {
        let outer = &self.outer.layout;
        let kept = self.kept.iter();
        let kept = kept.map(|index| (outer.columns[*index], outer.types[*index]));
        let layout = Layout::new(kept.chain(self.inner.layout.iter()));
        let pages = stream::try_unfold(self, |mut repetition| async move {
            let page = repetition.next_page().await?;
            Ok::<_, Error>(page.map(|page| (page, repetition)))
        });
        Flow::from_pages(layout, pages.boxed())
    }

    async fn next_page(&mut self) -> Result<Option<Page>> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) if !cursor.is_done() => cursor,
            _ => match self.outer.batches.try_next().await? {
                Some(batch) => Cursor {
                    batch,
                    row: 0,
                    run: None,
                },
                None => return Ok(None),
            },
        };
        let page = self.fill_page(&mut cursor).await?;
        self.cursor = Some(cursor);
        self.page_rows = PAGE_ROWS_MAX.min(2 * self.page_rows);
        Ok(Some(page))
    }

    async fn fill_page(&mut self, cursor: &mut Cursor) -> Result<Page> {
        // Collect inner rows, and the index of the outer row of each.
        let mut batches = Vec::new();
        let mut sources = Vec::new();
        let mut bytes = 0;
        while !cursor.is_done() && sources.len() < self.page_rows && bytes < PAGE_BYTES_MAX {
            let Some(batch) = self.next_inner(cursor).await? else {
                cursor.row += 1;
                continue;
            };
            bytes += batch.get_array_memory_size() + batch.num_rows() * self.kept_bytes(cursor);
            sources.resize(sources.len() + batch.num_rows(), cursor.row as u32);
            batches.push(batch);
        }

        // Repeat the outer rows beside them.
        let sources = UInt32Array::from(sources);
        let mut arrays = Vec::new();
        for index in &self.kept {
            arrays.push(take(cursor.batch.column(*index), &sources, None)?);
        }
        let added = concat_batches(&self.inner.layout.schema, &batches)?;
        arrays.extend_from_slice(added.columns());
        Ok((sources.len(), arrays))
    }

    /// Returns the next inner rows of the cursor's row, or `None` after the last.
    async fn next_inner(&mut self, cursor: &mut Cursor) -> Result<Option<RecordBatch>> {
        self.inner.runner.check_canceled()?;
        let mut run = match cursor.run.take() {
            Some(run) => run,
            None => self.start_run(cursor)?,
        };
        let Some(batch) = self.inner.next(&mut run).await? else {
            return Ok(None);
        };

        // A large outer row is repeated for a part of the batch only.
        let rows_max = (PAGE_BYTES_MAX / self.kept_bytes(cursor).max(1)).max(1);
        let taken = batch.num_rows().min(rows_max);
        if taken < batch.num_rows() {
            let rest = batch.slice(taken, batch.num_rows() - taken);
            run.rest = Some(rest);
        }
        cursor.run = Some(run);
        Ok(Some(batch.slice(0, taken)))
    }

    fn start_run(&mut self, cursor: &Cursor) -> Result<Run> {
        let layout = &self.outer.layout;
        let argument = |index: &usize| (layout.columns[*index], cursor.value(layout, *index));
        let arguments: Vec<_> = self.arguments.iter().map(argument).collect();
        self.inner.start(&arguments)
    }

    fn kept_bytes(&self, cursor: &Cursor) -> usize {
        let size = |index: &usize| cursor.value(&self.outer.layout, *index).size();
        self.kept.iter().map(size).sum()
    }
}
