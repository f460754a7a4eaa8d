//! A hash join for the [keys](super::join_keys) that DataFusion's cannot handle: several for one row, or
//! one that cannot be computed for some rows.
//!
//! The keys only select the candidates for a match. Each pair of rows is a candidate at most once, so
//! elements that occur twice in an array do not repeat a row.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{filter_record_batch, interleave_record_batch, take_record_batch};
use datafusion_execution::memory_pool::MemoryReservation;
use futures::{StreamExt, TryStreamExt, future, stream};

use super::Runner;
use super::flow::{Flow, Layout};
use super::join_keys::{JoinKeys, RowKeys};
use crate::engine::error::{Error, Result};
use crate::engine::functions::Context;
use crate::engine::plan::{Expr, JoinKind};
use crate::engine::types::{Type, arrays};

const PAGE_ROWS_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 8 << 20;

/// An estimate of the memory that the hash table needs for a row or a key, beyond the key's bytes.
const ENTRY_BYTES: usize = 96;

/// A row of the kept side. These sort in the order of their input.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeptRow {
    batch: usize,
    index: usize,
    bytes: usize,
}

/// A batch, and which of its rows have had a match.
struct Marked {
    batch: RecordBatch,
    is_matched: Vec<bool>,
}

impl Marked {
    fn new(batch: RecordBatch) -> Marked {
        let is_matched = vec![false; batch.num_rows()];
        Marked { batch, is_matched }
    }

    fn unmatched(self) -> Result<RecordBatch> {
        let is_unmatched = Vec::from_iter(self.is_matched.iter().map(|it| !it));
        Ok(filter_record_batch(&self.batch, &is_unmatched.into())?)
    }
}

/// The rows of the kept side.
struct Table {
    batches: Vec<Marked>,
    rows: Vec<KeptRow>,
    by_key: HashMap<Vec<u8>, Vec<KeptRow>>,
    /// The rows that are candidates for every key.
    unkeyed: Vec<KeptRow>,
    memory: MemoryReservation,
}

impl Table {
    fn new(memory: MemoryReservation) -> Table {
        Table {
            batches: Vec::new(),
            rows: Vec::new(),
            by_key: HashMap::new(),
            unkeyed: Vec::new(),
            memory,
        }
    }

    fn add_batch(&mut self, batch: RecordBatch, side: &Side, context: &Context) -> Result<()> {
        self.memory.try_grow(batch.get_array_memory_size())?;
        for index in 0..batch.num_rows() {
            let row = KeptRow {
                batch: self.batches.len(),
                index,
                bytes: row_bytes(&batch, index),
            };
            self.add_row(row, side.keys_of(&batch, index, context))?;
        }
        self.batches.push(Marked::new(batch));
        Ok(())
    }

    fn add_row(&mut self, row: KeptRow, keys: Option<Vec<Vec<u8>>>) -> Result<()> {
        self.memory.try_grow(ENTRY_BYTES)?;
        self.rows.push(row);
        if keys.is_none() {
            self.unkeyed.push(row);
        }
        for key in keys.unwrap_or_default() {
            self.memory.try_grow(ENTRY_BYTES + key.len())?;
            self.by_key.entry(key).or_default().push(row);
        }
        Ok(())
    }

    /// Returns the rows that could match a row with these keys, in their order, and each once.
    fn candidates(&self, keys: &[Vec<u8>]) -> Vec<KeptRow> {
        let mut rows = self.unkeyed.clone();
        for key in keys {
            rows.extend(self.by_key.get(key).into_iter().flatten());
        }
        rows.sort();
        rows.dedup();
        rows
    }

    fn take(&self, pairs: &[Pair]) -> Result<RecordBatch> {
        let batches = Vec::from_iter(self.batches.iter().map(|marked| &marked.batch));
        let places = Vec::from_iter(pairs.iter().map(|(row, _)| (row.batch, row.index)));
        Ok(interleave_record_batch(&batches, &places)?)
    }
}

/// A kept row, and the index of a row in the current streamed batch.
type Pair = (KeptRow, usize);

