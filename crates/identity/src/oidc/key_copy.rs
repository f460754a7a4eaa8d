//! The copy of a provider's keys in the data directory, with which a node that restarts accepts tokens
//! while the provider is down. It contains only public keys. All functions are blocking.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::KeySet;
use crate::SecretName;
use crate::definition::Oidc;

/// The file `jwks-<provider>`.
#[derive(Clone, Debug)]
pub(super) struct KeyCopy {
    path: PathBuf,
    source: Source,
}

/// The settings that determine which keys are fetched. A copy from another source is ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Source {
    issuer: String,
    jwks_url: Option<String>,
    ca_file: Option<SecretName>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Content {
    source: Source,
    /// In seconds since 1970.
    fetched_at: u64,
    /// The key set, as the provider has sent it.
    document: String,
}

impl KeyCopy {
    pub(super) fn new(directory: &Path, provider: &str, oidc: &Oidc) -> KeyCopy {
        KeyCopy {
            path: directory.join(format!("jwks-{provider}")),
            source: Source {
                issuer: oidc.issuer.clone(),
                jwks_url: oidc.jwks_url.clone(),
                ca_file: oidc.ca_file.clone(),
            },
        }
    }

    /// Returns the keys and the time at which they were fetched, unless the file is missing, damaged
    /// or from another source.
    pub(super) fn read(&self) -> Option<(KeySet, u64)> {
        let content: Content = annals_json::from_slice(&fs::read(&self.path).ok()?).ok()?;
        if content.source != self.source {
            return None;
        }
        let keys = KeySet::parse(content.document.as_bytes()).ok()?;
        Some((keys, content.fetched_at))
    }

    /// Replaces the file. If that fails, it removes the old one, which may have a withdrawn key.
    pub(super) fn write(&self, document: &[u8], fetched_at: u64) {
        if let Err(error) = self.try_write(document, fetched_at) {
            tracing::warn!(%error, path = %self.path.display(), "cannot store the keys of a provider");
            self.remove();
        }
    }

    pub(super) fn remove(&self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove the keys of a provider");
        }
    }

    fn try_write(&self, document: &[u8], fetched_at: u64) -> io::Result<()> {
        let content = Content {
            source: self.source.clone(),
            fetched_at,
            document: String::from_utf8_lossy(document).into_owned(),
        };
        let temporary = self.path.with_extension("tmp");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(&content)?)?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        let directory = self.path.parent().expect("the path is in a directory");
        File::open(directory)?.sync_all()
    }
}
