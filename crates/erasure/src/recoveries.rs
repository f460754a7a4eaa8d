//! The members that a disaster recovery has given up. No scrub can reach their disks any more.

use annals_core::system_streams::names;
use annals_core::{Position, Revision, StreamName};
use annals_log::Failure;
use annals_store::Store;
use serde::Deserialize;
use uuid::Uuid;

use crate::journal;

/// The data of the event that `annals node recover` appends.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Recovery {
    pub(crate) former_cluster: Uuid,
    /// The member that has continued.
    pub(crate) node: u64,
    pub(crate) members_given_up: Vec<u64>,
}

/// Returns the recoveries after a position. Blocking.
pub(crate) fn after(store: &Store, position: Position) -> Result<Vec<Recovery>, Failure> {
    let stream = StreamName::new(names::RECOVERIES)?;
    let first = store.stream_len_at(&stream, position)?;
    let mut recoveries = Vec::new();
    for revision in first..journal::length(store, &stream)? {
        if let Some(record) = store.record_at(&stream, Revision::saturating(revision))?
            && let Ok(recovery) = serde_json::from_slice(record.data_slice())
        {
            recoveries.push(recovery);
        }
    }
    Ok(recoveries)
}
