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

use std::sync::Arc;

use annals_system_streams::names;

use super::policies::{Applicable, Policies, Rule};
use super::{Defaults, Grant, Guarded, Permission, Principal, Verdict, judge};
use crate::StreamName;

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

/// Returns the rule that decides who may add entries to an index, and what applies if there is none.
pub(crate) fn sources<'a>(
    policies: Option<&'a Policies>,
    index: &str,
) -> (Option<&'a Arc<Rule>>, Grant) {
    if index.starts_with(names::EVENT_TYPE) {
        let rule = policies.and_then(|policies| policies.type_rule_for(index));
        (rule, Grant::AclOrAnyAccount)
    } else {
        let rule = policies.and_then(|policies| policies.rule_for(index));
        (rule, Grant::AclOrApplicationDefaults)
    }
}
