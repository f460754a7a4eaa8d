//! External identities: from what a provider has asserted to a principal, and their revocation.
//!
//! Every protocol ends here. After it has verified credentials, it calls [`Access::admit_assertion`],
//! and every later use of the caller passes [`Directory::external_principal`]. So the rules for
//! mappings, revocation and expiry exist once.
//!
//! # Invariants
//! - An identity without a mapped group is rejected.
//! - The proof of a principal has the revisions from which it was derived. `apply` compares them, so a
//!   node that lags cannot append for an identity that was revoked.
//! - A caller learns only that it was rejected. The reason is in the audit trail.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use annals_core::access::external::{Assertion, ExternalName, NameError};
use annals_core::{Principal, Proof, Revision, StreamName};
use annals_identity::Provider;
use annals_identity::definition::MappingError;
use annals_identity::ldap::Dn;
use annals_log::{Caller, ExternalIdentity, Failure, Identity, IdentityKind, Log, broken};
use annals_store::Store;
use serde::{Deserialize, Serialize};

use crate::providers::{ATTEMPTS_MAX, Change, StoredProvider};
use crate::session_token::unix_seconds;
use crate::{Access, Directory};

/// The type of the events in `$identity-<name>`.
const EVENT_TYPE: &str = "$IdentityRevoked";

/// The difference between the clocks of two nodes that a revocation allows for, in seconds.
const NODE_CLOCK_SKEW_SECONDS: u64 = 1;

/// The state of an external identity: the latest event of `$identity-<name>`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revocation {
    /// True if all credentials of the identity are rejected.
    pub disabled: bool,
    /// Credentials are rejected unless they were issued at or after this time, in seconds since 1970.
    pub not_before: Option<u64>,
}

/// A change of the state of an external identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationChange {
    /// Rejects all credentials. Those that were issued so far remain invalid after
    /// [`RevocationChange::Enable`].
    Disable,
    /// Accepts new credentials again.
    Enable,
    /// Rejects the credentials that were issued so far. The identity can log in again.
    SignOut,
}

/// The result of [`Access::principal_to_explain`].
#[derive(Debug)]
pub enum Explained {
    /// The user would have this principal.
    Principal(Arc<Principal>),
    /// The user would be rejected, for this reason.
    CannotLogIn(String),
}

/// The reason why an assertion does not give a principal.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the credentials have expired")]
    Expired,
    #[error("the provider no longer supports the credentials")]
    Withdrawn,
    #[error("the provider was removed, or its settings have changed")]
    ProviderChanged,
    #[error("the identity is disabled")]
    Disabled,
    #[error("the credentials were issued before the identity was revoked")]
    Revoked,
    #[error(transparent)]
    Mapping(#[from] MappingError),
    #[error("the store cannot be read")]
    Store(Failure),
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Self {
        Rejection::Store(failure)
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Store(failure) => failure,
            Rejection::Expired
            | Rejection::Withdrawn
            | Rejection::ProviderChanged
            | Rejection::Disabled
            | Rejection::Revoked
            | Rejection::Mapping(_) => Failure::Unauthenticated,
        }
    }
}

