//! Snapshots: states that applications keep beside a stream, so that they need not read all of it
//! again.
//!
//! A snapshot is an event of the stream `$snapshot-<name>@<stream>`. Its metadata names the last
//! revision that it covers: `{"$through": 1999}`. The application chooses the name, and should
//! change it when the format of the state changes. Reading `$load-<name>@<stream>` returns the
//! snapshot that covers the most events ([`Furthest`]), and then the events after it.
//!
//! - The permissions on a snapshot follow from those on its stream ([`crate::access::needed`]).
//! - Only the furthest snapshot is visible, unless `$maxCount` says that more are kept. The order
//!   in which snapshots arrive does not matter: a slow writer never replaces a snapshot that covers
//!   more.
//! - A snapshot becomes obsolete when its stream is deleted, or when all events before the snapshot are
//!   truncated or have expired. A scavenge then reclaims it.
//! - A snapshot that precedes a redaction in its stream is neither loaded nor shown, and none can
//!   be imported after it.
//! - Nothing is lost without it, and it never hides an event.

use annals_system_streams::metadata_keys::THROUGH;

use crate::{Revision, StreamName};

/// The prefix of the streams that hold snapshots.
pub const PREFIX: &str = annals_system_streams::names::SNAPSHOT;

/// The prefix of the stream names that return a snapshot and the events after it.
pub const LOAD: &str = annals_system_streams::names::LOAD;

/// The snapshot that covers the most events of its stream. Of several that cover the same events,
/// the one that was written last.
///
/// It is part of the [`crate::Head`] of the snapshot stream and is derived from the records alone.
/// So appends, imports, restores and catch-ups all arrive at the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Furthest {
    /// The revision of the snapshot in the snapshot stream.
    pub revision: Revision,
    /// The last revision that it covers, inclusive. That event precedes the snapshot in the log.
    pub through: Revision,
}

/// Splits `<name>@<stream>`. `None` if one of them is missing. System streams have no snapshots.
pub fn split(name: &str) -> Option<(&str, &str)> {
    name.split_once('@')
        .filter(|(name, stream)| !name.is_empty() && !stream.is_empty() && !stream.starts_with('$'))
}

/// Returns the stream whose deletion also deletes `stream`: the stream that a metastream describes, or
/// that a snapshot stream covers.
pub fn parent(stream: &StreamName) -> Option<StreamName> {
    stream.described().or_else(|| stream.snapshot_of())
}

/// Returns the last revision that a snapshot covers, from its metadata.
pub fn through(metadata: &[u8]) -> Option<Revision> {
    Revision::new(annals_json::field(metadata, THROUGH)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_names_the_last_revision_that_a_snapshot_covers() {
        assert_eq!(
            through(br#"{"$through":1999,"by":"ann"}"#),
            Revision::new(1999)
        );
        for without in [
            "",
            "{}",
            "[1]",
            r#"{"$through":"1999"}"#,
            r#"{"$through":-1}"#,
            r#"{"$through":9223372036854775808}"#,
        ] {
            assert_eq!(through(without.as_bytes()), None, "{without}");
        }
    }
}
