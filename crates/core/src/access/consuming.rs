//! Who may consume from the groups of a source that have no list of consumers of their own.
//!
//! A node (`groups/permission`) and the check before a migration (`backup/imports/compatibility`) both use this rule.

use super::policies::{Policies, Privilege};
use super::{OPS, Principal, Source, Verdict};
use crate::StreamName;
use crate::conventions::CategoryRule;
use crate::system_streams::CONNECTOR_WORKERS;
use crate::system_streams::names::CONNECTOR_OWNERS;

/// What decides who may consume from the groups of one source.
#[derive(Clone, Copy, Debug)]
pub struct Consumable<'a> {
    /// The stream or index, or `$all`.
    pub source: &'a StreamName,
    /// The list of consumers for all groups. Empty if there is none.
    pub default_consumers: &'a [String],
    /// The stream policies that are in force.
    pub policies: Option<&'a Policies>,
    /// The rule by which the index of a category finds the policy of its streams.
    pub categories: CategoryRule,
}

/// Decides whether a principal that may read a source may consume from it. `delete` decides its `$d` on the
/// source, and is called only if that matters.
///
/// # Errors
/// That of `delete`.
pub fn judge_consuming<E>(
    principal: &Principal,
    consumable: Consumable<'_>,
    delete: impl FnOnce() -> Result<Verdict, E>,
) -> Result<Verdict, E> {
    let decided = |is_allowed, source| {
        Ok(Verdict {
            is_allowed,
            key: Privilege::Consume.key(),
            source,
        })
    };
    let name = consumable.source.as_str();
    if name == CONNECTOR_OWNERS {
        let is_worker = principal.is_in(CONNECTOR_WORKERS);
        return decided(is_worker, Source::Group(CONNECTOR_WORKERS));
    }

    // Any of the following suffices.
    if principal.is_in(OPS) {
        return decided(true, Source::Group(OPS));
    }
    if principal.is_among(consumable.default_consumers) {
        return decided(true, Source::ConsumerList);
    }
    let rule_for = |privilege| {
        consumable
            .policies?
            .group_rule(name, privilege, consumable.categories)
    };
    for privilege in [Privilege::Consume, Privilege::Manage] {
        if let Some(rule) = rule_for(privilege)
            && rule.grants(principal, privilege)
        {
            return decided(true, Source::Rule(rule.clone()));
        }
    }
    if !consumable.source.is_system() {
        let delete = delete()?;
        if delete.is_allowed {
            return Ok(delete);
        }
    }

    match rule_for(Privilege::Consume) {
        Some(rule) => decided(false, Source::Rule(rule.clone())),
        None => decided(false, Source::ConsumerList),
    }
}
