//! The listener's certificate.
//!
//! The files are read for each handshake, so a renewed certificate applies to the next connection.
//! While they are invalid, as between the writes of the two files, the previous one stays in use.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

pub(super) struct Tls {
    certificate_file: PathBuf,
    key_file: PathBuf,
    current: Mutex<Current>,
}

struct Current {
    acceptor: TlsAcceptor,
    /// The latest contents of the files, valid or not, so that each change is handled only once.
    seen: Result<Pem, String>,
}

#[derive(PartialEq, Eq)]
struct Pem {
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl Tls {
    /// Loads the certificate.
    ///
    /// # Errors
    /// A file cannot be read or parsed, or the key does not belong to the certificate.
    pub(super) fn load(certificate_file: PathBuf, key_file: PathBuf) -> Result<Tls, String> {
        let pem = Pem::read(&certificate_file, &key_file)?;
        let current = Current {
            acceptor: pem.acceptor()?,
            seen: Ok(pem),
        };
        Ok(Tls {
            certificate_file,
            key_file,
            current: Mutex::new(current),
        })
    }

    /// Returns an acceptor with the latest valid certificate.
    pub(super) async fn acceptor(&self) -> TlsAcceptor {
        let certificate_file = self.certificate_file.clone();
        let key_file = self.key_file.clone();
        let reading = tokio::task::spawn_blocking(move || Pem::read(&certificate_file, &key_file));
        let contents = reading.await.unwrap_or_else(|error| Err(error.to_string()));

        let mut current = self.current.lock();
        if contents != current.seen {
            match contents
                .as_ref()
                .map_err(String::clone)
                .and_then(Pem::acceptor)
            {
                Ok(acceptor) => {
                    tracing::info!("loaded a new TLS certificate");
                    current.acceptor = acceptor;
                }
                Err(error) => tracing::warn!(error, "keeping the previous TLS certificate"),
            }
            current.seen = contents;
        }
        current.acceptor.clone()
    }
}

impl Pem {
    fn read(certificate_file: &Path, key_file: &Path) -> Result<Pem, String> {
        let read = |file: &Path| {
            std::fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
        };
        Ok(Pem {
            certificate: read(certificate_file)?,
            key: read(key_file)?,
        })
    }

    fn acceptor(&self) -> Result<TlsAcceptor, String> {
        let chain = CertificateDer::pem_slice_iter(&self.certificate)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| format!("--tls-cert is not a PEM certificate: {error}"))?;
        if chain.is_empty() {
            return Err("--tls-cert contains no PEM certificate".to_owned());
        }
        // The parser's error could quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(&self.key)
            .map_err(|_| "--tls-key contains no PEM private key")?;

        #[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| format!("cannot use --tls-cert with --tls-key: {error}"))?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}
