//! Ends the open calls and console sessions of users whom the directory no longer confirms.
//!
//! A node does not keep passwords, so it cannot repeat a user's bind. Instead, it searches for each user
//! with the service account. An identity is withdrawn if its entry is gone, no longer matches
//! `user_filter`, or has other mapped groups. A changed password is not detected.
//!
//! An outage of the directory withdraws nobody until it has lasted [`OUTAGE_MAX`].

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use annals_core::access::external::{Assertion, ExternalName};
use annals_identity::ldap::{Client, Error, Lookup};
use annals_log::{ExternalIdentity, SessionId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{LdapLogins, LdapProvider, TIMEOUT, within_timeout};
use crate::Access;
use crate::providers::StoredProvider;

/// The time between two rechecks of all identities that are in use.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The time for which the calls of an LDAP user outlast an outage of the directory.
/// Limit (credentials): UNAUTHENTICATED.
const OUTAGE_MAX: Duration = Duration::from_secs(15 * 60);

/// The identities that a call, a session or the cache still refers to.
#[derive(Default)]
pub(super) struct LiveIdentities(Mutex<HashMap<ExternalName, LiveUser>>);

/// One user, who has an identity for each bind.
#[derive(Clone)]
struct LiveUser {
    identities: Vec<Weak<ExternalIdentity>>,
    /// When the user was first seen, or all of the identities were last confirmed.
    confirmed_at: Instant,
}

impl LiveUser {
    fn has(&self, identity: &Arc<ExternalIdentity>) -> bool {
        let is_same = |weak: &Weak<ExternalIdentity>| weak.as_ptr() == Arc::as_ptr(identity);
        self.identities.iter().any(is_same)
    }
}

impl LiveIdentities {
    /// Includes an identity in the rechecks, unless it already is.
    pub(super) fn watch(&self, identity: &Arc<ExternalIdentity>) {
        let mut users = self.0.lock();
        let name = identity.assertion().name.clone();
        let user = users.entry(name).or_insert_with(|| LiveUser {
            identities: Vec::new(),
            confirmed_at: Instant::now(),
        });
        if !user.has(identity) {
            user.identities.push(Arc::downgrade(identity));
        }
    }

    fn is_watched(&self, identity: &Arc<ExternalIdentity>) -> bool {
        let users = self.0.lock();
        let user = users.get(&identity.assertion().name);
        user.is_some_and(|user| user.has(identity))
    }

    /// Forgets the identities that have ended, and returns the rest. The user whose confirmation is
    /// the oldest comes first.
    fn snapshot(&self) -> Vec<(ExternalName, LiveUser)> {
        let mut users = self.0.lock();
        users.retain(|_, user| {
            user.identities
                .retain(|weak| weak.upgrade().is_some_and(|live| !live.is_withdrawn()));
            !user.identities.is_empty()
        });
        let mut snapshot: Vec<_> = users.clone().into_iter().collect();
        snapshot.sort_by_key(|(_, user)| user.confirmed_at);
        snapshot
    }

    fn confirm(&self, name: &ExternalName) {
        if let Some(user) = self.0.lock().get_mut(name) {
            user.confirmed_at = Instant::now();
        }
    }
}

impl Access {
    /// Rechecks the session of an LDAP user when it is first used on this node. Each node withdraws
    /// identities in its own memory, so an ended session would otherwise work again on another node, or
    /// after a restart. If the directory is unavailable, the session continues.
    pub async fn recheck_new_session(&self, id: SessionId) {
        let record = self.directory.valid_session(&self.log, id);
        let Some(assertion) = record.ok().and_then(|record| record.assertion) else {
            return;
        };
        let identity = self.directory.session_identities.of(id, &assertion);
        let Some(provider) = self.ldap_provider_of(&identity) else {
            return;
        };
        let logins = &self.ldap;
        if logins.live.is_watched(&identity) {
            return;
        }

        // Concurrent requests of the session wait for the result of the first.
        let recheck = async {
            let _turn = logins.session_recheck.lock().await;
            if !logins.live.is_watched(&identity) {
                let user = LiveUser {
                    identities: vec![Arc::downgrade(&identity)],
                    confirmed_at: Instant::now(),
                };
                let users = [(assertion.name.clone(), user)];
                logins.recheck_users(&provider, &users).await;
                logins.live.watch(&identity);
            }
        };
        if tokio::time::timeout(TIMEOUT, recheck).await.is_err() {
            logins.live.watch(&identity);
        }
    }

    /// Includes the identity of a session in the rechecks, if it is from the directory.
    pub(crate) fn watch_session_identity(&self, identity: &Arc<ExternalIdentity>) {
        if self.ldap_provider_of(identity).is_some() {
            self.ldap.live.watch(identity);
        }
    }

    /// A store that cannot be read gives `None`, and then no identity is admitted either.
    fn ldap_provider_of(&self, identity: &ExternalIdentity) -> Option<LdapProvider> {
        let provider = self.ldap_provider().ok()??;
        if provider.name() == identity.assertion().name.provider() {
            Some(provider)
        } else {
            None
        }
    }
}

/// Rechecks the identities of the directory until the node stops.
pub async fn keep(access: Arc<Access>) {
    let rechecking = async {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            recheck_all(&access).await;
        }
    };
    access.log.stopping().run_until_cancelled(rechecking).await;
}

async fn recheck_all(access: &Access) {
    let logins = &access.ldap;
    logins.attempts.remove_old_results();

    // An identity that is created during the round is newer than its results, and is not judged by them.
    let users = logins.live.snapshot();
    match access.ldap_provider() {
        Ok(Some(provider)) => logins.recheck_users(&provider, &users).await,
        Ok(None) => logins.is_failing.store(false, Ordering::Relaxed),
        // The failure has been logged. No identity is admitted while the store cannot be read.
        Err(_) => {}
    }
    logins.withdraw_unconfirmed();
}

