//! A state: one database, with its in-memory buffers and caches.
//!
//! The effects of an entry go two ways: records to the database, heads and runs to the [`Delta`].
//! They come together when the delta *settles*, which always happens before a flush. So a file
//! never holds part of an entry. Entries that are only in memory are applied again after a crash,
//! from the one after the applied state that was flushed with the rest.
//!
//! A store has one current state. A catch-up builds another one beside it and then replaces it.
//! Reads that are in progress finish on the old one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use annals_core::cluster_version::ClusterVersion;
use annals_core::conventions::InForce;
use annals_core::projection::{self, Registry};
use annals_core::{Head, Position, Registers, StreamName};
use bytes::{Bytes, BytesMut};
use parking_lot::RwLock;
use rocksdb::{Cache, DBPinnableSlice, WriteBatch};

use crate::disk::database::{Database, Reach};
use crate::disk::directory::Home;
use crate::disk::options::Options;
use crate::disk::runs::{self, Direction, Entries, Run, Runs};
use crate::disk::stored_views;
use crate::error::{Error, OpenError};
use crate::format::applied_state::{AppliedState, Mark, Totals};
use crate::format::eviction::Eviction;
use crate::format::heads::{
    CACHED_INDEXES_MAX, CACHED_STREAMS_MAX, HeadsCache, IndexHead, StreamHead,
};
use crate::format::keys::{self, Column, Key, ListId, ListKind};
use crate::format::record::{Corruption, Record};
use crate::memory::delta::Delta;
use crate::memory::idempotency_window::IdempotencyWindow;
use crate::memory::known_runs::KnownRuns;
use crate::memory::list_watch::{self, ListWatches};
use crate::memory::policies::PoliciesCache;
use crate::memory::recent::RecentRecords;
use crate::memory::recent_tags::RecentTags;
use crate::memory::saved_ids::{self, NewestIds};
use crate::memory::sealed::{BATCH_RECORD_BYTES_MAX, Sealed};

/// The version of the layout of keys and values described in this crate. Part of it:
/// [`annals_core::limits::REMEMBERED_IDS`].
pub(crate) const FORMAT: u32 = 3;

/// Bytes read ahead when much is read in order.
pub(crate) const READAHEAD: usize = 1024 * 1024;

/// The overflow of a large entry counts this many times towards the next flush. A flush needs
/// buffers of a few times the largest record, in addition to the memtable.
const OVERFLOW_FLUSH_WEIGHT: usize = 4;

/// The number of heads that [`State::head`] remembers.
const LOOKED_UP_MAX: usize = 2_048;

/// One database with its in-memory state. The fields are dropped in this order, so the directory is
/// removed after the database is closed.
pub(crate) struct State {
    pub(crate) database: Database,
    pub(crate) home: Home,
    pub(crate) streams: HeadsCache<StreamHead>,
    pub(crate) indexes: HeadsCache<IndexHead>,
    /// The heads that [`State::head`] has read from the database since the delta last settled.
    looked_up: HeadsCache<Head>,
    pub(crate) runs: KnownRuns,
    pub(crate) recent: RwLock<RecentRecords>,
    /// For readers. The writer has its own, which may be ahead.
    pub(crate) policies: PoliciesCache,
    pub(crate) recent_tags: RwLock<RecentTags>,
    newest: RwLock<Newest>,
    /// Held while views change, until the matching registry is published.
    pub(crate) folding: RwLock<()>,
    /// The log index from which the views are complete; see [`crate::reads::views`].
    pub(crate) views_from: AtomicU64,
    /// As the database has it.
    eviction: RwLock<Eviction>,
    /// Operations of inline projections that did nothing, since this state was opened.
    pub(crate) missed: RwLock<BTreeMap<projection::Id, u64>>,
    pub(crate) watches: Arc<ListWatches>,
    /// Bytes that may be written before a flush begins.
    flush_at: usize,
    /// See [`Options`].
    pub(crate) newest_cluster_version: ClusterVersion,
}

