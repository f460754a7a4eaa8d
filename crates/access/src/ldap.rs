//! Logins that an LDAP directory checks: those with a password whose name is not a local account.
//!
//! # Invariants
//! - The directory never receives an API key, a ticket, a token, or the credentials for a local account.
//! - Guesses are throttled by the subject of the entry, before the bind. A directory matches `ANN` to
//!   `ann`, so a limit by login name could be bypassed.
//! - A result is cached only for the address that it was checked for. No other address can use the cache
//!   to test a guess.
//! - All requests with the same credentials from one address wait for one check. One address cannot
//!   occupy all connections, or the whole queue.
//! - An identity has no expiry. It lasts until the directory no longer confirms it (`recheck`).

mod attempts;
mod recheck;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annals_core::access::external::ExternalName;
use annals_identity::ldap::{self, Client, Error, Lookup, NoUser};
use annals_identity::{Secrets, definition};
use annals_log::{Caller, ExternalIdentity, Failure};
use parking_lot::Mutex;

pub use self::attempts::CACHE_TTL;
use self::attempts::{Attempt, Attempts};
use self::recheck::LiveIdentities;
pub use self::recheck::keep;
use crate::authentication::known;
use crate::credentials::{self, Credentials};
use crate::external::Rejection;
use crate::proofs::Secret;
use crate::providers::{ProviderSet, StoredProvider};
use crate::session_token::unix_seconds;
use crate::throttle::Throttle;
use crate::{Access, api_key};

/// The time that an LDAP directory has for one login. A login waits at most as long for its turn.
/// Limit (credentials): UNAVAILABLE.
pub const TIMEOUT: Duration = Duration::from_secs(3);

/// What has happened since [`Access::take_ldap_statistics`] was last called.
#[derive(Clone, Copy, Debug, Default)]
pub struct Statistics {
    /// Checks in which the directory accepted the password.
    pub accepted: u64,
    /// Checks that found no user or a wrong password, or were throttled.
    pub rejected: u64,
    /// Checks for which the directory was unavailable.
    pub unavailable: u64,
    /// Identities that the directory no longer confirmed.
    pub withdrawn: u64,
}

/// The state of LDAP logins on a node.
#[derive(Default)]
pub(crate) struct LdapLogins {
    attempts: Attempts,
    throttle: Throttle,
    live: LiveIdentities,
    /// Held during the first recheck of a session, so that those use one connection at a time.
    session_recheck: tokio::sync::Mutex<()>,
    statistics: Mutex<Statistics>,
    /// True if the latest use of the directory has failed.
    is_failing: AtomicBool,
}

/// The result of a check of credentials.
#[derive(Clone)]
enum Verdict {
    Accepted(Arc<ExternalIdentity>),
    NoUser(NoUser),
    WrongPassword(ExternalName),
    Throttled(ExternalName),
    Overloaded,
    Unavailable,
}

/// The directory of the cluster, as of one revision of `$providers`.
#[derive(Clone)]
struct LdapProvider {
    providers: Arc<ProviderSet>,
    secrets: Secrets,
}

impl LdapProvider {
    fn parts(&self) -> (&StoredProvider, &definition::Ldap) {
        self.providers.ldap().expect("checked on construction")
    }

    fn name(&self) -> &str {
        &self.parts().0.definition.name
    }

    async fn connect(&self) -> Result<Client<'_>, Error> {
        let (stored, settings) = self.parts();
        Client::connect(&stored.definition, settings, &self.secrets).await
    }
}

impl Access {
    /// Authenticates credentials whose login name has no stored account. Returns `None` if they are
    /// not for a directory.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`], which is audited, [`Failure::ProviderUnavailable`] or
    /// [`Failure::Overloaded`].
    pub(crate) async fn prove_ldap(
        &self,
        secret: Secret,
        given: &Credentials,
        address: Option<SocketAddr>,
    ) -> Result<Option<Caller>, Failure> {
        let Some(provider) = self.ldap_provider()? else {
            return Ok(None);
        };
        if self.resembles_account(&given.login)? || !may_send_to_directory(&given.password) {
            return Ok(None);
        }

        let key = (secret, address.map(|address| address.ip()));
        let is_usable = |identity: &ExternalIdentity| !self.needs_new_bind(identity);
        let verdict = self.ldap.verdict(key, given, &provider, is_usable).await?;

        let (name, why) = match verdict {
            Verdict::Accepted(identity) => {
                return self.admit_assertion(identity, None, address).map(Some);
            }
            Verdict::Overloaded => return Err(Failure::Overloaded),
            Verdict::Unavailable => {
                return Err(Failure::ProviderUnavailable(provider.name().to_owned()));
            }
            Verdict::NoUser(reason) => (given.login.clone(), reason.to_string()),
            Verdict::WrongPassword(name) => {
                let why = "the directory rejected the password";
                (name.into(), why.to_owned())
            }
            Verdict::Throttled(name) => {
                let why = "too many wrong passwords from this address";
                (name.into(), why.to_owned())
            }
        };
        let rejected = known(name, None, address);
        self.log.audit().denied(&rejected, "authenticate", "", &why);
        Err(Failure::Unauthenticated)
    }

