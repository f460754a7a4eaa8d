//! Slows down the guessing of passwords, by the client's real address.
//!
//! A node throttles each pair of account and address, but unless this program has the certificate of a
//! proxy, all SQL clients have its address there. These rules keep one client from using up that allowance,
//! or from guessing freely because another client has logged in:
//!
//! - An address has one password checked at a time, and a wrong one delays its next check.
//! - After [`FREE_FAILURES`] wrong passwords for one user, the address has to wait before it can try
//!   that user again. The wait is longer than the node's, so others can log in meanwhile.
//! - A login does not reset the count, because its owner may share the address with an attacker.
//!
//! Repeating the previous wrong password counts as one guess, as it does on a node. So a dashboard
//! with an outdated password does not lock out its owner.
//!
//! Rejected tokens are delayed but not counted. They cannot be guessed, and all clients with a token
//! share one login, so one of them could lock out the others.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use super::pending::origin;

/// The delay of the response to a wrong password.
const FAILURE_DELAY: Duration = Duration::from_millis(200);

const FREE_FAILURES: u32 = 5;
const WAIT_MIN: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The time after the last wrong password at which the count starts again.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// The maximum number of pairs of address and user whose failures are tracked.
const TRACKED_MAX: usize = 10_000;

/// An address, and the hash of a user name. A hash has a fixed size, whatever the client sends.
type Source = (IpAddr, u64);

#[derive(Default)]
pub(super) struct Throttle {
    /// The lock of each address that has a login in progress.
    turns: Mutex<HashMap<IpAddr, Weak<AsyncMutex<()>>>>,
    failures: Mutex<HashMap<Source, Failures>>,
    hasher: RandomState,
}

struct Failures {
    count: u32,
    last_at: Instant,
    last_password_hash: u64,
}

/// The permission to check one password.
pub(super) struct Attempt<'a> {
    throttle: &'a Throttle,
    source: Source,
    _turn: OwnedMutexGuard<()>,
}

impl Throttle {
    /// Waits for the turn of an address.
    ///
    /// # Errors
    /// The time that remains until the address may try this user again.
    pub(super) async fn begin(&self, address: IpAddr, user: &str) -> Result<Attempt<'_>, Duration> {
        let address = origin(address);
        let turn = self.turn_of(address).lock_owned().await;
        // A directory takes `ANN` and ` ann` for `ann`.
        let source = (address, self.hasher.hash_one(user.trim().to_lowercase()));
        match self.remaining_wait(source, Instant::now()) {
            Duration::ZERO => Ok(Attempt {
                throttle: self,
                source,
                _turn: turn,
            }),
            remaining => Err(remaining),
        }
    }

    fn turn_of(&self, address: IpAddr) -> Arc<AsyncMutex<()>> {
        let mut turns = self.turns.lock();
        if let Some(turn) = turns.get(&address).and_then(Weak::upgrade) {
            return turn;
        }
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = Arc::default();
        turns.insert(address, Arc::downgrade(&turn));
        turn
    }

    fn remaining_wait(&self, source: Source, now: Instant) -> Duration {
        let failures = self.failures.lock();
        let Some(failures) = failures.get(&source) else {
            return Duration::ZERO;
        };
        let Some(doublings) = failures.count.checked_sub(FREE_FAILURES) else {
            return Duration::ZERO;
        };
        let wait = WAIT_MIN
            .saturating_mul(2u32.saturating_pow(doublings))
            .min(WAIT_MAX);
        (failures.last_at + wait).saturating_duration_since(now)
    }

    fn count_failure(&self, source: Source, password: &str, now: Instant) {
        let password_hash = self.hasher.hash_one(password);
        let mut all = self.failures.lock();
        let count = match all.get(&source) {
            Some(failures) if now.duration_since(failures.last_at) >= FORGET_AFTER => 1,
            Some(failures) if failures.last_password_hash == password_hash => return,
            Some(failures) => failures.count.saturating_add(1),
            None => 1,
        };

        // Make room by forgetting an entry with few failures, so that a flood of user names does
        // not end a wait.
        if all.len() >= TRACKED_MAX && !all.contains_key(&source) {
            all.retain(|_, failures| now.duration_since(failures.last_at) < FORGET_AFTER);
            let least = all
                .iter()
                .min_by_key(|(_, failures)| (failures.count, failures.last_at));
            if let Some((&least, _)) = least {
                all.remove(&least);
            }
        }
        all.insert(
            source,
            Failures {
                count,
                last_at: now,
                last_password_hash: password_hash,
            },
        );
    }
}

impl Attempt<'_> {
    /// Counts the failure, and keeps the address's turn for the delay.
    pub(super) async fn failed(self, password: &str) {
        self.throttle
            .count_failure(self.source, password, Instant::now());
        tokio::time::sleep(FAILURE_DELAY).await;
    }

    /// Keeps the address's turn for the delay, without counting the failure.
    pub(super) async fn failed_with_token(self) {
        tokio::time::sleep(FAILURE_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: Source = (IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    #[test]
    fn the_wait_doubles_up_to_its_limit_and_applies_to_one_source() {
        let throttle = Throttle::default();
        let now = Instant::now();
        let mut waits = Vec::new();
        for guess in 0..12 {
            throttle.count_failure(SOURCE, &guess.to_string(), now);
            waits.push(throttle.remaining_wait(SOURCE, now).as_secs());
        }
        assert_eq!(waits, [0, 0, 0, 0, 10, 20, 40, 80, 160, 320, 600, 600]);
        assert!(throttle.remaining_wait((SOURCE.0, 2), now).is_zero());
        assert!(throttle.remaining_wait(SOURCE, now + WAIT_MAX).is_zero());
    }

    #[test]
    fn a_repeated_password_is_one_guess() {
        let throttle = Throttle::default();
        let now = Instant::now();
        for _ in 0..100 {
            throttle.count_failure(SOURCE, "outdated", now);
        }
        assert!(throttle.remaining_wait(SOURCE, now).is_zero());
    }

    #[test]
    fn a_flood_of_names_does_not_end_a_wait() {
        let throttle = Throttle::default();
        let now = Instant::now();
        for guess in 0..FREE_FAILURES {
            throttle.count_failure(SOURCE, &guess.to_string(), now);
        }
        for user in 0..TRACKED_MAX as u64 + 10 {
            throttle.count_failure((SOURCE.0, 2 + user), "guess", now);
        }
        assert_eq!(throttle.failures.lock().len(), TRACKED_MAX);
        assert_eq!(throttle.remaining_wait(SOURCE, now), WAIT_MIN);
    }
}
