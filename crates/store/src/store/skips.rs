//! Lets readers pass the stubs of a list ([`crate::reads::skips`]).

use std::ops::{Range, RangeInclusive};

use annals_core::{Position, StreamName};

use crate::disk::database::Reach;
use crate::disk::runs::Direction;
use crate::disk::skip_map::{MapId, SkipMap};
use crate::error::Error;
use crate::reads::skips::ListName;
use crate::store::Store;

impl Store {
    /// Returns the first number from `from` on, inclusive, at which a list may have something to show. All
    /// entries in between are stubs. The result may be beyond the end of the list. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn skip_stubs(
        &self,
        list: ListName<'_>,
        from: u64,
        direction: Direction,
    ) -> Result<u64, Error> {
        let state = self.state();
        let id = match list {
            ListName::Log => MapId::Log,
            ListName::Tag(tag) => MapId::Tag(tag.as_str().to_owned()),
            ListName::Stream(_) | ListName::Index(_) => match state.numbered(list)? {
                Some(head) => MapId::List(head.list),
                None => return Ok(from),
            },
        };
        SkipMap::new(&state.database, &id).skip(from, direction)
    }

    /// Returns how many of these revisions of a stream are not in its map. The stream must have them. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn count_unskipped(
        &self,
        stream: &StreamName,
        revisions: Range<u64>,
    ) -> Result<u64, Error> {
        let state = self.state();
        let Some(head) = state.numbered(ListName::Stream(stream))? else {
            return Ok(0);
        };
        SkipMap::new(&state.database, &MapId::List(head.list)).count_absent(revisions)
    }

    /// Returns the number of stubs at these positions, without reading a record. The log must have them. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn count_stubs(&self, positions: RangeInclusive<Position>) -> Result<u64, Error> {
        let numbers = positions.start().get()..positions.end().next().get();
        let state = self.state();
        let whole = SkipMap::new(&state.database, &MapId::Log).count_absent(numbers.clone())?;
        Ok(numbers.end - numbers.start - whole)
    }

    /// Returns the first of these revisions of a stream that is in its map. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn first_skipped(
        &self,
        stream: &StreamName,
        revisions: Range<u64>,
    ) -> Result<Option<u64>, Error> {
        let state = self.state();
        let Some(head) = state.numbered(ListName::Stream(stream))? else {
            return Ok(None);
        };
        SkipMap::new(&state.database, &MapId::List(head.list)).first_present(revisions)
    }

    /// Returns the position of the first entry of a list from `from` on, inclusive, that is not skipped.
    /// `None` if there is none. `from` must be the position of an event. The result may be above a tail that
    /// the caller has seen. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn next_unskipped(
        &self,
        list: ListName<'_>,
        from: Position,
        direction: Direction,
    ) -> Result<Option<Position>, Error> {
        let state = self.state();
        let skip = |id: MapId, from: u64| SkipMap::new(&state.database, &id).skip(from, direction);
        match list {
            ListName::Log => {
                let found = Position::new(skip(MapId::Log, from.get())?);
                let exists = found > Position::START && found <= state.tail();
                Ok(exists.then_some(found))
            }
            ListName::Tag(tag) => {
                let Some(entry) = state.next_with_tag(tag.as_str(), from, direction)? else {
                    return Ok(None);
                };
                let after_stubs = skip(MapId::Tag(tag.as_str().to_owned()), entry.get())?;
                state.next_with_tag(tag.as_str(), Position::new(after_stubs), direction)
            }
            ListName::Stream(_) | ListName::Index(_) => {
                let Some(head) = state.numbered(list)? else {
                    return Ok(None);
                };
                let len_at = |at| state.len_within(head.list, head.count, at, Reach::Disk);
                let entry = match direction {
                    Direction::Forward => Some(len_at(Position::new(from.get() - 1))?),
                    Direction::Backward => len_at(from)?.checked_sub(1),
                };
                let Some(entry) = entry else {
                    return Ok(None);
                };
                let number = skip(MapId::List(head.list), entry)?;
                if number >= head.count {
                    return Ok(None);
                }
                state.position_of(head.list, number, Reach::Disk).map(Some)
            }
        }
    }
}
