//! The identity providers of the cluster. The latest event of `$providers` defines all of them.
//!
//! They are in the log so that all nodes agree on them, and so that a change is ordered with appends.
//! They share one stream so that a single expected revision keeps their names and issuers unique, and
//! so that a token finds its provider with one lookup.
//!
//! # Invariants
//! - No two providers have the same name or the same issuer, and at most one is an LDAP directory.
//! - A change of a mapping applies immediately, also to open calls. A change of any setting of the
//!   protocol ends all identities that were verified with the old settings.

use std::sync::Arc;

use annals_core::access::external::providers_stream;
use annals_core::{Append, Command, Event, Expected, Revision, Role, StreamName, Target};
use annals_identity::definition::{Ldap, Oidc};
use annals_identity::{Protocol, Provider};
use annals_log::audit::{self, Decision};
use annals_log::{Author, Caller, Component, Deadline, Failure, Log, broken};
use annals_raft::Route;
use annals_store::Store;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::Access;

/// The maximum number of identity providers.
/// Limit (identity): INVALID_ARGUMENT.
pub const PROVIDERS_MAX: usize = 16;

/// The type of the events in `$providers`.
const EVENT_TYPE: &str = "$ProvidersUpdated";

/// The number of times that a change is attempted while other changes get ahead of it.
pub(crate) const ATTEMPTS_MAX: usize = 8;

/// A provider, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredProvider {
    /// The revision of `$providers` since which the settings of its protocol are unchanged.
    pub settings_revision: u64,
    /// The definition, which is valid.
    pub definition: Provider,
}

/// All providers, as of one revision of `$providers`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProviderSet {
    /// `None` if no provider was ever defined.
    #[serde(skip)]
    pub revision: Option<Revision>,
    /// The providers, ordered by name.
    pub providers: Vec<StoredProvider>,
}

impl ProviderSet {
    /// Returns the provider with this name.
    pub fn named(&self, name: &str) -> Option<&StoredProvider> {
        self.providers
            .iter()
            .find(|provider| provider.definition.name == name)
    }

    /// Returns the provider whose tokens have exactly this `iss`.
    pub fn with_issuer(&self, issuer: &str) -> Option<(&StoredProvider, &Oidc)> {
        self.providers.iter().find_map(|provider| {
            let oidc = provider.definition.oidc.as_ref()?;
            if oidc.issuer == issuer {
                Some((provider, oidc))
            } else {
                None
            }
        })
    }

    /// Returns the LDAP directory.
    pub fn ldap(&self) -> Option<(&StoredProvider, &Ldap)> {
        self.providers
            .iter()
            .find_map(|provider| Some((provider, provider.definition.ldap.as_ref()?)))
    }

    /// Returns the set with a provider added or replaced, for the next revision of the stream.
    fn with(&self, definition: &Provider) -> Result<ProviderSet, Failure> {
        let mut changed = self.without(&definition.name);
        let rival = match definition.protocol() {
            Some(Protocol::Oidc(oidc)) => changed.with_issuer(&oidc.issuer).map(|(rival, _)| {
                let why = format!("the provider {} has this issuer", rival.definition.name);
                Failure::invalid("oidc.issuer", why)
            }),
            Some(Protocol::Ldap(_)) => changed.ldap().map(|(rival, _)| {
                let name = &rival.definition.name;
                let why = format!("a cluster can have one LDAP provider, and has {name}");
                Failure::invalid("ldap", why)
            }),
            None => None,
        };
        if let Some(failure) = rival {
            return Err(failure);
        }
        if changed.providers.len() >= PROVIDERS_MAX {
            let why = format!("a cluster can have at most {PROVIDERS_MAX} providers");
            return Err(Failure::invalid("name", why));
        }

        let settings_revision = match self.named(&definition.name) {
            Some(old) if old.definition.protocol() == definition.protocol() => {
                old.settings_revision
            }
            Some(_) | None => Revision::after(self.revision).get(),
        };
        changed.providers.push(StoredProvider {
            settings_revision,
            definition: definition.clone(),
        });
        changed
            .providers
            .sort_by(|a, b| a.definition.name.cmp(&b.definition.name));
        Ok(changed)
    }

    fn without(&self, name: &str) -> ProviderSet {
        let mut changed = self.clone();
        changed
            .providers
            .retain(|provider| provider.definition.name != name);
        changed
    }
}

/// A cache of the latest [`ProviderSet`].
pub(crate) struct Providers {
    stream: StreamName,
    cached: Mutex<Arc<ProviderSet>>,
}

impl Default for Providers {
    fn default() -> Self {
        Providers {
            stream: providers_stream(),
            cached: Mutex::default(),
        }
    }
}

