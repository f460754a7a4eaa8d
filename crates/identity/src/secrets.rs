//! The files that the definition of a provider names: passwords, tokens, keys and certificates.
//!
//! A definition is written by an administrator of the cluster, who need not have access to the nodes'
//! machines. With a free path, it could make a node send its TLS key to an LDAP server as a password.
//! So a definition names only a file in the directory `auth_secrets_dir`.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The maximum size of a file, in bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The maximum length of a file name, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// The name of a file in `auth_secrets_dir`. It cannot refer to another directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SecretName(String);

impl TryFrom<String> for SecretName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let has_valid_length = (1..=NAME_BYTES_MAX).contains(&name.len());
        if has_valid_length && name.bytes().all(is_allowed) && !name.starts_with('.') {
            Ok(SecretName(name))
        } else {
            Err("expected the name of a file in auth_secrets_dir, such as corp-ca.pem, and no path")
        }
    }
}

impl From<SecretName> for String {
    fn from(name: SecretName) -> String {
        name.0
    }
}

impl fmt::Display for SecretName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The reason why a file cannot be used. It never quotes the file's content.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The node has no directory for such files.
    #[error("the provider needs the file {0}, but this node has no auth_secrets_dir")]
    NoDirectory(SecretName),
    /// The file is missing or unreadable.
    #[error("cannot read {name} in auth_secrets_dir: {cause}")]
    Unreadable {
        /// The file.
        name: SecretName,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// The file does not have the expected content.
    #[error("{name} in auth_secrets_dir {problem}")]
    Invalid {
        /// The file.
        name: SecretName,
        /// The rest of the sentence, such as "is empty".
        problem: &'static str,
    },
}

/// The directory `auth_secrets_dir` of a node. Files are read on each use, so they can be replaced while
/// the node runs. All reads are blocking.
#[derive(Clone, Debug, Default)]
pub struct Secrets {
    directory: Option<PathBuf>,
}

impl Secrets {
    /// Creates the handle. Without a directory, every read fails.
    pub fn new(directory: Option<PathBuf>) -> Self {
        Secrets { directory }
    }

    /// Returns the content of a file, which may have up to 1 MiB.
    ///
    /// # Errors
    /// [`SecretError`].
    pub fn read(&self, name: &SecretName) -> Result<Zeroizing<Vec<u8>>, SecretError> {
        let Some(directory) = &self.directory else {
            return Err(SecretError::NoDirectory(name.clone()));
        };
        let unreadable = |cause| SecretError::Unreadable {
            name: name.clone(),
            cause,
        };
        let file = File::open(directory.join(&name.0)).map_err(unreadable)?;
        let mut content = Zeroizing::new(Vec::new());
        file.take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut content)
            .map_err(unreadable)?;
        if content.len() as u64 > FILE_BYTES_MAX {
            return Err(invalid(name, "is larger than 1 MiB"));
        }
        Ok(content)
    }

    /// Returns the password or token in a file, without the line break at its end. It is never empty.
    ///
    /// # Errors
    /// [`SecretError`].
    pub fn read_line(&self, name: &SecretName) -> Result<Zeroizing<String>, SecretError> {
        let content = self.read(name)?;
        let text = std::str::from_utf8(&content).map_err(|_| invalid(name, "is not UTF-8"))?;
        let line = text.trim_end_matches(['\r', '\n']);
        if line.is_empty() {
            return Err(invalid(name, "is empty"));
        }
        Ok(Zeroizing::new(line.to_owned()))
    }

    /// Returns the TLS settings for connections to a provider. They trust only the certificates in
    /// `ca_file`, or those of the operating system if there is no such file.
    ///
    /// # Errors
    /// [`SecretError`].
    pub fn tls_config(&self, ca_file: Option<&SecretName>) -> Result<ClientConfig, SecretError> {
        let roots = match ca_file {
            Some(name) => roots_in(&self.read(name)?)
                .ok_or_else(|| invalid(name, "does not contain certificates in PEM"))?,
            None => system_roots(),
        };
        Ok(trusting(roots))
    }
}

/// Returns the certificates in a PEM file. `None` if it has none, or a malformed one.
pub(crate) fn roots_in(pem: &[u8]) -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        roots.add(certificate.ok()?).ok()?;
    }
    if roots.is_empty() { None } else { Some(roots) }
}

/// Returns the certificates that the operating system trusts.
pub(crate) fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Returns TLS settings that trust only these certificates.
pub(crate) fn trusting(roots: RootCertStore) -> ClientConfig {
    #[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
    let crypto = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(crypto)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions of TLS");
    builder.with_root_certificates(roots).with_no_client_auth()
}

fn invalid(name: &SecretName, problem: &'static str) -> SecretError {
    SecretError::Invalid {
        name: name.clone(),
        problem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_the_directory() {
        for name in ["", ".", "..", "..data", "../node.key", "/etc/passwd", "a/b"] {
            assert!(SecretName::try_from(name.to_owned()).is_err(), "{name}");
        }
        assert!(SecretName::try_from("corp-ca.pem".to_owned()).is_ok());
    }

    #[test]
    fn a_password_is_read_without_its_line_break_and_is_never_empty() {
        let directory = tempfile::tempdir().expect("a directory");
        let secrets = Secrets::new(Some(directory.path().to_owned()));
        let name = SecretName("password".to_owned());
        let path = directory.path().join("password");

        std::fs::write(&path, " pass word \n").expect("written");
        assert_eq!(*secrets.read_line(&name).expect("read"), " pass word ");

        std::fs::write(&path, "\n").expect("written");
        let result = secrets.read_line(&name);
        assert!(matches!(result, Err(SecretError::Invalid { .. })));
    }
}
