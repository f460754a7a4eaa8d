//! Erasure: removing the content of chosen events, and legal holds that forbid it.
//!
//! To *redact* an event is to replace it with its stub, as a scavenge does. An *erasure* is one
//! request: it redacts the events that were named, and a job then follows their content
//! into the copies that Annals has made (the crate `annals-erasure`).
//!
//! # Invariants
//! - A redaction is an event: [`Redacted`] in `$redactions`. The store makes the stubs when it adds that
//!   event. So a node that catches up, and a restore, redact the same events without further help.
//! - No decision depends on whether an event is a stub already. A node that catches up can have a stub
//!   before it applies the command that made it.
//! - A redaction has the stream and the type only of events that a request names.
//! - A command redacts all its events or none.
//! - No event that a [`Hold`] covers is redacted or reclaimed.
//! - The events of `$redactions` and `$holds` are never reclaimed, so rules may read their data.

mod actor;
mod change;
mod confirmed;
mod hold;
mod progress;
mod protection;
mod redacted;
mod rejection;

use annals_system_streams::names;
use uuid::Uuid;

pub use self::actor::Actor;
pub use self::change::{Change, ErasedStream, Request, Started, Subject};
pub use self::confirmed::{Claim, Confirmed};
pub use self::hold::{HOLDS_MAX, Hold, Holds, InvalidHold, Scope};
pub use self::progress::{CopyKind, CopyScope, CopyState, CopyStatus, Progress};
pub use self::protection::{SNAPSHOT_PAUSE_SECONDS, has_server_state, obstacle};
pub use self::redacted::{Redacted, RedactedCopy, RedactedEvent};
pub use self::rejection::{Answer, Protection, Rejection};
use crate::StreamName;

/// The maximum number of events that one command redacts. Each is read and rewritten while the entry is
/// applied.
pub const EVENTS_MAX: usize = 64;

/// The maximum length of the reason for an erasure or a hold, in bytes.
pub const REASON_BYTES_MAX: usize = 512;

/// Returns `$redactions`.
pub fn redactions_stream() -> StreamName {
    own_stream(names::REDACTIONS)
}

/// Returns `$erasures`, which has a link to the first event of each [`stream_of`].
pub fn erasures_stream() -> StreamName {
    own_stream(names::ERASURES)
}

/// Returns `$holds`.
pub fn holds_stream() -> StreamName {
    own_stream(names::HOLDS)
}

/// Returns `$scrubs`.
pub fn scrubs_stream() -> StreamName {
    own_stream(names::SCRUBS)
}

/// Returns `$erasure-confirmations`.
pub fn confirmations_stream() -> StreamName {
    own_stream(names::CONFIRMATIONS)
}

/// Returns the stream of an erasure. Its first event is [`Started`], and each later one is a
/// [`Progress`] that replaces the one before it.
pub fn stream_of(erasure: Uuid) -> StreamName {
    StreamName::new(format!("{}{erasure}", names::ERASURE)).expect("our own names are valid")
}

/// Returns the erasure of which this is the [`stream_of`].
pub fn id_in(stream: &StreamName) -> Option<Uuid> {
    Uuid::try_parse(stream.as_str().strip_prefix(names::ERASURE)?).ok()
}

fn own_stream(name: &'static str) -> StreamName {
    StreamName::new(bytestring::ByteString::from_static(name)).expect("our own names are valid")
}

/// Serializes the data of one of this module's events.
pub(crate) fn to_json(data: &impl serde::Serialize) -> bytes::Bytes {
    serde_json::to_vec(data)
        .expect("plain structs are always JSON")
        .into()
}
