//! The handle on a store.
//!
//! It holds the current state and the single writer. A reader keeps the state that it started with
//! for one call, and a finished catch-up replaces the state between calls.

pub(crate) mod candidates;
pub mod catch_up;
pub(crate) mod clock;
pub(crate) mod cost;
pub mod eviction;
pub(crate) mod open;
mod queries;
mod resent;
pub(crate) mod scanning;
mod settings;
mod skips;
pub mod statistics;
mod timers;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use annals_core::cluster_version::ClusterVersions;
use annals_core::erasure::Holds;
use annals_core::projection::{self, Checkpoint, FailedPartition, Partition, Registry};
use annals_core::scavenge::Parent;
use annals_core::{
    Batch, Cut, Head, Outcome, Position, Proposal, Registers, Revision, Scavenge, StreamName,
    Timestamp,
};
use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::Cache;
use tokio::sync::watch;

use crate::format::applied_state::{Mark, Totals};
use crate::writes::apply::Writer;

use self::catch_up::{CatchUp, CatchUpError};
use self::clock::Clock;
use self::eviction::ArchiveReader;
use self::statistics::Statistics;
use crate::disk::database::Reach;
use crate::disk::directory::Directory;
use crate::disk::options::Options;
use crate::disk::runs::Direction;
use crate::error::{Error, OpenError};
use crate::format::chain::ChainHash;
use crate::format::keys::{self, Column, ListKind};
use crate::format::record::Record;
use crate::memory::list_watch::{ListWatch, ListWatches};
use crate::reads::index::{IndexName, Link};
use crate::reads::moments::Located;
use crate::reads::read::{PageLimit, StreamPage, StreamView};
use crate::reads::reclaim::{Compacted, Gone, ScanLimit};
use crate::reads::select::{SelectError, Selection};
use crate::reads::stream_snapshot::StreamSnapshot;
use crate::reads::views::{StoredViews, ViewAt, ViewError, ViewExport, ViewPage};
use crate::state::State;
use crate::writes::resent::Resent;

/// A handle on the store. Clones share it.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) directory: Directory,
    pub(crate) options: Options,
    /// The block cache, shared by all states: there may be two for a while.
    pub(crate) cache: Cache,
    pub(crate) state: ArcSwap<State>,
    /// Held while an entry is applied, and while another state takes over.
    pub(crate) writer: Mutex<Writer>,
    pub(crate) tail: watch::Sender<Position>,
    pub(crate) registers: watch::Sender<Registers>,
    pub(crate) projections: watch::Sender<Registry>,
    pub(crate) resent: watch::Sender<Option<Resent>>,
    /// Held while reclaimed events are compacted, while events are evicted, and during each step of a scrub.
    pub(crate) compacting: Mutex<()>,
    /// The source of evicted events.
    pub(crate) archive: OnceLock<Box<dyn ArchiveReader>>,
    pub(crate) watches: Arc<ListWatches>,
    pub(crate) clock: Clock,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("mark", &self.mark())
            .field("tail", &self.tail())
            .finish_non_exhaustive()
    }
}

/// A point in the replicated log, with everything that another node needs to reach it besides the
/// records up to `position`.
///
/// The three belong together: a residue of a later point than the mark would
/// make the other node apply the entries between them a second time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Durable {
    /// The place in the replicated log.
    pub mark: Mark,
    /// The position of the latest event there.
    pub position: Position,
    /// Data that cannot be derived from records, for [`CatchUp::finish`]. Opaque.
    pub residue: Bytes,
}

impl Store {
    /// Opens the store in a node's data directory, which it shares with
    /// others: its own are `CURRENT_STATE` and `state-*`.
    ///
    /// # Errors
    /// [`OpenError`]. Only `InUse` is retryable.
    pub fn open(dir: &Path, options: Options) -> Result<Store, OpenError> {
        self::open::open(dir, options)
    }

