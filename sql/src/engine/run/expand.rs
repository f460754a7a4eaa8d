//! Repeats each row for the rows of set-returning functions, a batch at a time.

use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take;
use futures::{StreamExt, TryStreamExt, stream};

use super::Runner;
use super::flow::{Flow, Layout};
use crate::engine::error::Result;
use crate::engine::functions::{Arguments, Body, RowSet};
use crate::engine::plan::{ColumnId, ColumnSet, Expr, Op};
use crate::engine::tables::Page;
use crate::engine::types::{Type, Value, arrays};

const PAGE_ROWS_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 8 << 20;

struct Expansion {
    runner: Arc<Runner>,
    input: Layout,
    /// The indexes of the input columns that are repeated.
    kept: Vec<usize>,
    calls: Vec<(Vec<ColumnId>, Expr)>,
    /// The types of the columns of all calls, and that of the ordinality.
    added: Vec<Type>,
    /// True if a row for which the functions return nothing stays, with NULL.
    keeps_empty: bool,
}

/// The progress within one input batch.
struct Cursor {
    batch: RecordBatch,
    row: usize,
    /// The remaining rows of each call for this row. Empty before the calls are made.
    sets: Vec<RowSet>,
    ordinality: i64,
}

impl Runner {
    pub(super) fn expand(
        self: &Arc<Self>,
        input: Flow,
        calls: Vec<(Vec<ColumnId>, Expr)>,
        ordinality: Option<ColumnId>,
        keeps_empty: bool,
        needed: &ColumnSet,
    ) -> Flow {
        let (kept, mut columns): (Vec<_>, Vec<_>) = input
            .layout
            .iter()
            .enumerate()
            .filter(|(_, (id, _))| needed.contains(id))
            .unzip();
        columns.extend(
            calls
                .iter()
                .flat_map(|(ids, _)| ids)
                .map(|id| (*id, self.types[*id])),
        );
        columns.push((ordinality.unwrap_or_else(|| self.temporary()), Type::Int8));
        let added = columns[kept.len()..].iter().map(|(_, ty)| *ty).collect();

        let expansion = Arc::new(Expansion {
            runner: Arc::clone(self),
            input: input.layout,
            kept,
            calls,
            added,
            keeps_empty,
        });
        let pages = input.batches.map_ok(move |batch| {
            let expansion = Arc::clone(&expansion);
            let mut cursor = Cursor {
                batch,
                row: 0,
                sets: Vec::new(),
                ordinality: 0,
            };
            stream::iter(std::iter::from_fn(move || {
                expansion.page(&mut cursor).transpose()
            }))
        });
        Flow::from_pages(Layout::new(columns), pages.try_flatten().boxed())
    }
}

impl Expansion {
    fn page(&self, cursor: &mut Cursor) -> Result<Option<Page>> {
        self.runner.check_canceled()?;
        let mut sources = Vec::new();
        let mut columns = vec![Vec::new(); self.added.len()];
        let mut bytes = 0;
        let mut source_bytes = None;
        while cursor.row < cursor.batch.num_rows()
            && sources.len() < PAGE_ROWS_MAX
            && bytes < PAGE_BYTES_MAX
        {
            if cursor.sets.is_empty() {
                cursor.sets = self
                    .calls
                    .iter()
                    .map(|(_, call)| self.call(call, cursor))
                    .collect::<Result<_>>()?;
                cursor.ordinality = 0;
            }

            // A function that has ended is padded with NULL until all have.
            let mut values = Vec::new();
            let mut has_row = false;
            for (set, (ids, _)) in cursor.sets.iter_mut().zip(&self.calls) {
                let row = set.next();
                has_row |= row.is_some();
                values.extend(row.unwrap_or_else(|| vec![Value::Null; ids.len()]));
            }
            cursor.ordinality += 1;
            values.push(if has_row {
                Value::Int(cursor.ordinality)
            } else {
                Value::Null
            });

            if has_row || (self.keeps_empty && cursor.ordinality == 1) {
                sources.push(cursor.row as u32);
                bytes += *source_bytes.get_or_insert_with(|| self.row_bytes(cursor));
                for (column, value) in columns.iter_mut().zip(values) {
                    bytes += value.size();
                    column.push(value);
                }
            }
            if !has_row {
                cursor.row += 1;
                cursor.sets.clear();
                source_bytes = None;
            }
        }
        if sources.is_empty() {
            return Ok(None);
        }

        let sources = UInt32Array::from(sources);
        let mut arrays = Vec::new();
        for index in &self.kept {
            arrays.push(take(cursor.batch.column(*index), &sources, None)?);
        }
        arrays.extend(
            self.added
                .iter()
                .zip(&columns)
                .map(|(ty, values)| arrays::build(*ty, values)),
        );
        Ok(Some((sources.len(), arrays)))
    }

    fn row_bytes(&self, cursor: &Cursor) -> usize {
        self.kept
            .iter()
            .map(|index| {
                arrays::read(cursor.batch.column(*index), cursor.row, Type::Unknown).size()
            })
            .sum()
    }

    fn call(&self, call: &Expr, cursor: &Cursor) -> Result<RowSet> {
        let context = self.runner.context();
        let row = self.input.row(&cursor.batch, cursor.row, context);
        if let Op::Call(function) = call.op
            && let Body::Set(body, _) = function.body
        {
            let values = call.evaluate_arguments(&row)?;
            if values.iter().any(Value::is_null) {
                return Ok(Box::new(std::iter::empty()));
            }
            return Ok(Box::new(
                body(&Arguments {
                    values: &values,
                    ty: call.ty,
                    context,
                })?
                .fuse(),
            ));
        }
        // A scalar function in FROM is a table of one row.
        Ok(Box::new(std::iter::once(vec![
            call.evaluate(&row)?.into_owned(),
        ])))
    }
}
