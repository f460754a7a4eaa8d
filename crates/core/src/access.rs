//! Access control: the permissions of callers on streams.
//!
//! A [`Principal`] is the caller for whom a command is proposed, with its groups and the [`Proof`]
//! for them. A stream's [`Acl`] is part of its metadata. A permission that the ACL does not mention
//! follows the [`Defaults`] in the stream `$settings`. If they do not mention it either, every
//! account has it on application streams, and only administrators have it on streams whose name
//! starts with `$`. A rule in `$policies` sets the permissions of all streams with a prefix
//! ([`policies`]). [`judge`] combines these sources.
//!
//! - All of this is in the replicated log, and `apply` checks it for every append. An append that
//!   comes after a permission was revoked is rejected on every node, whatever the accepting node
//!   had seen.
//! - An `$acl` that cannot be parsed admits only administrators.
//! - No permission can be escalated to another: see [`judge`] for metadata and [`needed`] for
//!   snapshots.
//! - A tag or an event type has the permissions of its index, `$tag-X` or `$et-T`: see
//!   [`judge_indexing`] and [`crate::query::Query::permissions`].
//! - The table of system streams limits what ACLs and defaults can grant ([`grant`]). That is
//!   checked before a command is proposed.

mod account;
mod acl;
mod authority;
mod consuming;
pub mod external;
pub(crate) mod indexing;
pub mod policies;
mod verdict;

pub use self::account::{
    ACCOUNT_PREFIX, LOGIN_BYTES_MAX, LoginError, account_stream, check_login, delegates_in,
};
pub use self::acl::{Acl, Defaults};
pub use self::authority::{Grant, grant, holds_secrets, is_implied};
pub use self::consuming::{Consumable, judge_consuming};
pub use self::indexing::judge_indexing;
pub use self::verdict::{Guarded, Source, Verdict, judge};

use std::sync::{Arc, LazyLock};

use crate::{Position, Revision, StreamName};

/// The group of administrators, who have every permission.
pub const ADMINS: &str = "$admins";
/// The group of operators. It grants no permissions on streams.
pub const OPS: &str = "$ops";
/// The group that may create projections and run queries, which run with their owner's permissions.
pub const DEPLOYERS: &str = "$deployers";
/// Matches every authenticated account in an ACL.
pub const EVERYBODY: &str = "$all";
/// The accounts that may save snapshots of every stream that they can read and write. See
/// [`needed`].
pub const SNAPSHOT_WRITERS: &str = "$snapshots";
/// Marks the result of [`Principal::vouched_for`]. It grants no permission, and nobody can be given it.
pub const VOUCHED: &str = "$vouched";
/// The stream with the default permissions.
pub const SETTINGS: &str = annals_system_streams::names::SETTINGS;

/// A kind of access to a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Permission {
    /// Read its events.
    Read = 0,
    /// Append to it.
    Write = 1,
    /// Soft-delete or tombstone it.
    Delete = 2,
    /// Read its metadata.
    ReadMetadata = 3,
    /// Write its metadata.
    WriteMetadata = 4,
}

impl Permission {
    /// All permissions, ordered by their discriminants.
    pub const ALL: [Permission; 5] = [
        Permission::Read,
        Permission::Write,
        Permission::Delete,
        Permission::ReadMetadata,
        Permission::WriteMetadata,
    ];

    /// The key in `$acl`.
    pub fn key(self) -> &'static str {
        match self {
            Permission::Read => "$r",
            Permission::Write => "$w",
            Permission::Delete => "$d",
            Permission::ReadMetadata => "$mr",
            Permission::WriteMetadata => "$mw",
        }
    }

    /// Returns the operation name that the protocol uses in access-denied errors.
    pub fn operation(self) -> &'static str {
        match self {
            Permission::Read => "streams:read",
            Permission::Write => "streams:write",
            Permission::Delete => "streams:delete",
            Permission::ReadMetadata => "streams:metadataRead",
            Permission::WriteMetadata => "streams:metadataWrite",
        }
    }
}

