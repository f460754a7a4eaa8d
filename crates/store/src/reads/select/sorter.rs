//! Sorts the states of some ranges of keys in bounded memory.
//!
//! A *pass* reads all of the states and keeps the least sort keys that fit. These are returned in order.
//! If any were dropped, another pass continues after the last one that was returned. One pass is enough
//! for a page of ordinary values.

use std::collections::BTreeMap;

use annals_core::projection::Partition;
use annals_core::projection::select::{KeyRanges, Place, SORTED_ROWS_MAX};

use super::scanner::Scanner;

/// The maximum memory for the entries that a pass keeps, in bytes. A stalled select holds it, so an
/// account can hold this much for each of its long selects.
const KEPT_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The memory of an entry besides its strings: its slot in a node of the tree that is half full, and the
/// rounding of two allocations.
const ENTRY_BYTES: usize = 2 * size_of::<(Vec<u8>, Partition)>() + 16;

/// The states of the keys with one prefix, on their way to being sorted.
pub(super) struct Sorter<'s> {
    prefix: Vec<u8>,
    /// The keys that each pass reads.
    ranges: KeyRanges,
    scanner: Scanner<'s>,
    is_reading: bool,
    /// The sort key of the last row that was returned. Only greater ones are kept.
    floor: Option<Vec<u8>>,
    /// The least sort key that this pass has dropped. Only lesser ones are kept.
    ceiling: Option<Vec<u8>>,
    kept: BTreeMap<Vec<u8>, Partition>,
    kept_bytes: usize,
    /// The maximum number of keys that a pass keeps. At least 1.
    kept_max: usize,
}

/// What the owner of a sorter must do next.
pub(super) enum SorterNeeds {
    /// Read a state from [`Sorter::scanner`] and offer it, or finish the pass if there is none.
    States,
    /// Return the row of this partition, which has this place.
    Return(Partition, Place),
    /// All rows were returned.
    Nothing,
}

impl<'s> Sorter<'s> {
    /// Starts the first pass over the part of `ranges` with a prefix. `wanted` is the number of rows
    /// that the owner may ask for.
    pub(super) fn new(
        ranges: &KeyRanges,
        prefix: &[u8],
        after: Option<Vec<u8>>,
        wanted: u64,
    ) -> Sorter<'s> {
        let ranges = ranges.with_prefix(prefix);
        Sorter {
            prefix: prefix.to_vec(),
            scanner: Scanner::new(ranges.clone()),
            ranges,
            is_reading: true,
            floor: after,
            ceiling: None,
            kept: BTreeMap::new(),
            kept_bytes: 0,
            kept_max: wanted.clamp(1, SORTED_ROWS_MAX + 1) as usize,
        }
    }

    /// Returns the scanner of the current pass.
    pub(super) fn scanner(&mut self) -> &mut Scanner<'s> {
        &mut self.scanner
    }

    /// Adds a matching state to the current pass.
    pub(super) fn offer(&mut self, mut sort_key: Vec<u8>, partition: Partition) {
        assert!(self.is_reading, "states are offered during a pass");
        let was_returned = self.floor.as_ref().is_some_and(|floor| sort_key <= *floor);
        let is_for_later = self.ceiling.as_ref().is_some_and(|least| sort_key > *least);
        if was_returned || is_for_later {
            return;
        }
        // A key that was built piece by piece can have twice the capacity that it needs.
        sort_key.shrink_to_fit();
        self.kept_bytes += entry_bytes(&sort_key, &partition);
        self.kept.insert(sort_key, partition);
        while self.kept.len() > self.kept_max || self.kept_bytes > KEPT_BYTES_MAX {
            let (dropped, partition) = self.kept.pop_last().expect("a limit is exceeded");
            self.kept_bytes -= entry_bytes(&dropped, &partition);
            self.ceiling = Some(dropped);
        }
        assert!(!self.kept.is_empty(), "any one sort key fits");
    }

    /// Records that the scanner has no more states.
    pub(super) fn finish_pass(&mut self) {
        self.is_reading = false;
    }

    /// Returns what is to be done next, and starts another pass if one is needed.
    pub(super) fn next(&mut self) -> SorterNeeds {
        if self.is_reading {
            return SorterNeeds::States;
        }
        if let Some((sort_key, partition)) = self.kept.pop_first() {
            self.kept_bytes -= entry_bytes(&sort_key, &partition);
            self.floor = Some(sort_key.clone());
            let prefix = self.prefix.clone();
            return SorterNeeds::Return(partition, Place::Sorted { prefix, sort_key });
        }
        if self.ceiling.take().is_none() {
            return SorterNeeds::Nothing;
        }
        self.scanner = Scanner::new(self.ranges.clone());
        self.is_reading = true;
        SorterNeeds::States
    }
}

/// Returns the memory of one kept entry.
fn entry_bytes(sort_key: &[u8], partition: &Partition) -> usize {
    ENTRY_BYTES + sort_key.len() + partition.as_str().len()
}