    /// Applies one entry of the replicated log; `None` for one that holds no commands. One caller
    /// at a time. An entry that was applied before changes nothing and returns no outcomes.
    ///
    /// # Panics
    /// When `mark` leaves out an index, or an invariant of the log is broken.
    ///
    /// # Errors
    /// The caller must stop the process: what is in memory may be ahead of
    /// what is on disk, and every later call fails.
    pub fn apply(&self, mark: Mark, batch: Option<Batch>) -> Result<Vec<Outcome>, Error> {
        let mut writer = self.inner.writer.lock();
        let state = self.state();
        let outcomes = writer.apply(&state, mark, batch)?;
        self.announce(&mut writer, &state);
        Ok(outcomes)
    }

    /// As [`Store::apply`], but never waits for the disk or for another caller. Returns none if it
    /// would have to, and has then changed nothing. Also returns none for an entry of more than one
    /// command, and for a step of a scavenge.
    ///
    /// # Panics
    /// As [`Store::apply`].
    ///
    /// # Errors
    /// As [`Store::apply`].
    pub fn try_apply(&self, mark: Mark, batch: Batch) -> Result<Option<Vec<Outcome>>, Error> {
        let Some(mut writer) = self.inner.writer.try_lock() else {
            return Ok(None);
        };
        let state = self.state();
        let outcomes = writer.try_apply(&state, mark, batch)?;
        if outcomes.is_some() {
            self.announce(&mut writer, &state);
        }
        Ok(outcomes)
    }

