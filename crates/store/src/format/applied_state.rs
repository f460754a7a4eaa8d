//! The applied state: the few numbers that the next entry starts from.
//!
//! They are one value under one key, written together with the heads of streams. So a single read
//! shows which part of the log is durable, and no number can be newer than the others.
//!
//! ```text
//!  0 index      u64     of the last applied entry of the replicated log
//!  8 tail       u64
//! 16 time       u64     created of the newest event
//! 24 chain      16 B    at the tail
//! 40 next list  u64
//! 48 last node  u64     highest node id ever taken
//! 56 opaque             the replicated log's own
//! ```
//!
//! Registers and the registry of projections have keys of their own, which are written together
//! with it.

use annals_core::projection::Registry;
use annals_core::{Position, Registers, Timestamp};
use bytes::{Buf, BufMut, Bytes};

use crate::format::chain::ChainHash;
use crate::format::keys::ListId;
use crate::format::record::Corruption;

/// The last applied entry and the totals after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AppliedState {
    /// None before the first entry.
    pub(crate) mark: Option<Mark>,
    pub(crate) totals: Totals,
}

/// The numbers that follow from the entries alone. They are the same on every node that applied
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) tail: Position,
    pub(crate) newest_time: Timestamp,
    pub(crate) chain: ChainHash,
    pub(crate) next_list: ListId,
    pub(crate) last_node: u64,
    pub(crate) registers: Registers,
    pub(crate) projections: Registry,
}

const TOTALS_LEN: usize = 48;

/// The format of a residue.
const RESIDUE_VERSION: u8 = 5;

impl AppliedState {
    /// The state of a log that is empty.
    pub(crate) fn new() -> Self {
        AppliedState {
            mark: None,
            totals: Totals {
                tail: Position::START,
                newest_time: Timestamp::default(),
                chain: ChainHash::START,
                next_list: ListId::new(0),
                last_node: 0,
                registers: Registers::default(),
                projections: Registry::default(),
            },
        }
    }

    /// The same with the values that are read from keys of their own.
    pub(crate) fn with(mut self, registers: Registers, projections: Registry) -> Self {
        self.totals.registers = registers;
        self.totals.projections = projections;
        self
    }

    /// Encodes an applied state into `out`, replacing its contents.
    pub(crate) fn encode(mark: &Mark, totals: &Totals, out: &mut Vec<u8>) {
        out.clear();
        out.put_u64_le(mark.index);
        totals.put(out);
        out.put_slice(&mark.opaque);
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<AppliedState, Corruption> {
        if bytes.len() < 8 + TOTALS_LEN {
            return Err(Corruption::Length {
                expected: 8 + TOTALS_LEN,
                found: bytes.len(),
            });
        }
        let index = bytes.get_u64_le();
        let totals = Totals::take(&mut bytes);
        Ok(AppliedState {
            mark: Some(Mark {
                index,
                opaque: Bytes::copy_from_slice(bytes),
            }),
            totals,
        })
    }
}

impl Totals {
    /// Encodes the *residue*: the data that another node needs besides the records, and against
    /// which it checks its own totals. It consists of [`RESIDUE_VERSION`], the numbers, the
    /// length-prefixed registry of projections and the registers.
    pub(crate) fn residue(&self) -> Bytes {
        let registry = self.projections.encode();
        let registers = self.registers.to_snapshot();
        let mut out = Vec::with_capacity(5 + TOTALS_LEN + registry.len() + registers.len());
        out.put_u8(RESIDUE_VERSION);
        self.put(&mut out);
        out.put_u32_le(u32::try_from(registry.len()).expect("a thousand entries of a KiB or two"));
        out.put_slice(&registry);
        out.put_slice(&registers);
        Bytes::from(out)
    }

    pub(crate) fn from_residue(bytes: &[u8]) -> Option<Totals> {
        let bytes = bytes.strip_prefix(&[RESIDUE_VERSION])?;
        let (mut numbers, bytes) = bytes.split_at_checked(TOTALS_LEN)?;
        let (len, bytes) = bytes.split_first_chunk::<4>()?;
        let (registry, registers) = bytes.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        Some(Totals {
            projections: Registry::decode(Bytes::copy_from_slice(registry)).ok()?,
            registers: Registers::from_snapshot(Bytes::copy_from_slice(registers)).ok()?,
            ..Totals::take(&mut numbers)
        })
    }

