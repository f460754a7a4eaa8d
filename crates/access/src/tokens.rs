//! Bearer tokens: from an `authorization` header to a caller.
//!
//! The first request with a token verifies it, and later ones find it in a cache. Either way the
//! request then passes [`Access::admit_assertion`], which applies mappings and revocations.
//!
//! # Invariants
//! - A cached token is used only while `$providers` is unchanged and its key is not withdrawn.
//! - When a key is withdrawn, so is every identity that it has verified, even one that has left the
//!   cache. That ends its open calls.
//! - Tokens that fail take a bounded share of one processor ([`throttle`]). They never delay a cached
//!   token or a password.
//! - Every invalid token gets the same error. The reason is in the audit trail.

mod header;
mod issuers;
mod throttle;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use annals_core::Revision;
use annals_core::access::external::ExternalName;
use annals_identity::definition::Oidc;
use annals_identity::oidc::{Claims, Issuer, Key, KeyLookup, Token, TokenError};
use annals_log::{Caller, ExternalIdentity, Failure};
use parking_lot::Mutex;

pub(crate) use self::header::TokenHeader;
pub use self::issuers::TokenStatistics;
use self::issuers::{Issuers, KnownIssuer};
use self::throttle::Throttle;
use crate::Access;
use crate::proofs::{LruCache, Secret};
use crate::providers::StoredProvider;
use crate::session_token::unix_seconds;

/// The interval at which keys are checked for being due, and identities for being withdrawn.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);

/// For how long a token with an unknown issuer waits until this node has caught up with the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a node for all OIDC providers.
pub(crate) struct Tokens {
    issuers: Issuers,
    /// The key is the hash of the header.
    cache: LruCache<Secret, Arc<CachedToken>>,
    /// Every identity that is still in use, and the key that has verified it.
    signed: Mutex<Vec<(Weak<ExternalIdentity>, Arc<Key>)>>,
    throttle: Throttle,
}

/// An access token with a valid signature and valid claims. Its identity has not been admitted yet.
pub struct VerifiedToken {
    /// The argument for [`Access::admit_assertion`].
    pub identity: Arc<ExternalIdentity>,
    /// All claims of the token.
    pub claims: Claims,
    /// The claim `exp`, in seconds since 1970.
    pub expires_at: u64,
}

struct CachedToken {
    identity: Arc<ExternalIdentity>,
    key: Arc<Key>,
    /// The revision of `$providers` with which the token was verified.
    providers: Option<Revision>,
    lifetime: Lifetime,
}

/// The times at which a token stops working, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
struct Lifetime {
    /// The claim `exp`.
    expires_at: u64,
    /// No call starts from this time on.
    skew_ends_at: u64,
    /// The calls that started before `expires_at` end at this time.
    grace_ends_at: u64,
}

/// The reason why one attempt has not verified a token.
enum Unverified {
    /// The token is invalid. The provider is known if the issuer is.
    Invalid(TokenError, Option<Arc<KnownIssuer>>),
    /// No provider has the issuer, as far as this node has applied the log.
    UnknownIssuer,
    /// The provider did not list the key at the latest fetch.
    UnknownKey(Arc<KnownIssuer>),
    /// The provider's current keys are not known.
    KeysUnavailable(Arc<KnownIssuer>),
    /// The store cannot be read.
    Store(Failure),
}

impl Tokens {
    /// `data` is the data directory, in which copies of the keys are stored.
    pub(crate) fn new(data: &Path) -> Self {
        Tokens {
            issuers: Issuers::new(data),
            cache: LruCache::default(),
            signed: Mutex::default(),
            throttle: Throttle::default(),
        }
    }

    /// Withdraws the identities whose key was withdrawn, and forgets those that nobody uses.
    fn withdraw_identities(&self) {
        self.signed.lock().retain(|(identity, key)| {
            let Some(identity) = identity.upgrade() else {
                return false;
            };
            if key.is_withdrawn() {
                identity.withdraw();
            }
            !identity.is_withdrawn()
        });
    }
}

impl Lifetime {
    fn new(expires_at: u64, oidc: &Oidc) -> Self {
        Lifetime {
            expires_at,
            skew_ends_at: expires_at.saturating_add(oidc.clock_skew_seconds),
            grace_ends_at: expires_at.saturating_add(oidc.expiry_grace_seconds),
        }
    }

    /// Returns the time after which no call continues.
    fn valid_until(self) -> u64 {
        self.skew_ends_at.max(self.grace_ends_at)
    }

    /// Returns the time at which a call that starts now ends. One that only the tolerance for clock
    /// skew admits must not end at once, or its client would reconnect in a loop.
    fn end_of_call(self, now: u64) -> SystemTime {
        let end = if now < self.expires_at {
            self.grace_ends_at
        } else {
            self.valid_until()
        };
        UNIX_EPOCH + Duration::from_secs(end)
    }
}

