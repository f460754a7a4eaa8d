//! Limits on what a script is shown, whoever owns it.
//!
//! The readers of a projection may have fewer permissions than its owner, and so may those who write to its source.
//!
//! # Invariants
//! - A script never receives an event of a stream that holds credentials or permissions, and never an ACL.
//! - A link is followed only if its author could read the target. The admission gate ensures that for a link that a
//!   caller appends to an existing event. Any other link is followed only if everybody who could have written it may
//!   read the target.

use annals_core::StreamName;
use annals_core::access::Acl;
use annals_core::system_streams::is_hidden_from_projections;
use annals_core::system_streams::metadata_keys::COMPUTED_LINK_MEMBER;
use annals_log::Failure;
use annals_reading::{link_target, writers_may_read};
use annals_store::{Author, Record, Store};
use bytes::Bytes;

/// True if no projection reads this stream.
pub(crate) fn is_off_limits(stream: &StreamName) -> bool {
    is_hidden_from_projections(stream.as_str())
}

/// Returns the data of an event as a script receives it: without the `$acl`, if it is the metadata of a stream.
pub(crate) fn data_for_script(record: &Record) -> Bytes {
    if !record.is_of_metastream() {
        return record.data();
    }
    Acl::remove_from(record.data_slice()).map_or_else(|| record.data(), Bytes::from)
}

/// True if a script may receive the target of a link, which precedes the link. The owner's own permission is checked before. Blocking.
///
/// # Errors
/// The store cannot be read.
pub(crate) fn may_follow(store: &Store, link: &Record, target: &Record) -> Result<bool, Failure> {
    if was_checked(link, target) {
        return Ok(true);
    }
    Ok(writers_may_read(
        store,
        &link.stream_name(),
        &target.stream_name(),
    )?)
}

/// True if the author of a link is known to have had access to this very event.
fn was_checked(link: &Record, target: &Record) -> bool {
    // A link can also lead through an index.
    let is_direct =
        link_target(link.data_slice()).is_some_and(|(_, named)| named.as_str() == target.stream());
    if !is_direct {
        return false;
    }

    match link.marks().author {
        Author::Caller => true,
        // A script may have taken the target of a computed link from an event's data.
        Author::Projection => !link
            .metadata_slice()
            .windows(COMPUTED_LINK_MEMBER.len())
            .any(|part| part == COMPUTED_LINK_MEMBER.as_bytes()),
        Author::Import => false,
    }
}
