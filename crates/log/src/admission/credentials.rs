//! Keeps API keys from creating credentials.
//!
//! A key that could create an account, set a password, add a key or define an identity provider would
//! give access that outlives its own expiry and revocation. So a caller with a key changes none of the
//! streams that determine who can authenticate, even as an administrator. The rule is in the gate
//! because an administrator can also append to these streams directly, or import them.

use annals_core::system_streams::{self, StreamKind};
use annals_core::{Command, Role, StreamName};

use super::author::Author;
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
        let why = "an API key cannot change accounts or identity providers";
        self.audit.denied(caller, operation, object, why);
        Err(Failure::KeyNotAllowed)
    }
}

/// Checks that the command of a caller with an API key changes no account and no identity provider.
///
/// # Errors
/// [`Failure::KeyNotAllowed`].
pub(super) fn check(log: &Log, author: Author<'_>, command: &Command) -> Result<(), Failure> {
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
        // A projection writes no system stream, and the other commands name no stream.
        Command::Project(_) | Command::For { .. } | Command::Housekeeping(_) => Ok(()),
    }
}

fn check_stream(log: &Log, caller: &Caller, stream: &StreamName) -> Result<(), Failure> {
    if !stream.is_system() {
        return Ok(());
    }
    // Metadata can truncate the stream that it describes.
    let described = stream.described();
    let subject = described.as_ref().unwrap_or(stream);
    let kind = system_streams::kind_of(subject.as_str());
    if matches!(kind, Some(StreamKind::Account | StreamKind::Provider)) {
        log.reject_key(caller, "streams:write", stream.as_str())?;
    }
    Ok(())
}
