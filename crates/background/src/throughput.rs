//! The throughput of clients' writes: what it is now, and what it was when the baseline was learned.
//!
//! Latency alone does not show that a peak is over. If background work takes the capacity that the peak
//! has freed, requests queue in the clients, and those that reach the node take as long as before.
//!
//! Only windows with writes count, so a pause is not a lower throughput. Means are geometric, so an
//! occasional large append is not a peak.

use tokio::time::Instant;

use crate::latency::{OUTDATED_FACTOR, retained_weight};

/// The number of windows whose mean is compared with the baseline.
const RECENT_WINDOWS: usize = 4;

/// The fewest events per window that can be a peak. Smaller counts vary too much by chance.
const PEAK_EVENTS_MIN: f64 = 50.0;

/// The events that clients have written, by window.
#[derive(Default)]
pub(crate) struct Throughput {
    /// The events of the current window.
    window: usize,
    /// The events of the latest windows since the baseline was learned, oldest first.
    recent: Vec<usize>,
    /// The sum of the natural logarithms of the events in the baseline's windows. Older ones weigh less.
    baseline_sum: f64,
    /// The total weight of those windows.
    baseline_windows: f64,
    learned_at: Option<Instant>,
}

impl Throughput {
    /// Adds events to the current window.
    pub(crate) fn record(&mut self, events: usize) {
        self.window += events;
    }

    /// Moves the current window into the baseline.
    pub(crate) fn learn(&mut self, now: Instant) {
        self.recent.clear();
        let events = std::mem::take(&mut self.window);
        if events == 0 {
            return;
        }
        let retained = retained_weight(now - self.learned_at.unwrap_or(now));
        self.baseline_sum = self.baseline_sum * retained + (events as f64).ln();
        self.baseline_windows = self.baseline_windows * retained + 1.0;
        self.learned_at = Some(now);
    }

    /// Starts a new window.
    pub(crate) fn end_window(&mut self) {
        let events = std::mem::take(&mut self.window);
        if events == 0 {
            return;
        }
        if self.recent.len() == RECENT_WINDOWS {
            self.recent.remove(0);
        }
        self.recent.push(events);
    }

    /// True if the baseline was learned at a much higher throughput than the recent one.
    pub(crate) fn has_fallen(&self) -> bool {
        if self.learned_at.is_none() || self.recent.len() < RECENT_WINDOWS {
            return false;
        }
        let baseline = (self.baseline_sum / self.baseline_windows).exp();
        let recent_sum: f64 = self.recent.iter().map(|events| (*events as f64).ln()).sum();
        let recent = (recent_sum / RECENT_WINDOWS as f64).exp();
        baseline >= PEAK_EVENTS_MIN && baseline > recent * OUTDATED_FACTOR
    }
}
