//! Housekeeping: the internal commands of a cluster.
//!
//! Authorization happens before they are proposed. They may use the reserve
//! of a nearly full disk ([`crate::reserve`]), because they are needed to recover from that. Most of them
//! change a value in [`crate::Registers`].

use bytes::{BufMut, BytesMut};
use uuid::Uuid;

use crate::Position;
use crate::cluster_version::ClusterVersion;
use crate::command::Command;
use crate::erasure;
use crate::lease::Acquire;
use crate::projection::Change;
use crate::scavenge::{self, Reclaim};
use crate::values::wire::{DecodeError, Input, put_positions};

/// A command of the cluster itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Housekeeping {
    /// Allocate the next node id. Ids come from the log, so that none is ever used twice.
    AllocateNode {
        /// The id must be above this one, the highest the proposer knows of.
        above: u64,
    },
    /// Start a scavenge, unless one is running.
    StartScavenge {
        /// The id of the new scavenge.
        id: Uuid,
    },
    /// Apply one step of a scavenge.
    Reclaim(Reclaim),
    /// Stop a scavenge. What it has reclaimed stays reclaimed.
    StopScavenge {
        /// Only the scavenge with this id; any if `None`.
        id: Option<Uuid>,
    },
    /// Reclaim events of system streams that their retention does not keep.
    Expire {
        /// The events, ascending; at most [`scavenge::EVENTS_MAX`].
        positions: Vec<Position>,
    },
    /// Acquire or renew the maintenance lease.
    AcquireLease(Acquire),
    /// Release the maintenance lease.
    ReleaseLease {
        /// The node that holds it.
        node: u64,
        /// Identifies the process of that node that took it.
        boot: Uuid,
    },
    /// Raise the cluster version by one, or that of an empty log by any number. Every member must
    /// support the new version.
    RaiseClusterVersion {
        /// The new version.
        to: ClusterVersion,
    },
    /// Create, change or delete a projection.
    ChangeProjection(Change),
    /// Start an erasure, redact events, or place or lift a legal hold.
    Erasure(Box<erasure::Change>),
}

impl From<Housekeeping> for Command {
    fn from(command: Housekeeping) -> Self {
        Command::Housekeeping(command)
    }
}

impl From<erasure::Change> for Command {
    fn from(change: erasure::Change) -> Self {
        Command::Housekeeping(Housekeeping::Erasure(Box::new(change)))
    }
}

/// The tag (first byte) of an encoded command. The tags in [`crate::command`] must not be reused.
const ALLOCATE_NODE: u8 = 4;
const START_SCAVENGE: u8 = 16;
const RECLAIM: u8 = 17;
const STOP_SCAVENGE: u8 = 18;
const EXPIRE: u8 = 19;
const ACQUIRE_LEASE: u8 = 32;
const RELEASE_LEASE: u8 = 33;
const RAISE_CLUSTER_VERSION: u8 = 64;
const CHANGE_PROJECTION: u8 = 80;
const ERASURE: u8 = 96;

impl Housekeeping {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        match self {
            Housekeeping::AllocateNode { above } => {
                out.put_u8(ALLOCATE_NODE);
                out.put_u64_le(*above);
            }
            Housekeeping::StartScavenge { id } => {
                out.put_u8(START_SCAVENGE);
                out.put_slice(id.as_bytes());
            }
            Housekeeping::Reclaim(Reclaim {
                scavenge,
                from,
                through,
                positions,
            }) => {
                out.put_u8(RECLAIM);
                out.put_slice(scavenge.as_bytes());
                out.put_u64_le(from.get());
                out.put_u64_le(through.get());
                put_positions(out, positions);
            }
            Housekeeping::Expire { positions } => {
                out.put_u8(EXPIRE);
                put_positions(out, positions);
            }
            Housekeeping::StopScavenge { id } => {
                out.put_u8(STOP_SCAVENGE);
                out.put_slice(id.unwrap_or_default().as_bytes());
            }
            Housekeeping::AcquireLease(acquire) => {
                out.put_u8(ACQUIRE_LEASE);
                acquire.put(out);
            }
            Housekeeping::ReleaseLease { node, boot } => {
                out.put_u8(RELEASE_LEASE);
                out.put_u64_le(*node);
                out.put_slice(boot.as_bytes());
            }
            Housekeeping::RaiseClusterVersion { to } => {
                out.put_u8(RAISE_CLUSTER_VERSION);
                to.encode(out);
            }
            Housekeeping::ChangeProjection(change) => {
                out.put_u8(CHANGE_PROJECTION);
                change.put(out);
            }
            Housekeeping::Erasure(change) => {
                out.put_u8(ERASURE);
                change.put(out);
            }
        }
    }

    /// Returns an upper bound for the encoded length, in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        match self {
            Housekeeping::Reclaim(Reclaim { positions, .. }) => 37 + 8 * positions.len(),
            Housekeeping::Expire { positions } => 5 + 8 * positions.len(),
            Housekeeping::ChangeProjection(change) => 1 + change.encoded_len(),
            Housekeeping::Erasure(change) => 1 + change.encoded_len(),
            Housekeeping::AllocateNode { .. }
            | Housekeeping::StartScavenge { .. }
            | Housekeeping::StopScavenge { .. }
            | Housekeeping::AcquireLease(_)
            | Housekeeping::ReleaseLease { .. }
            | Housekeeping::RaiseClusterVersion { .. } => 1 + Acquire::ENCODED_LEN,
        }
    }

    /// Reads the command that follows its tag.
    pub(crate) fn read(tag: u8, input: &mut Input) -> Result<Housekeeping, DecodeError> {
        Ok(match tag {
            ALLOCATE_NODE => Housekeeping::AllocateNode {
                above: input.u64()?,
            },
            START_SCAVENGE => Housekeeping::StartScavenge { id: input.uuid()? },
            RECLAIM => Housekeeping::Reclaim(read_reclaim(input)?),
            STOP_SCAVENGE => Housekeeping::StopScavenge {
                id: Some(input.uuid()?).filter(|id| !id.is_nil()),
            },
            EXPIRE => Housekeeping::Expire {
                positions: read_positions(input)?,
            },
            ACQUIRE_LEASE => Housekeeping::AcquireLease(Acquire::read(input)?),
            RELEASE_LEASE => Housekeeping::ReleaseLease {
                node: input.u64()?,
                boot: input.uuid()?,
            },
            RAISE_CLUSTER_VERSION => Housekeeping::RaiseClusterVersion {
                to: ClusterVersion::read(input)?,
            },
            CHANGE_PROJECTION => Housekeeping::ChangeProjection(Change::read(input)?),
            ERASURE => Housekeeping::Erasure(Box::new(erasure::Change::read(input)?)),
            other => return Err(DecodeError::tag("command", other)),
        })
    }
}

fn read_reclaim(input: &mut Input) -> Result<Reclaim, DecodeError> {
    Ok(Reclaim {
        scavenge: input.uuid()?,
        from: input.position()?,
        through: input.position()?,
        positions: read_positions(input)?,
    })
}

fn read_positions(input: &mut Input) -> Result<Vec<Position>, DecodeError> {
    input.positions(scavenge::EVENTS_MAX, "too many events in a scavenge step")
}
