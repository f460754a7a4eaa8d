//! A stored set of numbers that only grows, and in which the end of a range is found in a few lookups.
//!
//! The set is a bitmap in words of 64 bits, with several levels. A bit of level 0 stands for one number, and
//! a bit of a higher level for a whole word of the level below. A number is in the set if any level has its
//! bit. A word that becomes full is replaced by its bit, so a range takes space only at its two ends.
//!
//! ```text
//! map · level u8 · word u64  →  bits u64
//! ```
//!
//! # Invariants
//! - The number 0 is never in the set.
//! - Words are only looked up, never iterated. So the words that were deleted cost a reader nothing, even
//!   before RocksDB has compacted them.
//! - Each word is true on its own. A reader may therefore see words from different points in time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use rocksdb::WriteBatch;

use crate::disk::database::Database;
use crate::disk::runs::Direction;
use crate::error::Error;
use crate::format::keys::{Column, Key, ListId};
use crate::format::record::Corruption;

/// The number of levels. A word of the highest one stands for 2^36 numbers, and stays when it is full.
pub(crate) const LEVELS: u8 = 6;

/// The bits of a word.
pub(crate) const WORD_BITS: u64 = 64;

/// The list that a map belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MapId {
    Log,
    /// A stream or an index.
    List(ListId),
    Tag(String),
}

