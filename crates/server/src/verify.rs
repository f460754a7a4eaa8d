//! Checks a stopped node's data directory. The command line reaches the functions of the
//! replication and the store through here. The server adds the form in which clients see events.

use std::borrow::Cow;

pub use annals_raft::search;
pub use annals_raft::verify::{Audience, Owner, Problems, Verification, VerifyError, verify};
pub use annals_store::Record;

/// Returns the metadata of an event as clients read them: those of an `AppendSession` are stored as
/// protobuf and read as JSON.
pub fn metadata_as_read(record: &Record) -> Cow<'_, [u8]> {
    annals_reading::metadata::custom_metadata(record)
}
