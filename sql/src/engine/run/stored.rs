//! Rows that are kept in memory: those of a `WITH` query, and those of one iteration of a recursive
//! query.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use datafusion_execution::memory_pool::MemoryReservation;
use futures::{StreamExt, TryStreamExt, stream};

use super::Runner;
use super::flow::{Batches, Flow, Layout};
use crate::engine::error::{Error, Result};
use crate::engine::plan::{ColumnId, Plan};
use crate::engine::types::arrays;

pub(super) struct Stored {
    batches: Vec<RecordBatch>,
    memory: MemoryReservation,
    /// The error that follows the batches. It fails only a statement that reads so far.
    failure: Option<Error>,
}

impl Stored {
    fn push(&mut self, batch: RecordBatch) -> Result<()> {
        if batch.num_rows() > 0 {
            self.memory
                .try_grow(size_of::<RecordBatch>() + batch.get_array_memory_size())?;
            self.batches.push(batch);
        }
        Ok(())
    }
}

impl Runner {
    fn empty_store(&self) -> Stored {
        Stored {
            batches: Vec::new(),
            memory: self.reservation("WITH"),
            failure: None,
        }
    }

    /// Keeps the rows of a step.
    pub(super) async fn store(&self, step: usize, mut batches: Batches) -> Result<()> {
        let mut stored = self.empty_store();
        while stored.failure.is_none() {
            match batches.next().await {
                Some(Err(error)) if error.is_caused_by_data() => stored.failure = Some(error),
                Some(batch) => stored.push(batch?)?,
                None => break,
            }
        }
        self.stored.lock().insert(step, Arc::new(stored));
        Ok(())
    }

    pub(super) fn read_stored(&self, step: usize, layout: Layout) -> Result<Flow> {
        let stored = self
            .stored
            .lock()
            .get(&step)
            .cloned()
            .ok_or_else(|| Error::internal("a WITH query has not run"))?;
        let failure = stored.failure.clone().map(Err);
        let batches = (0..stored.batches.len()).map(move |index| Ok(stored.batches[index].clone()));
        Ok(Flow {
            layout,
            batches: stream::iter(batches.chain(failure)).boxed(),
        })
    }

    pub(super) fn recurse(
        self: &Arc<Self>,
        plan: &Plan,
        layout: Layout,
        sources: &[Vec<ColumnId>],
        work_table: usize,
        is_distinct: bool,
    ) -> Flow {
        let recursion = Recursion {
            runner: Arc::clone(self),
            plan: plan.clone(),
            layout: layout.clone(),
            sources: sources.to_vec(),
            work_table,
            added: self.empty_store(),
            seen: if is_distinct {
                Some(HashSet::new())
            } else {
                None
            },
            seen_memory: self.reservation("UNION"),
        };
        let batches = stream::try_unfold(
            (recursion, None),
            |(mut recursion, mut current)| async move {
                Ok::<_, Error>(
                    recursion
                        .next(&mut current)
                        .await?
                        .map(|batch| (batch, (recursion, current))),
                )
            },
        );
        Flow {
            layout,
            batches: batches.boxed(),
        }
    }
}

struct Recursion {
    runner: Arc<Runner>,
    plan: Plan,
    layout: Layout,
    sources: Vec<Vec<ColumnId>>,
    work_table: usize,
    /// The rows of the current iteration.
    added: Stored,
    /// For `UNION` without `ALL`, the keys of all rows so far.
    seen: Option<HashSet<Vec<u8>>>,
    seen_memory: MemoryReservation,
}

impl Recursion {
    /// Returns the next batch. `current` has the rest of the current iteration.
    async fn next(&mut self, current: &mut Option<Batches>) -> Result<Option<RecordBatch>> {
        loop {
            let batches = match current {
                Some(batches) => batches,
                None => current.insert(self.start(0)?),
            };
            if let Some(batch) = batches.try_next().await? {
                let batch = self.without_duplicates(batch)?;
                self.added.push(batch.clone())?;
                return Ok(Some(batch));
            }

            if self.added.batches.is_empty() {
                return Ok(None);
            }
            let previous = std::mem::replace(&mut self.added, self.runner.empty_store());
            self.runner
                .stored
                .lock()
                .insert(self.work_table, Arc::new(previous));
            *current = Some(self.start(1)?);
        }
    }

    fn start(&self, term: usize) -> Result<Batches> {
        Ok(self
            .runner
            .start_columns(&self.plan.inputs[term], &self.sources[term])?
            .batches)
    }

    fn without_duplicates(&mut self, batch: RecordBatch) -> Result<RecordBatch> {
        let Some(seen) = &mut self.seen else {
            return Ok(batch);
        };
        let mut are_new = Vec::new();
        for row in 0..batch.num_rows() {
            let mut key = Vec::new();
            for (array, ty) in batch.columns().iter().zip(self.layout.types.iter()) {
                arrays::read(array, row, *ty).write_key(&mut key);
            }
            let is_new = !seen.contains(&key);
            if is_new {
                self.seen_memory
                    .try_grow(2 * size_of::<Vec<u8>>() + key.capacity())?;
                seen.insert(key);
            }
            are_new.push(is_new);
        }
        Ok(filter_record_batch(&batch, &BooleanArray::from(are_new))?)
    }
}
