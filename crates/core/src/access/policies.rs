//! Permissions by stream prefix, in the format of KurrentDB's `$policies`.
//!
//! A [`Policy`] is a named, complete ACL. A [`Rule`] applies a policy to all streams with a prefix. One
//! JSON document has all of them, and each event in `$policies` replaces the previous document.
//!
//! ```
//! use annals_core::access::policies::Policies;
//!
//! let policies = Policies::parse(br#"{
//!     "streamPolicies": {
//!         "orders": {"$r": ["$all"], "$w": ["shop"], "$d": [], "$mr": ["$all"], "$mw": []}
//!     },
//!     "streamRules": [{"startsWith": "order-", "policy": "orders"}]
//! }"#)?;
//! assert_eq!(policies.rule_for("order-1").map(|rule| rule.policy().name()), Some("orders"));
//! assert!(policies.rule_for("invoice-1").is_none());
//! # Ok::<(), annals_core::access::policies::Invalid>(())
//! ```
//!
//! # Invariants
//! - The document in force is the last one that was written ([`crate::Registers::policies`]). Deletion
//!   and retention do not affect it.
//! - No rule is shadowed by an earlier one. So the first match, which KurrentDB uses, is the longest match.
//! - No rule matches a security-sensitive system stream ([`SYSTEM_PREFIXES`]).
//! - A stored document that cannot be parsed admits only administrators.
//! - `apply` uses the parser, so a change of what it accepts needs a new cluster version.

mod document;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use annals_system_streams::conventions::CategoryRule;
use annals_system_streams::names;

pub use self::document::Invalid;
use super::{ADMINS, Acl, Permission, Principal, Proof, Source, Verdict};
use crate::StreamName;

/// The stream whose events are the documents.
pub const STREAM: &str = names::POLICIES;

/// The type of those events.
pub const EVENT_TYPE: &str = "$policy-updated";

/// The maximum number of rules that give permissions by prefix.
/// Limit (credentials): INVALID_ARGUMENT.
pub const RULES_MAX: usize = 10_000;

/// The maximum number of policies in a document: one for each rule, and two defaults.
pub const POLICIES_MAX: usize = RULES_MAX + 2;

/// The maximum size of the document with the permissions by prefix, in bytes. Every node parses it and
/// keeps it in memory.
/// Limit (credentials): INVALID_ARGUMENT.
pub const DOCUMENT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum length of a policy's name, in bytes. The name is part of each denial.
pub const NAME_BYTES_MAX: usize = 128;

/// The system streams for which there may be rules. They only show events of other streams, or belong
/// to a consumer group or a projection. A rule's prefix must start with one of these.
///
/// This list is separate from the table of system streams, which `apply` must not depend on. The table
/// still limits what a rule grants.
pub const SYSTEM_PREFIXES: [&str; 9] = [
    names::ALL,
    names::CATEGORY,
    names::EVENT_TYPE,
    names::CORRELATION,
    names::TAG,
    names::STREAMS,
    names::GROUP,
    names::PROJECTION,
    // Annals has no such streams, but KurrentDB's default document has a rule for them.
    "$category-",
];

/// Returns the name of [`STREAM`].
pub fn stream() -> StreamName {
    StreamName::new(STREAM).expect("our own names are valid")
}

/// A permission that only a rule can grant. KurrentDB has none of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privilege {
    /// Consume from the consumer groups of the streams.
    Consume,
    /// Create, change and delete the consumer groups of the streams. In a rule for `$projections-…`, also
    /// create and change the projections with that prefix.
    Manage,
    /// Erase the streams and their events. See [`erase_verdict`].
    Erase,
}

impl Privilege {
    /// The key in a policy.
    pub fn key(self) -> &'static str {
        match self {
            Privilege::Consume => "$consume",
            Privilege::Manage => "$manage",
            Privilege::Erase => "$erase",
        }
    }
}