impl Revocation {
    fn check(self, issued_at: Option<u64>) -> Result<(), Rejection> {
        if self.disabled {
            return Err(Rejection::Disabled);
        }
        // A token that does not say when it was issued may be older than the revocation.
        match self.not_before {
            Some(not_before) if issued_at.is_none_or(|issued_at| issued_at < not_before) => {
                Err(Rejection::Revoked)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// `boundary` is a time that no credential issued so far has reached.
    fn changed(self, change: RevocationChange, boundary: u64) -> Revocation {
        let not_before = self.not_before.max(Some(boundary));
        match change {
            RevocationChange::Disable => Revocation {
                disabled: true,
                not_before,
            },
            RevocationChange::Enable => Revocation {
                disabled: false,
                ..self
            },
            RevocationChange::SignOut => Revocation { not_before, ..self },
        }
    }

    /// Returns the state at a revision of an identity's stream.
    pub(crate) fn read(
        store: &Store,
        stream: &StreamName,
        at: Option<Revision>,
    ) -> Result<Self, Failure> {
        let Some(revision) = at else {
            return Ok(Revocation::default());
        };
        let record = store
            .record_at(stream, revision)
            .map_err(|error| broken(&error))?;
        let parsed = record.and_then(|record| annals_json::from_slice(record.data_slice()).ok());
        // An event that cannot be read may have been a revocation.
        Ok(parsed.unwrap_or(Revocation {
            disabled: true,
            not_before: None,
        }))
    }
}

impl Directory {
    /// Returns the principal of an external identity, according to the state that this node has applied.
    pub(crate) fn external_principal(
        &self,
        log: &Log,
        identity: &ExternalIdentity,
    ) -> Result<Arc<Principal>, Rejection> {
        let assertion = identity.assertion();
        if identity.is_withdrawn() {
            return Err(Rejection::Withdrawn);
        }
        if assertion
            .valid_until
            .is_some_and(|valid_until| unix_seconds() >= valid_until)
        {
            return Err(Rejection::Expired);
        }

        // Fast path: neither stream has moved since the principal was derived.
        let store = log.store();
        let providers = self.providers.current(store)?;
        let stream = identity.revocation_stream();
        let last_revocation = store.head(stream).map_err(|error| broken(&error))?.last;
        let proof = Proof::External {
            providers: providers.revision.ok_or(Rejection::ProviderChanged)?,
            revocation: last_revocation,
        };
        if let Some(principal) = identity.cached_principal(proof) {
            return Ok(principal);
        }

        // Derive it from exactly the revisions in the proof.
        let provider = providers
            .named(assertion.name.provider())
            .filter(|provider| provider.settings_revision == assertion.settings_revision)
            .ok_or(Rejection::ProviderChanged)?;
        Revocation::read(store, stream, last_revocation)?.check(assertion.issued_at)?;
        let groups = provider
            .definition
            .map_groups(assertion.name.subject(), &assertion.provider_groups)?;

        let principal = Arc::new(Principal {
            name: assertion.name.as_str().to_owned(),
            groups,
            proof,
        });
        identity.cache_principal(principal.clone());
        Ok(principal)
    }
}

impl StoredProvider {
    /// Returns the assertion for credentials that this provider has verified. It keeps only the groups
    /// that have a mapping, because a user may be in thousands. A cache of assertions must therefore be
    /// emptied when `$providers` changes.
    pub fn assertion(
        &self,
        name: ExternalName,
        mut provider_groups: Vec<String>,
        issued_at: Option<u64>,
        valid_until: Option<u64>,
    ) -> Assertion {
        assert_eq!(name.provider(), self.definition.name);
        provider_groups.retain(|group| self.definition.groups.contains_key(group));
        provider_groups.sort();
        provider_groups.dedup();
        Assertion {
            name,
            settings_revision: self.settings_revision,
            provider_groups,
            issued_at,
            valid_until,
        }
    }
}

impl Access {
    /// Returns the caller of a request whose credentials a provider has verified, now or earlier. Its
    /// calls end at `expires`.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`], which is audited: the identity has no mapped group, was revoked, or
    /// has expired.
    pub fn admit_assertion(
        &self,
        identity: Arc<ExternalIdentity>,
        expires: Option<SystemTime>,
        address: Option<SocketAddr>,
    ) -> Result<Caller, Failure> {
        let admitted = self.directory.external_principal(&self.log, &identity);
        let caller = Caller::Known(Arc::new(Identity {
            name: identity.assertion().name.as_str().to_owned(),
            address,
            proved: None,
            session: None,
            kind: IdentityKind::External(identity),
            expires,
        }));
        match admitted {
            Ok(_) => Ok(caller),
            Err(rejection) => {
                let why = rejection.to_string();
                self.log.audit().denied(&caller, "authenticate", "", &why);
                Err(rejection.into())
            }
        }
    }

    /// Returns the principal that an account or an external identity would have now, for explaining its
    /// permissions. It must never authorize a request. `provider_groups` are as the provider names them.
    ///
    /// # Errors
    /// [`Failure::UserNotFound`], [`Failure::ProviderNotFound`], or [`Failure::Invalid`] if the name or the
    /// groups do not describe a user.
    pub fn principal_to_explain(
        &self,
        user: &str,
        provider_groups: &[String],
    ) -> Result<Explained, Failure> {
        let invalid_name = |error: NameError| Failure::invalid("user", error.to_string());
        let store = self.log.store();
        if !user.contains(':') {
            if !provider_groups.is_empty() {
                let why = "only an external identity has groups at a provider";
                return Err(Failure::invalid("provider_groups", why));
            }
            return match self.directory.accounts.find(store, user)? {
                None => Err(Failure::UserNotFound(user.to_owned())),
                Some(stored) if stored.account.disabled => {
                    Ok(Explained::CannotLogIn("the account is disabled".to_owned()))
                }
                Some(stored) => Ok(Explained::Principal(stored.principal)),
            };
        }

        let given = ExternalName::parse(user).map_err(invalid_name)?;
        let providers = self.providers()?;
        let (Some(provider), Some(revision)) =
            (providers.named(given.provider()), providers.revision)
        else {
            return Err(Failure::ProviderNotFound(given.provider().to_owned()));
        };

        // The subjects of a directory are in lower case.
        let name = if provider.definition.ldap.is_some() {
            ExternalName::new(given.provider(), &given.subject().to_lowercase())
                .map_err(invalid_name)?
        } else {
            given
        };
        let stream = name.revocation_stream();
        let revocation = store.head(&stream).map_err(|error| broken(&error))?.last;
        if Revocation::read(store, &stream, revocation)?.disabled {
            return Ok(Explained::CannotLogIn(Rejection::Disabled.to_string()));
        }

        let keys = mapping_keys(&provider.definition, provider_groups)?;
        let groups = match provider.definition.map_groups(name.subject(), &keys) {
            Ok(groups) => groups,
            // A denial would be a guess, because the user may well be in a mapped group.
            Err(MappingError::NoGroup) if provider_groups.is_empty() => {
                let why = format!(
                    "the groups of {user} are not stored, so name them with --provider-group"
                );
                return Err(Failure::invalid("provider_groups", why));
            }
            Err(error) => return Ok(Explained::CannotLogIn(error.to_string())),
        };
        Ok(Explained::Principal(Arc::new(Principal {
            name: name.as_str().to_owned(),
            groups,
            proof: Proof::External {
                providers: revision,
                revocation,
            },
        })))
    }

    /// Changes the state of an external identity, which need not have logged in yet. Returns its name as
    /// it is stored, and its new state. Durable on return.
    ///
    /// # Errors
    /// [`Failure::ProviderNotFound`], or as [`Access::apply_provider`].
    pub async fn change_revocation(
        &self,
        caller: &Caller,
        name: &str,
        change: RevocationChange,
    ) -> Result<(ExternalName, Revocation), Failure> {
        let action = match change {
            RevocationChange::Disable => "identities:disable",
            RevocationChange::Enable => "identities:enable",
            RevocationChange::SignOut => "identities:signOut",
        };
        self.log.permit_admin(caller, action)?;
        let invalid = |error: NameError| Failure::invalid("name", error.to_string());
        let given = ExternalName::parse(name).map_err(invalid)?;

        for _ in 0..ATTEMPTS_MAX {
            let providers = self.latest_providers().await?;
            let Some(provider) = providers.named(given.provider()) else {
                return Err(Failure::ProviderNotFound(given.provider().to_owned()));
            };

            // The subjects of a directory are in lower case, and their time of issue is that of a node.
            // The clock that has dated a credential may be ahead of this one.
            let (subject, skew) = match &provider.definition.oidc {
                Some(oidc) => (given.subject().to_owned(), oidc.clock_skew_seconds),
                None => (given.subject().to_lowercase(), NODE_CLOCK_SKEW_SECONDS),
            };
            let name = ExternalName::new(given.provider(), &subject).map_err(invalid)?;
            let boundary = unix_seconds() + skew + 1;

            let store = self.log.store();
            let stream = name.revocation_stream();
            let last = store.head(&stream).map_err(|error| broken(&error))?.last;
            let changed = Revocation::read(store, &stream, last)?.changed(change, boundary);
            let data = serde_json::to_vec(&changed)
                .map_err(|error| Failure::broken("writing a revocation", &error))?;
            let event = Change {
                stream,
                after: last,
                event_type: EVENT_TYPE,
                data,
                action,
                object: name.as_str(),
            };
            if event.commit(&self.log, caller).await? {
                return Ok((name, changed));
            }
        }
        Err(Failure::Overloaded)
    }
}

/// Returns groups as the provider's table `[groups]` spells them. DNs are compared as in a login.
fn mapping_keys(provider: &Provider, provider_groups: &[String]) -> Result<Vec<String>, Failure> {
    if provider.ldap.is_none() {
        return Ok(provider_groups.to_vec());
    }
    let mut given = Vec::new();
    for group in provider_groups {
        let Some(dn) = Dn::parse(group.as_bytes()) else {
            let why =
                "name an LDAP group by its full DN, such as cn=sales,ou=groups,dc=example,dc=com";
            return Err(Failure::invalid("provider_groups", why));
        };
        given.push(dn);
    }
    let is_given = |key: &&String| Dn::parse(key.as_bytes()).is_some_and(|dn| given.contains(&dn));
    Ok(provider.groups.keys().filter(is_given).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_from_before_a_revocation_never_become_valid_again() {
        let disabled = Revocation::default().changed(RevocationChange::Disable, 100);
        assert!(matches!(
            disabled.check(Some(200)),
            Err(Rejection::Disabled)
        ));

        let enabled = disabled.changed(RevocationChange::Enable, 300);
        assert!(matches!(enabled.check(Some(99)), Err(Rejection::Revoked)));
        assert!(matches!(enabled.check(None), Err(Rejection::Revoked)));
        assert!(enabled.check(Some(100)).is_ok());

        // A node whose clock is behind does not move the boundary back.
        let signed_out = enabled.changed(RevocationChange::SignOut, 50);
        assert_eq!(signed_out, enabled);
    }
}
