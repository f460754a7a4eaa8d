//! Finds the events that an import has written again, because they were erased only after it had started.
//!
//! Events are compared by id alone, because a stream may have been renamed.

use std::collections::HashSet;

use annals_backup::Error;
use annals_backup::history::{self, EventSelection, Reader};
use annals_client::Client;
use uuid::Uuid;

use crate::failure::{Code, Failure};

/// The maximum number of events that the error lists. One redaction accepts that many.
const LISTED_MAX: usize = 64;

/// Checks the target's events after the position `start` against the erasures after that position.
///
/// # Errors
/// An erased event has returned (exit code 4), or the target cannot be read.
pub(super) async fn check(target: &Client, start: u64) -> Result<(), Failure> {
    let target = target.linearizable();
    let erased_ids = history::ids_redacted_after(&target, start).await?;
    if erased_ids.is_empty() {
        return Ok(());
    }

    let positions = positions_of(target, &erased_ids, start).await?;
    if positions.is_empty() {
        return Ok(());
    }
    let listed = Vec::from_iter(positions.iter().take(LISTED_MAX).map(u64::to_string));
    let error = anyhow::anyhow!(
        "{} events have the id of an event that was erased during the import. If they are the same events, \
         erase them again (at most {LISTED_MAX} positions are shown): annals erasure create --event {} --reason REASON",
        positions.len(),
        listed.join(" ")
    );
    Err(Failure::new(Code::Conflict, error))
}

/// Returns the positions after `start` of the events with these ids. Reads do not return stubs, so each of
/// them has its content.
async fn positions_of(target: Client, ids: &HashSet<Uuid>, start: u64) -> Result<Vec<u64>, Error> {
    let everything = EventSelection {
        system: true,
        ..EventSelection::default()
    };
    let after = (start > 0).then_some(start);
    let mut reader = Reader::new(target, everything, after);
    let mut positions = Vec::new();
    while let Some(event) = reader.next().await? {
        if ids.contains(&event.id) {
            positions.push(event.position);
        }
    }
    Ok(positions)
}
