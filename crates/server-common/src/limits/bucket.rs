//! A token bucket, stored as one number: the time at which it will be full again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

const SECOND: u64 = 1_000_000_000;

/// A rate limiter with a fixed number of tokens per second. The burst size is one second's worth.
#[derive(Debug)]
pub(super) struct Bucket {
    /// The time to refill one token, in nanoseconds. 0 means no limit.
    refill_nanos: u64,
    since: Instant,
    /// Nanoseconds after `since` at which it is full.
    full_at: AtomicU64,
}

impl Bucket {
    /// Creates a full bucket. 0: no limit.
    pub(super) fn new(per_second: u64) -> Self {
        let refill_nanos = SECOND
            .checked_div(per_second)
            .map_or(0, |refill_nanos| refill_nanos.max(1));
        Bucket {
            refill_nanos,
            since: Instant::now(),
            full_at: AtomicU64::new(0),
        }
    }

    /// Takes a token. Returns false if there is none.
    pub(super) fn take(&self) -> bool {
        if self.refill_nanos == 0 {
            return true;
        }
        let now = self.now();
        let taken = self
            .full_at
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |full_at| {
                let next = full_at.max(now).saturating_add(self.refill_nanos);
                // With a rate below one per second, the bucket holds a single token.
                (next <= now + SECOND.max(self.refill_nanos)).then_some(next)
            });
        taken.is_ok()
    }

    /// Returns true if all tokens are there.
    pub(super) fn is_full(&self) -> bool {
        self.refill_nanos == 0 || self.full_at.load(Ordering::Relaxed) <= self.now()
    }

    fn now(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_nanos()).unwrap_or(u64::MAX / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bucket_allows_a_burst_and_then_refills_at_its_rate() {
        let bucket = Bucket::new(100);
        assert!(bucket.is_full());
        let begun = Instant::now();
        let taken = (0..10_000).filter(|_| bucket.take()).count();
        let came_back = begun.elapsed().as_millis() as usize / 10 + 1;
        assert!((100..=100 + came_back).contains(&taken), "{taken}");
        assert!(!bucket.is_full());
        let deadline = Instant::now() + std::time::Duration::from_secs(10);
        while !bucket.take() {
            assert!(Instant::now() < deadline, "tokens come back");
            std::thread::yield_now();
        }
    }

    #[test]
    fn an_unlimited_bucket_always_has_a_token() {
        let bucket = Bucket::new(0);
        assert!((0..100_000).all(|_| bucket.take()));
        assert!(bucket.is_full());
    }
}
