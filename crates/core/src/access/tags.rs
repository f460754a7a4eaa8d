//! The permission to put a tag on an event: `$w` on the tag's index, `$tag-X`.
//!
//! Without it, any writer could take a name that a condition keeps unique, or make another account's query
//! fail with an event that this account may not read.
//!
//! # Invariants
//! - A rule decides, or else the defaults for application streams. The index's own ACL does not, so the
//!   decision reads nothing for each tag.
//! - The metadata of an event is parsed only if it could have tags.

use std::collections::BTreeSet;

use annals_system_streams::names;

use super::policies::{Applicable, Policies};
use super::{
    Defaults, Denied, Grant, Guarded, Permission, Principal, Verdict, default_permissions, judge,
};
use crate::decide::Heads;
use crate::{Event, StreamName};

/// Decides whether a principal may use the tag whose index has this name. `settings` is as for [`judge`].
///
/// # Errors
/// Returns the error of `settings`.
pub fn judge_tagging<E>(
    principal: &Principal,
    policies: Option<&Policies>,
    index: &StreamName,
    settings: impl FnOnce() -> Result<Defaults, E>,
) -> Result<Verdict, E> {
    let guarded = Guarded {
        stream: index,
        acl: None,
        policies: Applicable::of(policies, index),
    };
    let grant = Grant::AclOrApplicationDefaults;
    judge(principal, guarded, Permission::Write, grant, settings)
}

/// Returns the denial for the first tag of these events that the principal may not use.
#[inline]
pub(super) fn denies<'a, H: Heads>(
    heads: &H,
    principal: &Principal,
    events: impl Iterator<Item = (&'a StreamName, &'a Event)>,
) -> Result<Option<Denied>, H::Error> {
    let mut candidates = events.filter(|(stream, event)| may_have_tags(stream, event));
    let Some(first) = candidates.next() else {
        return Ok(None);
    };

    // All tags under one rule get the same verdict, and so do all tags without a rule.
    let policies = heads.policies()?;
    let policies = policies.as_deref();
    let mut granted_prefixes = BTreeSet::new();
    let mut name = String::new();
    for (_, event) in std::iter::once(first).chain(candidates) {
        let tags = heads.tags_of(event);
        for tag in tags.iter() {
            name.clear();
            name.push_str(names::TAG);
            name.push_str(tag);
            let rule = policies.and_then(|policies| policies.rule_for(&name));
            if !granted_prefixes.insert(rule.map(|rule| rule.prefix())) {
                continue;
            }

            let index =
                StreamName::new(name.clone()).expect("a tag is shorter than a stream name may be");
            let verdict =
                judge_tagging(principal, policies, &index, || default_permissions(heads))?;
            if !verdict.is_allowed {
                return Ok(Some(Denied::Permission {
                    as_of: heads.tail(),
                    stream: index,
                    permission: Permission::Write,
                    reason: verdict.to_string().into(),
                }));
            }
        }
    }
    Ok(None)
}

/// False if an event certainly has no tags. Their key has a `$`, which an escape may spell.
#[inline]
fn may_have_tags(stream: &StreamName, event: &Event) -> bool {
    let metadata = event.metadata();
    !metadata.is_empty() && !stream.is_system() && memchr::memchr2(b'$', b'\\', metadata).is_some()
}
