//! The owner of a projection: the account with whose current permissions it reads and writes.

use std::sync::Arc;

use annals_core::Principal;
use annals_log::{Caller, Failure, IdentityKind};

use crate::handle::Projections;

/// The party with whose permissions a script reads its source.
#[derive(Clone)]
pub(crate) enum Reader {
    /// The owner of a projection, as in [`owner`].
    Owner(Option<String>),
    /// The caller of a query. It needs no account, and the query fails when its credentials end.
    Caller(Caller),
}

impl Reader {
    /// Returns the reader of a caller's query.
    pub(crate) fn of_query(caller: &Caller) -> Reader {
        if caller.login().is_some() || caller.external().is_some() {
            Reader::Caller(caller.clone())
        } else {
            Reader::Owner(run_as(caller))
        }
    }

    /// Returns the name to which the reads are charged. It is empty if there is none.
    pub(crate) fn name(&self) -> &str {
        match self {
            Reader::Owner(name) => name.as_deref().unwrap_or_default(),
            Reader::Caller(caller) => caller.name(),
        }
    }

    /// Returns the current principal.
    ///
    /// # Errors
    /// As [`owner`], or [`Failure::Unauthenticated`] for a caller.
    pub(crate) fn principal(&self, projections: &Projections) -> Result<Arc<Principal>, Failure> {
        match self {
            Reader::Owner(name) => owner(projections, name.as_deref()),
            Reader::Caller(caller) => projections.log.principal(caller),
        }
    }
}

/// Returns the principal with this login name. Without a name, the cluster itself is the owner.
///
/// # Errors
/// [`Failure::UserNotFound`]: the account is deleted or disabled.
pub(crate) fn owner(
    projections: &Projections,
    name: Option<&str>,
) -> Result<Arc<Principal>, Failure> {
    let Some(name) = name else {
        return Ok(Principal::node());
    };
    match projections.access.principal_named(name)? {
        Some(principal) => Ok(principal),
        None => Err(Failure::UserNotFound(name.to_owned())),
    }
}

/// Returns the reason for faulting a projection, if a failure concerns its owner's account or permissions.
pub(crate) fn fault_reason(failure: &Failure) -> Option<String> {
    if let Failure::AccessDenied { stream, .. } = failure {
        return Some(format!("its owner may not read the stream {stream}"));
    }
    let Failure::UserNotFound(name) = failure else {
        return None;
    };
    Some(format!(
        "the account of its owner {name} is deleted or disabled"
    ))
}

/// Returns the login name with whose permissions the scripts of a caller run by default. For an external
/// caller it is the name of no account: see [`crate::delegation`].
///
/// `None` means that the cluster itself owns them, also after accounts are turned on. This is the case for
/// administrators without an account: a caller of a node without accounts, and one that acts as a node.
/// The caller must have passed
/// [`crate::permissions::permit_deployer`].
pub fn run_as(caller: &Caller) -> Option<String> {
    match caller {
        Caller::Node => None,
        Caller::Known(identity)
            if matches!(
                identity.kind,
                IdentityKind::NodeCertificate | IdentityKind::Open
            ) =>
        {
            None
        }
        // The local token has no account either. Its name matches none, so its scripts are rejected.
        Caller::Known(identity) => Some(identity.name.clone()),
    }
}
