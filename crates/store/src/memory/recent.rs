//! The latest records, in memory.
//!
//! This ring serves all readers that keep up with the log, including every live subscriber. Readers
//! that lag read from disk. It is bounded in bytes, and evicts the oldest records first.
//! An entry of more than 8 MiB is not kept here: it empties the ring, and its readers use the
//! database.

use std::collections::VecDeque;

use annals_core::Position;

use crate::format::record::Record;

/// A contiguous range of records that ends at the tail, or nothing. None is the stub of an evicted event.
pub(crate) struct RecentRecords {
    records: VecDeque<Record>,
    bytes: usize,
    bytes_max: usize,
}

impl RecentRecords {
    pub(crate) fn new(bytes_max: usize) -> Self {
        RecentRecords {
            records: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Adds the records that follow.
    pub(crate) fn push(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            // A catch-up copies such stubs.
            if record.is_evicted() {
                self.clear();
                continue;
            }
            if let Some(last) = self.records.back() {
                assert_eq!(
                    record.position(),
                    last.position().next(),
                    "the ring has no gaps"
                );
            }
            self.bytes += record.encoded().len();
            self.records.push_back(record);
        }
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.records.pop_front()
        {
            self.bytes -= oldest.encoded().len();
        }
    }

    /// Drops all records. The next one may have any position.
    pub(crate) fn clear(&mut self) {
        self.records.clear();
        self.bytes = 0;
    }

    /// Drops the records up to a position.
    pub(crate) fn drop_through(&mut self, last: Position) {
        while let Some(oldest) = self
            .records
            .pop_front_if(|oldest| oldest.position() <= last)
        {
            self.bytes -= oldest.encoded().len();
        }
    }

    /// Puts stubs where their records are, if they are here.
    pub(crate) fn replace(&mut self, stubs: impl IntoIterator<Item = Record>) {
        let Some(first) = self.records.front().map(Record::position) else {
            return;
        };
        for stub in stubs {
            let index = stub
                .position()
                .get()
                .checked_sub(first.get())
                .and_then(|index| usize::try_from(index).ok());
            if let Some(record) = index.and_then(|index| self.records.get_mut(index)) {
                self.bytes = self.bytes - record.encoded().len() + stub.encoded().len();
                *record = stub;
            }
        }
    }

    /// The record at this position, if it is here.
    pub(crate) fn get(&self, at: Position) -> Option<&Record> {
        let first = self.records.front()?.position();
        let index = at.get().checked_sub(first.get())?;
        self.records.get(usize::try_from(index).ok()?)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
