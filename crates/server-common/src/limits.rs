//! Quotas for callers.
//!
//! Limits bound untrusted input before memory or time is spent on it. All of them are listed in
//! docs/reference/limits.md. What a call holds comes from [`pools`].
//! This module has the *callers*, for which connections, subscriptions and the request rate are counted.
//!
//! A caller is an address and, once a call is authenticated, a user. Connections and calls count
//! towards the address; authenticated calls and subscriptions count towards the user, across all
//! addresses. Loopback is exempt: a local proxy, an operator's tools or a load test are many
//! clients at one address, and a local process could do more harm in other ways. The limits of the
//! node and the other shares of an account apply to loopback too.

mod bucket;
pub mod budget;
mod calls;
pub mod pace;
pub mod pools;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annals_quota::{Guard, Key};
use annals_server_config::Config;
use http::Extensions;
use parking_lot::Mutex;

use self::bucket::Bucket;

/// The number of callers above which inactive ones are evicted.
const EVICTION_THRESHOLD: usize = 1_024;

/// Returns the caller for the address of a peer.
pub fn caller_at(address: IpAddr) -> Key {
    if address.to_canonical().is_loopback() {
        Key::Exempt
    } else {
        Key::address(address)
    }
}

/// The request rate of one caller.
#[derive(Debug)]
pub struct Quota {
    caller: Key,
    calls: Bucket,
}

impl Quota {
    fn new(caller: Key, calls_per_second_max: u64) -> Self {
        let is_unlimited = caller == Key::Exempt;
        let calls = Bucket::new(if is_unlimited {
            0
        } else {
            calls_per_second_max
        });
        Quota { caller, calls }
    }

    /// Returns the caller, which is also the key of its connections and subscriptions.
    pub fn caller(&self) -> &Key {
        &self.caller
    }

    /// Counts a call. Returns false if the caller may not make it now.
    pub fn may_call(&self) -> bool {
        self.calls.take()
    }

    /// Returns true if no part of the quota is in use, so that it can be evicted.
    fn is_idle(self: &Arc<Self>) -> bool {
        // Each connection and batch call holds a clone of the `Arc`.
        Arc::strong_count(self) == 1 && self.calls.is_full()
    }
}

/// The quotas of all recent callers.
#[derive(Debug)]
pub struct Quotas {
    calls_per_second_max: u64,
    known: Mutex<QuotaTable>,
}

#[derive(Debug)]
struct QuotaTable {
    quotas: HashMap<Key, Arc<Quota>>,
    /// The number of callers that triggers the next eviction.
    evict_at: usize,
}

impl Quotas {
    /// Creates the quotas of a node that has had no callers.
    pub fn new(config: &Config) -> Self {
        let known = QuotaTable {
            quotas: HashMap::new(),
            evict_at: EVICTION_THRESHOLD,
        };
        Quotas {
            calls_per_second_max: config.calls_per_second_max,
            known: Mutex::new(known),
        }
    }

    /// Returns the quota of a caller. All its calls share it.
    pub fn of(&self, caller: Key) -> Arc<Quota> {
        let mut known = self.known.lock();
        if known.quotas.len() >= known.evict_at && !known.quotas.contains_key(&caller) {
            known.quotas.retain(|_, quota| !quota.is_idle());
            known.evict_at = (2 * known.quotas.len()).max(EVICTION_THRESHOLD);
        }
        let new = || Arc::new(Quota::new(caller.clone(), self.calls_per_second_max));
        known
            .quotas
            .entry(caller.clone())
            .or_insert_with(new)
            .clone()
    }
}

/// The peer of a connection, found in the extensions of every request ([`http::Extensions`]).
///
/// While a clone exists, the connection does not count as idle.
#[derive(Clone, Debug)]
pub struct RemotePeer {
    address: SocketAddr,
    quota: Arc<Quota>,
    traffic: Arc<Traffic>,
}

#[derive(Debug, Default)]
struct Traffic {
    begun: AtomicU64,
    /// True once the connection has carried a request of the node-to-node protocol.
    is_node: AtomicBool,
    /// The total time that rejected calls should have waited, in nanoseconds.
    owed: AtomicU64,
    /// True while a [`HangUpWatch`] exists.
    is_watched: AtomicBool,
}

/// While it exists, the connection is dropped with its request as soon as the peer closes its side.
pub struct HangUpWatch(Arc<Traffic>);

impl Drop for HangUpWatch {
    fn drop(&mut self) {
        self.0.is_watched.store(false, Ordering::Relaxed);
    }
}

impl RemotePeer {
    /// Creates the peer of a new connection.
    pub fn new(address: SocketAddr, quota: Arc<Quota>) -> Self {
        RemotePeer {
            address,
            quota,
            traffic: Arc::default(),
        }
    }

    /// Returns the peer that made a request.
    pub fn of(extensions: &Extensions) -> Option<&RemotePeer> {
        extensions.get()
    }

    /// Returns its address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the quota of its address.
    pub fn quota(&self) -> &Arc<Quota> {
        &self.quota
    }

    /// Counts a new request. The request keeps the returned clone.
    pub fn begin(&self) -> RemotePeer {
        self.traffic.begun.fetch_add(1, Ordering::Relaxed);
        self.clone()
    }

