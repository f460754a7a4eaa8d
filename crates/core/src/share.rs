//! Shares of the stored objects of which a cluster can have only so many.
//!
//! One account must not use up what all accounts need. So each object that is not an administrator's
//! counts against the share of one account, until it is deleted. The shares of all accounts together
//! leave a reserve, so that administrators can still create objects.
//!
//! The component that orders the creations of a [`Kind`] calls [`Kind::admit`], so that concurrent
//! requests cannot exceed a share: `apply` for projections, and the leader for consumer groups.

use std::fmt;

use bytes::{BufMut, BytesMut};

use crate::projection::{PROJECTIONS_MAX, inline};
use crate::values::wire::{DecodeError, Input};
use crate::{Principal, Proof};

/// The maximum number of consumer groups in a cluster. Each has a task and a buffer.
/// Limit (consumer groups): INTERNAL.
const GROUPS_MAX: usize = 1_000;
/// The maximum number of consumer groups, and of projections, of an account that is no administrator.
/// Limit (projections): RESOURCE_EXHAUSTED.
const ACCOUNT_MAX: usize = 100;
/// The maximum number of consumer groups, and of projections, of all accounts together, except
/// administrators. The reserve has a group for each connector.
/// Limit (projections): RESOURCE_EXHAUSTED.
const ALL_ACCOUNTS_MAX: usize = 800;
/// The maximum number of inline projections of an account that is no administrator.
/// Limit (projections): RESOURCE_EXHAUSTED.
const ACCOUNT_INLINE_MAX: usize = 4;
/// The maximum number of inline projections of all accounts together, except administrators.
/// Limit (projections): RESOURCE_EXHAUSTED.
const ALL_ACCOUNTS_INLINE_MAX: usize = 12;

/// A kind of object that accounts can create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A consumer group.
    Group,
    /// A projection of any kind.
    Projection,
    /// An inline projection, whether or not it runs.
    InlineProjection,
}

/// The maximum numbers of the objects of one [`Kind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// In the cluster, including those of administrators.
    pub cluster: usize,
    /// Of all accounts together, except administrators.
    pub all_accounts: usize,
    /// Of one account.
    pub account: usize,
}

/// The reason why an account cannot have another object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    /// It has used its share.
    Account(Kind),
    /// Only the reserve of the administrators is left.
    AllAccounts(Kind),
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 3] = [Kind::Group, Kind::Projection, Kind::InlineProjection];

    /// Returns the limits. Those of projections are rules of `apply`.
    pub const fn limits(self) -> Limits {
        let (cluster, all_accounts, account) = match self {
            Kind::Group => (GROUPS_MAX, ALL_ACCOUNTS_MAX, ACCOUNT_MAX),
            Kind::Projection => (PROJECTIONS_MAX, ALL_ACCOUNTS_MAX, ACCOUNT_MAX),
            Kind::InlineProjection => (
                inline::PROJECTIONS_MAX,
                ALL_ACCOUNTS_INLINE_MAX,
                ACCOUNT_INLINE_MAX,
            ),
        };
        Limits {
            cluster,
            all_accounts,
            account,
        }
    }

    /// Returns the name of several such objects, for messages.
    pub const fn plural(self) -> &'static str {
        match self {
            Kind::Group => "consumer groups",
            Kind::Projection => "projections",
            Kind::InlineProjection => "inline projections",
        }
    }

    /// Checks that an account may have one more object. `others` has the account of each other object of
    /// this kind that counts against a share.
    ///
    /// # Errors
    /// [`Exhausted`].
    pub fn admit<'a>(
        self,
        account: &str,
        others: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), Exhausted> {
        let mut of_account = 0;
        let mut of_all = 0;
        for other in others {
            of_account += usize::from(other == account);
            of_all += 1;
        }
        if of_account >= self.limits().account {
            return Err(Exhausted::Account(self));
        }
        if of_all >= self.limits().all_accounts {
            return Err(Exhausted::AllAccounts(self));
        }
        Ok(())
    }
}

/// Returns the name of the share that a principal uses. `None` for an administrator.
///
/// A team can have any number of external identities, which no administrator creates. So the identities
/// of one provider that have the same groups use one share.
pub fn account_of(principal: &Principal) -> Option<String> {
    if principal.is_admin() {
        return None;
    }
    if !matches!(principal.proof, Proof::External { .. }) {
        return Some(principal.name.clone());
    }
    let provider = principal.name.split(':').next().unwrap_or_default();
    let mut groups = principal.groups.clone();
    groups.sort();
    groups.dedup();
    Some(format!("{provider}:{}", groups.join(",")))
}

impl Exhausted {
    pub(crate) fn put(self, out: &mut BytesMut) {
        let (Exhausted::Account(kind) | Exhausted::AllAccounts(kind)) = self;
        out.put_u8(match kind {
            Kind::Group => 0,
            Kind::Projection => 1,
            Kind::InlineProjection => 2,
        });
        out.put_u8(u8::from(matches!(self, Exhausted::AllAccounts(_))));
    }

    pub(crate) fn read(input: &mut Input) -> Result<Exhausted, DecodeError> {
        let kind = match input.u8()? {
            0 => Kind::Group,
            1 => Kind::Projection,
            2 => Kind::InlineProjection,
            other => return Err(DecodeError::tag("kind of share", other)),
        };
        Ok(if input.flag()? {
            Exhausted::AllAccounts(kind)
        } else {
            Exhausted::Account(kind)
        })
    }
}

impl fmt::Display for Exhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Exhausted::Account(kind) => write!(
                f,
                "Quota exceeded: an account can have at most {} {}. Delete one first.",
                kind.limits().account,
                kind.plural()
            ),
            Exhausted::AllAccounts(kind) => write!(
                f,
                "Quota exceeded: all accounts together can have at most {} {}. \
                 The rest is reserved for administrators.",
                kind.limits().all_accounts,
                kind.plural()
            ),
        }
    }
}

impl std::error::Error for Exhausted {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;

    #[test]
    fn one_account_leaves_room_for_others_and_all_leave_a_reserve() {
        for kind in Kind::ALL {
            let limits = kind.limits();
            assert!(2 * limits.account < limits.all_accounts);
            assert!(limits.all_accounts < limits.cluster);

            let of_ann = |count| std::iter::repeat_n("ann", count);
            assert_eq!(kind.admit("ann", of_ann(limits.account - 1)), Ok(()));
            assert_eq!(
                kind.admit("ann", of_ann(limits.account)),
                Err(Exhausted::Account(kind))
            );
            assert_eq!(kind.admit("bob", of_ann(limits.all_accounts - 1)), Ok(()));
            assert_eq!(
                kind.admit("bob", of_ann(limits.all_accounts)),
                Err(Exhausted::AllAccounts(kind))
            );
        }
    }

    #[test]
    fn a_team_gets_no_further_share_with_another_external_identity() {
        let external = |name: &str, groups: [&str; 2]| {
            account_of(&Principal {
                name: name.to_owned(),
                groups: groups.map(str::to_owned).to_vec(),
                proof: Proof::External {
                    providers: Revision::FIRST,
                    revocation: None,
                },
            })
        };
        let ann = external("corp:ann", ["shop", "staff"]);
        assert_eq!(ann, external("corp:bob:2", ["staff", "shop"]));
        assert_ne!(ann, external("corp:eve", ["billing", "staff"]));
        assert_ne!(ann, external("partner:ann", ["shop", "staff"]));
        assert_eq!(account_of(&Principal::open()), None);
    }
}
