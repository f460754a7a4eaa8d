//! Permissions of callers on projections.
//!
//! | caller | status | contents | enable, disable | other changes |
//! |---|---|---|---|---|
//! | administrator | yes | yes | yes | yes |
//! | owner or its delegate, in `$deployers` or `$ops` | yes | yes | yes | yes |
//! | other member of `$ops` | yes | no | yes | no |
//! | reader ([`annals_reading::may_read_projection`]) | yes | yes | no | no |
//!
//! *Contents* are states, results, failure reasons and scripts.
//!
//! If the rule for `$projections-<name>` in `$policies` mentions `$manage`, that list takes the place of
//! `$deployers` and `$ops` for creating and changing the projection ([`deployer_verdict`]).
//!
//! # Invariants
//! - A caller who may not see a projection cannot tell whether it exists.
//! - A read is checked again when it has its data, because the projection may get another owner meanwhile.
//! - An owner's change is applied only if the definition that made the caller its owner is still the latest.
//! - Projections whose streams could have the same names belong to one account, or to administrators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use annals_core::access::policies::Privilege;
use annals_core::access::{DEPLOYERS, OPS, Source, Verdict};
use annals_core::projection::{Change, Id, Name, Projection, owner_in};
use annals_core::{Principal, Revision};
use annals_log::{Caller, Failure, blocking, broken};
use annals_reading::{is_projection_reader, may_read_projection, owns_projection};
use annals_store::Store;

use crate::definition::Definition;
use crate::handle::Projections;
use crate::owner::{owner, run_as};
use crate::used_names;
use crate::waiting::named;

/// The name of reads in errors and in the audit trail.
pub const READ: &str = "projections:read";

/// The part of a projection that a caller may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// Not even its name.
    Nothing,
    /// Its name, status and progress.
    Status,
    /// Also its states, results, failure reasons and scripts.
    Contents,
}

/// Returns true if a caller can read the same events as the owner of a projection, whatever the ACLs are.
///
/// The result does not depend on any stream, so it reveals nothing about those that the caller may not read.
///
/// # Errors
/// The caller's account is no longer valid, or the store cannot be read.
pub fn reads_like_owner(
    projections: &Projections,
    caller: &Caller,
    definition: &Definition,
) -> Result<bool, Failure> {
    if run_as(caller) == definition.run_as {
        return Ok(true);
    }
    let owner = match owner(projections, definition.run_as.as_deref()) {
        Ok(owner) => owner,
        Err(Failure::UserNotFound(_)) => return Ok(false),
        Err(failure) => return Err(failure),
    };
    let reader = projections.log.principal(caller)?;
    Ok(owner.is_admin() && reader.is_admin())
}

/// The kind of a change, by who may make it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// A new projection. Its name is checked by [`permit_name`].
    Create,
    /// Enabling or disabling, which operators may do to every projection.
    StartOrStop,
    /// Anything else.
    Modify,
}

/// The reason why [`permit_name`] and [`check_name_is_free`] check a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameUsage {
    /// A projection is created with it.
    NewProjection,
    /// The projection with this name gets another owner.
    NewOwner,
}

/// Proof that a caller may make a change.
#[derive(Clone, Copy, Debug)]
pub struct ChangePermit {
    /// The projection and its latest definition, if the change depends on that.
    owned: Option<(Id, Revision)>,
}

impl ChangePermit {
    /// Makes the change of a script with a version fail if the projection gets another script first. Its version was
    /// compared with those that the projection has now.
    pub fn for_script(self, projection: &Projection, script: &str) -> ChangePermit {
        if self.owned.is_some() || annals_core::system_streams::script_version::of(script) == 1 {
            return self;
        }
        ChangePermit {
            owned: Some((projection.id, projection.newest_definition())),
        }
    }

    /// Returns the change in the form in which it is proposed.
    pub fn guard(self, change: Change) -> Change {
        match self.owned {
            Some((projection, definition)) => Change::IfDefined {
                projection,
                definition,
                change: Box::new(change),
            },
            None => change,
        }
    }
}

