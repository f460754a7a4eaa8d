//! Cluster versions: the point in the log from which a new rule applies.
//!
//! Replicas reach the same state only if they use the same rules, and an old log must be replayed
//! with the rules of its time. So the log itself records which rules apply. Its *cluster version*
//! starts at 1 and increases with each [`RAISED`] event in the stream [`STREAM`]. Everything
//! after that event is decided and indexed by the rules of the new version, whether a node applies
//! the log, catches up, restores a backup or verifies one.
//!
//! - A new rule must check the version ([`crate::Registers::cluster_version`]) before it changes any
//!   behaviour. A rule without such a check applies to every log.
//! - The version increases by one at a time. Only the first event of a log may skip versions.
//! - The version never decreases. A node accepts nothing that follows a version it does not
//!   support.
//! - Only [`crate::Housekeeping::RaiseClusterVersion`] writes that event. Its id is derived from
//!   its position, which distinguishes it from events that a client wrote before the stream was
//!   reserved.
//!
//! | version | since release | what is new |
//! |---|---|---|
//! | 1 | 0.1 | |
//! | 2 | 0.2 | [snapshots](crate::snapshot), [projections](crate::projection), deletions in `$ce-…` and `$et-$deleted`, records mark the end of each atomic write, [a held clock](crate::clock), imports that must keep their times, [stricter ACLs](crate::access::STRICT_ACL_VERSION) |
//! | 3 | 0.3 | [columns and indexes](crate::projection::schema) of projections, [the author of each event](crate::origin), [erasures and legal holds](crate::erasure), [permissions by prefix](crate::access::policies), [naming conventions](crate::conventions) |

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::Deserialize;

use crate::decide::{Decision, Heads, Placing, own_event, own_id};
use crate::event::Content;
use crate::wire::{DecodeError, Input};
use crate::{EventId, Outcome, Position, StreamName, Timestamp};

/// The stream that records the cluster version. Clients cannot write to it.
pub const STREAM: &str = annals_system_streams::names::RULES;

/// The type of the events that raise the cluster version.
pub const RAISED: &str = "$rulesRaised";

/// A cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterVersion(u16);

impl ClusterVersion {
    /// The version of a log that was never raised.
    pub const FIRST: ClusterVersion = ClusterVersion(1);

    /// The version that adds snapshots and projections.
    pub const SECOND: ClusterVersion = ClusterVersion(2);

    /// The version that adds columns and indexes to projections, authors, erasures and legal holds.
    pub const THIRD: ClusterVersion = ClusterVersion(3);

    /// The latest version that this release supports.
    pub const NEWEST: ClusterVersion = ClusterVersion::THIRD;

    /// Returns the version with this number, or `None` for 0.
    pub const fn new(number: u16) -> Option<ClusterVersion> {
        if number == 0 {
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
        ClusterVersion::new(input.u16()?)
            .ok_or(DecodeError::Invalid("cluster version 0 is not valid"))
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
}

/// The data of an event [`RAISED`].
#[derive(Deserialize)]
struct Raised {
    /// The stored JSON key keeps its original name.
    #[serde(rename = "level")]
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

/// Raises the cluster version. The outcome is the version after the command. It differs from `to` if
/// the cluster is already past that version, or if a log with events would skip a version.
pub(crate) fn decide_raise<H: Heads>(heads: &H, to: ClusterVersion) -> Result<Decision, H::Error> {
    let version = heads.registers().cluster_version();
    // A new log starts with one event, however many versions there are. Elsewhere nothing is skipped,
    // because release 0.2 would ignore such a command instead of stopping at it.
    let starts_log = heads.tail() == Position::START && to > version;
    if to != version.next() && !starts_log {
        return Ok(Decision::of(Outcome::ClusterVersion(version)));
    }
    let stream = StreamName::new(STREAM).expect("the name of a stream");
    let mut place = Placing::new(heads);
    let data = format!(r#"{{"level":{to}}}"#);
    let event = own_event(
        &stream,
        place.next_position(),
        RAISED,
        Content::Json,
        data.into(),
    );
    place.event(&stream, event)?;
    // Timestamps never decrease. So the first event of a log gets the earliest possible one, and a
    // history that is imported after it keeps its timestamps.
    let created = if heads.tail() == Position::START {
        vec![Timestamp::default()]
    } else {
        Vec::new()
    };
    Ok(Decision {
        events: place.into_events(),
        created,
        ..Decision::of(Outcome::ClusterVersion(to))
    })
}
