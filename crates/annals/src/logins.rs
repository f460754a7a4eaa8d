//! The tokens that `annals auth login` has obtained, and their refresh.
//!
//! Each context has a file `logins/<context>.json` beside `contexts.json`, which only its owner can read.
//!
//! # Invariants
//! - A login records the connection string for which it was obtained, and is used with no other.
//! - A refresh token goes only to the issuer that was recorded at the login. The server has no say in it.
//! - Every change happens under a file lock, and a refresh reads the file again under that lock. A
//!   provider may accept each refresh token only once, and end the login if it sees one twice.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use annals_client::TokenSource;
use annals_identity::login::device::{self, DeviceClient};
use annals_identity::login::{LoginError, Tokens};
use annals_identity::oidc::Http;
use anyhow::{Context as _, anyhow, bail};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::contexts::Contexts;
use crate::failure::Failure;

/// How long before its expiry a token is replaced, in seconds. At most half of its lifetime.
const REFRESH_MARGIN_SECONDS: u64 = 60;

/// The time between two attempts to refresh a token while the provider is down, in seconds.
const RETRY_SECONDS: u64 = 10;

/// The time for which a command waits for the refresh of another one, and how often it looks.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The content of a file. It has no `Debug`, because it contains tokens.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Login {
    /// The connection string of the context at the time of the login.
    pub(crate) server: String,
    pub(crate) client: DeviceClient,
    /// The certificates with which the provider is verified, as an absolute path.
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) access: AccessToken,
    pub(crate) refresh_token: Option<String>,
}

/// An access token. Its times are in seconds since 1970 by this machine's clock, and are `u64::MAX` if
/// the provider has reported no lifetime.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AccessToken {
    pub(crate) token: String,
    refresh_at: u64,
    expires_at: u64,
}

/// The file for the login of one context. It need not exist.
#[derive(Clone)]
pub(crate) struct LoginFile {
    directory: PathBuf,
    context: String,
}

impl AccessToken {
    /// Takes the access token from a response that has just arrived.
    pub(crate) fn of(tokens: &Tokens) -> Self {
        let lifetime = tokens.expires_in.unwrap_or(u64::MAX);
        let expires_at = now().saturating_add(lifetime);
        AccessToken {
            token: tokens.access_token.to_string(),
            refresh_at: expires_at - REFRESH_MARGIN_SECONDS.min(lifetime / 2),
            expires_at,
        }
    }

    /// True if the token needs no refresh. `rejected` is one that the server has just rejected.
    pub(crate) fn is_fresh(&self, rejected: Option<&str>) -> bool {
        now() < self.refresh_at && rejected != Some(&self.token)
    }

    /// True if the server may still accept the token.
    pub(crate) fn is_valid(&self, rejected: Option<&str>) -> bool {
        now() < self.expires_at && rejected != Some(&self.token)
    }
}

impl Login {
    /// Returns a connection to the provider.
    pub(crate) fn provider(&self) -> anyhow::Result<Http> {
        device::connect(self.ca_file.as_deref()).map_err(|problem| anyhow!(problem))
    }
}

impl LoginFile {
    pub(crate) fn of(context: &str) -> Result<LoginFile, Failure> {
        Ok(LoginFile {
            directory: Contexts::path()?.with_file_name("logins"),
            context: context.to_owned(),
        })
    }

    /// Returns the login, if there is one for this connection string.
    pub(crate) fn load_for(&self, server: &str) -> anyhow::Result<Option<Login>> {
        Ok(self.load()?.filter(|login| login.server == server))
    }

    /// Returns the login, whatever its server is.
    pub(crate) fn load(&self) -> anyhow::Result<Option<Login>> {
        let path = self.path("json");
        let content = match fs::read(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => bail!("cannot read {}: {error}", path.display()),
        };
        // The error of the parser is dropped, because it may quote a token.
        match annals_json::from_slice(&content) {
            Ok(login) => Ok(Some(login)),
            Err(_) => bail!("{} is malformed; run `annals auth login`", path.display()),
        }
    }