/// The applied state, and the changes that have not settled.
struct Newest {
    applied: AppliedState,
    /// True if the applied state's mark belongs to its totals. False in the middle of a catch-up.
    marked: bool,
    delta: Delta,
    /// The ids of the latest events, for the idempotency window of the next start.
    ids: NewestIds,
    /// True if something was committed since the delta settled.
    changed: bool,
    /// The number of times that all of the delta has settled.
    settled: u64,
    /// Bytes that were written since the last flush began.
    unflushed: usize,
    /// The registry of projections as the database has it.
    settled_projections: Registry,
}

/// The part of the changes in memory that is to be written now.
#[derive(PartialEq, Eq)]
enum Due {
    Nothing,
    /// The runs, and the ids of the idempotency window.
    Runs,
    Ids,
    All,
    /// All of it, and then a flush.
    Flush,
}

/// The applied state at the time of a lookup.
pub(crate) struct ReadPoint {
    pub(crate) totals: Totals,
    settled: u64,
}

impl State {
    /// Opens the state in this directory, or makes an empty one.
    pub(crate) fn open(
        directory: PathBuf,
        options: &Options,
        cache: &Cache,
        watches: &Arc<ListWatches>,
    ) -> Result<State, OpenError> {
        let database = Database::open(&directory, cache, options.compression)?;
        let unreadable = |source| OpenError::Unreadable {
            directory: directory.clone(),
            source,
        };
        match read_format(&database).map_err(unreadable)? {
            Some(FORMAT) => {}
            Some(found) => {
                return Err(OpenError::Format {
                    directory,
                    found,
                    known: FORMAT,
                });
            }
            None => write_format(&database).map_err(unreadable)?,
        }
        let applied = read_applied_state(&database).map_err(unreadable)?;
        let views_from = stored_views::read_views_from(&database).map_err(unreadable)?;
        let eviction = read_eviction(&database).map_err(unreadable)?;
        let version = applied.totals.registers.cluster_version();
        let known = options.newest_cluster_version;
        if version > known {
            return Err(OpenError::ClusterVersion {
                directory,
                version,
                known,
            });
        }
        let ids = NewestIds::load(&database, applied.totals.tail).map_err(unreadable)?;
        Ok(State {
            database,
            home: Home::new(directory),
            streams: HeadsCache::new(CACHED_STREAMS_MAX),
            indexes: HeadsCache::new(CACHED_INDEXES_MAX),
            looked_up: HeadsCache::new(LOOKED_UP_MAX),
            runs: KnownRuns::default(),
            recent: RwLock::new(RecentRecords::new(options.ring_bytes)),
            policies: PoliciesCache::default(),
            recent_tags: RwLock::new(RecentTags::new(applied.totals.tail)),
            folding: RwLock::new(()),
            views_from: AtomicU64::new(views_from),
            eviction: RwLock::new(eviction),
            missed: RwLock::default(),
            newest: RwLock::new(Newest {
                settled_projections: applied.totals.projections.clone(),
                applied,
                marked: true,
                delta: Delta::default(),
                ids,
                changed: false,
                settled: 0,
                unflushed: 0,
            }),
            watches: Arc::clone(watches),
            flush_at: options.memtable_bytes,
            newest_cluster_version: known,
        })
    }

    /// Its totals.
    pub(crate) fn totals(&self) -> Totals {
        self.newest.read().applied.totals.clone()
    }

    /// See [`Registers::conventions`].
    pub(crate) fn conventions_in_force(&self) -> Option<InForce> {
        self.newest.read().applied.totals.registers.conventions
    }

    /// See [`Registers::policies`].
    pub(crate) fn policies_position(&self) -> Option<Position> {
        self.newest.read().applied.totals.registers.policies
    }

    pub(crate) fn mark(&self) -> Option<Mark> {
        self.newest.read().applied.mark.clone()
    }

    pub(crate) fn tail(&self) -> Position {
        self.newest.read().applied.totals.tail
    }

    pub(crate) fn eviction(&self) -> Eviction {
        *self.eviction.read()
    }

