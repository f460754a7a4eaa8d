//! Reads the records at given positions.
//!
//! Neighbouring records share a RocksDB iterator, and the others are looked up one by one.
//!
//! # Invariants
//! - A record is read when the caller asks for it, and not before. Its size is unknown until then, and any record can
//!   have 16 MiB. For that reason RocksDB's batched lookup is not used: it holds the blocks of all its keys at once.

use std::ops::RangeInclusive;

use annals_core::Position;

use crate::disk::database::{Database, RawIterator, Reach, reading};
use crate::disk::runs::Direction;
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
    pub(crate) fn look_up<'a>(&'a self, positions: &'a [Position], reach: Reach) -> Lookup<'a> {
        Lookup {
            state: self,
            rest: positions,
            reach,
            groups: 0,
            neighbours: None,
        }
    }
}

/// The iterator of [`State::look_up`].
pub(crate) struct Lookup<'a> {
    state: &'a State,
    /// The positions that were not read yet.
    rest: &'a [Position],
    reach: Reach,
    /// The number of single records and groups of neighbours that were read from RocksDB.
    groups: usize,
    neighbours: Option<Neighbours<'a>>,
}

impl Iterator for Lookup<'_> {
    type Item = Result<Record, Error>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let from_here = self.rest;
        let (at, later) = from_here.split_first()?;
        self.rest = later;
        if let Some(record) = self.state.recent.read().get(*at) {
            return Some(Ok(record.clone()));
        }
        Some(self.read_stored(from_here))
    }
}

impl Lookup<'_> {
    /// Reads the first of these records from RocksDB. The others follow it.
    fn read_stored(&mut self, positions: &[Position]) -> Result<Record, Error> {
        let at = positions[0];
        if let Some(neighbours) = &mut self.neighbours
            && neighbours.range.contains(&at)
        {
            return neighbours.read(at);
        }
        self.neighbours = None;

        let database = &self.state.database;
        let key = keys::number(at.get());
        if self.reach == Reach::Uncached && self.groups.is_multiple_of(GROUPS_PER_INDEX_LOAD) {
            database.cache_file_index(Column::Records, &key);
        }
        self.groups += 1;

        // Find the neighbours that it has among the next ones.
        let gap_max = match self.reach {
            Reach::Memory | Reach::Disk => GAP_MAX,
            Reach::Uncached => UNCACHED_GAP_MAX,
        };
        let mut groups = positions.chunk_by(|a, b| a.get().abs_diff(b.get()) <= gap_max);
        let group = groups.next().expect("there is a position");
        if group.len() < NEIGHBOURS_MIN {
            let value = database.get_within(Column::Records, &key, self.reach)?;
            return record_at(at, value.as_deref());
        }
        let last = group[group.len() - 1];
        let neighbours = Neighbours::open(database, at, last, self.reach);
        self.neighbours.insert(neighbours).read(at)
    }
}

/// The reader of records that are close to each other.
struct Neighbours<'a> {
    records: RawIterator<'a>,
    range: RangeInclusive<Position>,
    direction: Direction,
    /// The position that was read last, or else the first one.
    current: Position,
}

impl<'a> Neighbours<'a> {
    /// Starts to read from `first` to `last`, in either direction.
    fn open(database: &'a Database, first: Position, last: Position, reach: Reach) -> Self {
        let (range, direction) = if first <= last {
            (first..=last, Direction::Forward)
        } else {
            (last..=first, Direction::Backward)
        };
        let from = keys::number(range.start().get());
        let to = keys::number(range.end().next().get());
        Neighbours {
            records: database.stretch(Column::Records, &from, &to, reach),
            range,
            direction,
            current: first,
        }
    }

    /// Reads the next record.
    fn read(&mut self, at: Position) -> Result<Record, Error> {
        // Every position has a record, so the distance is the number of steps.
        let distance = at.get().abs_diff(self.current.get());
        self.current = at;
        if distance <= STEPS_MAX {
            for _ in 0..distance {
                match self.direction {
                    Direction::Forward => self.records.next(),
                    Direction::Backward => self.records.prev(),
                }
            }
        }

        // Seek the first record, a distant one, and one that the steps have passed because another is missing.
        let key = keys::number(at.get());
        if self.records.key() != Some(&key[..]) {
            match self.direction {
                Direction::Forward => self.records.seek(key),
                Direction::Backward => self.records.seek_for_prev(key),
            }
        }
        if self.records.value().is_none() {
            self.records.status().map_err(reading)?;
        }
        record_at(at, self.records.value())
    }
}