/// A named ACL that mentions every permission.
#[derive(Debug, PartialEq, Eq)]
pub struct Policy {
    name: String,
    acl: Acl,
    consumers: Option<Vec<String>>,
    managers: Option<Vec<String>>,
    erasers: Option<Vec<String>>,
}

impl Policy {
    /// Its key in `streamPolicies`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The permissions on streams.
    pub fn acl(&self) -> &Acl {
        &self.acl
    }

    /// Returns the users and groups that have a privilege, or `None` if the policy does not mention it.
    pub fn names(&self, privilege: Privilege) -> Option<&[String]> {
        match privilege {
            Privilege::Consume => self.consumers.as_deref(),
            Privilege::Manage => self.managers.as_deref(),
            Privilege::Erase => self.erasers.as_deref(),
        }
    }
}

/// The policy of all streams with a prefix.
#[derive(Debug, PartialEq, Eq)]
pub struct Rule {
    prefix: String,
    policy: Arc<Policy>,
    allows_stream_acl: bool,
    /// See [`Policies::type_rule_for`].
    reserves_types: bool,
}

impl Rule {
    /// Its `startsWith`. It is empty only for the rule that stands for an unreadable document.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The policy that it applies.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// True if a stream's own `$acl` takes precedence. Otherwise that ACL is ignored.
    pub fn allows_stream_acl(&self) -> bool {
        self.allows_stream_acl
    }

    /// True if its policy grants a privilege to a principal.
    pub fn grants(&self, principal: &Principal, privilege: Privilege) -> bool {
        let names = self.policy.names(privilege);
        names.is_some_and(|names| principal.is_among(names))
    }
}

/// A parsed document.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Policies {
    /// Sorted by prefix.
    rules: Vec<IndexedRule>,
    user_default: Option<Arc<Policy>>,
    system_default: Option<Arc<Policy>>,
    /// The rule for all streams, if the document is unreadable.
    closed: Option<Arc<Rule>>,
    /// True if any of the rules reserves event types.
    reserves_types: bool,
}

/// A rule with its place in the tree of prefixes.
#[derive(Debug, PartialEq, Eq)]
struct IndexedRule {
    rule: Arc<Rule>,
    /// The index of the rule with the longest prefix with which this rule's prefix starts.
    parent: Option<usize>,
}

/// The parts of a document that apply to one stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct Applicable<'a> {
    /// The rule that matches it.
    pub rule: Option<&'a Arc<Rule>>,
    /// The policy that `defaultStreamRules` names for its kind. It replaces the defaults in `$settings`.
    pub default: Option<&'a Arc<Policy>>,
    /// The policy that `defaultStreamRules` names for application streams, whatever the stream's kind is.
    pub application_default: Option<&'a Arc<Policy>>,
    /// For the index of a category, the rule for its streams. Only [`Applicable::with_category`] sets it.
    pub category: Option<&'a Arc<Rule>>,
}

impl<'a> Applicable<'a> {
    /// Looks a stream up. `stream` is as [`super::asked`] returns it.
    #[inline]
    pub fn of(policies: Option<&'a Policies>, stream: &StreamName) -> Self {
        let Some(policies) = policies else {
            return Applicable::default();
        };
        let default = if stream.is_system() {
            &policies.system_default
        } else {
            &policies.user_default
        };
        Applicable {
            rule: policies.rule_for(stream.as_str()),
            default: default.as_ref(),
            application_default: policies.user_default.as_ref(),
            category: None,
        }
    }

    /// As [`Applicable::of`], for a stream that may be an index. `categories` is called only for that of a category.
    #[inline]
    pub fn with_category(
        policies: Option<&'a Policies>,
        stream: &StreamName,
        categories: impl FnOnce() -> CategoryRule,
    ) -> Self {
        let mut applicable = Applicable::of(policies, stream);
        if let Some(policies) = policies
            && let Some(category) = application_category(stream.as_str())
        {
            applicable.category = policies.rule_for(&categories().prefix_of(category));
        }
        applicable
    }

