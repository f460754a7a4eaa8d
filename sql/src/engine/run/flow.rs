//! A stream of batches with known columns, the operators that work batch by batch, and the
//! conversion to and from DataFusion's operators.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr::expressions::Column;
use datafusion_physical_plan::ExecutionPlan;
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;

use super::Runner;
use crate::engine::error::{Error, Result};
use crate::engine::functions::Context;
use crate::engine::plan::{ColumnId, Expr, Op, Row};
use crate::engine::tables::Pages;
use crate::engine::types::{Type, Value, arrays};

/// Smaller batches are not worth another thread.
const PARALLEL_ROWS_MIN: usize = 512;

pub(super) type Batches = BoxStream<'static, Result<RecordBatch>>;

/// The columns of a batch.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) columns: Arc<[ColumnId]>,
    pub(super) types: Arc<[Type]>,
    pub(super) schema: SchemaRef,
}

impl Layout {
    pub(super) fn new(columns: impl IntoIterator<Item = (ColumnId, Type)>) -> Layout {
        let (columns, types): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        let field =
            |(index, ty): (usize, &Type)| Field::new(format!("c{index}"), ty.to_arrow(), true);
        let schema = Schema::new(types.iter().enumerate().map(field).collect::<Vec<_>>());
        Layout {
            columns: columns.into(),
            types: types.into(),
            schema: Arc::new(schema),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ColumnId, Type)> {
        self.columns.iter().copied().zip(self.types.iter().copied())
    }

    pub(super) fn index_of(&self, id: ColumnId) -> Result<usize> {
        self.columns
            .iter()
            .position(|column| *column == id)
            .ok_or_else(|| Error::internal("an operator lacks a column"))
    }

    /// Returns DataFusion's reference to a column.
    pub(super) fn physical(&self, column: &Expr) -> Result<Arc<dyn PhysicalExpr>> {
        let index = self.index_of(column.as_column().expect("the expression was materialized"))?;
        Ok(Arc::new(Column::new(
            self.schema.field(index).name(),
            index,
        )))
    }

    pub(super) fn batch(&self, rows: usize, arrays: Vec<ArrayRef>) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(
            Arc::clone(&self.schema),
            arrays,
            &options,
        )?)
    }

    pub(super) fn row<'a>(
        &'a self,
        batch: &'a RecordBatch,
        index: usize,
        context: &'a Context,
    ) -> Row<'a> {
        Row {
            columns: &self.columns,
            arrays: batch.columns(),
            index,
            context,
        }
    }

    /// Returns true for each row that satisfies all conditions.
    pub(super) fn test(
        &self,
        batch: &RecordBatch,
        conditions: &[Expr],
        context: &Context,
    ) -> Result<BooleanArray> {
        let passes = |index| {
            let row = self.row(batch, index, context);
            // Unlike AND, a filter can stop at a condition that is NULL.
            for condition in conditions {
                if !condition.evaluate(&row)?.is_true() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        Ok((0..batch.num_rows())
            .map(passes)
            .collect::<Result<Vec<_>>>()?
            .into())
    }
}

pub(super) struct Flow {
    pub(super) layout: Layout,
    pub(super) batches: Batches,
}

impl Flow {
    pub(super) fn from_pages(layout: Layout, pages: Pages) -> Flow {
        let target = layout.clone();
        let batches =
            pages.map(move |page| page.and_then(|(rows, arrays)| target.batch(rows, arrays)));
        Flow {
            layout,
            batches: batches.boxed(),
        }
    }

    /// Keeps these columns, in this order.
    pub(super) fn select(self, columns: &[ColumnId]) -> Result<Flow> {
        if *self.layout.columns == *columns {
            return Ok(self);
        }
        let indexes = columns
            .iter()
            .map(|id| self.layout.index_of(*id))
            .collect::<Result<Vec<_>>>()?;
        let layout = Layout::new(
            indexes
                .iter()
                .map(|index| (self.layout.columns[*index], self.layout.types[*index])),
        );
        let pages = self.batches.map_ok(move |batch| {
            (
                batch.num_rows(),
                indexes
                    .iter()
                    .map(|index| Arc::clone(batch.column(*index)))
                    .collect(),
            )
        });
        Ok(Flow::from_pages(layout, pages.boxed()))
    }

    /// Returns an input for one of DataFusion's operators.
    pub(super) fn into_operator(self) -> Result<Arc<dyn ExecutionPlan>> {
        assert!(!self.layout.columns.is_empty());
        let schema = self.layout.schema;
        let input = Input {
            schema: Arc::clone(&schema),
            batches: Mutex::new(Some(self.batches)),
        };
        Ok(Arc::new(StreamingTableExec::try_new(
            schema,
            vec![Arc::new(input)],
            None,
            [],
            false,
            None,
        )?))
    }
}

/// A stream that DataFusion can read once.
struct Input {
    schema: SchemaRef,
    batches: Mutex<Option<Batches>>,
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Input")
    }
}

