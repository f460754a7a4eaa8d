//! RocksDB: its options, and access to its keys and values.
//!
//! Every write goes without a write-ahead log: the replicated log is the log. All column families
//! are flushed together (`atomic_flush`), and never by RocksDB's own choice, so that after a crash
//! the state is that after some entry, and the entries after it are applied again.
//! `ReadTier::Persisted` shows which entry that would be.

mod files;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::statistics::{StatsLevel, Ticker};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor,
    CompactOptions, DBCompactionStyle, DBCompressionType, DBPinnableSlice,
    DBRawIteratorWithThreadMode, DBWithThreadMode, FlushOptions, ReadOptions, ReadTier,
    SingleThreaded, SnapshotWithThreadMode, WriteBatch, WriteOptions, checkpoint::Checkpoint,
};

use crate::disk::options::{Compression, Options};
use crate::disk::pace::{Pace, Pacing};
use crate::disk::runs::Run;
use crate::error::{Error, OpenError};
use crate::format::keys::{self, Column, Key, ListId};
use crate::format::record::Corruption;

type Rocks = DBWithThreadMode<SingleThreaded>;
pub(crate) type Handle<'d> = &'d ColumnFamily;
pub(crate) type RawIterator<'d> = DBRawIteratorWithThreadMode<'d, Rocks>;
pub(crate) type Snapshot<'d> = SnapshotWithThreadMode<'d, Rocks>;

/// An open RocksDB.
pub(crate) struct Database {
    rocks: Rocks,
    /// Kept for RocksDB's counters, which belong to the options it was opened with.
    options: rocksdb::Options,
    pace: Arc<Pace>,
}

/// The storage that a read or a write may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Only what RocksDB has in memory. Everything else is an error ([`Error::is_out_of_reach`]).
    Memory,
    /// The disk too.
    Disk,
    /// The disk too, but blocks that are read from it are not added to the cache.
    Uncached,
}

impl Reach {
    fn options(self) -> ReadOptions {
        let mut options = ReadOptions::default();
        match self {
            Reach::Memory => options.set_read_tier(ReadTier::BlockCache),
            Reach::Disk => {}
            Reach::Uncached => options.fill_cache(false),
        }
        options
    }
}

/// The column families that most entries write to, looked up once.
pub(crate) struct Columns<'d> {
    pub(crate) meta: Handle<'d>,
    pub(crate) records: Handle<'d>,
    pub(crate) heads: Handle<'d>,
    pub(crate) runs: Handle<'d>,
    pub(crate) chain: Handle<'d>,
    pub(crate) times: Handle<'d>,
}

/// The maximum number of open files. Other files are reopened when they are read. A process often
/// has only 1,024 descriptors, and the replicated log and the connections need some of them.
const OPEN_FILES_MAX: i32 = 400;

/// No memtable reaches this size, so [`crate::state`] decides when to flush, never RocksDB. The
/// setting does not allocate memory.
const MEMTABLE_BYTES_NEVER: usize = 16 * 1024 * 1024 * 1024;

/// The level in which compactions leave the oldest data. RocksDB has seven levels by default.
pub(crate) const LAST_LEVEL: i32 = 6;

/// RocksDB's default limit on the input of one compaction: 25 files.
pub(crate) const COMPACTION_BYTES_DEFAULT: u64 = 25 * 64 * 1024 * 1024;

/// The same limit for records. A file with old stubs and new records spans much of the log. Within this
/// limit RocksDB may move it down whole, and must later rewrite everything that it spans.
const RECORD_COMPACTION_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The age in seconds from which RocksDB rewrites a file of the last level after a snapshot is released.
const REWRITE_DELAY_OPTION: &str = "bottommost_file_compaction_delay";

/// The fastest regular level. Blocks are too small for higher ones to gain much.
const ZSTD_LEVEL: i32 = 1;
/// RocksDB's default, which its binding makes us repeat. Only zlib uses it.
const DEFAULT_WINDOW_BITS: i32 = -14;

