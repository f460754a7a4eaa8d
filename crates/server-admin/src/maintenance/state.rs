//! The maintenance state of a node: whether it serves, is being drained, or is drained.

use std::time::Instant;

use parking_lot::Mutex;

/// The maintenance state of a node.
#[derive(Default)]
pub(crate) struct Maintenance {
    /// One drain or resumption at a time.
    pub(super) turn: tokio::sync::Mutex<()>,
    pub(super) state: Mutex<DrainState>,
}

#[derive(Clone, Copy, Default)]
pub(super) enum DrainState {
    /// The node serves, and needs no lease.
    #[default]
    Serving,
    /// The node has the lease, or tries to get it.
    Draining,
    /// The node is drained.
    Drained {
        priority: i32,
        lease_seconds: u32,
        /// `None` if the drain needs no lease.
        renew_at: Option<Instant>,
    },
}

impl Maintenance {
    /// Returns true if the node is drained.
    pub(crate) fn is_drained(&self) -> bool {
        matches!(*self.state.lock(), DrainState::Drained { .. })
    }

    pub(super) fn set(&self, state: DrainState) {
        *self.state.lock() = state;
    }
}