    /// Waits until no other command changes the login. The lock ends when the result is dropped.
    pub(crate) async fn lock(&self) -> anyhow::Result<LockedLogin<'_>> {
        let path = self.path("lock");
        let open = || {
            let mut directory = DirBuilder::new();
            directory.recursive(true).mode(0o700);
            directory.create(&self.directory)?;
            let mut options = File::options();
            options.append(true).create(true).mode(0o600).open(&path)
        };
        let lock = open().with_context(|| format!("cannot open {}", path.display()))?;

        let started = Instant::now();
        loop {
            match lock.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) if started.elapsed() < LOCK_TIMEOUT => {
                    tokio::time::sleep(LOCK_POLL_INTERVAL).await;
                }
                Err(error) => bail!("cannot lock {}: {error}", path.display()),
            }
        }
        Ok(LockedLogin {
            file: self,
            _lock: lock,
        })
    }

    /// True if the context has a login, which may be malformed or for another server.
    pub(crate) fn exists(&self) -> bool {
        self.path("json").exists()
    }

    /// Returns the source of the tokens of a login that was loaded from this file.
    pub(crate) fn into_source(self, login: Login) -> TokenSource {
        let cached = Arc::new(Mutex::new(login.access));
        let server = login.server;
        TokenSource::callback(move |request| {
            let file = self.clone();
            let server = server.clone();
            let cached = cached.clone();
            async move {
                let mut cached = cached.lock().await;
                if !cached.is_fresh(request.rejected.as_deref()) {
                    // A task completes the refresh even if this request is cancelled. Otherwise the
                    // new refresh token would be lost.
                    let refresh = async move { file.renew(&server, request.rejected).await };
                    let renewed = tokio::spawn(refresh).await?;
                    *cached = renewed.map_err(|error| format!("{error:#}"))?;
                }
                Ok(cached.token.clone())
            }
        })
    }

    /// Returns a usable access token for this connection string, and refreshes it if necessary.
    pub(crate) async fn renew(
        &self,
        server: &str,
        rejected: Option<String>,
    ) -> anyhow::Result<AccessToken> {
        let rejected = rejected.as_deref();
        let log_in = format!("run `annals auth login --context {}`", self.context);

        // Another command may have refreshed the token, or logged out.
        let locked = self.lock().await?;
        let Some(mut login) = self.load_for(server)? else {
            bail!("the context has no login for this server: {log_in}");
        };
        if login.access.is_fresh(rejected) {
            return Ok(login.access);
        }
        let Some(refresh_token) = &login.refresh_token else {
            if login.access.is_valid(rejected) {
                return Ok(login.access);
            }
            bail!("the login has ended, and the provider has issued no refresh token: {log_in}");
        };

        match login
            .client
            .refresh(&login.provider()?, refresh_token)
            .await
        {
            Ok(tokens) => {
                login.access = AccessToken::of(&tokens);
                if let Some(rotated) = &tokens.refresh_token {
                    login.refresh_token = Some(rotated.to_string());
                }
            }
            // During an outage of the provider, the token is used until it expires.
            Err(error) if error.is_retryable() && login.access.is_valid(rejected) => {
                login.access.refresh_at = login.access.expires_at.min(now() + RETRY_SECONDS);
            }
            Err(error @ LoginError::Rejected(_)) => {
                bail!("the login has ended ({error}): {log_in}")
            }
            Err(error) => return Err(anyhow!(error).context("cannot refresh the token")),
        }
        locked.save(&login)?;
        Ok(login.access)
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.directory.join(format!("{}.{extension}", self.context))
    }
}

/// The right to change a login.
pub(crate) struct LockedLogin<'a> {
    file: &'a LoginFile,
    _lock: File,
}

impl LockedLogin<'_> {
    /// Replaces the file atomically.
    pub(crate) fn save(&self, login: &Login) -> anyhow::Result<()> {
        let path = self.file.path("json");
        let write = || -> io::Result<()> {
            // A temporary file has the mode 0600 from its creation.
            let mut part = tempfile::NamedTempFile::new_in(&self.file.directory)?;
            part.write_all(&serde_json::to_vec_pretty(login)?)?;
            part.as_file().sync_all()?;
            part.persist(&path)?;
            File::open(&self.file.directory)?.sync_all()
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    /// Removes the file, if it exists.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        let path = self.file.path("json");
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                bail!("cannot remove {}: {error}", path.display())
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn now() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.unwrap_or_default().as_secs()
}