impl Database {
    /// Opens the database in this directory, or makes it.
    pub(crate) fn open(
        directory: &Path,
        cache: &Cache,
        compression: Compression,
    ) -> Result<Database, OpenError> {
        let pace = Arc::new(Pace::default());
        let open = |direct_io| {
            let columns = Column::ALL.map(|column| {
                ColumnFamilyDescriptor::new(
                    column.name(),
                    column_options(column, cache, &pace, compression),
                )
            });
            let mut options = database_options();
            // Flushes and compactions bypass the page cache. Allocating pages for them takes
            // several times as long as the copy, and evicts pages that reads need.
            options.set_use_direct_io_for_flush_and_compaction(direct_io);
            Rocks::open_cf_descriptors(&options, directory, columns).map(|rocks| (rocks, options))
        };
        let opened = match open(true) {
            Err(error) if lacks_direct_io(&error) => {
                tracing::info!(
                directory = %directory.display(),
                "direct I/O is not supported; flushes will use the page cache"
                );
                open(false)
            }
            result => result,
        };

        // Opening has started RocksDB's threads.
        if let Err(error) = crate::disk::priority::lower() {
            tracing::warn!(%error, "cannot lower the CPU priority of flushes and compactions; they will compete with appends");
        }
        match opened {
            Ok((rocks, options)) => Ok(Database {
                rocks,
                options,
                pace,
            }),
            Err(source) => {
                let directory = PathBuf::from(directory);
                // RocksDB has no kind of its own for this.
                let locked = source.kind() == rocksdb::ErrorKind::IOError
                    && source.as_ref().contains("lock");
                Err(if locked {
                    OpenError::InUse { directory }
                } else {
                    OpenError::Database { directory, source }
                })
            }
        }
    }

    /// Opens the database in this directory to look at it; nothing is written,
    /// not even by RocksDB.
    pub(crate) fn open_read_only(directory: &Path) -> Result<Database, rocksdb::Error> {
        let cache = Cache::new_lru_cache(Options::default().block_cache_bytes);
        let pace = Arc::new(Pace::default());
        let mut options = database_options();
        options.create_if_missing(false);
        options.create_missing_column_families(false);
        let columns = Column::ALL.map(|column| {
            ColumnFamilyDescriptor::new(
                column.name(),
                column_options(column, &cache, &pace, Compression::Lz4),
            )
        });
        let rocks = Rocks::open_cf_descriptors_read_only(&options, directory, columns, false)?;
        Ok(Database {
            rocks,
            options,
            pace,
        })
    }

