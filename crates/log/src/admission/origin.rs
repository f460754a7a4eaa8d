//! Wraps an admitted command with the origin of its events ([`annals_core::origin`]).
//!
//! Every command that a caller causes names that caller, also if a component proposes it with its own
//! permissions. No handler passes an author, so none can forget or forge it.

use annals_core::origin::SaltSeed;
use annals_core::{Command, Principal};
use uuid::Uuid;

use super::author::Author;
use crate::handle::Log;

/// Returns a command for which `apply` checks the permissions of a principal.
pub(super) fn checked(log: &Log, principal: Principal, command: Command) -> Command {
    Command::For {
        principal,
        seed: seed_for(log, &command),
        command: Box::new(command),
    }
}

/// Returns a command that the gate has authorized completely. It is wrapped only if there is an origin
/// to record.
#[inline]
pub(super) fn vouched(log: &Log, author: Author<'_>, command: Command) -> Command {
    let name = author.caller().map_or("", |caller| caller.name());
    if name.is_empty() && !log.settings.salts_events {
        return command;
    }
    let seed = seed_for(log, &command);
    let has_origin = !name.is_empty() || seed.is_some();
    if !has_origin {
        return command;
    }
    Command::For {
        principal: Principal::vouched(name),
        seed,
        command: Box::new(command),
    }
}

/// Draws the seed of the salts, if this node salts events and the command has content.
fn seed_for(log: &Log, command: &Command) -> Option<Box<SaltSeed>> {
    if !log.settings.salts_events {
        return None;
    }
    match command {
        Command::Append(_) | Command::Import(_) | Command::Project(_) => {
            Some(Box::new(SaltSeed(Uuid::new_v4().into_bytes())))
        }
        Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::For { .. }
        | Command::Housekeeping(_) => None,
    }
}
