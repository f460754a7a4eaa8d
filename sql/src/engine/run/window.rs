//! Window functions. The input is sorted, and one partition at a time must fit into memory.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion_execution::memory_pool::MemoryReservation;
use futures::{StreamExt, TryStreamExt, stream};

use super::Runner;
use super::flow::{Batches, Flow, Layout};
use crate::engine::error::{Error, Result};
use crate::engine::functions::window::Partition;
use crate::engine::plan::{ColumnId, Direction, Expr, Op, WindowUse};
use crate::engine::tables::Page;
use crate::engine::types::{Value, arrays};

/// The memory for the keys, inputs and results of a row, apart from their strings.
const ROW_BYTES: usize = 6 * size_of::<Value<'_>>();

fn window_of(call: &Expr) -> &WindowUse {
    let Op::Window(window) = &call.op else {
        unreachable!("the expression is a window function")
    };
    window
}

impl Runner {
    pub(super) fn window(
        self: &Arc<Self>,
        input: Flow,
        calls: Vec<(ColumnId, Expr)>,
    ) -> Result<Flow> {
        let Some((_, first)) = calls.first() else {
            return Ok(input);
        };
        let window = window_of(first);
        let (input, mut keys) = self.materialize(input, window.keys(first).to_vec());
        let directions = std::iter::repeat_n(Direction::default(), window.partition_count)
            .chain(window.order.iter().copied());
        let sorted = self.sort(
            input,
            &keys.iter().cloned().zip(directions).collect::<Vec<_>>(),
            None,
        )?;

        let layout = Layout::new(
            sorted
                .layout
                .iter()
                .chain(calls.iter().map(|(id, call)| (*id, call.ty))),
        );
        let windows = Windows {
            runner: Arc::clone(self),
            layout: sorted.layout,
            order: keys.split_off(window.partition_count),
            partition: keys,
            calls: calls.into_iter().map(|(_, call)| call).collect(),
            pending: Vec::new(),
            memory: self.reservation("window"),
        };
        let pages = stream::try_unfold(
            (windows, sorted.batches.fuse().boxed()),
            |(mut windows, mut batches)| async move {
                Ok::<_, Error>(
                    windows
                        .next(&mut batches)
                        .await?
                        .map(|page| (page, (windows, batches))),
                )
            },
        );
        Ok(Flow::from_pages(layout, pages.boxed()))
    }
}

struct Windows {
    runner: Arc<Runner>,
    layout: Layout,
    partition: Vec<Expr>,
    order: Vec<Expr>,
    calls: Vec<Expr>,
    /// The rows of a partition that may continue in the next batch. None of the batches is empty.
    pending: Vec<RecordBatch>,
    memory: MemoryReservation,
}

impl Windows {
    /// Returns one or more complete partitions, with their results.
    async fn next(&mut self, batches: &mut Batches) -> Result<Option<Page>> {
        let mut unfinished = None;
        while let Some(batch) = batches.try_next().await? {
            // The rows are copied once more, when they are concatenated.
            let bytes: usize = batch
                .columns()
                .iter()
                .map(|array| array.to_data().get_slice_memory_size().unwrap_or(0))
                .sum();
            self.memory
                .try_grow(2 * bytes + batch.num_rows() * ROW_BYTES)?;

            // Everything before the last partition of the batch is complete.
            let keys = self.values(&batch, &self.partition)?;
            let Some(last) = keys.last() else { continue };
            let last: Vec<_> = last.iter().map(Value::to_static).collect();
            let start = keys
                .iter()
                .position(|keys| is_same(keys, &last))
                .expect("the last row is among them");
            if start > 0 {
                self.pending.push(batch.slice(0, start));
            }
            let continues = match self.pending.last() {
                Some(previous) => is_same(
                    &self.values(&previous.slice(previous.num_rows() - 1, 1), &self.partition)?[0],
                    &last,
                ),
                None => true,
            };
            let rest = batch.slice(start, batch.num_rows() - start);
            if !continues {
                unfinished = Some(rest);
                break;
            }
            self.pending.push(rest);
        }

        let complete = std::mem::replace(&mut self.pending, unfinished.into_iter().collect());
        if complete.is_empty() {
            return Ok(None);
        }
        let page = self.evaluate(&concat_batches(&self.layout.schema, &complete)?)?;
        self.memory.free();
        Ok(Some(page))
    }

    fn values<'a>(
        &'a self,
        batch: &'a RecordBatch,
        exprs: &'a [Expr],
    ) -> Result<Vec<Vec<Value<'a>>>> {
        let row = |index| {
            let row = self.layout.row(batch, index, self.runner.context());
            exprs.iter().map(|expr| expr.evaluate(&row)).collect()
        };
        (0..batch.num_rows()).map(row).collect()
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<Page> {
        let partition_keys = self.values(batch, &self.partition)?;
        let sort_keys = self.values(batch, &self.order)?;
        let mut arrays = batch.columns().to_vec();
        for call in &self.calls {
            let window = window_of(call);
            let inputs = self.values(batch, &call.args[window.keys(call).len()..])?;
            let mut results = Vec::with_capacity(batch.num_rows());
            for partition in partition_keys.chunk_by(|left, right| is_same(left, right)) {
                let rows = results.len()..results.len() + partition.len();
                let partition = Partition {
                    order: &window.order,
                    keys: &sort_keys[rows.clone()],
                    inputs: &inputs[rows],
                };
                results.extend(window.call.evaluate(
                    &partition,
                    self.runner.context().zone(),
                    &|| self.runner.check_canceled(),
                )?);
            }
            arrays.push(arrays::collect(call.ty, results.into_iter().map(Ok))?);
        }
        Ok((batch.num_rows(), arrays))
    }
}

fn is_same(left: &[Value<'_>], right: &[Value<'_>]) -> bool {
    left.iter()
        .zip(right)
        .all(|(left, right)| left.compare(right).is_eq())
}