    pub(crate) fn columns(&self) -> Columns<'_> {
        Columns {
            meta: self.column(Column::Meta),
            records: self.column(Column::Records),
            heads: self.column(Column::Heads),
            runs: self.column(Column::Runs),
            chain: self.column(Column::Chain),
            times: self.column(Column::Times),
        }
    }

    pub(crate) fn column(&self, column: Column) -> Handle<'_> {
        self.rocks
            .cf_handle(column.name())
            .expect("every column family is opened")
    }

    /// Returns a consistent snapshot of all columns.
    pub(crate) fn snapshot(&self) -> Snapshot<'_> {
        self.rocks.snapshot()
    }

    /// The value under a key.
    pub(crate) fn get(
        &self,
        column: Column,
        key: &[u8],
    ) -> Result<Option<DBPinnableSlice<'_>>, Error> {
        self.get_within(column, key, Reach::Disk)
    }

    /// The value under a key, read within this reach.
    pub(crate) fn get_within(
        &self,
        column: Column,
        key: &[u8],
        reach: Reach,
    ) -> Result<Option<DBPinnableSlice<'_>>, Error> {
        self.rocks
            .get_pinned_cf_opt(self.column(column), key, &reach.options())
            .map_err(reading)
    }

    /// The value under a key as a crash now would leave it.
    pub(crate) fn get_durable(&self, key: &Key) -> Result<Option<DBPinnableSlice<'_>>, Error> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        self.rocks
            .get_pinned_cf_opt(self.column(key.column()), key.encode(), &options)
            .map_err(reading)
    }

    /// Loads the index of the file that holds a key into the block cache, but no data.
    ///
    /// [`Reach::Uncached`] applies to indexes too. Once the index of a file has been evicted, RocksDB would
    /// read all of it again for every lookup.
    pub(crate) fn cache_file_index(&self, column: Column, key: &[u8]) {
        // RocksDB has no call for this, but it estimates sizes from these indexes.
        self.size_of(column, key, key);
    }

    /// Writes a batch, all or nothing. Durable only after a flush.
    pub(crate) fn write(&self, batch: WriteBatch) -> Result<(), Error> {
        self.write_within(batch, Reach::Disk)
    }

    /// As [`Database::write`]. With [`Reach::Memory`] it fails and writes nothing if RocksDB would
    /// stall the write for a flush or a compaction.
    pub(crate) fn write_within(&self, batch: WriteBatch, reach: Reach) -> Result<(), Error> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        options.set_no_slowdown(reach == Reach::Memory);
        self.rocks
            .write_opt(batch, &options)
            .map_err(|source| Error::database("write an entry's effects", source))
    }

    /// Makes everything written durable.
    pub(crate) fn flush(&self) -> Result<(), Error> {
        self.flush_all(true)
    }

    /// Writes one value. Durable only after a flush.
    pub(crate) fn put(&self, key: &Key, value: &[u8]) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        batch.put_cf(self.column(key.column()), key.encode(), value);
        self.write(batch)
    }

    /// Rewrites the files that hold keys from one to another, both inclusive, without what was
    /// overwritten in them. Returns when that is done; other compactions continue meanwhile. Data
    /// of that range in memory would be flushed. The [hook](Database::pace) is called between its
    /// steps.
    pub(crate) fn compact(&self, column: Column, from: &[u8], to: &[u8]) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        self.rocks
            .compact_range_cf_opt(self.column(column), Some(from), Some(to), &options);
    }

    /// The hook that can pause [`compact`](Database::compact).
    pub(crate) fn pace(&self) -> &Pace {
        &self.pace
    }

    /// The approximate bytes of the files that hold keys from one to another, the second exclusive.
    pub(crate) fn size_of(&self, column: Column, from: &[u8], to: &[u8]) -> u64 {
        let range = rocksdb::Range::new(from, to);
        self.rocks
            .get_approximate_sizes_cf(self.column(column), &[range])
            .first()
            .copied()
            .unwrap_or(0)
    }

    /// Starts a flush of everything written so far. Blocks only if too many flushes are pending.
    pub(crate) fn begin_flush(&self) -> Result<(), Error> {
        self.flush_all(false)
    }

    fn flush_all(&self, wait: bool) -> Result<(), Error> {
        let columns = Column::ALL.map(|column| self.column(column));
        let mut options = FlushOptions::default();
        options.set_wait(wait);
        self.rocks
            .flush_cfs_opt(&columns, &options)
            .map_err(|source| Error::database("flush the state", source))
    }

    /// One of RocksDB's counters since the database was opened.
    pub(crate) fn ticker(&self, ticker: Ticker) -> u64 {
        self.options.get_ticker_count(ticker)
    }

    /// Ends the database's own threads, and waits for them.
    pub(crate) fn end_background_work(&self) {
        self.rocks.cancel_all_background_work(true);
    }

    /// Makes a copy in a directory that does not exist yet. Files are linked,
    /// not copied.
    pub(crate) fn copy_to(&self, directory: &Path) -> Result<(), Error> {
        let copy = Checkpoint::new(&self.rocks)
            .and_then(|checkpoint| checkpoint.create_checkpoint(directory));
        copy.map_err(|source| Error::database("copy the state", source))
    }

    /// The runs of a list.
    pub(crate) fn runs(&self, list: ListId, reach: Reach) -> RunIterator<'_> {
        let mut options = reach.options();
        options.set_iterate_lower_bound(keys::run(list, 0));
        options.set_iterate_upper_bound(keys::run(list.next(), 0));
        RunIterator {
            raw: self
                .rocks
                .raw_iterator_cf_opt(self.column(Column::Runs), options),
            list,
        }
    }

    /// Everything in a column from one key to another, the second exclusive.
    /// `readahead` is in bytes; 0 leaves it to RocksDB.
    pub(crate) fn scan(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        readahead: usize,
    ) -> RawIterator<'_> {
        let mut options = ReadOptions::default();
        options.set_readahead_size(readahead);
        // A long scan must not evict hot blocks from the cache.
        options.fill_cache(readahead == 0);
        self.bounded(column, from, to, options)
    }

    /// The same for one page of a long read, which continues with a new iterator.
    ///
    /// Reading ahead is left to the kernel, which does it asynchronously and across pages. With a
    /// readahead size, RocksDB would wait for each read, copy it once more, and discard the unused
    /// part at the end of the page.
    pub(crate) fn scan_page(&self, column: Column, from: &[u8], to: &[u8]) -> RawIterator<'_> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        self.bounded(column, from, to, options)
    }

    /// The same for a short range, which may have to be in memory.
    pub(crate) fn stretch(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        reach: Reach,
    ) -> RawIterator<'_> {
        self.bounded(column, from, to, reach.options())
    }

    fn bounded(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        mut options: ReadOptions,
    ) -> RawIterator<'_> {
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        self.rocks.raw_iterator_cf_opt(self.column(column), options)
    }

    /// Files at level 0 of a column family.
    pub(crate) fn level0_files(&self, column: Column) -> u64 {
        let name = rocksdb::properties::num_files_at_level(0);
        let text = self
            .rocks
            .property_value_cf(self.column(column), &name)
            .ok()
            .flatten();
        text.and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// A number that RocksDB keeps about a column family; 0 if it does not.
    pub(crate) fn property(&self, column: Column, name: &rocksdb::properties::PropName) -> u64 {
        self.rocks
            .property_int_value_cf(self.column(column), name)
            .ok()
            .flatten()
            .unwrap_or(0)
    }
}