/// Returns the principal of a caller, unless it may do everything.
pub fn limited_principal(
    projections: &Projections,
    caller: &Caller,
) -> Result<Option<Arc<Principal>>, Failure> {
    let principal = projections.log.principal(caller)?;
    if principal.is_admin() {
        return Ok(None);
    }
    Ok(Some(principal))
}

fn may_deploy(principal: &Principal) -> bool {
    principal.is_in(DEPLOYERS) || principal.is_in(OPS)
}

/// Checks that a caller may run a script, or create and change some projection.
///
/// # Errors
/// [`Failure::AccessDenied`] unless it is in `$admins`, `$ops` or `$deployers`, or a rule lets it manage
/// projections.
pub fn permit_deployer(
    projections: &Projections,
    caller: &Caller,
    action: &'static str,
) -> Result<(), Failure> {
    let Some(principal) = limited_principal(projections, caller)? else {
        return Ok(());
    };
    if may_deploy(&principal) {
        return Ok(());
    }
    let log = &projections.log;
    let policies = log.store().policies().map_err(|error| broken(&error))?;
    if policies.is_some_and(|policies| policies.has_projections_managed_by(&principal)) {
        return Ok(());
    }
    Err(log.deny(caller, action, "not in a group with this permission"))
}

/// Decides whether a principal may create a projection with this name, and change it as its owner. The
/// result does not depend on whether the projection exists.
///
/// # Errors
/// The store cannot be read.
pub fn deployer_verdict(
    store: &Store,
    principal: &Principal,
    name: &Name,
) -> Result<Verdict, Failure> {
    let policies = store.policies().map_err(|error| broken(&error))?;
    let rule = policies
        .as_deref()
        .and_then(|policies| policies.rule_for(name.definitions().as_str()))
        .filter(|rule| rule.policy().names(Privilege::Manage).is_some());
    let (is_allowed, source) = match rule {
        _ if principal.is_admin() => (true, Source::Administrator),
        Some(rule) => (
            rule.grants(principal, Privilege::Manage),
            Source::Rule(rule.clone()),
        ),
        None => (may_deploy(principal), Source::Group("$deployers or $ops")),
    };
    Ok(Verdict {
        is_allowed,
        key: Privilege::Manage.key(),
        source,
    })
}

/// True if a principal may make every change to a projection. Blocking.
pub(crate) fn may_modify(
    store: &Store,
    principal: &Principal,
    projection: &Projection,
) -> Result<bool, Failure> {
    if principal.is_admin() {
        return Ok(true);
    }
    Ok(
        deployer_verdict(store, principal, &projection.name)?.is_allowed
            && owns_projection(store, principal, projection)?,
    )
}

/// Returns the current principal of an account. `None` if it is deleted or disabled.
///
/// # Errors
/// The store cannot be read.
pub fn principal_named(
    projections: &Projections,
    login: &str,
) -> Result<Option<Arc<Principal>>, Failure> {
    projections.access.principal_named(login)
}

/// Checks [`deployer_verdict`]. A denial is audited.
fn permit_deployer_of(
    projections: &Projections,
    caller: &Caller,
    principal: &Principal,
    action: &'static str,
    name: &Name,
) -> Result<(), Failure> {
    let verdict = deployer_verdict(projections.log.store(), principal, name)?;
    if verdict.is_allowed {
        return Ok(());
    }
    let why = format!("{verdict} (projection \"{name}\")");
    Err(denied(projections, caller, action, name.as_str(), &why))
}

/// Returns what a [`limited_principal`] may see of a projection. Blocking.
///
/// # Errors
/// The store cannot be read.
pub fn visibility(
    store: &Store,
    principal: Option<&Principal>,
    projection: &Projection,
) -> Result<Visibility, Failure> {
    let Some(principal) = principal else {
        return Ok(Visibility::Contents);
    };
    if may_read_projection(store, principal, projection)? {
        return Ok(Visibility::Contents);
    }
    Ok(if principal.is_in(OPS) {
        Visibility::Status
    } else {
        Visibility::Nothing
    })
}

