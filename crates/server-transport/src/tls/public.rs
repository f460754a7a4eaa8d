//! The public certificate: a second certificate for clients, usually from a public CA.
//!
//! A client names the host that it wants in its handshake (SNI). The node presents its node
//! certificate, unless only the public certificate is valid for that name. A client that connects
//! to an IP address sends no name, and so gets the node certificate.
//!
//! # Invariants
//! - The public certificate is only presented, never trusted. Its issuer is not a root for the
//!   certificates of clients or peers.
//! - Peers always get the node certificate, because it is valid for the host of `node_address`.
//! - The two certificates are replaced independently. A public certificate that cannot be renewed
//!   neither blocks the renewal of the node certificate, nor prevents the node from starting.

use std::path::PathBuf;
use std::sync::Arc;

use annals_server_config::Config;
use arc_swap::ArcSwap;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

use super::files::{
    LoadError, certificates, check_time, content, fingerprint, provider, read, validity,
};

const CERTIFICATE_OPTION: &str = "tls_public_cert";
const KEY_OPTION: &str = "tls_public_key";

/// The public certificate of a node, and the files from which it is loaded.
#[derive(Debug)]
pub(super) struct Public {
    pub(super) files: PublicFiles,
    pub(super) current: ArcSwap<PublicCertificate>,
}

/// The paths of the public certificate and of its key.
#[derive(Debug)]
pub(super) struct PublicFiles {
    certificate: PathBuf,
    key: PathBuf,
}

/// A certificate with at least one DNS name, and the key that belongs to it.
#[derive(Debug)]
pub(super) struct PublicCertificate {
    certified: Arc<CertifiedKey>,
    /// Its DNS names, which may be wildcards. Not empty.
    names: Vec<String>,
    /// The hash of the contents of both files.
    pub(super) fingerprint: u128,
    /// The end of its validity, in Unix seconds.
    pub(super) expires: i64,
}

impl Public {
    /// Loads the public certificate of a validated configuration. None if there is none.
    ///
    /// # Errors
    /// As [`PublicFiles::load`], except that a certificate that is not valid now is only logged.
    pub(super) fn open(config: &Config) -> Result<Option<Public>, LoadError> {
        let (Some(certificate), Some(key)) = (&config.tls_public_cert, &config.tls_public_key)
        else {
            return Ok(None);
        };
        let files = PublicFiles {
            certificate: certificate.clone(),
            key: key.clone(),
        };
        let loaded = files.load_at_any_time()?;
        if let Err(error) = files.check_time(&loaded) {
            tracing::error!(%error, "clients will reject the public certificate; replace it");
        }
        Ok(Some(Public {
            files,
            current: ArcSwap::from_pointee(loaded),
        }))
    }

    /// Logs a warning if no client can get the public certificate, because `node` is valid for
    /// all of its names.
    pub(super) fn warn_if_shadowed(&self, node: &CertifiedKey) {
        let public = self.current.load();
        let is_shadowed = |name: &String| covers(node, &name.replace('*', "any-label"));
        if public.names.iter().all(is_shadowed) {
            tracing::warn!(
                names = public.names.join(", "),
                "the public certificate is never presented, because `tls_cert` is valid for all \
                 of its names; remove them from the node certificate"
            );
        }
    }
}

impl PublicFiles {
    /// Returns a hash of the files' contents.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(super) fn fingerprint(&self) -> Result<u128, LoadError> {
        let certificate = read(CERTIFICATE_OPTION, &self.certificate)?;
        let key = read(KEY_OPTION, &self.key)?;
        Ok(fingerprint([&certificate, &key]))
    }

    /// Reads and checks the files.
    ///
    /// # Errors
    /// A file cannot be read, the key does not belong to the certificate, or the certificate has
    /// no DNS name or is not valid now.
    pub(super) fn load(&self) -> Result<PublicCertificate, LoadError> {
        let loaded = self.load_at_any_time()?;
        self.check_time(&loaded)?;
        Ok(loaded)
    }

    fn load_at_any_time(&self) -> Result<PublicCertificate, LoadError> {
        let certificate_pem = read(CERTIFICATE_OPTION, &self.certificate)?;
        let key_pem = read(KEY_OPTION, &self.key)?;
        let chain = certificates(CERTIFICATE_OPTION, &self.certificate, &certificate_pem)?;
        let key = PrivateKeyDer::from_pem_slice(&key_pem)
            .map_err(|error| content(KEY_OPTION, &self.key, "private key in PEM", error))?;
        let (_, expires) = validity(CERTIFICATE_OPTION, &self.certificate, &chain[0])?;

        // Only a DNS name can select this certificate.
        let names = dns_names(&chain[0]);
        if names.is_empty() {
            return Err(content(
                CERTIFICATE_OPTION,
                &self.certificate,
                "DNS name",
                "clients that connect to an IP address always get `tls_cert`",
            ));
        }

        let certified =
            CertifiedKey::from_der(chain, key, &provider()).map_err(|source| LoadError::Key {
                key: self.key.clone(),
                certificate: self.certificate.clone(),
                source,
            })?;
        Ok(PublicCertificate {
            certified: Arc::new(certified),
            names,
            fingerprint: fingerprint([&certificate_pem, &key_pem]),
            expires,
        })
    }

    fn check_time(&self, loaded: &PublicCertificate) -> Result<(), LoadError> {
        let certificate = loaded.certified.end_entity_cert()?;
        check_time(CERTIFICATE_OPTION, &self.certificate, certificate)?;
        Ok(())
    }
}

/// Chooses the certificate for each handshake.
#[derive(Debug)]
pub(super) struct Resolver {
    pub(super) node: Arc<CertifiedKey>,
    pub(super) public: Option<Arc<Public>>,
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let Some(public) = &self.public
            && let Some(name) = hello.server_name()
            && !covers(&self.node, name)
        {
            let public = public.current.load();
            if covers(&public.certified, name) {
                return Some(public.certified.clone());
            }
        }
        Some(self.node.clone())
    }
}

/// Returns true if a client would accept a certificate for this host name.
fn covers(certified: &CertifiedKey, name: &str) -> bool {
    let Ok(name) = ServerName::try_from(name) else {
        return false;
    };
    let parsed = certified
        .end_entity_cert()
        .and_then(ParsedCertificate::try_from);
    parsed.is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
}

fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
        return Vec::new();
    };
    let Ok(Some(extension)) = parsed.subject_alternative_name() else {
        return Vec::new();
    };
    let mut names = Vec::new();
    for name in &extension.value.general_names {
        if let GeneralName::DNSName(name) = name {
            names.push((*name).to_owned());
        }
    }
    names
}
