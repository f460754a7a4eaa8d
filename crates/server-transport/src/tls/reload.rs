//! Replaces certificates while the node runs.
//!
//! The contents of the files are checked every second, not their modification times: mounted
//! secrets are replaced by switching a link to another directory, which changes no reliable time.
//! Reading a few small files is cheap. SIGHUP triggers an immediate check.
//!
//! Certificate and key are two files, so one may be new and the other old when they are read. So
//! unusable files are reported only if they are the same at the next check, and only once.
//!
//! The node certificate and the public certificate are checked independently of each other.

use std::sync::Arc;
use std::time::Duration;

use annals_server_monitoring::metrics::{Metrics, TlsFile};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::Tls;
use super::files::{LoadError, Loaded, format_time};
use super::public::{Public, PublicCertificate};

/// The interval at which the files are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The files that the previous check found to be invalid.
struct InvalidFiles {
    /// The hash of the contents, if they could be read.
    fingerprint: Option<u128>,
    /// True once the error has been logged.
    reported: bool,
}

/// Files that are replaced together.
trait Reloadable: Clone + Send + 'static {
    /// The checked contents of the files.
    type Loaded: Send + 'static;

    /// The option that names the certificate, for log messages.
    const OPTION: &'static str;

    /// Returns the hash of the contents that are in use.
    fn fingerprint_in_use(&self) -> u128;

    /// Returns the time at which the certificate in use expires.
    fn expires(&self) -> String;

    /// Returns the hash of the files' contents. Blocking.
    fn fingerprint(&self) -> Result<u128, LoadError>;

    /// Reads and checks the files. Blocking.
    fn load(&self) -> Result<Self::Loaded, LoadError>;

    /// Makes new connections use `loaded`.
    fn install(&self, loaded: Self::Loaded, metrics: &Metrics);
}

impl Reloadable for Tls {
    type Loaded = Loaded;

    const OPTION: &'static str = "tls_cert";

    fn fingerprint_in_use(&self) -> u128 {
        self.0.current.load().fingerprint
    }

    fn expires(&self) -> String {
        self.0.current.load().expires()
    }

    fn fingerprint(&self) -> Result<u128, LoadError> {
        self.0.files.fingerprint()
    }

    fn load(&self) -> Result<Loaded, LoadError> {
        self.0.files.load(self.0.public.clone())
    }

    fn install(&self, loaded: Loaded, metrics: &Metrics) {
        loaded.update_metrics(metrics);
        self.0.current.store(Arc::new(loaded));
    }
}

impl Reloadable for Arc<Public> {
    type Loaded = PublicCertificate;

    const OPTION: &'static str = "tls_public_cert";

    fn fingerprint_in_use(&self) -> u128 {
        self.current.load().fingerprint
    }

    fn expires(&self) -> String {
        format_time(self.current.load().expires)
    }

    fn fingerprint(&self) -> Result<u128, LoadError> {
        self.files.fingerprint()
    }

    fn load(&self) -> Result<PublicCertificate, LoadError> {
        self.files.load()
    }

    fn install(&self, loaded: PublicCertificate, metrics: &Metrics) {
        metrics.tls_expires(TlsFile::Public, loaded.expires);
        self.current.store(Arc::new(loaded));
    }
}

impl Tls {
    /// Checks for new certificates until `stop` is cancelled.
    pub async fn reload(self, stop: CancellationToken) {
        let mut hangup = signal(SignalKind::hangup()).ok();
        let mut invalid = None;
        let mut invalid_public = None;
        loop {
            let forced = tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => false,
                Some(()) = async { hangup.as_mut()?.recv().await } => true,
            };
            self.check_files(&self, forced, &mut invalid).await;
            if let Some(public) = &self.0.public {
                self.check_files(public, forced, &mut invalid_public).await;
            }
        }
    }

    /// Loads the files if they have changed, or regardless of that if `forced`.
    async fn check_files(
        &self,
        source: &impl Reloadable,
        forced: bool,
        invalid: &mut Option<InvalidFiles>,
    ) {
        let files = source.clone();
        let current = source.fingerprint_in_use();
        let rejected = match invalid.as_ref() {
            Some(invalid) if invalid.reported => invalid.fingerprint,
            Some(_) | None => None,
        };

        // Skip contents that are already in use or were already reported as invalid.
        let checked = tokio::task::spawn_blocking(move || {
            let fingerprint = match files.fingerprint() {
                Ok(same) if !forced && (same == current || Some(same) == rejected) => {
                    return (Some(same), Ok(None));
                }
                Ok(other) => Some(other),
                Err(error) => return (None, Err(error)),
            };
            (fingerprint, files.load().map(Some))
        });
        // This fails only while the runtime shuts down.
        let Ok((fingerprint, result)) = checked.await else {
            return;
        };

        match result {
            Ok(Some(loaded)) => {
                *invalid = None;
                self.start_using(source, loaded);
            }
            Ok(None) if fingerprint == Some(current) => *invalid = None,
            Ok(None) => {}
            Err(error) => {
                // The files may be in the middle of a replacement. Report the error
                // only when the same contents are seen for the second time.
                let previous = invalid
                    .take()
                    .filter(|previous| previous.fingerprint == fingerprint);
                let is_repeated = previous.is_some();
                let was_reported = previous.is_some_and(|previous| previous.reported);
                if forced || (is_repeated && !was_reported) {
                    self.report_invalid(source, error);
                }
                *invalid = Some(InvalidFiles {
                    fingerprint,
                    reported: forced || is_repeated,
                });
            }
        }
    }

    fn start_using<R: Reloadable>(&self, source: &R, loaded: R::Loaded) {
        source.install(loaded, &self.0.metrics);
        self.0.metrics.tls_reloaded(true);
        tracing::info!(
            option = R::OPTION,
            expires = source.expires(),
            "loaded new certificates; new connections use them"
        );
        self.warn_if_public_is_shadowed();
    }

    fn report_invalid<R: Reloadable>(&self, source: &R, error: LoadError) {
        self.0.metrics.tls_reloaded(false);
        let expires = source.expires();
        let error = with_causes(&error);
        tracing::error!(
            option = R::OPTION,
            error,
            expires,
            "the new certificates are invalid; keeping the previous ones"
        );
    }
}

/// Returns an error with its causes.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
