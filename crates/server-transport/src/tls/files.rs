//! Loads and checks the certificate files of a node.
//!
//! Everything that a peer would reject is rejected here, where the reason can be given: a key that
//! does not match, or a certificate that has expired, is not from the cluster's CA, or does not
//! name this node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_server_common::identity::{ClientIdentity, node_uri};
use annals_server_config::Config;
use annals_server_config::address;
use annals_server_monitoring::metrics::{Metrics, TlsFile};
use annals_server_monitoring::time::rfc3339;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use xxhash_rust::xxh3::Xxh3;

use super::public::{Public, Resolver};

/// The protocols that a TLS connection offers, the preferred one first: gRPC needs HTTP/2.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The maximum size of a file. Certificates are a few KiB.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The reason why a certificate, key or CA cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A file cannot be read.
    #[error("cannot read `{option}`, {path}")]
    Read {
        /// The option that names it.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file has the wrong content.
    #[error("`{option}`, {path}, contains no {expected}: {why}")]
    Content {
        /// The option that names it.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// The required content.
        expected: &'static str,
        /// The error in it.
        why: String,
    },
    /// The private key does not belong to the certificate, or its type is not supported.
    #[error("the key in {key} cannot be used with the certificate in {certificate}")]
    Key {
        /// The file of the key.
        key: PathBuf,
        /// The file of the certificate.
        certificate: PathBuf,
        /// The cause.
        #[source]
        source: rustls::Error,
    },
    /// The certificate is not valid now.
    #[error(
        "the certificate in {certificate} is valid from {from} to {to}, but the current time is {now}"
    )]
    Time {
        /// The file.
        certificate: PathBuf,
        /// The start of its validity period.
        from: String,
        /// The end of its validity period.
        to: String,
        /// This machine's clock.
        now: String,
    },
    /// The certificate was not issued by the CA.
    #[error(
        "the certificate in {certificate} cannot be verified with the CA in {ca}: with `tls_ca`, \
         node and user certificates must be issued by that CA, for both ends of a connection \
         (extended key usage serverAuth and clientAuth)"
    )]
    Issuer {
        /// The file of the certificate.
        certificate: PathBuf,
        /// The file of the CA.
        ca: PathBuf,
        /// The cause.
        #[source]
        source: rustls::Error,
    },
    /// The certificate is not valid for this node's address.
    #[error(
        "the certificate in {certificate} is not valid for {host}, the host of this node's \
         `node_address`: clients and peers connect to that host, so it must be among the \
         certificate's DNS names or IP addresses"
    )]
    Host {
        /// The file.
        certificate: PathBuf,
        /// The host.
        host: String,
        /// The cause.
        #[source]
        source: rustls::Error,
    },
    /// The certificate does not name this node as a member of this cluster.
    #[error(
        "the certificate in {certificate} does not identify this node: its subject alternative \
         names must include the URI {uri} (from `cluster_name` and the host of `node_address`), or \
         peers will reject it. `annals cluster certs` creates such certificates"
    )]
    Unnamed {
        /// The file.
        certificate: PathBuf,
        /// The URI that it must contain.
        uri: String,
    },
    /// The TLS library rejected the certificates.
    #[error("cannot set up TLS")]
    Setup(#[from] rustls::Error),
}

/// The paths of the certificates, and the names that they must contain.
#[derive(Clone, Debug)]
pub(super) struct Files {
    certificate: PathBuf,
    key: PathBuf,
    ca: Option<PathBuf>,
    pub(super) cluster: String,
    /// The host by which clients and peers reach this node.
    host: String,
}

/// The contents of the files.
struct Contents {
    certificate: Vec<u8>,
    key: Vec<u8>,
    ca: Option<Vec<u8>>,
}

/// Certificates that can be used.
pub(super) struct Loaded {
    pub(super) server: Arc<ServerConfig>,
    /// The node certificate with its key.
    pub(super) certified: Arc<CertifiedKey>,
    /// For calls to peers. None without a CA.
    pub(super) client: Option<Arc<ClientConfig>>,
    /// The hash of the contents of all files.
    pub(super) fingerprint: u128,
    certificate_expires: i64,
    ca_expires: Option<i64>,
}

impl Files {
    /// Returns the files of a validated configuration. None without TLS.
    pub(super) fn of(config: &Config) -> Option<Files> {
        let (certificate, key) = config.tls_cert.clone().zip(config.tls_key.clone())?;
        let (host, _) = address::split(&config.own_address());
        Some(Files {
            certificate,
            key,
            ca: config.tls_ca.clone(),
            cluster: config.cluster_name.clone(),
            host,
        })
    }

