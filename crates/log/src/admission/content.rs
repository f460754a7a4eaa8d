//! Validation of the events that the server itself interprets: default permissions, policies, naming
//! conventions, schemas, the metadata of streams, snapshots and timers.
//!
//! An event that the server could not use later is rejected now, so that it is not silently ignored.

use std::sync::Once;

use annals_core::access::policies::STREAM as POLICIES;
use annals_core::access::{Defaults, SETTINGS};
use annals_core::conventions::STREAM as CONVENTIONS;
use annals_core::system_streams::metadata_keys::THROUGH;
use annals_core::system_streams::names::SCHEMAS;
use annals_core::{
    Acl, Append, Command, Event, Housekeeping, Permission, Revision, StreamName, metadata, snapshot,
};
use annals_reading::verdict;
use annals_store::TimerWriter;

use super::author::Author;
use super::wait::Wait;
use super::{conventions, erasure, policies, schemas, timers};
use crate::blocking::blocking;
use crate::failure::Failure;
use crate::handle::Log;

/// Checks the content of a command.
///
/// # Errors
/// [`Failure::Invalid`], or [`Failure::AccessDenied`] for a snapshot.
pub(super) async fn check(
    log: &Log,
    author: Author<'_>,
    command: &Command,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Append(append) => {
            super::conditions::check(append)?;
            let has_system_stream = append
                .targets
                .iter()
                .any(|target| target.stream.is_system());
            if !has_system_stream {
                return Ok(());
            }
            let writer = if matches!(author, Author::Timer { .. }) {
                TimerWriter::Server
            } else {
                TimerWriter::Application
            };
            for (target, event) in &append.events {
                let stream = &append.targets[*target as usize].stream;
                check_settings(stream, event)?;
                timers::check_event(stream, event, writer)?;
                if stream.as_str() == SETTINGS {
                    Box::pin(policies::check_defaults(log, author, stream, event, wait)).await?;
                }
                if stream.as_str() == POLICIES {
                    Box::pin(policies::check_document(event)).await?;
                }
                if stream.as_str() == CONVENTIONS {
                    conventions::check_document(event)?;
                }
                if stream.as_str() == SCHEMAS {
                    Box::pin(schemas::check_document(event)).await?;
                }
                if stream.is_metastream() {
                    check_metadata_size(author, event)?;
                    erasure::check_metadata(stream, event)?;
                    policies::check_retention(stream, event)?;
                    Box::pin(policies::check_metadata(log, author, stream, event, wait)).await?;
                    check_metadata_keys(author, stream, event)?;
                }
            }
            // Rare, and boxed so that it does not enlarge the future of every append.
            Box::pin(check_snapshots(log, author, append, wait)).await
        }
        // Imported metadata is history, and is kept as it was, unless it hides a document that stays in force.
        // Imported snapshots may precede their events; one that is ahead of its stream is never used.
        Command::Import(import) => {
            Box::pin(erasure::check_import(log, import)).await?;
            for imported in &import.events {
                check_settings(&imported.stream, &imported.event)?;
                erasure::check_metadata(&imported.stream, &imported.event)?;
                policies::check_retention(&imported.stream, &imported.event)?;
                if imported.revision != Some(Revision::TOMBSTONE) {
                    timers::check_event(&imported.stream, &imported.event, TimerWriter::Server)?;
                }
                if imported.stream.as_str() == POLICIES {
                    Box::pin(policies::check_document(&imported.event)).await?;
                }
                if imported.stream.as_str() == CONVENTIONS {
                    conventions::check_document(&imported.event)?;
                }
                if imported.stream.as_str() == SCHEMAS {
                    Box::pin(schemas::check_imported(&imported.event)).await?;
                }
            }
            Ok(())
        }
        Command::Housekeeping(Housekeeping::Erasure(change)) => {
            Box::pin(erasure::check_change(log, change, wait)).await
        }
        // A projection step writes neither settings nor snapshots, and the other commands have no
        // events.
        Command::Project(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Housekeeping(_) => Ok(()),
    }
}

