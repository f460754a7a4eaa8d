//! Forks of a counted read, with which several of its pages can be built at the same time.
//!
//! A fork is a copy of a cursor that starts further on. Whether the pages before it end exactly there is
//! known only afterwards, because a page can be full early, or jump over stubs.
//!
//! # Invariants
//! - A fork is joined only to a cursor that is at the fork's start, so no entry is skipped or repeated.
//! - The count of a read does not end within a fork.

use std::ops::Range;

use annals_store::Direction;

use super::{Cursor, List};

/// The origin of a forked cursor.
#[derive(Clone, Debug)]
pub struct Fork {
    numbers: Range<u64>,
    /// The count with which the fork started.
    left: u64,
}

impl Fork {
    /// Returns the number after the entries of the fork. Its page must [end before](crate::Page::before) it.
    pub fn end(&self) -> u64 {
        self.numbers.end
    }

    /// True if the page of the fork is the next one of this cursor.
    pub fn follows(&self, cursor: &Cursor) -> bool {
        cursor.reachable() == Some(self.numbers.start)
    }

    /// Makes `forked`, which has read its page, the successor of `cursor`.
    ///
    /// # Panics
    /// Unless the fork [follows](Fork::follows) the cursor.
    pub fn join(self, cursor: &Cursor, forked: &mut Cursor) {
        assert!(self.follows(cursor));
        // The count exceeded the numbers up to the fork's end, and a page has no more events than numbers.
        let events = self.left - forked.left;
        assert!(events < cursor.left, "an entry yields at most one event");
        forked.left = cursor.left - events;
    }
}

impl Cursor {
    /// Returns a cursor for one page with the entries of these numbers. Returns `None` if the read ends before
    /// them or its count may end among them, or if it is not a forward counted read of a single list.
    pub fn fork(&self, numbers: Range<u64>) -> Option<(Fork, Cursor)> {
        let is_located_by_number = match self.list {
            List::Stream { .. }
            | List::Index { .. }
            | List::All { .. }
            | List::Selected { .. }
            | List::Matching(_) => self.snapshot.is_none(),
            // Their lists have places of their own.
            List::Merged { .. } | List::Union(_) => false,
        };
        if !is_located_by_number || self.as_of.is_none() || self.direction != Direction::Forward {
            return None;
        }
        let next = self.reachable()?;
        if numbers.is_empty() || numbers.start < next || self.left <= numbers.end - next {
            return None;
        }

        let mut forked = self.clone();
        forked.next = Some(numbers.start);
        forked.reachable()?;
        let left = self.left;
        Some((Fork { numbers, left }, forked))
    }
}
