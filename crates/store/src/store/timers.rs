//! Reads the index of timers: the column `timers`, which has a [`TimerKey`] for each event that has set one.
//!
//! # Invariants
//! - A key is written in the batch of its record, and is never deleted. Its timer may have ended long ago.
//! - A stub has no key, so nodes differ in the keys of reclaimed events. No rule reads the column.
//! - Every key that is added later is at least [`Store::lowest_future_timer`].

use annals_core::system_streams::names::TIMER;
use annals_core::{Position, StreamName, Timestamp, timer};

use crate::disk::database::{Reach, reading};
use crate::error::Error;
use crate::format::keys::{Column, Key, TimerKey};
use crate::format::record::Corruption;
use crate::memory::list_watch::{ListWatch, TIMERS_WATCH_KEY};
use crate::store::Store;

/// The number of names that are listed at once.
const LIST_PAGE_STREAMS: usize = 1_000;

impl Store {
    /// Returns at most `limit` keys, ascending, from `from` on. The position of a key may be above the tail, while
    /// its entry is being applied. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn timer_keys(&self, from: TimerKey, limit: usize) -> Result<Vec<TimerKey>, Error> {
        let state = self.state();
        let low = Key::Timer(from).encode();
        let high = [0xff; 17];
        let mut entries = state
            .database
            .stretch(Column::Timers, &low, &high, Reach::Disk);
        entries.seek_to_first();

        let mut found = Vec::new();
        while found.len() < limit
            && let Some(bytes) = entries.key()
        {
            let Some(Key::Timer(key)) = Key::decode(Column::Timers, bytes) else {
                let malformed = Corruption::Invalid("a later key is malformed");
                return Err(Error::corrupt(Key::Timer(from), malformed));
            };
            found.push(key);
            entries.next();
        }
        entries.status().map_err(reading)?;
        Ok(found)
    }

    /// Returns a lower bound of the keys of all events that this node has not applied yet. It holds whatever any
    /// clock shows, because neither timestamps nor positions decrease along the log.
    pub fn lowest_future_timer(&self) -> TimerKey {
        let totals = self.state().totals();
        TimerKey {
            time: totals.newest_time,
            position: totals.tail.next(),
        }
    }

    /// Returns a watch that is woken by each new key. Read the keys afterwards, or one may be missed.
    pub fn watch_timers(&self) -> ListWatch {
        self.state().watches.announce(TIMERS_WATCH_KEY)
    }

    /// True while the clock of the log is held for an import ([`annals_core::clock`]). Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn is_clock_held(&self) -> Result<bool, Error> {
        let state = self.state();
        let totals = state.totals();
        if totals.newest_time == Timestamp::default() || totals.tail == Position::START {
            return Ok(true);
        }
        let latest = state.record(totals.tail, Reach::Disk)?;
        Ok(latest.marks().is_clock_held)
    }

    /// Returns the streams of all timers that these streams ever had. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn timer_streams_of<'a>(
        &self,
        targets: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<StreamName>, Error> {
        let state = self.settled()?;
        let mut found = Vec::new();
        for target in targets {
            let prefix = format!("{TIMER}{target}@");
            let mut after = String::new();
            loop {
                let listed = state.list_streams(&prefix, &after, LIST_PAGE_STREAMS, true)?;
                let Some((last, _)) = listed.last() else {
                    break;
                };
                after = last.to_string();

                // The timers of the stream `a@b` also have the prefix of the stream `a`.
                for (stream, _) in listed {
                    if timer::split(stream.as_str()).is_some_and(|(own, _)| own == target) {
                        found.push(stream);
                    }
                }
            }
        }
        Ok(found)
    }
}
