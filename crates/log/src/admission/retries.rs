//! Distinguishes the retry of an append from an append whose event ids another writer has taken.
//!
//! `apply` recognises a retry by its ids alone, and reports success without writing. Many ids can be
//! predicted, such as those of webhooks and of commands with a key. Another writer of the stream could use
//! them first, and the real events would be acknowledged and lost. So the gate confirms a retry, and
//! rejects any other match. Nothing was written in either case, so `apply` needs no rule.
//!
//! # Invariants
//! - A caller's retry of its own stored events succeeds, even if its metadata or data differ.
//! - The events of another author count only if they have the same types, data and tags, as when a service
//!   continues with a new account. The caller must be allowed to read them, or it could test guesses.
//! - Only events that are known to differ cause a conflict, because an application responds to a conflict
//!   by writing again. A caller who may not compare them is denied instead. They may be its own, which an
//!   administrator has imported.
//! - Events without an author, such as those from before accounts were turned on, count as the caller's
//!   unless it may read them and they differ.
//! - A stub has no author and no content. It counts only if its checksum is that of the event, and the caller
//!   may read the stream. In a stream with a redaction it never counts, because that would confirm guesses
//!   at erased data.
//! - The events of one append are stored next to each other. Ids that are stored in any other way confirm
//!   no retry.

use annals_core::{
    Append, Appended, Command, Event, Outcome, Permission, Rejection, Revision, StreamName,
    Violation,
};
use annals_store::{Record, Store, tags_of};

use super::author::Author;
use super::wait::Wait;
use crate::blocking::blocking;
use crate::failure::Failure;
use crate::handle::Log;