impl Access {
    /// Authenticates a caller with a token.
    ///
    /// # Errors
    /// As [`Access::verify_access_token`] and [`Access::admit_assertion`].
    pub(crate) async fn prove_token(
        &self,
        header: TokenHeader<'_>,
        address: Option<SocketAddr>,
    ) -> Result<Caller, Failure> {
        let digest = header.digest();
        let token = match self.cached_token(&digest) {
            Some(token) => token,
            // The future is boxed so that it does not enlarge that of every request.
            None => Box::pin(self.verify_and_cache(header, digest, address)).await?,
        };
        let expires = token.lifetime.end_of_call(unix_seconds());
        self.admit_assertion(token.identity.clone(), Some(expires), address)
    }

    /// Returns the name of a token's identity, if the token is cached and would be admitted.
    pub(crate) fn proved_token_name(&self, header: TokenHeader<'_>) -> Option<String> {
        let token = self.tokens.cache.get(&header.digest())?;
        let principal = self
            .directory
            .external_principal(&self.log, &token.identity);
        Some(principal.ok()?.name.clone())
    }

    /// Verifies an access token of any provider. It does not use the cache.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`], which is audited: the token is invalid.
    /// [`Failure::ProviderUnavailable`]: the provider's keys are not known. [`Failure::NotReady`]: this
    /// node does not know the issuer, and cannot reach the leader. [`Failure::Overloaded`]: too many
    /// tokens are waiting.
    pub async fn verify_access_token(
        &self,
        token: &str,
        address: Option<SocketAddr>,
    ) -> Result<VerifiedToken, Failure> {
        let (verified, claims) = self
            .verify(address, || self.try_access_token(token))
            .await?;
        Ok(VerifiedToken {
            identity: verified.identity,
            claims,
            expires_at: verified.lifetime.expires_at,
        })
    }

    /// Verifies an ID token that a provider has issued to a client, and returns its claims. The caller
    /// must compare the nonce.
    ///
    /// # Errors
    /// As [`Access::verify_access_token`].
    pub async fn verify_id_token(
        &self,
        provider: &StoredProvider,
        token: &str,
        client_id: &str,
        address: Option<SocketAddr>,
    ) -> Result<Claims, Failure> {
        let Some(oidc) = &provider.definition.oidc else {
            return Err(Failure::ProviderNotFound(provider.definition.name.clone()));
        };
        let known = self.tokens.issuers.get(provider, oidc, &self.secrets);
        let attempt = || {
            let invalid = |error| Unverified::Invalid(error, Some(known.clone()));
            let token = Token::parse(token).map_err(invalid)?;
            let checked = token
                .claims()
                .check_id_token(oidc, client_id, unix_seconds());
            checked.map_err(invalid)?;
            verify_signature(&known, &token)?;
            Ok(token.into_claims())
        };
        self.verify(address, attempt).await
    }

    /// Returns the keys and endpoints of a provider. `None` if it is not an OIDC provider.
    pub fn issuer(&self, provider: &StoredProvider) -> Option<Arc<Issuer>> {
        let oidc = provider.definition.oidc.as_ref()?;
        let known = self.tokens.issuers.get(provider, oidc, &self.secrets);
        Some(known.issuer.clone())
    }

    /// Returns the numbers that metrics report for each OIDC provider.
    pub fn token_statistics(&self) -> Vec<TokenStatistics> {
        self.tokens.issuers.statistics()
    }

    fn cached_token(&self, digest: &Secret) -> Option<Arc<CachedToken>> {
        let token = self.tokens.cache.get(digest)?;
        let is_current = token.providers == self.providers().ok()?.revision
            && !token.key.is_withdrawn()
            && unix_seconds() < token.lifetime.skew_ends_at;
        if is_current { Some(token) } else { None }
    }

    async fn verify_and_cache(
        &self,
        header: TokenHeader<'_>,
        digest: Secret,
        address: Option<SocketAddr>,
    ) -> Result<Arc<CachedToken>, Failure> {
        let attempt = || {
            // Another request may have verified the token while this one waited.
            if let Some(token) = self.cached_token(&digest) {
                return Ok(token);
            }
            let text = header
                .token()
                .map_err(|error| Unverified::Invalid(error, None))?;
            let (token, _) = self.try_access_token(&text)?;
            let token = Arc::new(token);
            self.tokens.cache.insert(digest, token.clone());
            Ok(token)
        };
        self.verify(address, attempt).await
    }

