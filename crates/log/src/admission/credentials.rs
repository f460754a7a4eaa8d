//! Keeps API keys from creating credentials, and from hiding what they have done.
//!
//! A key that could create an account, set a password, add a key or define an identity provider would
//! give access that outlives its own expiry and revocation. So a caller with a key changes none of the
//! streams that determine who can authenticate, even as an administrator. Neither does it change the
//! audit trail, which shows what a leaked key was used for. The rule is in the gate because an
//! administrator can also append to these streams directly, import them, or redact their events.

use annals_core::erasure::{Change, EVENTS_MAX, Rejection};
use annals_core::system_streams::{self, StreamKind};
use annals_core::{Command, Housekeeping, Position, Role, StreamName};

use super::author::Author;
use super::wait::Wait;
use crate::blocking::blocking;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::handle::Log;

impl Log {
    /// Checks that a caller has not authenticated with an API key. The gate enforces this too; a
    /// handler calls it to reject a request before it hashes or verifies a password.
    ///
    /// # Errors
    /// [`Failure::KeyNotAllowed`], which is audited.
    pub fn reject_key(
        &self,
        caller: &Caller,
        operation: &str,
        object: &str,
    ) -> Result<(), Failure> {
        if !caller.used_key() {
            return Ok(());
        }
        let why = "an API key cannot change accounts, identity providers or the audit trail";
        self.audit.denied(caller, operation, object, why);
        Err(Failure::KeyNotAllowed)
    }
}

/// Checks that the command of a caller with an API key changes no account, no identity provider, no
/// session and no audit entry.
///
/// # Errors
/// [`Failure::KeyNotAllowed`], or a failure to find the events of a redaction.
pub(super) async fn check(
    log: &Log,
    author: Author<'_>,
    command: &Command,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    let Some(caller) = author.caller().filter(|caller| caller.used_key()) else {
        return Ok(());
    };
    match command {
        Command::Append(append) => {
            for target in &append.targets {
                if target.role == Role::Write {
                    check_stream(log, caller, &target.stream)?;
                }
            }
            Ok(())
        }
        Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => {
            check_stream(log, caller, stream)
        }
        Command::Import(import) => {
            for imported in &import.events {
                check_stream(log, caller, &imported.stream)?;
            }
            Ok(())
        }
        Command::Housekeeping(housekeeping) => match housekeeping {
            // Rare, and boxed so that it does not enlarge the future of every append.
            Housekeeping::Erasure(change) => {
                Box::pin(check_erasure(log, caller, change, wait)).await
            }
            // A scavenge removes only events that are already deleted or expired.
            Housekeeping::StartScavenge { .. }
            | Housekeeping::Reclaim(_)
            | Housekeeping::Expire { .. }
            | Housekeeping::StopScavenge { .. } => Ok(()),
            // These change none of the protected streams.
            Housekeeping::ChangeProjection(_)
            | Housekeeping::AllocateNode { .. }
            | Housekeeping::AcquireLease(_)
            | Housekeeping::ReleaseLease { .. }
            | Housekeeping::RaiseClusterVersion { .. } => Ok(()),
        },
        // The check of permissions has rejected these for every author with a caller.
        Command::Project(_) => Ok(()),
    }
}

async fn check_erasure(
    log: &Log,
    caller: &Caller,
    change: &Change,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    let positions = match change {
        Change::Start(request) => {
            for stream in &request.subject.streams {
                check_stream(log, caller, stream)?;
            }
            &request.subject.events
        }
        Change::Redact { positions, .. } => positions,
        // A hold removes nothing.
        Change::PlaceHold(_) | Change::LiftHold(_) => return Ok(()),
    };

    // The check of the content rejects a longer list.
    let positions: Vec<Position> = positions.iter().take(EVENTS_MAX).copied().collect();
    // This node may lack events that the caller has seen.
    log.node.read_barrier(wait.limits.outcome).await?;
    let store = log.store().clone();
    let streams = blocking(move || {
        let mut streams = Vec::new();
        for at in positions {
            let Some(record) = store.local_record(at)? else {
                return Err(Failure::from(Rejection::NoEvent { position: at.get() }));
            };
            streams.push(record.stream_name());
        }
        Ok(streams)
    })
    .await?;
    for stream in &streams {
        check_stream(log, caller, stream)?;
    }
    Ok(())
}

fn check_stream(log: &Log, caller: &Caller, stream: &StreamName) -> Result<(), Failure> {
    if !stream.is_system() {
        return Ok(());
    }
    // Metadata can truncate the stream that it describes.
    let described = stream.described();
    let subject = described.as_ref().unwrap_or(stream);
    let kind = system_streams::kind_of(subject.as_str());
    if matches!(
        kind,
        Some(StreamKind::Account | StreamKind::Provider | StreamKind::Session | StreamKind::Audit)
    ) {
        log.reject_key(caller, "streams:write", stream.as_str())?;
    }
    Ok(())
}
