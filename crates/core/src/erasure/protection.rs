//! What holds and erasures forbid.

use annals_system_streams::{StreamKind, is_permanent};

use super::{Holds, Protection, Rejection};
use crate::projection::Registry;
use crate::scavenge::keeps_data;
use crate::{Position, Revision, StreamName};

/// The time after a redaction during which no snapshot of the event's stream is accepted, in seconds.
///
/// An application that read the event before it was redacted may still be computing a snapshot from it.
pub const SNAPSHOT_PAUSE_SECONDS: u64 = 600;

/// The ends of the names of system streams that hold copies of events or states. The server does not
/// depend on their latest event.
const COPY_SUFFIXES: [&str; 3] = ["-parked", "-result", "-failed"];

/// True if the server reads its state from the latest event of a stream, so that this event must not
/// be redacted.
pub fn has_server_state(stream: &str) -> bool {
    let Some(kind) = annals_system_streams::kind_of(stream) else {
        return false;
    };
    match kind {
        StreamKind::Snapshot | StreamKind::Timer | StreamKind::Audit | StreamKind::Unlisted => {
            false
        }
        StreamKind::Group | StreamKind::Projection | StreamKind::Connector => {
            !COPY_SUFFIXES.iter().any(|suffix| stream.ends_with(suffix))
        }
        StreamKind::Log
        | StreamKind::Index
        | StreamKind::View
        | StreamKind::Settings
        | StreamKind::Conventions
        | StreamKind::Schemas
        | StreamKind::Provider
        | StreamKind::Account
        | StreamKind::Session
        | StreamKind::Archive
        | StreamKind::Backup
        | StreamKind::Cluster
        | StreamKind::Redactions
        | StreamKind::Erasure
        | StreamKind::Holds
        | StreamKind::Halts
        | StreamKind::TimerProgress
        | StreamKind::ConnectorDefinitions
        | StreamKind::Reserved => true,
    }
}

/// Returns the reason why `apply` would not redact an event, if there is one.
pub fn obstacle(
    position: Position,
    stream: &StreamName,
    revision: Revision,
    holds: &Holds,
    projections: &Registry,
) -> Option<Rejection> {
    let protection = if revision == Revision::TOMBSTONE {
        Some(Protection::Tombstone)
    } else if keeps_data(stream) {
        Some(Protection::KeepsData)
    } else if is_permanent(stream.as_str()) || projections.is_defined_by(stream, revision) {
        Some(Protection::InUse)
    } else {
        None
    };
    if let Some(why) = protection {
        return Some(Rejection::Protected {
            position: position.get(),
            why,
        });
    }

    let hold = holds.covering(stream.as_str())?;
    Some(Rejection::Held {
        hold: hold.name.clone(),
        stream: stream.to_string(),
    })
}
