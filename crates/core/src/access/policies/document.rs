//! The parser of policy documents.
//!
//! It rejects everything that it would otherwise have to ignore, because an ignored part would leave
//! permissions in place that were meant to be revoked.

use std::collections::BTreeMap;
use std::sync::Arc;

use annals_json::for_each_field;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::{
    DOCUMENT_BYTES_MAX, IndexedRule, NAME_BYTES_MAX, POLICIES_MAX, Policies, Policy, RULES_MAX,
    Rule, SYSTEM_PREFIXES, is_type_reservation, may_have_rule,
};
use crate::access::Acl;
use crate::access::acl::check_names;
use crate::limits::STREAM_NAME_BYTES_MAX;

/// The reason why a document is rejected. Rules are numbered from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It exceeds [`DOCUMENT_BYTES_MAX`].
    #[error("the document must not exceed {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge,
    /// It exceeds [`RULES_MAX`] or [`POLICIES_MAX`].
    #[error("a document can have at most {RULES_MAX} rules and {POLICIES_MAX} policies")]
    TooMany,
    /// A part is not JSON of the expected form: a key is unknown, missing or repeated, or has another type.
    #[error("{part}: {why}")]
    Malformed {
        /// The part, such as `rule 3`.
        part: String,
        /// The problem.
        why: String,
    },
    /// A rule or a default names a policy that the document does not define.
    #[error("{part} names the policy \"{policy}\", which is not in streamPolicies")]
    UnknownPolicy {
        /// The rule or the default.
        part: String,
        /// The name.
        policy: String,
    },
    /// A rule is for system streams that no policy can open.
    #[error(
        "rule {rule}: a prefix that starts with $ must start with one of {}. Metadata and snapshots \
         follow the rule of their stream, and other system streams are reserved",
        SYSTEM_PREFIXES.join(", ")
    )]
    Reserved {
        /// The number of the rule.
        rule: usize,
    },
    /// A rule could never apply, because an earlier one matches all of its streams.
    #[error(
        "rule {rule} (\"{prefix}\") never applies, because rule {earlier} matches first: put longer \
         prefixes before shorter ones, and use each prefix once"
    )]
    Shadowed {
        /// The number of the rule.
        rule: usize,
        /// Its prefix.
        prefix: String,
        /// The number of the earlier rule.
        earlier: usize,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct DocumentJson<'a> {
    #[serde(borrow)]
    stream_policies: &'a RawValue,
    #[serde(borrow)]
    stream_rules: &'a RawValue,
    #[serde(borrow)]
    default_stream_rules: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyJson {
    #[serde(rename = "$r")]
    read: Vec<String>,
    #[serde(rename = "$w")]
    write: Vec<String>,
    #[serde(rename = "$d")]
    delete: Vec<String>,
    #[serde(rename = "$mr")]
    read_metadata: Vec<String>,
    #[serde(rename = "$mw")]
    write_metadata: Vec<String>,
    #[serde(rename = "$consume")]
    consumers: Option<Vec<String>>,
    #[serde(rename = "$manage")]
    managers: Option<Vec<String>>,
    #[serde(rename = "$erase")]
    erasers: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RuleJson {
    starts_with: String,
    policy: String,
    #[serde(default)]
    allow_stream_acl: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct DefaultsJson {
    user_streams: String,
    system_streams: String,
}

type PoliciesByName = BTreeMap<String, Arc<Policy>>;

pub(super) fn parse(json: &[u8]) -> Result<Policies, Invalid> {
    const PART: &str = "the document";
    if json.len() > DOCUMENT_BYTES_MAX {
        return Err(Invalid::TooLarge);
    }
    let json = str::from_utf8(json).map_err(|_| malformed(PART, "expected UTF-8"))?;
    let document: DocumentJson<'_> = object(json).map_err(|why| malformed(PART, why))?;

    let policies = parse_policies(document.stream_policies.get())?;
    let rules = parse_rules(document.stream_rules.get(), &policies)?;
    let reserves_types = rules.iter().any(|rule| rule.reserves_types);
    let mut parsed = Policies {
        rules: index(rules)?,
        reserves_types,
        ..Policies::default()
    };

    if let Some(defaults) = document.default_stream_rules {
        let defaults: DefaultsJson =
            object(defaults.get()).map_err(|why| malformed("defaultStreamRules", why))?;
        parsed.user_default = Some(default_policy(&policies, defaults.user_streams)?);
        parsed.system_default = Some(default_policy(&policies, defaults.system_streams)?);
    }
    Ok(parsed)
}

fn parse_policies(json: &str) -> Result<PoliciesByName, Invalid> {
    const PART: &str = "streamPolicies";

    // A map would keep only the last of two policies with the same name.
    let mut fields = Vec::new();
    let collect = |name: &str, value| {
        if fields.len() <= POLICIES_MAX {
            fields.push((name.to_owned(), value));
        }
    };
    for_each_field(json.as_bytes(), collect)
        .map_err(|_| malformed(PART, "expected a JSON object"))?;
    if fields.len() > POLICIES_MAX {
        return Err(Invalid::TooMany);
    }

    let mut policies = PoliciesByName::new();
    for (name, value) in fields {
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
            let why =
                format!("a name must have 1 to {NAME_BYTES_MAX} bytes, and no control characters");
            return Err(malformed(PART, why));
        }
        let invalid = |why: String| malformed(format!("policy \"{name}\""), why);
        let policy = parse_policy(&name, value).map_err(invalid)?;
        if policies.insert(name.clone(), Arc::new(policy)).is_some() {
            return Err(invalid("it is defined twice".to_owned()));
        }
    }
    Ok(policies)
}

fn parse_policy(name: &str, json: &str) -> Result<Policy, String> {
    // Each decision searches one list of names, so a policy is limited like an ACL.
    if json.len() > Acl::BYTES_MAX {
        return Err(format!("it must not exceed {} bytes", Acl::BYTES_MAX));
    }
    let policy: PolicyJson = object(json)?;
    let lists = [
        ("$r", Some(&policy.read)),
        ("$w", Some(&policy.write)),
        ("$d", Some(&policy.delete)),
        ("$mr", Some(&policy.read_metadata)),
        ("$mw", Some(&policy.write_metadata)),
        ("$consume", policy.consumers.as_ref()),
        ("$manage", policy.managers.as_ref()),
        ("$erase", policy.erasers.as_ref()),
    ];
    for (key, names) in lists {
        check_names(key, names.map_or(&[], Vec::as_slice))?;
    }
    Ok(Policy {
        name: name.to_owned(),
        acl: Acl::complete([
            policy.read,
            policy.write,
            policy.delete,
            policy.read_metadata,
            policy.write_metadata,
        ]),
        consumers: policy.consumers,
        managers: policy.managers,
        erasers: policy.erasers,
    })
}

/// Returns the rules in the order of the document.
fn parse_rules(json: &str, policies: &PoliciesByName) -> Result<Vec<Rule>, Invalid> {
    let not_a_list = |_| malformed("streamRules", "expected a JSON array");

    // Counting allocates nothing, because the elements have no size.
    let counted: Vec<IgnoredAny> = annals_json::from_str(json).map_err(not_a_list)?;
    if counted.len() > RULES_MAX {
        return Err(Invalid::TooMany);
    }

    let elements: Vec<&RawValue> = annals_json::from_str(json).map_err(not_a_list)?;
    let mut rules = Vec::with_capacity(elements.len());
    for (number, element) in (1..).zip(elements) {
        let part = || format!("rule {number}");
        let rule: RuleJson = object(element.get()).map_err(|why| malformed(part(), why))?;
        check_prefix(&rule.starts_with).map_err(|why| malformed(part(), why))?;
        if !may_have_rule(&rule.starts_with) {
            return Err(Invalid::Reserved { rule: number });
        }
        let Some(policy) = policies.get(&rule.policy) else {
            return Err(Invalid::UnknownPolicy {
                part: part(),
                policy: rule.policy,
            });
        };
        let reserves_types = is_type_reservation(&rule.starts_with, policy);
        rules.push(Rule {
            prefix: rule.starts_with,
            policy: policy.clone(),
            allows_stream_acl: rule.allow_stream_acl,
            reserves_types,
        });
    }
    Ok(rules)
}

fn check_prefix(prefix: &str) -> Result<(), String> {
    if prefix.is_empty() {
        return Err("startsWith is empty: use defaultStreamRules for all streams".to_owned());
    }
    if prefix.len() > STREAM_NAME_BYTES_MAX || prefix.contains(char::is_control) {
        return Err(format!(
            "startsWith must not exceed {STREAM_NAME_BYTES_MAX} bytes or contain control characters"
        ));
    }
    // Such a rule is meant as a pattern, and would protect nothing.
    if prefix.ends_with('*') {
        return Err("startsWith is a prefix and not a pattern: remove the *".to_owned());
    }
    Ok(())
}

/// Sorts the rules by prefix, links each to its parent, and rejects shadowed ones.
fn index(rules: Vec<Rule>) -> Result<Vec<IndexedRule>, Invalid> {
    // The sort is stable, so of two equal prefixes the earlier becomes the parent of the later.
    let mut numbered: Vec<(usize, Rule)> = (1..).zip(rules).collect();
    numbered.sort_by(|(_, a), (_, b)| a.prefix.cmp(&b.prefix));

    let mut indexed: Vec<IndexedRule> = Vec::with_capacity(numbered.len());
    // The index and the number of the previous rule and of its ancestors, the shortest prefix first.
    let mut ancestors: Vec<(usize, usize)> = Vec::new();
    for (number, rule) in numbered {
        while let Some(&(index, _)) = ancestors.last()
            && !rule.prefix.starts_with(&indexed[index].rule.prefix)
        {
            ancestors.pop();
        }

        // Each ancestor comes after its child in the document, so the parent is the earliest of them.
        let parent = ancestors.last().copied();
        if let Some((_, earlier)) = parent
            && earlier < number
        {
            return Err(Invalid::Shadowed {
                rule: number,
                prefix: rule.prefix,
                earlier,
            });
        }

        ancestors.push((indexed.len(), number));
        indexed.push(IndexedRule {
            rule: Arc::new(rule),
            parent: parent.map(|(index, _)| index),
        });
    }
    Ok(indexed)
}

fn default_policy(policies: &PoliciesByName, name: String) -> Result<Arc<Policy>, Invalid> {
    const PART: &str = "defaultStreamRules";
    let Some(policy) = policies.get(&name) else {
        return Err(Invalid::UnknownPolicy {
            part: PART.to_owned(),
            policy: name,
        });
    };
    if policy.consumers.is_some() || policy.managers.is_some() || policy.erasers.is_some() {
        let why = format!(
            "the policy \"{name}\" has $consume, $manage or $erase, which only a rule can grant"
        );
        return Err(malformed(PART, why));
    }
    Ok(policy.clone())
}

/// Parses a JSON object. serde alone would also accept an array of the values.
fn object<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    if !json.trim_start().starts_with('{') {
        return Err("expected a JSON object".to_owned());
    }
    annals_json::from_str(json).map_err(|error| error.to_string())
}

fn malformed(part: impl Into<String>, why: impl Into<String>) -> Invalid {
    Invalid::Malformed {
        part: part.into(),
        why: why.into(),
    }
}