/// Returns what a caller may see of the projection with this name. If there is none, it is
/// [`Visibility::Contents`] for callers that may learn that.
pub async fn visibility_of(
    projections: &Projections,
    caller: &Caller,
    name: &str,
) -> Result<Visibility, Failure> {
    let Some(principal) = limited_principal(projections, caller)? else {
        return Ok(Visibility::Contents);
    };
    let Ok(name) = Name::new(name) else {
        return Ok(Visibility::Contents);
    };
    let store = projections.log.store().clone();
    blocking(move || {
        if let Some(projection) = store.projections().named(name.as_str()) {
            return visibility(&store, Some(&principal), projection);
        }
        let may_know = may_deploy(&principal)
            || deployer_verdict(&store, &principal, &name)?.is_allowed
            || is_projection_reader(&store, &principal, &name)?;
        Ok(if may_know {
            Visibility::Contents
        } else {
            Visibility::Nothing
        })
    })
    .await
}

/// Checks that a caller may see at least this much of a projection. Returns how much it may see.
///
/// # Errors
/// [`Failure::AccessDenied`].
pub async fn permit_read(
    projections: &Projections,
    caller: &Caller,
    name: &str,
    needed: Visibility,
) -> Result<Visibility, Failure> {
    let visibility = visibility_of(projections, caller, name).await?;
    if visibility < needed {
        return Err(denied(
            projections,
            caller,
            READ,
            name,
            "no permission to read the projection",
        ));
    }
    Ok(visibility)
}

/// Runs a read of a projection's contents for a caller. Its error counts as contents: it may have a failure reason.
///
/// # Errors
/// [`Failure::AccessDenied`], or the error of `read`.
pub async fn read_contents<T>(
    projections: &Projections,
    caller: &Caller,
    name: &str,
    read: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let id_now = || {
        projections
            .log
            .store()
            .projections()
            .named(name)
            .map(|projection| projection.id)
    };
    let id_before = id_now();
    permit_read(projections, caller, name, Visibility::Contents).await?;
    let contents = read.await;
    permit_read(projections, caller, name, Visibility::Contents).await?;

    // A projection that was created or deleted meanwhile may have escaped both checks.
    if id_now() != id_before && limited_principal(projections, caller)?.is_some() {
        return Err(Failure::ProjectionNotFound(name.to_owned()));
    }
    contents
}

/// Checks that a caller that has passed [`permit_deployer`] may make a change.
///
/// # Errors
/// [`Failure::AccessDenied`], or [`Failure::ProjectionNotFound`].
pub async fn permit_change(
    projections: &Projections,
    caller: &Caller,
    action: &'static str,
    name: &str,
    kind: ChangeKind,
) -> Result<ChangePermit, Failure> {
    let unconditional = Ok(ChangePermit { owned: None });
    let Some(principal) = limited_principal(projections, caller)? else {
        return unconditional;
    };
    match kind {
        ChangeKind::Create => return unconditional,
        ChangeKind::StartOrStop if principal.is_in(OPS) => return unconditional,
        ChangeKind::StartOrStop | ChangeKind::Modify => {}
    }

    projections
        .log
        .read_barrier(Instant::now() + projections.log.request_timeout())
        .await?;
    if let Ok(name) = Name::new(name) {
        permit_deployer_of(projections, caller, &principal, action, &name)?;
    }
    let projection = named(projections, name)?;
    let owned = Some((projection.id, projection.newest_definition()));
    let store = projections.log.store().clone();
    if !blocking(move || owns_projection(&store, &principal, &projection)).await? {
        return Err(denied(
            projections,
            caller,
            action,
            name,
            "not the owner of the projection",
        ));
    }
    Ok(ChangePermit { owned })
}

