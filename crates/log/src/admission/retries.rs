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
//! - A stub has no author and no content, so it confirms no retry. Every caller gets the same rejection,
//!   whatever it sends. Any other result would reveal an erased author, or confirm a guess at erased data.

use annals_core::{
    Append, Appended, Command, Event, Outcome, Permission, Rejection, Revision, Violation,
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
    let foreign = blocking(move || foreign_targets(&store, &name, &append, &revisions)).await?;

    let mut violations = Vec::new();
    for target in foreign {
        let stream = &target.violation.stream;
        if target.has_author {
            log.permit(caller, Permission::Read, stream)?;
        } else if !log.has_permission(caller, Permission::Read, stream)? {
            continue;
        }
        if !target.has_same_events {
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

/// A stream in which another author has used the ids of an append.
struct ForeignTarget {
    violation: Violation,
    has_author: bool,
    has_same_events: bool,
}

/// Returns the targets whose matching events are not by the caller `name`. `revisions` has the revision
/// of the last matching event of each target.
///
/// # Errors
/// [`Failure::Invalid`] if a matching event is a stub, and the errors of the store.
fn foreign_targets(
    store: &Store,
    name: &str,
    append: &Append,
    revisions: &[Option<Revision>],
) -> Result<Vec<ForeignTarget>, Failure> {
    let mut events: Vec<Vec<&Event>> = vec![Vec::new(); append.targets.len()];
    for (target, event) in &append.events {
        events[*target as usize].push(event);
    }

    let mut foreign = Vec::new();
    for (index, (target, last)) in append.targets.iter().zip(revisions).enumerate() {
        let Some(last) = *last else { continue };

        // Compare each event of another author. The events before `last` may have several.
        let mut found = Vec::new();
        let mut ids_in_place = 0;
        for (number, event) in (0..=last.get()).rev().zip(events[index].iter().rev()) {
            let revision = Revision::saturating(number);
            let Some(record) = store.record_at(&target.stream, revision)? else {
                return Err(unconfirmed(event));
            };
            ids_in_place += usize::from(record.id() == event.id());
            if record.created_by().unwrap_or_default() != name {
                found.push((record.created_by().is_some(), is_same(&record, event)));
            }
        }
        if found.is_empty() {
            continue;
        }

        // The idempotency window finds ids in any order. An event that is elsewhere was not compared.
        let is_complete = ids_in_place == events[index].len();
        foreign.push(ForeignTarget {
            has_author: found.iter().any(|(has_author, _)| *has_author),
            has_same_events: is_complete && found.iter().all(|(_, is_same)| *is_same),
            violation: Violation {
                target: u32::try_from(index).expect("an append has few targets"),
                stream: target.stream.clone(),
                expected: target.expected,
                actual: store.head(&target.stream)?.state().into(),
            },
        });
    }
    Ok(foreign)
}

/// Returns the rejection of an event whose id belongs to a stub. It is no conflict, because the stub may be
/// of the caller's first attempt, and an application responds to a conflict by writing again.
fn unconfirmed(event: &Event) -> Failure {
    let why = format!(
        "The id {} belongs to an event that was scavenged or erased. It is unknown whether that was an \
         earlier attempt of this append, or an event of another account. This request wrote nothing.",
        event.id()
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
