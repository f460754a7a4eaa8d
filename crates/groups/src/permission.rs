//! The permissions to consume from a group, to receive each of its events, and to manage it.
//!
//! Consuming is more than reading: an event that one consumer acknowledges or parks is gone for all
//! others. So an account needs `$r` on the source, and one of these:
//!
//! 1. If the group has a list of consumers, it is on that list. Nothing below applies then.
//! 2. It is on the list for all groups, or it is an operator, who could delete the group anyway. Or the
//!    rule for the source in `$policies` grants it `$consume` or `$manage`.
//! 3. The source is a stream of an application that it may delete, which would do more harm.
//! 4. The group is a connector's, and the account may run workers.
//!
//! A list is the `$r` in the `$acl` of a system stream without events. So only administrators change it,
//! any client can, and it can be set before the group exists.
//!
//! Operators manage all groups. Another account needs `$r` on the source, and `$manage` in its rule.

use std::collections::HashSet;
use std::sync::Arc;

use annals_access::{possible_identities, register};
use annals_core::access::policies::Privilege;
use annals_core::access::{self, Consumable, OPS, Source, Verdict};
use annals_core::group::GroupName;
use annals_core::system_streams::group_streams;
use annals_core::system_streams::names::GROUP;
use annals_core::{Permission, Principal, StreamName};
use annals_log::{Caller, Failure, Log, broken};
use annals_reading::{RecordedEvent, ResolvedEvent, link_target, permits, verdict};
use annals_store::{Record, Store};

/// Checks that a caller may consume from a group, according to the state that this node has
/// applied. The result does not depend on whether the group exists.
///
/// # Errors
/// [`Failure::AccessDenied`], which is audited, or as [`Log::principal`].
pub fn permit_consumer(log: &Log, caller: &Caller, group: &GroupName) -> Result<(), Failure> {
    let principal = log.principal(caller)?;
    let source = StreamName::new(group.source.clone())?;
    log.permit(caller, Permission::Read, &source)?;
    let verdict = consumer_verdict(log.store(), &principal, group)?;
    if verdict.is_allowed {
        return Ok(());
    }
    let operation = "subscriptions:processMessages";
    let why = format!("not a consumer of the group: {verdict}");
    Err(denied(log, caller, operation, group, why))
}

/// Checks that a caller may create, change, delete and replay a group. The result does not depend on whether
/// the group exists.
///
/// # Errors
/// As [`permit_consumer`].
pub fn permit_manager(
    log: &Log,
    caller: &Caller,
    operation: &'static str,
    group: &GroupName,
) -> Result<(), Failure> {
    let principal = log.principal(caller)?;
    let source = StreamName::new(group.source.clone())?;
    let verdict = manager_verdict(log.store(), &principal, &source)?;
    if verdict.is_allowed {
        return Ok(());
    }
    Err(denied(log, caller, operation, group, verdict.to_string()))
}

fn denied(
    log: &Log,
    caller: &Caller,
    operation: &'static str,
    group: &GroupName,
    why: String,
) -> Failure {
    log.audit()
        .denied(caller, operation, &group.to_string(), &why);
    Failure::AccessDenied {
        operation,
        stream: group.source.clone(),
        who: caller.name_in_denial(),
        reason: Some(why),
    }
}

/// Decides whether a principal may manage the groups of a source.
///
/// # Errors
/// The store cannot be read.
pub fn manager_verdict(
    store: &Store,
    principal: &Principal,
    source: &StreamName,
) -> Result<Verdict, Failure> {
    let decided = |is_allowed, source| {
        Ok(Verdict {
            is_allowed,
            key: Privilege::Manage.key(),
            source,
        })
    };
    if principal.is_admin() {
        return decided(true, Source::Administrator);
    }
    if principal.is_in(OPS) {
        return decided(true, Source::Group(OPS));
    }

    let policies = store.policies().map_err(|error| broken(&error))?;
    let rule = policies.as_deref().and_then(|policies| {
        policies.group_rule(source.as_str(), Privilege::Manage, store.category_rule())
    });
    let Some(rule) = rule else {
        return decided(false, Source::Group(OPS));
    };
    if !rule.grants(principal, Privilege::Manage) {
        return decided(false, Source::Rule(rule.clone()));
    }

    // The statistics of a group reveal the length of its source.
    let read = verdict(store, principal, Permission::Read, source)?;
    if !read.is_allowed {
        return Ok(read);
    }
    decided(true, Source::Rule(rule.clone()))
}

/// Returns true if [`permit_consumer`] would succeed. A missing permission is not audited.
pub fn may_consume(log: &Log, caller: &Caller, group: &GroupName) -> Result<bool, Failure> {
    let principal = log.principal(caller)?;
    Ok(consumer_verdict(log.store(), &principal, group)?.is_allowed)
}

/// Returns the subset of `streams` that no connected consumer has permission to read. Blocking.
pub(crate) fn unreadable_for_connected(
    log: &Log,
    connected: &[Caller],
    streams: HashSet<StreamName>,
) -> Result<HashSet<StreamName>, Failure> {
    let mut unreadable = HashSet::new();
    'streams: for stream in streams {
        for caller in connected {
            if log.has_permission(caller, Permission::Read, &stream)? {
                continue 'streams;
            }
        }
        unreadable.insert(stream);
    }
    Ok(unreadable)
}

