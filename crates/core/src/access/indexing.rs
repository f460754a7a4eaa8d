//! The permission to add an entry to an index: `$w` on `$tag-X` for each tag of an event, and on `$et-T` for
//! its type.
//!
//! Without it, any writer could take a name that a condition keeps unique, or make another account's query
//! fail with an event that this account may not read.
//!
//! `$bc-…` has no such permission, because a correlation id is meant to pass from team to team.
//!
//! # Invariants
//! - For a tag, a rule decides, or else the defaults for application streams.
//! - Every event has a type, so the defaults never restrict types. Only a rule that reserves them does
//!   ([`Policies::type_rule_for`]). It also applies in system streams, whose events are in `$et-T` too.
//! - The index's own ACL does not decide, so the decision reads nothing for each entry.
//! - The metadata of an event is parsed only if it could have tags.

use std::collections::BTreeSet;
use std::sync::Arc;

use annals_system_streams::names;

use super::policies::{Applicable, Policies, Rule};
use super::{
    Defaults, Denied, Grant, Guarded, Permission, Principal, Verdict, default_permissions, judge,
};
use crate::decide::Heads;
use crate::{Event, StreamName};

/// Decides whether a principal may use the tag or the type whose index has this name. `settings` is as for
/// [`judge`].
///
/// # Errors
/// Returns the error of `settings`.
pub fn judge_indexing<E>(
    principal: &Principal,
    policies: Option<&Policies>,
    index: &StreamName,
    settings: impl FnOnce() -> Result<Defaults, E>,
) -> Result<Verdict, E> {
    let (rule, grant) = sources(policies, index.as_str());
    let guarded = Guarded {
        stream: index,
        acl: None,
        policies: Applicable {
            rule,
            ..Applicable::of(policies, index)
        },
    };
    judge(principal, guarded, Permission::Write, grant, settings)
}

/// Returns the denial for the first type or tag of these events that the principal may not use.
#[inline]
pub(super) fn denies<'a, H: Heads>(
    heads: &H,
    principal: &Principal,
    policies: Option<&Policies>,
    events: impl Iterator<Item = (&'a StreamName, &'a Event)>,
) -> Result<Option<Denied>, H::Error> {
    let reserves_types = policies.is_some_and(Policies::reserves_types);
    let mut candidates =
        events.filter(|(stream, event)| reserves_types || may_have_tags(stream, event));
    let Some(first) = candidates.next() else {
        return Ok(None);
    };

    // All indexes of one kind get the same verdict if they have the same rule, or none.
    let mut granted = BTreeSet::new();
    let mut name = String::new();
    let mut lacks = |kind: &'static str, value: &str| -> Result<Option<Denied>, H::Error> {
        name.clear();
        name.push_str(kind);
        name.push_str(value);
        let (rule, _) = sources(policies, &name);
        let key = (kind, rule.map(|rule| rule.prefix()));
        if granted.contains(&key) {
            return Ok(None);
        }

        // A type that cannot be part of a stream name is in no index, and no query can name it.
        let Ok(index) = StreamName::new(name.clone()) else {
            return Ok(None);
        };
        let verdict = judge_indexing(principal, policies, &index, || default_permissions(heads))?;
        if verdict.is_allowed {
            granted.insert(key);
            return Ok(None);
        }
        Ok(Some(Denied::Permission {
            as_of: heads.tail(),
            stream: index,
            permission: Permission::Write,
            reason: verdict.to_string().into(),
        }))
    };

    for (stream, event) in std::iter::once(first).chain(candidates) {
        if reserves_types
            && let Some(denied) = lacks(names::EVENT_TYPE, event.event_type().as_str())?
        {
            return Ok(Some(denied));
        }
        if !may_have_tags(stream, event) {
            continue;
        }
        let tags = heads.tags_of(event);
        for tag in tags.iter() {
            if let Some(denied) = lacks(names::TAG, tag)? {
                return Ok(Some(denied));
            }
        }
    }
    Ok(None)
}

/// Returns the rule that decides who may add entries to an index, and what applies if there is none.
fn sources<'a>(policies: Option<&'a Policies>, index: &str) -> (Option<&'a Arc<Rule>>, Grant) {
    if index.starts_with(names::EVENT_TYPE) {
        let rule = policies.and_then(|policies| policies.type_rule_for(index));
        (rule, Grant::AclOrAnyAccount)
    } else {
        let rule = policies.and_then(|policies| policies.rule_for(index));
        (rule, Grant::AclOrApplicationDefaults)
    }
}

/// False if an event certainly has no tags. Their key has a `$`, which an escape may spell.
#[inline]
fn may_have_tags(stream: &StreamName, event: &Event) -> bool {
    let metadata = event.metadata();
    !metadata.is_empty() && !stream.is_system() && memchr::memchr2(b'$', b'\\', metadata).is_some()
}
