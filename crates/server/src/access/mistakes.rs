//! Seeded bugs about rights, for the fault suite (`annals_core::seeded`).

use std::collections::HashSet;
use std::sync::LazyLock;

use annals_core::seeded::{self, Bug};
use annals_core::{Command, Principal, Right, Role, StreamName};
use parking_lot::Mutex;

use super::Caller;
use crate::context::Context;
use crate::status::Failure;

static HAD: LazyLock<Mutex<HashSet<(String, String)>>> = LazyLock::new(Mutex::default);

/// S27: returns true if this was ever allowed.
pub(super) fn once_had(principal: &Principal, right: Right, stream: &StreamName) -> bool {
    seeded::is(Bug::S27) && right == Right::Read && HAD.lock().contains(&place(principal, stream))
}

/// S27: remembers that this is allowed now.
pub(super) fn remember(principal: &Principal, right: Right, stream: &StreamName) {
    if seeded::is(Bug::S27) && right == Right::Read {
        HAD.lock().insert(place(principal, stream));
    }
}

fn place(principal: &Principal, stream: &StreamName) -> (String, String) {
    (principal.name.clone(), stream.to_string())
}

impl Context {
    /// S26: authorizes a command by what this node knows. Returns true if `apply` is then not asked.
    pub(crate) fn authorizes_without_apply(&self, caller: &Caller, command: &Command) -> Result<bool, Failure> {
        if !seeded::is(Bug::S26) {
            return Ok(false);
        }
        match command {
            Command::Append(append) => {
                for target in &append.targets {
                    let right = if target.role == Role::Write { Right::Write } else { Right::Read };
                    self.permit(caller, right, &target.stream)?;
                }
            }
            Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => {
                self.permit(caller, Right::Delete, stream)?;
            }
            Command::For { .. } | Command::Import(_) | Command::Project(_) | Command::Housekeeping(_) => {}
        }
        Ok(true)
    }
}
