//! The checks that concern permissions by prefix ([`annals_core::access::policies`]).
//!
//! They reject each write that would seem to change permissions, but would not.

use annals_core::access::policies::{Applicable, EVENT_TYPE, Policies, STREAM};
use annals_core::access::{ADMINS, Defaults, EVERYBODY};
use annals_core::system_streams::{SCAVENGED_EVENT_TYPE, names};
use annals_core::{Acl, Event, Metadata, Permission, StreamName};

use super::author::Author;
use super::wait::Wait;
use crate::blocking::blocking;
use crate::failure::{Failure, broken};
use crate::handle::Log;

/// Validates an event of `$policies`.
pub(super) async fn check_document(event: &Event) -> Result<(), Failure> {
    // Only an import may write a stub. It keeps its document, which is therefore checked too.
    if ![EVENT_TYPE, SCAVENGED_EVENT_TYPE].contains(&event.event_type().as_str()) {
        let why = format!("an event in {STREAM} must have the type {EVENT_TYPE}");
        return Err(Failure::invalid("type", why));
    }
    let event = event.clone();
    blocking(move || match Policies::parse(event.data()) {
        Ok(_) => Ok(()),
        Err(why) => Err(Failure::invalid("data", format!("{STREAM}: {why}"))),
    })
    .await
}

/// Rejects the deletion of `$policies`, `$conventions` or `$schemas`, because their documents would stay in force.
pub(super) fn check_deletion(stream: &StreamName) -> Result<(), Failure> {
    super::conventions::check_deletion(stream)?;
    super::schemas::check_deletion(stream)?;
    if stream.as_str() != STREAM {
        return Ok(());
    }
    let why = format!(
        "{STREAM} cannot be deleted or expire. To remove all rules, run `annals auth policy delete`"
    );
    Err(Failure::invalid("stream", why))
}

/// Rejects metadata that hides the document in `$policies`, `$conventions` or `$schemas`.
pub(super) fn check_retention(metastream: &StreamName, event: &Event) -> Result<(), Failure> {
    let Some(stream) = metastream.described() else {
        return Ok(());
    };
    let metadata = Metadata::parse(event.data());
    if metadata.max_age_seconds.is_some() || metadata.truncate_before.is_some() {
        check_deletion(&stream)?;
    }
    super::schemas::check_retention(metastream, event)
}

/// Rejects metadata that sets an ACL which a rule overrides.
pub(super) async fn check_metadata(
    log: &Log,
    author: Author<'_>,
    metastream: &StreamName,
    event: &Event,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    let Some(stream) = metastream.described() else {
        return Ok(());
    };
    let Some(acl) = Metadata::parse(event.data()).acl else {
        return Ok(());
    };
    // The server's own components write only the ACLs of their own streams.
    let Author::Caller(caller) = author else {
        return Ok(());
    };
    if overriding_prefix(log, &stream, &acl)?.is_none() {
        return Ok(());
    }
    // This node may lack a change of the rule that another node has acknowledged.
    wait.for_earlier_appends(log).await?;
    let Some(prefix) = overriding_prefix(log, &stream, &acl)? else {
        return Ok(());
    };

    // `apply` checks the permission too, but the next error would reveal something about the stream's ACL.
    log.permit(caller, Permission::Write, metastream)?;
    let why = format!(
        "the $acl would have no effect, because the rule for \"{prefix}\" in {STREAM} decides the \
         permissions on {stream}. Change that rule, or set its allowStreamAcl"
    );
    Err(Failure::invalid("data", why))
}

/// Rejects an event of `$settings` that seems to take a permission away which `defaultStreamRules` grants.
///
/// Defaults that are no stricter are accepted, so that they can be in place before the rules are removed.
pub(super) async fn check_defaults(
    log: &Log,
    author: Author<'_>,
    settings: &StreamName,
    event: &Event,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    let Author::Caller(caller) = author else {
        return Ok(());
    };
    // `apply` checks the permission too, but the last error would reveal a part of the document.
    log.permit(caller, Permission::Write, settings)?;
    // This node may lack a document that another node has acknowledged.
    wait.for_earlier_appends(log).await?;
    let policies = log.store().policies().map_err(|error| broken(&error))?;
    let Some(policies) = policies else {
        return Ok(());
    };

    let defaults = Defaults::parse(event.data());
    for (acl, policy) in [
        (&defaults.user, policies.user_default()),
        (&defaults.system, policies.system_default()),
    ] {
        let Some(policy) = policy else {
            continue;
        };
        if let Some((permission, name)) = grant_beyond(policy.acl(), acl) {
            let why = format!(
                "these defaults would have no effect, because defaultStreamRules in {STREAM} replaces \
                 them, and its policy \"{}\" grants {} to {name}. Change that policy",
                policy.name(),
                permission.key(),
            );
            return Err(Failure::invalid("data", why));
        }
    }
    Ok(())
}

/// Returns a permission and a name to which `granting` gives it, although `restricting` does not.
fn grant_beyond<'a>(granting: &'a Acl, restricting: &Acl) -> Option<(Permission, &'a str)> {
    for permission in Permission::ALL {
        let Some(admitted) = restricting.names(permission) else {
            continue;
        };
        if admitted.iter().any(|name| name == EVERYBODY) {
            continue;
        }
        let mut granted = granting.names(permission).unwrap_or_default().iter();
        if let Some(name) = granted.find(|name| *name != ADMINS && !admitted.contains(name)) {
            return Some((permission, name));
        }
    }
    None
}

/// Returns the prefix of the rule that would override a new ACL. An unchanged ACL does not count, because
/// clients send it back when they change other metadata.
fn overriding_prefix(log: &Log, stream: &StreamName, acl: &Acl) -> Result<Option<String>, Failure> {
    // The ACL of such a stream is a group's list of consumers, which no rule overrides.
    if stream.as_str().starts_with(names::GROUP) && stream.as_str().ends_with("-consumers") {
        return Ok(None);
    }
    let store = log.store();
    let policies = store.policies().map_err(|error| broken(&error))?;
    let rule = Applicable::of(policies.as_deref(), stream).rule;
    let Some(rule) = rule.filter(|rule| !rule.allows_stream_acl()) else {
        return Ok(None);
    };
    let head = store.head(stream).map_err(|error| broken(&error))?;
    if head.metadata.acl.as_deref() == Some(acl) {
        return Ok(None);
    }
    Ok(Some(rule.prefix().to_owned()))
}

#[cfg(test)]
mod tests;
