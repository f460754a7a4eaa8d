//! The checks that concern the naming conventions ([`annals_core::conventions`]).
//!
//! They reject each write that would seem to change the conventions, but would not. Whether the
//! conventions may still change is decided by `apply`.

use annals_core::conventions::{self, STREAM};
use annals_core::{Event, StreamName};

use crate::failure::Failure;

/// Validates an event of `$conventions`.
pub(super) fn check_document(event: &Event) -> Result<(), Failure> {
    match conventions::parse(event.data()) {
        Ok(_) => Ok(()),
        Err(why) => Err(Failure::invalid("data", format!("{STREAM}: {why}"))),
    }
}

/// Rejects the deletion of `$conventions`, because its document would stay in force.
pub(super) fn check_deletion(stream: &StreamName) -> Result<(), Failure> {
    if stream.as_str() != STREAM {
        return Ok(());
    }
    let why = format!("{STREAM} cannot be deleted or expire. Use `annals log conventions update`");
    Err(Failure::invalid("stream", why))
}
