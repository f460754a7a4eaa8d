//! Checks the certificates that nodes present, and the client's own.
//!
//! A failed handshake reports one reason, but not the contents of the certificate. The handshake
//! here therefore accepts every certificate and records what a normal client would have decided.
//! Nothing is sent over that connection.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_client::ErrorCode;
use annals_client::{Host, Settings};
use anyhow::Context as _;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use x509_parser::extensions::GeneralName;

use super::{Check, Finding, runner};
use crate::layers::{self, Flags};

const CHECK: Check = Check {
    name: "certificate",
    code: ErrorCode::DoctorCertificate,
};

const DAY: i64 = 24 * 3_600;

/// Certificates that expire within this many days get a warning.
const DAYS_MIN: i64 = 14;

/// Timeout for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks the client's certificate files, and the certificates of the hosts.
pub(super) async fn check(settings: &Settings, hosts: &[Host]) -> Vec<Finding> {
    if !settings.tls {
        return Vec::new();
    }
    let mut findings: Vec<Finding> = client_files(settings)
        .iter()
        .map(|file| check_file(file, now()))
        .collect();
    findings.extend(check_hosts(settings, hosts).await);
    findings
}

/// Checks the certificates of the hosts. Each host has a finding.
pub(super) async fn check_hosts(settings: &Settings, hosts: &[Host]) -> Vec<Finding> {
    if !settings.tls || hosts.is_empty() {
        return Vec::new();
    }
    let roots = match roots(settings.tls_ca_file.as_deref()) {
        Ok(roots) => roots,
        Err(error) => {
            return vec![Finding::fail(
                CHECK,
                error,
                "specify a PEM file that contains the CA certificate",
            )];
        }
    };
    let probes = hosts
        .iter()
        .map(|host| check_host(settings, host, Arc::clone(&roots)));
    futures::future::join_all(probes).await
}

/// Checks the public certificate of the node on this machine. A handshake shows that certificate
/// only for one of its own names, which is rarely the name in an operator's connection string.
pub(super) fn check_public() -> Option<Finding> {
    let files: Vec<PathBuf> = std::env::var_os("ANNALS_CONFIG")
        .map(PathBuf::from)
        .into_iter()
        .collect();
    let figment = layers::layers(&files, Flags::default());
    let Ok(config) = figment.and_then(|figment| layers::read(&figment)) else {
        // A machine without a configuration file runs no node.
        if files.is_empty() && !Path::new(layers::DEFAULT_FILE).exists() {
            return None;
        }
        let reason = "tls_public_cert, because the node's configuration cannot be loaded";
        return Some(runner::skipped(CHECK, reason));
    };
    Some(check_file(&config.tls_public_cert?, now()))
}

/// Returns the client's certificate files: the CA and the user certificate.
fn client_files(settings: &Settings) -> Vec<&Path> {
    let user = settings
        .user_certificate
        .as_ref()
        .map(|(certificate, _)| certificate.as_path());
    settings
        .tls_ca_file
        .as_deref()
        .into_iter()
        .chain(user)
        .collect()
}

fn roots(file: Option<&Path>) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    let certificates = match file {
        Some(file) => read(file)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err("no trusted CA certificates were found".to_owned());
    }
    Ok(Arc::new(roots))
}

fn read(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let unreadable =
        |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", file.display());
    let found = CertificateDer::pem_file_iter(file).map_err(|error| unreadable(&error))?;
    let found: Result<Vec<_>, _> = found.collect();
    match found {
        Ok(found) if found.is_empty() => Err(format!(
            "{} does not contain a PEM certificate",
            file.display()
        )),
        Ok(found) => Ok(found),
        Err(error) => Err(unreadable(&error)),
    }
}

fn check_file(file: &Path, now: i64) -> Finding {
    match read(file) {
        Ok(chain) => check_expiry(&file.display().to_string(), &chain, now),
        Err(error) => Finding::fail(
            CHECK,
            error,
            "specify a PEM file that contains a certificate",
        ),
    }
}

async fn check_host(settings: &Settings, host: &Host, roots: Arc<RootCertStore>) -> Finding {
    let name = settings
        .tls_server_name
        .clone()
        .unwrap_or_else(|| host.name.clone());
    let fetching = fetch_certificates(host, &name, roots);
    let reason = match tokio::time::timeout(HANDSHAKE_TIMEOUT, fetching).await {
        Ok(Ok(presented)) => return evaluate(&host.to_string(), &name, &presented, now()),
        Ok(Err(error)) => format!("{error:#}"),
        Err(_elapsed) => format!("no TLS handshake within {} s", HANDSHAKE_TIMEOUT.as_secs()),
    };
    runner::unfinished(CHECK, &format!("{host}: {reason}"))
}

/// The certificates that a node presents, and the result of verifying them.
struct Presented {
    chain: Vec<CertificateDer<'static>>,
    verdict: Result<(), rustls::Error>,
}

async fn fetch_certificates(
    host: &Host,
    name: &str,
    roots: Arc<RootCertStore>,
) -> anyhow::Result<Presented> {
    #[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let inner =
        WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider)).build()?;
    let verifier = Arc::new(RecordingVerifier {
        inner,
        seen: Mutex::new(None),
    });
    let config = config(provider, Arc::clone(&verifier))?;
    let stream = TcpStream::connect((host.name.as_str(), host.port))
        .await
        .context("cannot connect")?;
    let name = ServerName::try_from(name.to_owned()).context("invalid TLS server name")?;
    let handshake = TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await;

    // The certificates are recorded even if the handshake fails later.
    let seen = verifier.seen.lock().ok().and_then(|mut seen| seen.take());
    if let Some(presented) = seen {
        return Ok(presented);
    }
    handshake.context("the TLS handshake failed")?;
    anyhow::bail!("no certificate was presented")
}

