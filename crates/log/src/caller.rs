//! The caller of a request, and how it was authenticated.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

use annals_core::access::external::Assertion;
use annals_core::{Principal, Proof, StreamName};
use parking_lot::Mutex;

/// The caller on whose behalf an operation runs.
#[derive(Clone, Debug)]
pub enum Caller {
    /// This node itself.
    Node,
    /// The sender of a request.
    Known(Arc<Identity>),
}

/// The identity of a caller.
#[derive(Debug)]
pub struct Identity {
    /// The login name, or `<provider>:<subject>`; empty without credentials.
    pub name: String,
    /// The client's network address.
    pub address: Option<SocketAddr>,
    /// The hash of the password that was verified. The identity becomes invalid if the password
    /// changes.
    pub proved: Option<Arc<str>>,
    /// The console session that the caller presented. The identity becomes invalid when it ends.
    pub session: Option<SessionId>,
    /// The source of the caller's permissions. They never follow from `name` alone, which a
    /// certificate can choose freely.
    pub kind: IdentityKind,
    /// When the credentials expire. Calls that are still open then end with UNAUTHENTICATED.
    pub expires: Option<SystemTime>,
}

/// A caller that an identity provider has authenticated. All requests with the same credentials
/// share one.
#[derive(Debug)]
pub struct ExternalIdentity {
    assertion: Assertion,
    revocation_stream: StreamName,
    is_withdrawn: AtomicBool,
    /// The principal that was last derived from the assertion.
    principal: Mutex<Option<Arc<Principal>>>,
}

impl ExternalIdentity {
    /// Wraps an assertion that has been verified.
    pub fn new(assertion: Assertion) -> Arc<Self> {
        Arc::new(ExternalIdentity {
            revocation_stream: assertion.name.revocation_stream(),
            assertion,
            is_withdrawn: AtomicBool::new(false),
            principal: Mutex::new(None),
        })
    }

    /// Returns what the provider has asserted.
    pub fn assertion(&self) -> &Assertion {
        &self.assertion
    }

    /// Returns the stream with the revocations of this identity.
    pub fn revocation_stream(&self) -> &StreamName {
        &self.revocation_stream
    }

    /// Ends the identity permanently, because its provider no longer supports the assertion. For
    /// example, the signing key of its token or its directory entry was removed.
    pub fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::Relaxed);
    }

    /// True after [`ExternalIdentity::withdraw`].
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }

    /// Returns the cached principal, if it was derived from the revisions in `proof`.
    pub fn cached_principal(&self, proof: Proof) -> Option<Arc<Principal>> {
        let cached = self.principal.lock();
        let principal = cached.as_ref()?;
        if principal.proof == proof {
            Some(principal.clone())
        } else {
            None
        }
    }

    /// Caches a principal that was derived from the assertion.
    pub fn cache_principal(&self, principal: Arc<Principal>) {
        assert_eq!(principal.name, self.assertion.name.as_str());
        *self.principal.lock() = Some(principal);
    }
}

/// The source of a caller's permissions.
#[derive(Clone, Debug)]
pub enum IdentityKind {
    /// The account with the caller's name. A caller without a name is anonymous.
    Account,
    /// The account with the caller's name, for as long as it has this API key.
    ApiKey(KeyDigest),
    /// The node's local token, which makes the caller an operator of that node.
    LocalToken,
    /// The certificate of a node of this cluster, which makes the caller an administrator.
    NodeCertificate,
    /// The leader, while it applies the users file. Only this caller may change declared accounts.
    UsersFile,
    /// The configuration of a node without accounts, which makes every caller an administrator.
    Open,
    /// The groups to which an identity provider's mappings assign the caller.
    External(Arc<ExternalIdentity>),
}

/// The identifier of a session: the SHA-256 of its token. It does not allow signing in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionId(pub [u8; 32]);

/// The SHA-256 of an API key. It does not allow authenticating.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDigest(pub [u8; 32]);

impl Caller {
    /// Returns the caller that every request to a node without accounts has.
    pub fn open() -> Caller {
        static OPEN: LazyLock<Arc<Identity>> = LazyLock::new(|| {
            Arc::new(Identity {
                name: String::new(),
                address: None,
                proved: None,
                session: None,
                kind: IdentityKind::Open,
                expires: None,
            })
        });
        Caller::Known(OPEN.clone())
    }

    /// Returns the name to which the caller's use of resources is charged. Anonymous callers share the
    /// empty one. `None` if no name tells the caller from any other: its connection is charged instead.
    #[inline]
    pub fn quota_name(&self) -> Option<&str> {
        match self {
            Caller::Known(identity) if !matches!(identity.kind, IdentityKind::Open) => {
                Some(&identity.name)
            }
            Caller::Known(_) | Caller::Node => None,
        }
    }

    /// Returns true if the audit trail records the caller's actions. It has nobody to name for the node
    /// itself, or on a node without accounts.
    #[inline]
    pub fn is_audited(&self) -> bool {
        self.quota_name().is_some()
    }

    /// Returns the login name; empty for the node, and for open and anonymous callers.
    #[inline]
    pub fn name(&self) -> &str {
        match self {
            Caller::Node => "",
            Caller::Known(identity) => &identity.name,
        }
    }

    /// Returns the name for [`crate::Failure::AccessDenied`]. An open caller has none, because clients
    /// report an empty name as missing credentials, and no credentials would help.
    pub fn name_in_denial(&self) -> Option<String> {
        match self {
            Caller::Known(identity) if matches!(identity.kind, IdentityKind::Open) => None,
            Caller::Known(_) | Caller::Node => Some(self.name().to_owned()),
        }
    }

    /// Returns the login name of the caller's account. `None` for callers that have no account.
    pub fn login(&self) -> Option<&str> {
        let Caller::Known(identity) = self else {
            return None;
        };
        let has_account = matches!(
            identity.kind,
            IdentityKind::Account | IdentityKind::ApiKey(_)
        );
        if !has_account || identity.name.is_empty() {
            return None;
        }
        Some(&identity.name)
    }

    /// Returns true if the caller has authenticated with an API key.
    #[inline]
    pub fn used_key(&self) -> bool {
        match self {
            Caller::Node => false,
            Caller::Known(identity) => matches!(identity.kind, IdentityKind::ApiKey(_)),
        }
    }

    /// Returns the external identity of the caller, if an identity provider has authenticated it.
    pub fn external(&self) -> Option<&Arc<ExternalIdentity>> {
        let Caller::Known(identity) = self else {
            return None;
        };
        match &identity.kind {
            IdentityKind::External(external) => Some(external),
            IdentityKind::Account
            | IdentityKind::ApiKey(_)
            | IdentityKind::LocalToken
            | IdentityKind::NodeCertificate
            | IdentityKind::Open
            | IdentityKind::UsersFile => None,
        }
    }

    /// Returns [`Identity::expires`].
    #[inline]
    pub fn expires(&self) -> Option<SystemTime> {
        match self {
            Caller::Node => None,
            Caller::Known(identity) => identity.expires,
        }
    }

    /// Returns the client's network address, if it is known.
    #[inline]
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Caller::Node => None,
            Caller::Known(identity) => identity.address,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_does_not_ask_an_open_caller_for_credentials() {
        assert_eq!(Caller::open().name_in_denial(), None);
    }
}
