//! Sends the result of one attempt of a statement.
//!
//! The first row that is sent fixes the position for good. So rows are held back while the statement may still
//! find newer states.

use std::sync::Arc;

use arrow::array::RecordBatch;
use tokio::sync::mpsc;

use crate::engine::tables::{Definition, Restart, Snapshot};

/// With a larger result, the statement copies the unread states and starts again.
const HELD_BYTES_MAX: usize = 4 << 20;

/// The attempt must end, because it is restarted or nobody listens.
pub(crate) struct Stopped;

pub(crate) struct Output<'a> {
    sender: &'a mpsc::Sender<RecordBatch>,
    snapshot: &'a Snapshot,
    /// The projections whose current states the statement may read.
    projections: &'a [Arc<Definition>],
    held: Vec<RecordBatch>,
    held_bytes: usize,
}

impl<'a> Output<'a> {
    pub(crate) fn new(
        sender: &'a mpsc::Sender<RecordBatch>,
        snapshot: &'a Snapshot,
        projections: &'a [Arc<Definition>],
    ) -> Self {
        Output {
            sender,
            snapshot,
            projections,
            held: Vec::new(),
            held_bytes: 0,
        }
    }

    pub(super) async fn send(&mut self, batch: RecordBatch) -> Result<(), Stopped> {
        self.held_bytes += batch.get_array_memory_size() + size_of::<RecordBatch>();
        self.held.push(batch);

        let to_copy = self.unread_projections();
        if to_copy.is_empty() {
            return self.flush().await;
        }
        if self.held_bytes <= HELD_BYTES_MAX {
            return Ok(());
        }
        let position = self.snapshot.latest;
        self.snapshot.request_restart(Restart { position, to_copy });
        Err(Stopped)
    }

    /// Returns the projections that can still move the position.
    fn unread_projections(&self) -> Vec<Arc<Definition>> {
        if !self.snapshot.may_restart() {
            return Vec::new();
        }
        let is_unread = |table: &&Arc<Definition>| !self.snapshot.states.has_read(&table.name);
        self.projections.iter().filter(is_unread).cloned().collect()
    }

    /// Sends the rows that were held back.
    pub(crate) async fn flush(&mut self) -> Result<(), Stopped> {
        if !self.snapshot.forbid_restart() {
            return Err(Stopped);
        }
        self.held_bytes = 0;
        for batch in std::mem::take(&mut self.held) {
            self.sender.send(batch).await.map_err(|_| Stopped)?;
        }
        Ok(())
    }
}
