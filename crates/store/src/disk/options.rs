//! The memory budgets of a store, and the latest cluster version that it supports.

use annals_core::cluster_version::ClusterVersion;

/// The options of a store. The memory budgets are in bytes. They affect performance, never results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Bytes that may be applied before they are flushed to a file. Larger makes fewer, larger
    /// files; smaller makes apply faster (the structure in memory is less deep) and lets the
    /// replicated log be purged sooner. Default 64 MiB.
    pub memtable_bytes: usize,
    /// Decompressed blocks, indexes and filters kept in memory, shared by
    /// everything that is read. Default 64 MiB.
    pub block_cache_bytes: usize,
    /// The latest records kept in memory, for live readers and for readers of what was just
    /// written. Default 64 MiB.
    pub ring_bytes: usize,
    /// The compression of new files of records. Files with any compression are read. Default: LZ4.
    pub compression: Compression,
    /// The latest cluster version that this node supports. Only tests override it, to simulate
    /// a later release.
    pub newest_cluster_version: ClusterVersion,
}

/// A compression algorithm for the blocks of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// The faster one.
    Lz4,
    /// The one with smaller files.
    Zstd,
}

impl Default for Options {
    fn default() -> Self {
        const MIB: usize = 1024 * 1024;
        Options {
            memtable_bytes: 64 * MIB,
            block_cache_bytes: 64 * MIB,
            ring_bytes: 64 * MIB,
            compression: Compression::Lz4,
            newest_cluster_version: ClusterVersion::NEWEST,
        }
    }
}
