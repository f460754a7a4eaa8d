//! Protects the definitions of consumer groups.
//!
//! They are the result of all visible events of one stream, and its hidden events are reclaimed
//! automatically. So only the leader may hide any, because only it knows which are superseded.

use annals_core::system_streams::names::GROUP_DEFINITIONS;
use annals_core::{Event, Metadata, StreamName};

use super::author::Author;
use crate::failure::Failure;
use crate::handle::Log;

/// Rejects the deletion of the stream.
pub(super) fn check_deletion(stream: &StreamName) -> Result<(), Failure> {
    if stream.as_str() == GROUP_DEFINITIONS {
        return Err(rejection("stream"));
    }
    Ok(())
}

/// Rejects a maximum count or age for the stream.
pub(super) fn check_retention(metastream: &StreamName, event: &Event) -> Result<(), Failure> {
    let Some(metadata) = metadata_of_definitions(metastream, event) else {
        return Ok(());
    };
    if metadata.max_count.is_some() || metadata.max_age_seconds.is_some() {
        return Err(rejection("data"));
    }
    Ok(())
}

/// Rejects a caller's `$tb` that hides further events. A change of the ACL may repeat the leader's.
pub(super) fn check_truncation(
    log: &Log,
    author: Author<'_>,
    metastream: &StreamName,
    event: &Event,
) -> Result<(), Failure> {
    let Some(metadata) = metadata_of_definitions(metastream, event) else {
        return Ok(());
    };
    if matches!(author, Author::Component(_)) {
        return Ok(());
    }
    let head = log.store().head(&StreamName::new(GROUP_DEFINITIONS)?)?;
    if metadata.truncate_before > Some(head.first_visible()) {
        return Err(rejection("data"));
    }
    Ok(())
}

/// Returns the metadata in an event, if it describes the stream of definitions.
fn metadata_of_definitions(metastream: &StreamName, event: &Event) -> Option<Metadata> {
    if metastream.as_str().strip_prefix("$$") != Some(GROUP_DEFINITIONS) {
        return None;
    }
    Some(Metadata::parse(event.data()))
}

fn rejection(field: &str) -> Failure {
    let why = format!(
        "{GROUP_DEFINITIONS} is truncated automatically, and cannot be deleted, truncated or expire. \
         To delete a group, run `annals group delete`"
    );
    Failure::invalid(field, why)
}
