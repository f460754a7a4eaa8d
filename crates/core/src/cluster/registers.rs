//! Registers: small values that are replicated beside the streams.
//!
//! A register holds a fact about the cluster itself, such as which node has the maintenance lease.
//! Commands read registers through [`crate::decide::Heads::registers`] and change them through
//! [`crate::decide::Decision::registers`], identically on every node. Only a register's own module
//! interprets its value. Code that applies commands, stores registers or copies them to another
//! node treats all registers alike, through the methods here.
//!
//! A new register is a field of [`Registers`] and a line in each of its methods.
//!
//! - A register that has a value never loses it.
//! - Names and values are stored on every node and in snapshots, so their encoding must not change.

use bytes::{BufMut, Bytes, BytesMut};

use crate::cluster_version::ClusterVersion;
use crate::conventions::{CategoryRule, InForce};
use crate::values::wire::{DecodeError, Input, put_bytes};
use crate::{Lease, Position, Scavenge};

/// The values of all registers. In a decision, only the registers that change are `Some`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Registers {
    /// The naming conventions, if they were ever set. They are derived from events.
    pub conventions: Option<InForce>,
    /// The number of events that [`crate::Housekeeping::Expire`] has reclaimed.
    pub expired: Option<u64>,
    /// The position of the latest stub that an import has written to an application's stream for a
    /// missing event. It is derived from events.
    pub imported_stub: Option<Position>,
    /// The maintenance lease, as it was last granted.
    pub lease: Option<Lease>,
    /// The position of the latest event in `$redactions`. It is derived from events, like
    /// `raised_version`. Whoever holds events in memory watches it.
    pub last_redaction: Option<Position>,
    /// The position of the event in `$policies` that is in force ([`crate::access::policies`]). It is
    /// derived from events too.
    pub policies: Option<Position>,
    /// The cluster version, if an event has recorded it. It is derived from
    /// events: a command changes it only through the event that it writes.
    pub raised_version: Option<ClusterVersion>,
    /// The last scavenge that was started.
    pub scavenge: Option<Scavenge>,
}

const CONVENTIONS: &str = "conventions";
const EXPIRED: &str = "expired";
const IMPORTED_STUB: &str = "imported stub";
const LEASE: &str = "lease";
const POLICIES: &str = "policies";
const REDACTION: &str = "redaction";
const SCAVENGE: &str = "scavenge";
const VERSION: &str = "version";

impl Registers {
    /// The last scavenge that this cluster has started, unlike one that a restore has left
    /// ([`Scavenge::inherited`]).
    pub fn own_scavenge(&self) -> Option<Scavenge> {
        self.scavenge.filter(|last| !last.id.is_nil())
    }

    /// The position up to which events of applications may be missing, because of a scavenge, a
    /// redaction or an import. `None` if none can be missing.
    pub fn missing_through(&self) -> Option<Position> {
        let scavenged = self.scavenge.map(|last| last.point);
        scavenged.max(self.last_redaction).max(self.imported_stub)
    }

    /// The names of all registers.
    pub const NAMES: [&str; 8] = [
        CONVENTIONS,
        EXPIRED,
        IMPORTED_STUB,
        LEASE,
        POLICIES,
        REDACTION,
        SCAVENGE,
        VERSION,
    ];

