//! The boundaries between atomic writes: the positions at which the log can end.
//!
//! All events of one command become visible at once. A restore, an export or a read of the past
//! that ended between two of them would show a state that never existed. So each record says if its
//! write continues ([`WriteMark`]).
//!
//! The start of the log and the tail are always boundaries.

use annals_core::{Cut, Position};

use crate::disk::database::Reach;
use crate::disk::runs::Direction;
use crate::error::Error;
use crate::format::record::WriteMark;
use crate::reads::read::PageLimit;
use crate::state::State;

/// The limits of one read in the search for the ends of a write.
const PAGE: PageLimit = PageLimit {
    records: 256,
    bytes: 1024 * 1024,
};

impl State {
    /// See [`crate::Store::is_boundary`].
    pub(crate) fn is_boundary(&self, at: Position) -> Result<bool, Error> {
        if at == Position::START || at >= self.tail() {
            return Ok(true);
        }
        Ok(self.record(at, Reach::Disk)?.marks().write == WriteMark::Ends)
    }

    /// See [`crate::Store::cut_at`].
    pub(crate) fn cut_at(&self, at: Position) -> Result<Option<Cut>, Error> {
        if self.is_boundary(at)? {
            return Ok(None);
        }
        let before = self.end_of_write(at, Direction::Backward)?;
        let after = self.end_of_write(at, Direction::Forward)?;
        debug_assert!(
            before < at && at < after,
            "{at} is between {before} and {after}"
        );
        Ok(Some(Cut { at, before, after }))
    }

    /// Returns the nearest position in a direction whose record does not continue. It reads little
    /// more than the events of one command.
    fn end_of_write(&self, from: Position, direction: Direction) -> Result<Position, Error> {
        let mut next = from;
        loop {
            let records = self.read_all(next, direction, PAGE)?;
            if let Some(end) = records
                .iter()
                .find(|record| record.marks().write != WriteMark::Continues)
            {
                return Ok(end.position());
            }
            next = match (records.last(), direction) {
                (Some(last), Direction::Forward) => last.position().next(),
                (Some(last), Direction::Backward) => Position::new(last.position().get() - 1),
                (None, Direction::Forward) => return Ok(self.tail()),
                (None, Direction::Backward) => return Ok(Position::START),
            };
        }
    }
}
