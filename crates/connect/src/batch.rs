//! The rule that decides when a batch is complete. It does no I/O and reads no clock.
//!
//! A batch is complete when it is full, or when its deadline has passed and no further event is buffered.

use std::time::{Duration, SystemTime};

use annals_client::connectors::millis;
use tokio::time::Instant;

use crate::mapping::Outbound;

/// The time to wait for more events that are probably on their way from the node.
const LINGER: Duration = Duration::from_millis(20);
/// While a sink catches up, a file stays open at least this long unless it is full.
const CATCH_UP_FILE_TIME_MIN: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 86_400_000;

/// A target's limits for one batch.
#[derive(Clone, Copy)]
pub(crate) struct BatchLimits {
    pub(crate) events: usize,
    /// The batch is full at this size, so its last event can exceed it.
    pub(crate) bytes: usize,
    /// For files. If set, a batch stays open until its first event has this age, and never spans two UTC days.
    pub(crate) age: Option<Duration>,
}

/// A batch that is being filled.
pub(crate) struct Batch {
    limits: BatchLimits,
    events: Vec<Outbound>,
    bytes: usize,
    /// The time at which the first event was added.
    opened_at: Option<Instant>,
}

impl Batch {
    pub(crate) fn new(limits: BatchLimits) -> Self {
        Batch {
            limits,
            events: Vec::new(),
            bytes: 0,
            opened_at: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.events.len() >= self.limits.events || self.bytes >= self.limits.bytes
    }

    /// False if the event must start the next batch, because files are partitioned by day.
    pub(crate) fn accepts(&self, next: &Outbound) -> bool {
        let Some(first) = self.events.first() else {
            return true;
        };
        let day = |outbound: &Outbound| millis(outbound.event.created) / DAY_MS;
        self.limits.age.is_none() || day(first) == day(next)
    }

    /// Adds an event. The batch must accept it and must not be full.
    pub(crate) fn push(&mut self, outbound: Outbound, now: Instant) {
        assert!(!self.is_full(), "a full batch is not extended");
        self.opened_at.get_or_insert(now);
        self.bytes += outbound.bytes();
        self.events.push(outbound);
    }

    /// Returns the time until which to wait for another event. `None` means indefinitely.
    ///
    /// `is_live` is true if the feed has reached the end of the log. `now` and `wall_clock` are the same point in time.
    pub(crate) fn deadline(
        &self,
        is_live: bool,
        now: Instant,
        wall_clock: SystemTime,
    ) -> Option<Instant> {
        let first = self.events.first()?;
        let opened_at = self.opened_at?;

        // Most targets favour latency at the end of the log, and throughput while they catch up.
        let Some(age_max) = self.limits.age else {
            return Some(if is_live {
                opened_at
            } else {
                opened_at + LINGER
            });
        };

        // Files should be large. While the sink catches up every event is old, so the time counts from the opening
        // of the batch. Without any deadline, a node that throttles the sink could delay a file for hours.
        if !is_live {
            return Some(opened_at + age_max.max(CATCH_UP_FILE_TIME_MIN));
        }

        // The bounds guard against a difference between the clocks of the node and the worker.
        let age = wall_clock
            .duration_since(first.event.created)
            .unwrap_or_default();
        let expires_at = now + age_max.saturating_sub(age);
        let earliest = opened_at + LINGER;
        Some(expires_at.clamp(earliest, earliest + age_max))
    }

    pub(crate) fn into_events(self) -> Vec<Outbound> {
        self.events
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{event, http_sink, map};

    const MINUTE: Duration = Duration::from_secs(60);
    const ROWS: BatchLimits = BatchLimits {
        events: 2,
        bytes: usize::MAX,
        age: None,
    };
    const FILES: BatchLimits = BatchLimits {
        age: Some(MINUTE),
        ..ROWS
    };

    fn outbound() -> Outbound {
        map(&http_sink("", ""), event("order-1", "{}")).expect("the event is selected")
    }

    fn with_one_event(limits: BatchLimits, now: Instant) -> Batch {
        let mut batch = Batch::new(limits);
        batch.push(outbound(), now);
        batch
    }

    #[test]
    fn a_batch_is_full_at_either_limit() {
        let now = Instant::now();
        let mut by_count = with_one_event(ROWS, now);
        assert!(!by_count.is_full());
        by_count.push(outbound(), now);
        assert!(by_count.is_full());

        let by_size = with_one_event(BatchLimits { bytes: 1, ..ROWS }, now);
        assert!(by_size.is_full());
    }

    #[test]
    fn a_batch_lingers_only_while_the_sink_catches_up() {
        let now = Instant::now();
        let wall_clock = SystemTime::now();
        assert_eq!(Batch::new(ROWS).deadline(true, now, wall_clock), None);

        let batch = with_one_event(ROWS, now);
        assert_eq!(batch.deadline(true, now, wall_clock), Some(now));
        assert_eq!(batch.deadline(false, now, wall_clock), Some(now + LINGER));
    }

    #[test]
    fn a_file_closes_by_age_only_at_the_end_of_the_log() {
        let now = Instant::now();
        let created = outbound().event.created;
        let batch = with_one_event(FILES, now);
        assert_eq!(
            batch.deadline(false, now, created + 2 * MINUTE),
            Some(now + MINUTE)
        );
        assert_eq!(
            batch.deadline(true, now, created + MINUTE / 2),
            Some(now + MINUTE / 2)
        );
        assert_eq!(
            batch.deadline(true, now, created + 2 * MINUTE),
            Some(now + LINGER)
        );
    }

    #[test]
    fn a_file_that_fills_slowly_closes_while_the_sink_catches_up() {
        let now = Instant::now();
        let deadline = |age| {
            let limits = BatchLimits {
                age: Some(age),
                ..ROWS
            };
            with_one_event(limits, now).deadline(false, now + MINUTE / 2, SystemTime::now())
        };
        assert_eq!(deadline(10 * MINUTE), Some(now + 10 * MINUTE));
        assert_eq!(deadline(Duration::ZERO), Some(now + MINUTE));
    }

    #[test]
    fn an_event_from_the_future_does_not_keep_a_file_open() {
        let now = Instant::now();
        let before_creation = outbound().event.created - 60 * MINUTE;
        let batch = with_one_event(FILES, now);
        let deadline = batch.deadline(true, now + MINUTE, before_creation);
        assert_eq!(deadline, Some(now + LINGER + MINUTE));
    }

    #[test]
    fn only_files_are_split_at_midnight() {
        let now = Instant::now();
        let mut tomorrow = outbound();
        tomorrow.event.created += 12 * 60 * MINUTE;
        assert!(with_one_event(ROWS, now).accepts(&tomorrow));
        assert!(with_one_event(FILES, now).accepts(&outbound()));
        assert!(!with_one_event(FILES, now).accepts(&tomorrow));
        assert!(Batch::new(FILES).accepts(&tomorrow));
    }
}
