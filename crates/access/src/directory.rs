//! The accounts and sessions that a node knows. The log uses them to determine the permissions of
//! callers.

use std::sync::Arc;

use annals_core::access::OPS;
use annals_core::{Principal, Proof};
use annals_log::{Failure, Identity, IdentityKind, Log, Principals};

use crate::account::Accounts;
use crate::api_key::ApiKey;
use crate::external_sessions::SessionIdentities;
use crate::providers::Providers;
use crate::session_token::LocalSessions;
use crate::users_file::UsersFile;

/// The accounts and sessions that a node knows. A [`Log`] and its [`crate::Access`] must share one.
#[derive(Default)]
pub struct Directory {
    pub(crate) accounts: Accounts,
    pub(crate) local_sessions: LocalSessions,
    pub(crate) providers: Providers,
    pub(crate) session_identities: SessionIdentities,
    pub(crate) users_file: Option<UsersFile>,
}

impl Directory {
    /// Creates the directory of a node, which may have a file that declares accounts.
    pub fn new(users_file: Option<UsersFile>) -> Self {
        Directory {
            users_file,
            ..Directory::default()
        }
    }

    /// Checks that the stored account of this name can be trusted.
    ///
    /// # Errors
    /// [`Failure::NotReady`]: its declaration has not been applied yet.
    pub(crate) fn check_applied(&self, log: &Log, login: &str) -> Result<(), Failure> {
        match &self.users_file {
            Some(file) if file.is_pending(log) && file.declares(login) => Err(Failure::NotReady),
            Some(_) | None => Ok(()),
        }
    }
}

impl Principals for Directory {
    fn is_declared(&self, login: &str) -> bool {
        self.users_file
            .as_ref()
            .is_some_and(|file| file.declares(login))
    }

    fn principal(&self, log: &Log, identity: &Identity) -> Result<Arc<Principal>, Failure> {
        match &identity.kind {
            IdentityKind::Open => return Ok(Principal::open()),
            _ if identity.name.is_empty() => return Ok(Arc::new(Principal::anonymous())),
            IdentityKind::LocalToken => {
                return Ok(Arc::new(Principal {
                    name: identity.name.clone(),
                    groups: vec![OPS.to_owned()],
                    proof: Proof::LocalToken,
                }));
            }
            IdentityKind::NodeCertificate | IdentityKind::UsersFile => {
                return Ok(Principal::vouched(&identity.name));
            }
            IdentityKind::External(external) => {
                if let Some(session) = identity.session {
                    self.session_login(log, session)?;
                }
                return Ok(self.external_principal(log, external)?);
            }
            IdentityKind::Account | IdentityKind::ApiKey(_) => {}
        }

        // The account must still exist and be enabled.
        self.check_applied(log, &identity.name)?;
        let Some(stored) = self.accounts.find(log.store(), &identity.name)? else {
            return Err(Failure::Unauthenticated);
        };
        if stored.account.disabled {
            return Err(Failure::Unauthenticated);
        }

        // The key, password or session with which the caller authenticated must still be valid.
        if let IdentityKind::ApiKey(digest) = &identity.kind
            && ApiKey::check(&stored.account, digest).is_err()
        {
            return Err(Failure::Unauthenticated);
        }
        if let Some(verified_hash) = &identity.proved
            && *verified_hash != stored.account.hash
        {
            return Err(Failure::Unauthenticated);
        }
        if let Some(session) = identity.session {
            self.session_login(log, session)?;
        }
        Ok(stored.principal)
    }
}