impl MapId {
    /// Returns the bytes with which the keys of its words start.
    fn encode(&self) -> Bytes {
        match self {
            MapId::Log => Bytes::from_static(b"a"),
            MapId::List(list) => [&b"l"[..], &list.get().to_be_bytes()[..]].concat().into(),
            MapId::Tag(tag) => [&b"t"[..], tag.as_bytes()].concat().into(),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<MapId> {
        let (kind, rest) = bytes.split_first()?;
        match *kind {
            b'a' if rest.is_empty() => Some(MapId::Log),
            b'l' => {
                let number = u64::from_be_bytes(rest.try_into().ok()?);
                Some(MapId::List(ListId::new(number)))
            }
            b't' => Some(MapId::Tag(std::str::from_utf8(rest).ok()?.to_owned())),
            _ => None,
        }
    }
}

/// One map, for the duration of one read or one write.
pub(crate) struct SkipMap<'d> {
    database: &'d Database,
    id: Bytes,
    /// The words that were read or changed, by level and number. A word that is not stored is 0.
    words: BTreeMap<(u8, u64), u64>,
    changed: BTreeSet<(u8, u64)>,
}

/// Returns how many numbers a bit of this level stands for.
pub(crate) fn numbers_per_bit(level: u8) -> u64 {
    WORD_BITS.pow(u32::from(level))
}

impl<'d> SkipMap<'d> {
    pub(crate) fn new(database: &'d Database, id: &MapId) -> SkipMap<'d> {
        SkipMap {
            database,
            id: id.encode(),
            words: BTreeMap::new(),
            changed: BTreeSet::new(),
        }
    }

    /// Returns the first number from `from` on, inclusive, that is not in the set.
    pub(crate) fn skip(&mut self, from: u64, direction: Direction) -> Result<u64, Error> {
        let mut at = from;
        let mut level = 0;
        while level < LEVELS {
            let size = numbers_per_bit(level);
            let unit = at / size;
            let bit = unit % WORD_BITS;
            let word = self.word(level, unit / WORD_BITS)?;
            if (word >> bit) & 1 == 0 {
                level += 1;
                continue;
            }

            // Pass the adjacent bits of this word. Any level may have the number after them.
            let next = match direction {
                Direction::Forward => {
                    let units = u64::from((word >> bit).trailing_ones());
                    (unit + units).checked_mul(size)
                }
                Direction::Backward => {
                    let units = u64::from((word << (WORD_BITS - 1 - bit)).leading_ones());
                    ((unit + 1 - units) * size).checked_sub(1)
                }
            };
            at = next.ok_or_else(|| {
                let source = Corruption::Invalid("it extends beyond its list");
                Error::corrupt(self.key(level, unit / WORD_BITS), source)
            })?;
            level = 0;
        }
        Ok(at)
    }

    /// Returns how many numbers of a range are not in the set. It takes a few lookups for each word that has one.
    pub(crate) fn count_absent(&mut self, numbers: Range<u64>) -> Result<u64, Error> {
        assert!(self.changed.is_empty(), "counting forgets the words");
        let mut count = 0;
        let mut at = self.skip(numbers.start, Direction::Forward)?;
        while at < numbers.end {
            // No higher level has this word, because `at` is not in the set.
            let bit = at % WORD_BITS;
            let length = (WORD_BITS - bit).min(numbers.end - at);
            let absent = !self.word(0, at / WORD_BITS)? >> bit;
            count += u64::from((absent << (WORD_BITS - length)).count_ones());

            self.words.remove(&(0, at / WORD_BITS));
            at = self.skip(at + length, Direction::Forward)?;
        }
        Ok(count)
    }

    /// Returns the first number of a range that is in the set. It takes a few lookups for each word before it.
    pub(crate) fn first_present(&mut self, numbers: Range<u64>) -> Result<Option<u64>, Error> {
        assert!(self.changed.is_empty(), "searching forgets the words");
        let mut at = numbers.start;
        while at < numbers.end {
            if self.skip(at, Direction::Forward)? != at {
                return Ok(Some(at));
            }

            // No higher level has this word, because `at` is not in the set.
            let bit = at % WORD_BITS;
            let rest = self.word(0, at / WORD_BITS)? >> bit;
            self.words.remove(&(0, at / WORD_BITS));
            at += u64::from(rest.trailing_zeros()).min(WORD_BITS - bit);
        }
        Ok(None)
    }

    /// Adds a range of numbers. It is stored by [`SkipMap::put`].
    pub(crate) fn insert(&mut self, numbers: Range<u64>) -> Result<(), Error> {
        assert!(numbers.start > 0, "the first number is never skipped");
        let mut units = numbers;
        for level in 0..LEVELS {
            if units.is_empty() {
                break;
            }
            let first = units.start / WORD_BITS;
            let last = (units.end - 1) / WORD_BITS;
            if level == LEVELS - 1 {
                for number in first..=last {
                    self.set_bits(level, number, &units)?;
                }
                break;
            }

            // The words between the two ends are full, and so may be the ends. They move up one level.
            let is_first_full = self.set_bits(level, first, &units)? == u64::MAX;
            let is_last_full = self.set_bits(level, last, &units)? == u64::MAX;
            if is_first_full {
                self.words.insert((level, first), 0);
            }
            if is_last_full {
                self.words.insert((level, last), 0);
            }
            units = first + u64::from(!is_first_full)..last + u64::from(is_last_full);
        }
        Ok(())
    }

    /// Adds the changed words to a batch.
    pub(crate) fn put(&self, batch: &mut WriteBatch) {
        let column = self.database.column(Column::Skips);
        for &(level, number) in &self.changed {
            let key = self.key(level, number).encode();
            match self.words[&(level, number)] {
                0 => batch.delete_cf(column, key),
                word => batch.put_cf(column, key, word.to_le_bytes()),
            }
        }
    }

    /// Sets the bits that a word has of a range, which must be at least one. Returns the word.
    fn set_bits(&mut self, level: u8, number: u64, units: &Range<u64>) -> Result<u64, Error> {
        let base = number * WORD_BITS;
        let low = units.start.max(base) - base;
        let high = units.end.min(base + WORD_BITS) - base;
        let mask = (u64::MAX >> (WORD_BITS - (high - low))) << low;
        let word = self.word(level, number)? | mask;
        self.words.insert((level, number), word);
        self.changed.insert((level, number));
        Ok(word)
    }

    fn word(&mut self, level: u8, number: u64) -> Result<u64, Error> {
        if let Some(word) = self.words.get(&(level, number)) {
            return Ok(*word);
        }
        let key = self.key(level, number);
        let word = match self.database.get(Column::Skips, &key.encode())? {
            Some(bytes) => decode_word(&bytes).map_err(|source| Error::corrupt(key, source))?,
            None => 0,
        };
        self.words.insert((level, number), word);
        Ok(word)
    }

    fn key(&self, level: u8, number: u64) -> Key {
        Key::Skips(self.id.clone(), level, number)
    }
}

pub(crate) fn decode_word(bytes: &[u8]) -> Result<u64, Corruption> {
    let word: [u8; 8] = bytes.try_into().map_err(|_| Corruption::Length {
        expected: 8,
        found: bytes.len(),
    })?;
    Ok(u64::from_le_bytes(word))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rocksdb::Cache;

    use super::*;

    fn with_database(test: impl FnOnce(&Database)) {
        let directory = tempfile::tempdir().expect("a directory");
        let cache = Cache::new_lru_cache(128 * 1024);
        test(&Database::open(directory.path(), &cache, crate::Compression::Lz4).expect("opens"));
    }

    fn store(database: &Database, ranges: impl IntoIterator<Item = Range<u64>>) {
        let mut map = SkipMap::new(database, &MapId::Log);
        for range in ranges {
            map.insert(range).expect("readable");
        }
        let mut batch = WriteBatch::default();
        map.put(&mut batch);
        database.write(batch).expect("written");
    }

    /// Returns the first number that no range contains.
    fn expected(ranges: &[Range<u64>], mut at: u64, direction: Direction) -> u64 {
        while let Some(range) = ranges.iter().find(|range| range.contains(&at)) {
            at = match direction {
                Direction::Forward => range.end,
                Direction::Backward => range.start - 1,
            };
        }
        at
    }

    /// A number near the boundary of a bit of some level.
    fn any_number() -> impl Strategy<Value = u64> {
        (0..=LEVELS, 1..4u64, 0..3u64)
            .prop_map(|(level, bits, offset)| (numbers_per_bit(level) * bits + offset).max(2) - 1)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]

        #[test]
        fn exactly_the_inserted_numbers_are_skipped(
            ends in proptest::collection::vec((any_number(), any_number()), 1..8),
            others in proptest::collection::vec(any_number(), 20),
        ) {
            let ranges: Vec<Range<u64>> = ends.iter().map(|(a, b)| *a.min(b)..*a.max(b)).collect();
            let mut probes = others;
            for range in &ranges {
                probes.extend([range.start - 1, range.start, range.end - 1, range.end]);
            }
            with_database(|database| {
                for chunk in ranges.chunks(2) {
                    store(database, chunk.iter().cloned());
                }
                for direction in [Direction::Forward, Direction::Backward] {
                    for at in &probes {
                        let found = SkipMap::new(database, &MapId::Log).skip(*at, direction);
                        assert_eq!(found.expect("readable"), expected(&ranges, *at, direction));
                    }
                }
            });
        }
    }

    #[test]
    fn a_long_range_of_single_numbers_takes_few_keys_and_few_lookups() {
        with_database(|database| {
            // The even numbers come later, like the events of a stream that is deleted later.
            for first in [1, 2] {
                let numbers = (first..=20_000).step_by(2);
                store(database, numbers.map(|number| number..number + 1));
            }
            let mut map = SkipMap::new(database, &MapId::Log);
            assert_eq!(map.skip(1, Direction::Forward).expect("readable"), 20_001);
            assert_eq!(map.skip(20_000, Direction::Backward).expect("readable"), 0);
            assert!(map.words.len() <= 20, "{} lookups", map.words.len());

            let mut stored = database.scan(Column::Skips, b"a", b"b", 0);
            stored.seek_to_first();
            let mut keys = 0;
            while stored.valid() {
                keys += 1;
                stored.next();
            }
            assert_eq!(
                keys, 5,
                "two words of level 0, two of level 1 and one of level 2"
            );
        });
    }
}