/// The caller on whose behalf something is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// Its login name; empty for anonymous callers.
    pub name: String,
    /// The groups of its account.
    pub groups: Vec<String>,
    /// The evidence for the name and the groups.
    pub proof: Proof,
}

/// The evidence for a principal's name and groups.
///
/// The node that accepts a request authenticates it. `apply` only checks that the evidence is still
/// current, by comparing revisions: no password, token or clock takes part in a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// None. The principal has no permissions, whatever name and groups it claims.
    Anonymous,
    /// The groups were read from this revision of the account's stream.
    Account(Revision),
    /// The token that a node keeps in its data directory. Only that node can check it, so it never
    /// authorizes a command in the log.
    LocalToken,
    /// A node of the cluster vouches for the principal. Nodes may propose any command, so `apply`
    /// checks no permission. In the log, this proof only names the author of the events.
    Node,
    /// The node that has accepted the request has no accounts, so every caller is an administrator. Only
    /// that node's configuration yields this proof, never anything that a caller presents.
    Open,
    /// An identity provider has authenticated the principal ([`external`]).
    External {
        /// The revision of `$providers` whose mappings gave the groups.
        providers: Revision,
        /// The last revision of the identity's revocations. `None` if it was never revoked.
        revocation: Option<Revision>,
    },
}

impl Principal {
    /// A caller without credentials.
    pub fn anonymous() -> Self {
        Principal {
            name: String::new(),
            groups: Vec::new(),
            proof: Proof::Anonymous,
        }
    }

    /// Every caller of a node without accounts: an administrator without a name.
    #[inline]
    pub fn open() -> Arc<Self> {
        static OPEN: LazyLock<Arc<Principal>> =
            LazyLock::new(|| Principal::administrator("", Proof::Open));
        OPEN.clone()
    }

    /// The cluster itself.
    #[inline]
    pub fn node() -> Arc<Self> {
        static NODE: LazyLock<Arc<Principal>> =
            LazyLock::new(|| Principal::administrator("", Proof::Node));
        NODE.clone()
    }

    /// A node that acts for the caller with this name, after it has checked the permissions itself. With
    /// an empty name, this is [`Principal::node`].
    pub fn vouched(name: &str) -> Arc<Self> {
        if name.is_empty() {
            return Principal::node();
        }
        Principal::administrator(name, Proof::Node)
    }

    /// As [`Principal::vouched`], but with the proof of a caller. So `apply` checks no permission, and still
    /// rejects the command if the caller's account or identity has changed.
    pub fn vouched_for(caller: &Principal) -> Arc<Self> {
        match caller.proof {
            Proof::Account(_) | Proof::External { .. } => Arc::new(Principal {
                name: caller.name.clone(),
                groups: vec![ADMINS.to_owned(), VOUCHED.to_owned()],
                proof: caller.proof,
            }),
            // The log has nothing with which to compare these.
            Proof::Anonymous | Proof::LocalToken | Proof::Node | Proof::Open => {
                Principal::vouched(&caller.name)
            }
        }
    }

    /// True if a node acts for a named caller, which need not be an administrator itself.
    pub fn is_vouched(&self) -> bool {
        self.is_in(VOUCHED) || (self.proof == Proof::Node && !self.name.is_empty())
    }

    fn administrator(name: &str, proof: Proof) -> Arc<Self> {
        Arc::new(Principal {
            name: name.to_owned(),
            groups: vec![ADMINS.to_owned()],
            proof,
        })
    }

    /// True if the caller is authenticated.
    pub fn is_known(&self) -> bool {
        match self.proof {
            Proof::Anonymous => false,
            Proof::Account(_)
            | Proof::LocalToken
            | Proof::Node
            | Proof::Open
            | Proof::External { .. } => true,
        }
    }

    /// True if it is in a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.is_known() && self.groups.iter().any(|name| name == group)
    }

    /// True if the caller is an administrator, who has every permission.
    pub fn is_admin(&self) -> bool {
        self.is_in(ADMINS)
    }

    /// True if a list of names and groups includes it.
    pub fn is_among(&self, names: &[String]) -> bool {
        self.is_known()
            && names
                .iter()
                .any(|name| name == EVERYBODY || *name == self.name || self.groups.contains(name))
    }
}

