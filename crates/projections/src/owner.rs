//! The owner of a projection: the account with whose current permissions it reads and writes.

use std::sync::Arc;

use annals_access::Account;
use annals_core::access::account_stream;
use annals_core::{Position, Principal, Proof, Revision};
use annals_log::{Caller, Failure, IdentityKind};
use annals_store::Store;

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

/// True if, at some time after `since`, an account may have been able to read other events up to `through` than
/// it can read now. Blocking.
///
/// # Errors
/// The store cannot be read.
pub(crate) fn may_have_read_others(
    store: &Store,
    login: &str,
    since: Position,
    through: Position,
) -> Result<bool, Failure> {
    let Some(versions) = principals_since(store, login, since)? else {
        return Ok(true);
    };
    let Some(present) = versions.last() else {
        return Ok(true);
    };
    if versions.iter().all(Principal::is_admin) {
        return Ok(false);
    }
    Ok(versions.iter().any(|past| past.groups != present.groups)
        || annals_reading::may_have_read_others(store, present, since, through)?)
}

/// Returns the principal of each version of an account from a position on, or `None` if one has expired.
fn principals_since(
    store: &Store,
    login: &str,
    since: Position,
) -> Result<Option<Vec<Principal>>, Failure> {
    let Some(stream) = account_stream(login) else {
        return Ok(None);
    };
    let first = store.stream_len_at(&stream, since)?.saturating_sub(1);
    let end = store.stream_len_at(&stream, store.tail())?;
    let mut principals = Vec::new();
    for revision in (first..end).map(Revision::saturating) {
        let Some(record) = store.record_at(&stream, revision)? else {
            return Ok(None);
        };
        let Ok(mut account) = annals_json::from_slice::<Account>(record.data_slice()) else {
            return Ok(None);
        };
        account.groups.sort_unstable();
        principals.push(Principal {
            name: account.login_name,
            groups: account.groups,
            proof: Proof::Account(revision),
        });
    }
    Ok(Some(principals))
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
