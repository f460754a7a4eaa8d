//! The log's writes, the disk, and RocksDB, which keeps the state.

use std::path::Path;

use annals_store::Statistics;
use prometheus::{Counter, GaugeVec, Histogram, IntCounter, IntGauge, IntGaugeVec};

use super::declare::{Declarator, SECONDS, gauge};

pub(super) struct DiskMetrics {
    pub(super) fsync_duration: Histogram,
    pub(super) append_duration: Histogram,
    pub(super) log_bytes: IntCounter,
    pub(super) log_entries: IntCounter,
    pub(super) free: GaugeVec,
    pub(super) total: GaugeVec,
    pub(super) reserve: GaugeVec,
    pub(super) rocksdb: RocksDb,
}

pub(super) struct RocksDb {
    pub(super) sst_bytes: IntGaugeVec,
    pub(super) memtable_bytes: IntGaugeVec,
    l0_files: IntGaugeVec,
    pub(super) compaction_pending_bytes: IntGaugeVec,
    pub(super) keys: IntGaugeVec,
    pub(super) block_cache_bytes: IntGauge,
    pub(super) block_cache_hits: IntCounter,
    pub(super) block_cache_misses: IntCounter,
    pub(super) flushed_bytes: IntCounter,
    pub(super) compacted_bytes: IntCounter,
    pub(super) write_stall_seconds: Counter,
    pub(super) running_compactions: IntGauge,
    pub(super) running_flushes: IntGauge,
    pub(super) write_stopped: IntGauge,
    pub(super) delayed_write_rate: IntGauge,
    pub(super) background_errors: IntGauge,
    pub(super) corruptions: IntCounter,
    pub(super) ring_bytes: IntGauge,
    pub(super) heads_cached: IntGauge,
    pub(super) ids_remembered: IntGauge,
}

impl DiskMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "disk";
        let fsync_duration = d.histogram(
            "annals_log_fsync_duration_seconds",
            &SECONDS,
            "Latency of one synced write (fsync) to the Raft log, in seconds.",
        );
        let append_duration = d.histogram(
            "annals_log_append_duration_seconds",
            &SECONDS,
            "Seconds until a Raft log entry is durable, including queueing time.",
        );
        let log_bytes = d.counter(
            "annals_log_bytes_total",
            "Bytes of entries written to the log.",
        );
        let log_entries = d.counter("annals_log_entries_total", "Entries written to the log.");
        let free = d.real_gauges(
            "annals_disk_free_bytes",
            &["dir"],
            "Bytes available to this process on the directory's disk.",
        );
        let total = d.real_gauges(
            "annals_disk_total_bytes",
            &["dir"],
            "Total size of the directory's disk, in bytes.",
        );
        let reserve = d.real_gauges(
            "annals_disk_reserve_bytes",
            &["dir"],
            "Free space, in bytes, below which appends are rejected.",
        );
        d.group = "rocksdb";
        let cf = &["cf"];
        let rocksdb = RocksDb {
            sst_bytes: d.gauges(
                "annals_rocksdb_sst_bytes",
                cf,
                "Size of the SST files in bytes, by column family.",
            ),
            memtable_bytes: d.gauges(
                "annals_rocksdb_memtable_bytes",
                cf,
                "Bytes in memtables, not yet flushed to disk.",
            ),
            l0_files: d.gauges(
                "annals_rocksdb_l0_files",
                cf,
                "Files on level 0. Many of them slow down reads first, then writes.",
            ),
            compaction_pending_bytes: d.gauges(
                "annals_rocksdb_compaction_pending_bytes",
                cf,
                "Bytes that compaction has yet to rewrite.",
            ),
            keys: d.gauges("annals_rocksdb_keys", cf, "Estimated number of keys."),
            block_cache_bytes: d.gauge(
                "annals_rocksdb_block_cache_bytes",
                "Bytes used by the block cache.",
            ),
            block_cache_hits: d
                .counter("annals_rocksdb_block_cache_hits_total", "Block cache hits."),
            block_cache_misses: d.counter(
                "annals_rocksdb_block_cache_misses_total",
                "Block cache misses, which required a read from disk.",
            ),
            flushed_bytes: d.counter(
                "annals_rocksdb_flushed_bytes_total",
                "Bytes flushed from memtables to SST files.",
            ),
            compacted_bytes: d.counter(
                "annals_rocksdb_compacted_bytes_total",
                "Bytes written to SST files by compaction.",
            ),
            write_stall_seconds: d.real_counter(
                "annals_rocksdb_write_stall_seconds_total",
                "Seconds for which writes were stalled waiting for compaction.",
            ),
            running_compactions: d.gauge(
                "annals_rocksdb_running_compactions",
                "Compactions running now.",
            ),
            running_flushes: d.gauge("annals_rocksdb_running_flushes", "Flushes running now."),
            write_stopped: d.gauge(
                "annals_rocksdb_write_stopped",
                "1 while RocksDB has stopped all writes, else 0.",
            ),
            delayed_write_rate: d.gauge(
                "annals_rocksdb_delayed_write_bytes_per_second",
                "The rate to which RocksDB limits writes; 0 without a limit.",
            ),
            background_errors: d.gauge(
                "annals_rocksdb_background_errors",
                "RocksDB background errors since startup. Alert on any value above 0.",
            ),
            corruptions: d.counter(
                "annals_checksum_failures_total",
                "Times that stored data was found to be corrupt. Alert on any value above 0.",
            ),
            ring_bytes: d.gauge(
                "annals_ring_bytes",
                "Bytes of recent events buffered in memory for live subscriptions.",
            ),
            heads_cached: d.gauge("annals_heads_cached", "Stream heads cached in memory."),
            ids_remembered: d.gauge(
                "annals_event_ids_remembered",
                "Event ids kept in memory to deduplicate retried appends.",
            ),
        };
        DiskMetrics {
            fsync_duration,
            append_duration,
            log_bytes,
            log_entries,
            free,
            total,
            reserve,
            rocksdb,
        }
    }

    pub(super) fn refresh(&self, data: &Path, reserve_bytes: u64, statistics: &Statistics) {
        self.reserve
            .with_label_values(&["data"])
            .set(reserve_bytes as f64);
        if let Ok(space) = rustix::fs::statvfs(data) {
            let block = space.f_frsize as f64;
            self.free
                .with_label_values(&["data"])
                .set(space.f_bavail as f64 * block);
            self.total
                .with_label_values(&["data"])
                .set(space.f_blocks as f64 * block);
        }
        self.rocksdb.refresh(statistics);
    }
}

