//! What a statement does about states that are newer than its position.

use std::sync::Arc;

use annals_client::Client;
use annals_client::select::{StateQuery, Summary};
use futures::{StreamExt, TryStreamExt, stream};

use super::state_reads::StateMemory;
use super::{Definition, Page, Pages, Snapshot};
use crate::engine::error::{Error, Result, code};

/// The memory for the pages of one kept select, in bytes.
const KEPT_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Default)]
pub(crate) enum NewerStates {
    /// Nothing depends on the position.
    Accept,
    /// The position can move. The request is set once the attempt has to end.
    Restart(Option<Restart>),
    #[default]
    Reject,
}

/// What the next attempt of a statement needs.
#[derive(Debug)]
pub(crate) struct Restart {
    /// Its least position.
    pub(crate) position: u64,
    /// The projections whose states are copied before its position is fixed.
    pub(crate) to_copy: Vec<Arc<Definition>>,
}

pub(crate) fn newer_states_error(projection: &str) -> Error {
    let message = format!("the states of {projection} are newer than the statement's position");
    Error::new(code::SERIALIZATION_FAILURE, message).with_hint(
        "Try again. In a REPEATABLE READ transaction, read the states first, or add AS OF annals_position().",
    )
}

impl Snapshot {
    /// True if the statement may use states that reflect the log up to this position.
    pub(super) fn accepts_states(&self, as_of: u64) -> bool {
        as_of <= self.latest || matches!(*self.newer_states.lock(), NewerStates::Accept)
    }

    pub(crate) fn may_restart(&self) -> bool {
        matches!(*self.newer_states.lock(), NewerStates::Restart(None))
    }

    /// Has no effect if the position cannot move. The caller must end the attempt in either case.
    pub(crate) fn request_restart(&self, restart: Restart) {
        if let NewerStates::Restart(request @ None) = &mut *self.newer_states.lock() {
            *request = Some(restart);
        }
    }

    /// Fixes the position for good. Returns false if a restart was requested before.
    pub(crate) fn forbid_restart(&self) -> bool {
        let mut policy = self.newer_states.lock();
        match *policy {
            NewerStates::Restart(Some(_)) => return false,
            NewerStates::Restart(None) => *policy = NewerStates::Reject,
            NewerStates::Accept | NewerStates::Reject => {}
        }
        true
    }

    pub(crate) fn take_restart(&self) -> Option<Restart> {
        match &mut *self.newer_states.lock() {
            NewerStates::Restart(request) => request.take(),
            NewerStates::Accept | NewerStates::Reject => None,
        }
    }
}

/// A select whose snapshot was taken by an earlier attempt.
pub(super) struct KeptSelect {
    query: StateQuery,
    /// The columns of its pages.
    indexes: Vec<usize>,
    summary: Summary,
    pages: Vec<Page>,
    /// `None` if `pages` has all rows.
    rest: Option<Rest>,
}

/// The pages of a select that were not read ahead.
struct Rest {
    /// They can be read once.
    pages: Option<Pages>,
    /// The unread pages would block other requests.
    _connection: Arc<Client>,
}

impl KeptSelect {
    /// Reads a select ahead, as far as the memory allows.
    pub(super) async fn read(
        snapshot: &Snapshot,
        query: StateQuery,
        indexes: Vec<usize>,
        (summary, mut pages): (Summary, Pages),
    ) -> Result<Self> {
        let mut kept = KeptSelect {
            query,
            indexes,
            summary,
            pages: Vec::new(),
            rest: None,
        };
        if !kept.read_ahead(&mut pages, &snapshot.states.memory).await? {
            kept.rest = Some(Rest {
                pages: Some(pages),
                _connection: Arc::clone(&snapshot.connection),
            });
        }
        Ok(kept)
    }

    /// Returns true if it has read all pages.
    async fn read_ahead(&mut self, pages: &mut Pages, memory: &StateMemory) -> Result<bool> {
        let mut total = 0;
        while let Some(page) = pages.try_next().await? {
            let bytes: usize = page.1.iter().map(|it| it.get_array_memory_size()).sum();
            self.pages.push(page);
            total += bytes;
            if total > KEPT_BYTES_MAX || !memory.reserve(bytes) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn is_open(&self) -> bool {
        self.rest.as_ref().is_some_and(|rest| rest.pages.is_some())
    }

    /// Returns its rows, if it is the same select and they are still available.
    pub(super) fn replay(
        &mut self,
        query: &StateQuery,
        indexes: &[usize],
    ) -> Option<(Summary, Pages)> {
        if self.query != *query || self.indexes != indexes {
            return None;
        }
        let rest = match &mut self.rest {
            Some(rest) => rest.pages.take()?,
            None => stream::empty().boxed(),
        };
        let pages = stream::iter(self.pages.clone()).map(Ok).chain(rest);
        Some((self.summary.clone(), pages.boxed()))
    }
}
