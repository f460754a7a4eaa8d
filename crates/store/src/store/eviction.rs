//! Eviction: dropping the content of events that are in the archive, and reading it from there.
//!
//! An evicted event leaves a stub. Every read of the store replaces that stub with the record from the archive, except
//! the reads that are called `local`. A page of evicted events may be shorter than its limit allows.
//!
//! # Invariants
//! - A read returns an evicted event whole, or fails. It never leaves one out.
//! - The local stub decides what is visible. It is read again after the archive has responded.
//! - An eviction never overwrites the stub of an event that was reclaimed or redacted.
//! - Nodes may differ in what they have evicted, so no rule depends on it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use annals_core::Position;
use rocksdb::WriteBatch;

use crate::disk::database::Reach;
use crate::disk::pace::{CompactionHook, CompactionStep};
use crate::disk::runs::Direction;
use crate::error::Error;
use crate::format::eviction::Eviction;
use crate::format::keys::{self, Column};
use crate::format::record::Record;
use crate::reads::read::PageLimit;
use crate::state::State;
use crate::store::Store;

/// The most bytes that one page fetches from the archive, unless its first event is larger.
const FETCHED_BYTES_MAX: usize = 1024 * 1024;

/// The records that one step of an eviction replaces. Entries wait while they are read.
const STEP: PageLimit = PageLimit {
    records: 256,
    bytes: 256 * 1024,
};

/// The source of evicted events.
pub trait ArchiveReader: Send + Sync {
    /// Returns the whole records of the first of these stubs, at least one. Their positions ascend or descend. Blocking.
    ///
    /// # Errors
    /// The archive cannot be read, or does not have the first event.
    fn read(
        &self,
        store: &Store,
        stubs: &[Record],
    ) -> Result<Vec<Record>, Box<dyn std::error::Error + Send + Sync>>;
}

// Reading.
impl Store {
    /// Sets the source of evicted events. Without one, reading them fails.
    ///
    /// # Panics
    /// If it is set already.
    pub fn set_archive(&self, archive: Box<dyn ArchiveReader>) {
        let was_unset = self.inner.archive.set(archive).is_ok();
        assert!(was_unset, "a store has one archive");
    }

    pub(super) fn fetch_if_evicted(&self, record: Option<Record>) -> Result<Option<Record>, Error> {
        match record {
            Some(stub) if stub.is_evicted() => Ok(self.fetch(&[stub])?.pop()),
            other => Ok(other),
        }
    }

    /// Replaces the evicted events of a page. If not all of them are fetched, it shortens the page, and returns the
    /// first item that it has left out. The page never becomes empty.
    pub(super) fn fetch_evicted<T>(
        &self,
        page: &mut Vec<T>,
        record_of: impl Fn(&mut T) -> &mut Record,
    ) -> Result<Option<T>, Error> {
        let mut stubs = Vec::new();
        let mut bytes = 0;
        for record in page.iter_mut().map(&record_of) {
            if record.is_evicted() {
                bytes += record.size();
                if bytes > FETCHED_BYTES_MAX && !stubs.is_empty() {
                    break;
                }
                stubs.push(record.clone());
            }
        }
        if stubs.is_empty() {
            return Ok(None);
        }

        // The events before the first evicted one are returned in any case.
        let mut fetched = match self.fetch(&stubs) {
            Err(Error::Archive { .. }) if !record_of(&mut page[0]).is_evicted() => Vec::new(),
            result => result?,
        }
        .into_iter();
        for index in 0..page.len() {
            let record = record_of(&mut page[index]);
            if record.is_evicted() {
                match fetched.next() {
                    Some(whole) => *record = whole,
                    None => return Ok(page.drain(index..).next()),
                }
            }
        }
        Ok(None)
    }

    /// Continues a scan that has started at `from`, and has met an evicted event.
    pub(super) fn scan_evicted<B>(
        &self,
        from: Position,
        evicted: Position,
        limit: PageLimit,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<B>,
    ) -> Result<Option<B>, Error> {
        // The limit applies to the whole scan, so a page that has begun ends here.
        if evicted > from.max(Position::new(1)) {
            return Ok(None);
        }
        let limit = PageLimit {
            bytes: limit.bytes.min(FETCHED_BYTES_MAX),
            ..limit
        };
        let page = self.read_all(evicted, Direction::Forward, limit)?;
        Ok(page.iter().try_for_each(visit).break_value())
    }

