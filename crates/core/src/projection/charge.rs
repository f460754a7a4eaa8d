//! The [shares](crate::share) that a projection uses: those of its owner, unless that is an administrator.
//!
//! The node that accepts a definition marks it with `"charged": true` in that case. The registry keeps
//! the owner's name, so that `apply` can count without reading any definition.

use bytes::{BufMut, BytesMut};
use bytestring::ByteString;
use serde::Deserialize;

use super::{Inline, Projection, Registry};
use crate::share::{Exhausted, Kind};
use crate::values::wire::{DecodeError, Input, put_bytes};

/// The account against whose shares a projection counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charge {
    account: ByteString,
    /// True if the live definition is inline.
    is_inline: bool,
    /// True if the definition of the rebuild is inline. It has no meaning without a rebuild.
    rebuilds_inline: bool,
}

/// The keys of a definition that determine its charge.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Declared {
    query: String,
    run_as: Option<String>,
    charged: bool,
}

impl Declared {
    fn parse(definition: &[u8]) -> Declared {
        annals_json::from_slice(definition).unwrap_or_default()
    }
}

impl Charge {
    /// Returns the charge of a projection whose live definition this JSON is.
    pub(crate) fn of(definition: &[u8]) -> Option<Charge> {
        let declared = Declared::parse(definition);
        if !declared.charged {
            return None;
        }
        Some(Charge {
            account: declared.run_as?.into(),
            is_inline: Inline::is_definition(&declared.query),
            rebuilds_inline: false,
        })
    }

    /// Records that a rebuild with this definition has started. A rebuild does not change the owner.
    pub(crate) fn start_rebuild(&mut self, definition: &[u8]) {
        self.rebuilds_inline = Inline::is_definition(&Declared::parse(definition).query);
    }

    /// Records that the rebuild has replaced the live generation.
    pub(crate) fn switch(&mut self) {
        self.is_inline = self.rebuilds_inline;
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_bytes(out, self.account.as_bytes());
        out.put_u8(u8::from(self.is_inline));
        out.put_u8(u8::from(self.rebuilds_inline));
    }

    pub(super) fn read(input: &mut Input) -> Result<Charge, DecodeError> {
        Ok(Charge {
            account: input.text()?,
            is_inline: input.flag()?,
            rebuilds_inline: input.flag()?,
        })
    }
}

/// Checks the shares that a projection uses after a change and did not use before. Any other change is
/// possible with a full share.
pub(crate) fn admit(registry: &Registry, changed: &Projection) -> Result<(), Exhausted> {
    for kind in Kind::ALL {
        let Some(account) = account_charged(changed, kind) else {
            continue;
        };
        let before = registry.get(changed.id);
        if before.and_then(|before| account_charged(before, kind)) == Some(account) {
            continue;
        }
        let others = registry
            .iter()
            .filter(|other| other.id != changed.id)
            .filter_map(|other| account_charged(other, kind));
        kind.admit(account, others)?;
    }
    Ok(())
}

/// True if a new projection could have streams in common with one of another account. The node that
/// accepts a request checks this more thoroughly, but cannot see a concurrent request.
pub(crate) fn overlaps_other_account(registry: &Registry, created: &Projection) -> bool {
    let Some(account) = account_charged(created, Kind::Projection) else {
        return false;
    };
    registry.iter().any(|other| {
        other.name.overlaps(&created.name)
            && account_charged(other, Kind::Projection).is_some_and(|other| other != account)
    })
}

/// Returns the account whose share of this kind a projection uses.
fn account_charged(projection: &Projection, kind: Kind) -> Option<&str> {
    let charge = projection.charge.as_ref()?;
    let is_of_kind = match kind {
        Kind::Group => false,
        Kind::Projection => true,
        Kind::InlineProjection => {
            charge.is_inline || (charge.rebuilds_inline && projection.rebuild.is_some())
        }
    };
    if is_of_kind {
        Some(&*charge.account)
    } else {
        None
    }
}