    /// Returns a hash of the files' contents.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(super) fn fingerprint(&self) -> Result<u128, LoadError> {
        Ok(self.read()?.fingerprint())
    }

    /// Reads and checks everything. The server presents `public` for the names that only it covers.
    ///
    /// # Errors
    /// The first error, and the file in which it is.
    pub(super) fn load(&self, public: Option<Arc<Public>>) -> Result<Loaded, LoadError> {
        let contents = self.read()?;
        let chain = certificates("tls_cert", &self.certificate, &contents.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(&contents.key)
            .map_err(|error| content("tls_key", &self.key, "private key in PEM", error))?;
        let certificate_expires = check_time("tls_cert", &self.certificate, &chain[0])?;
        self.check_host(&chain[0])?;
        let roots = match self.ca.as_ref().zip(contents.ca.as_ref()) {
            Some((path, ca)) => Some(roots(path, ca)?),
            None => None,
        };
        if let Some((roots, _)) = &roots {
            self.check_peer(&chain, roots)?;
        }
        let certified = self.certified(&chain, &key)?;
        let resolver = Resolver {
            node: certified.clone(),
            public,
        };
        let server = server(resolver, roots.as_ref().map(|(roots, _)| roots))?;
        let client = match &roots {
            Some((roots, _)) => Some(Arc::new(client(chain, key, roots)?)),
            None => None,
        };
        Ok(Loaded {
            server: Arc::new(server),
            certified,
            client,
            fingerprint: contents.fingerprint(),
            certificate_expires,
            ca_expires: roots.map(|(_, expires)| expires),
        })
    }

    fn read(&self) -> Result<Contents, LoadError> {
        Ok(Contents {
            certificate: read("tls_cert", &self.certificate)?,
            key: read("tls_key", &self.key)?,
            ca: self.ca.as_ref().map(|ca| read("tls_ca", ca)).transpose()?,
        })
    }

    /// Checks that clients will accept the certificate for this node's address.
    fn check_host(&self, certificate: &CertificateDer<'_>) -> Result<(), LoadError> {
        let host = ServerName::try_from(self.host.as_str())
            .map_err(|error| content("node_address", Path::new(&self.host), "host", error))?;
        let parsed = ParsedCertificate::try_from(certificate)
            .map_err(|error| content("tls_cert", &self.certificate, "usable certificate", error))?;
        verify_server_name(&parsed, &host).map_err(|source| LoadError::Host {
            certificate: self.certificate.clone(),
            host: self.host.clone(),
            source,
        })
    }

    /// Checks that peers will accept the certificate at both ends of a connection.
    fn check_peer(
        &self,
        chain: &[CertificateDer<'static>],
        roots: &Arc<RootCertStore>,
    ) -> Result<(), LoadError> {
        let (own, intermediates) = chain.split_first().expect("at least one was read");
        let certificate = self.certificate.clone();
        let ca = self.ca.clone().unwrap_or_default();
        let now = UnixTime::now();
        if let Err(source) = verifier(roots)?.verify_client_cert(own, intermediates, now) {
            return Err(LoadError::Issuer {
                certificate,
                ca,
                source,
            });
        }
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        let host = ServerName::try_from(self.host.clone()).expect("it was checked as a host");
        if let Err(source) = servers.verify_server_cert(own, intermediates, &host, &[], now) {
            return Err(LoadError::Issuer {
                certificate,
                ca,
                source,
            });
        }
        match ClientIdentity::of(own, &self.cluster) {
            Some(ClientIdentity::Node { names, .. }) if names.cover(&self.host) => Ok(()),
            Some(_) | None => Err(LoadError::Unnamed {
                certificate,
                uri: node_uri(&self.cluster, &self.host),
            }),
        }
    }

    /// Checks that the key belongs to the certificate, and returns the pair.
    fn certified(
        &self,
        chain: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
    ) -> Result<Arc<CertifiedKey>, LoadError> {
        let certified = CertifiedKey::from_der(chain.to_vec(), key.clone_key(), &provider())
            .map_err(|source| LoadError::Key {
                key: self.key.clone(),
                certificate: self.certificate.clone(),
                source,
            })?;
        Ok(Arc::new(certified))
    }
}

/// Returns the configuration for incoming connections. Whichever certificate the node presents,
/// it verifies those of clients only with `roots`.
fn server(
    resolver: Resolver,
    roots: Option<&Arc<RootCertStore>>,
) -> Result<ServerConfig, LoadError> {
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let builder = match roots {
        Some(roots) => builder.with_client_cert_verifier(verifier(roots)?),
        None => builder.with_no_client_auth(),
    };
    let mut server = builder.with_cert_resolver(Arc::new(resolver));
    server.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(server)
}

fn client(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: &Arc<RootCertStore>,
) -> Result<ClientConfig, LoadError> {
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots.clone())
        .with_client_auth_cert(chain, key)?;
    client.alpn_protocols = vec![PROTOCOLS[0].to_vec()];
    client.resumption = Resumption::disabled();
    Ok(client)
}

