//! Limits the processor time that invalid tokens can take.
//!
//! Anybody can send a token, and checking it takes up to a few hundred microseconds. Checks therefore
//! run one at a time, and those that fail are charged for their duration. When the charges exceed the
//! budget, the next check waits.
//!
//! Only one check per address queues for its turn. So a flood from one address delays a new token from
//! another by a single charge.

use std::net::IpAddr;
use std::time::Duration;

use annals_log::Failure;
use annals_quota::Pool;
use annals_quota::table::{PENDING_TOKENS, TOKEN_CHECKS};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::throttle::address_key;

/// The share of one processor that invalid tokens can take, in percent.
/// Limit (identity): tokens that are not cached wait.
const FAILED_CPU_PERCENT_MAX: u32 = 10;

/// The charges that may be outstanding before checks wait.
const BURST: Duration = Duration::from_millis(100);

/// The longest duration that is charged. A check that took longer was descheduled.
const CHECK_DURATION_MAX: Duration = Duration::from_millis(2);

pub(super) struct Throttle {
    /// An address has a large share: when a client renews its token, all of its calls arrive with it.
    pending: Pool,
    turns: Pool,
    /// The time at which all charges are paid. Only the check that has the turn uses it.
    paid_at: Mutex<Instant>,
}

impl Default for Throttle {
    fn default() -> Self {
        Throttle {
            pending: Pool::new(&PENDING_TOKENS),
            turns: Pool::new(&TOKEN_CHECKS),
            paid_at: Mutex::new(Instant::now()),
        }
    }
}

impl Throttle {
    /// Runs a check when it is its turn, and returns its result.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: too many checks are waiting.
    pub(super) async fn run<T, E>(
        &self,
        address: Option<IpAddr>,
        check: impl FnOnce() -> Result<T, E>,
    ) -> Result<Result<T, E>, Failure> {
        let key = address_key(address);
        let _pending = self
            .pending
            .try_take(&key, 1)
            .map_err(|_| Failure::Overloaded)?;

        let _turn = self.turns.take(&key, 1).await;
        let paid_at = *self.paid_at.lock();
        let outstanding = paid_at.saturating_duration_since(Instant::now());
        if outstanding > BURST {
            tokio::time::sleep(outstanding - BURST).await;
        }

        // Nothing is awaited from here on, so a caller cannot avoid the charge by cancelling.
        let started = std::time::Instant::now();
        let result = check();
        if result.is_err() {
            let duration = started.elapsed().min(CHECK_DURATION_MAX);
            let charge = duration * (100 / FAILED_CPU_PERCENT_MAX);
            *self.paid_at.lock() = Instant::now().max(paid_at) + charge;
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;

    use super::*;

    /// A check that is charged the maximum.
    fn slow(result: Result<(), ()>) -> Result<(), ()> {
        std::thread::sleep(CHECK_DURATION_MAX);
        result
    }

    #[tokio::test(start_paused = true)]
    async fn only_failed_checks_delay_later_ones() {
        let throttle = Throttle::default();
        let start = Instant::now();
        for _ in 0..20 {
            assert_eq!(throttle.run(None, || slow(Ok(()))).await, Ok(Ok(())));
        }
        assert_eq!(start.elapsed(), Duration::ZERO);

        for _ in 0..21 {
            assert_eq!(throttle.run(None, || slow(Err(()))).await, Ok(Err(())));
        }
        assert!(start.elapsed() >= CHECK_DURATION_MAX * 20 * 10 - BURST);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_from_one_address_does_not_queue_ahead_of_another() {
        let throttle = Throttle::default();
        let failed = AtomicUsize::new(0);
        let flood = (0..25).map(|_| {
            throttle.run(Some([192, 0, 2, 1].into()), || {
                failed.fetch_add(1, Ordering::Relaxed);
                slow(Err(()))
            })
        });
        let other = throttle.run(Some([192, 0, 2, 2].into()), || {
            Ok::<_, ()>(failed.load(Ordering::Relaxed))
        });

        // Six failures use up the burst, and the seventh holds the turn when the other check arrives.
        let (_, failed_before) = futures::join!(join_all(flood), other);
        assert_eq!(failed_before, Ok(Ok(7)));
    }
}
