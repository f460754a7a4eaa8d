//! The decision of one permission on one stream, and its explanation.
//!
//! `apply`, reads and `annals auth check` all use [`judge`], so an explanation always names what has
//! decided. The first of these that applies decides:
//!
//! 1. Administrators have every permission, and anonymous callers have none.
//! 2. The table of system streams reserves the stream ([`Grant`]).
//! 3. The rule that matches the stream, unless it allows a stream ACL and that mentions the permission.
//! 4. The stream's own `$acl`.
//! 5. For reading the index of a category, the rule for its streams, if that grants the permission.
//! 6. The defaults: `defaultStreamRules` in `$policies`, or else `$settings`.
//! 7. Every account has every permission on application streams, and none on system streams.
//!
//! A stream's own `$acl` shows that the stream exists. So a denial names it only if the rule or the defaults
//! would have granted the permission.

use std::fmt;
use std::sync::Arc;

use super::policies::{Applicable, Policy, Rule};
use super::{Acl, Defaults, Grant, Permission, Principal};
use crate::StreamName;

/// Whether a principal has a permission, and why. It displays as a sentence that names no member of any ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// True if the principal has the permission.
    pub is_allowed: bool,
    /// The key of the permission that was looked up, such as `$w`. For a denial, it is the missing one.
    pub key: &'static str,
    /// What has decided.
    pub source: Source,
}

/// What decides a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The principal is an administrator.
    Administrator,
    /// The principal is not authenticated.
    Anonymous,
    /// The table of system streams.
    SystemStream,
    /// A rule in `$policies`.
    Rule(Arc<Rule>),
    /// The stream's own `$acl`.
    StreamAcl,
    /// `defaultStreamRules` in `$policies`.
    DefaultPolicy(Arc<Policy>),
    /// The default ACLs in `$settings`.
    Settings,
    /// Nothing mentions the permission.
    BuiltIn,
    /// The owner and the readers of the projection to which the stream belongs.
    Projection,
    /// The list of consumers of a group, or the list for all groups.
    ConsumerList,
    /// Membership in the groups that this string names.
    Group(&'static str),
}

impl Source {
    /// Returns a short name for programs, such as `policy`.
    pub fn kind(&self) -> &'static str {
        match self {
            Source::Administrator => "administrator",
            Source::Anonymous => "anonymous",
            Source::SystemStream => "system-stream",
            Source::Rule(_) => "policy",
            Source::StreamAcl => "stream-acl",
            Source::DefaultPolicy(_) => "default-policy",
            Source::Settings => "settings",
            Source::BuiltIn => "built-in",
            Source::Projection => "projection",
            Source::ConsumerList => "consumer-list",
            Source::Group(_) => "group",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key;
        let grants = if self.is_allowed {
            "grants"
        } else {
            "does not grant"
        };
        match &self.source {
            Source::Administrator => write!(f, "administrators have every permission"),
            Source::Anonymous => write!(f, "no credentials"),
            Source::SystemStream if self.is_allowed => {
                write!(f, "the server grants {key} on this system stream")
            }
            Source::SystemStream => write!(f, "{key} on this system stream is reserved"),
            Source::Rule(rule) if rule.prefix().is_empty() => {
                write!(f, "the document in $policies is unreadable")
            }
            Source::Rule(rule) => {
                let prefix = rule.prefix();
                let policy = rule.policy().name();
                write!(
                    f,
                    "the rule for \"{prefix}\" (policy \"{policy}\") {grants} {key}"
                )
            }
            Source::StreamAcl => write!(f, "the $acl of the stream {grants} {key}"),
            Source::DefaultPolicy(policy) => {
                let policy = policy.name();
                write!(f, "the default policy \"{policy}\" {grants} {key}")
            }
            Source::Settings => write!(f, "the default ACL in $settings {grants} {key}"),
            Source::BuiltIn if self.is_allowed => {
                write!(f, "no rule or ACL restricts {key}")
            }
            Source::BuiltIn => write!(f, "no rule or ACL grants {key} on this system stream"),
            Source::Projection => {
                write!(f, "the owner and the readers of a projection may read it")
            }
            Source::ConsumerList => write!(f, "the list of consumers {grants} {key}"),
            Source::Group(groups) if self.is_allowed => {
                write!(f, "members of {groups} have {key}")
            }
            Source::Group(groups) => {
                write!(f, "no rule grants {key}, and the user is not in {groups}")
            }
        }
    }
}

