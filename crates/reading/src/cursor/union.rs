//! The entries of several lists as they are stored, in the order of the log. Scans read these.
//!
//! Unlike a [merged source](crate::merged), a union applies no rule of streams or indexes, and has a
//! fixed end. It can therefore merge positions, and read only the records that come next. That keeps
//! a union of a thousand lists about as cheap as one list.
//!
//! # Invariants
//! - The buffer of a list holds the positions of its next entries, in the direction of the read.
//! - A position is returned only if no list can have an earlier one that is not buffered yet.

use std::collections::VecDeque;
use std::ops::Range;

use annals_core::query::Query;
use annals_core::tag::Tag;
use annals_core::{Position, StreamName};
use annals_store::{Direction, ListName, Store};

use super::skip::distance_in;
use super::{Cursor, List, Taken, up_to_failure};
use crate::merged::Part;
use crate::span::Bounds;
use crate::{Error, Page, Sink};

/// The fewest positions that are fetched from a list at once, however many lists there are.
const FETCHED_MIN: usize = 32;

/// Consecutive entries of a stream, an index or a tag.
#[derive(Clone, Debug)]
pub(crate) enum Slice {
    /// Of a list that numbers its entries.
    Numbered {
        list: Part,
        /// Revisions of the stream, or numbers in the index. All of them exist.
        numbers: Range<u64>,
    },
    /// Of a tag, whose entries can only be counted by reading them.
    Tagged {
        tag: Tag,
        /// Unless it is empty, the event at the end at which a read finishes has the tag.
        positions: Range<u64>,
        /// An upper bound of the number of entries.
        entries_max: u64,
    },
}

/// The entries of some slices that have not been read yet.
#[derive(Clone, Debug)]
pub(super) struct Union {
    direction: Direction,
    inputs: Vec<Input>,
}

#[derive(Clone, Debug)]
struct Input {
    buffer: VecDeque<Position>,
    /// The entries that follow those in the buffer.
    unfetched: Slice,
}

impl Slice {
    /// Returns the number of its entries. For a tag it is an upper bound, which is 0 if there are none.
    pub(crate) fn entries(&self) -> u64 {
        let length = |range: &Range<u64>| range.end.saturating_sub(range.start);
        match self {
            Slice::Numbered { numbers, .. } => length(numbers),
            Slice::Tagged {
                positions,
                entries_max,
                ..
            } => length(positions).min(*entries_max),
        }
    }

    /// Returns the name under which its list is read.
    pub(crate) fn name(&self) -> StreamName {
        match self {
            Slice::Numbered { list, .. } => match list {
                Part::Stream(name) => name.clone(),
                Part::Index(index) => index.name(),
            },
            Slice::Tagged { tag, .. } => tag.stream(),
        }
    }

    /// Removes the stubs from the end at which a read starts, but not the last entry. The slice must not be
    /// empty.
    fn skip_stubs(&mut self, store: &Store, direction: Direction) -> Result<(), Error> {
        let first_of = |range: &Range<u64>| match direction {
            Direction::Forward => range.start,
            Direction::Backward => range.end - 1,
        };
        let (distance, range) = match self {
            Slice::Numbered { list, numbers } => {
                let from = first_of(numbers);
                let next = store.skip_stubs(list.name(), from, direction)?;
                (next.abs_diff(from), numbers)
            }
            Slice::Tagged { tag, positions, .. } => {
                let from = first_of(positions);
                let distance = distance_in(store, ListName::Tag(tag), from, direction)?;
                (distance, positions)
            }
        };
        let distance = distance.min(range.end - range.start - 1);
        match direction {
            Direction::Forward => range.start += distance,
            Direction::Backward => range.end -= distance,
        }
        Ok(())
    }

    /// Removes at most `count` entries from the end at which a read starts, and returns their
    /// positions. The slice must not be empty.
    fn fetch(
        &mut self,
        store: &Store,
        direction: Direction,
        count: u64,
    ) -> Result<Vec<Position>, Error> {
        let count = count.min(self.entries());
        match self {
            Slice::Numbered { list, numbers } => {
                let Range { start, end } = *numbers;
                let (fetched, rest) = match direction {
                    Direction::Forward => (start..start + count, start + count..end),
                    Direction::Backward => (end - count..end, start..end - count),
                };
                let positions = match list {
                    Part::Stream(name) => store.stream_positions(name, fetched, direction)?,
                    Part::Index(index) => store.index_positions(index, fetched, direction)?,
                };
                assert_eq!(positions.len() as u64, count, "lists are dense");
                *numbers = rest;
                Ok(positions)
            }
            Slice::Tagged {
                tag,
                positions,
                entries_max,
            } => {
                let found = tag_positions(store, tag, positions, direction, count as usize)?;
                let last = found.last().expect("the slice ends with an entry").get();
                match direction {
                    Direction::Forward => positions.start = last + 1,
                    Direction::Backward => positions.end = last,
                }
                *entries_max -= found.len() as u64;
                Ok(found)
            }
        }
    }
}

