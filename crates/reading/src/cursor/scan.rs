//! Catching up with the log: records go from the database to the sink one at a time.
//!
//! No record is read that does not fit on the page, except the one that finds the page full. If a
//! record cannot be read, those before it are already on the page, and the cursor stays before it.

use std::ops::ControlFlow;

use annals_core::Position;
use annals_store::PageLimit;

use super::{Cursor, Taken};
use crate::{Error, Page, Sink};

impl Cursor {
    /// Reads and processes a range of the log, forwards. `from` is at most `tail`. Returns the
    /// number of records that were read.
    pub(super) fn scan_log<S: Sink>(
        &mut self,
        page: &mut Page<'_, S>,
        from: Position,
        tail: Position,
        limit: PageLimit,
    ) -> Result<(usize, Taken), S::Error> {
        let available = usize::try_from(tail.get() - from.get() + 1).unwrap_or(usize::MAX);
        let expected = limit.records.min(available);
        let store = page.store;
        let mut count = 0;

        // For a sink that takes the excess, the bytes are counted here instead of in the store.
        let mut bytes = 0;
        let mut store_limit = limit;
        if S::TAKES_EXCESS {
            store_limit.bytes = usize::MAX;
        }
        let stopped = store.scan_all(from, store_limit, |record| {
            // A filter may select nothing, so its page grows on demand.
            if count == 0 && !self.is_selective() {
                page.expect_like(record, expected);
            }
            count += 1;
            if S::TAKES_EXCESS {
                bytes += record.encoded().len();
            }
            let is_spent = S::TAKES_EXCESS && bytes >= limit.bytes;
            let entry = (record.position().get(), record);
            match self.take(page, std::iter::once(entry)) {
                Ok(Taken::Whole) if !is_spent => ControlFlow::Continue(()),
                stop => ControlFlow::Break(stop),
            }
        });
        let taken = match stopped.map_err(Error::from)? {
            Some(stop) => stop?,
            None => Taken::Whole,
        };
        Ok((count, taken))
    }
}
