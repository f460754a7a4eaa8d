//! The checks of credentials that are in progress, and the results of recent ones.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use annals_core::Revision;
use annals_log::{ExternalIdentity, Failure};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{LdapLogins, LdapProvider, Verdict};
use crate::credentials::Credentials;
use crate::passwords::{WAITING_MAX, WAITING_PER_ADDRESS_MAX};
use crate::proofs::Secret;

/// The time for which accepted credentials are not checked again.
pub const CACHE_TTL: Duration = Duration::from_secs(60);

/// The same for rejected ones. It is short, because the password may just have been changed to them.
const REJECTION_TTL: Duration = Duration::from_secs(5);

/// The time for which a result is kept, so that the next check knows that it is not a new guess.
const RETENTION: Duration = Duration::from_secs(2 * CACHE_TTL.as_secs());

/// The maximum number of results. Rejections may use half of it.
const RESULTS_MAX: usize = 20_000;

/// The maximum number of concurrent connections for logins.
pub const CONNECTIONS_MAX: usize = 16;

/// The maximum number of those for one client address.
pub const CONNECTIONS_PER_ADDRESS_MAX: usize = 4;

/// Credentials, and the address that presents them.
pub(super) type Key = (Secret, Option<IpAddr>);

/// The input of one check.
pub(super) struct Attempt {
    pub(super) provider: LdapProvider,
    pub(super) login: String,
    pub(super) password: Zeroizing<String>,
    pub(super) address: Option<IpAddr>,
    /// True if the previous check of these credentials from this address accepted them.
    pub(super) was_accepted: bool,
    /// True if it found the password wrong.
    pub(super) was_wrong: bool,
    /// The connections that the address may use. Each of its attempts holds one reference.
    address_slots: Arc<Semaphore>,
}

pub(super) struct Attempts {
    connections: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    results: BTreeMap<Key, CachedResult>,
    in_progress: HashMap<Key, PendingVerdict>,
    slots_by_address: HashMap<Option<IpAddr>, Weak<Semaphore>>,
}

type PendingVerdict = Shared<BoxFuture<'static, Verdict>>;

struct CachedResult {
    verdict: Verdict,
    /// When the check began.
    checked_at: Instant,
    /// The revision of `$providers`. An assertion has only the groups that were mapped then.
    providers: Option<Revision>,
}

impl CachedResult {
    fn is_fresh(&self) -> bool {
        let ttl = match self.verdict {
            Verdict::Accepted(_) => CACHE_TTL,
            Verdict::NoUser(_) | Verdict::WrongPassword(_) => REJECTION_TTL,
            Verdict::Throttled(_) | Verdict::Overloaded | Verdict::Unavailable => Duration::ZERO,
        };
        self.checked_at.elapsed() < ttl
    }
}

impl Default for Attempts {
    fn default() -> Self {
        Attempts {
            connections: Semaphore::new(CONNECTIONS_MAX),
            state: Mutex::default(),
        }
    }
}

impl LdapLogins {
    /// Returns a cached result, that of the check in progress, or that of a new check. A cached identity
    /// is ignored unless it `is_usable`.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: too many checks are queued.
    pub(super) async fn verdict(
        self: &Arc<Self>,
        key: Key,
        given: &Credentials,
        provider: &LdapProvider,
        is_usable: impl Fn(&ExternalIdentity) -> bool,
    ) -> Result<Verdict, Failure> {
        match self.attempts.fresh_result(&key, provider) {
            Some(Verdict::Accepted(identity)) if !is_usable(&identity) => {}
            Some(verdict) => return Ok(verdict),
            None => {}
        }
        Ok(self.join_or_start(key, given, provider)?.await)
    }

