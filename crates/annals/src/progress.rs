//! Progress on standard error: a bar at a terminal, and elsewhere a line every ten seconds.

use std::time::{Duration, Instant};

use indicatif::{HumanDuration, ProgressBar, ProgressStyle};

/// The progress of one task. A task that finishes quickly shows nothing. The bar is cleared on
/// drop, so drop this before printing the result.
pub(crate) struct Progress {
    bar: ProgressBar,
    interval: Duration,
    reported_at: Instant,
    started_at: Instant,
    /// The work that was done when it was first reported, such as the completed part of a resumed backup.
    first: Option<u64>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        let bar = ProgressBar::no_length();
        let interval = if bar.is_hidden() {
            Duration::from_secs(10)
        } else {
            Duration::from_millis(200)
        };
        Progress {
            bar,
            interval,
            reported_at: Instant::now(),
            started_at: Instant::now(),
            first: None,
        }
    }

    /// Reports how much is done, in any unit, and the total if known. `text` receives the elapsed
    /// seconds.
    pub(crate) fn report(
        &mut self,
        done: u64,
        total: Option<u64>,
        text: impl FnOnce(f64) -> String,
    ) {
        let first = *self.first.get_or_insert(done);
        if self.reported_at.elapsed() < self.interval {
            return;
        }
        self.reported_at = Instant::now();
        let done = done.saturating_sub(first);
        let total = total.map(|total| total.saturating_sub(first));
        let seconds = self.started_at.elapsed().as_secs_f64();
        let left = total.and_then(|total| time_left(seconds, done, total));
        let left = left
            .map(|left| format!("{:#} left, ", HumanDuration(left)))
            .unwrap_or_default();
        let text = left + &text(seconds);
        if self.bar.is_hidden() {
            return eprintln!("{text}");
        }
        let template = if total.is_some() {
            "{bar:20} {percent:>3} % {wide_msg}"
        } else {
            "{spinner} {wide_msg}"
        };
        self.bar
            .set_style(ProgressStyle::with_template(template).expect("both are valid"));
        self.bar.update(|state| {
            state.set_len(total.unwrap_or(u64::MAX));
            state.set_pos(done);
        });
        self.bar
            .set_message(annals_client::printable::line(&text).into_owned());
    }
}

/// Estimates the remaining time at the current rate. `None` until some work is done.
fn time_left(seconds: f64, done: u64, total: u64) -> Option<Duration> {
    Duration::try_from_secs_f64(seconds * total.saturating_sub(done) as f64 / done as f64).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_assumes_a_constant_rate() {
        let left = [0, 25, 120].map(|done| time_left(10.0, done, 100).map(|left| left.as_secs()));
        assert_eq!(left, [None, Some(30), Some(0)]);
    }
}
