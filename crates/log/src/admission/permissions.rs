//! The first check of the gate: which streams and commands an author may use at all.
//!
//! The result depends on the principal and on the table of system streams. The ACLs of application
//! streams are left to `apply`.

use std::sync::Arc;

use annals_core::access::{self, Grant, account_stream, asked};
use annals_core::projection::Step;
use annals_core::query::is_index;
use annals_core::system_streams::{belongs_to_server, may_be_tombstoned};
use annals_core::{Command, Permission, Principal, Proof, Revision, Role, StreamName};

use super::author::{Author, Component};
use super::{origin, policies, timers};
use crate::caller::Caller;
use crate::failure::Failure;
use crate::handle::Log;

/// Returns the principal whose permissions `apply` must check.
///
/// # Errors
/// [`Failure::AccessDenied`] or [`Failure::Unauthenticated`].
/// [`Failure::Broken`] for a command that the code of this author must never build.
pub(super) fn check(
    log: &Log,
    author: Author<'_>,
    command: &Command,
) -> Result<Arc<Principal>, Failure> {
    match author {
        Author::Caller(caller) => check_caller(log, caller, command),
        Author::Component(component) | Author::ComponentFor(component, _)
            if !component.owns(command) =>
        {
            Err(wrong_author(author))
        }
        Author::ComponentFor(Component::Accounts, caller) => {
            check_account_change(log, caller, command)
        }
        // The gate checks `$erase` next. No ACL lets an ordinary account append a retry or a confirmation.
        Author::ComponentFor(Component::Erasure, caller) => {
            let principal = log.principal(caller)?;
            if matches!(command, Command::Append(_)) && !principal.is_admin() {
                return Ok(Principal::vouched_for(&principal));
            }
            Ok(principal)
        }
        // A provider can make anyone an administrator, so `apply` checks the account for it too.
        Author::ComponentFor(Component::Providers, caller) => {
            log.permit_admin(caller, "providers:change")?;
            log.principal(caller)
        }
        // A session grants nothing: each use of it is checked against the current account.
        Author::Component(_) | Author::ComponentFor(Component::Sessions, _) => {
            Ok(origin::vouched(author))
        }
        // The handler has checked the permissions, and `apply` checks that the account has not changed.
        Author::ComponentFor(_, caller) => {
            let principal = log.principal(caller)?;
            Ok(Principal::vouched_for(&principal))
        }
        Author::Projection { owner } => match command {
            Command::Project(step) => {
                check_step(log, author, owner, step)?;
                Ok(owner.clone())
            }
            Command::Append(_)
            | Command::Delete { .. }
            | Command::Tombstone { .. }
            | Command::Import(_)
            | Command::Housekeeping(_) => Err(wrong_author(author)),
        },
        Author::Timer { set_by, .. } => {
            if matches!(command, Command::Append(append) if timers::is_firing(append)) {
                Ok(Principal::vouched(set_by))
            } else {
                Err(wrong_author(author))
            }
        }
    }
}

fn check_caller(log: &Log, caller: &Caller, command: &Command) -> Result<Arc<Principal>, Failure> {
    let principal = log.principal(caller)?;
    if principal.proof == Proof::LocalToken {
        return Err(log.deny(
            caller,
            "streams:write",
            "the token for local use is for operating the node",
        ));
    }

    let check = |stream, permission| check_stream(log, caller, &principal, stream, permission);
    match command {
        Command::Append(append) => {
            for target in &append.targets {
                match target.role {
                    Role::Write => check(&target.stream, Permission::Write)?,
                    // `apply` checks this too, but the gate looks at the entries of the index first.
                    Role::Check if is_index(&target.stream) => {
                        let grant = Grant::AclOrApplicationDefaults;
                        log.permit_index(caller, &principal, &target.stream, grant)?;
                    }
                    // A check that fails reveals the state of the stream.
                    Role::Check => check(&target.stream, Permission::Read)?,
                }
            }
            // `apply` checks this too, but the search for the condition comes first, and may be costly.
            if let Some(condition) = &append.condition {
                log.permit_query(caller, &condition.query)?;
            }
        }
        Command::Delete { stream, .. } => {
            check(stream, Permission::Delete)?;
            policies::check_deletion(stream)?;
        }
        Command::Tombstone { stream, .. } => {
            check(stream, Permission::Delete)?;
            policies::check_deletion(stream)?;
            check_tombstone(log, caller, stream)?;
        }
        Command::Import(import) => {
            log.permit_admin(caller, "backup:import")?;
            for imported in &import.events {
                check(&imported.stream, Permission::Write)?;
                if imported.revision == Some(Revision::TOMBSTONE) {
                    check_tombstone(log, caller, &imported.stream)?;
                }
            }
        }
        Command::Project(_) | Command::Housekeeping(_) => {
            return Err(wrong_author(Author::Caller(caller)));
        }
    }
    Ok(principal)
}

