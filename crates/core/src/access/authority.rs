//! The permissions on system streams, from their table (`annals_system_streams`).
//!
//! Many system streams are security-sensitive: for example, an account is the latest event of its
//! stream. A caller that may write such a stream could grant itself permissions. So the table
//! limits what ACLs and defaults can grant.
//!
//! The limit on writes depends only on the principal's own groups. It can therefore be checked
//! before a command is proposed: `apply` rejects the command if the account has changed since.

use annals_system_streams::{CONNECTOR_WORKERS, Readers, SystemStream, Writers, names};

use super::{Permission, Principal};
use crate::StreamName;

/// The sources from which a principal can have a permission on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// None: the principal lacks the permission, whatever the ACL and the defaults say.
    Never,
    /// The stream's own ACL.
    Acl,
    /// A rule in `$policies`, the stream's own ACL, or else the defaults.
    AclOrDefaults,
    /// A rule, or the stream's own ACL. If neither mentions the permission, every account has it. This is
    /// for a use of an index that only finds events, and reveals nothing about its other entries, and
    /// for the use of an event type.
    AclOrAnyAccount,
    /// A rule, the stream's own ACL, or else the defaults for application streams. This is for each use of
    /// an index whose result depends on all its entries, including those that the principal may not read.
    /// The rule for the streams of a category grants it too.
    AclOrApplicationDefaults,
}

/// Returns the sources from which a principal other than an administrator can have a permission.
/// `stream` and `permission` are as [`super::asked`] returns them.
pub fn grant(principal: &Principal, stream: &StreamName, permission: Permission) -> Grant {
    let Some(row) = SystemStream::of(stream.as_bytes()) else {
        return Grant::AclOrDefaults;
    };
    match permission {
        Permission::Read | Permission::ReadMetadata => match row.readers {
            // `asked` has replaced every valid name that has a subject.
            Readers::Admins | Readers::OfSubject => Grant::Never,
            Readers::Acl => Grant::Acl,
            Readers::Applications if permission == Permission::Read => {
                Grant::AclOrApplicationDefaults
            }
            Readers::AclOrDefaults | Readers::Applications => Grant::AclOrDefaults,
        },
        Permission::Write | Permission::WriteMetadata => match row.writers {
            Writers::Group(group) if principal.is_in(group) => Grant::Acl,
            Writers::Group(_)
            | Writers::Derived
            | Writers::Server
            | Writers::Admins
            | Writers::AdminsUnlessCheckpoints
            | Writers::OfSubject => Grant::Never,
        },
        Permission::Delete => Grant::Never,
    }
}

/// True if a principal has a permission whatever the ACL says.
///
/// Connector workers may read `$redactions`. They cannot run safely without it.
pub fn is_implied(principal: &Principal, stream: &StreamName, permission: Permission) -> bool {
    permission == Permission::Read
        && stream.as_str() == names::REDACTIONS
        && principal.is_in(CONNECTOR_WORKERS)
}

/// True if a stream holds secrets. Readers of the whole log who may not read this stream see its
/// events without their content.
#[inline]
pub fn holds_secrets(stream: &[u8]) -> bool {
    annals_system_streams::holds_credentials(stream)
}

#[cfg(test)]
mod tests {
    use annals_system_streams::{StreamKind, TABLE};

    use super::*;
    use crate::Revision;
    use crate::access::{OPS, Proof, asked};

    const CHANGES: [Permission; 3] = [
        Permission::Write,
        Permission::Delete,
        Permission::WriteMetadata,
    ];

    fn grant_for(group: &str, name: &str, permission: Permission) -> Grant {
        let principal = Principal {
            name: "ann".into(),
            groups: vec![group.to_owned()],
            proof: Proof::Account(Revision::FIRST),
        };
        let stream = StreamName::new(name.to_owned()).expect("a valid name");
        let (stream, permission) = asked(&stream, permission);
        grant(&principal, &stream, permission)
    }

    #[test]
    fn an_operator_changes_no_system_stream_and_no_metadata_of_one() {
        let listed = TABLE.iter().map(|row| row.pattern.as_str());
        for name in listed.chain(["$mine", "$$order-1", "$snapshot-cart@$settings"]) {
            for permission in CHANGES {
                assert_eq!(
                    grant_for(OPS, &format!("$${name}"), permission),
                    Grant::Never,
                    "metadata of {name}"
                );
                if name != "$$order-1" {
                    assert_eq!(
                        grant_for(OPS, name, permission),
                        Grant::Never,
                        "{name} {permission:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_worker_can_write_only_the_streams_of_single_connectors() {
        for row in TABLE {
            let name = row.pattern.as_str();
            let is_writable = grant_for(CONNECTOR_WORKERS, name, Permission::Write) != Grant::Never;
            assert_eq!(
                is_writable,
                row.kind == StreamKind::Connector && name.ends_with('-'),
                "{name}"
            );
        }
    }

    #[test]
    fn streams_of_applications_with_their_metadata_and_snapshots_follow_acl_and_defaults() {
        for name in [
            "order-1",
            "settings",
            "$$order-1",
            "$snapshot-cart@order-1",
            "$$$snapshot-cart@order-1",
        ] {
            for permission in Permission::ALL {
                assert_eq!(
                    grant_for(OPS, name, permission),
                    Grant::AclOrDefaults,
                    "{name} {permission:?}"
                );
            }
        }
    }

    #[test]
    fn the_only_implied_permission_is_that_of_workers_to_read_redactions() {
        let mut implied = Vec::new();
        for group in [OPS, CONNECTOR_WORKERS] {
            let principal = Principal {
                name: "ann".into(),
                groups: vec![group.to_owned()],
                proof: Proof::Account(Revision::FIRST),
            };
            for row in TABLE {
                let name = row.pattern.as_str();
                let stream = StreamName::new(name.to_owned()).expect("a valid name");
                for permission in Permission::ALL {
                    if is_implied(&principal, &stream, permission) {
                        implied.push((group, name, permission));
                    }
                }
            }
        }
        assert_eq!(
            implied,
            [(CONNECTOR_WORKERS, names::REDACTIONS, Permission::Read)]
        );
    }

    #[test]
    fn defaults_open_only_streams_that_show_other_streams() {
        for (name, expected) in [
            ("$all", Grant::AclOrDefaults),
            ("$persistentsubscription-s::g-parked", Grant::AclOrDefaults),
            ("$ce-order", Grant::AclOrApplicationDefaults),
            ("$et-Paid", Grant::AclOrApplicationDefaults),
            ("$bc-4711", Grant::AclOrApplicationDefaults),
            ("$streams", Grant::AclOrApplicationDefaults),
            ("$tag-course:c1", Grant::AclOrApplicationDefaults),
            ("$settings", Grant::Acl),
            ("$audit", Grant::Acl),
            ("$connectors", Grant::Acl),
            ("$user-ann", Grant::Never),
            ("$mine", Grant::Never),
        ] {
            assert_eq!(grant_for(OPS, name, Permission::Read), expected, "{name}");
        }
    }
}
