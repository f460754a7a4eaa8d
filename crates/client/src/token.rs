//! Bearer tokens, which expire and are replaced while a client is in use.
//!
//! The client asks its [`TokenSource`] before every request. If the server rejects the token, it asks
//! once more, and retries only if it gets another one.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tonic::metadata::AsciiMetadataValue;

use crate::{Error, password_file};

/// The login with which a token can be used as a password.
pub const TOKEN_LOGIN: &str = "$token";

/// The start of an `authorization` header with a token.
pub(crate) const BEARER: &str = "Bearer ";

/// The maximum size of a token file, in bytes. The server accepts tokens of up to 12 KiB.
const FILE_BYTES_MAX: u64 = 16 * 1024;

/// The time for which the content of a token file is used without reading it again.
const FILE_READ_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a callback has no token. Its message must not contain a secret.
pub type TokenError = Box<dyn std::error::Error + Send + Sync>;

type Callback =
    dyn Fn(TokenRequest) -> BoxFuture<'static, Result<String, TokenError>> + Send + Sync;

/// The argument of a [`TokenSource::callback`].
#[non_exhaustive]
pub struct TokenRequest {
    /// The token that the server has just rejected, if that is the reason for this request. A
    /// callback that still has this token in its cache should get a new one.
    pub rejected: Option<String>,
}

/// The source of a client's bearer tokens. Clones share it.
///
/// ```
/// use annals_client::{Client, Settings, TokenSource};
///
/// # async fn cached_or_refreshed() -> std::io::Result<String> { Ok(String::new()) }
/// let mut settings: Settings = "kurrentdb://db.example.com:2113".parse()?;
/// settings.token = Some(TokenSource::callback(|_request| async {
///     Ok(cached_or_refreshed().await?)
/// }));
/// let client = Client::new(settings);
/// # Ok::<(), annals_client::InvalidConnectionString>(())
/// ```
#[derive(Clone)]
pub struct TokenSource(Source);

#[derive(Clone)]
enum Source {
    Fixed(Arc<str>),
    File(Arc<TokenFile>),
    Callback(Arc<Callback>),
}

impl TokenSource {
    /// Always uses this token. Subscriptions and consumers fail when it expires.
    pub fn fixed(token: impl Into<String>) -> Self {
        TokenSource(Source::Fixed(token.into().into()))
    }

    /// Uses the token in a file, such as a projected service account token of Kubernetes. A change
    /// takes effect within a second, or as soon as the server rejects the previous token.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        TokenSource(Source::File(Arc::new(TokenFile {
            path: path.into(),
            last_read: Mutex::default(),
        })))
    }

    /// Calls a function before every request, also concurrently. It should cache its token, and
    /// replace it shortly before it expires.
    pub fn callback<F, Fut>(callback: F) -> Self
    where
        F: Fn(TokenRequest) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<String, TokenError>> + Send + 'static,
    {
        TokenSource(Source::Callback(Arc::new(move |request| {
            callback(request).boxed()
        })))
    }

    /// Returns true if a later request may get another token.
    pub(crate) fn can_change(&self) -> bool {
        !matches!(self.0, Source::Fixed(_))
    }

    async fn token(&self, request: TokenRequest) -> Result<String, Error> {
        match &self.0 {
            Source::Fixed(token) => Ok(token.to_string()),
            Source::File(file) => file.token(&request).await,
            Source::Callback(callback) => callback(request)
                .await
                .map_err(|error| Error::Token(error.to_string())),
        }
    }
}

impl PartialEq for TokenSource {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Source::Fixed(this), Source::Fixed(other)) => this == other,
            (Source::File(this), Source::File(other)) => this.path == other.path,
            (Source::Callback(this), Source::Callback(other)) => Arc::ptr_eq(this, other),
            (Source::Fixed(_) | Source::File(_) | Source::Callback(_), _) => false,
        }
    }
}

impl Eq for TokenSource {}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::Fixed(_) => f.write_str("a fixed token"),
            Source::File(file) => write!(f, "the token in {}", file.path.display()),
            Source::Callback(_) => f.write_str("a token callback"),
        }
    }
}

