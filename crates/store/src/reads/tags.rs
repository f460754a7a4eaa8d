//! The index of tags.
//!
//! `apply` copies the tags of an event from its metadata into its record. Each tag of each record has one
//! key in the column `tags`, without a value:
//!
//! ```text
//! tag · 0 · position u64
//! ```
//!
//! Unlike a list, this needs no head, so an event with a new tag costs no read. The key has the tag itself
//! and not a hash of it: a client could choose tags whose hashes collide, and make `apply` read their
//! records without bound.
//!
//! # Invariants
//! - The keys follow from the records alone, and a stub has the same ones as its record.
//! - A key is written in the batch of its record, before the tail moves. A lookup is bounded by a tail that
//!   its caller has seen, so it never finds a part of an entry.

use annals_core::query::{Indexes, Query, Search, SearchStep};
use annals_core::tag::Tag;
use annals_core::{Position, StreamName};

use crate::disk::database::{Reach, reading};
use crate::error::Error;
use crate::format::heads::IndexHead;
use crate::format::keys::{self, Column, Key, ListKind};
use crate::format::record::{Corruption, Record};
pub use crate::format::tags::tags_of;
pub(crate) use crate::memory::added_tags::AddedTags;
use crate::memory::list_watch::ListWatch;
pub(crate) use crate::memory::recent_tags::RecentTags;
use crate::reads::index::IndexName;
use crate::state::State;
use crate::store::Store;
pub use crate::store::candidates::Candidates;

/// The first byte of the key under which a tag is watched. No [`ListKind`] has it.
const WATCH_KIND: u8 = b'g';

/// Writes the key under which a tag is watched into `out`.
pub(crate) fn watch_key(tag: &str, out: &mut Vec<u8>) {
    out.clear();
    out.push(WATCH_KIND);
    out.extend_from_slice(tag.as_bytes());
}

/// Returns the type of a record, or `None` if it belongs to a system stream.
pub(crate) fn application_type(record: &Record) -> Option<String> {
    if record.stream_slice().starts_with(b"$") {
        return None;
    }
    Some(record.event_type().to_owned())
}

impl State {
    /// Returns the highest position in `after + 1 ..= through` of an event with this tag. `through` must
    /// not be above the tail.
    pub(crate) fn newest_with_tag(
        &self,
        tag: &str,
        after: Position,
        through: Position,
        reach: Reach,
    ) -> Result<Option<Position>, Error> {
        if through <= after || self.recent_tags.read().excludes(tag, after) {
            return Ok(None);
        }

        let from = keys::tagged(tag.as_bytes(), after.next());
        let to = keys::tagged(tag.as_bytes(), through.next());
        let mut entries = self.database.stretch(Column::Tags, &from, &to, reach);
        entries.seek_to_last();
        let Some(key) = entries.key() else {
            entries.status().map_err(reading)?;
            return Ok(None);
        };
        match Key::decode(Column::Tags, key) {
            Some(Key::Tagged(_, position)) => Ok(Some(position)),
            Some(_) | None => Err(Error::corrupt(
                Key::Tagged(tag.to_owned().into(), through),
                Corruption::Invalid("a key of its tag is malformed"),
            )),
        }
    }

    /// Returns the highest position in `after + 1 ..= through` in a list that has settled or is in the
    /// delta.
    pub(crate) fn newest_in_list(
        &self,
        head: IndexHead,
        after: Position,
        through: Position,
        reach: Reach,
    ) -> Result<Option<Position>, Error> {
        let entries = self.len_within(head.list, head.count, through, reach)?;
        let Some(number) = entries.checked_sub(1) else {
            return Ok(None);
        };
        let position = self.position_of(head.list, number, reach)?;
        Ok(Some(position).filter(|position| *position > after))
    }

    /// As [`State::newest_in_list`], for the index of an event type.
    pub(crate) fn newest_of_type(
        &self,
        event_type: &str,
        after: Position,
        through: Position,
        reach: Reach,
    ) -> Result<Option<Position>, Error> {
        let mut key = Vec::with_capacity(1 + event_type.len());
        keys::head(ListKind::EventType, event_type.as_bytes(), &mut key);
        match self.index_head(&key, reach)? {
            Some(head) => self.newest_in_list(head, after, through, reach),
            None => Ok(None),
        }
    }
}

/// The indexes as of the entries that were committed.
struct Committed<'s> {
    state: &'s State,
    reach: Reach,
}

impl Indexes<Error> for Committed<'_> {
    fn newest_with_tag(
        &self,
        tag: &Tag,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        self.state
            .newest_with_tag(tag.as_str(), after, through, self.reach)
    }

    fn newest_of_type(
        &self,
        event_type: &str,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        self.state
            .newest_of_type(event_type, after, through, self.reach)
    }

    fn application_type(&self, at: Position) -> Result<Option<String>, Error> {
        Ok(application_type(&self.state.record(at, self.reach)?))
    }

    fn entries(&self, index: &StreamName) -> Result<Option<u64>, Error> {
        let index = IndexName::parse(index);
        index.map(|index| self.state.index_len(&index)).transpose()
    }
}

impl Store {
    /// Continues a search for the newest event that matches a query, with at most this many seeks. The
    /// search must end at a tail that this store has reported. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn search_query(
        &self,
        search: &mut Search,
        query: &Query,
        seeks: usize,
    ) -> Result<SearchStep, Error> {
        let indexes = Committed {
            state: &self.state(),
            reach: Reach::Disk,
        };
        search.run(query, &indexes, seeks)
    }

    /// As [`Store::search_query`], but it pauses instead of waiting for the disk.
    ///
    /// # Errors
    /// [`Error`].
    pub fn try_search_query(
        &self,
        search: &mut Search,
        query: &Query,
        seeks: usize,
    ) -> Result<SearchStep, Error> {
        let indexes = Committed {
            state: &self.state(),
            reach: Reach::Memory,
        };
        match search.run(query, &indexes, seeks) {
            Err(error) if error.is_out_of_reach() => Ok(SearchStep::Paused),
            result => result,
        }
    }

    /// Returns a watch that is woken by each event with this tag. Read the tag afterwards, or an event may
    /// be missed.
    pub fn watch_tag(&self, tag: &Tag) -> ListWatch {
        let mut key = Vec::new();
        watch_key(tag.as_str(), &mut key);
        self.state().watches.announce(&key)
    }
}
