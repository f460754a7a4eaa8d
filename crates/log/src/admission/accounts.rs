//! The generic operations that the streams of accounts and identity providers allow.
//!
//! These streams determine who can authenticate. Their components check each change, for example that an
//! administrator remains. An operation that works on any stream would bypass those checks.
//!
//! | stream | append | delete, tombstone | metadata | redact |
//! |---|---|---|---|---|
//! | `$user-<login>` | yes | no | no | all but the latest event |
//! | `$users` | yes | no | yes, without retention | no |
//! | `$providers`, `$identity-<name>` | no | no | no | no |
//!
//! The table of system streams closes the last row to all writes. An account's stream takes no metadata
//! at all, because its deletion is metadata, which any later metadata would undo.
//!
//! An import copies history, including soft deletes and metadata. Accounts therefore do not depend on these
//! rules: they are read and listed whatever their retention, and a scavenge skips their latest event.

use annals_core::system_streams::{self, StreamKind, names};
use annals_core::{Command, Metadata, StreamName};

use super::author::Author;
use crate::failure::Failure;

/// Checks that a caller's command follows the rules at the top of this module. For redactions, see
/// [`forbids_redaction`].
///
/// # Errors
/// [`Failure::Invalid`].
pub(super) fn check(author: Author<'_>, command: &Command) -> Result<(), Failure> {
    let Author::Caller(_) = author else {
        return Ok(());
    };
    match command {
        Command::Append(append) => {
            for (target, event) in &append.events {
                let stream = &append.targets[*target as usize].stream;
                if let Some(described) = stream.described() {
                    check_metadata(&described, event.data())?;
                }
            }
            Ok(())
        }
        Command::Delete { stream, .. } => check_deletion(stream),
        // The table of system streams permits no tombstone in these streams.
        Command::Tombstone { .. } | Command::Import(_) => Ok(()),
        // No caller may propose these.
        Command::Project(_) | Command::Housekeeping(_) => Ok(()),
    }
}

/// True if no event of the stream may be redacted. The earlier events of an account may, because they
/// have a person's name.
pub(super) fn forbids_redaction(stream: &str) -> bool {
    stream == names::ACCOUNTS || system_streams::kind_of(stream) == Some(StreamKind::Provider)
}

fn belongs_to_accounts(stream: &StreamName) -> bool {
    system_streams::kind_of(stream.as_str()) == Some(StreamKind::Account)
}

fn check_deletion(stream: &StreamName) -> Result<(), Failure> {
    let described = stream.described();
    if !belongs_to_accounts(described.as_ref().unwrap_or(stream)) {
        return Ok(());
    }
    let why = format!(
        "{stream} cannot be deleted or expire. To delete an account, run `annals user delete`"
    );
    Err(Failure::invalid("stream", why))
}

fn check_metadata(stream: &StreamName, json: &[u8]) -> Result<(), Failure> {
    if !belongs_to_accounts(stream) {
        return Ok(());
    }
    if stream.as_str() != names::ACCOUNTS {
        let why = format!("{stream} is the stream of an account, and cannot have metadata");
        return Err(Failure::invalid("stream", why));
    }
    if Metadata::parse(json).has_retention() {
        return check_deletion(stream);
    }
    Ok(())
}
