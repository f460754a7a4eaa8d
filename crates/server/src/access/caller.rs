//! Callers: who calls, and how that was proved.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use super::session_token::SessionId;

/// The caller on whose behalf something is done.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// This node itself, or any caller of a node without authentication.
    Trusted,
    /// A caller of a node with authentication.
    Known(Arc<Identity>),
}

/// The identity of a caller.
#[derive(Debug)]
pub(crate) struct Identity {
    /// The login name; empty without credentials.
    pub(crate) name: String,
    /// The address from which the call came.
    pub(crate) address: Option<SocketAddr>,
    /// The hash of the password that was proved: with another one, the proof is void.
    pub(super) proved: Option<Arc<str>>,
    /// The console session that it showed: when that ends, the proof is void.
    pub(super) session: Option<SessionId>,
    /// True if it showed the node's own token. Then it has no account.
    pub(super) local: bool,
}

/// The place in the extensions of a request where authentication leaves the caller, for the layers below
/// the handler. The calls that the console makes for a request share the place of that request.
#[derive(Clone, Default)]
pub(crate) struct ProvedCaller(Arc<OnceLock<Caller>>);

impl ProvedCaller {
    /// Returns the caller, once a handler has authenticated one.
    pub(crate) fn get(&self) -> Option<&Caller> {
        self.0.get()
    }

    pub(super) fn set(&self, caller: &Caller) {
        self.0.get_or_init(|| caller.clone());
    }
}

impl Caller {
    /// Returns the login name; empty for trusted and anonymous callers.
    pub(crate) fn name(&self) -> &str {
        match self {
            Caller::Trusted => "",
            Caller::Known(identity) => &identity.name,
        }
    }

    /// Returns the address from which the call came.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match self {
            Caller::Trusted => None,
            Caller::Known(identity) => identity.address,
        }
    }
}