    /// Returns the current cluster version.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.raised_version.unwrap_or(ClusterVersion::OLDEST)
    }

    /// Returns the rule by which a stream name yields a category.
    #[inline]
    pub fn category_rule(&self) -> CategoryRule {
        self.conventions
            .map_or(CategoryRule::DEFAULT, |in_force| in_force.category)
    }

    /// The registers after these changes.
    #[must_use]
    pub fn with(self, changes: Registers) -> Registers {
        Registers {
            conventions: changes.conventions.or(self.conventions),
            expired: changes.expired.or(self.expired),
            imported_stub: changes.imported_stub.or(self.imported_stub),
            lease: changes.lease.or(self.lease),
            last_redaction: changes.last_redaction.or(self.last_redaction),
            policies: changes.policies.or(self.policies),
            raised_version: changes.raised_version.or(self.raised_version),
            scavenge: changes.scavenge.or(self.scavenge),
        }
    }

    /// The bytes of each value under the name of its register.
    pub fn encoded(&self) -> impl Iterator<Item = (&'static str, Bytes)> {
        let lease = self.lease.map(|lease| written(|out| lease.encode(out)));
        let scavenge = self
            .scavenge
            .map(|scavenge| written(|out| scavenge.encode(out)));
        let version = self
            .raised_version
            .map(|version| written(|out| version.encode(out)));
        let redaction = self
            .last_redaction
            .map(|position| written(|out| out.put_u64_le(position.get())));
        let policies = self
            .policies
            .map(|position| written(|out| out.put_u64_le(position.get())));
        let conventions = self
            .conventions
            .map(|in_force| written(|out| in_force.encode(out)));
        let expired = self
            .expired
            .map(|events| written(|out| out.put_u64_le(events)));
        let imported_stub = self
            .imported_stub
            .map(|position| written(|out| out.put_u64_le(position.get())));
        let values = [
            (CONVENTIONS, conventions),
            (EXPIRED, expired),
            (IMPORTED_STUB, imported_stub),
            (LEASE, lease),
            (POLICIES, policies),
            (REDACTION, redaction),
            (SCAVENGE, scavenge),
            (VERSION, version),
        ];
        values
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
    }

    /// Decodes a value into the register with this name.
    ///
    /// # Errors
    /// [`DecodeError`]: this version cannot read it, or knows no such register.
    pub fn decode(&mut self, name: &str, value: Bytes) -> Result<(), DecodeError> {
        match name {
            CONVENTIONS => self.conventions = Some(InForce::decode(value)?),
            EXPIRED => self.expired = Some(decode_number(value)?),
            IMPORTED_STUB => self.imported_stub = Some(decode_position(value)?),
            LEASE => self.lease = Some(Lease::decode(value)?),
            POLICIES => self.policies = Some(decode_position(value)?),
            REDACTION => self.last_redaction = Some(decode_position(value)?),
            VERSION => self.raised_version = Some(ClusterVersion::decode(value)?),
            SCAVENGE => self.scavenge = Some(Scavenge::decode(value)?),
            _ => {
                return Err(DecodeError::Invalid("unknown register"));
            }
        }
        Ok(())
    }
}

fn decode_position(value: Bytes) -> Result<Position, DecodeError> {
    decode_number(value).map(Position::new)
}

fn decode_number(value: Bytes) -> Result<u64, DecodeError> {
    let mut input = Input::new(value);
    let number = input.u64()?;
    input.end()?;
    Ok(number)
}

impl Registers {
    /// Encodes all values for a snapshot, each preceded by the name of its register.
    pub fn to_snapshot(&self) -> Bytes {
        written(|out| {
            for (name, value) in self.encoded() {
                put_bytes(out, name.as_bytes());
                put_bytes(out, &value);
            }
        })
    }

    /// The registers of a snapshot.
    ///
    /// # Errors
    /// [`DecodeError`]: this version cannot read them.
    pub fn from_snapshot(values: Bytes) -> Result<Registers, DecodeError> {
        let mut registers = Registers::default();
        let mut input = Input::new(values);
        while !input.is_at_end() {
            let name = input.text()?;
            registers.decode(&name, input.bytes()?)?;
        }
        Ok(registers)
    }
}

fn written(put: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    put(&mut out);
    out.freeze()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::scavenge::Phase;
    use crate::{Position, Timestamp};

    fn full() -> Registers {
        let at = Timestamp::from_ticks;
        Registers {
            conventions: Some(InForce {
                position: Position::new(15),
                category: CategoryRule::new("/", "last").expect("a valid rule"),
            }),
            expired: Some(16),
            imported_stub: Some(Position::new(17)),
            lease: Some(Lease {
                node: 1,
                boot: Uuid::from_u128(2),
                since: at(3),
                until: at(4),
                ended: false,
            }),
            last_redaction: Some(Position::new(13)),
            policies: Some(Position::new(14)),
            raised_version: Some(ClusterVersion::OLDEST.next()),
            scavenge: Some(Scavenge {
                id: Uuid::from_u128(5),
                phase: Phase::Stopped,
                started: at(6),
                ended: Some(at(7)),
                point: Position::new(8),
                cursor: Position::new(9),
                events: 10,
                bytes: 11,
                commands: 12,
            }),
        }
    }

    #[test]
    fn every_register_is_read_as_it_was_written() {
        let names: Vec<&str> = full().encoded().map(|(name, _)| name).collect();
        assert_eq!(names, Registers::NAMES);
        let mut read = Registers::default();
        for (name, value) in full().encoded() {
            read.decode(name, value).expect("its own bytes");
        }
        assert_eq!(read, full());
        assert!(read.decode("other", Bytes::new()).is_err());
    }

    #[test]
    fn changes_leave_what_they_do_not_have() {
        assert_eq!(full().with(Registers::default()), full());
        assert_eq!(Registers::default().with(full()), full());
    }

    #[test]
    fn a_snapshot_is_read_only_in_full() {
        for registers in [Registers::default(), full()] {
            let values = registers.to_snapshot();
            assert_eq!(Registers::from_snapshot(values), Ok(registers));
        }
        let values = full().to_snapshot();
        assert!(Registers::from_snapshot(values.slice(..values.len() - 1)).is_err());
    }
}