impl PartitionStream for Input {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        // Only a nested loop join that has run out of memory reads an input again.
        let batches = self
            .batches
            .lock()
            .take()
            .unwrap_or_else(|| stream::iter([Err(Error::out_of_memory())]).boxed());
        Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.schema),
            batches.map_err(Into::into),
        ))
    }
}

impl Runner {
    /// Runs one of DataFusion's operators.
    pub(super) fn execute(&self, operator: &dyn ExecutionPlan, layout: Layout) -> Result<Flow> {
        let batches = operator.execute(0, Arc::clone(&self.task))?;
        let pages = batches
            .map_ok(|batch| (batch.num_rows(), batch.columns().to_vec()))
            .map_err(Error::from);
        Ok(Flow::from_pages(layout, pages.boxed()))
    }

    /// Transforms each batch, on several threads, and keeps their order.
    fn transform(
        self: &Arc<Self>,
        batches: Batches,
        transform: impl Fn(RecordBatch, &Context) -> Result<RecordBatch> + Send + Sync + 'static,
    ) -> Batches {
        let shared = Arc::new((Arc::clone(self), transform));
        let transformed = batches.map(move |batch| {
            let shared = Arc::clone(&shared);
            async move {
                let batch = batch?;
                let is_parallel = shared.0.threads > 1 && batch.num_rows() >= PARALLEL_ROWS_MIN;
                let work = move || (shared.1)(batch, shared.0.context());
                if is_parallel {
                    tokio::task::spawn_blocking(work)
                        .await
                        .map_err(Error::internal)?
                } else {
                    work()
                }
            }
        });
        transformed.buffered(self.threads).boxed()
    }

    pub(super) fn filter(self: &Arc<Self>, input: Flow, conditions: Vec<Expr>) -> Flow {
        let layout = input.layout.clone();
        let batches = self.transform(input.batches, move |batch, context| {
            Ok(filter_record_batch(
                &batch,
                &layout.test(&batch, &conditions, context)?,
            )?)
        });
        Flow {
            layout: input.layout,
            batches,
        }
    }

    /// Adds columns.
    pub(super) fn compute(
        self: &Arc<Self>,
        input: Flow,
        definitions: Vec<(ColumnId, Expr)>,
    ) -> Flow {
        if definitions.is_empty() {
            return input;
        }
        let source = input.layout;
        let layout = Layout::new(
            source
                .iter()
                .chain(definitions.iter().map(|(id, expr)| (*id, expr.ty))),
        );
        let target = layout.clone();
        let batches = self.transform(input.batches, move |batch, context| {
            let mut arrays = batch.columns().to_vec();
            for (_, expr) in &definitions {
                arrays.push(match &expr.op {
                    Op::Column(id) => Arc::clone(batch.column(source.index_of(*id)?)),
                    Op::Constant(Value::Bool(flag)) => {
                        Arc::new(BooleanArray::from(vec![*flag; batch.num_rows()]))
                    }
                    _ => arrays::collect(
                        expr.ty,
                        (0..batch.num_rows())
                            .map(|index| expr.evaluate(&source.row(&batch, index, context))),
                    )?,
                });
            }
            target.batch(batch.num_rows(), arrays)
        });
        Flow { layout, batches }
    }

    /// Computes the expressions that are no columns yet, and returns the column of each.
    pub(super) fn materialize(
        self: &Arc<Self>,
        input: Flow,
        exprs: impl IntoIterator<Item = Expr>,
    ) -> (Flow, Vec<Expr>) {
        let mut definitions = Vec::new();
        let mut columns = Vec::new();
        for expr in exprs {
            let id = expr.as_column().unwrap_or_else(|| self.temporary());
            columns.push(Expr::column(id, expr.ty));
            if expr.as_column().is_none() {
                definitions.push((id, expr));
            }
        }
        (self.compute(input, definitions), columns)
    }

    /// Adds a column if there is none, because DataFusion's operators count rows by their columns.
    pub(super) fn with_a_column(self: &Arc<Self>, input: Flow) -> Flow {
        if input.layout.columns.is_empty() {
            self.materialize(input, [Expr::bool(true)]).0
        } else {
            input
        }
    }
}
