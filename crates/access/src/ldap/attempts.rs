//! The checks of credentials that are in progress, and the results of recent ones.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use annals_core::Revision;
use annals_log::{ExternalIdentity, Failure};
use annals_quota::table::{LDAP_CONNECTIONS, PENDING_LDAP_LOGINS};
use annals_quota::{Guard, Pool};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{LdapLogins, LdapProvider, Verdict};
use crate::credentials::Credentials;
use crate::proofs::Secret;
use crate::throttle::address_key;

/// The time for which accepted credentials are not checked again.
pub const CACHE_TTL: Duration = Duration::from_secs(60);

/// The same for rejected ones. It is short, because the password may just have been changed to them.
const REJECTION_TTL: Duration = Duration::from_secs(5);

/// The time for which a result is kept, so that the next check knows that it is not a new guess.
const RETENTION: Duration = Duration::from_secs(2 * CACHE_TTL.as_secs());

/// The maximum number of results. Rejections may use half of it.
const RESULTS_MAX: usize = 20_000;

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
}

pub(super) struct Attempts {
    connections: Pool,
    pending: Pool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    results: BTreeMap<Key, CachedResult>,
    in_progress: HashMap<Key, PendingVerdict>,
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
            connections: Pool::new(&LDAP_CONNECTIONS),
            pending: Pool::new(&PENDING_LDAP_LOGINS),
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
        let place = self.attempts.pending.try_take(&address_key(address), 1);
        let place = place.map_err(|_| Failure::Overloaded)?;
        let previous = state.results.get(&key).map(|result| &result.verdict);
        let attempt = Attempt {
            provider: provider.clone(),
            login: given.login.clone(),
            password: given.password.clone(),
            address,
            was_accepted: matches!(previous, Some(Verdict::Accepted(_))),
            was_wrong: matches!(previous, Some(Verdict::WrongPassword(_))),
        };

        // The check continues if its requests are cancelled. So a guess is always counted, and a client
        // whose timeout is shorter than a check succeeds when it retries.
        let logins = self.clone();
        let task = tokio::spawn(async move {
            let _place = place;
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
    pub(super) async fn wait_for_connection(&self, attempt: &Attempt) -> Guard {
        let key = address_key(attempt.address);
        self.connections.take(&key, 1).await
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
