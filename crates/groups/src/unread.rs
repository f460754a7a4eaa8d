//! Counts the events of a source that a group has not read yet.
//!
//! The distance to the end of the source is only an upper bound: a filter, a tag or retention may
//! leave any part of it. So the events are counted with the group's own kind of cursor, one page at a
//! time, as background work. A group that is blocked counts each event once for each scavenge. The
//! events of a stream need no cursor, because its visible revisions are dense.
//!
//! A new leader starts all counts at once, and its background budget has no limit before it has seen
//! writes. So the groups take turns at one [`Counter`], which uses at most a tenth of one processor.

use std::sync::Arc;
use std::time::Duration;

use annals_background::{Kind, StepSize, Task};
use annals_core::tag::Tag;
use annals_core::{State, StreamName, Timestamp};
use annals_log::{Failure, Log, blocking};
use annals_reading::view;
use annals_store::{IndexName, PageLimit, Store};
use tokio::time::Instant;

use crate::definition::Definition;
use crate::source::{self, GroupSource};

/// The most that one step examines.
const STEP_SIZE: StepSize = StepSize {
    entries: 4_000,
    bytes: 4 * 1024 * 1024,
};

/// The pause after a step, as a multiple of the time that the step took.
const PAUSE_FACTOR: u32 = 9;

/// The longest pause, so that one stall of the disk does not stop all counts for minutes.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Runs the steps of all groups of a leader one at a time, in the order of their arrival.
#[derive(Default)]
pub(crate) struct Counter {
    /// The end of the pause after the last step. The lock is held during a step.
    paused_until: tokio::sync::Mutex<Option<Instant>>,
}

impl Counter {
    /// Waits for a turn, and then runs `step`.
    pub(crate) async fn in_turn<T>(&self, step: impl Future<Output = T>) -> T {
        let mut paused_until = self.paused_until.lock().await;
        if let Some(end) = *paused_until {
            tokio::time::sleep_until(end).await;
        }

        let started = Instant::now();
        let result = step.await;
        let pause = (started.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
        *paused_until = Some(Instant::now() + pause);
        result
    }
}

/// A count of the events after a place in a source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unread {
    /// The place up to which the group had read.
    after: Option<u64>,
    /// When the last scavenge ended. A later one may have reclaimed events that were counted.
    scavenged: Option<Timestamp>,
    /// The place up to which the events are counted, inclusive.
    counted_to: Option<u64>,
    counted: u64,
    /// The places between `counted_to` and the end of the source.
    uncounted: u64,
}

impl Unread {
    /// Returns the upper bound that applies until a group has had its first turn: all places after
    /// `after`, up to the `last` one of the source.
    pub(crate) fn not_counted(after: Option<u64>, last: Option<u64>) -> Unread {
        Unread {
            after,
            scavenged: None,
            counted_to: after,
            counted: 0,
            uncounted: next(last).saturating_sub(next(after)),
        }
    }

    /// Returns the number of events, or an upper bound until the count has reached the end.
    pub(crate) fn events(&self) -> u64 {
        self.counted + self.uncounted
    }

    /// Continues the count for a group that has read up to `after`.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) async fn advance(
        self,
        log: Arc<Log>,
        counter: Arc<Counter>,
        definition: Definition,
        after: Option<u64>,
    ) -> Result<Unread, Failure> {
        let task = Task::new(log.background(), Kind::Group, "");
        let permit = task.admit().await;
        let size = permit.size(STEP_SIZE);
        let step = move || permit.run(|| self.step(log.store(), &definition, after, size));
        counter.in_turn(async { blocking(step).await }).await
    }

    fn step(
        self,
        store: &Store,
        definition: &Definition,
        after: Option<u64>,
        size: StepSize,
    ) -> Result<Unread, Failure> {
        let scavenged = store.registers().own_scavenge().and_then(|last| last.ended);
        let mut count = self.continued(after, scavenged);
        let end = next(source::end(store, &definition.name)?);

        let name = StreamName::new(definition.name.source.clone())?;
        let is_index = Tag::of_stream(&name).is_some() || IndexName::parse(&name).is_some();
        if !definition.name.is_all() && !is_index {
            let shown = view(store, &name, store.now())?;
            count.counted = match shown.state {
                State::Live(last) => {
                    let first = store.first_shown(&shown)?.get().max(next(after));
                    next(Some(last.get())).saturating_sub(first)
                }
                _ => 0,
            };
            count.uncounted = 0;
            return Ok(count);
        }

        // A source that cannot be read has the lag of its uncounted places. The feed logs why.
        if next(count.counted_to) < end {
            let limit = PageLimit {
                records: size.entries,
                bytes: size.bytes,
            };
            let batch = GroupSource::open(store, definition, count.counted_to)
                .and_then(|mut source| source.read(store, size.entries, size.bytes, limit));
            if let Ok(batch) = batch {
                count.counted += batch.events.len() as u64;
                count.counted_to = count.counted_to.max(batch.passed);
                if batch.at_end {
                    count.counted_to = count.counted_to.max(end.checked_sub(1));
                }
            }
        }
        count.uncounted = end.saturating_sub(next(count.counted_to));
        Ok(count)
    }

    /// Returns this count if it is still valid, and otherwise a new one.
    fn continued(self, after: Option<u64>, scavenged: Option<Timestamp>) -> Unread {
        // A scavenge that is running has no end yet.
        let scavenged = scavenged.or(self.scavenged);
        if after == self.after && scavenged == self.scavenged {
            return self;
        }
        Unread {
            after,
            scavenged,
            counted_to: after,
            counted: 0,
            uncounted: 0,
        }
    }
}

/// Returns the first place after this one.
fn next(place: Option<u64>) -> u64 {
    place.map_or(0, |place| place.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_groups_together_count_for_a_tenth_of_the_time() {
        let counter = Counter::default();
        let started = Instant::now();
        let step = || async { tokio::time::sleep(Duration::from_millis(10)).await };
        futures::future::join_all((0..50).map(|_| counter.in_turn(step()))).await;

        // There are 50 steps, and 49 pauses between them.
        assert_eq!(started.elapsed(), Duration::from_millis(50 * 10 + 49 * 90));
    }

    #[test]
    fn all_places_count_until_the_first_step() {
        assert_eq!(Unread::not_counted(Some(399), Some(9_999)).events(), 9_600);
        assert_eq!(Unread::not_counted(None, Some(0)).events(), 1);
        assert_eq!(Unread::not_counted(Some(5), None).events(), 0);
    }

    #[test]
    fn a_count_starts_again_when_the_group_has_read_or_a_scavenge_has_ended() {
        let ended = |ticks| Some(Timestamp::from_ticks(ticks));
        let count = Unread {
            after: Some(3),
            scavenged: ended(1),
            counted_to: Some(90),
            counted: 5,
            uncounted: 0,
        };
        assert_eq!(count.continued(Some(3), ended(1)).counted, 5);
        assert_eq!(count.continued(Some(3), None).counted, 5);
        assert_eq!(count.continued(Some(4), ended(1)).counted_to, Some(4));
        assert_eq!(count.continued(Some(3), ended(2)).counted, 0);
    }
}
