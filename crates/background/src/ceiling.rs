//! An optional limit on the bytes per second of one task.
//!
//! The budget protects what this node can measure. An operator sets a ceiling for what it cannot,
//! such as a shared network link.

use std::time::Duration;

use tokio::time::Instant;

/// A limit on the throughput of one task, in addition to the budget.
#[derive(Clone, Copy, Debug)]
pub struct Ceiling {
    /// 0 means no limit.
    bytes_per_second: u64,
    /// The time from which the next step is counted.
    since: Instant,
}

impl Ceiling {
    /// Creates a ceiling. With 0 there is no limit.
    pub fn new(bytes_per_second: u64) -> Ceiling {
        Ceiling {
            bytes_per_second,
            since: Instant::now(),
        }
    }

    /// Waits until a step of this many bytes, which has just ended, is within the limit. Time that
    /// was not used, for example while a client was stalled, does not allow a burst later.
    pub async fn wait_after(&mut self, bytes: u64) {
        if self.bytes_per_second == 0 {
            return;
        }
        let allowed = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let due = self.since + allowed;
        self.since = due.max(Instant::now());
        tokio::time::sleep_until(due).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stall_does_not_allow_a_burst() {
        let mut ceiling = Ceiling::new(1_000);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let started = Instant::now();
        for _ in 0..5 {
            ceiling.wait_after(2_000).await;
        }
        assert_eq!(started.elapsed().as_secs(), 8, "only the first is free");
    }

    #[tokio::test(start_paused = true)]
    async fn zero_is_no_limit() {
        let started = Instant::now();
        Ceiling::new(0).wait_after(u64::MAX).await;
        assert_eq!(started.elapsed(), Duration::ZERO);
    }
}