    /// Stores the progress of eviction, together with the stubs of a batch. One caller at a time.
    pub(crate) fn set_eviction(
        &self,
        eviction: Eviction,
        mut batch: WriteBatch,
    ) -> Result<(), Error> {
        let meta = self.database.column(Column::Meta);
        batch.put_cf(meta, Key::Eviction.encode(), eviction.encode());
        self.database.write(batch)?;
        *self.eviction.write() = eviction;

        // Readers take a recent event for one that they need not wait for.
        self.recent.write().drop_through(eviction.last);
        Ok(())
    }

    /// The applied state that a crash now would leave.
    pub(crate) fn durable_applied_state(&self) -> Result<AppliedState, Error> {
        loop {
            let read = |key: &Key| self.database.get_durable(key);
            let applied = decode_applied_state(read(&Key::AppliedState)?.as_deref())?;
            let registers = read_registers(read);
            let projections = stored_views::read_registry(read);
            // All are of one flush if none came between them.
            if decode_applied_state(read(&Key::AppliedState)?.as_deref())?.mark == applied.mark {
                return Ok(applied.with(registers?, projections?));
            }
        }
    }

    /// The mark that a crash now would leave.
    pub(crate) fn durable_mark(&self) -> Result<Option<Mark>, Error> {
        Ok(decode_applied_state(self.database.get_durable(&Key::AppliedState)?.as_deref())?.mark)
    }

    /// Commits the effects of entries. One caller at a time. `mark` is none only in a catch-up,
    /// which sets it at its end.
    ///
    /// The records are written first. Then everything that refers to them becomes visible at once,
    /// together with the applied state, which limits how far readers may read.
    pub(crate) fn commit(&self, sealed: Sealed, mark: Option<Mark>) -> Result<(), Error> {
        let stubs = sealed.all_stubs();
        self.publish(sealed, mark, Reach::Disk)?;
        if !stubs.is_empty() {
            let skips = self.skips_of(stubs)?;
            self.newest.write().unflushed += skips.size_in_bytes();
            self.database.write(skips)?;
        }
        match self.due() {
            Due::Flush => self.begin_flush(),
            Due::All => self.settle(),
            Due::Runs => self.settle_runs().and_then(|()| self.save_full_ids()),
            Due::Ids => self.save_full_ids(),
            Due::Nothing => Ok(()),
        }
    }

    /// The same without the disk: whatever is due to be written is left to the next
    /// [`State::commit`]. Fails without any change if the disk would be needed.
    pub(crate) fn try_commit(&self, sealed: Sealed, mark: Mark) -> Result<(), Error> {
        self.publish(sealed, Some(mark), Reach::Memory)
    }

    /// See [`crate::Store::flush_sooner`].
    pub(crate) fn flush_sooner(&self, share: f64) {
        self.newest.write().unflushed += (self.flush_at as f64 * share) as usize;
    }

    /// True if the next commit may have to write changes that have gathered in memory.
    pub(crate) fn is_something_due(&self) -> bool {
        self.due() != Due::Nothing
    }

    fn publish(&self, sealed: Sealed, mark: Option<Mark>, reach: Reach) -> Result<(), Error> {
        let Sealed {
            batch,
            lists,
            tags,
            records,
            overflow,
            stubs,
            totals,
            folds,
            missed,
        } = sealed;

        // Nothing leads to these records until the rest is written, and no flush starts before that.
        let mut bytes = self.write_overflow(&records[records.len() - overflow..])?;
        // A catch-up, which has no mark, is faster with large files.
        if mark.is_some() {
            bytes *= OVERFLOW_FLUSH_WEIGHT;
        }

        let _folding = folds.then(|| self.folding.write());
        bytes += batch.size_in_bytes();
        if !batch.is_empty() {
            self.database.write_within(batch, reach)?;
        }
        for (projection, operations) in missed {
            *self.missed.write().entry(projection).or_default() += operations;
        }
        self.newest.write().ids.add(&records);
        if overflow > 0 {
            // The memtable has these records. A second copy would fill the ring with a few events.
            self.recent.write().clear();
        } else {
            let mut recent = self.recent.write();
            recent.push(records);
            recent.replace(stubs);
        }
        if !tags.is_empty() {
            self.recent_tags.write().add(&tags);
        }
        let mut newest = self.newest.write();
        lists.add_to(&mut newest.delta, &self.watches);
        let mut watch_key = Vec::new();
        for (tag, _) in tags.iter() {
            list_watch::watch_key(tag, &mut watch_key);
            self.watches.wake(&watch_key);
        }
        newest.applied.totals = totals;
        newest.marked = mark.is_some();
        if mark.is_some() {
            newest.applied.mark = mark;
        }
        newest.changed = true;
        newest.unflushed += bytes;
        Ok(())
    }

