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

use annals_core::Position;

use crate::disk::database::{Reach, reading};
use crate::error::Error;
use crate::format::heads::IndexHead;
use crate::format::keys::{self, Column, Key, ListKind};
use crate::format::record::{Corruption, Record};
use crate::state::State;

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