/// The progress within one streamed batch.
struct Cursor {
    rows: Marked,
    /// The index of the row after the current one.
    next_row: usize,
    /// The remaining candidates of the current row.
    candidates: VecDeque<KeptRow>,
    current_bytes: usize,
    /// True if a row so far was paired with all kept rows.
    has_unkeyed: bool,
}

impl Cursor {
    fn new(batch: RecordBatch) -> Cursor {
        Cursor {
            rows: Marked::new(batch),
            next_row: 0,
            candidates: VecDeque::new(),
            current_bytes: 0,
            has_unkeyed: false,
        }
    }

    fn take(&self, pairs: &[Pair]) -> Result<RecordBatch> {
        let indexes = UInt32Array::from_iter_values(pairs.iter().map(|(_, index)| *index as u32));
        Ok(take_record_batch(&self.rows.batch, &indexes)?)
    }
}

/// An input of the join.
struct Side {
    flow: Flow,
    keys: RowKeys,
    /// True if its rows without a match are returned, with NULL for the other side.
    is_preserved: bool,
    has_ended: bool,
}

impl Side {
    fn new(flow: Flow, keys: RowKeys, is_preserved: bool) -> Side {
        Side {
            flow,
            keys,
            is_preserved,
            has_ended: false,
        }
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        if self.has_ended {
            return Ok(None);
        }
        let batch = self.flow.batches.try_next().await?;
        self.has_ended = batch.is_none();
        Ok(batch)
    }

    fn keys_of(
        &self,
        batch: &RecordBatch,
        index: usize,
        context: &Context,
    ) -> Option<Vec<Vec<u8>>> {
        self.keys
            .of_row(&self.flow.layout.row(batch, index, context))
    }

    fn nulls(&self, rows: usize) -> Vec<ArrayRef> {
        let fields = self.flow.layout.schema.fields().iter();
        fields
            .map(|field| new_null_array(field.data_type(), rows))
            .collect()
    }
}

struct LookupJoin {
    runner: Arc<Runner>,
    kept: Side,
    streamed: Side,
    /// The columns of the kept side, followed by those of the streamed one.
    layout: Layout,
    conditions: Vec<Expr>,
    /// The conditions that remain for a pair with a key in common.
    residual: Vec<Expr>,
    table: Table,
    cursor: Option<Cursor>,
}

impl Runner {
    /// The left side of `kind` is the kept one.
    pub(super) fn lookup_join(
        self: &Arc<Self>,
        kept: Flow,
        streamed: Flow,
        kind: JoinKind,
        conditions: Vec<Expr>,
        keys: JoinKeys,
    ) -> Flow {
        let layout = Layout::new(kept.layout.iter().chain(streamed.layout.iter()));
        let join = LookupJoin {
            runner: Arc::clone(self),
            kept: Side::new(kept, keys.of_side(0), kind.pads(1)),
            streamed: Side::new(streamed, keys.of_side(1), kind.pads(0)),
            layout: layout.clone(),
            conditions,
            residual: keys.others,
            table: Table::new(self.reservation("join")),
            cursor: None,
        };
        let batches = stream::try_unfold(join, |mut join| async move {
            Ok::<_, Error>(join.next().await?.map(|batch| (batch, join)))
        });
        let batches = batches
            .try_filter(|batch| future::ready(batch.num_rows() > 0))
            .boxed();
        Flow { layout, batches }
    }
}

impl LookupJoin {
    /// Returns the next batch of the result, which may be empty.
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        self.runner.check_canceled()?;

        // The first call reads the kept side completely.
        while let Some(batch) = self.kept.next().await? {
            self.table
                .add_batch(batch, &self.kept, self.runner.context())?;
        }

