//! The [`Issuer`] of each OIDC provider. A change of a provider's settings replaces it, and a change of
//! its mappings does not.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annals_core::Revision;
use annals_identity::Secrets;
use annals_identity::definition::Oidc;
use annals_identity::oidc::{Issuer, IssuerStatus};
use parking_lot::Mutex;

use crate::providers::{ProviderSet, StoredProvider};

pub(super) struct Issuers {
    /// The data directory.
    directory: PathBuf,
    by_name: Mutex<BTreeMap<String, Arc<KnownIssuer>>>,
}

/// An issuer, and the counts of its tokens.
pub(super) struct KnownIssuer {
    pub(super) name: String,
    pub(super) issuer: Arc<Issuer>,
    settings_revision: u64,
    verified: AtomicU64,
    rejected: AtomicU64,
    unavailable: AtomicU64,
}

/// The numbers of one OIDC provider, since the node started or the provider's settings changed.
#[derive(Clone, Debug)]
pub struct TokenStatistics {
    /// The name of the provider.
    pub provider: String,
    /// The state of its keys.
    pub keys: IssuerStatus,
    /// The tokens whose signature was verified. Requests with a cached token do not count.
    pub verified: u64,
    /// The tokens with its issuer that were invalid.
    pub rejected: u64,
    /// The tokens that could not be checked, because its keys were not known.
    pub unavailable: u64,
}

impl Issuers {
    pub(super) fn new(directory: &Path) -> Self {
        Issuers {
            directory: directory.to_owned(),
            by_name: Mutex::default(),
        }
    }

    /// Returns the issuer with exactly the settings of this provider.
    pub(super) fn get(
        &self,
        provider: &StoredProvider,
        oidc: &Oidc,
        secrets: &Secrets,
    ) -> Arc<KnownIssuer> {
        let name = &provider.definition.name;
        let mut by_name = self.by_name.lock();
        let current_revision = match by_name.get(name) {
            Some(known) if known.settings_revision == provider.settings_revision => {
                return known.clone();
            }
            Some(known) => Some(known.settings_revision),
            None => None,
        };

        let known = Arc::new(KnownIssuer {
            name: name.clone(),
            issuer: Issuer::new(name, oidc, secrets, &self.directory),
            settings_revision: provider.settings_revision,
            verified: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            unavailable: AtomicU64::new(0),
        });
        // A request that read the providers just before a change must not displace the new settings.
        if current_revision < Some(provider.settings_revision) {
            by_name.insert(name.clone(), known.clone());
        }
        known
    }

    /// Starts the fetches that are due, and forgets the providers that were deleted.
    pub(super) fn maintain(&self, providers: &ProviderSet, secrets: &Secrets) {
        for provider in &providers.providers {
            if let Some(oidc) = &provider.definition.oidc {
                self.get(provider, oidc, secrets).issuer.maintain();
            }
        }

        let revision = providers.revision.map(Revision::get);
        self.by_name.lock().retain(|name, known| {
            let exists = providers
                .named(name)
                .is_some_and(|provider| provider.definition.oidc.is_some());
            let is_newer_than_set = Some(known.settings_revision) > revision;
            if exists || is_newer_than_set {
                return true;
            }
            known.issuer.remove_copy();
            false
        });
    }

    pub(super) fn statistics(&self) -> Vec<TokenStatistics> {
        let by_name = self.by_name.lock();
        by_name.values().map(|known| known.statistics()).collect()
    }
}

impl KnownIssuer {
    pub(super) fn count_verified(&self) {
        self.verified.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_rejected(&self) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_unavailable(&self) {
        self.unavailable.fetch_add(1, Ordering::Relaxed);
    }

    fn statistics(&self) -> TokenStatistics {
        TokenStatistics {
            provider: self.name.clone(),
            keys: self.issuer.status(),
            verified: self.verified.load(Ordering::Relaxed),
            rejected: self.rejected.load(Ordering::Relaxed),
            unavailable: self.unavailable.load(Ordering::Relaxed),
        }
    }
}
