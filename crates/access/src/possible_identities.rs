//! The external identities that could authenticate, for decisions about callers that are not connected.
//!
//! Only a provider knows its users and their groups. So the identities are derived from its mappings.

use std::collections::BTreeSet;

use annals_core::access::ADMINS;
use annals_core::access::external::ExternalName;
use annals_core::{Principal, Proof};
use annals_identity::Provider;
use annals_log::Failure;
use annals_store::Store;

use crate::external::Revocation;
use crate::providers::Providers;

/// Returns principals that stand for the external identities. They are for evaluating permissions, and
/// must not be given to a caller. Blocking.
///
/// There is one for a member of each mapped group, and one for each mapped subject and each external
/// name in `named` that is not disabled. Those in `named` are assumed to be in all mapped groups, except
/// for `$admins`.
///
/// # Errors
/// The store cannot be read.
pub fn possible_identities(store: &Store, named: &[String]) -> Result<Vec<Principal>, Failure> {
    let set = Providers::default().current(store)?;
    let Some(providers) = set.revision else {
        return Ok(Vec::new());
    };

    let mut principals = Vec::new();
    for provider in &set.providers {
        for (name, groups) in candidates(&provider.definition, named) {
            let mut revocation = None;
            if let Ok(name) = ExternalName::parse(&name) {
                let stream = name.revocation_stream();
                revocation = store.head(&stream)?.last;
                if Revocation::read(store, &stream, revocation)?.disabled {
                    continue;
                }
            }
            let proof = Proof::External {
                providers,
                revocation,
            };
            principals.push(Principal {
                name,
                groups,
                proof,
            });
        }
    }
    Ok(principals)
}

/// Returns the names and groups of one provider's possible identities. A member of a mapped group has an
/// empty subject, which no real identity has.
fn candidates(provider: &Provider, named: &[String]) -> Vec<(String, Vec<String>)> {
    let prefix = format!("{}:", provider.name);
    let mut candidates = Vec::new();
    for groups in provider.groups.values() {
        candidates.push((prefix.clone(), groups.clone()));
    }
    for (subject, groups) in &provider.subjects {
        candidates.push((format!("{prefix}{subject}"), groups.clone()));
    }

    let mapped = provider.groups.values().flatten();
    let ordinary: BTreeSet<&String> = mapped.filter(|group| *group != ADMINS).collect();
    for name in named {
        let Some(subject) = name.strip_prefix(&prefix) else {
            continue;
        };
        let mut groups = ordinary.clone();
        groups.extend(provider.subjects.get(subject).into_iter().flatten());
        if !groups.is_empty() {
            candidates.push((name.clone(), groups.into_iter().cloned().collect()));
        }
    }
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_groups_mapped_subjects_and_named_identities_are_candidates() {
        let definition = serde_json::json!({
            "name": "corp",
            "groups": { "a": ["eu"], "b": ["$admins", "us"] },
            "subjects": { "job": ["batch"] },
        });
        let provider: Provider = annals_json::from_value(definition).expect("a provider");
        let named = ["eu", "corp:ann", "other:bob"].map(String::from);

        let found: Vec<String> = candidates(&provider, &named)
            .iter()
            .map(|(name, groups)| format!("{name} {}", groups.join(",")))
            .collect();
        let expected = [
            "corp: eu",
            "corp: $admins,us",
            "corp:job batch",
            "corp:ann eu,us",
        ];
        assert_eq!(found, expected);
    }
}