    /// Repeats an attempt after fetching what it lacks: first the providers, then the keys. Waiting
    /// happens between attempts, so that a provider that hangs does not delay the tokens of others.
    async fn verify<T>(
        &self,
        address: Option<SocketAddr>,
        attempt: impl Fn() -> Result<T, Unverified>,
    ) -> Result<T, Failure> {
        let throttle = &self.tokens.throttle;
        let client_ip = address.map(|address| address.ip());
        let mut result = throttle.run(client_ip, &attempt).await?;

        // The provider may be so new that this node has not applied it yet.
        if matches!(result, Err(Unverified::UnknownIssuer)) {
            let barrier = self.log.read_barrier(Instant::now() + CATCH_UP_TIMEOUT);
            barrier.await.map_err(|_| Failure::NotReady)?;
            result = throttle.run(client_ip, &attempt).await?;
        }

        // The provider may have rotated its keys.
        if let Err(Unverified::UnknownKey(known) | Unverified::KeysUnavailable(known)) = &result {
            let issuer = known.issuer.clone();
            issuer.refresh_for_missing_key().await;
            result = throttle.run(client_ip, &attempt).await?;
        }

        result.map_err(|unverified| self.reject_token(unverified, address))
    }

    /// Verifies an access token with the providers and keys that this node has now.
    fn try_access_token(&self, text: &str) -> Result<(CachedToken, Claims), Unverified> {
        let token = Token::parse(text).map_err(|error| Unverified::Invalid(error, None))?;
        let providers = self.providers().map_err(Unverified::Store)?;
        let Some(issuer) = token.claims().string("/iss") else {
            return Err(Unverified::Invalid(TokenError::Claim("iss"), None));
        };
        let (provider, oidc) = providers
            .with_issuer(issuer)
            .ok_or(Unverified::UnknownIssuer)?;
        let known = self.tokens.issuers.get(provider, oidc, &self.secrets);
        let invalid = |error| Unverified::Invalid(error, Some(known.clone()));

        // The claims come first: checking them is cheap, and needs no key.
        let checked = token.claims().check_access_token(oidc, unix_seconds());
        let claims = checked.map_err(invalid)?;
        let name = ExternalName::new(&provider.definition.name, &claims.subject)
            .map_err(|_| invalid(TokenError::Claim("at subject_claim")))?;
        let key = verify_signature(&known, &token)?;

        let lifetime = Lifetime::new(claims.expires_at, oidc);
        let valid_until = Some(lifetime.valid_until());
        let assertion = provider.assertion(name, claims.groups, claims.issued_at, valid_until);
        let identity = ExternalIdentity::new(assertion);
        let signed = (Arc::downgrade(&identity), key.clone());
        self.tokens.signed.lock().push(signed);

        let verified = CachedToken {
            identity,
            key,
            providers: providers.revision,
            lifetime,
        };
        Ok((verified, token.into_claims()))
    }

    /// Counts and audits a token that could not be verified, and returns the error for its caller.
    fn reject_token(&self, unverified: Unverified, address: Option<SocketAddr>) -> Failure {
        let (error, known) = match unverified {
            Unverified::Invalid(error, known) => (error, known),
            Unverified::UnknownIssuer => (TokenError::Issuer, None),
            Unverified::UnknownKey(known) => (TokenError::UnknownKey, Some(known)),
            Unverified::KeysUnavailable(known) => {
                known.count_unavailable();
                return Failure::ProviderUnavailable(known.name.clone());
            }
            Unverified::Store(failure) => return failure,
        };
        if let Some(known) = &known {
            known.count_rejected();
        }

        // The entry names no user, because anybody could have written the token's subject.
        let anonymous = self.without_secret(None, address);
        let provider = known.as_ref().map_or("", |known| known.name.as_str());
        let audit = self.log.audit();
        audit.denied(&anonymous, "authenticate", provider, &error.to_string());
        Failure::Unauthenticated
    }
}

/// Verifies the signature of a token, and returns the key that has made it.
fn verify_signature(known: &Arc<KnownIssuer>, token: &Token<'_>) -> Result<Arc<Key>, Unverified> {
    let key = match known.issuer.key(token) {
        KeyLookup::Found(key) => key,
        KeyLookup::Unknown => return Err(Unverified::UnknownKey(known.clone())),
        KeyLookup::Unavailable => return Err(Unverified::KeysUnavailable(known.clone())),
    };
    key.verify(token)
        .map_err(|error| Unverified::Invalid(error, Some(known.clone())))?;
    known.count_verified();
    Ok(key)
}

/// Keeps the keys of all OIDC providers current, until the process stops.
pub async fn keep(access: Arc<Access>) {
    let maintaining = async {
        loop {
            // A store that cannot be read was logged, and must not look like a removal of all providers.
            if let Ok(providers) = access.providers() {
                access.tokens.issuers.maintain(&providers, &access.secrets);
            }
            access.tokens.withdraw_identities();
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        }
    };
    let _: Option<()> = access.log.stopping().run_until_cancelled(maintaining).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_skew_extends_only_calls_that_start_after_expiry() {
        let lifetime = Lifetime {
            expires_at: 100,
            skew_ends_at: 130,
            grace_ends_at: 105,
        };
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(lifetime.end_of_call(99), at(105));
        assert_eq!(lifetime.end_of_call(100), at(130));
    }
}
