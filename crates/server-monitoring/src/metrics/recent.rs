//! The maximum of recent values, so that scrapes do not miss peaks.
//!
//! Time is divided into four-second slots. The result is the maximum of the current slot and the
//! four before it, which cover the last 16 to 20 seconds. A scrape every 15 seconds therefore sees
//! every peak, at max twice.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time that [`RecentMax`] covers, as the value of the label that goes with it.
pub(super) const RANGE: &str = "16-20 seconds";

const SLOT: Duration = Duration::from_secs(4);
const SLOTS: usize = 5;

/// Tracks the maximum of recent values.
pub(super) struct RecentMax {
    started: Instant,
    slots: Mutex<[(u64, f64); SLOTS]>,
}

impl RecentMax {
    pub(super) fn new() -> Self {
        RecentMax {
            started: Instant::now(),
            slots: Mutex::new([(0, 0.0); SLOTS]),
        }
    }

    /// Adds a value.
    pub(super) fn observe(&self, value: f64) {
        self.observe_at(value, self.now());
    }

    /// Returns the maximum of the recent values, or 0 if there are none.
    pub(super) fn get(&self) -> f64 {
        self.get_at(self.now())
    }

    /// Returns the number of the current slot.
    fn now(&self) -> u64 {
        self.started.elapsed().as_secs() / SLOT.as_secs()
    }

    fn observe_at(&self, value: f64, now: u64) {
        let mut slots = self.slots.lock();
        let Some(slot) = slots.get_mut(now as usize % SLOTS) else {
            return;
        };
        *slot = if slot.0 == now {
            (now, slot.1.max(value))
        } else {
            (now, value)
        };
    }

    fn get_at(&self, now: u64) -> f64 {
        let oldest = now.saturating_sub(SLOTS as u64 - 1);
        let slots = self.slots.lock();
        slots
            .iter()
            .filter(|(slot, _)| *slot >= oldest)
            .fold(0.0, |max, (_, value)| max.max(*value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_is_seen_for_a_while_and_then_forgotten() {
        let recent = RecentMax::new();
        assert_eq!(recent.get_at(0), 0.0);
        recent.observe_at(3.0, 1);
        recent.observe_at(9.0, 1);
        recent.observe_at(4.0, 3);
        assert_eq!(recent.get_at(1), 9.0);
        assert_eq!(recent.get_at(5), 9.0);
        assert_eq!(recent.get_at(6), 4.0);
        recent.observe_at(1.0, 6);
        assert_eq!(recent.get_at(8), 1.0);
        assert_eq!(recent.get_at(11), 0.0);
    }
}
