//! Sends the rows of a result. The session holds one batch at a time, so a slow client slows the
//! statement down instead of filling memory.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray};
use arrow::datatypes::{DataType, Field, Schema};

use super::{BUFFER_BYTES, Session};
use crate::engine::{Column, Error, Rows};
use crate::protocol::backend::{Output, Row};

/// The rows of a statement that have not been sent yet.
pub(super) struct Results {
    pub(super) columns: Vec<Column>,
    /// The rest of the current batch.
    batch: Option<RecordBatch>,
    /// The source of further batches. `None` once it has ended successfully.
    rows: Option<Rows>,
}

impl Results {
    pub(super) fn from_engine(rows: Rows) -> Results {
        Results {
            columns: rows.columns.clone(),
            batch: None,
            rows: Some(rows),
        }
    }

    /// Takes rows whose values are in the text format of their columns.
    pub(super) fn from_text(
        columns: Vec<Column>,
        rows: &[Vec<Option<String>>],
    ) -> Result<Results, Error> {
        let fields: Vec<_> = columns
            .iter()
            .map(|column| Field::new(&column.name, DataType::Utf8, true))
            .collect();
        let array = |index: usize| -> ArrayRef {
            Arc::new(
                rows.iter()
                    .map(|row| row[index].as_deref())
                    .collect::<StringArray>(),
            )
        };
        let arrays = (0..columns.len()).map(array).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        let batch =
            RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options)?;
        Ok(Results {
            columns,
            batch: Some(batch),
            rows: None,
        })
    }
}

impl Session {
    /// Passes up to `rows_max` rows to `write`, and returns their number. A lower number means that
    /// the result has ended. After an error or a cancellation, `results` must be dropped.
    pub(super) async fn send_rows(
        &mut self,
        results: &mut Results,
        rows_max: Option<u64>,
        mut write: impl FnMut(&Row<'_>, &mut Output) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let zone = self.variables.settings.time_zone;
        let rows_max = rows_max.unwrap_or(u64::MAX);
        let mut sent = 0;
        while sent < rows_max {
            let Some(batch) = self.next_batch(results).await? else {
                break;
            };
            assert_eq!(batch.num_columns(), results.columns.len());

            let count = (rows_max - sent).min(batch.num_rows() as u64) as usize;
            for index in 0..count {
                write(
                    &Row {
                        batch: &batch,
                        index,
                        columns: &results.columns,
                        zone,
                    },
                    &mut self.output,
                )?;
                if self.output.bytes.len() >= BUFFER_BYTES {
                    self.flush().await?;
                    // Let a cancellation through, even if the client keeps up.
                    tokio::task::yield_now().await;
                }
            }
            sent += count as u64;
            if count < batch.num_rows() {
                results.batch = Some(batch.slice(count, batch.num_rows() - count));
            }
        }
        Ok(sent)
    }

    async fn next_batch(&mut self, results: &mut Results) -> Result<Option<RecordBatch>, Error> {
        if let Some(batch) = results.batch.take() {
            return Ok(Some(batch));
        }
        let Some(rows) = &mut results.rows else {
            return Ok(None);
        };
        let next = rows.next().await;
        for warning in rows.take_warnings() {
            self.warn(&warning);
        }
        if matches!(next, Ok(None)) {
            results.rows = None;
        }
        next
    }
}