    /// Returns true if a login name is that of a local account, or becomes it without surrounding spaces
    /// or in its plain spelling. The password is then probably that account's.
    fn resembles_account(&self, login: &str) -> Result<bool, Failure> {
        let trimmed = login.trim();
        for name in [login, trimmed, &plain_spelling(trimmed)] {
            // The leader may not have created a declared account yet.
            let is_declared = self.users_file().is_some_and(|file| file.declares(name));
            let stored = self.directory.accounts.find(self.log.store(), name)?;
            if is_declared || stored.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the name of the identity for credentials that the directory has accepted recently.
    pub(crate) fn proved_ldap_login(&self, secret: &Secret) -> Option<String> {
        let identity = self.ldap.attempts.recently_accepted(secret)?;
        let principal = self.directory.external_principal(&self.log, &identity);
        Some(principal.ok()?.name.clone())
    }

    /// Returns the reason why this node cannot use an LDAP provider, or `None` if it can connect, bind
    /// as the service account, and search.
    pub async fn ldap_problem(&self, provider: &StoredProvider) -> Option<String> {
        let settings = provider.definition.ldap.as_ref()?;
        let probe = async {
            let mut client = Client::connect(&provider.definition, settings, &self.secrets).await?;
            client.check_bases().await?;
            client.close().await;
            Ok(())
        };
        let result = within_timeout(probe).await;
        result.err().map(|error| error.to_string())
    }

    /// Returns a warning if an LDAP provider maps a group that the directory does not show.
    ///
    /// This is not part of [`Access::ldap_problem`], because logins still work, and a service account
    /// that reads `memberOf` need not see any group.
    pub async fn ldap_mapping_warning(&self, provider: &StoredProvider) -> Option<String> {
        let settings = provider.definition.ldap.as_ref()?;
        let search = async {
            let mut client = Client::connect(&provider.definition, settings, &self.secrets).await?;
            let missing = client.missing_groups().await?;
            client.close().await;
            Ok(missing)
        };
        match within_timeout(search).await {
            Ok(missing) if missing.is_empty() => None,
            Ok(missing) => Some(format!(
                "these mapped groups do not exist, or the service account cannot see them: {}",
                missing.join("; ")
            )),
            Err(error) => Some(format!("the mapped groups were not checked: {error}")),
        }
    }

    /// Returns the counts since the previous call, and resets them.
    pub fn take_ldap_statistics(&self) -> Statistics {
        std::mem::take(&mut *self.ldap.statistics.lock())
    }

    /// Returns true if the latest login or recheck could not use the directory.
    pub fn is_ldap_failing(&self) -> bool {
        self.ldap.is_failing.load(Ordering::Relaxed)
    }

    fn ldap_provider(&self) -> Result<Option<LdapProvider>, Failure> {
        let providers = self.providers()?;
        if providers.ldap().is_none() {
            return Ok(None);
        }
        Ok(Some(LdapProvider {
            providers,
            secrets: self.secrets.clone(),
        }))
    }

    /// Returns true if a cached identity has ended, but its password may give a new one.
    fn needs_new_bind(&self, identity: &ExternalIdentity) -> bool {
        match self.directory.external_principal(&self.log, identity) {
            Err(Rejection::Withdrawn) => true,
            // Another bind within the same second would be rejected too.
            Err(Rejection::Revoked) => identity.assertion().issued_at != Some(unix_seconds()),
            Ok(_) | Err(_) => false,
        }
    }
}

impl LdapLogins {
    /// Asks the directory, and records the result.
    async fn check(&self, attempt: &Attempt) -> Verdict {
        // A long queue says nothing about the directory: one address can fill its own.
        let waiting = self.attempts.wait_for_connection(attempt);
        let Ok(_permits) = tokio::time::timeout(TIMEOUT, waiting).await else {
            return Verdict::Overloaded;
        };
        let result = within_timeout(self.ask_directory(attempt)).await;
        self.note_availability(attempt.provider.name(), result.as_ref().err());
        let verdict = result.unwrap_or(Verdict::Unavailable);

        let mut statistics = self.statistics.lock();
        match &verdict {
            Verdict::Accepted(_) => statistics.accepted += 1,
            Verdict::NoUser(_) | Verdict::WrongPassword(_) | Verdict::Throttled(_) => {
                statistics.rejected += 1;
            }
            Verdict::Overloaded | Verdict::Unavailable => statistics.unavailable += 1,
        }
        verdict
    }

    async fn ask_directory(&self, attempt: &Attempt) -> Result<Verdict, Error> {
        let mut client = attempt.provider.connect().await?;
        let verdict = self.verify(&mut client, attempt).await?;
        client.close().await;
        Ok(verdict)
    }

    async fn verify(&self, client: &mut Client<'_>, attempt: &Attempt) -> Result<Verdict, Error> {
        let user = match client.find_login(&attempt.login).await? {
            Lookup::Found(user) => user,
            Lookup::Missing(reason) => return Ok(Verdict::NoUser(reason)),
        };

        // Bind as the user. Guesses from its address must not lock out a client that is in use.
        let source = (user.name.as_str().to_owned(), attempt.address);
        if !attempt.was_accepted && self.throttle.is_throttled(&source) {
            return Ok(Verdict::Throttled(user.name));
        }
        let issued_at = unix_seconds();
        if !client.check_password(&user, &attempt.password).await? {
            if !attempt.was_wrong {
                self.throttle.count_failure(source);
            }
            return Ok(Verdict::WrongPassword(user.name));
        }
        if !attempt.was_accepted {
            self.throttle.reset(&source);
        }

        // Two entries with one subject would share their permissions and revocations. This is also
        // the search with which the identity is rechecked.
        let user = match client.find_subject(user.name.subject()).await? {
            Lookup::Found(found) if found.is_same_entry(&user) => found,
            Lookup::Found(_) => return Ok(Verdict::NoUser(NoUser::Ambiguous)),
            Lookup::Missing(reason) => return Ok(Verdict::NoUser(reason)),
        };
        let groups = client.mapped_groups(&user).await?;

        let (stored, _) = attempt.provider.parts();
        let assertion = stored.assertion(user.name, groups, Some(issued_at), None);
        let identity = ExternalIdentity::new(assertion);
        self.live.watch(&identity);
        Ok(Verdict::Accepted(identity))
    }

    /// Logs the start and the end of an outage, but not each request that fails during it.
    fn note_availability(&self, provider: &str, error: Option<&Error>) {
        let was_failing = self.is_failing.swap(error.is_some(), Ordering::Relaxed);
        match error {
            Some(error) if !was_failing => {
                tracing::warn!(provider, %error, "cannot use the LDAP directory");
            }
            None if was_failing => tracing::info!(provider, "the LDAP directory responds again"),
            Some(_) | None => {}
        }
    }
}

async fn within_timeout<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let result = tokio::time::timeout(TIMEOUT, work).await;
    result.unwrap_or(Err(Error::Timeout))
}

/// Returns a login name in lower case, with ASCII in the place of full-width characters and ligatures. A directory
/// ignores these differences, which result from the wrong keyboard mode or from copying typeset text.
fn plain_spelling(login: &str) -> String {
    const FULL_WIDTH_OFFSET: u32 = 0xfee0;
    const LIGATURES: [(char, &str); 8] = [
        ('\u{133}', "ij"),
        ('\u{fb00}', "ff"),
        ('\u{fb01}', "fi"),
        ('\u{fb02}', "fl"),
        ('\u{fb03}', "ffi"),
        ('\u{fb04}', "ffl"),
        ('\u{fb05}', "st"),
        ('\u{fb06}', "st"),
    ];
    let narrow = |character: char| match character {
        '\u{ff01}'..='\u{ff5e}' => {
            char::from_u32(u32::from(character) - FULL_WIDTH_OFFSET).unwrap_or(character)
        }
        _ => character,
    };
    let narrowed: String = login.chars().map(narrow).collect();
    let mut plain = narrowed.to_lowercase();
    for (ligature, letters) in LIGATURES {
        plain = plain.replace(ligature, letters);
    }
    plain
}

/// Returns false for a secret that is valid elsewhere. A mistyped login name must not reveal it to the
/// directory.
fn may_send_to_directory(password: &str) -> bool {
    let is_secret = password.starts_with(api_key::PREFIX) || credentials::contains_secret(password);
    ldap::is_possible_password(password) && !is_secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plain_spelling_has_no_capitals_and_no_full_width_characters() {
        for login in ["ops-1", "OPS-1", "\u{ff2f}\u{ff50}s\u{ff0d}\u{ff11}"] {
            assert_eq!(plain_spelling(login), "ops-1");
        }
        assert_eq!(plain_spelling("\u{ff01}\u{ff5e}é"), "!~é");
    }

    #[test]
    fn the_plain_spelling_has_no_ligatures() {
        assert_eq!(
            plain_spelling("O\u{fb03}ce-\u{fb01}nance"),
            "office-finance"
        );
    }

    #[test]
    fn only_ordinary_passwords_are_sent_to_the_directory() {
        for password in ["", "\0", "annals_00_00", "annals-ticket.AA", "eyJh.e30.AA"] {
            assert!(!may_send_to_directory(password), "{password:?}");
        }
        for password in [" ", "annals", "a.b.c"] {
            assert!(may_send_to_directory(password), "{password:?}");
        }
    }
}