    /// As [`RemotePeer::begin`], for a request that this peer makes on behalf of a client. Throttles,
    /// quotas and the audit trail then see that client.
    pub fn begin_for(&self, address: SocketAddr, quotas: &Quotas) -> RemotePeer {
        RemotePeer {
            address,
            quota: quotas.of(caller_at(address.ip())),
            ..self.begin()
        }
    }

    /// Returns the number of requests that have started on this connection so far.
    pub fn begun(&self) -> u64 {
        self.traffic.begun.load(Ordering::Relaxed)
    }

    /// Records a request of the node-to-node protocol. This is a hint, not authentication.
    pub fn note_node_request(&self) {
        self.traffic.is_node.store(true, Ordering::Relaxed);
    }

    /// Returns true if the connection seems to be from another node.
    pub fn is_node(&self) -> bool {
        self.traffic.is_node.load(Ordering::Relaxed)
    }

    /// Records that a call was rejected by a rate limit of `per_second`.
    pub fn reject(&self, per_second: u64) {
        let price = Duration::from_secs(1).as_nanos() as u64 / per_second.max(1);
        self.traffic.owed.fetch_add(price, Ordering::Relaxed);
    }

    /// Returns and resets the total time that rejected calls should have waited.
    fn take_owed(&self) -> Duration {
        Duration::from_nanos(self.traffic.owed.swap(0, Ordering::Relaxed))
    }

    /// Watches for the end of an HTTP/1.1 connection, which has one request at a time.
    pub fn watch_for_hang_up(&self) -> HangUpWatch {
        self.traffic.is_watched.store(true, Ordering::Relaxed);
        HangUpWatch(self.traffic.clone())
    }

    fn is_watched(&self) -> bool {
        self.traffic.is_watched.load(Ordering::Relaxed)
    }

    /// Returns true if requests are running. `holders` is the number of clones held by others.
    pub fn is_in_use(&self, holders: usize) -> bool {
        Arc::strong_count(&self.traffic) > holders
    }
}

/// What a subscription holds of the pools, released when dropped.
#[derive(Debug)]
pub struct Seat {
    _subscription: Guard,
    /// Only for a consumer. Other subscriptions have theirs as readers.
    _read: Option<Guard>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(address: &str) -> Key {
        caller_at(address.parse().expect("an address"))
    }

    #[test]
    fn connections_are_limited_per_address_except_on_loopback() {
        let config = Config {
            connections_per_address_max: 2,
            ..Config::default()
        };
        let connections = pools::Pools::new(&config).connections;
        let open_three = |address: &str| -> Vec<Guard> {
            let attempts = (0..3).map(|_| connections.try_take(&caller(address), 1));
            attempts.flatten().collect()
        };
        let held = open_three("192.0.2.1");
        assert_eq!(held.len(), 2);
        assert_eq!(open_three("192.0.2.2").len(), 2, "it has its own share");
        for local in ["127.0.0.1", "127.8.0.1", "::1", "::ffff:127.0.0.1"] {
            assert_eq!(open_three(local).len(), 3, "{local}");
        }
        drop(held);
        assert_eq!(open_three("192.0.2.1").len(), 2, "given back");
    }

    #[test]
    fn the_rate_limit_applies_except_on_loopback() {
        let config = Config {
            calls_per_second_max: 10,
            ..Config::default()
        };
        let callers = Quotas::new(&config);
        let stranger = callers.of(caller("192.0.2.1"));
        let allowed = (0..1_000).filter(|_| stranger.may_call()).count();
        assert!((10..100).contains(&allowed), "{allowed}");
        let local = callers.of(Key::Exempt);
        assert!((0..1_000).all(|_| local.may_call()));
    }

    #[test]
    fn a_user_is_one_caller_at_however_many_addresses() {
        let config = Config {
            calls_per_second_max: 10,
            ..Config::default()
        };
        let callers = Quotas::new(&config);
        let user = |name: &str| callers.of(Key::account(name));
        let allowed = (0..1_000).filter(|_| user("ada").may_call()).count();
        assert!((10..100).contains(&allowed), "{allowed}");
        assert!(user("grace").may_call(), "another one is not concerned");
        assert!(
            callers.of(caller("192.0.2.1")).may_call(),
            "nor is the address"
        );
    }

    #[test]
    fn idle_quotas_are_evicted() {
        let callers = Quotas::new(&Config::default());
        let held = callers.of(caller("198.51.100.1"));
        for number in 0..3 * EVICTION_THRESHOLD as u32 {
            callers.of(Key::Address(IpAddr::V4((0x0a00_0000 + number).into())));
        }
        let known = callers.known.lock();
        assert!(
            known.quotas.len() <= EVICTION_THRESHOLD + 1,
            "{}",
            known.quotas.len()
        );
        assert!(known.quotas.contains_key(held.caller()));
    }

    #[test]
    fn a_connection_is_in_use_while_a_request_is_under_way() {
        let callers = Quotas::new(&Config::default());
        let peer = RemotePeer::new(([127, 0, 0, 1], 1).into(), callers.of(Key::Exempt));
        assert!(!peer.is_in_use(1));
        let request = peer.begin();
        assert!(peer.is_in_use(1));
        assert_eq!(peer.begun(), 1);
        drop(request);
        assert!(!peer.is_in_use(1));
    }
}
