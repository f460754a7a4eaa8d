//! The caller of a request, and how it was authenticated.

use std::net::SocketAddr;
use std::sync::Arc;

/// The caller on whose behalf an operation runs.
#[derive(Clone, Debug)]
pub enum Caller {
    /// This node itself, or any caller of a node without authentication.
    Trusted,
    /// A caller of a node with authentication.
    Known(Arc<Identity>),
}

/// The identity of a caller.
#[derive(Debug)]
pub struct Identity {
    /// The login name; empty without credentials.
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
}

/// The source of a caller's permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdentityKind {
    /// The account with the caller's name. A caller without a name is anonymous.
    Account,
    /// The node's local token, which makes the caller an operator of that node.
    LocalToken,
    /// The certificate of a node of this cluster, which makes the caller an administrator.
    NodeCertificate,
    /// The leader, while it applies the users file. Only this caller may change declared accounts.
    UsersFile,
}

/// The identifier of a session: the SHA-256 of its token. It does not allow signing in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionId(pub [u8; 32]);

impl Caller {
    /// Returns the login name; empty for trusted and anonymous callers.
    #[inline]
    pub fn name(&self) -> &str {
        match self {
            Caller::Trusted => "",
            Caller::Known(identity) => &identity.name,
        }
    }

    /// Returns the login name of the caller's account. `None` for callers that have no account.
    pub fn login(&self) -> Option<&str> {
        let Caller::Known(identity) = self else {
            return None;
        };
        if identity.kind != IdentityKind::Account || identity.name.is_empty() {
            return None;
        }
        Some(&identity.name)
    }

    /// Returns the client's network address, if it is known.
    #[inline]
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Caller::Trusted => None,
            Caller::Known(identity) => identity.address,
        }
    }
}
