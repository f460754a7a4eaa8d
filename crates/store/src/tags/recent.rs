//! The tags of the latest events, in memory.
//!
//! Nearly every condition asks whether a tag has occurred in the last few milliseconds, and nearly always
//! it has not. This answers that without a seek in RocksDB. It is only a cache: with or without it, a
//! lookup has the same result.

use annals_core::Position;
use hashbrown::HashMap;

/// The approximate memory of one generation, in bytes. There are two.
const GENERATION_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The memory of an entry besides its tag, in bytes.
const ENTRY_BYTES: usize = 64;

/// The tags of the events of one entry, each with its positions in ascending order.
#[derive(Default)]
pub(crate) struct AddedTags(HashMap<String, Vec<Position>>);

impl AddedTags {
    pub(crate) fn add(&mut self, tag: &str, position: Position) {
        self.0.entry_ref(tag).or_default().push(position);
    }

    /// Returns the highest position up to `through` of an event with this tag.
    pub(crate) fn newest(&self, tag: &str, through: Position) -> Option<Position> {
        let positions = self.0.get(tag)?;
        let count = positions.partition_point(|position| *position <= through);
        positions[..count].last().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn tags(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

/// An answer of the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    /// This is the newest event in the range that has the tag.
    At(Position),
    /// No event in the range has the tag.
    Absent,
}

impl Known {
    pub(crate) fn position(self) -> Option<Position> {
        match self {
            Known::At(position) => Some(position),
            Known::Absent => None,
        }
    }
}

/// For each tag of the events after some position, the position of its newest event.
pub(crate) struct RecentTags {
    current: Generation,
    previous: Generation,
}

struct Generation {
    /// The generation has the tags of the events after this position, up to the next generation.
    after: Position,
    newest: HashMap<String, Position>,
    bytes: usize,
}

impl Generation {
    fn after(after: Position) -> Generation {
        Generation {
            after,
            newest: HashMap::new(),
            bytes: 0,
        }
    }
}

impl RecentTags {
    /// Creates the cache of a state with this tail.
    pub(crate) fn new(tail: Position) -> RecentTags {
        RecentTags {
            current: Generation::after(tail),
            previous: Generation::after(tail),
        }
    }

    /// Adds the tags of the next entry, whose last event is at `tail`. Call this before that tail is
    /// published.
    pub(crate) fn add(&mut self, added: &AddedTags, tail: Position) {
        for (tag, positions) in &added.0 {
            let newest = *positions.last().expect("a tag was added with a position");
            if let Some(known) = self.current.newest.get_mut(tag) {
                *known = newest;
            } else {
                self.current.newest.insert(tag.clone(), newest);
                self.current.bytes += ENTRY_BYTES + tag.len();
            }
        }
        if self.current.bytes > GENERATION_BYTES_MAX {
            self.previous = std::mem::replace(&mut self.current, Generation::after(tail));
        }
    }

    /// Looks for the newest event with a tag in `after + 1 ..= through`. `None` if the cache cannot tell.
    pub(crate) fn newest(&self, tag: &str, after: Position, through: Position) -> Option<Known> {
        let newest = self.current.newest.get(tag);
        match newest.or_else(|| self.previous.newest.get(tag)) {
            Some(newest) if *newest <= after => Some(Known::Absent),
            Some(newest) if *newest <= through => Some(Known::At(*newest)),
            None if after >= self.previous.after => Some(Known::Absent),
            Some(_) | None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_never_denies_a_tag_that_it_has_forgotten() {
        let at = Position::new;
        let mut recent = RecentTags::new(at(10));
        assert_eq!(recent.newest("a", at(9), at(10)), None);
        assert_eq!(recent.newest("a", at(10), at(10)), Some(Known::Absent));

        let tail = 10 + 3 * (GENERATION_BYTES_MAX / ENTRY_BYTES) as u64;
        for position in 11..=tail {
            let mut added = AddedTags::default();
            added.add(&position.to_string(), at(position));
            recent.add(&added, at(position));
        }
        for position in 11..=tail {
            let known = recent.newest(&position.to_string(), at(position - 1), at(tail));
            assert!(known.is_none_or(|known| known == Known::At(at(position))));
        }
        assert_eq!(recent.newest("11", at(10), at(tail)), None);
        let newest = recent.newest(&tail.to_string(), at(0), at(tail));
        assert_eq!(newest, Some(Known::At(at(tail))));
    }
}