impl RocksDb {
    pub(super) fn refresh(&self, statistics: &Statistics) {
        for column in &statistics.columns {
            let cf = &[column.name];
            self.sst_bytes
                .with_label_values(cf)
                .set(gauge(column.file_bytes));
            self.memtable_bytes
                .with_label_values(cf)
                .set(gauge(column.memtable_bytes));
            self.l0_files
                .with_label_values(cf)
                .set(gauge(column.level0_files));
            self.compaction_pending_bytes
                .with_label_values(cf)
                .set(gauge(column.pending_compaction_bytes));
            self.keys.with_label_values(cf).set(gauge(column.keys));
        }
        self.block_cache_bytes
            .set(gauge(statistics.block_cache_bytes));
        // RocksDB reports totals, so advance each counter by the difference.
        let advance_to =
            |counter: &IntCounter, total: u64| counter.inc_by(total.saturating_sub(counter.get()));
        advance_to(&self.block_cache_hits, statistics.block_cache_hits);
        advance_to(&self.block_cache_misses, statistics.block_cache_misses);
        advance_to(&self.flushed_bytes, statistics.flushed_bytes);
        advance_to(&self.compacted_bytes, statistics.compacted_bytes);
        let stalled = statistics.write_stall.as_secs_f64() - self.write_stall_seconds.get();
        self.write_stall_seconds.inc_by(stalled.max(0.0));
        self.running_compactions
            .set(gauge(statistics.running_compactions));
        self.running_flushes.set(gauge(statistics.running_flushes));
        self.write_stopped.set(i64::from(statistics.write_stopped));
        self.delayed_write_rate
            .set(gauge(statistics.delayed_write_rate));
        self.background_errors
            .set(gauge(statistics.background_errors));
        advance_to(&self.corruptions, statistics.corruptions);
        self.ring_bytes.set(gauge(statistics.ring_bytes));
        self.heads_cached.set(gauge(statistics.heads_cached));
        self.ids_remembered.set(gauge(statistics.ids_remembered));
    }
}
