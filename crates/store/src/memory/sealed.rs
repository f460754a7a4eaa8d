//! The effects of applied events, as the writer hands them to a state.

use std::collections::BTreeMap;

use annals_core::{Head, StreamName, projection};
use hashbrown::HashMap;
use rocksdb::WriteBatch;

use crate::disk::runs::Run;
use crate::format::applied_state::Totals;
use crate::format::heads::{IndexHead, StreamHead};
use crate::format::keys::ListId;
use crate::format::record::Record;
use crate::memory::added_tags::AddedTags;
use crate::memory::delta::Delta;
use crate::memory::list_watch::{ListWatches, TIMERS_WATCH_KEY};

/// The maximum bytes of records in one write batch, unless it has only one record. A write batch is
/// a copy of its records, so those of a larger entry *overflow* and are written in several batches.
pub(crate) const BATCH_RECORD_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The effects of some events, ready to be written.
pub(crate) struct Sealed {
    pub(crate) batch: WriteBatch,
    pub(crate) lists: Lists,
    pub(crate) tags: AddedTags,
    pub(crate) records: Vec<Record>,
    /// The number of records, at the end of `records`, that are not in `batch`.
    pub(crate) overflow: usize,
    pub(crate) stubs: Vec<Record>,
    pub(crate) totals: Totals,
    /// True if views change.
    pub(crate) folds: bool,
    /// Operations of inline projections that did nothing.
    pub(crate) missed: BTreeMap<projection::Id, u64>,
}

/// Heads and runs as the events leave them.
#[derive(Default)]
pub(crate) struct Lists {
    pub(crate) streams: HashMap<StreamName, StreamSlot>,
    pub(crate) indexes: HashMap<Vec<u8>, IndexSlot>,
    /// True if an event has set a timer.
    pub(crate) has_new_timer: bool,
}

/// A stream as the events leave it.
pub(crate) struct StreamSlot {
    /// None as long as the stream was never touched.
    pub(crate) list: Option<ListId>,
    pub(crate) head: Head,
    pub(crate) changed: bool,
    pub(crate) runs: Vec<Run>,
}

/// An index as the events leave it.
pub(crate) struct IndexSlot {
    pub(crate) head: IndexHead,
    pub(crate) runs: Vec<Run>,
}

impl Sealed {
    /// Returns the stubs that these effects store, of earlier events and of their own.
    pub(crate) fn all_stubs(&self) -> Vec<Record> {
        let mut stubs = self.stubs.clone();
        for record in &self.records {
            if record.is_reclaimed() {
                stubs.push(record.clone());
            }
        }
        stubs
    }
}

impl Lists {
    /// Replaces the stream names by copies. They are slices of the log entry, and would keep all of it
    /// in memory while its records are written.
    pub(crate) fn copy_names(&mut self) {
        let with_copied_name = |(stream, slot): (StreamName, StreamSlot)| {
            let copy = StreamName::new(stream.as_str().to_owned()).expect("a copy of a valid name");
            (copy, slot)
        };
        self.streams = self.streams.drain().map(with_copied_name).collect();
    }

    /// Moves the heads and runs into the delta, and wakes their watchers.
    pub(crate) fn add_to(self, delta: &mut Delta, watches: &ListWatches) {
        let mut key = Vec::new();
        for (stream, slot) in self.streams {
            let StreamSlot {
                list,
                head,
                changed,
                runs,
            } = slot;
            if changed && let Some(list) = list {
                delta.add_stream(&stream, StreamHead { list, head }, &runs, &mut key);
                watches.wake(&key);
            }
        }
        for (key, IndexSlot { head, runs }) in self.indexes {
            delta.add_index(&key, head, &runs);
            watches.wake(&key);
        }
        if self.has_new_timer {
            watches.wake(TIMERS_WATCH_KEY);
        }
    }
}