/// Returns the verifier for client certificates. They are optional, but must be from this CA.
fn verifier(roots: &Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>, LoadError> {
    WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| LoadError::Setup(rustls::Error::General(error.to_string())))
}

impl Contents {
    fn fingerprint(&self) -> u128 {
        fingerprint([&self.certificate, &self.key].into_iter().chain(&self.ca))
    }
}

/// Returns a hash of the contents of several files.
pub(super) fn fingerprint<'a>(contents: impl IntoIterator<Item = &'a Vec<u8>>) -> u128 {
    let mut hash = Xxh3::new();
    for part in contents {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.digest128()
}

impl Loaded {
    /// Sets the metrics for the expiry of the certificates.
    pub(super) fn update_metrics(&self, metrics: &Metrics) {
        metrics.tls_expires(TlsFile::Certificate, self.certificate_expires);
        if let Some(expires) = self.ca_expires {
            metrics.tls_expires(TlsFile::Ca, expires);
        }
    }

    /// Returns the time at which the certificate expires.
    pub(super) fn expires(&self) -> String {
        format_time(self.certificate_expires)
    }
}

pub(super) fn read(option: &'static str, path: &Path) -> Result<Vec<u8>, LoadError> {
    let failed = |source| LoadError::Read {
        option,
        path: path.to_owned(),
        source,
    };
    let bytes = fs::metadata(path).map_err(failed)?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(failed(io::Error::other(format!(
            "the file has {bytes} bytes, but the limit is {FILE_BYTES_MAX}"
        ))));
    }
    fs::read(path).map_err(failed)
}

pub(super) fn content(
    option: &'static str,
    path: &Path,
    expected: &'static str,
    why: impl std::fmt::Display,
) -> LoadError {
    LoadError::Content {
        option,
        path: path.to_owned(),
        expected,
        why: why.to_string(),
    }
}

/// Returns the certificates of a file, at least one.
pub(super) fn certificates(
    option: &'static str,
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, LoadError> {
    let expected = "certificate in PEM";
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if found.is_empty() => Err(content(
            option,
            path,
            expected,
            "no CERTIFICATE block was found",
        )),
        Ok(found) => Ok(found),
        Err(error) => Err(content(option, path, expected, error)),
    }
}

/// Returns the trusted certificates, and the time at which the first of them expires.
fn roots(path: &Path, pem: &[u8]) -> Result<(Arc<RootCertStore>, i64), LoadError> {
    let mut roots = RootCertStore::empty();
    let mut first = i64::MAX;
    for certificate in certificates("tls_ca", path, pem)? {
        first = first.min(validity("tls_ca", path, &certificate)?.1);
        roots
            .add(certificate)
            .map_err(|error| content("tls_ca", path, "CA certificate", error))?;
    }
    Ok((Arc::new(roots), first))
}

/// Checks that a certificate is currently valid. Returns its expiry time, in Unix seconds.
pub(super) fn check_time(
    option: &'static str,
    path: &Path,
    certificate: &CertificateDer<'_>,
) -> Result<i64, LoadError> {
    let (from, to) = validity(option, path, certificate)?;
    let now = UnixTime::now().as_secs().cast_signed();
    if (from..=to).contains(&now) {
        return Ok(to);
    }
    Err(LoadError::Time {
        certificate: path.to_owned(),
        from: format_time(from),
        to: format_time(to),
        now: format_time(now),
    })
}

/// Returns the first and the last second of a certificate's validity, in Unix seconds.
pub(super) fn validity(
    option: &'static str,
    path: &Path,
    certificate: &CertificateDer<'_>,
) -> Result<(i64, i64), LoadError> {
    let (_, certificate) = X509Certificate::from_der(certificate)
        .map_err(|error| content(option, path, "readable certificate", error))?;
    let validity = certificate.validity();
    Ok((
        validity.not_before.timestamp(),
        validity.not_after.timestamp(),
    ))
}

pub(super) fn format_time(seconds: i64) -> String {
    let since = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
    rfc3339(
        UNIX_EPOCH
            .checked_add(since)
            .unwrap_or(SystemTime::UNIX_EPOCH),
    )
}

/// Returns the only implementation of cryptography in this program.
#[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