/// Checks the parts of a caller's permission that `apply` does not.
fn check_stream(
    log: &Log,
    caller: &Caller,
    principal: &Principal,
    stream: &StreamName,
    permission: Permission,
) -> Result<(), Failure> {
    let deny = |why| {
        let (stream, permission) = asked(stream, permission);
        Err(log.denied(caller, &stream, permission, why))
    };
    if !principal.is_known() {
        return deny("no credentials");
    }
    if !stream.is_system() {
        return Ok(());
    }

    let (subject, subject_permission) = asked(stream, permission);
    if is_closed_to_all(stream, permission) {
        return Err(denied_to_all(log, caller, stream, permission));
    }
    if principal.is_admin() {
        return Ok(());
    }
    if access::grant(principal, &subject, subject_permission) == Grant::Never {
        return deny("the system stream is for administrators");
    }

    // `apply` does not know the table of system streams, so it would let the default ACL open any
    // of them.
    if subject.is_system() {
        log.permit(caller, permission, stream)?;
    }
    Ok(())
}

/// True if not even an administrator may append to a stream or delete it, because only the server does.
pub fn is_closed_to_all(stream: &StreamName, permission: Permission) -> bool {
    permission != Permission::Read && (belongs_to_server(stream.as_str()) || stream.is_virtual())
}

/// Denies a tombstone in a stream that the server uses, even to an administrator.
fn check_tombstone(log: &Log, caller: &Caller, stream: &StreamName) -> Result<(), Failure> {
    if may_be_tombstoned(stream.as_str()) {
        Ok(())
    } else {
        Err(denied_to_all(log, caller, stream, Permission::Delete))
    }
}

/// Checks that the caller may still change an account when the change is applied. `apply` checks an
/// administrator's account for that. Other callers change only their own account, at the revision they know.
fn check_account_change(
    log: &Log,
    caller: &Caller,
    command: &Command,
) -> Result<Arc<Principal>, Failure> {
    let principal = log.principal(caller)?;
    if principal.is_admin() {
        return Ok(principal);
    }
    let own_account = account_stream(&principal.name);
    let is_own_or_audit = |stream: &StreamName| {
        Some(stream) == own_account.as_ref() || *stream == crate::audit::stream()
    };
    let changes_only_own_account = match command {
        Command::Append(append) => append
            .targets
            .iter()
            .all(|target| is_own_or_audit(&target.stream)),
        Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Import(_)
        | Command::Project(_)
        | Command::Housekeeping(_) => false,
    };
    if changes_only_own_account {
        Ok(Principal::vouched(caller.name()))
    } else {
        Err(log.deny(
            caller,
            "users:update",
            "not in a group with this permission",
        ))
    }
}

/// Rejects a step that writes to a system stream other than the projection's own, whoever owns it.
///
/// A script can take the name of a stream from an event that any account has written. Metadata streams
/// and snapshots are system streams too.
///
/// Also rejects a step that truncates a stream other than the projection's own, unless the owner could hide the
/// same events by deleting the stream or by writing its metadata. `apply` does not check that.
fn check_step(
    log: &Log,
    author: Author<'_>,
    owner: &Principal,
    step: &Step,
) -> Result<(), Failure> {
    let store = log.store();
    let registry = store.projections();
    // The projection's name determines which streams it owns. Its runner uses the same registry.
    let Some(projection) = registry.get(step.projection) else {
        return Err(Failure::NotReady);
    };
    if let Some(stream) = step
        .foreign_streams(&projection.name)
        .find(StreamName::is_system)
    {
        return Err(denied(
            log,
            author,
            &stream,
            Permission::Write,
            "projections write no system streams",
        ));
    }

    for (stream, _) in &step.truncated {
        let may_truncate = projection.name.has_stream(stream)
            || annals_reading::permits(store, owner, Permission::Delete, stream)?
            || annals_reading::permits(store, owner, Permission::WriteMetadata, stream)?;
        if !may_truncate {
            return Err(denied(
                log,
                author,
                stream,
                Permission::Delete,
                "the owner may not truncate the stream",
            ));
        }
    }
    Ok(())
}

/// Returns the failure for a missing permission. It is audited if the author is a caller.
pub(super) fn denied(
    log: &Log,
    author: Author<'_>,
    stream: &StreamName,
    permission: Permission,
    why: &str,
) -> Failure {
    match author.caller() {
        Some(caller) => log.denied(caller, stream, permission, why),
        None => Failure::AccessDenied {
            operation: permission.operation(),
            stream: stream.to_string(),
            who: None,
            reason: Some(why.to_owned()),
        },
    }
}

/// Returns the failure for an operation that no permission allows.
fn denied_to_all(
    log: &Log,
    caller: &Caller,
    stream: &StreamName,
    permission: Permission,
) -> Failure {
    log.audit.denied(
        caller,
        permission.operation(),
        stream.as_str(),
        "no caller may do this",
    );
    Failure::AccessDenied {
        operation: permission.operation(),
        stream: stream.to_string(),
        who: None,
        reason: Some("nobody may do this, not even an administrator".to_owned()),
    }
}

/// Returns the failure for a bug in the server: the author's code built a command that it must not
/// use.
fn wrong_author(author: Author<'_>) -> Failure {
    let author = match author {
        Author::Caller(_) => "a caller".to_owned(),
        Author::Component(component) | Author::ComponentFor(component, _) => {
            format!("{component:?}")
        }
        Author::Projection { .. } => "a projection".to_owned(),
        Author::Timer { .. } => "a timer".to_owned(),
    };
    tracing::error!(
        author,
        "rejected a command that its author must never propose"
    );
    Failure::Broken
}
