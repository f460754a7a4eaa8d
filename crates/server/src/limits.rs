//! Quotas for callers.
//!
//! Limits bound untrusted input before memory or time is spent on it. All of them are listed in
//! [`table`], from which docs/reference/limits.md is generated. This module has the limits that
//! apply per *caller*: connections, subscriptions and the request rate.
//!
//! A caller is an address and, once a call is authenticated, a user. Connections and calls count
//! towards the address; authenticated calls and subscriptions count towards the user, across all
//! addresses. Loopback is exempt: a local proxy, an operator's tools or a load test are many
//! clients at one address, and a local process could do more harm in other ways. Node-wide limits
//! and per-account memory quotas ([`shares`]) apply to loopback too.

mod bucket;
mod calls;
pub(crate) mod pace;
pub(crate) mod shares;
pub mod table;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annals_log::Failure;
use http::Extensions;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::bucket::Bucket;
use crate::config::Config;

/// The number of callers above which inactive ones are evicted.
const EVICTION_THRESHOLD: usize = 1_024;

/// The key by which quotas are counted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum QuotaKey {
    /// A process on this machine.
    Local,
    /// An address. With IPv6, the /64 network, because one host may have all of it.
    Address(IpAddr),
    /// A user, by login name, with calls from anywhere except this machine.
    User(Arc<str>),
}

impl QuotaKey {
    /// Returns the caller for the address of a peer.
    pub(crate) fn at(address: IpAddr) -> Self {
        match address.to_canonical() {
            address if address.is_loopback() => QuotaKey::Local,
            IpAddr::V6(address) => {
                let network = u128::from(address) & !u128::from(u64::MAX);
                QuotaKey::Address(IpAddr::V6(Ipv6Addr::from(network)))
            }
            address @ IpAddr::V4(_) => QuotaKey::Address(address),
        }
    }
}

/// The quota of one caller: what it uses, and what it may use.
#[derive(Debug)]
pub(crate) struct Quota {
    caller: QuotaKey,
    connections: Arc<Semaphore>,
    subscriptions: Arc<Semaphore>,
    subscriptions_max: usize,
    calls: Bucket,
}

impl Quota {
    fn new(caller: QuotaKey, config: &Config) -> Self {
        let unlimited = caller == QuotaKey::Local;
        let permits = |max: usize| {
            let max = if unlimited {
                Semaphore::MAX_PERMITS
            } else {
                max.min(Semaphore::MAX_PERMITS)
            };
            Arc::new(Semaphore::new(max))
        };
        Quota {
            caller,
            connections: permits(config.connections_per_address_max),
            subscriptions: permits(config.subscriptions_per_caller_max),
            subscriptions_max: config.subscriptions_per_caller_max,
            calls: Bucket::new(if unlimited {
                0
            } else {
                config.calls_per_second_max
            }),
        }
    }

    /// Returns the caller.
    pub(crate) fn caller(&self) -> &QuotaKey {
        &self.caller
    }

    /// Returns a permit for one more connection, if the quota allows.
    pub(crate) fn connection(&self) -> Option<OwnedSemaphorePermit> {
        self.connections.clone().try_acquire_owned().ok()
    }

    /// Counts a call. Returns false if the caller may not make it now.
    pub(crate) fn may_call(&self) -> bool {
        self.calls.take()
    }

    /// Returns true if no part of the quota is in use, so that it can be evicted.
    fn is_idle(self: &Arc<Self>) -> bool {
        // Each connection and subscription holds a clone of the `Arc`.
        Arc::strong_count(self) == 1 && self.calls.is_full()
    }
}

/// The quotas of all recent callers.
#[derive(Debug)]
pub(crate) struct Quotas {
    config: Config,
    known: Mutex<QuotaTable>,
}

#[derive(Debug)]
struct QuotaTable {
    quotas: HashMap<QuotaKey, Arc<Quota>>,
    /// The number of callers that triggers the next eviction.
    evict_at: usize,
}

impl Quotas {
    pub(crate) fn new(config: &Config) -> Self {
        let known = QuotaTable {
            quotas: HashMap::new(),
            evict_at: EVICTION_THRESHOLD,
        };
        Quotas {
            config: config.clone(),
            known: Mutex::new(known),
        }
    }