fn config(
    provider: Arc<CryptoProvider>,
    verifier: Arc<RecordingVerifier>,
) -> Result<ClientConfig, rustls::Error> {
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = config
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Records the certificates and accepts them: the connection has no other purpose.
#[derive(Debug)]
struct RecordingVerifier {
    inner: Arc<WebPkiServerVerifier>,
    seen: Mutex<Option<Presented>>,
}

impl std::fmt::Debug for Presented {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Presented")
            .field("certificates", &self.chain.len())
            .finish_non_exhaustive()
    }
}

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verdict = self.inner.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        let chain = std::iter::once(end_entity)
            .chain(intermediates)
            .map(|presented| presented.clone().into_owned())
            .collect();
        if let Ok(mut seen) = self.seen.lock() {
            *seen = Some(Presented {
                chain,
                verdict: verdict.map(|_| ()),
            });
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

fn evaluate(host: &str, name: &str, presented: &Presented, now: i64) -> Finding {
    let Err(error) = &presented.verdict else {
        return check_expiry(host, &presented.chain, now);
    };
    let (found, advice) = match error {
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => {
            let names = presented.chain.first().map(names).unwrap_or_default();
            (
                format!("not valid for {name}, only for {}", names.join(", ")),
                "the certificate must cover the host name that clients use to reach the node",
            )
        }
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => (
            "signed by an untrusted CA".to_owned(),
            "specify the CA certificate with tlsCaFile",
        ),
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => (
            "the certificate has expired".to_owned(),
            "replace it: nodes reload certificates automatically",
        ),
        other => (other.to_string(), "issue a new certificate"),
    };
    Finding::fail(CHECK, format!("{host}: {found}"), advice)
}

/// Reports how long a chain remains valid, which is until its first certificate expires.
fn check_expiry(what: &str, chain: &[CertificateDer<'_>], now: i64) -> Finding {
    const ADVICE: &str = "renew it: nodes reload certificates automatically";
    let ends = chain.iter().map(|certificate| {
        let parsed = x509_parser::parse_x509_certificate(certificate).ok();
        parsed.map(|(_, parsed)| parsed.validity().not_after.timestamp())
    });
    let Some(Some(end)) = ends.min() else {
        return Finding::fail(
            CHECK,
            format!("{what}: the certificate cannot be parsed"),
            "issue a new certificate",
        );
    };
    let days = (end - now).div_euclid(DAY);
    if end <= now {
        Finding::fail(
            CHECK,
            format!("{what}: the certificate has expired"),
            ADVICE,
        )
    } else if days < DAYS_MIN {
        Finding::warn(CHECK, format!("{what}: valid for {days} more days"), ADVICE)
    } else {
        Finding::pass(CHECK, format!("{what}: valid for {days} more days"))
    }
}

/// Returns the names and addresses for which a certificate is valid.
fn names(certificate: &CertificateDer<'static>) -> Vec<String> {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
        return Vec::new();
    };
    let Ok(Some(names)) = parsed.subject_alternative_name() else {
        return vec!["no host".to_owned()];
    };
    let presented = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
        _ => None,
    };
    names
        .value
        .general_names
        .iter()
        .filter_map(presented)
        .collect()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

fn now() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;
    use rcgen::{CertificateParams, KeyPair};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_failed_handshake_is_reported_as_not_checked() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let settings: Settings = format!("kurrentdb://{address}").parse().expect("valid");
        let key = KeyPair::generate().expect("a key");
        let authority = CertificateParams::default()
            .self_signed(&key)
            .expect("signed");
        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone()).expect("a root");

        let checking = check_host(&settings, &settings.hosts[0], Arc::new(roots));
        let closing = async { drop(listener.accept().await) };
        let (finding, ()) = tokio::join!(checking, closing);

        assert_eq!(finding.grade, Grade::Warn);
        let expected = format!("not checked: {address}: the TLS handshake failed: ");
        assert!(finding.found.starts_with(&expected), "{finding:?}");
    }

    #[test]
    fn a_certificate_that_expires_soon_gets_a_warning() {
        let mut params =
            CertificateParams::new(["a.example".to_owned(), "10.0.0.7".to_owned()]).expect("names");
        let end = UNIX_EPOCH + Duration::from_secs(2_000_000_000);
        params.not_before = (end - Duration::from_secs(90 * 86_400)).into();
        params.not_after = end.into();
        let key = KeyPair::generate().expect("a key");
        let chain = [params.self_signed(&key).expect("signed").der().clone()];
        let before = |days: i64| check_expiry("x", &chain, 2_000_000_000 - days * DAY);
        assert_eq!(before(80).grade, Grade::Pass);
        assert_eq!(before(14).grade, Grade::Pass);
        assert_eq!(
            (before(13).grade, before(13).found.as_str()),
            (Grade::Warn, "x: valid for 13 more days")
        );
        assert_eq!(before(0).grade, Grade::Fail);
        assert_eq!(before(-5).grade, Grade::Fail);
        assert_eq!(names(&chain[0]), ["a.example", "10.0.0.7"]);
        assert_eq!(
            check_expiry("x", &[CertificateDer::from(vec![1, 2, 3])], 0).grade,
            Grade::Fail
        );
    }
}
