//! The storage that replication needs, as traits.
//!
//! Each trait has a production implementation and an in-memory one for the simulation, so code
//! written against them runs in both.

use std::error::Error;
use std::io;

use annals_core::cluster_version::ClusterVersions;
use annals_core::{Batch, Outcome, Position};
use annals_store::{Direction, Durable, Mark, PageLimit, Record, StoredViews};
use bytes::Bytes;
use openraft::storage::RaftLogReader;

use crate::log::store::LogStore;
use crate::types::TypeConfig;

/// An event store to which the replicated log is applied. Every method but `try_apply` may block.
/// Each behaves like the method of the same name of [`annals_store::Store`].
pub(crate) trait EventStore: Clone + Send + Sync + 'static {
    /// A replacement state that is being built.
    type CatchUp: CatchUp;
    /// The disk failed.
    type Error: Error + Send + Sync + 'static;

    fn apply(&self, mark: Mark, batch: Option<Batch>) -> Result<Vec<Outcome>, Self::Error>;
    fn try_apply(&self, mark: Mark, batch: Batch) -> Result<Option<Vec<Outcome>>, Self::Error>;
    fn mark(&self) -> Option<Mark>;
    fn tail(&self) -> Position;
    fn durable(&self) -> Result<Option<Durable>, Self::Error>;
    fn flush(&self) -> Result<Option<Mark>, Self::Error>;
    fn read_forward(&self, from: Position, limit: PageLimit) -> Result<Vec<Record>, Self::Error>;
    fn stored_views(&self, after: &[u8], limit: PageLimit) -> Result<StoredViews, Self::Error>;
    fn begin_catch_up(&self) -> Result<Self::CatchUp, <Self::CatchUp as CatchUp>::Error>;
    fn cluster_versions(&self) -> ClusterVersions;
}

/// As [`annals_store::CatchUp`].
pub(crate) trait CatchUp: Sized + Send + 'static {
    /// After this error the catch-up must be dropped.
    type Error: Error + Send + Sync + 'static;

    fn position(&self) -> Position;
    fn lacks_stubs(&self, residue: &[u8]) -> Result<bool, Self::Error>;
    fn reclaim(&mut self, stubs: Vec<Bytes>) -> Result<(), Self::Error>;
    fn ingest(&mut self, records: Vec<Bytes>) -> Result<(), Self::Error>;
    fn lacks_views(&self, residue: &[u8]) -> Result<bool, Self::Error>;
    fn take_views(&mut self, page: StoredViews) -> Result<(), Self::Error>;
    fn finish(self, mark: Mark, residue: &[u8]) -> Result<(), Self::Error>;
}

/// The log as the state machine sees it: its entries, and storage for the current snapshot beside them.
pub(crate) trait SnapshotStorage:
    RaftLogReader<TypeConfig> + Clone + Send + Sync + 'static
{
    /// The current snapshot, encoded.
    fn snapshot(&self) -> Option<Bytes>;
    /// Stores a snapshot. Durable on return.
    fn save_snapshot(&self, encoded: Bytes) -> impl Future<Output = io::Result<()>> + Send;
}

/// A log whose oldest entries are purged.
pub(crate) trait PurgedLog {
    /// The number of purged entries.
    fn purged(&self) -> u64;
    /// The index of the first entry within the last `bytes` of the log, or 0 if the log is smaller.
    fn first_within(&self, bytes: u64) -> u64;
}

impl EventStore for annals_store::Store {
    type CatchUp = annals_store::CatchUp;
    type Error = annals_store::Error;

    fn apply(&self, mark: Mark, batch: Option<Batch>) -> Result<Vec<Outcome>, Self::Error> {
        self.apply(mark, batch)
    }

    fn try_apply(&self, mark: Mark, batch: Batch) -> Result<Option<Vec<Outcome>>, Self::Error> {
        self.try_apply(mark, batch)
    }

    fn tail(&self) -> Position {
        self.tail()
    }

    fn mark(&self) -> Option<Mark> {
        self.mark()
    }

    fn durable(&self) -> Result<Option<Durable>, Self::Error> {
        self.durable()
    }

    fn flush(&self) -> Result<Option<Mark>, Self::Error> {
        self.flush()
    }

    fn read_forward(&self, from: Position, limit: PageLimit) -> Result<Vec<Record>, Self::Error> {
        // An evicted event is sent as its stub, so that a new node does not download the archive.
        self.read_all_local(from, Direction::Forward, limit)
    }

    fn stored_views(&self, after: &[u8], limit: PageLimit) -> Result<StoredViews, Self::Error> {
        self.stored_views(after, limit)
    }

    fn begin_catch_up(&self) -> Result<annals_store::CatchUp, annals_store::CatchUpError> {
        self.begin_catch_up()
    }

    fn cluster_versions(&self) -> ClusterVersions {
        self.cluster_versions()
    }
}

impl CatchUp for annals_store::CatchUp {
    type Error = annals_store::CatchUpError;

    fn position(&self) -> Position {
        self.position()
    }

    fn lacks_stubs(&self, residue: &[u8]) -> Result<bool, Self::Error> {
        self.lacks_stubs(residue)
    }

    fn reclaim(&mut self, stubs: Vec<Bytes>) -> Result<(), Self::Error> {
        self.reclaim(stubs)
    }

    fn ingest(&mut self, records: Vec<Bytes>) -> Result<(), Self::Error> {
        self.ingest(records)
    }

    fn lacks_views(&self, residue: &[u8]) -> Result<bool, Self::Error> {
        self.lacks_views(residue)
    }

    fn take_views(&mut self, page: StoredViews) -> Result<(), Self::Error> {
        self.take_views(page)
    }

    fn finish(self, mark: Mark, residue: &[u8]) -> Result<(), Self::Error> {
        self.finish(mark, residue)
    }
}

impl SnapshotStorage for LogStore {
    fn snapshot(&self) -> Option<Bytes> {
        self.snapshot()
    }

    async fn save_snapshot(&self, encoded: Bytes) -> io::Result<()> {
        self.save_snapshot(encoded).await
    }
}

impl PurgedLog for LogStore {
    fn purged(&self) -> u64 {
        self.bounds().1.map_or(0, |purged| purged.index() + 1)
    }

    fn first_within(&self, bytes: u64) -> u64 {
        self.first_within(bytes)
    }
}
