//! Exponential backoff for repeated wrong passwords for one name from one address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use annals_quota::Key;
use parking_lot::Mutex;

/// The number of consecutive distinct wrong passwords per account and address before the backoff starts.
/// Limit (credentials): UNAUTHENTICATED.
pub(crate) const FREE_FAILURES: u32 = 5;

/// The maximum backoff after a wrong password.
/// Limit (credentials): UNAUTHENTICATED.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The maximum number of pairs of account and address whose failures are tracked.
const CACHED_MAX: usize = 10_000;

/// A login name, and the address from which its password is tried.
pub(crate) type LoginSource = (String, Option<IpAddr>);

/// Returns the key by which a client is limited before its account is known.
pub(crate) fn address_key(address: Option<IpAddr>) -> Key {
    address.map_or_else(|| Key::account(""), Key::address)
}

/// Returns the key under which the failures of a source are counted.
fn failures_key((login, address): &LoginSource) -> (String, Key) {
    (login.clone(), address_key(*address))
}

/// The recent failures of each source.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<HashMap<(String, Key), Failures>>);

#[derive(Clone, Copy)]
struct Failures {
    count: u32,
    last: Instant,
}

impl Failures {
    /// Returns the time before which further attempts are rejected.
    fn until(&self) -> Instant {
        match self.count.checked_sub(FREE_FAILURES) {
            None | Some(0) => self.last,
            Some(more) => self.last + Duration::from_secs(1 << more.min(6)).min(PAUSE_MAX),
        }
    }
}

impl Throttle {
    /// Returns true while attempts are rejected without a check.
    pub(crate) fn is_throttled(&self, source: &LoginSource) -> bool {
        self.0
            .lock()
            .get(&failures_key(source))
            .is_some_and(|failures| Instant::now() < failures.until())
    }

    /// Counts a wrong password.
    pub(crate) fn count_failure(&self, source: LoginSource) {
        let now = Instant::now();
        let mut failures = self.0.lock();
        if failures.len() >= CACHED_MAX {
            failures.retain(|_, failures| now < failures.until());
        }
        // If the table is still full, the failure is not counted.
        if failures.len() < CACHED_MAX {
            let failures = failures.entry(failures_key(&source)).or_insert(Failures {
                count: 0,
                last: now,
            });
            *failures = Failures {
                count: failures.count.saturating_add(1),
                last: now,
            };
        }
    }

    /// Forgets the failures of a source, after it has presented the right password.
    pub(crate) fn reset(&self, source: &LoginSource) {
        self.0.lock().remove(&failures_key(source));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_address_in_the_same_ipv6_network_is_no_new_source() {
        let source = |network: u16, host: u16| {
            let address = IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
            ("ann".to_owned(), Some(address))
        };
        let throttle = Throttle::default();
        for host in 0..20 {
            throttle.count_failure(source(1, host));
        }
        assert!(throttle.is_throttled(&source(1, 99)));
        assert!(!throttle.is_throttled(&source(2, 99)));
    }
}
