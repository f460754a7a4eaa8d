//! Finds the positions at which the events that match a query can be, for readers.
//!
//! Each item of the query is looked up in the indexes, and the results are merged. The caller reads the
//! records and compares them with the query, because an item with tags is looked up by its tags alone.
//!
//! # Invariants
//! - Every matching event from the start through [`Candidates::reached`] is among the positions.
//! - Each call reaches at least its start, so a reader always makes progress.
//! - A call keeps no state, so a cursor is just a position.

use std::collections::BTreeSet;

use annals_core::Position;
use annals_core::query::{Query, QueryItem};
use annals_core::tag::Tag;

use crate::disk::database::{RawIterator, Reach, reading};
use crate::disk::runs::Direction;
use crate::error::Error;
use crate::format::keys::{self, Column, Key};
use crate::format::record::Corruption;
use crate::reads::index::IndexName;
use crate::store::Store;

/// The positions that may match a query, in a part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidates {
    /// In the direction of the read, each once.
    pub positions: Vec<Position>,
    /// The last position of the part, in the direction of the read.
    pub reached: Position,
    /// The number of lookups that it took.
    pub steps: usize,
}

/// The merged results of the lookups so far.
struct Merge {
    direction: Direction,
    start: Position,
    count_max: usize,
    found: Candidates,
}

impl Store {
    /// Returns at most `count` candidates from `start` through `end`. It may stop earlier after about
    /// `steps` lookups. Blocking.
    ///
    /// # Panics
    /// If the range is empty in this direction, or includes the start of the log, or if `count` is 0.
    ///
    /// # Errors
    /// [`Error`], also if the range exceeds the tail.
    pub fn query_candidates(
        &self,
        query: &Query,
        start: Position,
        end: Position,
        direction: Direction,
        count: usize,
        steps: usize,
    ) -> Result<Candidates, Error> {
        assert!(rank(direction, start) <= rank(direction, end));
        assert!(start.min(end) > Position::START && count > 0);
        let mut merge = Merge {
            direction,
            start,
            count_max: count,
            found: Candidates {
                positions: Vec::new(),
                reached: end,
                steps: 0,
            },
        };

        // An item that names nothing makes every event a candidate.
        let items = query.items();
        if items.contains(&QueryItem::default()) {
            merge.add_every_position();
            return Ok(merge.found);
        }

        let mut types = BTreeSet::new();
        for item in items {
            if item.tags.is_empty() {
                types.extend(item.types.iter().map(|name| name.as_str()));
            } else {
                self.add_tagged(&mut merge, &item.tags, steps / items.len())?;
            }
        }
        for event_type in types {
            self.add_typed(&mut merge, event_type)?;
        }
        Ok(merge.found)
    }

    /// Returns the highest position up to `through` of an event with this tag. `through` must not be above
    /// the tail. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn newest_with_tag(&self, tag: &Tag, through: Position) -> Result<Option<Position>, Error> {
        self.state()
            .newest_with_tag(tag.as_str(), Position::START, through, Reach::Disk)
    }

    /// Adds the events that have all of these tags. Each tag in turn moves the candidate to its own next
    /// event, until all of them agree.
    fn add_tagged(&self, merge: &mut Merge, tags: &[Tag], steps_max: usize) -> Result<(), Error> {
        let state = self.state();
        let (low, high) = merge.range();
        let open = |tag: &Tag| {
            let from = keys::tagged(tag.as_str().as_bytes(), low);
            let to = keys::tagged(tag.as_str().as_bytes(), high.next());
            state
                .database
                .stretch(Column::Tags, &from, &to, Reach::Disk)
        };
        let mut entries: Vec<RawIterator<'_>> = tags.iter().map(open).collect();

        let direction = merge.direction;
        let mut positions = Vec::new();
        let mut candidate = merge.start;
        let mut agreeing = 0;
        let mut steps = 0;
        let reached = loop {
            let turn = steps % tags.len();
            steps += 1;
            let Some(found) = seek(&mut entries[turn], &tags[turn], candidate, direction)? else {
                break merge.found.reached;
            };
            if found != candidate {
                // No event before this one has all tags.
                if steps >= steps_max {
                    break previous(direction, found);
                }
                candidate = found;
                agreeing = 0;
            }
            agreeing += 1;
            if agreeing == tags.len() {
                positions.push(candidate);
                let is_enough = positions.len() == merge.count_max || steps >= steps_max;
                if is_enough || candidate == merge.found.reached {
                    break candidate;
                }
                candidate = following(direction, candidate);
                agreeing = 0;
            }
        };
        merge.add(positions, reached, steps);
        Ok(())
    }

    /// Adds the events of a type.
    fn add_typed(&self, merge: &mut Merge, event_type: &str) -> Result<(), Error> {
        let index = IndexName::EventType(event_type.to_owned());
        let (low, high) = merge.range();
        let first = self.index_len_at(&index, Position::new(low.get() - 1))?;
        let end = self.index_len_at(&index, high)?;
        if first == end {
            merge.found.steps += 1;
            return Ok(());
        }

        let count = (end - first).min(merge.count_max as u64);
        let numbers = match merge.direction {
            Direction::Forward => first..first + count,
            Direction::Backward => end - count..end,
        };
        let positions = self.index_positions(&index, numbers, merge.direction)?;
        let reached = match positions.last() {
            Some(last) if count < end - first => *last,
            Some(_) | None => merge.found.reached,
        };
        merge.add(positions, reached, 1);
        Ok(())
    }
}