    /// A number that grows with each command that reclaims events. Two states of the same log with the
    /// same number have reclaimed the same.
    pub(crate) fn reclaims(&self) -> u64 {
        let scavenge = self.registers.scavenge;
        scavenge.map_or(0, |scavenge| scavenge.commands) + self.registers.expired.unwrap_or(0)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.tail.get());
        out.put_u64_le(self.newest_time.ticks());
        out.put_slice(&self.chain.to_bytes());
        out.put_u64_le(self.next_list.get());
        out.put_u64_le(self.last_node);
    }

    /// Reads the totals. There must be enough bytes.
    fn take(bytes: &mut &[u8]) -> Totals {
        let tail = Position::new(bytes.get_u64_le());
        let newest_time = Timestamp::from_ticks(bytes.get_u64_le());
        let mut chain = [0; 16];
        bytes.copy_to_slice(&mut chain);
        Totals {
            tail,
            newest_time,
            chain: ChainHash::from_bytes(chain),
            next_list: ListId::new(bytes.get_u64_le()),
            last_node: bytes.get_u64_le(),
            registers: Registers::default(),
            projections: Registry::default(),
        }
    }
}

/// The place of a state in the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The index of the last applied entry.
    pub index: u64,
    /// Data that the replicated log wants kept with it. Stored as it is, in the same write as the
    /// entry's effects.
    pub opaque: Bytes,
}

#[cfg(test)]
mod tests {
    use annals_core::{Lease, Scavenge};

    use super::*;

    fn totals() -> Totals {
        Totals {
            tail: Position::new(1),
            newest_time: Timestamp::from_ticks(2),
            chain: ChainHash::from_bytes([3; 16]),
            next_list: ListId::new(4),
            last_node: 5,
            registers: Registers::default(),
            projections: Registry::default(),
        }
    }

    fn scavenged() -> Totals {
        let scavenge = Scavenge {
            id: uuid::Uuid::from_u128(6),
            phase: annals_core::scavenge::Phase::Stopped,
            started: Timestamp::from_ticks(7),
            ended: Some(Timestamp::from_ticks(8)),
            point: Position::new(9),
            cursor: Position::new(10),
            events: 11,
            bytes: 12,
            commands: 13,
        };
        Totals {
            registers: Registers {
                scavenge: Some(scavenge),
                ..Registers::default()
            },
            ..totals()
        }
    }

    fn leased(totals: Totals) -> Totals {
        let since = Timestamp::from_ticks(16);
        let until = Timestamp::from_ticks(17);
        let lease = Lease {
            node: 14,
            boot: uuid::Uuid::from_u128(15),
            since,
            until,
            ended: false,
        };
        Totals {
            registers: Registers {
                lease: Some(lease),
                ..totals.registers
            },
            ..totals
        }
    }

    #[test]
    fn an_applied_state_survives_a_round_trip() {
        let mark = Mark {
            index: 9,
            opaque: Bytes::from_static(b"raft's own"),
        };
        let mut bytes = Vec::new();
        AppliedState::encode(&mark, &totals(), &mut bytes);
        assert_eq!(
            AppliedState::decode(&bytes),
            Ok(AppliedState {
                mark: Some(mark),
                totals: totals()
            })
        );
        assert!(matches!(
            AppliedState::decode(&bytes[..55]),
            Err(Corruption::Length { .. })
        ));
    }

    #[test]
    fn a_residue_is_read_only_in_full() {
        let projected = Totals {
            projections: Registry::new(7, []),
            ..scavenged()
        };
        for totals in [
            totals(),
            scavenged(),
            leased(totals()),
            leased(scavenged()),
            projected,
        ] {
            let bytes = totals.residue();
            assert_eq!(Totals::from_residue(&bytes), Some(totals));
            assert_eq!(Totals::from_residue(&bytes[..bytes.len() - 1]), None);
        }
        assert_eq!(Totals::from_residue(b""), None);
    }
}
