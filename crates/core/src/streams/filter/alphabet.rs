//! The alphabet of an automaton: one byte for each class of units that its expression cannot tell apart.
//!
//! `\w` has about 500 ranges of units, but only a few symbols. That keeps an automaton small.

use std::collections::BTreeMap;

use regex_syntax::hir::{ClassBytes, ClassBytesRange};
use regex_syntax::is_word_byte;

use super::units::{self, LINE_FEED, Units};

/// A mapping from units to symbols. The line feed is its own symbol, which the anchors rely on.
#[derive(Debug)]
pub(super) struct Alphabet {
    /// The symbols of the ASCII units, which need no search.
    ascii: [u8; 128],
    /// The first unit of each interval, ascending from 0, and the symbol of its units.
    intervals: Vec<(u16, u8)>,
    /// A unit for each symbol that is in use.
    examples: Vec<(u16, u8)>,
}

impl Alphabet {
    /// Returns the alphabet for an expression with these sets, or `None` if it needs too many symbols. With
    /// `has_word_boundary`, the units of words get the bytes of ASCII words, and no other unit does.
    pub(super) fn new(sets: &[&Units], has_word_boundary: bool) -> Option<Self> {
        // Collect each set once, with those that the anchors depend on.
        let line_feed = Units::range(LINE_FEED, LINE_FEED);
        let mut distinct = vec![&line_feed];
        if has_word_boundary {
            distinct.push(&units::WORD);
        }
        for set in sets {
            if !distinct.contains(set) {
                distinct.push(set);
            }
        }

        // Split the units into intervals within which no set begins or ends.
        let mut starts = vec![0];
        for (first, last) in distinct.iter().flat_map(|set| set.ranges()) {
            starts.push(first);
            starts.extend(last.checked_add(1));
        }
        starts.sort_unstable();
        starts.dedup();

        // Intervals that are in the same sets share a symbol.
        let unused = (0..=u8::MAX).filter(|byte| *byte != b'\n');
        let (mut for_words, mut for_others): (Vec<u8>, Vec<u8>) =
            unused.partition(|byte| has_word_boundary && is_word_byte(*byte));
        let mut by_membership = BTreeMap::new();
        let mut intervals = Vec::with_capacity(starts.len());
        for start in starts {
            let membership: Vec<bool> = distinct.iter().map(|set| set.contains(start)).collect();
            let symbol = match by_membership.get(&membership) {
                Some((_, symbol)) => *symbol,
                None if start == LINE_FEED => b'\n',
                None if has_word_boundary && units::is_word_unit(start) => for_words.pop()?,
                None => for_others.pop()?,
            };
            by_membership.insert(membership, (start, symbol));
            intervals.push((start, symbol));
        }

        Some(Alphabet {
            ascii: std::array::from_fn(|unit| search(&intervals, unit as u16)),
            intervals,
            examples: by_membership.into_values().collect(),
        })
    }

    #[inline(always)]
    pub(super) fn symbol(&self, unit: u16) -> u8 {
        match self.ascii.get(usize::from(unit)) {
            Some(symbol) => *symbol,
            None => search(&self.intervals, unit),
        }
    }

    /// Returns the symbols of one of the sets from which it was made.
    pub(super) fn symbols_of(&self, set: &Units) -> ClassBytes {
        let members = self.examples.iter().filter(|(unit, _)| set.contains(*unit));
        ClassBytes::new(members.map(|(_, symbol)| ClassBytesRange::new(*symbol, *symbol)))
    }
}

fn search(intervals: &[(u16, u8)], unit: u16) -> u8 {
    let after = intervals.partition_point(|(start, _)| *start <= unit);
    let (_, symbol) = intervals[after - 1];
    symbol
}
