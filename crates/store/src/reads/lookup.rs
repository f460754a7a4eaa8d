//! Reads the records at given positions.
//!
//! Neighbouring records share a RocksDB iterator, and the others are looked up one by one.
//!
//! # Invariants
//! - A record is read when the caller asks for it, and not before. Its size is unknown until then, and any record can
//!   have 16 MiB. For that reason RocksDB's batched lookup is not used: it holds the blocks of all its keys at once.

use annals_core::Position;

use crate::disk::database::{RawIterator, Reach, reading};
use crate::error::Error;
use crate::format::keys::{self, Column};
use crate::format::record::Record;
use crate::state::{State, record_at};

/// From this many neighbouring records on, an iterator is cheaper than lookups.
const NEIGHBOURS_MIN: usize = 4;

/// The largest distance between two neighbours, in positions.
const GAP_MAX: u64 = 8;

/// The same without the block cache, where each lookup decompresses its block again. A block has about this many
/// small records.
const UNCACHED_GAP_MAX: u64 = 64;

/// Up to this distance, stepping to a record is cheaper than seeking it.
const STEPS_MAX: u64 = 6;

/// Without the block cache, the index of the current file is loaded once for this many groups. That costs as much as a
/// lookup, and most groups are in the file of the previous one.
const GROUPS_PER_INDEX_LOAD: usize = 16;

impl State {
    /// Returns the records at these positions, which exist and either ascend or descend.
    pub(crate) fn look_up<'a>(
        &'a self,
        positions: &'a [Position],
        reach: Reach,
    ) -> impl Iterator<Item = Result<Record, Error>> + 'a {
        let gap_max = match reach {
            Reach::Memory | Reach::Disk => GAP_MAX,
            Reach::Uncached => UNCACHED_GAP_MAX,
        };
        let are_neighbours = move |a: &Position, b: &Position| a.get().abs_diff(b.get()) <= gap_max;
        let groups = positions.chunk_by(are_neighbours).enumerate();
        groups.flat_map(move |(number, group)| {
            if reach == Reach::Uncached && number % GROUPS_PER_INDEX_LOAD == 0 {
                let key = keys::number(group[0].get());
                self.database.cache_file_index(Column::Records, &key);
            }
            let mut neighbours = Neighbours::new(self, group, reach);
            group.iter().map(move |at| neighbours.read(*at))
        })
    }
}

/// The reader of one group of records that are close to each other.
struct Neighbours<'a> {
    state: &'a State,
    positions: &'a [Position],
    reach: Reach,
    /// The iterator and the position of its record. `None` until a record is not in the ring.
    cursor: Option<(RawIterator<'a>, Position)>,
}

impl<'a> Neighbours<'a> {
    fn new(state: &'a State, positions: &'a [Position], reach: Reach) -> Self {
        Neighbours {
            state,
            positions,
            reach,
            cursor: None,
        }
    }

    /// Reads the next record of the group.
    fn read(&mut self, at: Position) -> Result<Record, Error> {
        if let Some(record) = self.state.recent.read().get(at) {
            return Ok(record.clone());
        }
        if self.positions.len() < NEIGHBOURS_MIN {
            let key = keys::number(at.get());
            let database = &self.state.database;
            let value = database.get_within(Column::Records, &key, self.reach)?;
            return record_at(at, value.as_deref());
        }

        let records = self.move_to(at);
        if records.value().is_none() {
            records.status().map_err(reading)?;
        }
        record_at(at, records.value())
    }

    /// Moves the iterator to a position. If that record is missing, it ends up at another one, or at none.
    fn move_to(&mut self, at: Position) -> &RawIterator<'a> {
        let first = self.positions[0];
        let last = self.positions[self.positions.len() - 1];
        let key = keys::number(at.get());
        let seek = |records: &mut RawIterator<'_>| {
            if first <= last {
                records.seek(key);
            } else {
                records.seek_for_prev(key);
            }
        };
        let (records, current) = self.cursor.get_or_insert_with(|| {
            let from = keys::number(first.min(last).get());
            let to = keys::number(first.max(last).next().get());
            let database = &self.state.database;
            let mut records = database.stretch(Column::Records, &from, &to, self.reach);
            seek(&mut records);
            (records, at)
        });

        // Every position has a record, so the distance is the number of steps.
        let distance = at.get().abs_diff(current.get());
        if distance <= STEPS_MAX {
            for _ in 0..distance {
                if at > *current {
                    records.next();
                } else {
                    records.prev();
                }
            }
        }

        // Seek a distant record, and one that the steps have passed because another is missing.
        if records.key() != Some(&key[..]) {
            seek(records);
        }
        *current = at;
        records
    }
}