/// Checks that a caller may use a name. It must precede every check whose result depends on whether a projection
/// has that name.
///
/// # Errors
/// [`Failure::AccessDenied`].
pub async fn permit_name(
    projections: &Projections,
    caller: &Caller,
    name: &Name,
    usage: NameUsage,
) -> Result<(), Failure> {
    let author = projections.log.principal(caller)?;
    projections
        .log
        .read_barrier(Instant::now() + projections.log.request_timeout())
        .await?;
    permit_deployer_of(projections, caller, &author, "projections:create", name)?;

    // A projection `shop` would keep every other account from using `shop-…`, even after its deletion.
    if usage == NameUsage::NewProjection && !author.is_admin() {
        let policies = projections.log.store().policies();
        let policies = policies.map_err(|error| broken(&error))?;
        let longer_names = format!("{}-", name.definitions());
        if policies.is_some_and(|policies| policies.has_other_manager_below(&longer_names, &author))
        {
            let why =
                format!("a rule reserves names that start with \"{name}-\" for other accounts");
            return Err(denied(
                projections,
                caller,
                "projections:create",
                name.as_str(),
                &why,
            ));
        }
    }
    Ok(())
}

/// Checks that a projection of `owner` with this name could not read or write the streams of another account's
/// projection. `$projections-a-b-result` can belong to `a` or to `a-b`, and it outlives both. The caller must have
/// passed [`permit_name`].
///
/// # Errors
/// [`Failure::ProjectionExists`], or [`Failure::ProjectionRejected`].
pub async fn check_name_is_free(
    projections: &Arc<Projections>,
    owner: Option<&str>,
    name: &Name,
    usage: NameUsage,
) -> Result<(), Failure> {
    projections
        .log
        .read_barrier(Instant::now() + projections.log.request_timeout())
        .await?;

    // The owner can read the projection's streams, whoever has created it.
    let principal = self::owner(projections, owner)?;
    let projections = projections.clone();
    let name = name.clone();
    blocking(move || {
        let store = projections.log.store();
        let registry = store.projections();
        if usage == NameUsage::NewProjection && registry.named(name.as_str()).is_some() {
            return Err(Failure::ProjectionExists(name.to_string()));
        }

        // Administrators may read what deleted projections have left.
        let mut others = if principal.is_admin() {
            BTreeSet::new()
        } else {
            used_names::overlapping(store, &name)?
        };
        for other in registry.iter() {
            if other.name.overlaps(&name) {
                others.insert(other.name.clone());
            }
        }

        if usage == NameUsage::NewOwner {
            others.remove(&name);
        }

        // Each of them must belong to the same owner. An administrator may also overlap with those of other
        // administrators, and with those whose owner no longer has an active account.
        for other in others {
            let is_acceptable = match last_owner(store, &other)? {
                Some(owner) if owner == principal.name => true,
                Some(owner) if principal.is_admin() => {
                    let account = projections.access.principal_named(&owner)?;
                    account.is_none_or(|account| account.is_admin())
                }
                Some(_) => false,
                None => principal.is_admin(),
            };
            if !is_acceptable {
                return Err(Failure::ProjectionRejected(format!(
                    "The streams of '{name}' could have the same names as those of '{other}', which is or was a \
                     projection of another account. Choose another name."
                )));
            }
        }
        Ok(())
    })
    .await
}

/// Returns the login name in the last definition under this name, if there is one. Blocking.
fn last_owner(store: &Store, name: &Name) -> Result<Option<String>, Failure> {
    let definitions = name.definitions();
    let Some(last) = store.head(&definitions)?.last else {
        return Ok(None);
    };
    Ok(store
        .stored_record_at(&definitions, last)?
        .and_then(|record| owner_in(record.data_slice())))
}

fn denied(
    projections: &Projections,
    caller: &Caller,
    action: &'static str,
    name: &str,
    reason: &str,
) -> Failure {
    projections.log.audit().denied(caller, action, name, reason);
    Failure::AccessDenied {
        operation: action,
        stream: String::new(),
        who: caller.name_in_denial(),
        reason: Some(reason.to_owned()),
    }
}
