//! Sends the rows of a result. The session holds one batch at a time, so a slow client slows the
//! statement down instead of filling memory.
//!
//! A row is sent only after a check for erasures that began after the client's request, and that is at most
//! [`CHECK_INTERVAL`] old. A statement that starts and ends within that time needs none.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray};
use arrow::datatypes::{DataType, Field, Schema};

use super::execute::Pending;
use super::extended::{Portal, PortalState};
use super::state::StatementState;
use super::{BUFFER_BYTES, Session};
use crate::engine::{Column, Error, Rows};
use crate::protocol::backend::{Output, Row};

/// The longest time for which a check for erasures is valid while rows are sent.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which the cursors of an idle session are checked for erasures.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The rows of a statement that have not been sent yet.
pub(super) struct Results {
    pub(super) columns: Vec<Column>,
    /// The rest of the current batch.
    batch: Option<RecordBatch>,
    /// The source of further batches. `None` once it has ended successfully.
    rows: Option<Box<Rows>>,
    /// What the statement changes in the session. `None` if the rows are not from the engine.
    state: Option<Arc<StatementState>>,
    /// The reason why the rows were discarded while the session was idle.
    failure: Option<Box<Error>>,
}

impl Results {
    pub(super) fn from_engine(rows: Rows, state: Arc<StatementState>) -> Results {
        Results {
            columns: rows.columns.clone(),
            batch: None,
            rows: Some(Box::new(rows)),
            state: Some(state),
            failure: None,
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
            state: None,
            failure: None,
        })
    }

    /// Checks for erasures, unless that was done since `request_received` and within `interval`.
    async fn check(
        &mut self,
        request_received: Option<Instant>,
        interval: Duration,
    ) -> Result<(), Error> {
        let Some(rows) = &mut self.rows else {
            return Ok(());
        };
        let checked_at = rows.erasures.checked_at();
        if Some(checked_at) < request_received || checked_at.elapsed() >= interval {
            rows.erasures.check().await?;
        }
        Ok(())
    }
}

/// Stops the statements of idle cursors that an erasure has affected, which frees their memory and their
/// temporary files. The next fetch gets the error. It never returns, and is cancel safe.
pub(super) async fn discard_erased(portals: &mut HashMap<String, Portal>) {
    if portals.is_empty() {
        return std::future::pending().await;
    }
    loop {
        for portal in portals.values_mut() {
            let PortalState::Running(Pending::Rows(results) | Pending::Report(results, _)) =
                &mut portal.state
            else {
                continue;
            };
            // Other errors, such as that of an unavailable node, can pass before the next fetch.
            if let Err(error) = results.check(None, IDLE_CHECK_INTERVAL).await
                && matches!(error.code, "40001" | "42501")
            {
                results.batch = None;
                results.rows = None;
                results.failure = Some(Box::new(error));
            }
        }
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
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
        let request_received = Some(self.request_received);
        if let Some(failure) = &results.failure {
            return Err(Error::clone(failure));
        }
        let mut sent = 0;
        while sent < rows_max {
            let Some(batch) = self.next_batch(results, sent > 0).await? else {
                break;
            };
            results.check(request_received, CHECK_INTERVAL).await?;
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
                    results.check(request_received, CHECK_INTERVAL).await?;
                }
            }
            sent += count as u64;
            if count < batch.num_rows() {
                results.batch = Some(batch.slice(count, batch.num_rows() - count));
            }
        }
        Ok(sent)
    }

    async fn next_batch(
        &mut self,
        results: &mut Results,
        has_written_rows: bool,
    ) -> Result<Option<RecordBatch>, Error> {
        if let Some(batch) = results.batch.take() {
            return Ok(Some(batch));
        }
        let Some(rows) = &mut results.rows else {
            return Ok(None);
        };
        let next = match tokio::time::timeout(CHECK_INTERVAL, rows.next()).await {
            Ok(next) => next,
            Err(_elapsed) => {
                // Rows that wait in the output would outlive their check.
                if has_written_rows {
                    self.flush().await?;
                }
                rows.next().await
            }
        };
        for warning in rows.take_warnings() {
            self.warn(&warning);
        }
        if let Some(state) = &results.state {
            self.apply_assignments(state)?;
        }
        // The message of a data exception may quote a value.
        if let Err(error) = &next
            && error.code.starts_with("22")
        {
            results
                .check(Some(self.request_received), CHECK_INTERVAL)
                .await?;
        }
        if matches!(next, Ok(None)) {
            results.rows = None;
        }
        next
    }
}
