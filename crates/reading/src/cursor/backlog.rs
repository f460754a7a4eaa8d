//! How much a cursor has yet to read. Readers use it to tell replays from short and live reads.

use annals_core::{State, StreamName};
use annals_store::Direction;

use super::{Cursor, List, Matching};

/// The number of matches of a query is not known in advance, and is usually small. So it counts as at most
/// [`FEW_ENTRIES`] until the read has examined this many entries.
const QUERY_EXAMINED_MAX: u64 = 2_000;
const FEW_ENTRIES: u64 = 100;

/// What a cursor has yet to read, in entries of its list. A filter may return only few of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    /// A counted read.
    Counted {
        /// The entries up to its end, or the events that are still wanted if those are fewer.
        remaining: u64,
        /// True if it reads one stream.
        is_of_stream: bool,
    },
    /// A subscription.
    Following {
        /// The number of its next entry.
        next: u64,
        /// The end of its list when the last page was read, exclusive.
        end: u64,
    },
    /// A subscription that has not read a page yet.
    Unknown,
}

/// The place of a counted read in its list, by which a read that continues it can be recognized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bookmark {
    /// The stream or index. `None` if the entries are numbered by position.
    pub list: Option<StreamName>,
    /// True if the numbers ascend.
    pub is_forward: bool,
    /// The number of the next entry.
    pub next: u64,
    /// The number after the last entry of the list.
    pub end: u64,
    /// The events that are left of the read's count.
    pub wanted: u64,
}

impl Cursor {
    /// Returns the place of a counted read, if more than `distance` entries of its list follow it.
    pub fn bookmark_beyond(&self, distance: u64) -> Option<Bookmark> {
        let next = self.next?;
        let end = self.list_end()?;
        let is_forward = self.direction == Direction::Forward;
        if self.entries_from(next) <= distance {
            return None;
        }
        let list = match &self.list {
            List::Stream { name, .. } | List::Index { name, .. } => Some(name.clone()),
            List::Selected { index, .. } => Some(index.name()),
            List::All { .. } | List::Merged { .. } | List::Union(_) | List::Matching(_) => None,
        };
        Some(Bookmark {
            list,
            is_forward,
            next,
            end,
            wanted: self.left,
        })
    }

    /// Returns what this cursor has yet to read. It does not access the store.
    pub fn backlog(&self) -> Backlog {
        if self.as_of.is_none() {
            return match self.next.zip(self.known_end) {
                Some((next, end)) => Backlog::Following { next, end },
                None => Backlog::Unknown,
            };
        }
        let entries = match self.reachable() {
            None => 0,
            Some(next) if let List::Union(union) = &self.list => union.remaining(next),
            Some(_)
                if let List::Matching(matching) = &self.list
                    && matching.examined < QUERY_EXAMINED_MAX =>
            {
                FEW_ENTRIES
            }
            Some(next) => self.entries_from(next),
        };
        let is_of_stream = match &self.list {
            List::Union(union) => union.is_of_stream(),
            list => matches!(list, List::Stream { .. }),
        };
        Backlog::Counted {
            remaining: entries.min(self.left),
            is_of_stream,
        }
    }

    /// Returns the entries from this number to the end of a counted read, whatever its count.
    fn entries_from(&self, next: u64) -> u64 {
        // Truncated and expired events are skipped without being read.
        let first = match &self.list {
            List::Stream { first_shown, .. } => self.bounds.first.max(first_shown.get()),
            _ => self.bounds.first,
        };
        match self.direction {
            Direction::Forward => {
                let end = self.list_end().unwrap_or(0).min(self.bounds.end);
                end.saturating_sub(next.max(first))
            }
            Direction::Backward => next.saturating_add(1).saturating_sub(first),
        }
    }

    /// Returns how many positions a counted read of the whole log has behind it, in its direction.
    /// `None` for other cursors.
    pub fn positions_passed(&self) -> Option<u64> {
        let (List::All { tail, .. }, Some(_)) = (&self.list, self.as_of) else {
            return None;
        };
        let next = self.reachable()?;
        Some(match self.direction {
            Direction::Forward => next - 1,
            Direction::Backward => tail.get() - next,
        })
    }

    /// Returns the number after the last entry of the list. `None` for a stream without events,
    /// and for a union.
    pub(super) fn list_end(&self) -> Option<u64> {
        match &self.list {
            List::Stream { view, .. } => match view.as_ref()?.state {
                State::Live(last) => Some(last.get().saturating_add(1)),
                State::Empty | State::SoftDeleted(_) | State::Tombstoned => None,
            },
            List::Index { len, .. } | List::Selected { len, .. } => Some(*len),
            List::All { tail, .. }
            | List::Merged { tail, .. }
            | List::Matching(Matching { tail, .. }) => Some(tail.get().saturating_add(1)),
            List::Union(_) => None,
        }
    }
}