        // Continue with the current streamed batch, or start the next one.
        if self.cursor.is_none() {
            self.cursor = self.streamed.next().await?.map(Cursor::new);
        }
        match self.cursor.take() {
            Some(cursor) => self.advance(cursor).map(Some),
            None => self.unmatched_kept(),
        }
    }

    /// Returns further matches of a streamed batch, or finally its rows without a match.
    fn advance(&mut self, mut cursor: Cursor) -> Result<RecordBatch> {
        let pairs = self.next_pairs(&mut cursor);
        if pairs.is_empty() {
            return self.unmatched_streamed(cursor.rows);
        }
        let matches = self.matches(&pairs, &mut cursor);
        self.cursor = Some(cursor);
        matches
    }

    /// Returns one page of candidates. It is empty only at the end of the batch.
    fn next_pairs(&self, cursor: &mut Cursor) -> Vec<Pair> {
        let mut pairs = Vec::new();
        let mut bytes = 0;
        while pairs.len() < PAGE_ROWS_MAX && bytes < PAGE_BYTES_MAX {
            match cursor.candidates.pop_front() {
                Some(kept) => {
                    pairs.push((kept, cursor.next_row - 1));
                    bytes += kept.bytes + cursor.current_bytes;
                }
                None if cursor.next_row < cursor.rows.batch.num_rows() => {
                    self.look_up_next_row(cursor)
                }
                None => break,
            }
        }
        pairs
    }

    fn look_up_next_row(&self, cursor: &mut Cursor) {
        let batch = &cursor.rows.batch;
        let keys = self
            .streamed
            .keys_of(batch, cursor.next_row, self.runner.context());
        cursor.has_unkeyed |= keys.is_none();
        cursor.candidates = match keys {
            Some(keys) => self.table.candidates(&keys).into(),
            None => self.table.rows.clone().into(),
        };
        cursor.current_bytes = row_bytes(batch, cursor.next_row);
        cursor.next_row += 1;
    }

    /// Returns the pairs that satisfy the conditions, and marks their rows.
    fn matches(&mut self, pairs: &[Pair], cursor: &mut Cursor) -> Result<RecordBatch> {
        let candidates = self.side_by_side(
            self.table.take(pairs)?.columns(),
            cursor.take(pairs)?.columns(),
        )?;
        let is_match = self.test(&candidates, cursor)?;
        for index in is_match.values().set_indices() {
            let (kept, streamed) = pairs[index];
            self.table.batches[kept.batch].is_matched[kept.index] = true;
            cursor.rows.is_matched[streamed] = true;
        }
        Ok(filter_record_batch(&candidates, &is_match)?)
    }

    /// The equalities are tested only if some pairs were not found by their keys.
    fn test(&self, candidates: &RecordBatch, cursor: &Cursor) -> Result<BooleanArray> {
        let has_unkeyed = cursor.has_unkeyed || !self.table.unkeyed.is_empty();
        let conditions = if has_unkeyed {
            &self.conditions
        } else {
            &self.residual
        };
        self.layout
            .test(candidates, conditions, self.runner.context())
    }

    fn unmatched_streamed(&self, rows: Marked) -> Result<RecordBatch> {
        if !self.streamed.is_preserved {
            return Ok(RecordBatch::new_empty(Arc::clone(&self.layout.schema)));
        }
        let rows = rows.unmatched()?;
        self.side_by_side(&self.kept.nulls(rows.num_rows()), rows.columns())
    }

    /// Removes a batch from the table, and returns its rows without a match.
    fn unmatched_kept(&mut self) -> Result<Option<RecordBatch>> {
        if !self.kept.is_preserved || self.table.batches.is_empty() {
            return Ok(None);
        }
        let rows = self.table.batches.remove(0).unmatched()?;
        self.side_by_side(rows.columns(), &self.streamed.nulls(rows.num_rows()))
            .map(Some)
    }

    fn side_by_side(&self, kept: &[ArrayRef], streamed: &[ArrayRef]) -> Result<RecordBatch> {
        self.layout.batch(kept[0].len(), [kept, streamed].concat())
    }
}

fn row_bytes(batch: &RecordBatch, index: usize) -> usize {
    let size = |column: &ArrayRef| arrays::read(column, index, Type::Unknown).size();
    batch.columns().iter().map(size).sum()
}
