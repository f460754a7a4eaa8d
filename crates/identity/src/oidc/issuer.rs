//! The state that a node keeps for one OIDC provider: its signing keys and its discovery document.
//!
//! # Invariants
//! - Looking up a key never waits for the provider.
//! - At most one fetch of the keys runs at a time. It runs in its own task, so a caller that gives up
//!   does not cancel it.
//! - Tokens cause at most one fetch per [`REFRESH_INTERVAL_MIN`], whatever keys they name.
//! - A failed fetch changes no key. Keys are withdrawn when the provider stops listing them, or when it
//!   has not confirmed them for [`KEYS_AGE_MAX`].

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::Instant;
use url::Url;
use zeroize::Zeroizing;

use super::key_copy::KeyCopy;
use super::{Discovery, FetchError, FormResponse, Http, Key, KeySet, Token};
use crate::Secrets;
use crate::definition::Oidc;

/// The interval at which keys and the discovery document are fetched.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// The minimum interval between fetches of a provider's keys that unknown key ids cause. It is also the
/// delay after a failed fetch.
/// Limit (identity): UNAUTHENTICATED.
pub const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// For how long keys are used after the provider has last listed them.
pub const KEYS_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The interval at which `jwks_file` is read.
const FILE_INTERVAL: Duration = Duration::from_secs(1);

/// For how long a failure of discovery is returned without another request.
const DISCOVERY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// One provider with one set of settings.
pub struct Issuer {
    name: String,
    oidc: Oidc,
    secrets: Secrets,
    copy: KeyCopy,
    state: Mutex<State>,
    /// Held while keys are fetched.
    fetching: Arc<AsyncMutex<()>>,
    /// The latest result of discovery. It is locked while the document is fetched.
    discovered: Arc<AsyncMutex<Option<Discovered>>>,
}

#[derive(Default)]
struct State {
    keys: KeySet,
    /// When the provider last listed `keys`, in seconds since 1970.
    confirmed_at: Option<u64>,
    /// Why the latest fetch has given no keys.
    problem: Option<FetchError>,
    last_started: Option<Instant>,
    last_finished: Option<Instant>,
    /// When a token last caused a fetch. Scheduled fetches do not count, so that they cannot delay
    /// the discovery of a new key.
    last_demanded: Option<Instant>,
    fetches_succeeded: u64,
    fetches_failed: u64,
}

struct Discovered {
    result: Result<Arc<Discovery>, FetchError>,
    valid_until: Instant,
}

/// The result of [`Issuer::key`].
#[derive(Debug)]
pub enum KeyLookup {
    /// The key that the token names.
    Found(Arc<Key>),
    /// The provider did not list such a key at the latest fetch.
    Unknown,
    /// The node has no such key, and does not know the provider's current keys.
    Unavailable,
}

/// The state of an [`Issuer`], for metrics.
#[derive(Clone, Copy, Debug)]
pub struct IssuerStatus {
    /// The number of signing keys in use.
    pub keys: usize,
    /// When the provider last listed them, in seconds since 1970.
    pub confirmed_at: Option<u64>,
    /// True if the latest fetch has given no keys.
    pub is_failing: bool,
    /// The number of fetches that have given keys.
    pub fetches_succeeded: u64,
    /// The number of other fetches.
    pub fetches_failed: u64,
}

impl Issuer {
    /// Creates the state of a provider, with the keys that an earlier process has left in the data
    /// directory. It reads that file, and contacts nobody.
    pub fn new(name: &str, oidc: &Oidc, secrets: &Secrets, data: &Path) -> Arc<Issuer> {
        let copy = KeyCopy::new(data, name, oidc);
        let mut state = State::default();
        if oidc.jwks_file.is_none()
            && let Some((keys, fetched_at)) = copy.read()
            && !is_too_old(fetched_at)
        {
            state.keys = keys;
            state.confirmed_at = Some(fetched_at);
        }
        Arc::new(Issuer {
            name: name.to_owned(),
            oidc: oidc.clone(),
            secrets: secrets.clone(),
            copy,
            state: Mutex::new(state),
            fetching: Arc::default(),
            discovered: Arc::default(),
        })
    }