    /// Writes the records that did not fit into the write batch of their entry, in batches of
    /// bounded size. Returns their bytes.
    fn write_overflow(&self, records: &[Record]) -> Result<usize, Error> {
        if records.is_empty() {
            return Ok(0);
        }
        let columns = self.database.columns();
        let mut batch = WriteBatch::default();
        let mut bytes = 0;
        for record in records {
            let encoded = record.encoded();
            if !batch.is_empty() && batch.size_in_bytes() + encoded.len() > BATCH_RECORD_BYTES_MAX {
                self.database.write(std::mem::take(&mut batch))?;
            }
            batch.put_cf(
                &columns.records,
                keys::number(record.position().get()),
                encoded,
            );
            bytes += encoded.len();
        }
        self.database.write(batch)?;
        Ok(bytes)
    }

    fn due(&self) -> Due {
        let newest = self.newest.read();
        if newest.unflushed >= self.flush_at {
            Due::Flush
        } else if newest.delta.has_many_heads() {
            Due::All
        } else if newest.delta.has_many_runs() {
            Due::Runs
        } else if newest.ids.has_full_chunk() {
            Due::Ids
        } else {
            Due::Nothing
        }
    }

    /// Writes the delta to the database, with the applied state. Nothing may be
    /// committed meanwhile.
    pub(crate) fn settle(&self) -> Result<(), Error> {
        let columns = self.database.columns();
        let mut batch = WriteBatch::default();
        {
            let newest = self.newest.read();
            if !newest.changed {
                return Ok(());
            }
            newest.delta.put_runs(&columns, &mut batch);
            newest.ids.put(&columns, &mut batch);
            for (key, head) in newest.delta.encoded_heads() {
                batch.put_cf(&columns.heads, key, head);
            }
            if newest.marked
                && let Some(mark) = &newest.applied.mark
            {
                let mut value = Vec::with_capacity(64 + mark.opaque.len());
                AppliedState::encode(mark, &newest.applied.totals, &mut value);
                batch.put_cf(&columns.meta, Key::AppliedState.encode(), value);
                for (name, value) in newest.applied.totals.registers.encoded() {
                    batch.put_cf(&columns.meta, Key::Register(name).encode(), value);
                }
                let before = &newest.settled_projections;
                let now = &newest.applied.totals.projections;
                stored_views::put_registry(&columns, &mut batch, before, now);
            }
        }
        let bytes = batch.size_in_bytes();
        self.database.write(batch)?;
        let mut newest = self.newest.write();
        newest.changed = false;
        newest.unflushed += bytes;
        newest.settled += 1;
        newest.ids.drop_full_chunks();
        if newest.marked {
            newest.settled_projections = newest.applied.totals.projections.clone();
        }
        // The caches get the heads before the delta loses them.
        self.looked_up.clear();
        self.streams.insert(newest.delta.streams.drain());
        self.indexes.insert(newest.delta.indexes.drain());
        newest.delta.clear_runs();
        Ok(())
    }