impl Merge {
    /// Returns the lowest and the highest position that is still of interest.
    fn range(&self) -> (Position, Position) {
        let reached = self.found.reached;
        (self.start.min(reached), self.start.max(reached))
    }

    fn add_every_position(&mut self) {
        let mut positions = vec![self.start];
        let mut last = self.start;
        while positions.len() < self.count_max && last != self.found.reached {
            last = following(self.direction, last);
            positions.push(last);
        }
        self.add(positions, last, 1);
    }

    /// Adds the result of a lookup that is complete through `reached`.
    fn add(&mut self, positions: Vec<Position>, reached: Position, steps: usize) {
        let direction = self.direction;
        let found = &mut self.found;
        let reached_rank = rank(direction, reached);
        assert!(rank(direction, self.start) <= reached_rank);
        assert!(reached_rank <= rank(direction, found.reached));
        found.reached = reached;
        found.steps += steps;

        // The stable sort merges the two sorted parts in linear time.
        found.positions.extend(positions);
        found
            .positions
            .retain(|at| rank(direction, *at) <= reached_rank);
        found.positions.sort_by_key(|at| rank(direction, *at));
        found.positions.dedup();
        if found.positions.len() >= self.count_max {
            found.positions.truncate(self.count_max);
            found.reached = found.positions[self.count_max - 1];
        }
    }
}

/// Moves to the first entry of a tag that is at `target` or follows it, and returns its position. The
/// targets of one iterator never move back.
fn seek(
    entries: &mut RawIterator<'_>,
    tag: &Tag,
    target: Position,
    direction: Direction,
) -> Result<Option<Position>, Error> {
    let is_far_enough = |at: &Position| rank(direction, *at) >= rank(direction, target);

    // A step is much cheaper than a seek, and is enough for a single tag.
    if let Some(current) = position_at(entries, tag)? {
        if is_far_enough(&current) {
            return Ok(Some(current));
        }
        match direction {
            Direction::Forward => entries.next(),
            Direction::Backward => entries.prev(),
        }
        let next = position_at(entries, tag)?;
        if next.as_ref().is_none_or(is_far_enough) {
            return Ok(next);
        }
    }
    let key = keys::tagged(tag.as_str().as_bytes(), target);
    match direction {
        Direction::Forward => entries.seek(key),
        Direction::Backward => entries.seek_for_prev(key),
    }
    position_at(entries, tag)
}

/// Returns the position in the current key, or `None` if the iterator is at no key.
fn position_at(entries: &RawIterator<'_>, tag: &Tag) -> Result<Option<Position>, Error> {
    let Some(key) = entries.key() else {
        entries.status().map_err(reading)?;
        return Ok(None);
    };
    match keys::tagged_position(key, tag.as_str().as_bytes()) {
        Some(position) => Ok(Some(position)),
        None => Err(Error::corrupt(
            Key::Tagged(tag.as_str().to_owned().into(), Position::START),
            Corruption::Invalid("a key of its tag is malformed"),
        )),
    }
}

/// Returns a number that ascends in the direction of a read.
fn rank(direction: Direction, position: Position) -> u64 {
    match direction {
        Direction::Forward => position.get(),
        Direction::Backward => u64::MAX - position.get(),
    }
}

fn following(direction: Direction, position: Position) -> Position {
    match direction {
        Direction::Forward => position.next(),
        Direction::Backward => Position::new(position.get() - 1),
    }
}

fn previous(direction: Direction, position: Position) -> Position {
    match direction {
        Direction::Forward => Position::new(position.get() - 1),
        Direction::Backward => position.next(),
    }
}