/// Returns the outcome of a command that `apply` has taken for a retry.
pub(super) async fn confirm(
    log: &Log,
    author: Author<'_>,
    command: Command,
    appended: Appended,
    wait: Wait<'_>,
) -> Result<Outcome, Failure> {
    // Only callers choose ids. Without accounts, they cannot be told apart.
    let Some(caller) = author.caller() else {
        return Ok(Outcome::Appended(appended));
    };
    let is_named = matches!(author, Author::Caller(_)) && caller.quota_name().is_some();
    let append = match command {
        Command::Append(append) if is_named => append,
        Command::Append(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Import(_)
        | Command::Project(_)
        | Command::Housekeeping(_) => return Ok(Outcome::Appended(appended)),
    };

    // A rejection would deny that the first attempt was applied.
    let applied = log.wait_for(appended.position, wait.limits.outcome).await;
    if applied.is_err() {
        let why = "this node has not applied the first attempt of the append yet";
        return Err(Failure::TimedOut(why.to_owned()));
    }

    let name = caller.name().to_owned();
    let store = log.store().clone();
    let revisions = appended.revisions.clone();
    let compared = blocking(move || compare_targets(&store, &name, &append, &revisions)).await;
    let targets = compared.map_err(|error| Failure::unfinished(Failure::from(error)))?;

    let mut violations = Vec::new();
    for target in targets {
        let stream = &target.violation.stream;
        let may_read = || log.has_permission(caller, Permission::Read, stream);
        let is_conflict = match target.stored {
            Stored::Own => false,
            Stored::Foreign { is_same } => {
                log.permit(caller, Permission::Read, stream)?;
                !is_same
            }
            Stored::Anonymous { is_same } => may_read()? && !is_same,
            Stored::Scavenged if may_read()? => false,
            Stored::Scavenged | Stored::Unknown => return Err(unconfirmed(stream)),
        };
        if is_conflict {
            violations.push(target.violation);
        }
    }
    if violations.is_empty() {
        return Ok(Outcome::Appended(appended));
    }
    Ok(Outcome::Rejected(Rejection {
        as_of: log.store().tail(),
        violations,
    }))
}

/// The events that a stream has under the ids of an append.
#[derive(Debug, PartialEq, Eq)]
enum Stored {
    /// They are the caller's.
    Own,
    /// Another author wrote some of them.
    Foreign { is_same: bool },
    /// Some of them have no author, and the others are the caller's.
    Anonymous { is_same: bool },
    /// Some of them are stubs, and all are the same as the events of the append.
    Scavenged,
    /// They cannot be compared.
    Unknown,
}

/// A stream to which an append would have written.
struct Target {
    stored: Stored,
    /// What is reported if the events cause a conflict.
    violation: Violation,
}

/// Compares the events of an append by the caller `name` with the stored ones. `revisions` has the
/// revision of the last matching event of each target.
fn compare_targets(
    store: &Store,
    name: &str,
    append: &Append,
    revisions: &[Option<Revision>],
) -> Result<Vec<Target>, annals_store::Error> {
    let mut events: Vec<Vec<&Event>> = vec![Vec::new(); append.targets.len()];
    for (target, event) in &append.events {
        events[*target as usize].push(event);
    }

    let mut targets = Vec::new();
    for (index, (target, last)) in append.targets.iter().zip(revisions).enumerate() {
        let Some(last) = *last else { continue };
        targets.push(Target {
            stored: compare(store, name, &target.stream, &events[index], last)?,
            violation: Violation {
                target: u32::try_from(index).expect("an append has few targets"),
                stream: target.stream.clone(),
                expected: target.expected,
                actual: store.head(&target.stream)?.state().into(),
            },
        });
    }
    Ok(targets)
}

/// Compares `events` with the events of a stream that end at the revision `last`.
fn compare(
    store: &Store,
    name: &str,
    stream: &StreamName,
    events: &[&Event],
    last: Revision,
) -> Result<Stored, annals_store::Error> {
    let mut ids_in_place = 0;
    let mut has_stub = false;
    let mut has_other_author = false;
    let mut has_anonymous = false;
    let mut differs = false;
    for (number, event) in (0..=last.get()).rev().zip(events.iter().rev()) {
        let record = match store.position_at(stream, Revision::saturating(number))? {
            Some(position) => store.stored_record(position)?,
            None => None,
        };
        let Some(record) = record else {
            return Ok(Stored::Unknown);
        };
        ids_in_place += usize::from(record.id() == event.id());

        if record.is_reclaimed() {
            has_stub = true;
            differs |= record.checksum() != event.checksum();
        } else if record.created_by() != Some(name) {
            has_other_author |= record.created_by().is_some();
            has_anonymous |= record.created_by().is_none();
            differs |= !is_same(&record, event);
        }
    }

    // The idempotency window finds ids in any order. An event that is elsewhere was not compared.
    let is_complete = ids_in_place == events.len();
    let is_same = is_complete && !differs;

    // The head is read after the stubs, so it has every redaction that has made one of them.
    let stored = if has_stub {
        let may_be_erased = store.head(stream)?.redacted_at.is_some();
        if is_same && !may_be_erased {
            Stored::Scavenged
        } else {
            Stored::Unknown
        }
    } else if has_other_author {
        Stored::Foreign { is_same }
    } else if !is_complete {
        Stored::Unknown
    } else if has_anonymous {
        Stored::Anonymous { is_same }
    } else {
        Stored::Own
    };
    Ok(stored)
}

/// Returns the rejection of an append whose ids are taken by events that cannot be compared. It is no
/// conflict, because they may be the caller's, and an application responds to a conflict by writing again.
fn unconfirmed(stream: &StreamName) -> Failure {
    let why = format!(
        "The ids are already used in {stream}, by events that were erased, scavenged or written by separate \
         appends. It is unknown whether those were an earlier attempt of this append. This request wrote nothing."
    );
    Failure::invalid("id", why)
}

/// Returns true if a record has the id, type, data and tags of an event. Other metadata may differ, because
/// clients add the ids of traces to it.
fn is_same(record: &Record, event: &Event) -> bool {
    record.id() == event.id()
        && record.event_type() == event.event_type().as_str()
        && record.data_slice() == &event.data()[..]
        && record.tags().eq(tags_of(event).iter())
}

#[cfg(test)]
mod tests;