    /// Returns the outcome that a proposal would have if it were applied now, and changes nothing. Entries wait
    /// meanwhile, for no longer than applying it would take. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn dry_run(&self, proposal: &Proposal) -> Result<Outcome, Error> {
        let writer = self.inner.writer.lock();
        writer.dry_run(&self.state(), proposal)
    }

    /// Notifies watchers of what an entry has changed.
    fn announce(&self, writer: &mut Writer, state: &State) {
        if let Some(resent) = writer.resent.take() {
            self.inner
                .resent
                .send_modify(|notice| resent.add_to(notice));
        }
        let Totals {
            newest_time,
            registers,
            projections,
            ..
        } = state.totals();
        self.inner.clock.note(newest_time, &registers);
        self.inner
            .tail
            .send_if_modified(|tail| std::mem::replace(tail, state.tail()) != state.tail());
        self.inner
            .registers
            .send_if_modified(|last| std::mem::replace(last, registers) != registers);
        self.inner.projections.send_if_modified(|last| {
            let is_same = last.is_same_copy(&projections);
            *last = projections;
            !is_same
        });
    }

    /// The state's place in the replicated log; `None` before the first entry.
    pub fn mark(&self) -> Option<Mark> {
        self.state().mark()
    }

    /// Returns the mark that would survive a crash now.
    ///
    /// # Errors
    /// [`Error`].
    pub fn durable_mark(&self) -> Result<Option<Mark>, Error> {
        self.state().durable_mark()
    }

    /// As [`Store::durable_mark`], with the data that another node needs to get there. Snapshots
    /// are made of this.
    ///
    /// # Errors
    /// [`Error`].
    pub fn durable(&self) -> Result<Option<Durable>, Error> {
        let applied = self.state().durable_applied_state()?;
        Ok(applied.mark.map(|mark| Durable {
            mark,
            position: applied.totals.tail,
            residue: applied.totals.residue(),
        }))
    }

    /// Makes the next flush come sooner, by this share (0 to 1) of what is written between two. All
    /// later flushes move with it until the store is opened again.
    pub fn flush_sooner(&self, share: f64) {
        self.state().flush_sooner(share);
    }

    /// Returns true while a memtable of records is being flushed, or waits for its flush. It takes
    /// RocksDB's mutex, so it may block.
    pub fn is_flushing(&self) -> bool {
        let property = rocksdb::properties::NUM_IMMUTABLE_MEM_TABLE;
        self.state().database.property(Column::Records, property) > 0
    }

    /// Makes everything applied durable. Returns the durable mark.
    ///
    /// # Errors
    /// [`Error`]. The caller must stop the process.
    pub fn flush(&self) -> Result<Option<Mark>, Error> {
        let (state, mark) = {
            let _writer = self.inner.writer.lock();
            let state = self.state();
            state.begin_flush()?;
            let mark = state.mark();
            (state, mark)
        };
        if let Some(mark) = mark
            && !state.wait_durable(&mark)?
        {
            // Flush synchronously to get the error. Nothing may be applied meanwhile, because
            // flushed data must be settled.
            let _writer = self.inner.writer.lock();
            state.flush()?;
        }
        Ok(state.durable_applied_state()?.mark)
    }

    /// Makes everything applied durable and stops RocksDB's background threads. A process that
    /// exits during a compaction would abort. The store can still be read, but later entries stay
    /// in memory only.
    ///
    /// # Errors
    /// [`Error`]: some of it is not durable, and is applied again at the next
    /// start. The threads have ended all the same.
    pub fn close(&self) -> Result<Option<Mark>, Error> {
        // RocksDB flushes its memtables when its threads stop. An entry that was applied after our
        // flush would reach the disk without its buffered heads and runs.
        let _writer = self.inner.writer.lock();
        let state = self.state();
        let flushed = state.flush();
        state.database.end_background_work();
        flushed?;
        Ok(state.durable_applied_state()?.mark)
    }

    /// The position of the latest event.
    pub fn tail(&self) -> Position {
        self.state().tail()
    }

    /// Watches the tail. It changes once per applied entry, after the entry's events are readable.
    pub fn watch_tail(&self) -> watch::Receiver<Position> {
        self.inner.tail.subscribe()
    }

    /// The registers, after the entry that was applied last.
    pub fn registers(&self) -> Registers {
        *self.inner.registers.borrow()
    }

    /// Returns the cluster version of the log, and the latest one that this node supports.
    pub fn cluster_versions(&self) -> ClusterVersions {
        let totals = self.state().totals();
        ClusterVersions {
            log: totals.registers.cluster_version(),
            newest: self.inner.options.newest_cluster_version,
            is_log_empty: totals.tail == Position::START,
        }
    }

    /// Watches the registers. During a scavenge they change many times a second.
    pub fn watch_registers(&self) -> watch::Receiver<Registers> {
        self.inner.registers.subscribe()
    }

    /// All projections, after the entry that was applied last.
    pub fn projections(&self) -> Registry {
        self.inner.projections.borrow().clone()
    }

    /// Watches the registry of projections. Every step changes it.
    pub fn watch_projections(&self) -> watch::Receiver<Registry> {
        self.inner.projections.subscribe()
    }

    /// The view of a partition, in a generation of a projection.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn projection_view(
        &self,
        projection: projection::Id,
        generation: u32,
        partition: &Partition,
    ) -> Result<ViewAt, ViewError> {
        self.state()
            .projection_view(projection, generation, partition)
    }

    /// Views of a generation: of the partitions whose names start with `prefix` and come after
    /// `after`. At least one, if there is one. All are as of one position, and another page may be
    /// as of another.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn projection_views(
        &self,
        projection: projection::Id,
        generation: u32,
        prefix: &str,
        after: Option<&Partition>,
        limit: PageLimit,
    ) -> Result<ViewPage, ViewError> {
        self.state()
            .projection_views(projection, generation, prefix, after, limit)
    }

    /// Plans a select on the live generation of a projection, and calls `run` to execute it. Holds a
    /// snapshot of the database until `run` returns.
    ///
    /// # Errors
    /// [`SelectError`]. `run` was not called.
    pub fn select<T>(
        &self,
        projection: projection::Id,
        generation: u32,
        request: &projection::select::Request,
        run: impl FnOnce(Selection<'_>) -> T,
    ) -> Result<T, SelectError> {
        self.state().select(projection, generation, request, run)
    }

    /// Returns the index keys of each of these partitions. One without a view has none.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn index_keys(
        &self,
        projection: projection::Id,
        generation: u32,
        partitions: &[&Partition],
    ) -> Result<Vec<projection::IndexKeys>, ViewError> {
        self.state().index_keys(projection, generation, partitions)
    }

    /// Returns the failed partitions of a generation.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn failed_partitions(
        &self,
        projection: projection::Id,
        generation: u32,
    ) -> Result<BTreeMap<Partition, FailedPartition>, ViewError> {
        self.state().failed_partitions(projection, generation)
    }

    /// Reads all views of a generation, and returns its checkpoint and their hash. Nodes with the
    /// same checkpoint have the same hash.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn hash_views(
        &self,
        projection: projection::Id,
        generation: u32,
    ) -> Result<(Checkpoint, u128), ViewError> {
        self.state().hash_views(projection, generation)
    }

    /// The number of operations of an inline projection that did nothing in `apply`, since this
    /// node started or caught up.
    pub fn missed_operations(&self, projection: projection::Id) -> u64 {
        self.state()
            .missed
            .read()
            .get(&projection)
            .copied()
            .unwrap_or(0)
    }

    /// Views of all projections as they are stored, after the key `after`, for a node that catches
    /// up ([`CatchUp::take_views`]).
    ///
    /// # Errors
    /// [`Error`].
    pub fn stored_views(&self, after: &[u8], limit: PageLimit) -> Result<StoredViews, Error> {
        self.state().stored_views(after, limit)
    }

    /// Calls `send` with the registry and then with all views, exactly as of one position, while
    /// entries are applied. A page ends with the view that brings it to `page_bytes`. Ends early if
    /// `send` returns false. Holds a snapshot of the database until it returns.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn export_views(
        &self,
        page_bytes: usize,
        send: impl FnMut(ViewExport) -> bool,
    ) -> Result<(), ViewError> {
        self.state().export_views(page_bytes, send)
    }

    /// Looks for events that are gone, from the scavenge's cursor on. Returns the next step to
    /// propose. Reads the log from the disk, at most to the scavenge's point.
    ///
    /// # Errors
    /// [`Error`].
    pub fn find_gone(&self, scavenge: &Scavenge, limit: ScanLimit) -> Result<Gone, Error> {
        self.state().find_gone(scavenge, scavenge.started, limit)
    }

    /// Compacts the next range of the log that a scavenge has passed, to free disk space on this
    /// node. Returns `None` if there is nothing to compact now. Takes a second or two of CPU and
    /// disk time. Concurrent calls wait for each other.
    ///
    /// # Errors
    /// [`Error`].
    pub fn compact_reclaimed(&self) -> Result<Option<Compacted>, Error> {
        self.compact_reclaimed_in_steps(None)
    }

    /// As [`Store::compact_reclaimed`], with a hook that can pause the compaction between its steps.
    ///
    /// # Errors
    /// [`Error`].
    pub fn compact_reclaimed_in_steps(
        &self,
        hook: Option<crate::CompactionHook>,
    ) -> Result<Option<Compacted>, Error> {
        let _turn = self.inner.compacting.lock();
        let Some(stretch) = self.state().next_stretch()? else {
            return Ok(None);
        };
        self.flush()?;
        let state = self.state();
        let before = state.record_file_bytes();
        state.database.pace().set(hook);
        let compacted = state.compact_stretch(stretch.scavenge, stretch.from, stretch.through);
        state.database.pace().set(None);
        compacted?;
        Ok(Some(Compacted {
            from: stretch.from,
            through: stretch.through,
            before,
            after: state.record_file_bytes(),
            is_last: stretch.is_last,
        }))
    }

    /// Returns the number of positions that [`Store::compact_reclaimed`] still has to compact. It is zero
    /// once all space that the last scavenge has reclaimed so far is freed.
    ///
    /// # Errors
    /// [`Error`].
    pub fn pending_compaction(&self) -> Result<u64, Error> {
        self.state().pending_compaction()
    }

    /// Watches a stream. The watch wakes after new events, a tombstone or metadata of the stream
    /// are readable, and may also wake spuriously.
    pub fn watch_stream(&self, stream: &StreamName) -> ListWatch {
        let key = keys::stream_head(stream);
        self.inner.watches.announce(&key)
    }

    /// Watches an index, as [`Store::watch_stream`].
    pub fn watch_index(&self, index: &IndexName) -> ListWatch {
        self.inner.watches.announce(&index.key())
    }

    /// When the latest event was created.
    pub fn newest_time(&self) -> Timestamp {
        self.state().totals().newest_time
    }

    /// Finds the latest event that was created at a time or before.
    ///
    /// # Errors
    /// [`Error`].
    pub fn locate(&self, time: Timestamp) -> Result<Located, Error> {
        self.state().locate(time)
    }

    /// True if a position is certainly between two atomic writes. Reads at most two records.
    ///
    /// # Errors
    /// [`Error`].
    pub fn is_boundary(&self, at: Position) -> Result<bool, Error> {
        self.state().is_boundary(at)
    }

    /// Returns the nearest boundaries around a position that is, or may be, inside an atomic write.
    /// `None` if the position is a boundary itself. Reads the records of that write.
    ///
    /// # Errors
    /// [`Error`].
    pub fn cut_at(&self, at: Position) -> Result<Option<Cut>, Error> {
        self.state().cut_at(at)
    }

    /// The number of events that a stream had at a position, hidden and reclaimed ones included:
    /// the revision of the first event after it.
    ///
    /// # Errors
    /// [`Error`].
    pub fn stream_len_at(&self, stream: &StreamName, at: Position) -> Result<u64, Error> {
        self.state().stream_len_at(stream, at)
    }

    /// The number of entries that an index had at a position: the number of the first entry after
    /// it.
    ///
    /// # Errors
    /// [`Error`].
    pub fn index_len_at(&self, index: &IndexName, at: Position) -> Result<u64, Error> {
        self.state().index_len_at(index, at)
    }

    /// The head of a stream; the default one where it was never touched.
    ///
    /// # Errors
    /// [`Error`].
    pub fn head(&self, stream: &StreamName) -> Result<Head, Error> {
        self.state().head(stream.as_str())
    }

    /// The legal holds that are in force. They are parsed on each call.
    ///
    /// # Errors
    /// [`Error`].
    pub fn holds(&self) -> Result<Holds, Error> {
        self.state().holds()
    }

    /// The chain hash at a position; `None` beyond the tail.
    ///
    /// # Errors
    /// [`Error`].
    pub fn chain(&self, at: Position) -> Result<Option<ChainHash>, Error> {
        self.state().chain(at)
    }

    /// The record at a position, if there is one that is not reclaimed.
    ///
    /// # Errors
    /// [`Error`].
    pub fn record(&self, at: Position) -> Result<Option<Record>, Error> {
        Ok(self
            .stored_record(at)?
            .filter(|record| !record.is_reclaimed()))
    }

    /// The record at a position, or its stub if it is reclaimed; `None` if there is no event.
    ///
    /// # Errors
    /// [`Error`].
    pub fn stored_record(&self, at: Position) -> Result<Option<Record>, Error> {
        self.fetch_if_evicted(self.local_record(at)?)
    }

    /// As [`Store::stored_record`], but returns the stub of an [evicted](Record::is_evicted) event.
    ///
    /// # Errors
    /// [`Error`].
    pub fn local_record(&self, at: Position) -> Result<Option<Record>, Error> {
        let state = self.state();
        if at == Position::START || at > state.tail() {
            return Ok(None);
        }
        state.record(at, Reach::Disk).map(Some)
    }

    /// When the event at a position was created, even if it is reclaimed; `None` if there is no
    /// event.
    ///
    /// # Errors
    /// [`Error`].
    pub fn created(&self, at: Position) -> Result<Option<Timestamp>, Error> {
        Ok(self.local_record(at)?.map(|record| record.created()))
    }

    /// The record at a revision, even if the stream's metadata hides it; `None` once it is
    /// reclaimed.
    ///
    /// # Errors
    /// [`Error`].
    pub fn record_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Record>, Error> {
        Ok(self
            .stored_record_at(stream, revision)?
            .filter(|record| !record.is_reclaimed()))
    }

    /// Returns the restatement of a projection's definition together with that definition. `None` for any other
    /// event, and if the definition is reclaimed or redacted.
    ///
    /// # Errors
    /// [`Error`].
    pub fn expand_restatement(&self, record: &Record) -> Result<Option<Record>, Error> {
        if !record.is_definition() {
            return Ok(None);
        }
        let Some(revision) = projection::restated_revision(record.data_slice()) else {
            return Ok(None);
        };
        let Some(definition) = self.record_at(&record.stream_name(), revision)? else {
            return Ok(None);
        };
        let data = projection::expand_restatement(record.data_slice(), definition.data_slice());
        Ok(data.map(|data| record.with_data(data)))
    }

    /// As [`Store::record_at`], but returns the stub of an event that is reclaimed.
    ///
    /// # Errors
    /// [`Error`].
    pub fn stored_record_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Record>, Error> {
        self.fetch_if_evicted(self.local_record_at(stream, revision)?)
    }

    /// As [`Store::stored_record_at`], but returns the stub of an [evicted](Record::is_evicted) event.
    ///
    /// # Errors
    /// [`Error`].
    pub fn local_record_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Record>, Error> {
        self.state().record_at(stream, revision)
    }

    /// The position of the event at a revision, even if it is hidden or reclaimed; `None` if there
    /// never was one.
    ///
    /// # Errors
    /// [`Error`].
    pub fn position_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Position>, Error> {
        self.state().position_at(stream, revision)
    }

    /// Reads a page of the whole log. Like all pages, it includes the stubs of reclaimed events
    /// ([`Record::is_reclaimed`]), which show how far the page reaches and must not be sent to
    /// clients. `from` is inclusive in both directions. A backward read from beyond the tail starts
    /// at the tail. The page is empty at the end.
    ///
    /// # Errors
    /// [`Error`].
    pub fn read_all(
        &self,
        from: Position,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Vec<Record>, Error> {
        // Most reads keep up with the log, and need not be searched for evicted events.
        if direction == Direction::Forward
            && let Some(page) = self.state().read_recent(from, limit)
        {
            return Ok(page);
        }
        let mut page = self.read_all_local(from, direction, limit)?;
        self.fetch_evicted(&mut page, |record| record)?;
        Ok(page)
    }

    /// As [`Store::read_all`], but returns the stubs of [evicted](Record::is_evicted) events.
    ///
    /// # Errors
    /// [`Error`].
    pub fn read_all_local(
        &self,
        from: Position,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Vec<Record>, Error> {
        self.state().read_all(from, direction, limit)
    }

    /// True if the record at this position is among the latest ones, which are kept in memory.
    pub fn is_recent(&self, at: Position) -> bool {
        self.state().is_recent(at)
    }

    /// Passes the records of a forward page of [`Store::read_all`] to `visit`, one at a time and in
    /// order. Returns the value with which `visit` stopped the scan, if it did.
    ///
    /// This is cheaper than collecting the page, except for [recent](Store::is_recent) records: a
    /// scan always reads the database.
    ///
    /// # Errors
    /// [`Error`]: a record cannot be read. All records before it have been visited.
    pub fn scan_all<B>(
        &self,
        from: Position,
        limit: PageLimit,
        mut visit: impl FnMut(&Record) -> ControlFlow<B>,
    ) -> Result<Option<B>, Error> {
        // An iterator keeps files from being deleted, so it must not wait for the archive.
        let stopped = self.scan_all_local(from, limit, |record| {
            if record.is_evicted() {
                return ControlFlow::Break(Err(record.position()));
            }
            visit(record).map_break(Ok)
        })?;
        match stopped.transpose() {
            Ok(result) => Ok(result),
            Err(evicted) => self.scan_evicted(from, evicted, limit, &mut visit),
        }
    }

    /// As [`Store::scan_all`], but passes the stubs of [evicted](Record::is_evicted) events.
    ///
    /// # Errors
    /// As [`Store::scan_all`].
    pub fn scan_all_local<B>(
        &self,
        from: Position,
        limit: PageLimit,
        visit: impl FnMut(&Record) -> ControlFlow<B>,
    ) -> Result<Option<B>, Error> {
        self.state().scan_all(from, limit, visit)
    }

    /// The visible part of a stream at a time. `now` comes from [`Store::now`]; if it is behind the
    /// latest event, that event's time counts.
    ///
    /// # Errors
    /// [`Error`].
    pub fn view(&self, stream: &StreamName, now: Timestamp) -> Result<StreamView, Error> {
        self.state().view(stream, now)
    }

    /// As [`Store::view`], with the log position that the view reflects. It includes all events of
    /// the stream up to `as_of`, and none after it.
    ///
    /// # Errors
    /// [`Error`].
    pub fn snapshot(&self, stream: &StreamName, now: Timestamp) -> Result<StreamSnapshot, Error> {
        self.state().snapshot(stream, now)
    }

    /// As [`Store::snapshot`], but never waits, neither for the disk nor for an entry that is being
    /// applied: `None` if it would have to.
    pub fn try_snapshot(&self, stream: &StreamName, now: Timestamp) -> Option<StreamSnapshot> {
        self.state().try_snapshot(stream, now)
    }

    /// The stream of a view, as far as its snapshots depend on it.
    ///
    /// # Errors
    /// [`Error`].
    pub fn parent(&self, view: StreamView) -> Result<Parent, Error> {
        self.state().parent(view)
    }

    /// A page of what a view shows. `from` is inclusive either way.
    ///
    /// # Errors
    /// [`Error`].
    pub fn read_stream(
        &self,
        view: &StreamView,
        from: Revision,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<StreamPage, Error> {
        let mut page = self.state().read_stream(view, from, direction, limit)?;
        if let Some(left_out) = self.fetch_evicted(&mut page.records, |record| record)? {
            page.next = Some(left_out.revision());
        }
        Ok(page)
    }

    /// The first revision that a view shows. Unlike [`StreamView::first_visible`], it accounts for
    /// `$maxAge`. It may be beyond the last event. Reads records only if the stream has a `$maxAge`.
    ///
    /// # Errors
    /// [`Error`].
    pub fn first_shown(&self, view: &StreamView) -> Result<Revision, Error> {
        self.state().first_shown(view)
    }

    /// As [`Store::read_stream`], but never waits for the disk or the archive: `None` if it would have to.
    ///
    /// # Errors
    /// [`Error`].
    pub fn try_read_stream(
        &self,
        view: &StreamView,
        from: Revision,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Option<StreamPage>, Error> {
        self.state().try_read_stream(view, from, direction, limit)
    }

    /// The number of entries of an index.
    ///
    /// # Errors
    /// [`Error`].
    pub fn index_len(&self, index: &IndexName) -> Result<u64, Error> {
        self.state().index_len(index)
    }

    /// As [`Store::index_len`], with the log position that the length reflects.
    ///
    /// # Errors
    /// [`Error`].
    pub fn index_snapshot(&self, index: &IndexName) -> Result<(Position, u64), Error> {
        self.state().index_snapshot(index)
    }

    /// A page of an index. `from` is inclusive either way; beyond the end a backward read starts at
    /// the end.
    ///
    /// # Errors
    /// [`Error`].
    pub fn read_index(
        &self,
        index: &IndexName,
        from: u64,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Vec<Link>, Error> {
        let mut page = self.state().read_index(index, from, direction, limit)?;
        self.fetch_evicted(&mut page, |link| &mut link.record)?;
        Ok(page)
    }

    /// Streams that were ever written, or given metadata, in byte order of their names: those that
    /// start with `prefix` and come after `after`, at most `limit`, system streams only on request.
    ///
    /// # Errors
    /// [`Error`].
    pub fn list_streams(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
        system: bool,
    ) -> Result<Vec<(StreamName, Head)>, Error> {
        self.settled()?.list_streams(prefix, after, limit, system)
    }

    /// The names of categories, as [`Store::list_streams`].
    ///
    /// # Errors
    /// [`Error`].
    pub fn list_categories(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        self.settled()?
            .list_names(ListKind::Category, prefix, after, limit)
    }

    /// The names of event types, as [`Store::list_streams`]. They include those that only system streams have.
    ///
    /// # Errors
    /// [`Error`].
    pub fn list_types(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        self.settled()?
            .list_names(ListKind::EventType, prefix, after, limit)
    }

    /// Returns the state with all heads in its database.
    fn settled(&self) -> Result<Arc<State>, Error> {
        let _writer = self.inner.writer.lock();
        let state = self.state();
        state.settle()?;
        Ok(state)
    }

    /// Starts a catch-up from another node's records. The current state continues to serve
    /// requests.
    ///
    /// # Errors
    /// [`CatchUpError`].
    pub fn begin_catch_up(&self) -> Result<CatchUp, CatchUpError> {
        CatchUp::begin(Arc::clone(&self.inner))
    }

    /// Numbers for metrics.
    pub fn statistics(&self) -> Statistics {
        self.state().statistics(&self.inner)
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.inner.state.load_full()
    }
}