/// What is known about a stream's permissions without reading `$settings`.
#[derive(Clone, Copy, Debug)]
pub struct Guarded<'a> {
    /// The stream, as [`super::asked`] returns it.
    pub stream: &'a StreamName,
    /// Its own ACL.
    pub acl: Option<&'a Acl>,
    /// The parts of `$policies` that apply to it.
    pub policies: Applicable<'a>,
}

/// Decides a permission, as [`super::asked`] returns it. `settings` is called only if the defaults in
/// `$settings` matter. `apply` passes [`Grant::AclOrDefaults`], because the gate has enforced the table.
///
/// A caller that writes metadata can replace the ACL. So unless an ACL mentions `$mw`, a caller that it
/// restricts in any way may not write metadata either.
///
/// # Errors
/// Returns the error of `settings`.
pub fn judge<E>(
    principal: &Principal,
    guarded: Guarded<'_>,
    permission: Permission,
    grant: Grant,
    settings: impl FnOnce() -> Result<Defaults, E>,
) -> Result<Verdict, E> {
    let verdict = |is_allowed, source| {
        Ok(Verdict {
            is_allowed,
            key: permission.key(),
            source,
        })
    };
    if principal.is_admin() {
        return verdict(true, Source::Administrator);
    }
    if !principal.is_known() {
        return verdict(false, Source::Anonymous);
    }

    // The table of system streams limits the sources.
    let policies = match grant {
        Grant::Never => return verdict(false, Source::SystemStream),
        Grant::Acl => Applicable::default(),
        Grant::AclOrDefaults | Grant::AclOrAnyAccount => guarded.policies,
        Grant::AclOrApplicationDefaults => Applicable {
            default: guarded.policies.application_default,
            ..guarded.policies
        },
    };

    // The stream's own ACL decides what it mentions, unless a rule overrides it.
    let stream_acl = policies.effective(guarded.acl);
    let writes_metadata = permission == Permission::WriteMetadata;
    let is_denied_by_acl = match stream_acl.and_then(|acl| acl.names(permission)) {
        Some(names) if principal.is_among(names) => return verdict(true, Source::StreamAcl),
        Some(_) => true,
        None => writes_metadata && stream_acl.is_some_and(|acl| restricts(acl, principal, None)),
    };
    // The remaining sources cannot grant what the ACL denies, but they may be the reason for the denial.
    let verdict = |is_allowed: bool, source: Source| {
        if is_allowed && is_denied_by_acl {
            verdict(false, Source::StreamAcl)
        } else {
            verdict(is_allowed, source)
        }
    };

    // A policy mentions every permission.
    let is_listed_in = |policy: &Policy| {
        let names = policy.acl().names(permission);
        names.is_some_and(|names| principal.is_among(names))
    };
    if let Some(rule) = policies.rule {
        return verdict(is_listed_in(rule.policy()), Source::Rule(rule.clone()));
    }
    match grant {
        Grant::Never | Grant::Acl => return verdict(false, Source::SystemStream),
        Grant::AclOrAnyAccount => return verdict(true, Source::BuiltIn),
        Grant::AclOrApplicationDefaults => {
            if let Some(rule) = policies.category
                && is_listed_in(rule.policy())
            {
                return verdict(true, Source::Rule(rule.clone()));
            }
        }
        Grant::AclOrDefaults => {}
    }
    if let Some(policy) = policies.default {
        return verdict(is_listed_in(policy), Source::DefaultPolicy(policy.clone()));
    }

    // The defaults in `$settings` may be silent too.
    let settings = settings()?;
    let is_system = guarded.stream.is_system() && grant != Grant::AclOrApplicationDefaults;
    let inherited = if is_system {
        &settings.system
    } else {
        &settings.user
    };
    if let Some(names) = inherited.names(permission) {
        return verdict(principal.is_among(names), Source::Settings);
    }
    if writes_metadata && restricts(inherited, principal, stream_acl) {
        return verdict(false, Source::Settings);
    }
    verdict(!is_system, Source::BuiltIn)
}

/// True if an ACL withholds a permission from a principal. Those that `overriding` mentions do not count.
fn restricts(acl: &Acl, principal: &Principal, overriding: Option<&Acl>) -> bool {
    Permission::ALL.into_iter().any(|permission| {
        let is_overridden = overriding.is_some_and(|acl| acl.names(permission).is_some());
        let names = acl.names(permission);
        !is_overridden && names.is_some_and(|names| !principal.is_among(names))
    })
}