    /// Looks up the key that a token names.
    pub fn key(&self, token: &Token<'_>) -> KeyLookup {
        let state = self.state.lock();
        match state.keys.find(token) {
            Some(key) => KeyLookup::Found(key),
            None if state.problem.is_some() || state.keys.is_empty() => KeyLookup::Unavailable,
            None => KeyLookup::Unknown,
        }
    }

    /// Fetches the keys because a token names one that is missing, unless the rate limit forbids it.
    /// Concurrent callers share one fetch. On return, look the key up again.
    pub async fn refresh_for_missing_key(self: &Arc<Self>) {
        let asked_at = Instant::now();
        let guard = self.fetching.clone().lock_owned().await;
        {
            let mut state = self.state.lock();
            let is_limited = state
                .last_demanded
                .is_some_and(|at| at.elapsed() < REFRESH_INTERVAL_MIN);
            // A fetch that began earlier may have missed the key. If it has failed, though, the
            // caller has waited long enough.
            let has_just_failed = state.problem.is_some() && state.last_finished >= Some(asked_at);
            if is_limited || has_just_failed || state.last_started > Some(asked_at) {
                return;
            }
            state.last_demanded = Some(Instant::now());
        }
        // The task fails only if the runtime shuts down.
        let _ = tokio::spawn(self.clone().refresh(guard)).await;
    }

    /// Withdraws keys that are too old, and starts a fetch if one is due. Call it every second.
    pub fn maintain(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.confirmed_at.is_some_and(is_too_old) && state.keys.replace(KeySet::default()) {
            tracing::error!(
                provider = self.name,
                "the provider has not confirmed its keys for 24 hours; its tokens cannot be checked"
            );
        }

        let interval = if self.oidc.jwks_file.is_some() {
            FILE_INTERVAL
        } else if state.problem.is_some() || state.keys.is_empty() {
            REFRESH_INTERVAL_MIN
        } else {
            REFRESH_INTERVAL
        };
        let is_due = state
            .last_finished
            .is_none_or(|at| at.elapsed() >= interval);
        if is_due && let Ok(guard) = self.fetching.clone().try_lock_owned() {
            tokio::spawn(self.clone().refresh(guard));
        }
    }

    /// Fetches the keys now, and checks what signing in needs. Only operators may cause this, because
    /// it has no rate limit.
    ///
    /// # Errors
    /// The reason why this node cannot use the provider.
    pub async fn probe(self: &Arc<Self>) -> Result<(), FetchError> {
        let asked_at = Instant::now();
        let guard = self.fetching.clone().lock_owned().await;
        let is_fresh = self.state.lock().last_started > Some(asked_at);
        if !is_fresh {
            let refreshed = tokio::spawn(self.clone().refresh(guard)).await;
            refreshed.map_err(|_| FetchError::Stopping)?;
        }
        let problem = self.state.lock().problem.clone();
        if let Some(problem) = problem {
            return Err(problem);
        }
        self.probe_login().await
    }

    /// Returns the discovery document. It is cached for [`REFRESH_INTERVAL`].
    ///
    /// # Errors
    /// [`FetchError`].
    pub async fn discovery(self: &Arc<Self>) -> Result<Arc<Discovery>, FetchError> {
        let mut discovered = self.discovered.clone().lock_owned().await;
        if let Some(cached) = discovered.as_ref()
            && Instant::now() < cached.valid_until
        {
            return cached.result.clone();
        }

        let issuer = self.clone();
        let fetch = tokio::spawn(async move {
            let result = issuer.discover().await.map(Arc::new);
            let lifetime = match result {
                Ok(_) => REFRESH_INTERVAL,
                Err(_) => DISCOVERY_RETRY_DELAY,
            };
            *discovered = Some(Discovered {
                result: result.clone(),
                valid_until: Instant::now() + lifetime,
            });
            result
        });
        fetch.await.map_err(|_| FetchError::Stopping)?
    }

