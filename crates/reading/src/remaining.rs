//! The events that a stream still has: those that a scan of it returns.

use annals_core::{Revision, State};
use annals_store::{Direction, ListName, Record, Store, StreamView};

use crate::Error;

/// The events of a stream that are not deleted, truncated, expired or redacted.
#[derive(Debug)]
pub struct Remaining {
    /// Their number; at least 1.
    pub count: u64,
    /// The latest of them, which may be [evicted](Record::is_evicted).
    pub last: Record,
}

/// Returns the remaining events of a stream, or `None` if it has none. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn remaining(store: &Store, view: &StreamView) -> Result<Option<Remaining>, Error> {
    let State::Live(last_revision) = view.state else {
        return Ok(None);
    };
    let stream = &view.stream;
    let list = ListName::Stream(stream);

    let unreclaimed = |revision| -> Result<Option<Record>, Error> {
        let stored = store.local_record_at(stream, revision)?;
        Ok(stored.filter(|record| !record.is_reclaimed()))
    };

    // Find the latest event that is not reclaimed.
    let mut first = store.first_shown(view)?.get();
    let mut revision = last_revision.get();
    let last = loop {
        if revision < first {
            return Ok(None);
        }
        if let Some(record) = unreclaimed(Revision::saturating(revision))? {
            break record;
        }
        let Some(previous) = revision.checked_sub(1) else {
            return Ok(None);
        };
        revision = store.skip_stubs(list, previous, Direction::Backward)?;
    };

    // Most streams cannot have a stub, and need no further lookup.
    if !view.head.has_erasure && !view.head.metadata.present {
        let count = revision - first + 1;
        return Ok(Some(Remaining { count, last }));
    }

    // Count those before it. No skip map has the first revision.
    if first == 0 && revision > 0 && unreclaimed(Revision::FIRST)?.is_none() {
        first = 1;
    }
    let earlier = if view.head.has_erasure {
        store.count_unskipped(stream, first..revision)?
    } else {
        // A scavenge leaves stubs only at the start of a stream.
        revision.saturating_sub(store.skip_stubs(list, first, Direction::Forward)?)
    };
    Ok(Some(Remaining {
        count: earlier + 1,
        last,
    }))
}