    /// Writes the runs to the database, where they wait for the heads that lead
    /// to them. Nothing may be committed meanwhile.
    fn settle_runs(&self) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        self.newest
            .read()
            .delta
            .put_runs(&self.database.columns(), &mut batch);
        let bytes = batch.size_in_bytes();
        self.database.write(batch)?;
        let mut newest = self.newest.write();
        newest.unflushed += bytes;
        newest.delta.clear_runs();
        Ok(())
    }

    /// Writes the ids of the latest events if they fill a chunk. Nothing may be committed
    /// meanwhile.
    fn save_full_ids(&self) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        {
            let newest = self.newest.read();
            if !newest.ids.has_full_chunk() {
                return Ok(());
            }
            newest.ids.put(&self.database.columns(), &mut batch);
        }
        let bytes = batch.size_in_bytes();
        self.database.write(batch)?;
        let mut newest = self.newest.write();
        newest.unflushed += bytes;
        newest.ids.drop_full_chunks();
        Ok(())
    }

    /// Starts a flush of everything that was committed. Nothing may be committed meanwhile.
    pub(crate) fn begin_flush(&self) -> Result<(), Error> {
        self.settle()?;
        self.database.begin_flush()?;
        self.newest.write().unflushed = 0;
        Ok(())
    }

    /// Makes all that was committed durable. Nothing may be committed meanwhile.
    pub(crate) fn flush(&self) -> Result<(), Error> {
        self.settle()?;
        self.database.flush()?;
        self.newest.write().unflushed = 0;
        Ok(())
    }

    /// Waits until everything up to this mark is durable. A flush must have been started. Returns
    /// false if RocksDB reports a background error, which may have aborted that flush.
    pub(crate) fn wait_durable(&self, mark: &Mark) -> Result<bool, Error> {
        const LOOK_EVERY: Duration = Duration::from_millis(1);
        while self
            .durable_mark()?
            .is_none_or(|durable| durable.index < mark.index)
        {
            if self.database.background_errors()? > 0 {
                return Ok(false);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(true)
    }

    /// The head of a stream, if it was ever touched. `key` is scratch.
    pub(crate) fn stream_head(
        &self,
        stream: &str,
        key: &mut Vec<u8>,
        reach: Reach,
    ) -> Result<Option<StreamHead>, Error> {
        keys::head(ListKind::Stream, stream.as_bytes(), key);
        if let Some(head) = self.newest.read().delta.streams.get(&key[..]) {
            return Ok(Some(head.clone()));
        }
        self.settled_stream(key, reach)
    }

    /// Returns what `look` finds in the delta, and the applied state at that time.
    pub(crate) fn read_point<T>(&self, look: impl FnOnce(&Delta) -> T) -> (ReadPoint, T) {
        let newest = self.newest.read();
        let read_point = ReadPoint {
            totals: newest.applied.totals.clone(),
            settled: newest.settled,
        };
        (read_point, look(&newest.delta))
    }

    /// True if data may have settled since that lookup.
    pub(crate) fn has_settled_since(&self, read_point: &ReadPoint) -> bool {
        self.newest.read().settled != read_point.settled
    }

    /// The position of the entry of a list with this number. The caller knows that it exists.
    pub(crate) fn position_of(
        &self,
        list: ListId,
        number: u64,
        reach: Reach,
    ) -> Result<Position, Error> {
        let run = self.run_of(list, number, reach)?;
        Ok(run.position_of(number).expect("the run holds the entry"))
    }

    /// The run that holds the entry of a list with this number. The caller knows that it exists.
    pub(crate) fn run_of(&self, list: ListId, number: u64, reach: Reach) -> Result<Run, Error> {
        let newest = self.newest.read().delta.run(list, number);
        match newest {
            Some(run) => Ok(run),
            None => runs::run_of(&self.database, list, number, reach),
        }
    }

    /// The entries of a list from one number to another, both inclusive. The
    /// caller knows that there are these.
    pub(crate) fn entries(
        &self,
        list: ListId,
        from: u64,
        to: u64,
        direction: Direction,
        reach: Reach,
    ) -> Result<Entries<'_>, Error> {
        let low = from.min(to);
        let high = from.max(to);
        let newest = self.newest.read().delta.runs_between(list, low, high);
        let settled = match newest.first() {
            Some(first) => first.first().checked_sub(1).filter(|last| *last >= low),
            None => Some(high),
        };
        let known = match settled {
            Some(last) => self.runs.up_to(last, &self.database, list, reach)?,
            None => None,
        };
        Ok(Entries::new(
            &self.database,
            list,
            Runs { newest, known },
            from,
            to,
            direction,
            reach,
        ))
    }

    /// The head of a stream, if it is in memory.
    pub(crate) fn try_head(&self, stream: &StreamName) -> Option<StreamHead> {
        let key = keys::stream_head(stream);
        let newest = self.newest.read().delta.streams.get(&key[..]).cloned();
        newest.or_else(|| self.streams.get(&key))
    }

    pub(crate) fn settled_stream(
        &self,
        key: &[u8],
        reach: Reach,
    ) -> Result<Option<StreamHead>, Error> {
        if let Some(head) = self.streams.get(key) {
            return Ok(Some(head));
        }
        let Some(bytes) = self.database.get_within(Column::Heads, key, reach)? else {
            return Ok(None);
        };
        StreamHead::decode(&bytes)
            .map(Some)
            .map_err(|source| corrupt_head(key, source))
    }

    /// The head of an index, if it has an entry. `key` is the head's.
    pub(crate) fn index_head(&self, key: &[u8], reach: Reach) -> Result<Option<IndexHead>, Error> {
        if let Some(head) = self.newest.read().delta.indexes.get(key) {
            return Ok(Some(*head));
        }
        self.settled_index(key, reach)
    }

    pub(crate) fn settled_index(
        &self,
        key: &[u8],
        reach: Reach,
    ) -> Result<Option<IndexHead>, Error> {
        if let Some(head) = self.indexes.get(key) {
            return Ok(Some(head));
        }
        let Some(bytes) = self.database.get_within(Column::Heads, key, reach)? else {
            return Ok(None);
        };
        IndexHead::decode(&bytes)
            .map(Some)
            .map_err(|source| corrupt_head(key, source))
    }

    /// The head of a stream; the default one where it was never touched.
    ///
    /// Every request of an account needs the heads of the account and of `$settings`. They rarely
    /// change and may not exist, so the cache that `apply` fills does not have them.
    pub(crate) fn head(&self, stream: &str) -> Result<Head, Error> {
        let mut key = Vec::with_capacity(1 + stream.len());
        keys::head(ListKind::Stream, stream.as_bytes(), &mut key);

        // The delta is newer than everything else.
        let settled = {
            let newest = self.newest.read();
            if let Some(known) = newest.delta.streams.get(&key[..]) {
                return Ok(known.head.clone());
            }
            newest.settled
        };
        if let Some(head) = self.looked_up.get(&key) {
            return Ok(head);
        }
        if let Some(known) = self.streams.get(&key) {
            return Ok(known.head);
        }

        let known = self.settled_stream(&key, Reach::Disk)?;
        let head = known.map_or_else(Head::default, |known| known.head);
        self.remember_head(key.into(), head.clone(), settled);
        Ok(head)
    }

    /// Remembers a head that was read from the database when the delta had settled this many times.
    ///
    /// Heads in the database change only when the delta settles. That clears the remembered ones
    /// under the lock that is held here, so an outdated head is either cleared or never inserted.
    fn remember_head(&self, key: Box<[u8]>, head: Head, settled: u64) {
        let newest = self.newest.read();
        if newest.settled == settled {
            self.looked_up.insert(std::iter::once((key, head)));
        }
    }

    /// The record at a position up to the tail.
    pub(crate) fn record(&self, at: Position, reach: Reach) -> Result<Record, Error> {
        if let Some(record) = self.recent.read().get(at) {
            return Ok(record.clone());
        }
        let bytes = self
            .database
            .get_within(Column::Records, &keys::number(at.get()), reach)?;
        record_at(at, bytes.as_deref())
    }

    /// Loads the idempotency window. The state must be settled, or just opened.
    pub(crate) fn read_remembered(&self) -> Result<IdempotencyWindow, Error> {
        let seed = self.newest.read().ids.seed();
        saved_ids::load_window(&self.database, seed, self.tail())
    }
}