impl LdapLogins {
    /// Uses one connection for all users. After an error, it continues with a new one, so that one
    /// entry cannot prevent the recheck of the others.
    async fn recheck_users(&self, provider: &LdapProvider, users: &[(ExternalName, LiveUser)]) {
        let (stored, _) = provider.parts();
        let mut remaining = users.iter();
        let mut failure = None;
        // While the directory is reported as failing, connect even without users, to notice its return.
        let mut must_connect = !users.is_empty() || self.is_failing.load(Ordering::Relaxed);
        while must_connect {
            let mut client = match within_timeout(provider.connect()).await {
                Ok(client) => client,
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            };
            match self.recheck_on(&mut client, stored, &mut remaining).await {
                Ok(()) => {
                    let _ = tokio::time::timeout(TIMEOUT, client.close()).await;
                }
                Err(error) => failure = Some(error),
            }
            must_connect = remaining.len() > 0;
            // A slow round must not prolong the time for which an identity lasts.
            self.withdraw_unconfirmed();
        }
        self.note_availability(provider.name(), failure.as_ref());
    }

    /// Rechecks users until the first error.
    async fn recheck_on(
        &self,
        client: &mut Client<'_>,
        provider: &StoredProvider,
        users: &mut std::slice::Iter<'_, (ExternalName, LiveUser)>,
    ) -> Result<(), Error> {
        for (name, user) in users {
            let groups = within_timeout(current_groups(client, name)).await?;
            for identity in user.identities.iter().filter_map(Weak::upgrade) {
                if let Some(cause) = objection(provider, identity.assertion(), groups.as_deref()) {
                    self.withdraw(&identity, cause);
                }
            }
            self.live.confirm(name);
        }
        Ok(())
    }

    fn withdraw_unconfirmed(&self) {
        for (_, user) in self.live.snapshot() {
            if user.confirmed_at.elapsed() < OUTAGE_MAX {
                continue;
            }
            for identity in user.identities.iter().filter_map(Weak::upgrade) {
                self.withdraw(&identity, "the directory has been unavailable for too long");
            }
        }
    }

    fn withdraw(&self, identity: &ExternalIdentity, cause: &'static str) {
        identity.withdraw();
        self.statistics.lock().withdrawn += 1;
        let name = identity.assertion().name.as_str();
        tracing::info!(name, cause, "ending the calls of an LDAP user");
    }
}

/// Returns the mapped groups of a user, or `None` if the directory no longer has the user.
async fn current_groups(
    client: &mut Client<'_>,
    name: &ExternalName,
) -> Result<Option<Vec<String>>, Error> {
    match client.find_subject(name.subject()).await? {
        Lookup::Found(user) => Ok(Some(client.mapped_groups(&user).await?)),
        Lookup::Missing(_) => Ok(None),
    }
}

/// Returns the reason why an assertion no longer holds, given the result of [`current_groups`].
fn objection(
    provider: &StoredProvider,
    assertion: &Assertion,
    groups: Option<&[String]>,
) -> Option<&'static str> {
    if assertion.settings_revision != provider.settings_revision {
        return Some("the settings of the provider have changed");
    }
    let Some(groups) = groups else {
        return Some("the directory no longer has the user");
    };
    // A group whose mapping was removed already grants nothing.
    let mappings = &provider.definition.groups;
    let asserted = assertion.provider_groups.iter();
    let still_mapped = asserted.filter(|group| mappings.contains_key(*group));
    if still_mapped.eq(groups) {
        None
    } else {
        Some("the user's groups have changed")
    }
}

#[cfg(test)]
mod tests {
    use annals_identity::Provider;

    use super::*;

    fn provider() -> StoredProvider {
        let text = "name = 'corp'
            groups = { 'cn=a' = ['a'], 'cn=b' = ['b'] }
            [ldap]
            url = 'ldaps://ldap.example.com'
            bind_dn = 'cn=annals'
            bind_password_file = 'password'
            user_base = 'dc=example'";
        StoredProvider {
            settings_revision: 0,
            definition: Provider::from_toml(text).expect("valid"),
        }
    }

    fn assertion(subject: &str, groups: &[String]) -> Assertion {
        let name = ExternalName::new("corp", subject).expect("valid");
        provider().assertion(name, groups.to_vec(), Some(1), None)
    }

    #[test]
    fn only_a_change_in_the_directory_is_an_objection() {
        let mut provider = provider();
        let both = ["cn=a".to_owned(), "cn=b".to_owned()];
        let ann = assertion("ann", &both);
        assert_eq!(objection(&provider, &ann, Some(&both)), None);
        assert!(objection(&provider, &ann, Some(&both[..1])).is_some());
        assert!(objection(&provider, &ann, None).is_some());

        provider.definition.groups.remove("cn=b");
        assert_eq!(objection(&provider, &ann, Some(&both[..1])), None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_identity_outlasts_an_outage_only_for_a_limited_time() {
        let logins = LdapLogins::default();
        let ann = ExternalIdentity::new(assertion("ann", &[]));
        let bob = ExternalIdentity::new(assertion("bob", &[]));
        logins.live.watch(&ann);
        logins.live.watch(&bob);

        tokio::time::advance(OUTAGE_MAX - RECHECK_INTERVAL).await;
        logins.withdraw_unconfirmed();
        assert!(!ann.is_withdrawn());
        logins.live.confirm(&bob.assertion().name);

        tokio::time::advance(RECHECK_INTERVAL).await;
        logins.withdraw_unconfirmed();
        assert!(ann.is_withdrawn() && !bob.is_withdrawn());

        drop(bob);
        assert!(logins.live.snapshot().is_empty());
    }
}
