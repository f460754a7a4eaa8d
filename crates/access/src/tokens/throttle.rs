//! Limits the processor time that invalid tokens can take.
//!
//! Anybody can send a token, and checking it takes up to a few hundred microseconds. Checks therefore
//! run one at a time, and those that fail are charged for their duration. When the charges exceed the
//! budget, the next check waits.
//!
//! Only one check per address queues for its turn. So a flood from one address delays a new token from
//! another by a single charge.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use annals_log::Failure;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};
use tokio::time::Instant;

/// The share of one processor that failed checks can take, in percent.
pub const FAILED_CPU_PERCENT_MAX: u32 = 10;

/// The maximum number of tokens that wait to be checked.
pub const WAITING_MAX: usize = 8_192;

/// The same, for one address. When a client renews its token, all of its calls arrive with the new one.
pub const WAITING_PER_ADDRESS_MAX: usize = 2_048;

/// The charges that may be outstanding before checks wait.
const BURST: Duration = Duration::from_millis(100);

/// The longest duration that is charged. A check that took longer was descheduled.
const CHECK_DURATION_MAX: Duration = Duration::from_millis(2);

pub(super) struct Throttle {
    waiting: Semaphore,
    by_address: Mutex<HashMap<Option<IpAddr>, Weak<AddressQueue>>>,
    /// The time at which all charges are paid. It is locked during a check.
    paid_at: AsyncMutex<Instant>,
}

struct AddressQueue {
    waiting: Semaphore,
    turn: AsyncMutex<()>,
}

impl Default for Throttle {
    fn default() -> Self {
        Throttle {
            waiting: Semaphore::new(WAITING_MAX),
            by_address: Mutex::default(),
            paid_at: AsyncMutex::new(Instant::now()),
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
        let _waiting = self
            .waiting
            .try_acquire()
            .map_err(|_| Failure::Overloaded)?;
        let queue = self.queue_of(address);
        let _waiting_for_address = queue
            .waiting
            .try_acquire()
            .map_err(|_| Failure::Overloaded)?;

        let _turn = queue.turn.lock().await;
        let mut paid_at = self.paid_at.lock().await;
        let outstanding = paid_at.saturating_duration_since(Instant::now());
        if outstanding > BURST {
            tokio::time::sleep(outstanding - BURST).await;
        }

        // Nothing is awaited from here on, so a caller cannot avoid the charge by cancelling.
        let started = std::time::Instant::now();
        let result = check();
        if result.is_err() {
            let duration = started.elapsed().min(CHECK_DURATION_MAX);
            *paid_at = Instant::now().max(*paid_at) + duration * (100 / FAILED_CPU_PERCENT_MAX);
        }
        Ok(result)
    }

    fn queue_of(&self, address: Option<IpAddr>) -> Arc<AddressQueue> {
        let mut by_address = self.by_address.lock();
        if let Some(queue) = by_address.get(&address).and_then(Weak::upgrade) {
            return queue;
        }
        // At most half of these entries are in use, so the cost of removing the others is amortized.
        if by_address.len() >= 2 * WAITING_MAX {
            by_address.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::new(AddressQueue {
            waiting: Semaphore::new(WAITING_PER_ADDRESS_MAX),
            turn: AsyncMutex::new(()),
        });
        by_address.insert(address, Arc::downgrade(&queue));
        queue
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
