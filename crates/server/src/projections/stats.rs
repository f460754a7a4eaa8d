//! Counters of the runner of a projection.

use std::sync::atomic::{AtomicU64, Ordering};

/// Numbers of one projection since this node began to run it.
#[derive(Default)]
pub(crate) struct Stats {
    /// Events that were folded.
    pub(crate) events: Tally,
    /// Events that were emitted.
    pub(crate) emitted: Tally,
    /// Steps that were carried out.
    pub(crate) steps: Tally,
    /// CPU time in engines.
    pub(crate) engine_micros: Tally,
    /// Times an engine ended while it folded.
    pub(crate) engines_killed: Tally,
    /// Operations of an inline projection that did nothing, outside `apply`.
    pub(crate) missed: Tally,
}

/// A number that only grows.
#[derive(Default)]
pub(crate) struct Tally(AtomicU64);

impl Tally {
    pub(super) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
