//! Checks the types and tags of new events with [`judge_indexing`].
//!
//! The metadata of an event is parsed only if it could have tags. A timer is checked for the event that it will
//! fire, because no permission is checked then.

use std::collections::BTreeSet;

use annals_system_streams::names;

use super::Heads;
use super::access::default_permissions;
use crate::access::indexing::sources;
use crate::access::policies::Policies;
use crate::access::{Denied, Permission, Principal, judge_indexing};
use crate::{Event, StreamName, timer};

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
        if reserves_types && let Some(denied) = lacks(names::EVENT_TYPE, type_of(stream, event))? {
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

/// False if an event certainly has no tags. Their key has a `$`, which an escape may spell.
#[inline]
fn may_have_tags(stream: &StreamName, event: &Event) -> bool {
    let metadata = event.metadata();
    !metadata.is_empty()
        && (!stream.is_system() || stream.timer_of().is_some())
        && memchr::memchr2(b'$', b'\\', metadata).is_some()
}

/// Returns the type that an event has, or that of the event which it will fire.
fn type_of<'a>(stream: &StreamName, event: &'a Event) -> &'a str {
    let stored_type = event.event_type().as_str();
    match timer::type_to_fire(stored_type) {
        Some(fired_type) if stream.timer_of().is_some() => fired_type,
        Some(_) | None => stored_type,
    }
}
