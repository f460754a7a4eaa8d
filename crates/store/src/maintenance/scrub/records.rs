//! Removes the former content of stubs from the files of records.
//!
//! Each redacted position is looked up in the files that cover it. Only if one of them has the whole
//! record is that position compacted, which rewrites one file on each level. The cost therefore depends
//! on the number of files with redacted events, and not on the length of the log.
//!
//! The range of such a compaction is a single position, whose stub is flushed and is never written again.
//! So it does not overlap a memtable, and RocksDB does not flush.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use annals_core::{Position, Revision, Scavenge, erasure};
use rocksdb::LiveFile;

use super::{ScrubError, check_free_space, inspect_files};
use crate::disk::table::Table;
use crate::error::Error;
use crate::format::keys::{self, Column};
use crate::format::record::Header;
use crate::state::State;

/// The number of redactions whose positions are in memory at once. Each has at most
/// [`erasure::EVENTS_MAX`] positions.
const REDACTIONS_AT_ONCE: usize = 256;

/// The number of positions that one step looks up.
const POSITIONS_AT_ONCE: usize = 64;

/// A second attempt is needed if an automatic compaction, which started while there was an old snapshot,
/// ends during the first.
const ATTEMPTS_MAX: u32 = 3;

/// The free space that compacting one position or one range of a scavenge requires: for level 0 and the
/// first level below it, at their usual sizes. It is half of the default reserve of a disk.
const FREE_BYTES: u64 = 512 * 1024 * 1024;

/// The redacted events that are still to be checked.
pub(super) struct RedactedRecords {
    /// The revisions of `$redactions` that have not been read.
    unread: Range<u64>,
    /// The positions from the redactions that were read.
    pending: BTreeSet<u64>,
}

impl RedactedRecords {
    /// Selects the redactions at positions in `(after, through]`.
    pub(super) fn new(state: &State, after: Position, through: Position) -> Result<Self, Error> {
        let stream = erasure::redactions_stream();
        Ok(RedactedRecords {
            unread: state.stream_len_at(&stream, after)?..state.stream_len_at(&stream, through)?,
            pending: BTreeSet::new(),
        })
    }

    pub(super) fn is_done(&self) -> bool {
        self.unread.is_empty() && self.pending.is_empty()
    }

    /// Checks some positions, and compacts at most one.
    pub(super) fn step(&mut self, state: &State) -> Result<(), ScrubError> {
        if self.pending.is_empty() {
            self.read_redactions(state)?;
        }
        let batch = self.pending.iter().copied().take(POSITIONS_AT_ONCE);
        let batch: BTreeSet<u64> = batch.collect();
        let whole = find_whole_records(state, &batch)?;
        for clean in batch.difference(&whole) {
            self.pending.remove(clean);
        }

        // The others are checked again by the next step, because they are often in the same file.
        if let Some(position) = whole.first() {
            compact_position(state, *position)?;
            self.pending.remove(position);
        }
        Ok(())
    }

    fn read_redactions(&mut self, state: &State) -> Result<(), Error> {
        let stream = erasure::redactions_stream();
        for revision in self.unread.by_ref().take(REDACTIONS_AT_ONCE) {
            let record = state.record_at(&stream, Revision::saturating(revision))?;
            if let Some(redacted) = record.and_then(|record| record.redaction()) {
                let positions = redacted.positions().map(Position::get);
                self.pending.extend(positions);
            }
        }
        Ok(())
    }
}

/// Compacts the next range that a scavenge has passed, after the position `done`. Returns the end of that
/// range, or `None` if nothing is left.
pub(super) fn compact_reclaimed(
    state: &State,
    scavenge: &Scavenge,
    done: Position,
) -> Result<Option<Position>, ScrubError> {
    let done = done.max(state.given_back(scavenge)?);
    if done >= scavenge.cursor || scavenge.events == 0 {
        return Ok(None);
    }
    check_free_space(state, Column::Records, FREE_BYTES)?;
    let (through, _) = state.stretch_after(done, scavenge.cursor);
    let errors_before = state.database.background_errors()?;
    state.compact_stretch(scavenge.id, done.next(), through)?;
    if state.database.background_errors()? > errors_before {
        return Err(incomplete());
    }
    Ok(Some(through))
}

fn compact_position(state: &State, position: u64) -> Result<(), ScrubError> {
    let key = keys::number(position);
    for _ in 0..ATTEMPTS_MAX {
        check_free_space(state, Column::Records, FREE_BYTES)?;
        state.database.compact(Column::Records, &key, &key);
        if find_whole_records(state, &BTreeSet::from([position]))?.is_empty() {
            return Ok(());
        }
    }
    Err(incomplete())
}

/// Returns those of these positions for which a live file has a record that is not a stub.
fn find_whole_records(
    state: &State,
    positions: &BTreeSet<u64>,
) -> Result<BTreeSet<u64>, ScrubError> {
    let covers_one = |file: &LiveFile| {
        let (Some(first), Some(last)) = (&file.start_key, &file.end_key) else {
            return true;
        };
        let range = first.as_slice()..=last.as_slice();
        positions
            .iter()
            .any(|position| range.contains(&keys::number(*position).as_slice()))
    };
    let found = inspect_files(state, Column::Records, covers_one, |table| {
        whole_records_in(table, positions)
    })?;
    Ok(found.into_iter().flatten().collect())
}

fn whole_records_in(table: &Table, positions: &BTreeSet<u64>) -> io::Result<Vec<u64>> {
    // The versions of one key may be in several blocks.
    let blocks = table.data_blocks()?;
    let mut handles = BTreeSet::new();
    for position in positions {
        let key = keys::number(*position);
        let first = blocks.partition_point(|block| block.separator.as_slice() < key.as_slice());
        let last = blocks.partition_point(|block| block.separator.as_slice() <= key.as_slice());
        let candidates = blocks.iter().take(last + 1).skip(first);
        handles.extend(candidates.map(|block| block.handle));
    }

    let mut whole = Vec::new();
    for handle in handles {
        table.visit_block(handle, |entry| {
            if let Ok(key) = entry.key.try_into()
                && let position = u64::from_be_bytes(key)
                && positions.contains(&position)
                && !Header::read(entry.value).is_ok_and(|header| header.is_reclaimed)
            {
                whole.push(position);
            }
        })?;
    }
    Ok(whole)
}

fn incomplete() -> ScrubError {
    ScrubError::Incomplete {
        column: Column::Records.name(),
    }
}