    fn join_or_start(
        self: &Arc<Self>,
        key: Key,
        given: &Credentials,
        provider: &LdapProvider,
    ) -> Result<PendingVerdict, Failure> {
        let mut state = self.attempts.state.lock();
        if let Some(pending) = state.in_progress.get(&key) {
            return Ok(pending.clone());
        }

        let (_, address) = key;
        let address_slots = state.slots_of(address);
        if state.in_progress.len() >= WAITING_MAX
            || Arc::strong_count(&address_slots) > WAITING_PER_ADDRESS_MAX
        {
            return Err(Failure::Overloaded);
        }
        let previous = state.results.get(&key).map(|result| &result.verdict);
        let attempt = Attempt {
            provider: provider.clone(),
            login: given.login.clone(),
            password: given.password.clone(),
            address,
            was_accepted: matches!(previous, Some(Verdict::Accepted(_))),
            was_wrong: matches!(previous, Some(Verdict::WrongPassword(_))),
            address_slots,
        };

        // The check continues if its requests are cancelled. So a guess is always counted, and a client
        // whose timeout is shorter than a check succeeds when it retries.
        let logins = self.clone();
        let task = tokio::spawn(async move {
            let checked_at = Instant::now();
            let verdict = logins.check(&attempt).await;
            let result = CachedResult {
                verdict: verdict.clone(),
                checked_at,
                providers: attempt.provider.providers.revision,
            };
            logins.attempts.state.lock().finish(key, result);
            verdict
        });
        let pending = task.map(|joined| joined.unwrap_or(Verdict::Unavailable));
        let pending = pending.boxed().shared();
        state.in_progress.insert(key, pending.clone());
        Ok(pending)
    }
}

impl Attempts {
    /// Waits until an attempt may connect. The connection must be closed before the result is dropped.
    pub(super) async fn wait_for_connection<'a>(
        &'a self,
        attempt: &'a Attempt,
    ) -> [SemaphorePermit<'a>; 2] {
        let of_address = attempt.address_slots.acquire().await;
        let of_node = self.connections.acquire().await;
        [of_address, of_node].map(|permit| permit.expect("the semaphores are never closed"))
    }

    /// Returns the identity of credentials that were accepted from any address.
    pub(super) fn recently_accepted(&self, secret: &Secret) -> Option<Arc<ExternalIdentity>> {
        let state = self.state.lock();
        let results = state.results.range((*secret, None)..);
        for (_, result) in results.take_while(|((other, _), _)| other == secret) {
            if let Verdict::Accepted(identity) = &result.verdict
                && !identity.is_withdrawn()
            {
                return Some(identity.clone());
            }
        }
        None
    }

    /// Removes old results, so that their identities are no longer rechecked.
    pub(super) fn remove_old_results(&self) {
        let results = &mut self.state.lock().results;
        results.retain(|_, result| result.checked_at.elapsed() < RETENTION);
    }

    fn fresh_result(&self, key: &Key, provider: &LdapProvider) -> Option<Verdict> {
        let state = self.state.lock();
        let result = state.results.get(key)?;
        if result.is_fresh() && result.providers == provider.providers.revision {
            Some(result.verdict.clone())
        } else {
            None
        }
    }
}

impl State {
    fn slots_of(&mut self, address: Option<IpAddr>) -> Arc<Semaphore> {
        let by_address = &mut self.slots_by_address;
        if let Some(slots) = by_address.get(&address).and_then(Weak::upgrade) {
            return slots;
        }
        by_address.retain(|_, slots| slots.strong_count() > 0);
        let slots = Arc::new(Semaphore::new(CONNECTIONS_PER_ADDRESS_MAX));
        by_address.insert(address, Arc::downgrade(&slots));
        slots
    }

    /// Replaces a check in progress with its result. If the cache is full, the result is not kept.
    fn finish(&mut self, key: Key, result: CachedResult) {
        self.in_progress.remove(&key);
        let capacity = match result.verdict {
            Verdict::Accepted(_) => RESULTS_MAX,
            Verdict::NoUser(_) | Verdict::WrongPassword(_) => RESULTS_MAX / 2,
            // The password was not checked.
            Verdict::Throttled(_) | Verdict::Overloaded | Verdict::Unavailable => return,
        };
        if self.results.len() < capacity || self.results.contains_key(&key) {
            self.results.insert(key, result);
        }
    }
}
