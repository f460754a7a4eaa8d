//! The types with which the consensus library works.
//!
//! The library's own types appear in this crate only, and in no encoding: what goes to disk or
//! to a peer is written by [`crate::codec`].

use std::fmt;
use std::time::Instant;

use annals_core::Outcome;
use bytes::Bytes;
use openraft::alias;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The node's choice of types.
    pub(crate) TypeConfig:
        D = EncodedBatch,
        R = Applied,
        Node = NodeInfo,
        AsyncRuntime = crate::runtime::Runtime,
);

pub(crate) type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, NodeInfo>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// The payload of an entry: an encoded [`annals_core::Batch`], opaque to everything but `apply`.
///
/// Once its entry was encoded or decoded, it also holds the entry's encoding, of which the batch is
/// a suffix. The log and every follower then get the same bytes, and the checksum is computed only
/// once.
#[derive(Clone)]
pub(crate) struct EncodedBatch {
    pub(crate) batch: Bytes,
    pub(crate) encoded: Option<Bytes>,
    /// The time at which this node proposed the batch, received it, or read it from its log.
    pub(crate) arrived: Instant,
}

impl EncodedBatch {
    /// A batch that is in no entry yet.
    pub(crate) fn new(batch: Bytes) -> Self {
        EncodedBatch {
            batch,
            encoded: None,
            arrived: Instant::now(),
        }
    }
}

impl PartialEq for EncodedBatch {
    fn eq(&self, other: &Self) -> bool {
        self.batch == other.batch
    }
}

impl Eq for EncodedBatch {}

impl fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.batch.len())
    }
}

/// The result of an applied entry: one outcome for each command of the batch, none for entries
/// that are not batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied(pub(crate) Vec<Outcome>);

/// A node in the replicated membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    /// Its `host:port`.
    pub(crate) address: String,
    /// The only data directory that may act as this node. A node whose disk was wiped or swapped
    /// has a different one, and its requests are rejected.
    pub(crate) incarnation: [u8; 16],
    /// Its display name. If empty, the host of its address is used.
    pub(crate) name: String,
    /// True for a read replica, which never becomes a voter.
    pub(crate) replica: bool,
    /// The member that it replaces once it has caught up, or 0 for none. The value remains after
    /// the replacement and is then meaningless, because ids are never reused.
    pub(crate) replaces: u64,
}

impl NodeInfo {
    /// Its display name: `name`, or else the host of its address.
    pub(crate) fn display_name(&self) -> &str {
        if self.name.is_empty() {
            host(&self.address)
        } else {
            &self.name
        }
    }
}

/// The host of a `host:port`, without the brackets of IPv6.
pub(crate) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Index of an optional log id, 0 where there is none.
pub(crate) fn index_of(log_id: Option<&LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index())
}
