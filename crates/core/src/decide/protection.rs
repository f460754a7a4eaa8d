//! Rejects the events that a legal hold or a recent redaction forbids.

use super::{Decision, Heads, Placed};
use crate::erasure::{Rejection, SNAPSHOT_PAUSE_SECONDS};
use crate::{Command, Metadata, Outcome, Revision, StreamName};

/// Returns the decision, or a rejection if one of its events is forbidden by a hold or a recent redaction.
///
/// This examines the events of any command, so it also covers commands that are added later.
#[inline]
pub(super) fn enforce<H: Heads>(
    heads: &H,
    command: &Command,
    decision: Decision,
) -> Result<Decision, H::Error> {
    for placed in &decision.events {
        if placed.is_ordinary() {
            continue;
        }
        if let Some(rejection) = forbids(heads, command, placed)? {
            return Ok(Decision::of(Outcome::Erasure(rejection.into())));
        }
    }
    Ok(decision)
}

#[cold]
fn forbids<H: Heads>(
    heads: &H,
    command: &Command,
    placed: &Placed,
) -> Result<Option<Rejection>, H::Error> {
    if placed.revision == Revision::TOMBSTONE {
        return immutable(heads, &placed.stream);
    }
    if let Some(described) = placed.stream.described() {
        let Some(rejection) = immutable(heads, &described)? else {
            return Ok(None);
        };
        let before = heads.head(&described)?.metadata;
        let after = Metadata::parse(placed.event.data());
        return Ok(hides_more(&before, &after).then_some(rejection));
    }
    match placed.stream.snapshot_of() {
        Some(covered) => stale_snapshot(heads, command, &covered),
        None => Ok(None),
    }
}

/// Returns the rejection for hiding events of a stream, if an immutable hold covers it.
fn immutable<H: Heads>(heads: &H, stream: &StreamName) -> Result<Option<Rejection>, H::Error> {
    let holds = heads.holds()?;
    let hold = holds.immutable_covering(stream.as_str());
    Ok(hold.map(|hold| Rejection::Immutable {
        hold: hold.name.clone(),
        stream: stream.to_string(),
    }))
}

/// True if the new metadata can hide an event that the old one shows.
fn hides_more(before: &Metadata, after: &Metadata) -> bool {
    let is_lower = |before: Option<u64>, after: Option<u64>| {
        after.unwrap_or(u64::MAX) < before.unwrap_or(u64::MAX)
    };
    after.truncate_before > before.truncate_before
        || is_lower(before.max_count, after.max_count)
        || is_lower(before.max_age_seconds, after.max_age_seconds)
}

/// Returns the rejection for a snapshot of a stream, if it may have been computed from a redacted event.
///
/// # Errors
/// The state cannot be read.
pub fn stale_snapshot<H: Heads>(
    heads: &H,
    command: &Command,
    covered: &StreamName,
) -> Result<Option<Rejection>, H::Error> {
    let Some(redaction) = heads.head(covered)?.redacted_at else {
        return Ok(None);
    };

    // An imported snapshot was computed from another copy of the stream, so no pause is long enough.
    if matches!(command, Command::Import(_)) {
        return Ok(Some(Rejection::SnapshotImported {
            stream: covered.to_string(),
        }));
    }

    let redacted = heads.event(redaction)?.created;
    if heads.time() >= redacted.plus_seconds(SNAPSHOT_PAUSE_SECONDS) {
        return Ok(None);
    }
    Ok(Some(Rejection::SnapshotsPaused {
        stream: covered.to_string(),
    }))
}