/// An error that came up while reading.
pub(crate) fn reading(source: rocksdb::Error) -> Error {
    Error::database("read the state", source)
}

/// Moves over the runs of one list.
pub(crate) struct RunIterator<'d> {
    raw: RawIterator<'d>,
    list: ListId,
}

impl RunIterator<'_> {
    /// The run that holds this number, or the first after it.
    pub(crate) fn seek(&mut self, number: u64) -> Result<Option<Run>, Error> {
        self.raw.seek(keys::run(self.list, number));
        self.current()
    }

    pub(crate) fn next(&mut self) -> Result<Option<Run>, Error> {
        self.raw.next();
        self.current()
    }

    pub(crate) fn previous(&mut self) -> Result<Option<Run>, Error> {
        self.raw.prev();
        self.current()
    }

    fn current(&self) -> Result<Option<Run>, Error> {
        let Some((key, value)) = self.raw.item() else {
            self.raw.status().map_err(reading)?;
            return Ok(None);
        };
        let Some(Key::Run(list, last)) = Key::decode(Column::Runs, key) else {
            return Err(Error::corrupt(
                Key::Run(self.list, 0),
                Corruption::Invalid("a key of its list is malformed"),
            ));
        };
        let run = Run::decode(last, value);
        run.map(Some)
            .map_err(|source| Error::corrupt(Key::Run(list, last), source))
    }
}

/// True if a database cannot be opened only because its file system has no `O_DIRECT`.
fn lacks_direct_io(error: &rocksdb::Error) -> bool {
    // RocksDB has no kind of its own for this.
    error.kind() == rocksdb::ErrorKind::InvalidArgument
        && error.as_ref().contains("Direct I/O is not supported")
}

fn database_options() -> rocksdb::Options {
    // The manifest is replaced when it has grown by a hundredth, so that a scrub can get rid of the keys
    // in it with a few flushes. The Rust binding has no setter for this option.
    let mut options = rocksdb::Options::default()
        .get_options_from_string("max_manifest_space_amp_pct=1")
        .expect("RocksDB has this option");
    options.set_max_manifest_file_size(1);
    options.set_manifest_preallocation_size(0);
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_background_jobs(3);
    // RocksDB would disable the kernel's readahead, on which `Database::scan_page` relies.
    options.set_advise_random_on_open(false);
    // Where there is no direct I/O: written out as it is produced, so that a flush does not
    // end with one large sync that the replicated log's syncs would have to wait for.
    options.set_bytes_per_sync(1024 * 1024);
    // Direct I/O too is done in small pieces: a sync of the replicated log waits for the writes
    // that are under way, and a megabyte takes a cloud disk 10 ms.
    options.set_writable_file_max_buffer_size(128 * 1024);
    options.set_compaction_readahead_size(256 * 1024);
    // Counters only: the timers would cost a clock reading per operation.
    options.enable_statistics();
    options.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(8 * 1024 * 1024);
    options
}