impl Providers {
    /// Returns the providers, according to the state that this node has applied.
    pub(crate) fn current(&self, store: &Store) -> Result<Arc<ProviderSet>, Failure> {
        let head = store.head(&self.stream).map_err(|error| broken(&error))?;
        let cached = self.cached.lock().clone();
        let Some(revision) = head.last else {
            return Ok(Arc::default());
        };
        if cached.revision == Some(revision) {
            return Ok(cached);
        }

        let record = store
            .record_at(&self.stream, revision)
            .map_err(|error| broken(&error))?;
        let parsed = record.and_then(|record| annals_json::from_slice(record.data_slice()).ok());
        let mut set: ProviderSet = parsed.unwrap_or_else(|| {
            tracing::warn!(%revision, "ignoring an event that does not define identity providers");
            ProviderSet::default()
        });
        set.revision = Some(revision);

        let set = Arc::new(set);
        *self.cached.lock() = set.clone();
        Ok(set)
    }
}

/// The effect of [`Access::apply_provider`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// There was no provider of that name.
    Created,
    /// The provider had another definition.
    Updated,
    /// The provider already had this definition. Nothing was written.
    Unchanged,
}

impl Access {
    /// Returns the identity providers, according to the state that this node has applied.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn providers(&self) -> Result<Arc<ProviderSet>, Failure> {
        self.directory.providers.current(self.log.store())
    }

    /// Creates or replaces a provider. Durable on return.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`] unless the caller is an administrator, [`Failure::Invalid`],
    /// or a failure to write.
    pub async fn apply_provider(
        &self,
        caller: &Caller,
        definition: &Provider,
    ) -> Result<Applied, Failure> {
        const ACTION: &str = "providers:apply";
        self.log.permit_admin(caller, ACTION)?;
        definition
            .validate()
            .map_err(|error| Failure::invalid(error.key, error.problem))?;

        for _ in 0..ATTEMPTS_MAX {
            let current = self.latest_providers().await?;
            let applied = match current.named(&definition.name) {
                None => Applied::Created,
                Some(old) if old.definition == *definition => return Ok(Applied::Unchanged),
                Some(_) => Applied::Updated,
            };
            let change = Change::of(&current.with(definition)?, ACTION, &definition.name)?;
            if change.commit(&self.log, caller).await? {
                return Ok(applied);
            }
        }
        Err(Failure::Overloaded)
    }

    /// Removes a provider, which ends all of its identities. Their revocations remain. Durable on
    /// return.
    ///
    /// # Errors
    /// [`Failure::ProviderNotFound`], or as [`Access::apply_provider`].
    pub async fn delete_provider(&self, caller: &Caller, name: &str) -> Result<(), Failure> {
        const ACTION: &str = "providers:delete";
        self.log.permit_admin(caller, ACTION)?;

        for _ in 0..ATTEMPTS_MAX {
            let current = self.latest_providers().await?;
            if current.named(name).is_none() {
                return Err(Failure::ProviderNotFound(name.to_owned()));
            }
            let change = Change::of(&current.without(name), ACTION, name)?;
            if change.commit(&self.log, caller).await? {
                return Ok(());
            }
        }
        Err(Failure::Overloaded)
    }

    /// Returns the providers after this node has applied every acknowledged change.
    pub(crate) async fn latest_providers(&self) -> Result<Arc<ProviderSet>, Failure> {
        let deadline = self.log.patience(Deadline::NONE).outcome;
        self.log.read_barrier(deadline).await?;
        self.providers()
    }
}

/// An event that replaces the latest one of `$providers`, or of the revocations of an identity.
pub(crate) struct Change<'a> {
    pub(crate) stream: StreamName,
    /// The revision on which the change is based.
    pub(crate) after: Option<Revision>,
    pub(crate) event_type: &'static str,
    pub(crate) data: Vec<u8>,
    /// The action and its object, for the audit trail.
    pub(crate) action: &'static str,
    pub(crate) object: &'a str,
}

impl<'a> Change<'a> {
    fn of(changed: &ProviderSet, action: &'static str, name: &'a str) -> Result<Self, Failure> {
        let data = serde_json::to_vec(changed)
            .map_err(|error| Failure::broken("writing the identity providers", &error))?;
        Ok(Change {
            stream: providers_stream(),
            after: changed.revision,
            event_type: EVENT_TYPE,
            data,
            action,
            object: name,
        })
    }

    /// Commits the event atomically with its audit entry. Returns false if the stream has changed since.
    pub(crate) async fn commit(self, log: &Log, caller: &Caller) -> Result<bool, Failure> {
        let event = Event::system_json(
            uuid::Uuid::new_v4(),
            self.event_type,
            Bytes::from(self.data),
        );
        let expected = self.after.map_or(Expected::NoStream, Expected::Exactly);
        let mut append = Append::single(self.stream, expected, vec![event]);

        if caller.is_audited() {
            let entry = audit::event(caller, self.action, self.object, Decision::Allowed, "");
            append.targets.push(Target {
                stream: audit::stream(),
                expected: Expected::Any,
                role: Role::Write,
            });
            append.events.push((1, entry));
        }

        let author = Author::ComponentFor(Component::Providers, caller);
        let patience = log.patience(Deadline::NONE);
        let outcome = log
            .propose(author, Command::Append(append), Route::Forward, patience)
            .await?;
        Ok(outcome.into_append()?.is_ok())
    }
}
