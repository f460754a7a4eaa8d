//! Chooses the account as which a projection runs.
//!
//! A projection outlives the token or the directory session of its author, so it always runs as a local
//! account. A caller may choose its own account, or one that names one of its groups as a delegate
//! ([`annals_reading::acts_for`]). That also holds for administrators, and for the default account of an
//! identity provider. Removing a delegate does not stop the projections that it has created.

use std::sync::Arc;
use std::time::Instant;

use annals_core::access::check_login;
use annals_core::projection::Projection;
use annals_log::{Caller, Failure, blocking};
use annals_reading::acts_for;

use crate::handle::Projections;
use crate::owner::run_as;
use crate::permissions::{NameUsage, check_name_is_free, permit_name};

/// The name of the permission in errors and in the audit trail.
const ACTION: &str = "projections:runAs";

const NOT_A_DELEGATE: &str =
    "the account does not exist, or names none of the caller's groups as a delegate";

/// Returns the owner of a new projection: the `requested` account, or else the caller's own account or
/// the default of its identity provider. `None` has the same meaning as in [`run_as`].
///
/// # Errors
/// As [`permit_run_as`]. [`Failure::ProjectionRejected`]: an external caller has requested no account,
/// and its provider has no default that it may use.
pub async fn choose_owner(
    projections: &Projections,
    caller: &Caller,
    requested: Option<String>,
) -> Result<Option<String>, Failure> {
    if let Some(account) = requested {
        permit_run_as(projections, caller, &account).await?;
        return Ok(Some(account));
    }
    let Some(external) = caller.external() else {
        return Ok(run_as(caller));
    };

    catch_up(projections).await?;
    let name = caller.name();
    let provider = external.assertion().name.provider();
    let providers = projections.access.providers()?;
    let stored = providers.named(provider);
    let Some(account) = stored.and_then(|stored| stored.definition.run_as.clone()) else {
        return Err(Failure::ProjectionRejected(format!(
            "A projection runs as a local account, and '{name}' has none. Choose one with `annals \
             projection create --run-as`, or ask an administrator to set `run_as` in the identity \
             provider '{provider}'."
        )));
    };
    if !may_run_as(projections, caller, &account).await? {
        projections
            .log
            .audit()
            .denied(caller, ACTION, &account, NOT_A_DELEGATE);
        return Err(Failure::ProjectionRejected(format!(
            "Projections of the identity provider '{provider}' run as the account '{account}', which \
             does not exist or names no group of '{name}' as a delegate. An administrator can change \
             that with `annals user delegates`."
        )));
    }
    Ok(Some(account))
}

/// Checks that a caller that may modify a projection may also give it to another account. The new owner
/// gets its states and its earlier scripts.
///
/// # Errors
/// As [`permit_run_as`]. [`Failure::ProjectionRejected`]: the projection is being rebuilt, or shares the
/// names of its streams with a projection of another account.
pub async fn permit_new_owner(
    projections: &Arc<Projections>,
    caller: &Caller,
    projection: &Projection,
    account: &str,
) -> Result<(), Failure> {
    permit_run_as(projections, caller, account).await?;
    // The rebuild has a definition of its own, which would bring the previous owner back.
    if projection.rebuild.is_some() {
        return Err(Failure::ProjectionRejected(format!(
            "Projection '{}' is being rebuilt. Change its owner afterwards, or cancel the rebuild.",
            projection.name
        )));
    }
    let usage = NameUsage::NewOwner;
    permit_name(projections, caller, &projection.name, usage).await?;
    check_name_is_free(projections, Some(account), &projection.name, usage).await
}

/// Checks that a caller may have a projection run as an account.
///
/// # Errors
/// [`Failure::AccessDenied`], also if there is no such account.
async fn permit_run_as(
    projections: &Projections,
    caller: &Caller,
    account: &str,
) -> Result<(), Failure> {
    check_login(account).map_err(|error| Failure::invalid("run_as", error.to_string()))?;
    catch_up(projections).await?;
    if may_run_as(projections, caller, account).await? {
        return Ok(());
    }
    projections
        .log
        .audit()
        .denied(caller, ACTION, account, NOT_A_DELEGATE);
    Err(Failure::AccessDenied {
        operation: ACTION,
        stream: String::new(),
        who: caller.name_in_denial(),
        reason: Some(NOT_A_DELEGATE.to_owned()),
    })
}

async fn may_run_as(
    projections: &Projections,
    caller: &Caller,
    account: &str,
) -> Result<bool, Failure> {
    let principal = projections.log.principal(caller)?;
    let store = projections.log.store().clone();
    let account = account.to_owned();
    blocking(move || Ok(acts_for(&store, &principal, &account)?)).await
}

/// Waits until this node knows every acknowledged change of a delegate or a provider.
async fn catch_up(projections: &Projections) -> Result<(), Failure> {
    let log = &projections.log;
    log.read_barrier(Instant::now() + log.request_timeout())
        .await?;
    Ok(())
}