/// Returns the stream whose `$acl` governs an access, and the permission to look up there. For a
/// metastream, these are the stream that it describes and the matching metadata permission. For a
/// stream of snapshots or of a timer, it is the stream to which they belong.
pub fn asked(stream: &StreamName, permission: Permission) -> (StreamName, Permission) {
    let (stream, permission) = of_described(stream, permission);
    (stream.subject().unwrap_or(stream), permission)
}

/// Maps an access to a metastream to the matching access to the metadata of its stream.
fn of_described(stream: &StreamName, permission: Permission) -> (StreamName, Permission) {
    match stream.described() {
        None => (stream.clone(), permission),
        Some(described) => {
            let permission = match permission {
                Permission::Read | Permission::ReadMetadata => Permission::ReadMetadata,
                Permission::Write | Permission::Delete | Permission::WriteMetadata => {
                    Permission::WriteMetadata
                }
            };
            (described, permission)
        }
    }
}

/// Returns the stream whose ACL decides an operation, and all permissions that the operation needs
/// there.
///
/// That is one permission, except for saving a snapshot. A snapshot replaces events for every
/// client that loads the stream, so it needs the permissions to delete or truncate those events.
/// Members of [`SNAPSHOT_WRITERS`] are trusted to save correct snapshots, and need only read and
/// write.
pub fn needed(
    principal: &Principal,
    stream: &StreamName,
    permission: Permission,
) -> (StreamName, &'static [Permission]) {
    let (subject, permission) = asked(stream, permission);
    let saves_snapshot = permission == Permission::Write && stream.snapshot_of().is_some();
    let permissions: &[Permission] = match permission {
        Permission::Write if saves_snapshot && principal.is_in(SNAPSHOT_WRITERS) => {
            &[Permission::Write, Permission::Read]
        }
        Permission::Write if saves_snapshot => &[
            Permission::Write,
            Permission::Read,
            Permission::Delete,
            Permission::WriteMetadata,
        ],
        Permission::Write => &[Permission::Write],
        Permission::Read => &[Permission::Read],
        Permission::Delete => &[Permission::Delete],
        Permission::ReadMetadata => &[Permission::ReadMetadata],
        Permission::WriteMetadata => &[Permission::WriteMetadata],
    };
    (subject, permissions)
}

/// The reason why a principal may not execute a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The principal lacks a permission.
    Permission {
        /// The latest position when it was decided.
        as_of: Position,
        /// The stream.
        stream: StreamName,
        /// The missing permission.
        permission: Permission,
        /// The [`Verdict`] as a sentence.
        reason: Box<str>,
    },
    /// The principal's [`Proof`] is out of date: its account, the identity providers or its revocations
    /// have changed since the proposer read them. Nothing was applied; they have to be read again.
    Account {
        /// The latest position when it was decided.
        as_of: Position,
    },
}

#[cfg(test)]
mod tests {
    use super::policies::Applicable;
    use super::*;

    fn stream(name: &str) -> StreamName {
        StreamName::new(name.to_owned()).expect("a valid name")
    }

    fn principal(name: &str, groups: &[&str]) -> Principal {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        Principal {
            name: name.to_owned(),
            groups,
            proof: Proof::Account(Revision::FIRST),
        }
    }

    fn may(who: &Principal, name: &str, permission: Permission, acl: &str, settings: &str) -> bool {
        let (subject, permissions) = needed(who, &stream(name), permission);
        let stream_acl = Acl::in_metadata(acl.as_bytes());
        let defaults = || Ok::<_, std::convert::Infallible>(Defaults::parse(settings.as_bytes()));
        permissions.iter().all(|permission| {
            let guarded = Guarded {
                stream: &subject,
                acl: stream_acl.as_ref(),
                policies: Applicable::default(),
            };
            let Ok(verdict) = judge(who, guarded, *permission, Grant::AclOrDefaults, defaults);
            verdict.is_allowed
        })
    }