/// Returns the first `count` positions in a range whose events have a tag, in the direction of a read. The
/// range must be within the log. Blocking.
pub(crate) fn tag_positions(
    store: &Store,
    tag: &Tag,
    range: &Range<u64>,
    direction: Direction,
    count: usize,
) -> Result<Vec<Position>, Error> {
    if range.is_empty() {
        return Ok(Vec::new());
    }
    let lowest = Position::new(range.start);
    let highest = Position::new(range.end - 1);
    let (start, end) = match direction {
        Direction::Forward => (lowest, highest),
        Direction::Backward => (highest, lowest),
    };

    // With one tag, every lookup finds an event, so `count` bounds the lookups too.
    let query = Query::of_tag(tag.clone());
    let found = store.query_candidates(&query, start, end, direction, count, usize::MAX)?;
    Ok(found.positions)
}

/// Returns a key that ascends in the direction of a read.
fn rank(direction: Direction, position: u64) -> u64 {
    match direction {
        Direction::Forward => position,
        Direction::Backward => u64::MAX - position,
    }
}

impl Input {
    /// Returns how many positions of the buffer a cursor at `next` has passed.
    fn passed(&self, direction: Direction, next: u64) -> usize {
        self.buffer
            .partition_point(|position| rank(direction, position.get()) < rank(direction, next))
    }
}

impl Union {
    /// Returns the number of entries that a cursor at this position has yet to read. With a tag it is an
    /// upper bound, which is 0 if none remains.
    pub(super) fn remaining(&self, next: u64) -> u64 {
        let of_input = |input: &Input| {
            let buffered = input.buffer.len() - input.passed(self.direction, next);
            buffered as u64 + input.unfetched.entries()
        };
        self.inputs.iter().map(of_input).sum()
    }

    /// True if it reads exactly one stream.
    pub(super) fn is_of_stream(&self) -> bool {
        let [only] = &self.inputs[..] else {
            return false;
        };
        matches!(
            only.unfetched,
            Slice::Numbered {
                list: Part::Stream(_),
                ..
            }
        )
    }

    /// Skips the stubs that come next in each list whose buffer a cursor at `next` has passed.
    pub(super) fn skip_stubs(&mut self, store: &Store, next: u64) -> Result<(), Error> {
        for input in &mut self.inputs {
            let is_passed = input.passed(self.direction, next) == input.buffer.len();
            if is_passed && input.unfetched.entries() > 0 {
                input.unfetched.skip_stubs(store, self.direction)?;
            }
        }
        Ok(())
    }

    /// Returns at most `count` positions from `next` on, and at least one if any remains. It fetches about
    /// `wanted` new ones.
    fn positions(
        &mut self,
        store: &Store,
        next: u64,
        count: usize,
        wanted: usize,
    ) -> Result<Vec<Position>, Error> {
        let direction = self.direction;
        let fetched = FETCHED_MIN.max(wanted / self.inputs.len().max(1));

        // Drop what the cursor has passed, and refill the buffers that are empty then.
        for input in &mut self.inputs {
            let passed = input.passed(direction, next);
            input.buffer.drain(..passed);
            if input.buffer.is_empty() && input.unfetched.entries() > 0 {
                let positions = input.unfetched.fetch(store, direction, fetched as u64)?;
                input.buffer = positions.into();
            }
        }

        // All lists are known up to the earliest end of a buffer after which entries follow.
        let key = |position: &Position| rank(direction, position.get());
        let horizon = self
            .inputs
            .iter()
            .filter(|input| input.unfetched.entries() > 0)
            .filter_map(|input| input.buffer.back().map(key))
            .min()
            .unwrap_or(u64::MAX);
        let mut positions = Vec::new();
        for input in &self.inputs {
            let known = input.buffer.iter().take_while(|at| key(at) <= horizon);
            positions.extend(known.take(count));
        }
        positions.sort_unstable_by_key(key);
        positions.dedup();
        positions.truncate(count);
        Ok(positions)
    }
}

impl Cursor {
    /// Starts a counted read of all entries of these slices, none of which is after `as_of`.
    pub(crate) fn of_union(slices: Vec<Slice>, direction: Direction, as_of: Position) -> Cursor {
        let input = |unfetched| Input {
            buffer: VecDeque::new(),
            unfetched,
        };
        let union = Union {
            direction,
            inputs: slices.into_iter().map(input).collect(),
        };
        let next = match direction {
            Direction::Forward => 0,
            Direction::Backward => as_of.get(),
        };
        Cursor {
            list: List::Union(union),
            direction,
            next: Some(next),
            bounds: Bounds::ALL,
            left: u64::MAX,
            as_of: Some(as_of),
            progress: None,
            snapshot: None,
            known_end: None,
            short_range: None,
        }
    }

    /// Reads and processes the next entries of a union. Returns their number.
    pub(super) fn read_union<S: Sink>(
        &mut self,
        page: &mut Page<'_, S>,
        from: u64,
        wanted: u64,
    ) -> Result<(usize, Taken), S::Error> {
        let List::Union(union) = &mut self.list else {
            unreachable!("the caller has matched on the list");
        };
        let store = page.store;
        let limit = page.remaining();
        let count = limit.records.max(1);
        let wanted = page.limit(wanted).records.min(count);
        let positions = union.positions(store, from, count, wanted)?;
        let records = up_to_failure(limit, |limit| store.records_at(&positions, limit))?;
        let entries = records
            .iter()
            .map(|record| (record.position().get(), record));
        Ok((records.len(), self.take(page, entries)?))
    }
}
