//! The origin of the events of an admitted command ([`annals_core::origin`]).
//!
//! Every command that a caller causes names that caller, also if a component proposes it with its own
//! permissions. No handler passes an author, so none can forget or forge it.

use std::sync::Arc;

use annals_core::origin::SaltSeed;
use annals_core::{Command, Principal};
use uuid::Uuid;

use super::author::Author;
use crate::handle::Log;

/// Returns the principal for a command that the gate has authorized completely. It has the name of the
/// caller, if there is one.
pub(super) fn vouched(author: Author<'_>) -> Arc<Principal> {
    Principal::vouched(author.caller().map_or("", |caller| caller.name()))
}

/// Draws the seed of the salts, if this node salts events and the command has content or audit entries.
pub(super) fn seed_for(log: &Log, command: &Command, is_audited: bool) -> Option<SaltSeed> {
    if !log.settings.salts_events {
        return None;
    }
    let has_content = match command {
        Command::Append(_) | Command::Import(_) | Command::Project(_) => true,
        Command::Delete { .. } | Command::Tombstone { .. } | Command::Housekeeping(_) => false,
    };
    if has_content || is_audited {
        Some(SaltSeed(Uuid::new_v4().into_bytes()))
    } else {
        None
    }
}
