//! Entries without their batches, which stand in for committed entries until those are applied.
//!
//! The consensus library reads all committed entries before it applies the first, and bounds them only by count. A node
//! that is behind would have its whole backlog in memory. So the library gets placeholders, and the state machine reads
//! the real entries from the log in pieces of bounded size.
//!
//! # Invariants
//! - A real batch is never empty, because its encoding starts with a version.
//! - An entry stays in the log until it is applied. It is committed, so it is never truncated, and only what a
//!   snapshot includes is purged.

use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::storage::RaftLogReader;

use crate::types::{EncodedBatch, Entry, TypeConfig};

/// Returns the placeholder for an entry. An entry without a batch is its own placeholder.
pub(crate) fn of(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(payload) = &mut entry.payload {
        *payload = EncodedBatch::new(Bytes::new());
    }
    entry
}

fn lacks_batch(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(payload) if payload.batch.is_empty())
}

/// Removes at least one entry from the start of `pending`, and returns those entries with their batches. `pending`
/// has consecutive entries, each with a value that belongs to it. It must not be empty.
///
/// # Errors
/// The log cannot be read, or has other entries.
pub(crate) async fn take_real<T>(
    pending: &mut Vec<(Entry, T)>,
    log: &mut impl RaftLogReader<TypeConfig>,
) -> io::Result<Vec<(Entry, T)>> {
    // At startup, the library passes real entries.
    if !pending.iter().any(|(entry, _)| lacks_batch(entry)) {
        return Ok(std::mem::take(pending));
    }

    let start = pending[0].0.log_id.index();
    let end = start + pending.len() as u64;
    let real = log.limited_get_log_entries(start, end).await?;
    assert!(
        !real.is_empty(),
        "a read of a range returns its first entry"
    );

    let mut taken = Vec::with_capacity(real.len());
    for ((placeholder, value), entry) in pending.drain(..real.len()).zip(real) {
        if entry.log_id != placeholder.log_id {
            return Err(io::Error::other(format!(
                "the log has the entry {} instead of the committed {}",
                entry.log_id, placeholder.log_id
            )));
        }
        taken.push((entry, value));
    }
    Ok(taken)
}
