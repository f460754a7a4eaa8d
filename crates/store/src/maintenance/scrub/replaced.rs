//! Removes replaced values and deleted keys from a column.
//!
//! Which keys have old versions is unknown, but the levels show where they can be. A compaction into the
//! last level drops them, and sets the sequence numbers of what it keeps to 0. So it is enough to move
//! the upper levels into the last one. That rewrites what has changed since the last scrub, and the files
//! of the last level that it overlaps. A column that has not changed is not rewritten.
//!
//! A file of the last level can still have old versions if it was written while there was a snapshot, or
//! was moved there without a compaction. Its sequence numbers show that, and the whole level is then
//! rewritten.

use std::collections::BTreeSet;
use std::time::Duration;

use rocksdb::{BottommostLevelCompaction, properties};

use super::{ScrubError, check_free_space, inspect_files};
use crate::disk::database::{COMPACTION_BYTES_DEFAULT, LAST_LEVEL};
use crate::error::Error;
use crate::format::keys::Column;
use crate::state::State;
use crate::store::Store;

/// How often to check whether RocksDB has switched its memtables. Entries wait meanwhile.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Removes everything from a column that a write up to `sequence` has replaced or deleted. Those writes
/// must be flushed, and no snapshot may be older than them.
pub(super) fn compact(
    store: &Store,
    state: &State,
    column: Column,
    sequence: u64,
) -> Result<(), ScrubError> {
    let incomplete = ScrubError::Incomplete {
        column: column.name(),
    };

    // Move the upper levels into the last one.
    let upper_files = files_above_last_level(state, column)?;
    if !upper_files.is_empty() {
        compact_column(store, state, column, BottommostLevelCompaction::Skip)?;
        if !upper_files.is_disjoint(&files_above_last_level(state, column)?) {
            return Err(incomplete);
        }
    }

    // Rewrite the last level if that was not enough.
    if has_uncompacted_writes(state, column, sequence)? {
        compact_column(store, state, column, BottommostLevelCompaction::Force)?;
        if has_uncompacted_writes(state, column, sequence)? {
            return Err(incomplete);
        }
    }
    Ok(())
}

fn files_above_last_level(state: &State, column: Column) -> Result<BTreeSet<String>, Error> {
    let files = state.database.live_files()?.into_iter();
    let upper =
        files.filter(|file| file.column_family_name == column.name() && file.level < LAST_LEVEL);
    Ok(upper.map(|file| file.name).collect())
}

/// Returns true if a write up to `sequence` has not been through a compaction into the last level.
fn has_uncompacted_writes(
    state: &State,
    column: Column,
    sequence: u64,
) -> Result<bool, ScrubError> {
    let found = inspect_files(
        state,
        column,
        |_| true,
        |table| table.has_sequence_through(sequence),
    )?;
    Ok(found.contains(&true))
}

fn compact_column(
    store: &Store,
    state: &State,
    column: Column,
    last_level: BottommostLevelCompaction,
) -> Result<(), ScrubError> {
    check_free_space(state, column, u64::MAX)?;
    let database = &state.database;
    let errors_before = database.background_errors()?;

    // RocksDB would divide a large compaction, and write the keys at which it does so to its log.
    database.limit_compactions(column, 1 << 60)?;
    let compacted = compact_settled(store, state, column, last_level);
    database.limit_compactions(column, COMPACTION_BYTES_DEFAULT)?;
    compacted?;
    if database.background_errors()? > errors_before {
        return Err(ScrubError::Incomplete {
            column: column.name(),
        });
    }
    Ok(())
}

/// Compacts a whole column. RocksDB starts that with a flush of all columns, which must not contain part
/// of an entry. So nothing is applied until RocksDB has switched to new memtables.
fn compact_settled(
    store: &Store,
    state: &State,
    column: Column,
    last_level: BottommostLevelCompaction,
) -> Result<(), Error> {
    let database = &state.database;
    let writer = store.inner.writer.lock();
    state.settle()?;

    // After this write, the memtable of `meta` is empty only if it was switched.
    database.touch()?;
    let is_switched =
        || database.property(Column::Meta, properties::NUM_ENTRIES_ACTIVE_MEM_TABLE) == 0;
    assert!(
        !is_switched(),
        "nothing is flushed without the writer's lock"
    );
    std::thread::scope(|scope| {
        let compaction = scope.spawn(|| database.compact_all(column, last_level));
        while !is_switched() && !compaction.is_finished() {
            std::thread::sleep(SWITCH_POLL_INTERVAL);
        }
        drop(writer);
    });
    Ok(())
}