struct TokenFile {
    path: PathBuf,
    last_read: Mutex<Option<(Instant, String)>>,
}

impl TokenFile {
    async fn token(&self, request: &TokenRequest) -> Result<String, Error> {
        let last_read = lock(&self.last_read).clone();
        let usable = last_read.filter(|(_, token)| request.rejected.as_ref() != Some(token));
        if let Some((read_at, token)) = &usable
            && read_at.elapsed() < FILE_READ_INTERVAL
        {
            return Ok(token.clone());
        }

        // A file that is rewritten in place is empty for an instant. The previous token remains in
        // use until the server rejects it.
        let token = match (read_token(&self.path).await, usable) {
            (Ok(token), _) | (Err(_), Some((_, token))) => token,
            (Err(error), None) => return Err(error),
        };
        *lock(&self.last_read) = Some((Instant::now(), token.clone()));
        Ok(token)
    }
}

async fn read_token(path: &Path) -> Result<String, Error> {
    password_file::read(path, FILE_BYTES_MAX)
        .await
        .map_err(|error| Error::Token(format!("cannot use {}: {error}", path.display())))
}

/// The source of a client's tokens, and the header with the latest one.
pub(crate) struct Tokens {
    source: TokenSource,
    authorization: Mutex<Option<AsciiMetadataValue>>,
}

impl Tokens {
    pub(crate) fn new(source: TokenSource) -> Self {
        Tokens {
            source,
            authorization: Mutex::default(),
        }
    }

    /// Returns the `authorization` header, once the source has been asked.
    pub(crate) fn authorization(&self) -> Option<AsciiMetadataValue> {
        lock(&self.authorization).clone()
    }

    /// Asks the source for a token. `rejected` is the header of a request that the server has
    /// rejected.
    ///
    /// # Errors
    /// [`Error::Token`].
    pub(crate) async fn refresh(&self, rejected: Option<&AsciiMetadataValue>) -> Result<(), Error> {
        let rejected = rejected
            .and_then(|header| header.to_str().ok()?.strip_prefix(BEARER))
            .map(str::to_owned);
        let token = self.source.token(TokenRequest { rejected }).await?;
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::Token(
                "a token must be one line of ASCII characters, without spaces".to_owned(),
            ));
        }
        let mut header = AsciiMetadataValue::try_from(format!("{BEARER}{token}"))
            .expect("a header may hold visible ASCII characters");
        header.set_sensitive(true);
        *lock(&self.authorization) = Some(header);
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_callback_learns_which_token_was_rejected() {
        let tokens = Tokens::new(TokenSource::callback(|request| async move {
            Ok(format!("{}a.", request.rejected.unwrap_or_default()))
        }));
        tokens.refresh(None).await.expect("a token");
        let first = tokens.authorization().expect("a header");
        assert_eq!(first, "Bearer a.");
        assert!(first.is_sensitive());

        tokens.refresh(Some(&first)).await.expect("a token");
        assert_eq!(tokens.authorization().expect("a header"), "Bearer a.a.");
    }

    #[tokio::test]
    async fn a_malformed_token_is_an_error_that_does_not_repeat_it() {
        for token in ["", "hunter2 x", "hunter2\nx", "hunter2ü"] {
            let tokens = Tokens::new(TokenSource::fixed(token));
            let error = tokens.refresh(None).await.expect_err(token);
            assert!(matches!(error, Error::Token(_)));
            assert!(!format!("{error} {error:?}").contains("hunter2"));
        }
    }

    #[tokio::test]
    async fn an_unreadable_file_is_an_error_once_its_last_token_is_rejected() {
        let long_ago = Instant::now() - FILE_READ_INTERVAL;
        let file = TokenFile {
            path: PathBuf::from("/nonexistent/token"),
            last_read: Mutex::new(Some((long_ago, "old".to_owned()))),
        };
        let token = file.token(&TokenRequest { rejected: None }).await;
        assert_eq!(token.expect("the previous token"), "old");

        let rejected = Some("old".to_owned());
        let token = file.token(&TokenRequest { rejected }).await;
        assert!(matches!(token, Err(Error::Token(_))));
    }
}
