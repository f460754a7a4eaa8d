//! Cluster versions: the point in the log from which a new rule applies.
//!
//! Replicas reach the same state only if they use the same rules, and an old log must be replayed
//! with the rules of its time. So the log itself records which rules apply. Its *cluster version*
//! starts at [`ClusterVersion::OLDEST`] and is set by each [`RAISED`] event in the stream [`STREAM`].
//! Everything after that event is decided and indexed by the rules of the new version, whether a node
//! applies the log, catches up, restores a backup or verifies one.
//!
//! - After a release, a new rule must check the version ([`crate::Registers::cluster_version`]) before it
//!   changes any behaviour. A rule without such a check applies to every log. No rule has one yet.
//! - The first event of a new cluster records its version, even if that is the oldest. From then on the
//!   version increases by one at a time.
//! - The version never decreases. A node accepts nothing that follows a version it does not
//!   support.
//! - Only [`crate::Housekeeping::RaiseClusterVersion`] writes that event. Its id is derived from
//!   its position, so no other event can pass for one.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::Deserialize;

use crate::event::own_id;
use crate::values::wire::{DecodeError, Input};
use crate::{EventId, Position};

/// The stream that records the cluster version. Clients cannot write to it.
pub const STREAM: &str = annals_system_streams::names::CLUSTER_VERSION;

/// The type of the events that raise the cluster version.
pub const RAISED: &str = "$clusterVersionRaised";

/// A cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterVersion(u16);

impl ClusterVersion {
    /// The earliest version that this release supports, and that of an empty log.
    pub const OLDEST: ClusterVersion = ClusterVersion(3);

    /// The latest version that this release supports.
    pub const NEWEST: ClusterVersion = ClusterVersion(3);

    /// Returns the version with this number, or `None` below [`ClusterVersion::OLDEST`].
    pub const fn new(number: u16) -> Option<ClusterVersion> {
        if number < Self::OLDEST.0 {
            None
        } else {
            Some(ClusterVersion(number))
        }
    }

    /// Its number.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// Returns the next version.
    #[must_use]
    pub fn next(self) -> ClusterVersion {
        ClusterVersion(
            self.0
                .checked_add(1)
                .expect("the cluster version fits in 16 bits"),
        )
    }

    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u16_le(self.0);
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<ClusterVersion, DecodeError> {
        let mut input = Input::new(bytes);
        let version = Self::read(&mut input)?;
        input.end()?;
        Ok(version)
    }

    pub(crate) fn read(input: &mut Input) -> Result<ClusterVersion, DecodeError> {
        ClusterVersion::new(input.u16()?).ok_or(DecodeError::Invalid("unsupported cluster version"))
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The cluster version that a node uses, and the latest one that it supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterVersions {
    /// The version of the node's log.
    pub log: ClusterVersion,
    /// The latest version that the node supports.
    pub newest: ClusterVersion,
    /// True if the node's log has no event, so that its first event has yet to record the version.
    pub is_log_empty: bool,
}

/// The data of an event [`RAISED`].
#[derive(Deserialize)]
struct Raised {
    version: u16,
}

/// Returns the version that takes effect after an event, if the event raises the cluster version.
pub fn raised_by(
    stream: &str,
    position: Position,
    id: EventId,
    event_type: &str,
    data: &[u8],
) -> Option<ClusterVersion> {
    if stream != STREAM || event_type != RAISED || id != own_id(stream, position) {
        return None;
    }
    let Raised { version } = annals_json::from_slice(data).ok()?;
    ClusterVersion::new(version)
}
