//! The party that has requested an erasure or a retry, in a form that outlives the request.
//!
//! It determines who owns an erasure, and with whose permissions the job redacts emitted events and rebuilds
//! projections. The admission gate checks that it is the caller.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::values::wire::{DecodeError, Input, put_bytes, put_len};
use crate::{Principal, Proof, Revision, share};

/// A party that can request erasures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Actor {
    /// A node, or any caller of a node without accounts. It has every permission.
    Cluster,
    /// An account. Its permissions are looked up whenever they are used.
    Account {
        /// The login name.
        name: String,
        /// Distinguishes it from earlier and later accounts with that name.
        incarnation: Uuid,
        /// True if it was an administrator at the time. That grants nothing, but exempts it from shares.
        was_admin: bool,
    },
    /// An external identity. Its groups cannot be looked up without its credentials, so they count only until the
    /// providers change or it is revoked.
    External {
        /// The name, `<provider>:<subject>`.
        name: String,
        /// The groups that it had.
        groups: Vec<String>,
        /// As in [`Proof::External`].
        providers: u64,
        /// As in [`Proof::External`].
        revocation: Option<u64>,
    },
}

/// The first byte of an encoded actor.
const CLUSTER: u8 = 0;
const ACCOUNT: u8 = 1;
const EXTERNAL: u8 = 2;

impl Actor {
    /// Returns a string that is the same in all requests of one party, and in those of no other. `None` for the
    /// cluster. Only the name of an external identity has a colon.
    pub fn party(&self) -> Option<String> {
        match self {
            Actor::Cluster => None,
            Actor::Account {
                name, incarnation, ..
            } => Some(format!("{name}/{incarnation}")),
            Actor::External { name, .. } => Some(name.clone()),
        }
    }

    /// Returns the name of the share that its erasures use ([`share::account_of`]). `None` for an administrator.
    pub fn share(&self) -> Option<String> {
        match self {
            Actor::Cluster
            | Actor::Account {
                was_admin: true, ..
            } => None,
            Actor::Account { name, .. } => Some(name.clone()),
            Actor::External { .. } => share::account_of(&self.external_principal()?),
        }
    }

    /// Returns the principal that an external identity had. Its proof may be out of date.
    pub fn external_principal(&self) -> Option<Principal> {
        match self {
            Actor::Cluster | Actor::Account { .. } => None,
            Actor::External {
                name,
                groups,
                providers,
                revocation,
            } => Some(Principal {
                name: name.clone(),
                groups: groups.clone(),
                proof: Proof::External {
                    providers: Revision::saturating(*providers),
                    revocation: revocation.map(Revision::saturating),
                },
            }),
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        match self {
            Actor::Cluster => out.put_u8(CLUSTER),
            Actor::Account {
                name,
                incarnation,
                was_admin,
            } => {
                out.put_u8(ACCOUNT);
                put_bytes(out, name.as_bytes());
                out.put_slice(incarnation.as_bytes());
                out.put_u8(u8::from(*was_admin));
            }
            Actor::External {
                name,
                groups,
                providers,
                revocation,
            } => {
                out.put_u8(EXTERNAL);
                put_bytes(out, name.as_bytes());
                put_len(out, groups.len());
                for group in groups {
                    put_bytes(out, group.as_bytes());
                }
                out.put_u64_le(*providers);
                out.put_u8(u8::from(revocation.is_some()));
                if let Some(revocation) = revocation {
                    out.put_u64_le(*revocation);
                }
            }
        }
    }

    pub(super) fn read(input: &mut Input) -> Result<Actor, DecodeError> {
        match input.u8()? {
            CLUSTER => Ok(Actor::Cluster),
            ACCOUNT => Ok(Actor::Account {
                name: input.text()?.to_string(),
                incarnation: input.uuid()?,
                was_admin: input.flag()?,
            }),
            EXTERNAL => {
                let name = input.text()?.to_string();
                let mut groups = Vec::new();
                for _ in 0..input.count(4)? {
                    groups.push(input.text()?.to_string());
                }
                let providers = input.u64()?;
                let mut revocation = None;
                if input.flag()? {
                    revocation = Some(input.u64()?);
                }
                Ok(Actor::External {
                    name,
                    groups,
                    providers,
                    revocation,
                })
            }
            other => Err(DecodeError::tag("actor of an erasure", other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::erasure::Progress;

    fn account(name: &str, incarnation: u128, was_admin: bool) -> Actor {
        Actor::Account {
            name: name.to_owned(),
            incarnation: Uuid::from_u128(incarnation),
            was_admin,
        }
    }

    #[test]
    fn an_account_that_is_created_again_is_another_party() {
        assert_eq!(
            account("ann", 1, false).party(),
            account("ann", 1, true).party()
        );
        assert_ne!(
            account("ann", 1, false).party(),
            account("ann", 2, false).party()
        );
    }

    #[test]
    fn every_actor_is_decoded_as_it_was_encoded() {
        let external = |revocation| Actor::External {
            name: "corp:ann".to_owned(),
            groups: vec!["staff".to_owned()],
            providers: 3,
            revocation,
        };
        for actor in [
            Actor::Cluster,
            account("ann", 1, true),
            external(None),
            external(Some(0)),
        ] {
            let mut out = BytesMut::new();
            actor.put(&mut out);
            let decoded = Actor::read(&mut Input::new(out.freeze()));
            assert_eq!(decoded.expect("it is valid"), actor);
        }
    }

    #[test]
    fn a_retry_neither_widens_nor_borrows_the_permissions_of_an_earlier_run() {
        let ann = account("ann", 1, false);
        let admin = account("root", 2, true);
        let requested = Progress {
            emitted: Some(ann.clone()),
            ..Progress::default()
        };

        let by_admin = requested.retried(&admin, true, false);
        assert_eq!(by_admin.emitted, Some(ann.clone()));
        assert_eq!(by_admin.rebuild, Some(admin));
        assert_eq!(
            by_admin.retried(&ann, false, false).rebuild,
            Some(ann.clone())
        );
        assert_eq!(requested.retried(&ann, false, false).rebuild, None);
    }

    #[test]
    fn a_retry_keeps_the_events_that_have_stayed() {
        let finished = Progress {
            is_finished: true,
            staying: vec![7, 9],
            ..Progress::default()
        };
        let retried = finished.retried(&Actor::Cluster, false, true);
        assert_eq!(retried.staying, [7, 9]);
        assert!(!retried.is_finished);
    }
}
