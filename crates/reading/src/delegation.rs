//! Delegation: the callers that may act for the owner of a projection.
//!
//! A projection always runs as a local account. That account can name groups as its delegates. Their
//! members may create projections that it owns, and have the owner's permissions on all of its
//! projections. They get none of the account's permissions on streams, except through a script.

use annals_core::access::account_stream;
use annals_core::{Principal, Proof};
use annals_store::Store;

use crate::Error;
use crate::access_state::AccessState;

/// True if a principal is the account with this login name, or is in a group that the account names as a
/// delegate. This also holds while the account is disabled, so that its delegates can see why their
/// projections have faulted. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn acts_for(store: &Store, principal: &Principal, login: &str) -> Result<bool, Error> {
    acts_for_in(AccessState::present(store), principal, login)
}

pub(crate) fn acts_for_in(
    state: AccessState<'_>,
    principal: &Principal,
    login: &str,
) -> Result<bool, Error> {
    // The local token is in `$ops`, but it operates a node and must not reach any data.
    if !principal.is_known() || principal.proof == Proof::LocalToken {
        return Ok(false);
    }
    let Some(stream) = account_stream(login) else {
        return Ok(false);
    };
    if principal.name == login {
        return Ok(true);
    }

    let delegates = state.delegates(&stream)?;
    Ok(delegates.iter().any(|group| principal.is_in(group)))
}
