//! Facts about the log that never change, and that every erasure would otherwise read again.

use std::collections::{HashMap, HashSet};

use annals_core::{Position, Revision, erasure};
use annals_log::Failure;
use annals_store::Store;
use parking_lot::Mutex;

/// What this node has learned about the log since it started.
#[derive(Default)]
pub(crate) struct LogCache {
    redactions: Mutex<Redactions>,
    /// The numbers of the blocks of the log in which no application's stream has a link.
    blocks_without_links: Mutex<HashSet<u64>>,
}

#[derive(Default)]
struct Redactions {
    /// The last event of `$redactions` that was read.
    last: Option<Revision>,
    /// The position of each redacted event, and that of its first redaction.
    events: HashMap<Position, Position>,
}

impl LogCache {
    /// Returns the position of the redaction that names an event. `None` means that the event is intact,
    /// or that a scavenge has made its stub. Blocking.
    pub(crate) fn redacted_at(
        &self,
        store: &Store,
        event: Position,
    ) -> Result<Option<Position>, Failure> {
        let mut known = self.redactions.lock();
        if let Some(redaction) = known.events.get(&event) {
            return Ok(Some(*redaction));
        }

        let stream = erasure::redactions_stream();
        let last = store.head(&stream)?.last;
        while known.last < last {
            let revision = Revision::after(known.last);
            if let Some(record) = store.record_at(&stream, revision)?
                && let Some(redacted) = record.redaction()
            {
                for position in redacted.positions() {
                    known.events.entry(position).or_insert(record.position());
                }
            }
            known.last = Some(revision);
        }
        Ok(known.events.get(&event).copied())
    }

    pub(crate) fn has_no_links(&self, block: u64) -> bool {
        self.blocks_without_links.lock().contains(&block)
    }

    pub(crate) fn record_no_links(&self, block: u64) {
        self.blocks_without_links.lock().insert(block);
    }
}
