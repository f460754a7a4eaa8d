//! The state of a session as a running statement sees it.
//!
//! A statement runs on another thread, so it works on a copy. The session applies its calls of
//! `set_config` before it sends the rows that they returned.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use super::command::Scope;
use super::{Session, Variables};
use crate::engine::Error;
use crate::engine::catalog::SessionState;

/// The most calls of `set_config` that may wait for the session.
const ASSIGNMENTS_MAX: usize = 1000;

/// A copy of the session's variables and cursors for one statement.
pub(super) struct StatementState {
    cursors: Vec<String>,
    variables: Variables,
    /// The calls of `set_config` that the session has yet to apply.
    assignments: Mutex<Vec<Assignment>>,
}

struct Assignment {
    name: String,
    value: String,
    scope: Scope,
}

impl SessionState for StatementState {
    fn cursors(&self) -> Vec<String> {
        self.cursors.clone()
    }

    fn variables(&self) -> Vec<(String, String)> {
        self.variables.show_all()
    }

    fn set_config(&self, name: &str, value: &str, is_local: bool) -> Result<String, Error> {
        let mut changed = self.variables.clone();
        changed.set(name, Some(value))?;

        let mut assignments = self.assignments.lock();
        if assignments.len() == ASSIGNMENTS_MAX {
            let message =
                format!("a statement may call set_config at most {ASSIGNMENTS_MAX} times");
            return Err(Error::new("54000", message));
        }
        assignments.push(Assignment {
            name: name.to_owned(),
            value: value.to_owned(),
            scope: if is_local {
                Scope::Local
            } else {
                Scope::Session
            },
        });
        Ok(changed.show(name)?.1)
    }
}

impl fmt::Debug for StatementState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StatementState").finish_non_exhaustive()
    }
}

impl Session {
    /// Copies the state for a statement that is about to start.
    pub(super) fn statement_state(&self) -> Arc<StatementState> {
        let cursors = self.portals.keys().filter(|name| !name.is_empty());
        Arc::new(StatementState {
            cursors: cursors.cloned().collect(),
            variables: Variables::clone(&self.variables),
            assignments: Mutex::default(),
        })
    }

    /// Applies the calls of `set_config` that a statement has made so far.
    pub(super) fn apply_assignments(&mut self, state: &StatementState) -> Result<(), Error> {
        let assignments = std::mem::take(&mut *state.assignments.lock());
        for Assignment { name, value, scope } in assignments {
            self.set(&name, Some(&value), scope)?;
        }
        Ok(())
    }
}
