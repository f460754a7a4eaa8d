//! The clock of the log during a migration.
//!
//! Timestamps never decrease along the log. So a single event with the current time would make it
//! impossible to import an older history with its original timestamps. But a new cluster writes
//! events before any import can start: its first administrator, the audit trail, and whatever an
//! operator sets up.
//!
//! Therefore the clock of a new log is *held*. While it is held, only imported events move it, and
//! the server's own events get the time of the event before them. The first event that an
//! application appends, or that is imported without a time, gets the current time and releases the
//! clock permanently. So does an erasure.
//!
//! # Invariants
//! - Times never decrease along the log, whether or not the clock is held.
//! - The rule looks at commands and at the names of streams, not at who proposes a command. So it
//!   also covers system streams that are added later.
//! - A redaction always has the current time. The pause of snapshots is measured from it, and its
//!   erasure reports that time as evidence.
//! - [`crate::decide::Heads::time`] is always the present. Leases and scavenges are not affected.

use crate::decide::Placed;
use crate::erasure::Change;
use crate::{Command, Housekeeping, StreamName};

/// True if a command that writes these events leaves a held clock held.
#[inline]
pub fn may_stay_held(command: &Command, events: &[Placed]) -> bool {
    let Some(first) = events.first() else {
        return false;
    };
    match command {
        // What a projection writes follows from the imported events, and must not end their import.
        Command::Import(_) | Command::Project(_) => true,
        Command::Housekeeping(Housekeeping::Erasure(change)) => match **change {
            Change::Start(_) | Change::Redact { .. } => false,
            Change::PlaceHold(_) | Change::LiftHold(_) => true,
        },
        Command::Append(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Housekeeping(_) => {
            // Nearly all appends end at the first check.
            first.stream.is_system()
                && events
                    .iter()
                    .all(|placed| belongs_to_server(&placed.stream))
        }
    }
}

/// True for system streams and their metadata. The metadata, the snapshots and the timers of an
/// application's stream belong to the application.
fn belongs_to_server(stream: &StreamName) -> bool {
    let described = stream.described();
    let stream = described.as_ref().unwrap_or(stream);
    stream.is_system() && stream.subject().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_streams_belong_to_the_server_unless_they_describe_a_stream_of_an_application() {
        let belongs =
            |name: &'static str| belongs_to_server(&StreamName::new(name).expect("a name"));
        for name in [
            "$users",
            "$user-admin",
            "$audit",
            "$backups",
            "$settings",
            "$$$user-admin",
            "$$$all",
        ] {
            assert!(belongs(name), "{name}");
        }
        for name in [
            "order-1",
            "$$order-1",
            "$snapshot-cart@order-1",
            "$$$snapshot-cart@order-1",
            "$timer-order-1@unpaid",
        ] {
            assert!(!belongs(name), "{name}");
        }
    }
}
