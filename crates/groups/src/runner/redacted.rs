//! Discarding the messages of redacted events (see [`crate::redactions`]).

use annals_log::{Failure, blocking};

use super::{Completion, Runner, delay_on_error};
use crate::redactions::{RedactionBatch, RedactionMark};

impl Runner {
    /// Starts to read the redactions that the group has not processed, unless a read is in progress.
    pub(super) fn read_redactions(&mut self) {
        if self.reading_redactions {
            return;
        }
        self.reading_redactions = true;
        let store = self.log.store().clone();
        let after = self.redactions;
        self.run_in_background(async move {
            let result = blocking(move || RedactionBatch::read(&store, after)).await;
            Completion::Redactions(delay_on_error(result).await)
        });
    }

    /// Discards the messages whose events a batch of redactions names.
    pub(super) fn discard_redacted(&mut self, read: Result<RedactionBatch, Failure>) {
        self.reading_redactions = false;
        let batch = match read {
            Ok(batch) => batch,
            Err(failure) => {
                tracing::warn!(group = %self.definition.name, failure = failure.message(), "cannot read redactions; retrying");
                return;
            }
        };

        let mut events: usize = 0;
        for (place, loaded) in &self.loaded {
            if batch.affects(&loaded.event) {
                self.group.discard(*place);
                events += 1;
            }
        }
        self.release_finished();
        if events > 0 {
            tracing::info!(group = %self.definition.name, events, "discarded redacted events");
        }

        // If the mark has moved back meanwhile, the redactions before this batch are still due.
        if self.redactions == batch.after {
            self.redactions = batch.through;
        }
    }

    /// Must be called before events are loaded whose read started at this mark. They may have been
    /// redacted during the read, so the later redactions are processed again.
    pub(super) fn recheck_redactions_after(&mut self, read_at: RedactionMark) {
        self.redactions = self.redactions.min(read_at);
    }
}
