//! The progress of a group, for metrics and alerts.

use std::time::Duration;

use annals_core::group::Counts;

/// The lag of a group and the sizes of its queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupStats {
    /// The events of the source that are neither acknowledged nor parked.
    pub lag_events: u64,
    /// Age of the first unfinished event; zero if there is none.
    pub lag: Duration,
    /// Messages that wait for a consumer.
    pub waiting: usize,
    /// Messages that were delivered and not yet acked or nacked.
    pub in_flight: usize,
    /// Parked messages.
    pub parked: u64,
    /// Age of the oldest parked message; zero if there is none.
    pub oldest_parked: Duration,
    /// The number of connected consumers.
    pub consumers: usize,
    /// The latest revision or position in the source. `None` while the source is empty.
    pub known: Option<u64>,
    /// The place of the last checkpoint.
    pub checkpoint: Option<u64>,
    /// Counters since this node started to serve the group.
    pub counts: Counts,
}
