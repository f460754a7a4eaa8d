//! The rows of connectors. [`annals_connectors::erasure`] has their rules, and this module supplies the events.

use std::ops::Range;

use annals_connectors::erasure::Inventory;
use annals_core::erasure::{self, CopyStatus, Progress};
use annals_core::{Position, Revision};
use annals_log::Failure;
use annals_store::{Record, Store};
use uuid::Uuid;

use crate::journal;

/// The external systems of the connectors, which the reports of one call read only once.
#[derive(Default)]
pub(crate) struct Systems {
    inventory: Inventory,
    /// The position that the inventory reflects; `None` before it was read.
    as_of: Option<Position>,
}

impl Systems {
    /// Returns the rows of an erasure whose redactions are among these revisions of `$redactions`. Blocking.
    pub(crate) fn rows(
        &mut self,
        store: &Store,
        erasure: Uuid,
        revisions: Range<u64>,
        progress: &Progress,
    ) -> Result<Vec<CopyStatus>, Failure> {
        // An inventory from before the end of the job may lack a system that has received its events.
        let job_end = Position::new(progress.scrub.unwrap_or_default());
        if self.as_of.is_none_or(|as_of| as_of < job_end) {
            self.as_of = Some(store.tail());
            self.inventory = Inventory::read(store)?;
        }
        if self.inventory.is_empty() {
            return Ok(Vec::new());
        }

        // From the latest redaction on, so that a system is compared with no further events after its first match.
        let stream = erasure::redactions_stream();
        let mut trace = self.inventory.trace();
        for revision in revisions.rev() {
            let record = store.record_at(&stream, Revision::saturating(revision))?;
            if let Some(redaction) = record.as_ref().and_then(Record::redaction)
                && redaction.erasure == erasure
            {
                trace.add(&journal::events_of(store, redaction)?, revision);
            }
        }
        Ok(trace.rows(progress.is_finished))
    }
}
