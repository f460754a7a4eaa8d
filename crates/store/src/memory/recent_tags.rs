//! A filter that tells from memory that a tag has not occurred lately.
//!
//! Nearly every condition asks whether a tag has occurred in the last few milliseconds, and nearly always
//! it has not. This answers that without a seek in RocksDB. With or without the filter, a lookup has the
//! same result: tags that share a slot only cause the seek.
//!
//! # Invariants
//! - No event after `since` has a position above the slot of any of its tags.

use annals_core::Position;
use xxhash_rust::xxh3::xxh3_64;

use crate::memory::added_tags::AddedTags;

/// The number of slots, of 8 bytes each. After 2,600 other tags, 1 % of the lookups need a seek.
const SLOTS: usize = 256 * 1024;

/// For each hash of a tag, the position of the newest event that has such a tag.
pub(crate) struct RecentTags {
    /// The filter knows the events after this position.
    since: Position,
    /// Empty until the first tag is added.
    slots: Vec<u64>,
}

impl RecentTags {
    /// Creates the filter of a state with this tail.
    pub(crate) fn new(tail: Position) -> RecentTags {
        RecentTags {
            since: tail,
            slots: Vec::new(),
        }
    }

    /// Adds the tags of the next entry. Call this before its tail is published.
    pub(crate) fn add(&mut self, added: &AddedTags) {
        if self.slots.is_empty() {
            self.slots = vec![0; SLOTS];
        }
        for (tag, newest) in added.iter() {
            let slot = &mut self.slots[slot_of(tag)];
            *slot = newest.get().max(*slot);
        }
    }

    /// True if it is certain that no event after this position has the tag.
    pub(crate) fn excludes(&self, tag: &str, after: Position) -> bool {
        let newest = self.slots.get(slot_of(tag)).copied().unwrap_or(0);
        self.since <= after && newest <= after.get()
    }
}

fn slot_of(tag: &str) -> usize {
    (xxh3_64(tag.as_bytes()) % SLOTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_never_excludes_a_tag_that_may_have_occurred() {
        let at = Position::new;
        let mut recent = RecentTags::new(at(10));
        assert!(!recent.excludes("a", at(9)));
        assert!(recent.excludes("a", at(10)));

        // Many of these tags share a slot.
        let tail = 10 + SLOTS as u64 / 4;
        let mut added = AddedTags::default();
        for position in 11..=tail {
            added.add(&position.to_string(), at(position));
        }
        recent.add(&added);
        for position in 11..=tail {
            let tag = position.to_string();
            assert!(!recent.excludes(&tag, at(position - 1)));
            assert!(recent.excludes(&tag, at(tail)));
        }
    }
}