fn column_options(
    column: Column,
    cache: &Cache,
    pace: &Arc<Pace>,
    compression: Compression,
) -> rocksdb::Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(16 * 1024);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // The index and the filter of a file grow with its keys. If one exceeded a shard of the cache,
    // 1 MiB by default, every lookup would read it again. Partitions have a bounded size. Files of
    // records have few blocks and no filter.
    if column != Column::Records {
        blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        blocks.set_partition_filters(true);
    }
    // Within a block, a lookup steps from the last whole key. With every 4th instead of every 16th, a record takes
    // about two bytes more.
    if column == Column::Records {
        blocks.set_block_restart_interval(4);
    }
    match column {
        // Lookups often miss: for each new stream, each new partition, and most levels of a skip map.
        Column::Heads | Column::Views | Column::Skips => {
            blocks.set_bloom_filter(10.0, false);
            blocks.set_optimize_filters_for_memory(true);
        }
        // These are read by existing keys or through iterators.
        Column::Meta
        | Column::Records
        | Column::Runs
        | Column::Chain
        | Column::Times
        | Column::ViewIndexes
        | Column::Tags
        | Column::Timers => {}
    }
    let mut out = rocksdb::Options::default();
    out.set_block_based_table_factory(&blocks);
    // A lookup reads a whole block, and the cache keeps no large ones. So a value that does not fit begins a new
    // block, unless the current one is under 1 % full. By default, up to 14 KiB of small values would share the block
    // of one of 16 MiB, and each would cost as much to read. The Rust binding has no setter for this option.
    out = out
        .get_options_from_string("block_based_table_factory={block_size_deviation=99}")
        .expect("RocksDB has this option");
    if column == Column::Records {
        // The Rust binding has no setters for these options.
        //
        // Whenever a snapshot is released, RocksDB rewrites each file of the last level that it has only
        // moved there, without pacing. That is the whole log, so it is postponed forever.
        let no_rewrites = format!("{REWRITE_DELAY_OPTION}={}", u32::MAX);
        // An iterator also seeks in files that start after its key. Unless the index has the first key of each
        // block, every page would read the first block of those files, which can be an event of 16 MiB.
        let first_keys = "block_based_table_factory={index_type=kBinarySearchWithFirstKey}";
        out = out
            .get_options_from_string(format!("{no_rewrites};{first_keys}"))
            .expect("RocksDB has these options");
    }
    out.set_write_buffer_size(MEMTABLE_BYTES_NEVER);
    out.set_max_write_buffer_number(4);
    // The same on every level: files of records never overlap, and a file that
    // need not be recompressed is moved instead of rewritten.
    // The other columns are read by key, so each lookup would pay for a slower algorithm.
    if column == Column::Records && compression == Compression::Zstd {
        out.set_compression_type(DBCompressionType::Zstd);
        out.set_compression_options(DEFAULT_WINDOW_BITS, ZSTD_LEVEL, 0, 0);
    } else {
        out.set_compression_type(DBCompressionType::Lz4);
    }
    // Scavenges and scrubs compact these manually. With a filter, RocksDB also rewrites their files
    // instead of moving them.
    if matches!(
        column,
        Column::Records | Column::Meta | Column::Views | Column::ViewIndexes
    ) {
        out.set_compaction_filter_factory(Pacing(pace.clone()));
    }
    match column {
        Column::Records => out.set_max_compaction_bytes(RECORD_COMPACTION_BYTES_MAX),
        // Each flush contains runs of most lists. Levelled compaction would rewrite all of them
        // every few flushes, at a cost that grows with the log. Universal compaction merges files
        // of similar size, and a lookup reads one or two more files.
        // The same holds for tags.
        Column::Runs | Column::Tags => {
            out.set_compaction_style(DBCompactionStyle::Universal);
            out.set_level_zero_file_num_compaction_trigger(6);
        }
        // A changed value deletes an entry, and a select has to step over each deletion until it is
        // compacted. So a file is compacted early if half of it, or of any 10,000 keys, are deletions.
        Column::ViewIndexes => out.add_compact_on_deletion_collector_factory(10_000, 5_000, 0.5),
        Column::Meta
        | Column::Heads
        | Column::Chain
        | Column::Times
        | Column::Views
        | Column::Skips
        | Column::Timers => {}
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_snapshot_rewrites_records_only_on_request() {
        let directory = tempfile::tempdir().expect("a directory");
        let cache = Cache::new_lru_cache(128 * 1024);
        let database = Database::open(directory.path(), &cache, Compression::Lz4).expect("opens");
        let write = |position| {
            let mut batch = WriteBatch::default();
            batch.put_cf(
                database.column(Column::Records),
                keys::number(position),
                b"record",
            );
            database.write(batch).expect("written");
        };
        let files_after_snapshot = || {
            drop(database.rocks.snapshot());
            let options = rocksdb::WaitForCompactOptions::default();
            database
                .rocks
                .wait_for_compact(&options)
                .expect("compacted");
            let files = database.live_files().expect("listed");
            files.into_iter().map(|file| file.name).collect::<Vec<_>>()
        };
        write(1);
        database.flush_all(true).expect("flushed");
        let flushed = database.live_files().expect("listed").remove(0).name;
        write(2);
        assert!(files_after_snapshot().contains(&flushed));

        database.rewrite_records_after_snapshots().expect("set");
        write(3);
        assert!(!files_after_snapshot().contains(&flushed));
    }

    #[test]
    fn an_uncached_lookup_reads_the_index_of_a_file_once_and_caches_no_data() {
        const CACHE_BYTES: usize = 1024 * 1024;
        let directory = tempfile::tempdir().expect("a directory");
        let mut cache = Cache::new_lru_cache(CACHE_BYTES);
        let database = Database::open(directory.path(), &cache, Compression::Lz4).expect("opens");
        let written: Vec<[u8; 8]> = (1..=1_000).map(keys::number).collect();
        let mut batch = WriteBatch::default();
        for key in &written {
            batch.put_cf(database.column(Column::Records), key, b"record");
        }
        database.write(batch).expect("written");
        database.flush().expect("flushed");

        // Evict the index. Those of level 0 are pinned.
        database.compact(Column::Records, &[0], &[0xff]);
        assert_eq!(database.level0_files(Column::Records), 0);
        cache.set_capacity(0);
        cache.set_capacity(CACHE_BYTES);
        let misses = database.ticker(Ticker::BlockCacheIndexMiss);
        let data_blocks = database.ticker(Ticker::BlockCacheDataAdd);

        database.cache_file_index(Column::Records, &written[100]);
        for key in &written[100..900] {
            let found = database.get_within(Column::Records, key, Reach::Uncached);
            assert!(found.expect("readable").is_some());
        }
        assert_eq!(database.ticker(Ticker::BlockCacheIndexMiss), misses + 1);
        assert_eq!(database.ticker(Ticker::BlockCacheDataAdd), data_blocks);
    }

    #[test]
    fn a_lookup_of_a_small_value_does_not_read_the_large_one_after_it() {
        const LARGE_BYTES: usize = 256 * 1024;
        let directory = tempfile::tempdir().expect("a directory");
        let cache = Cache::new_lru_cache(64 * 1024 * 1024);
        let database = Database::open(directory.path(), &cache, Compression::Lz4).expect("opens");
        let columns = [Column::Records, Column::Views];
        let mut batch = WriteBatch::default();
        for column in columns.map(|column| database.column(column)) {
            for position in 1..=10 {
                batch.put_cf(column, keys::number(position), [0; 100]);
            }
            batch.put_cf(column, keys::number(11), vec![0; LARGE_BYTES]);
        }
        database.write(batch).expect("written");
        database.flush().expect("flushed");

        for column in columns {
            let found = database.get(column, &keys::number(10));
            assert!(found.expect("readable").is_some());
        }
        let read_bytes = database.ticker(Ticker::BlockCacheDataBytesInsert);
        assert!(
            read_bytes > 0 && read_bytes < LARGE_BYTES as u64,
            "{read_bytes}"
        );
    }

    #[test]
    fn a_lookup_does_not_load_the_whole_filter_of_a_large_file() {
        // At 10 bits per key, the filter is larger than the cache.
        const KEYS: u32 = 200_000;
        let directory = tempfile::tempdir().expect("a directory");
        let cache = Cache::new_lru_cache(128 * 1024);
        let database = Database::open(directory.path(), &cache, Compression::Lz4).expect("opens");
        let mut batch = WriteBatch::default();
        for number in 0..KEYS {
            batch.put_cf(database.column(Column::Heads), number.to_be_bytes(), b"");
        }
        database.write(batch).expect("written");
        database.flush().expect("flushed");
        // The filters of level 0 are pinned.
        database.compact(Column::Heads, &[0], &[0xff]);
        assert_eq!(database.level0_files(Column::Heads), 0);

        let look_up = || {
            let found = database.get(Column::Heads, &7_u32.to_be_bytes());
            assert!(found.expect("readable").is_some());
            database.ticker(Ticker::BlockCacheFilterMiss)
        };
        let misses_after_first = look_up();
        assert_eq!(look_up(), misses_after_first);
    }
}
