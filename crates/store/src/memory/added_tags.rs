//! The tags that one entry adds, until they are written.
//!
//! Later commands of the same entry look them up here. Most tags occur once in an entry, and those cost no
//! allocation of their own.

use std::hash::BuildHasher as _;
use std::ops::Range;

use annals_core::Position;
use hashbrown::{DefaultHashBuilder, HashTable};

/// The tags of the events of one entry, each with its positions.
#[derive(Default)]
pub(crate) struct AddedTags {
    /// The text of each distinct tag, one after the other.
    text: String,
    table: HashTable<Added>,
    hasher: DefaultHashBuilder,
}

struct Added {
    hash: u64,
    /// The place of the tag in [`AddedTags::text`].
    tag: Range<usize>,
    /// The positions before `newest`, ascending.
    earlier: Vec<Position>,
    newest: Position,
}

impl AddedTags {
    /// Adds a tag of an event. Events are added in the order of the log.
    pub(crate) fn add(&mut self, tag: &str, position: Position) {
        let hash = self.hasher.hash_one(tag);
        let is_same = |added: &Added| self.text[added.tag.clone()] == *tag;
        if let Some(added) = self.table.find_mut(hash, is_same) {
            assert!(added.newest <= position, "positions ascend");
            added.earlier.push(added.newest);
            added.newest = position;
            return;
        }

        let start = self.text.len();
        self.text.push_str(tag);
        let added = Added {
            hash,
            tag: start..self.text.len(),
            earlier: Vec::new(),
            newest: position,
        };
        self.table.insert_unique(hash, added, |added| added.hash);
    }

    /// Returns the highest position up to `through` of an event with this tag.
    pub(crate) fn newest(&self, tag: &str, through: Position) -> Option<Position> {
        let hash = self.hasher.hash_one(tag);
        let added = self.table.find(hash, |added| self.tag_of(added) == tag)?;
        if added.newest <= through {
            return Some(added.newest);
        }
        let count = added.earlier.partition_point(|at| *at <= through);
        added.earlier[..count].last().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns each tag with its highest position, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Position)> {
        self.table
            .iter()
            .map(|added| (self.tag_of(added), added.newest))
    }

    /// Visits each tag with each of its positions, in the order of their keys.
    pub(crate) fn visit_sorted(&self, mut visit: impl FnMut(&str, Position)) {
        let mut sorted: Vec<(&str, &Added)> = self
            .table
            .iter()
            .map(|added| (self.tag_of(added), added))
            .collect();
        sorted.sort_unstable_by_key(|(tag, _)| *tag);
        for (tag, added) in sorted {
            for position in &added.earlier {
                visit(tag, *position);
            }
            visit(tag, added.newest);
        }
    }

    fn tag_of(&self, added: &Added) -> &str {
        &self.text[added.tag.clone()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_position_of_a_tag_is_found_and_visited() {
        let at = Position::new;
        let mut added = AddedTags::default();
        for (tag, position) in [("b", 2), ("ab", 2), ("b", 4), ("a", 5), ("b", 6)] {
            added.add(tag, at(position));
        }

        let newest = |through| added.newest("b", at(through)).map(Position::get);
        let found: Vec<Option<u64>> = (1..=7).map(newest).collect();
        assert_eq!(
            found,
            [None, Some(2), Some(2), Some(4), Some(4), Some(6), Some(6)]
        );
        assert_eq!(added.newest("c", at(7)), None);

        let mut visited = Vec::new();
        added.visit_sorted(|tag, position| visited.push(format!("{tag}@{position}")));
        assert_eq!(visited, ["a@5", "ab@2", "b@2", "b@4", "b@6"]);
    }
}
