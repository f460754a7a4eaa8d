//! Point-in-time lookups: the position of a time, and the length of a list at a position.
//!
//! Timestamps never decrease along the log, and positions never decrease along a list. So a point
//! in time is a position, and each list at that time is a prefix of the current one. Both are found
//! by binary search, and the result for a position never changes.

use annals_core::{Position, StreamName, Timestamp};

use crate::disk::database::{Reach, reading};
use crate::error::Error;
use crate::format::keys::{Column, Key, ListId, number};
use crate::format::record::Corruption;
use crate::reads::index::IndexName;
use crate::state::State;

/// The position of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Located {
    /// The latest event created at that time or before; [`Position::START`] if there is none.
    pub position: Position,
    /// True if no later event can change the result, because the log already has an event after
    /// that time.
    pub is_final: bool,
}

impl State {
    /// See [`crate::Store::locate`].
    pub(crate) fn locate(&self, time: Timestamp) -> Result<Located, Error> {
        let totals = self.totals();
        if time >= totals.newest_time {
            return Ok(Located {
                position: totals.tail,
                is_final: false,
            });
        }
        let found = |position| {
            Ok(Located {
                position,
                is_final: true,
            })
        };

        // The `times` column narrows the search to the events of one second.
        let second = time.ticks() / Timestamp::TICKS_PER_SECOND;
        let mut seconds =
            self.database
                .stretch(Column::Times, &number(0), &number(u64::MAX), Reach::Disk);
        seconds.seek_for_prev(number(second));
        let Some((of, first)) = seconds
            .item()
            .map(|(key, value)| first_of_second(key, value))
            .transpose()?
        else {
            seconds.status().map_err(reading)?;
            return found(Position::START);
        };
        seconds.next();
        let next = seconds
            .item()
            .map(|(key, value)| first_of_second(key, value))
            .transpose()?;
        seconds.status().map_err(reading)?;
        // The latest events may be in the table already, and not in the totals.
        let end = next.map_or(totals.tail.next(), |(_, next)| next.min(totals.tail.next()));
        let mut low = first.get();
        let mut high = end.get();
        if of < second {
            low = high;
        }

        // Binary search for the first event that was created after `time`.
        while low < high {
            let middle = low + (high - low) / 2;
            if self.record(Position::new(middle), Reach::Disk)?.created() <= time {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        found(Position::new(low - 1))
    }

    /// See [`crate::Store::stream_len_at`].
    pub(crate) fn stream_len_at(&self, stream: &StreamName, at: Position) -> Result<u64, Error> {
        let name = stream.as_str();
        let Some(known) =
            self.stream_head(name, &mut Vec::with_capacity(1 + name.len()), Reach::Disk)?
        else {
            return Ok(0);
        };
        let Some(last) = known.head.last else {
            return Ok(0);
        };
        self.len_at(known.list, last.get() + 1, at)
    }

    /// See [`crate::Store::index_len_at`].
    pub(crate) fn index_len_at(&self, index: &IndexName, at: Position) -> Result<u64, Error> {
        match self.index_head(&index.key(), Reach::Disk)? {
            Some(known) => self.len_at(known.list, known.count, at),
            None => Ok(0),
        }
    }

    /// Returns how many of the first `len` entries of a list are at positions up to `at`. The
    /// caller knows that these entries exist. Reads runs, never a record.
    fn len_at(&self, list: ListId, len: u64, at: Position) -> Result<u64, Error> {
        self.len_within(list, len, at, Reach::Disk)
    }

    /// As [`State::len_at`], with lookups limited to this reach.
    pub(crate) fn len_within(
        &self,
        list: ListId,
        len: u64,
        at: Position,
        reach: Reach,
    ) -> Result<u64, Error> {
        let mut low = 0;
        let mut high = len;
        // Usually all of them are, so probe the last one first.
        let mut asked = len.saturating_sub(1);
        while low < high {
            let run = self.run_of(list, asked, reach)?;
            let first_position = run.last_position.get() - (run.last - run.first());
            if run.last_position <= at {
                low = run.last + 1;
            } else if first_position > at.get() {
                high = run.first();
            } else {
                low = run.first() + (at.get() - first_position) + 1;
                break;
            }
            asked = low + high.saturating_sub(low) / 2;
        }
        // A run may extend beyond the first `len` entries.
        Ok(low.min(len))
    }
}

/// Reads an entry of the table of times: a second, and the position of the first event created in
/// it.
fn first_of_second(key: &[u8], value: &[u8]) -> Result<(u64, Position), Error> {
    let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes);
    match (number(key), number(value)) {
        (Ok(second), Ok(position)) if position > 0 => Ok((second, Position::new(position))),
        (second, Ok(_) | Err(_)) => {
            let corruption = Corruption::Invalid("its second or position is invalid");
            Err(Error::corrupt(Key::Time(second.unwrap_or(0)), corruption))
        }
    }
}
