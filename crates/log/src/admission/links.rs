//! Validation of links: a link must not reveal what its author could not read.
//!
//! Projections, consumer groups and connectors resolve links with their own permissions, and the
//! author of a link may be able to see their output. So a principal other than an administrator may
//! link only to an event that exists and that it may read now. An event that does not exist yet
//! could be protected later.

use std::collections::BTreeMap;
use std::sync::Arc;

use annals_core::{Command, Event, EventType, Permission, Principal, Revision, StreamName};
use annals_reading::{link_target, permits};
use annals_store::Store;

use super::author::Author;
use super::permissions::denied;
use super::wait::Wait;
use crate::blocking::blocking;
use crate::failure::{Failure, broken};
use crate::handle::Log;

/// The links of one command to one stream.
#[derive(Clone, Copy)]
struct LinksToStream {
    /// The highest revision that they point to.
    highest: Revision,
    /// The number of events that the same command appends to that stream.
    added: u64,
}

/// The reason why a link is rejected.
enum BadLink {
    /// The principal may not read the stream, or it is an index, whose entries can point to any
    /// stream.
    Unreadable(StreamName),
    /// The stream has no event at this revision.
    Dangling(StreamName, Revision),
}

/// Checks the links that a command writes.
///
/// # Errors
/// [`Failure::AccessDenied`] or [`Failure::Invalid`], for the first link that breaks the rule.
pub(super) async fn check(
    log: &Log,
    author: Author<'_>,
    principal: &Arc<Principal>,
    command: &Command,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    if principal.is_admin() {
        return Ok(());
    }
    let links = match command {
        Command::Append(append) => {
            let stream_of = |index: u32| &append.targets[index as usize].stream;
            collect(
                append
                    .events
                    .iter()
                    .map(|(index, event)| (stream_of(*index), event)),
            )
        }
        Command::Project(step) => {
            collect(step.emitted.iter().map(|(stream, event)| (stream, event)))
        }
        // Only administrators can import, and the other commands contain no events from their
        // author.
        Command::Import(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Housekeeping(_) => return Ok(()),
    };
    if links.is_empty() {
        return Ok(());
    }
    // Rare, and boxed so that it does not enlarge the future of every append.
    Box::pin(check_targets(log, author, principal, Arc::new(links), wait)).await
}

async fn check_targets(
    log: &Log,
    author: Author<'_>,
    principal: &Arc<Principal>,
    links: Arc<BTreeMap<StreamName, LinksToStream>>,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    let find = || {
        let store = log.store().clone();
        let principal = principal.clone();
        let links = links.clone();
        blocking(move || first_bad_link(&store, &principal, &links))
    };
    let mut bad_link = find().await?;
    if bad_link.is_some() {
        // This node may lack the event, or the permission, that another node has acknowledged.
        wait.for_earlier_appends(log).await?;
        bad_link = find().await?;
    }
    match bad_link {
        None => Ok(()),
        Some(BadLink::Unreadable(stream)) => Err(denied(
            log,
            author,
            &stream,
            Permission::Read,
            "a link needs the permission to read its target",
        )),
        Some(BadLink::Dangling(stream, revision)) => {
            let why = format!(
                "a link points to revision {revision}, which {stream} does not have. Only administrators may \
                 link to an event that does not exist"
            );
            Err(Failure::invalid("data", why))
        }
    }
}

/// Groups the links among these events by their target stream. A link that cannot be parsed never
/// resolves, and is skipped.
fn collect<'a>(
    events: impl Iterator<Item = (&'a StreamName, &'a Event)> + Clone,
) -> BTreeMap<StreamName, LinksToStream> {
    let mut links = BTreeMap::new();
    for (_, event) in events.clone() {
        if event.event_type().as_str() == EventType::LINK
            && let Some((revision, stream)) = link_target(event.data())
        {
            let to_stream = links.entry(stream).or_insert(LinksToStream {
                highest: revision,
                added: 0,
            });
            to_stream.highest = to_stream.highest.max(revision);
        }
    }
    if !links.is_empty() {
        for (stream, _) in events {
            if let Some(to_stream) = links.get_mut(stream) {
                to_stream.added += 1;
            }
        }
    }
    links
}

/// Returns the first link that the principal may not write. Blocking.
fn first_bad_link(
    store: &Store,
    principal: &Principal,
    links: &BTreeMap<StreamName, LinksToStream>,
) -> Result<Option<BadLink>, Failure> {
    for (stream, to_stream) in links {
        // Read the length first, so that the permission is at least as recent as the events it
        // covers.
        let head = store.head(stream).map_err(|error| broken(&error))?;
        if stream.is_virtual() || !permits(store, principal, Permission::Read, stream)? {
            return Ok(Some(BadLink::Unreadable(stream.clone())));
        }
        let length = Revision::after(head.last).get() + to_stream.added;
        // A tombstoned stream accepts no more events and returns none.
        if to_stream.highest.get() >= length && !head.tombstoned {
            return Ok(Some(BadLink::Dangling(stream.clone(), to_stream.highest)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