    #[test]
    fn a_list_that_restricts_anything_restricts_metadata_writes_unless_it_mentions_them() {
        let ann = principal("ann", &[]);
        let bob = principal("bob", &[]);
        for key in ["$r", "$w", "$d", "$mr"] {
            let acl = format!(r#"{{"$acl":{{"{key}":"ann"}}}}"#);
            let settings = format!(r#"{{"$userStreamAcl":{{"{key}":"ann"}}}}"#);
            for (acl, settings) in [(acl.as_str(), ""), ("", settings.as_str())] {
                assert!(
                    may(&ann, "$$s", Permission::Write, acl, settings),
                    "{acl} {settings}"
                );
                assert!(
                    !may(&bob, "$$s", Permission::Write, acl, settings),
                    "{acl} {settings}"
                );
            }
        }

        let says_otherwise = r#"{"$acl":{"$r":"ann","$mw":"bob"}}"#;
        assert!(may(&bob, "$$s", Permission::Write, says_otherwise, ""));
        assert!(!may(&ann, "$$s", Permission::Write, says_otherwise, ""));

        // Defaults that mention `$mw` do not override the restrictions of a stream's own ACL.
        let open_defaults = r#"{"$userStreamAcl":{"$r":"ann","$mw":"$all"}}"#;
        assert!(may(&bob, "$$s", Permission::Write, "", open_defaults));
        assert!(!may(
            &bob,
            "$$s",
            Permission::Write,
            r#"{"$acl":{"$w":"ann"}}"#,
            open_defaults
        ));

        // Nor does a stream's own ACL widen them by being silent.
        let closed_defaults = r#"{"$userStreamAcl":{"$mw":"$admins"}}"#;
        assert!(!may(
            &ann,
            "$$s",
            Permission::Write,
            r#"{"$acl":{"$r":"ann"}}"#,
            closed_defaults
        ));
    }

    #[test]
    fn saving_a_snapshot_needs_every_permission_that_hides_events_or_the_group_for_it() {
        let snapshots = "$snapshot-cart@order-1";
        let ann = principal("ann", &[]);
        let trusted = principal("shop", &[SNAPSHOT_WRITERS]);
        assert!(may(&ann, snapshots, Permission::Write, "", ""));
        for (key, is_enough_for_group) in
            [("$r", false), ("$w", false), ("$d", true), ("$mw", true)]
        {
            let acl = format!(r#"{{"$acl":{{"{key}":[]}}}}"#);
            assert!(!may(&ann, snapshots, Permission::Write, &acl, ""), "{acl}");
            assert_eq!(
                may(&trusted, snapshots, Permission::Write, &acl, ""),
                is_enough_for_group,
                "{acl}"
            );
        }
    }

    #[test]
    fn by_default_accounts_access_application_streams_and_administrators_system_streams() {
        let ann = principal("ann", &[]);
        let admin = principal("root", &[ADMINS]);
        let nobody = Principal::anonymous();
        for permission in Permission::ALL {
            assert!(may(&ann, "order-1", permission, "", ""));
            assert!(
                !may(&nobody, "order-1", permission, "", ""),
                "{permission:?} of nobody"
            );
            for system in ["$all", "$ce-order", "$user-ann", "$settings"] {
                assert!(!may(&ann, system, permission, "", ""), "{system}");
                assert!(may(&admin, system, permission, "", ""), "{system}");
            }
        }
    }

    #[test]
    fn a_stream_acl_overrides_only_the_permissions_that_it_mentions() {
        let ann = principal("ann", &["sales"]);
        let bob = principal("bob", &[]);
        let acl = r#"{"$acl":{"$r":["ann","bob"],"$w":"sales","$d":[]}}"#;
        assert!(
            may(&ann, "s", Permission::Read, acl, "") && may(&bob, "s", Permission::Read, acl, "")
        );
        assert!(
            may(&ann, "s", Permission::Write, acl, "")
                && !may(&bob, "s", Permission::Write, acl, "")
        );
        assert!(
            !may(&ann, "s", Permission::Delete, acl, ""),
            "an empty list has nobody"
        );
        assert!(
            may(&bob, "s", Permission::ReadMetadata, acl, ""),
            "left to the defaults"
        );
        assert!(may(
            &principal("root", &[ADMINS]),
            "s",
            Permission::Delete,
            acl,
            ""
        ));
        assert!(may(
            &ann,
            "$all",
            Permission::Read,
            r#"{"$acl":{"$r":"$all"}}"#,
            ""
        ));
        assert!(!may(
            &Principal::anonymous(),
            "s",
            Permission::Read,
            r#"{"$acl":{"$r":"$all"}}"#,
            ""
        ));
    }

    #[test]
    fn a_metastream_requires_the_metadata_permissions_of_its_stream() {
        let ann = principal("ann", &[]);
        let acl = r#"{"$acl":{"$mr":"ann","$mw":"bob"}}"#;
        assert!(
            may(&ann, "$$s", Permission::Read, acl, "")
                && !may(&ann, "$$s", Permission::Write, acl, "")
        );
        assert!(
            may(&ann, "$$s", Permission::Write, "", ""),
            "as of the stream, which is an application's"
        );
        assert!(!may(&ann, "$$$settings", Permission::Write, "", ""));
    }

    #[test]
    fn a_snapshot_requires_the_permissions_on_its_stream() {
        let ann = principal("ann", &[]);
        let acl = r#"{"$acl":{"$r":"ann","$w":"bob"}}"#;
        let snapshots = "$snapshot-cart@order-1";
        assert!(
            may(&ann, snapshots, Permission::Read, acl, "")
                && !may(&ann, snapshots, Permission::Write, acl, "")
        );
        assert!(
            may(&ann, "$$$snapshot-cart@order-1", Permission::Write, "", ""),
            "as for the metadata of the stream"
        );
        assert!(
            !may(&ann, "$snapshot-cart@$settings", Permission::Read, "", ""),
            "system streams have none"
        );
    }

    #[test]
    fn settings_replace_the_defaults_per_permission() {
        let ann = principal("ann", &[]);
        let bob = principal("bob", &["readers"]);
        let settings =
            r#"{"$userStreamAcl":{"$r":"readers"},"$systemStreamAcl":{"$r":["readers"]}}"#;
        assert!(
            !may(&ann, "s", Permission::Read, "", settings)
                && may(&bob, "s", Permission::Read, "", settings)
        );
        assert!(
            may(&ann, "s", Permission::Write, "", settings),
            "left to the rules"
        );
        assert!(
            may(&bob, "$all", Permission::Read, "", settings)
                && !may(&bob, "$all", Permission::Write, "", settings)
        );
    }

    #[test]
    fn a_list_that_cannot_be_read_lets_only_administrators_in() {
        let ann = principal("ann", &[]);
        for acl in [
            r#"{"$acl":5}"#,
            r#"{"$acl":{"$r":5}}"#,
            r#"{"$acl":{"$r":["ann",7]}}"#,
            r#"{"$acl":[]}"#,
        ] {
            assert!(!may(&ann, "s", Permission::Read, acl, ""), "{acl}");
            assert!(
                may(
                    &principal("root", &[ADMINS]),
                    "s",
                    Permission::Read,
                    acl,
                    ""
                ),
                "{acl}"
            );
        }
        let long = format!(
            r#"{{"$acl":{{"$r":["ann","{}"]}}}}"#,
            "x".repeat(Acl::BYTES_MAX)
        );
        assert!(!may(&ann, "s", Permission::Read, &long, ""));
    }

    #[test]
    fn a_name_without_an_account_has_no_permissions() {
        let claimed = Principal {
            proof: Proof::Anonymous,
            ..principal("ann", &[ADMINS])
        };
        assert!(!claimed.is_admin());
        assert!(!may(
            &claimed,
            "s",
            Permission::Read,
            r#"{"$acl":{"$r":"ann"}}"#,
            ""
        ));
    }
}