fn check_settings(stream: &StreamName, event: &Event) -> Result<(), Failure> {
    if stream.as_str() != SETTINGS {
        return Ok(());
    }
    Defaults::check(event.data())
        .map_err(|why| Failure::invalid("data", format!("{SETTINGS}: {why}")))
}

/// Rejects a caller's metadata if it is too large. Components are exempt, because they add to the metadata that they
/// find.
fn check_metadata_size(author: Author<'_>, event: &Event) -> Result<(), Failure> {
    if !matches!(author, Author::Caller(_)) {
        return Ok(());
    }
    metadata::check_size(event).map_err(|why| Failure::invalid("data", why))
}

/// Rejects a caller's metadata if a part of it would be ignored. Components are exempt, because they keep
/// the keys that they find, also those from an import.
fn check_metadata_keys(
    author: Author<'_>,
    metastream: &StreamName,
    event: &Event,
) -> Result<(), Failure> {
    let (Author::Caller(_), Some(stream)) = (author, metastream.described()) else {
        return Ok(());
    };
    Acl::check_metadata(event.data()).map_err(|why| Failure::invalid("data", why))?;
    metadata::check(&stream, event.data())
        .map_err(|why| Failure::invalid("data", why.to_string()))?;

    // A response has no field for a warning. It is logged only once, because any account can cause it.
    static WARNING: Once = Once::new();
    if metadata::has_key(event.data(), metadata::CACHE_CONTROL) {
        WARNING.call_once(|| {
            tracing::warn!(
                "a client has set $cacheControl on a stream, which has no effect in Annals"
            );
        });
    }
    Ok(())
}

/// Rejects snapshots that could never be used, because they do not state the last revision that they
/// cover. Also rejects a snapshot that is ahead of its
/// stream, because it would hide the next event.
async fn check_snapshots(
    log: &Log,
    author: Author<'_>,
    append: &Append,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    for (index, target) in (0u32..).zip(&append.targets) {
        if target.role != annals_core::Role::Write {
            continue;
        }
        let Some(stream) = target.stream.snapshot_of() else {
            continue;
        };

        // Find the highest revision that the snapshots for this stream claim to cover.
        let mut highest = None;
        for (_, event) in append.events.iter().filter(|(target, _)| *target == index) {
            let through = snapshot::through(event.metadata()).ok_or_else(|| {
                let why = format!(
                    "the metadata of a snapshot must be JSON with the last stream revision that it \
                     covers, such as {{\"{THROUGH}\": 1999}}"
                );
                Failure::invalid("metadata", why)
            })?;
            highest = highest.max(Some(through));
        }
        let Some(through) = highest else { continue };

        // `apply` checks the permission too, but the next error would reveal the length of the stream.
        if let Some(caller) = author.caller() {
            let principal = log.principal(caller)?;
            let verdict = verdict(log.store(), &principal, Permission::Write, &target.stream)?;
            if !verdict.is_allowed {
                let why = format!(
                    "a snapshot needs $r, $w, $d and $mw on its stream, or $r, $w and the group \
                     $snapshots; {verdict}"
                );
                return Err(log.denied(caller, &target.stream, Permission::Write, &why));
            }
        }

        erasure::check_snapshot(log, &stream).await?;

        // The snapshot must not be ahead of its stream. This node may lag, so catch up before
        // rejecting.
        if through.get() >= length_after(log, append, &stream).await? {
            wait.for_earlier_appends(log).await?;
            if through.get() >= length_after(log, append, &stream).await? {
                let why =
                    format!("the snapshot covers revision {through}, which {stream} does not have");
                return Err(Failure::invalid("metadata", why));
            }
        }
    }
    Ok(())
}

/// Returns a lower bound of the stream's length after the append is applied.
async fn length_after(log: &Log, append: &Append, stream: &StreamName) -> Result<u64, Failure> {
    let index = (0u32..)
        .zip(&append.targets)
        .find(|(_, target)| target.stream == *stream)
        .map(|(index, _)| index);
    let added = append
        .events
        .iter()
        .filter(|(target, _)| Some(*target) == index)
        .count();
    let store = log.store().clone();
    let stream = stream.clone();
    let head = blocking(move || store.head(&stream)).await?;
    Ok(Revision::after(head.last).get() + added as u64)
}

#[cfg(test)]
mod tests;