    /// Returns the quota of a caller. All its connections, subscriptions and calls share it.
    pub(crate) fn of(&self, caller: QuotaKey) -> Arc<Quota> {
        let mut known = self.known.lock();
        if known.quotas.len() >= known.evict_at && !known.quotas.contains_key(&caller) {
            known.quotas.retain(|_, quota| !quota.is_idle());
            known.evict_at = (2 * known.quotas.len()).max(EVICTION_THRESHOLD);
        }
        let new = || Arc::new(Quota::new(caller.clone(), &self.config));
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
pub(crate) struct RemotePeer {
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
pub(crate) struct HangUpWatch(Arc<Traffic>);

impl Drop for HangUpWatch {
    fn drop(&mut self) {
        self.0.is_watched.store(false, Ordering::Relaxed);
    }
}

impl RemotePeer {
    pub(crate) fn new(address: SocketAddr, quota: Arc<Quota>) -> Self {
        RemotePeer {
            address,
            quota,
            traffic: Arc::default(),
        }
    }

    /// Returns the peer that made a request.
    pub(crate) fn of(extensions: &Extensions) -> Option<&RemotePeer> {
        extensions.get()
    }

    /// Returns its address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the quota of its address.
    pub(crate) fn quota(&self) -> &Arc<Quota> {
        &self.quota
    }

    /// Counts a new request. The request keeps the returned clone.
    pub(crate) fn begin(&self) -> RemotePeer {
        self.traffic.begun.fetch_add(1, Ordering::Relaxed);
        self.clone()
    }

    /// As [`RemotePeer::begin`], for a request that this peer makes on behalf of a client. Throttles,
    /// quotas and the audit trail then see that client.
    pub(crate) fn begin_for(&self, address: SocketAddr, quotas: &Quotas) -> RemotePeer {
        RemotePeer {
            address,
            quota: quotas.of(QuotaKey::at(address.ip())),
            ..self.begin()
        }
    }

    /// Returns the number of requests that have started on this connection so far.
    pub(crate) fn begun(&self) -> u64 {
        self.traffic.begun.load(Ordering::Relaxed)
    }

    /// Records a request of the node-to-node protocol. This is a hint, not authentication.
    pub(crate) fn note_node_request(&self) {
        self.traffic.is_node.store(true, Ordering::Relaxed);
    }

    /// Returns true if the connection seems to be from another node.
    pub(crate) fn is_node(&self) -> bool {
        self.traffic.is_node.load(Ordering::Relaxed)
    }

    /// Records that a call was rejected by a rate limit of `per_second`.
    pub(crate) fn reject(&self, per_second: u64) {
        let price = Duration::from_secs(1).as_nanos() as u64 / per_second.max(1);
        self.traffic.owed.fetch_add(price, Ordering::Relaxed);
    }

    /// Returns and resets the total time that rejected calls should have waited.
    fn take_owed(&self) -> Duration {
        Duration::from_nanos(self.traffic.owed.swap(0, Ordering::Relaxed))
    }

    /// Watches for the end of an HTTP/1.1 connection, which has one request at a time.
    pub(crate) fn watch_for_hang_up(&self) -> HangUpWatch {
        self.traffic.is_watched.store(true, Ordering::Relaxed);
        HangUpWatch(self.traffic.clone())
    }

    fn is_watched(&self) -> bool {
        self.traffic.is_watched.load(Ordering::Relaxed)
    }

    /// Returns true if requests are running. `holders` is the number of clones held by others.
    pub(crate) fn is_in_use(&self, holders: usize) -> bool {
        Arc::strong_count(&self.traffic) > holders
    }
}

/// The permits of a subscription, released when dropped.
#[derive(Debug)]
pub(crate) struct Seat {
    #[expect(dead_code, reason = "held for its drop")]
    of_node: OwnedSemaphorePermit,
    #[expect(dead_code, reason = "held for its drop")]
    of_caller: Option<OwnedSemaphorePermit>,
}

impl Seat {
    /// Takes a permit for a subscription on this node and, if the caller is known, one from its
    /// quota.
    ///
    /// # Errors
    /// [`Failure::TooManySubscriptions`] if one of them is not free.
    pub(crate) fn take(
        of_node: &Arc<Semaphore>,
        max: usize,
        caller: Option<&Arc<Quota>>,
    ) -> Result<Seat, Failure> {
        let full = |max, of_caller| move |_| Failure::TooManySubscriptions { max, of_caller };
        let of_caller = caller.map(|quota| {
            let free = quota.subscriptions.clone().try_acquire_owned();
            free.map_err(full(quota.subscriptions_max, true))
        });
        let of_caller = of_caller.transpose()?;
        let of_node = of_node
            .clone()
            .try_acquire_owned()
            .map_err(full(max, false))?;
        Ok(Seat { of_node, of_caller })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(address: &str) -> QuotaKey {
        QuotaKey::at(address.parse().expect("an address"))
    }

    #[test]
    fn one_host_is_one_caller_however_many_addresses_it_has() {
        assert_eq!(caller("2001:db8:1:2::1"), caller("2001:db8:1:2:ffff::9"));
        assert_ne!(caller("2001:db8:1:2::1"), caller("2001:db8:1:3::1"));
        assert_eq!(caller("::ffff:192.0.2.1"), caller("192.0.2.1"));
        for local in ["127.0.0.1", "127.8.0.1", "::1", "::ffff:127.0.0.1"] {
            assert_eq!(caller(local), QuotaKey::Local);
        }
    }

    #[test]
    fn connections_are_limited_per_address_except_on_loopback() {
        let config = Config {
            connections_per_address_max: 2,
            ..Config::default()
        };
        let callers = Quotas::new(&config);
        let one = callers.of(caller("192.0.2.1"));
        let held = (one.connection(), one.connection());
        assert!(held.0.is_some() && held.1.is_some());
        assert!(callers.of(caller("192.0.2.1")).connection().is_none());
        assert!(
            callers.of(caller("192.0.2.2")).connection().is_some(),
            "another one is not concerned"
        );
        drop(held);
        assert!(one.connection().is_some(), "given back");
        let local = callers.of(QuotaKey::Local);
        let many: Vec<_> = (0..1_000).map(|_| local.connection()).collect();
        assert!(many.iter().all(Option::is_some));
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
        let local = callers.of(QuotaKey::Local);
        assert!((0..1_000).all(|_| local.may_call()));
    }

    #[test]
    fn a_user_is_one_caller_at_however_many_addresses() {
        let config = Config {
            calls_per_second_max: 10,
            ..Config::default()
        };
        let callers = Quotas::new(&config);
        let user = |name: &str| callers.of(QuotaKey::User(name.into()));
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
            callers.of(QuotaKey::Address(IpAddr::V4((0x0a00_0000 + number).into())));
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
        let peer = RemotePeer::new(([127, 0, 0, 1], 1).into(), callers.of(QuotaKey::Local));
        assert!(!peer.is_in_use(1));
        let request = peer.begin();
        assert!(peer.is_in_use(1));
        assert_eq!(peer.begun(), 1);
        drop(request);
        assert!(!peer.is_in_use(1));
    }
}