/// Returns the subset of `streams` that no enabled account or external identity that may consume from the
/// group has permission to read. Blocking.
///
/// Administrators may read everything, so they count only if they are on the group's list.
pub(crate) fn unreadable_for_absent(
    log: &Log,
    group: &GroupName,
    streams: HashSet<StreamName>,
) -> Result<HashSet<StreamName>, Failure> {
    let store = log.store();
    let list = consumers_stream(group);

    // Collect the principals that could connect.
    let mut candidates = Vec::new();
    for stored in register::list(store)? {
        if !stored.account.disabled {
            candidates.push(stored.principal);
        }
    }
    let named = match names_in(store, &list)? {
        Some(names) => names,
        None => names_in(store, &default_consumers_stream())?.unwrap_or_default(),
    };
    let external = possible_identities(store, &named)?;
    candidates.extend(external.into_iter().map(Arc::new));

    // Keep those that may consume.
    let mut consumers = Vec::new();
    for principal in candidates {
        let counts = if principal.is_admin() {
            is_listed(store, &principal, &list)? == Some(true)
        } else {
            consumer_verdict(store, &principal, group)?.is_allowed
        };
        if counts {
            consumers.push(principal);
        }
    }

    // Keep the streams that none of them may read.
    let mut unreadable = HashSet::new();
    'streams: for stream in streams {
        for principal in &consumers {
            if permits(store, principal, Permission::Read, &stream)? {
                continue 'streams;
            }
        }
        unreadable.insert(stream);
    }
    Ok(unreadable)
}

/// Decides whether a principal may consume from a group, by the rules at the top of this module.
///
/// # Errors
/// The store cannot be read, or the source is not a valid name.
pub fn consumer_verdict(
    store: &Store,
    principal: &Principal,
    group: &GroupName,
) -> Result<Verdict, Failure> {
    let decided = |is_allowed, source| {
        Ok(Verdict {
            is_allowed,
            key: Privilege::Consume.key(),
            source,
        })
    };
    if principal.is_admin() {
        return decided(true, Source::Administrator);
    }
    let source = StreamName::new(group.source.clone())?;
    let read = verdict(store, principal, Permission::Read, &source)?;
    if !read.is_allowed {
        return Ok(read);
    }

    // A group's own list excludes all other ways to become a consumer. It also shows that the name is in
    // use, so a denial names it only if another way would have sufficed.
    let listed = is_listed(store, principal, &consumers_stream(group))?;
    if listed == Some(true) {
        return decided(true, Source::ConsumerList);
    }
    let general = verdict_without_list(store, principal, &source)?;
    if listed.is_some() && general.is_allowed {
        return decided(false, Source::ConsumerList);
    }
    Ok(general)
}

/// Decides whether a reader of a source may consume from its groups that have no list of their own.
fn verdict_without_list(
    store: &Store,
    principal: &Principal,
    source: &StreamName,
) -> Result<Verdict, Failure> {
    let default_consumers = names_in(store, &default_consumers_stream())?.unwrap_or_default();
    let policies = store.policies().map_err(|error| broken(&error))?;
    let consumable = Consumable {
        source,
        default_consumers: &default_consumers,
        policies: policies.as_deref(),
        categories: store.category_rule(),
    };
    let delete = || verdict(store, principal, Permission::Delete, source);
    Ok(access::judge_consuming(principal, consumable, delete)?)
}

/// Returns the name of the stream with a group's list. Colons in the group's name are escaped, so that
/// `c` on `a::b` and `b::c` on `a` have different lists.
fn consumers_stream(group: &GroupName) -> String {
    let escaped = group_streams::escaped(&group.group);
    format!("{GROUP}{}::{escaped}-consumers", group.source)
}

/// Returns the name of the stream with the list for all groups.
fn default_consumers_stream() -> String {
    format!("{GROUP}default-consumers")
}

/// Looks a principal up in the list of a stream. Returns `None` if it has no list: the defaults in
/// `$settings` are about reading, and never make anybody a consumer.
fn is_listed(store: &Store, principal: &Principal, stream: &str) -> Result<Option<bool>, Failure> {
    let names = names_in(store, stream)?;
    Ok(names.map(|names| principal.is_among(&names)))
}

/// Returns the list of a stream, if it has one.
fn names_in(store: &Store, stream: &str) -> Result<Option<Vec<String>>, Failure> {
    // A name that is too long for a stream cannot have been given a list.
    let Ok(stream) = StreamName::new(stream.to_owned()) else {
        return Ok(None);
    };
    let acl = store.head(&stream)?.metadata.acl;
    let names = acl.as_deref().and_then(|acl| acl.names(Permission::Read));
    Ok(names.map(<[String]>::to_vec))
}

/// Returns the stream, besides the source, that a consumer must be allowed to read to receive an event.
/// An event of a stream with secrets needs none: it can be delivered without its content.
pub(crate) fn required_stream(
    event: &ResolvedEvent<Record>,
    source: &StreamName,
) -> Option<StreamName> {
    if let ResolvedEvent {
        event: Some(RecordedEvent::Written(record)),
        link: None,
    } = event
        && access::holds_secrets(record.stream_slice())
    {
        return None;
    }
    leads_to(event, annals_core::query::is_index(source))
}

/// Returns the stream, besides the group's own source, whose content a delivery reveals. An entry
/// of an index, which only the server writes, names that stream even if links are not resolved.
/// Links that users wrote may be read by everybody who may read the stream with the link.
pub fn leads_to(event: &ResolvedEvent<Record>, is_of_index: bool) -> Option<StreamName> {
    if let RecordedEvent::Entry(entry) = event.original()
        && entry.deleted.is_some()
    {
        return entry.deleted.clone();
    }
    match (&event.link, &event.event) {
        (Some(_), Some(target)) => Some(target.stream()),
        (Some(entry), None) | (None, Some(entry)) if is_of_index => {
            link_target(&entry.data()).map(|(_, stream)| stream)
        }
        (None, Some(event)) => {
            Some(event.stream()).filter(|stream| access::holds_secrets(stream.as_bytes()))
        }
        (Some(_) | None, None) => None,
    }
}
