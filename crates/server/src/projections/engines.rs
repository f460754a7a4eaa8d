//! The part of the server's state that projections have: engine processes, and numbers of what runs.

use std::collections::HashMap;
use std::num::NonZero;
use std::sync::{Arc, Weak};

use annals_core::Revision;
use annals_core::projection::Id;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::host::EngineHost;
use super::source::SourceFilter;
use super::stats::Stats;

/// Engine processes that projections share. A projection that has ended one has its own.
const ENGINES_MAX: usize = 4;
/// Queries that run on a node at once, each with a process of its own.
pub(crate) const QUERIES_MAX: usize = 2;

/// The projections that this node runs, and its engines.
pub(crate) struct Engines {
    /// Each lives as long as a projection uses it.
    shared: Mutex<Vec<Weak<EngineHost>>>,
    /// Scripts are checked one at a time, in a process of their own: one that hangs holds up no projection.
    pub(super) checks: Semaphore,
    pub(super) queries: Arc<Semaphore>,
    pub(super) running: Mutex<HashMap<Id, Arc<Stats>>>,
    /// Saves those who wait for a projection from parsing its definition each time.
    pub(super) sources: Mutex<HashMap<Id, CachedSource>>,
}

/// The part of a definition by which its source is read.
#[derive(Clone)]
pub(super) struct CachedSource {
    pub(super) definition: Revision,
    pub(super) filter: Arc<SourceFilter>,
    pub(super) run_as: Option<String>,
}

impl Default for Engines {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Engines {
            shared: Mutex::new(std::iter::repeat_with(Weak::new).take(processors.min(ENGINES_MAX)).collect()),
            checks: Semaphore::new(1),
            queries: Arc::new(Semaphore::new(QUERIES_MAX)),
            running: Mutex::default(),
            sources: Mutex::default(),
        }
    }
}

impl Engines {
    /// Returns all shared engines, in the order in which this projection takes them.
    pub(super) fn shared(&self, id: Id) -> Vec<Arc<EngineHost>> {
        let host = |slot: &mut Weak<EngineHost>| {
            let host = slot.upgrade().unwrap_or_default();
            *slot = Arc::downgrade(&host);
            host
        };
        let mut hosts: Vec<_> = self.shared.lock().iter_mut().map(host).collect();
        let first = id.get() as usize % hosts.len();
        hosts.rotate_left(first);
        hosts
    }

    /// Returns the numbers of a projection if this node runs it.
    pub(crate) fn stats(&self, id: Id) -> Option<Arc<Stats>> {
        self.running.lock().get(&id).cloned()
    }
}