    /// Returns the records of the first of these stubs, at least one.
    fn fetch(&self, stubs: &[Record]) -> Result<Vec<Record>, Error> {
        let fetched = match self.inner.archive.get() {
            Some(archive) => archive.read(self, stubs),
            None => Err("this store has no archive".into()),
        };

        // The wait may have been long. An event that was erased meanwhile must not return, and the archive may lack it.
        let count = fetched.as_ref().map_or(1, Vec::len);
        assert!(
            (1..=stubs.len()).contains(&count),
            "a reader makes progress"
        );
        let positions = Vec::from_iter(stubs[..count].iter().map(Record::position));
        let state = self.state();
        let current = state.look_up(&positions, Reach::Disk);
        let current: Vec<Record> = current.collect::<Result<_, _>>()?;
        let mut records = match fetched {
            Ok(records) => records,
            Err(_) if current[0].is_reclaimed() => return Ok(current),
            Err(source) => {
                let position = positions[0];
                return Err(Error::Archive { position, source });
            }
        };
        for (record, stub) in records.iter_mut().zip(current) {
            assert!(
                record.is_whole() && record.is_same_event(&stub),
                "the reader has checked event {}",
                stub.position()
            );
            if stub.is_reclaimed() {
                *record = stub;
            }
        }
        Ok(records)
    }
}

// Evicting.
impl Store {
    /// Returns how far this node has evicted events.
    pub fn eviction(&self) -> Eviction {
        self.state().eviction()
    }

    /// Evicts the [evictable](Record::is_evictable) events from [`Eviction::done`] through a position, and frees their
    /// disk space. The caller has checked that the archive has them. `hook` is called between the steps. Their stubs are
    /// in memory until the end, so the range should have some tens of MiB.
    ///
    /// It ends early if a catch-up replaces the state.
    ///
    /// # Panics
    /// If the position is beyond the tail.
    ///
    /// # Errors
    /// [`Error`].
    pub fn evict(&self, through: Position, hook: &CompactionHook) -> Result<(), Error> {
        // No other compaction may meet the stubs in memory, because RocksDB would flush a part of an entry with them.
        let _turn = self.inner.compacting.lock();
        let state = self.state();
        assert!(through <= state.tail(), "the log has position {through}");
        let from = state.eviction().done.next();
        if from > through {
            return Ok(());
        }

        // An entry that is applied again after a crash must find the content that it found the first time.
        self.flush()?;

        let mut next = from;
        while next <= through {
            let started = Instant::now();
            let mut page = state.read_all(next, Direction::Forward, STEP)?;
            page.retain(|record| record.position() <= through);
            next = next.plus(page.len() as u64);
            let evictable = page.iter().filter(|record| record.is_evictable());
            let stubs = Vec::from_iter(evictable.map(Record::to_evicted_stub));
            hook(CompactionStep {
                records: page.len() as u64,
                bytes: page
                    .iter()
                    .map(|record| record.encoded().len() as u64)
                    .sum(),
                took: started.elapsed(),
            });
            if !self.store_evicted(&state, &stubs)? {
                return Ok(());
            }
        }

        // Free the space.
        self.flush()?;
        state.database.pace().set(Some(Arc::clone(hook)));
        let compacted = state.compact_records(from, through);
        state.database.pace().set(None);
        compacted?;
        let eviction = Eviction {
            done: through,
            ..state.eviction()
        };
        state.set_eviction(eviction, WriteBatch::default())
    }

    /// Stores the stubs of those events that are still whole. Returns false if the state is no longer the current one.
    fn store_evicted(&self, state: &Arc<State>, stubs: &[Record]) -> Result<bool, Error> {
        let _writer = self.inner.writer.lock();
        if !Arc::ptr_eq(state, &self.state()) {
            return Ok(false);
        }

        // An entry may have redacted an event since it was read. To overwrite that stub would bring the event back.
        let positions = Vec::from_iter(stubs.iter().map(Record::position));
        let current = state.look_up(&positions, Reach::Uncached);
        let current: Vec<Record> = current.collect::<Result<_, _>>()?;

        let records = state.database.column(Column::Records);
        let mut batch = WriteBatch::default();
        let mut eviction = state.eviction();
        for (stub, record) in stubs.iter().zip(current) {
            if record.is_whole() {
                batch.put_cf(records, keys::number(stub.position().get()), stub.encoded());
                eviction.last = eviction.last.max(stub.position());
            }
        }
        state.set_eviction(eviction, batch)?;
        Ok(true)
    }
}
