//! Checks the principal of a command against the permissions in the log ([`crate::access`]).

use super::{Heads, indexing};
use crate::access::external::{ExternalName, providers_stream};
use crate::access::policies::Applicable;
use crate::access::{
    Defaults, Denied, Grant, Guarded, Permission, Principal, Proof, SETTINGS, account_stream,
    is_implied, judge, needed,
};
use crate::command::{Command, Role};
use crate::head::State;
use crate::{Revision, StreamName};

/// Returns the reason to reject a principal's command, if there is one.
pub(super) fn denies<H: Heads>(
    heads: &H,
    principal: &Principal,
    command: &Command,
) -> Result<Option<Denied>, H::Error> {
    let as_of = heads.tail();
    if !is_current(heads, principal)? {
        return Ok(Some(Denied::Account { as_of }));
    }
    if principal.is_admin() {
        return Ok(None);
    }

    let policies = heads.policies()?;
    let policies = policies.as_deref();
    let lacks_by = |stream: &StreamName,
                    permission: Permission,
                    grant: Grant|
     -> Result<Option<Denied>, H::Error> {
        if is_implied(principal, stream, permission) {
            return Ok(None);
        }
        let (stream, permissions) = needed(principal, stream, permission);
        let stream_acl = heads.head(&stream)?.metadata.acl;
        let categories = || heads.registers().category_rule();
        let guarded = Guarded {
            stream: &stream,
            acl: stream_acl.as_deref(),
            policies: Applicable::with_category(policies, &stream, categories),
        };
        for &permission in permissions {
            let settings = || default_permissions(heads);
            let verdict = judge(principal, guarded, permission, grant, settings)?;
            if !verdict.is_allowed {
                return Ok(Some(Denied::Permission {
                    as_of,
                    stream: stream.clone(),
                    permission,
                    reason: verdict.to_string().into(),
                }));
            }
        }
        Ok(None)
    };
    let lacks = |stream: &StreamName, permission: Permission| {
        lacks_by(stream, permission, Grant::AclOrDefaults)
    };
    match command {
        Command::Append(append) => {
            // A failed condition reveals that an index has an entry.
            if let Some(condition) = &append.condition {
                for (index, grant) in condition.query.permissions() {
                    if let Some(denied) = lacks_by(&index, Permission::Read, grant)? {
                        return Ok(Some(denied));
                    }
                }
            }
            for target in &append.targets {
                let stream = &target.stream;
                let denied = match target.role {
                    Role::Write => lacks(stream, Permission::Write)?,
                    // A failed check reveals the state of the index or of the stream.
                    Role::Check if crate::query::is_index(stream) => {
                        lacks_by(stream, Permission::Read, Grant::AclOrApplicationDefaults)?
                    }
                    Role::Check => lacks(stream, Permission::Read)?,
                };
                if denied.is_some() {
                    return Ok(denied);
                }
            }
            let events = append.events.iter();
            let events =
                events.map(|(target, event)| (&append.targets[*target as usize].stream, event));
            indexing::denies(heads, principal, policies, events)
        }
        Command::Project(step) => {
            let registry = heads.projections();
            let Some(projection) = registry.get(step.projection) else {
                return Ok(None);
            };
            for stream in step.foreign_streams(&projection.name) {
                if let Some(denied) = lacks(&stream, Permission::Write)? {
                    return Ok(Some(denied));
                }
            }
            let events = step.emitted.iter().map(|(stream, event)| (stream, event));
            indexing::denies(heads, principal, policies, events)
        }
        Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => {
            lacks(stream, Permission::Delete)
        }
        // These need no permission on a stream. The admission gate has checked the principal's
        // groups.
        Command::Import(_) | Command::Housekeeping(_) => Ok(None),
    }
}

/// The defaults in the latest event of `$settings`; empty if that is deleted.
pub(crate) fn default_permissions<H: Heads>(heads: &H) -> Result<Defaults, H::Error> {
    let settings = StreamName::new(SETTINGS).expect("our own names are valid");
    match heads.head(&settings)?.state() {
        State::Live(_) => Ok(Defaults::parse(&heads.newest_data(&settings)?)),
        State::Empty | State::SoftDeleted(_) | State::Tombstoned => Ok(Defaults::default()),
    }
}

/// True if the streams from which the principal was read have not changed since.
fn is_current<H: Heads>(heads: &H, principal: &Principal) -> Result<bool, H::Error> {
    let revision = match principal.proof {
        Proof::Account(revision) => revision,
        // Their permissions do not come from the log.
        Proof::Anonymous | Proof::Node | Proof::Open => return Ok(true),
        Proof::LocalToken => return Ok(false),
        Proof::External {
            providers,
            revocation,
        } => return is_external_current(heads, &principal.name, providers, revocation),
    };
    let Some(stream) = account_stream(&principal.name) else {
        return Ok(false);
    };
    let head = heads.head(&stream)?;
    Ok(head.state() == State::Live(revision))
}

/// True if neither the providers nor the revocations of an identity have changed since these
/// revisions.
fn is_external_current<H: Heads>(
    heads: &H,
    name: &str,
    providers: Revision,
    revocation: Option<Revision>,
) -> Result<bool, H::Error> {
    let Ok(name) = ExternalName::parse(name) else {
        return Ok(false);
    };
    if heads.head(&providers_stream())?.last != Some(providers) {
        return Ok(false);
    }
    let last_revocation = heads.head(&name.revocation_stream())?.last;
    Ok(last_revocation == revocation)
}
