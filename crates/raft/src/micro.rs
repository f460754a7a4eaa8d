//! Exposes the private encodings on the append path to the micro-benchmarks (`benches/micro`). This
//! is not a public API.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::EntryPayload;

use crate::codec::{self, EncodedMembership, LogIdForm};
use crate::types::{EncodedBatch, Entry, LogId, Membership, NodeInfo, StoredMembership};

/// An entry of the log.
#[derive(Debug)]
pub struct LogEntry(Entry);

impl LogEntry {
    /// An entry with this batch.
    pub fn new(batch: Bytes) -> Self {
        LogEntry(Entry {
            log_id: log_id(),
            payload: EntryPayload::Normal(EncodedBatch::new(batch)),
        })
    }

    /// Encodes the entry as it is written to disk and sent to other nodes.
    pub fn encode(&self) -> Bytes {
        codec::encode_entry(&self.0)
    }

    /// Decodes an entry. Returns `None` if the bytes are not valid.
    pub fn decode(bytes: Bytes) -> Option<Self> {
        codec::decode_entry(bytes).ok().map(LogEntry)
    }
}

/// The data that the store keeps with every applied entry.
#[derive(Debug)]
pub struct Applied(LogId, EncodedMembership);

impl Applied {
    /// Creates the data for a cluster with this many voters.
    pub fn new(voters: u64) -> Self {
        let ids: BTreeSet<u64> = (1..=voters).collect();
        let node = |id: &u64| {
            (
                *id,
                NodeInfo {
                    address: format!("node-{id}.example:2113"),
                    incarnation: [7; 16],
                    ..NodeInfo::default()
                },
            )
        };
        let nodes: BTreeMap<u64, NodeInfo> = ids.iter().map(node).collect();
        let membership = Membership::new(vec![ids], nodes).expect("every voter has a node");
        Applied(
            log_id(),
            EncodedMembership::from(&StoredMembership::new(Some(log_id()), membership)),
        )
    }

    /// The bytes that go with the entry.
    pub fn encode(&self) -> Bytes {
        codec::encode_mark(&self.0, &self.1)
    }
}

fn log_id() -> LogId {
    LogIdForm {
        term: 3,
        node: 2,
        index: 1_000_000,
    }
    .into()
}
