//! Protects the accounts that the users file declares.
//!
//! The leader would revert any other change within a second. Rejecting it here, whichever API it
//! comes from, keeps the caller from mistaking it for a success.

use annals_core::access::ACCOUNT_PREFIX;
use annals_core::{Command, Role, StreamName};

use super::author::Author;
use crate::caller::{Caller, IdentityKind};
use crate::failure::Failure;
use crate::handle::Log;

/// Checks that a command changes no declared account, unless it applies the users file.
///
/// # Errors
/// [`Failure::Invalid`].
pub(super) fn check(log: &Log, author: Author<'_>, command: &Command) -> Result<(), Failure> {
    if let Some(Caller::Known(identity)) = author.caller()
        && matches!(identity.kind, IdentityKind::UsersFile)
    {
        return Ok(());
    }
    match command {
        Command::Append(append) => {
            for target in &append.targets {
                if target.role == Role::Write {
                    check_stream(log, &target.stream)?;
                }
            }
            Ok(())
        }
        Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => {
            check_stream(log, stream)
        }
        Command::Import(import) => {
            for imported in &import.events {
                check_stream(log, &imported.stream)?;
            }
            Ok(())
        }
        // A projection writes no account, and the other commands name no stream.
        Command::Project(_) | Command::Housekeeping(_) => Ok(()),
    }
}

fn check_stream(log: &Log, stream: &StreamName) -> Result<(), Failure> {
    match stream.as_str().strip_prefix(ACCOUNT_PREFIX) {
        Some(login) if log.principals.is_declared(login) => Err(Failure::invalid(
            "login_name",
            format!(
                "the account {login} is declared in the server's `users_file`: change it there, or \
                 remove it from that file first"
            ),
        )),
        Some(_) | None => Ok(()),
    }
}
