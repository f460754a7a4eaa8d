//! Failed messages: their retries, the delay before each, and the reason for parking them.
//!
//! # Invariants
//! - A delayed message keeps its key busy, so no later message of the key overtakes it.
//! - Delays are only in memory. A group that is loaded again delivers its messages at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Group, Message, Origin, Park};

/// The size of a consumer's reason that is stored with a parked event, in bytes. One nack can name
/// thousands of events, and each gets a copy.
/// Limit (consumer groups): the rest is cut off.
pub const REASON_BYTES_MAX: usize = 4 * 1024;

/// The reason of a message that was not acknowledged in time.
pub(super) const TIMED_OUT: &str = "The consumer did not respond within the message timeout.";

/// Messages that wait for the time of their retry.
#[derive(Debug, Default)]
pub(super) struct Delayed {
    /// Each message, with the time at which it is due.
    by_place: BTreeMap<Origin, (Duration, Message)>,
    by_time: BTreeSet<(Duration, Origin)>,
}

impl Delayed {
    pub(super) fn by_place(&self) -> &BTreeMap<Origin, (Duration, Message)> {
        &self.by_place
    }

    pub(super) fn len(&self) -> usize {
        self.by_place.len()
    }

    pub(super) fn remove(&mut self, place: Origin) -> Option<Message> {
        let (due, message) = self.by_place.remove(&place)?;
        self.by_time.remove(&(due, place));
        Some(message)
    }

    fn insert(&mut self, message: Message, due: Duration) {
        let replaced = self.by_place.insert(message.place, (due, message));
        assert!(replaced.is_none(), "a message is in one place");
        self.by_time.insert((due, message.place));
    }

    fn take_due(&mut self, now: Duration) -> Option<Message> {
        let (due, place) = *self.by_time.first()?;
        if due > now {
            return None;
        }
        self.remove(place)
    }
}

impl Group {
    /// Returns the number of messages that wait for the time of their retry.
    pub fn delayed(&self) -> usize {
        self.delayed.len()
    }

    /// Schedules the retry of a message that has just failed, or parks it if it has no retries left.
    pub(super) fn retry(&mut self, message: Message, reason: &str, now: Duration) -> Option<Park> {
        if message.retries >= self.settings.max_retries {
            let mut parked = format!("Reached retry count of {}", self.settings.max_retries);
            if !reason.is_empty() {
                parked.push('\n');
                parked.push_str(reason);
            }
            return Some(self.park(message, parked));
        }

        let due = now + self.settings.retry_delay.after(message.retries);
        let retried = Message {
            retries: message.retries + 1,
            ..message
        };
        self.delayed.insert(retried, due);
        self.release_due(now);
        None
    }

    /// Makes the messages whose delay has ended wait for a consumer.
    pub(super) fn release_due(&mut self, now: Duration) {
        while let Some(message) = self.delayed.take_due(now) {
            self.wait(message);
            self.free(message.key);
        }
    }
}

/// Returns the part of a consumer's reason that is stored.
pub(super) fn shortened(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]
}