    /// As [`Http::post_form`], with the provider's `ca_file`.
    ///
    /// # Errors
    /// [`FetchError`].
    pub async fn post_form(
        &self,
        url: &str,
        fields: &[(&str, &str)],
        client: Option<(&str, &str)>,
    ) -> Result<FormResponse, FetchError> {
        self.http().await?.post_form(url, fields, client).await
    }

    /// Returns the numbers that metrics report.
    pub fn status(&self) -> IssuerStatus {
        let state = self.state.lock();
        IssuerStatus {
            keys: state.keys.len(),
            confirmed_at: state.confirmed_at,
            is_failing: state.problem.is_some(),
            fetches_succeeded: state.fetches_succeeded,
            fetches_failed: state.fetches_failed,
        }
    }

    /// Removes the copy of the keys from the data directory, because the provider was deleted.
    pub fn remove_copy(&self) {
        self.copy.remove();
    }

    /// Fetches the keys, and records the result.
    async fn refresh(self: Arc<Self>, _fetching: OwnedMutexGuard<()>) {
        self.state.lock().last_started = Some(Instant::now());
        let result = self.load_keys().await;

        let mut state = self.state.lock();
        let provider = self.name.as_str();
        let problem = match result {
            Ok(keys) => {
                state.confirmed_at = Some(unix_seconds());
                if state.keys.replace(keys) {
                    let keys = state.keys.len();
                    tracing::info!(
                        provider,
                        keys,
                        "the signing keys of a provider have changed"
                    );
                }
                if state.keys.is_empty() {
                    Some(FetchError::NoSigningKey)
                } else {
                    None
                }
            }
            Err(error) => Some(error),
        };

        match (&state.problem, &problem) {
            (None, Some(error)) => {
                tracing::warn!(provider, %error, "cannot get the signing keys of a provider");
            }
            (Some(_), None) => tracing::info!(provider, "the provider is available again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        match problem {
            None => state.fetches_succeeded += 1,
            Some(_) => state.fetches_failed += 1,
        }
        state.problem = problem;
        state.last_finished = Some(Instant::now());
    }

    /// Reads the keys from their file, or downloads them and updates the copy.
    async fn load_keys(self: &Arc<Self>) -> Result<KeySet, FetchError> {
        if let Some(file) = self.oidc.jwks_file.clone() {
            let secrets = self.secrets.clone();
            return blocking(move || Ok(KeySet::parse(&secrets.read(&file)?)?)).await;
        }

        let url = match &self.oidc.jwks_url {
            Some(url) => url.clone(),
            None => {
                let url = self.discovery().await?.jwks_uri.clone();
                url.ok_or(FetchError::NoEndpoint("jwks_uri"))?
            }
        };
        let bearer = self.bearer_for(&url).await?;
        let bearer = bearer.as_ref().map(|token| token.as_str());
        let document = self.http().await?.get(&url, bearer).await?;

        let copy = self.copy.clone();
        blocking(move || {
            let keys = KeySet::parse(&document)?;
            copy.write(&document, unix_seconds());
            Ok(keys)
        })
        .await
    }

    async fn discover(&self) -> Result<Discovery, FetchError> {
        let bearer = self.bearer_for(&self.oidc.issuer).await?;
        let bearer = bearer.as_ref().map(|token| token.as_str());
        self.http().await?.discover(&self.oidc.issuer, bearer).await
    }

    async fn probe_login(self: &Arc<Self>) -> Result<(), FetchError> {
        if self.oidc.console.is_none() && self.oidc.cli.is_none() {
            return Ok(());
        }
        let discovery = self.discovery().await?;
        if discovery.token_endpoint.is_none() {
            return Err(FetchError::NoEndpoint("token_endpoint"));
        }
        if self.oidc.cli.is_some() && discovery.device_authorization_endpoint.is_none() {
            return Err(FetchError::NoEndpoint("device_authorization_endpoint"));
        }
        let Some(console) = &self.oidc.console else {
            return Ok(());
        };
        if discovery.authorization_endpoint.is_none() {
            return Err(FetchError::NoEndpoint("authorization_endpoint"));
        }
        if let Some(file) = console.client_secret_file.clone() {
            let secrets = self.secrets.clone();
            blocking(move || Ok(secrets.read_line(&file)?)).await?;
        }
        Ok(())
    }

    /// Creates a client. The certificates are read each time, so that they can be replaced.
    async fn http(&self) -> Result<Http, FetchError> {
        let secrets = self.secrets.clone();
        let ca_file = self.oidc.ca_file.clone();
        blocking(move || Http::new(secrets.tls_config(ca_file.as_ref())?)).await
    }

    /// Returns the content of `jwks_token_file`, if it may be sent to this URL.
    async fn bearer_for(&self, url: &str) -> Result<Option<Zeroizing<String>>, FetchError> {
        let Some(file) = self.oidc.jwks_token_file.clone() else {
            return Ok(None);
        };
        if !may_receive_bearer(&self.oidc, url) {
            return Ok(None);
        }
        let secrets = self.secrets.clone();
        blocking(move || Ok(Some(secrets.read_line(&file)?))).await
    }
}

/// The token in `jwks_token_file` is the node's own credential. A discovery document must not be able
/// to direct it to a server that the definition does not name.
fn may_receive_bearer(oidc: &Oidc, url: &str) -> bool {
    if oidc.jwks_url.as_deref() == Some(url) {
        return true;
    }
    match (Url::parse(url), Url::parse(&oidc.issuer)) {
        (Ok(url), Ok(issuer)) => url.origin() == issuer.origin(),
        _ => false,
    }
}

/// A time far in the future also counts, because the age is then unknown.
fn is_too_old(confirmed_at: u64) -> bool {
    unix_seconds().abs_diff(confirmed_at) >= KEYS_AGE_MAX.as_secs()
}

fn unix_seconds() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.unwrap_or_default().as_secs()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FetchError> + Send + 'static,
) -> Result<T, FetchError> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|_| FetchError::Stopping)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oidc::keys::tests::document;

    fn oidc(issuer: &str) -> Oidc {
        toml::from_str(&format!("issuer = '{issuer}'\naudience = 'annals'")).expect("valid")
    }

    #[test]
    fn the_copy_is_used_only_for_its_source_and_for_a_day() {
        let data = tempfile::tempdir().expect("a directory");
        let settings = oidc("https://idp");
        let copy = KeyCopy::new(data.path(), "corp", &settings);
        let keys_at_start = |settings: &Oidc| {
            let issuer = Issuer::new("corp", settings, &Secrets::default(), data.path());
            issuer.status().keys
        };

        copy.write(document(&[1, 2]).as_bytes(), unix_seconds() - 23 * 60 * 60);
        assert_eq!(keys_at_start(&settings), 2);
        assert_eq!(keys_at_start(&oidc("https://other")), 0);

        copy.write(document(&[1, 2]).as_bytes(), unix_seconds() - 24 * 60 * 60);
        assert_eq!(keys_at_start(&settings), 0);
    }

    #[tokio::test]
    async fn keys_that_were_not_confirmed_for_a_day_are_withdrawn() {
        let data = tempfile::tempdir().expect("a directory");
        let settings = oidc("https://idp");
        KeyCopy::new(data.path(), "corp", &settings)
            .write(document(&[1]).as_bytes(), unix_seconds());
        let issuer = Issuer::new("corp", &settings, &Secrets::default(), data.path());
        let _no_fetch = issuer.fetching.clone().lock_owned().await;

        issuer.maintain();
        assert_eq!(issuer.status().keys, 1);

        issuer.state.lock().confirmed_at = Some(unix_seconds() - KEYS_AGE_MAX.as_secs());
        issuer.maintain();
        assert_eq!(issuer.status().keys, 0);
    }

    #[test]
    fn the_nodes_token_goes_only_to_servers_that_the_definition_names() {
        let mut settings = oidc("https://idp/realm");
        assert!(may_receive_bearer(&settings, "https://idp:443/keys"));
        for url in [
            "https://idp:6443/keys",
            "https://idp.evil/keys",
            "http://idp/keys",
        ] {
            assert!(!may_receive_bearer(&settings, url), "{url}");
        }
        settings.jwks_url = Some("https://idp:6443/keys".to_owned());
        assert!(may_receive_bearer(&settings, "https://idp:6443/keys"));
    }
}