    /// Returns the stream's own ACL, unless the rule overrides it.
    #[inline]
    pub fn effective<'acl>(&self, stream_acl: Option<&'acl Acl>) -> Option<&'acl Acl> {
        match self.rule {
            Some(rule) if !rule.allows_stream_acl => None,
            Some(_) | None => stream_acl,
        }
    }
}

impl Policies {
    /// Parses and validates a document.
    ///
    /// # Errors
    /// [`Invalid`]. No part of a document is ever ignored.
    pub fn parse(json: &[u8]) -> Result<Policies, Invalid> {
        document::parse(json)
    }

    /// The policy that `defaultStreamRules` names for application streams.
    pub fn user_default(&self) -> Option<&Policy> {
        self.user_default.as_deref()
    }

    /// The policy that `defaultStreamRules` names for system streams.
    pub fn system_default(&self) -> Option<&Policy> {
        self.system_default.as_deref()
    }

    /// Parses a stored document. The admission gate rejects invalid ones, but if one is in the log, the
    /// result admits only administrators to every stream that a rule could match.
    pub fn parse_stored(json: &[u8]) -> Policies {
        Policies::parse(json).unwrap_or_else(|_| {
            let policy = Arc::new(Policy {
                name: String::new(),
                acl: Acl::closed(),
                consumers: Some(Vec::new()),
                managers: Some(Vec::new()),
                erasers: Some(Vec::new()),
            });
            let rule = Rule {
                prefix: String::new(),
                policy,
                allows_stream_acl: false,
                reserves_types: false,
            };
            Policies {
                closed: Some(Arc::new(rule)),
                ..Policies::default()
            }
        })
    }

    /// Returns the rule with the longest prefix of a name. The cost is logarithmic in the number of rules.
    pub fn rule_for(&self, name: &str) -> Option<&Arc<Rule>> {
        if let Some(closed) = &self.closed
            && may_have_rule(name)
        {
            return Some(closed);
        }
        self.longest_match(name, |_| true)
    }

    /// Returns the rule that decides who may use an event type. `index` is the type's `$et-…`.
    ///
    /// This is the longest of the matching rules that *reserve* types. Other rules neither close a type, nor
    /// open one that a shorter rule reserves. These do not reserve:
    ///
    /// - A rule whose `$w` names nobody but administrators. It exists to let accounts read the index.
    /// - The rule for `$et-` itself, which names no type.
    /// - A rule for types that start with `$`. Every team needs them for metadata and links.
    pub fn type_rule_for(&self, index: &str) -> Option<&Arc<Rule>> {
        self.longest_match(index, |rule| rule.reserves_types)
    }

    /// False if [`Policies::type_rule_for`] finds no rule for any type.
    #[inline]
    pub fn reserves_types(&self) -> bool {
        self.reserves_types
    }

    /// Returns the rule with the longest prefix of a name, among those that `counts` accepts.
    #[inline]
    fn longest_match(&self, name: &str, counts: impl Fn(&Rule) -> bool) -> Option<&Arc<Rule>> {
        // Every prefix of the name is also a prefix of the last rule that does not sort after the name.
        let after = self
            .rules
            .partition_point(|indexed| indexed.rule.prefix.as_str() <= name);
        let mut candidate = after.checked_sub(1);
        while let Some(index) = candidate {
            let IndexedRule { rule, parent } = &self.rules[index];
            if name.starts_with(&rule.prefix) && counts(rule) {
                return Some(rule);
            }
            candidate = *parent;
        }
        None
    }