impl Drop for State {
    /// Settles the delta: RocksDB flushes when it is closed, and must have whole entries then.
    fn drop(&mut self) {
        if let Err(error) = self.settle() {
            tracing::warn!(%error, "cannot write the latest applied entries; they will be applied again at the next start");
        }
    }
}

/// The record in the bytes that were found at a position.
pub(crate) fn record_at(at: Position, bytes: Option<&[u8]>) -> Result<Record, Error> {
    checked(at, bytes, Record::from_slice)
}

/// The same for one of many, which share their memory.
pub(crate) fn record_among(
    at: Position,
    bytes: Option<&[u8]>,
    memory: &mut BytesMut,
) -> Result<Record, Error> {
    checked(at, bytes, |bytes| Record::from_slice_into(bytes, memory))
}

fn checked(
    at: Position,
    bytes: Option<&[u8]>,
    read: impl FnOnce(&[u8]) -> Result<Record, Corruption>,
) -> Result<Record, Error> {
    let corrupt = |source| Error::corrupt(Key::Record(at), source);
    let record = read(bytes.ok_or(Corruption::Missing).map_err(corrupt)?).map_err(corrupt)?;
    if record.position() != at {
        return Err(corrupt(Corruption::Misplaced {
            found: record.position(),
        }));
    }
    Ok(record)
}

pub(crate) fn corrupt_head(key: &[u8], source: Corruption) -> Error {
    let key = Key::decode(Column::Heads, key).expect("made by this crate");
    Error::corrupt(key, source)
}

pub(crate) fn read_applied_state(database: &Database) -> Result<AppliedState, Error> {
    let bytes = database.get(Column::Meta, &Key::AppliedState.encode())?;
    let read = |key: &Key| database.get(key.column(), &key.encode());
    Ok(decode_applied_state(bytes.as_deref())?
        .with(read_registers(read)?, stored_views::read_registry(read)?))
}

/// The registers, each of which has a key of its own.
fn read_registers<'a>(
    read: impl Fn(&Key) -> Result<Option<DBPinnableSlice<'a>>, Error>,
) -> Result<Registers, Error> {
    let mut registers = Registers::default();
    for name in Registers::NAMES {
        let key = Key::Register(name);
        if let Some(value) = read(&key)? {
            let decoded = registers.decode(name, Bytes::copy_from_slice(&value));
            decoded.map_err(|_| Error::corrupt(key, Corruption::Invalid("it cannot be read")))?;
        }
    }
    Ok(registers)
}

pub(crate) fn decode_applied_state(bytes: Option<&[u8]>) -> Result<AppliedState, Error> {
    match bytes {
        None => Ok(AppliedState::new()),
        Some(bytes) => {
            AppliedState::decode(bytes).map_err(|source| Error::corrupt(Key::AppliedState, source))
        }
    }
}

fn read_eviction(database: &Database) -> Result<Eviction, Error> {
    let Some(bytes) = database.get(Column::Meta, &Key::Eviction.encode())? else {
        return Ok(Eviction::default());
    };
    Eviction::decode(&bytes).map_err(|source| Error::corrupt(Key::Eviction, source))
}

pub(crate) fn read_format(database: &Database) -> Result<Option<u32>, Error> {
    let Some(bytes) = database.get(Column::Meta, &Key::Format.encode())? else {
        return Ok(None);
    };
    let bytes: [u8; 4] = (*bytes).try_into().map_err(|_| {
        Error::corrupt(
            Key::Format,
            Corruption::Length {
                expected: 4,
                found: bytes.len(),
            },
        )
    })?;
    Ok(Some(u32::from_le_bytes(bytes)))
}

fn write_format(database: &Database) -> Result<(), Error> {
    let mut batch = WriteBatch::default();
    batch.put_cf(
        &database.columns().meta,
        Key::Format.encode(),
        FORMAT.to_le_bytes(),
    );
    database.write(batch)?;
    database.flush()
}