    /// Returns the rule that decides a privilege on the consumer groups of a source, if one mentions it.
    ///
    /// The rule for `order-` also covers the category `$ce-order`, unless the rule for that index mentions
    /// the privilege. A prefix could not express this, because `$ce-order` also matches `$ce-orderbook`.
    pub fn group_rule(
        &self,
        source: &str,
        privilege: Privilege,
        categories: CategoryRule,
    ) -> Option<&Arc<Rule>> {
        let mentioning = |name: &str| {
            self.rule_for(name)
                .filter(|rule| rule.policy.names(privilege).is_some())
        };
        if let Some(rule) = mentioning(source) {
            return Some(rule);
        }
        let category = application_category(source)?;
        mentioning(&categories.prefix_of(category))
    }

    /// True if some rule lets a principal manage projections.
    pub fn has_projections_managed_by(&self, principal: &Principal) -> bool {
        self.rules.iter().any(|IndexedRule { rule, .. }| {
            rule.prefix.starts_with(names::PROJECTION) && rule.grants(principal, Privilege::Manage)
        })
    }

    /// True if some rule lets a principal erase streams.
    pub fn has_streams_erasable_by(&self, principal: &Principal) -> bool {
        self.rules.iter().any(|IndexedRule { rule, .. }| {
            !rule.prefix.starts_with('$') && grants_erase(rule, principal)
        })
    }

    /// True if a rule whose prefix starts with `prefix` has a `$manage` list without this principal.
    pub fn has_other_manager_below(&self, prefix: &str, principal: &Principal) -> bool {
        self.rules.iter().any(|IndexedRule { rule, .. }| {
            rule.prefix.starts_with(prefix)
                && rule.policy.names(Privilege::Manage).is_some()
                && !rule.grants(principal, Privilege::Manage)
        })
    }

    /// Returns what applies to the application streams that no rule matches.
    pub fn for_unmatched_application_streams(&self) -> Applicable<'_> {
        Applicable {
            rule: None,
            default: self.user_default.as_ref(),
            application_default: self.user_default.as_ref(),
            category: None,
        }
    }

    /// The number of rules.
    pub fn rule_count(&self) -> usize {
        self.rules.len()
    }
}

/// Decides whether a principal may erase a stream, or single events of it.
///
/// Only the rule with the longest prefix counts, also if it does not mention `$erase`. No ACL and no default does,
/// and only administrators erase events of system streams. The events of a timer count as those of its target.
pub fn erase_verdict(policies: Option<&Policies>, principal: &Principal, stream: &str) -> Verdict {
    let stream = crate::timer::split(stream).map_or(stream, |(target, _)| target);
    let (is_allowed, source) = if principal.is_admin() {
        (true, Source::Administrator)
    } else if stream.starts_with('$') {
        (false, Source::SystemStream)
    } else if let Some(rule) = policies.and_then(|policies| policies.rule_for(stream)) {
        (grants_erase(rule, principal), Source::Rule(rule.clone()))
    } else {
        (false, Source::Group(ADMINS))
    };
    Verdict {
        is_allowed,
        key: Privilege::Erase.key(),
        source,
    }
}

/// `$all` would also match the token for local use, which is for operating one node.
fn grants_erase(rule: &Rule, principal: &Principal) -> bool {
    principal.proof != Proof::LocalToken && rule.grants(principal, Privilege::Erase)
}

/// Returns the category of application streams whose index has this name.
#[inline]
fn application_category(index: &str) -> Option<&str> {
    let category = index.strip_prefix(names::CATEGORY)?;
    if category.starts_with('$') {
        return None;
    }
    Some(category)
}

/// True if a rule with this prefix and policy reserves event types. See [`Policies::type_rule_for`].
fn is_type_reservation(prefix: &str, policy: &Policy) -> bool {
    let Some(types) = prefix.strip_prefix(names::EVENT_TYPE) else {
        return false;
    };
    let writers = policy.acl.names(Permission::Write).unwrap_or_default();
    !types.is_empty() && !types.starts_with('$') && writers.iter().any(|name| name != ADMINS)
}

/// True if a rule may match this name, or have it as its prefix.
fn may_have_rule(name: &str) -> bool {
    !name.starts_with('$')
        || SYSTEM_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
}
