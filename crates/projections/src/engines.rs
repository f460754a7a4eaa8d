//! A node's engine processes, and what it keeps in memory about its projections.
//!
//! Every engine process belongs to a slot of a pool or to an [`EngineTurn`], so a node has at most
//! [`PROCESSES_MAX`] of them. No single account can take all turns.

use std::collections::HashMap;
use std::num::NonZero;
use std::sync::Arc;

use annals_core::Revision;
use annals_core::projection::Id;
use annals_log::Failure;
use parking_lot::Mutex;

use crate::host::{EngineHost, HostPool};
use crate::settings::Settings;
use crate::source::SourceFilter;
use crate::stats::Stats;
use crate::supervisor::Supervisor;
use crate::turns::{Turn, Turns};

/// Engine processes that projections share. The quarantine, for projections that have crashed one, has as
/// many again.
const ENGINES_MAX: usize = 4;
/// Queries that run on a node at once, each with a process of its own.
pub const QUERIES_MAX: usize = 4;
/// Queries of one account that run on a node at once. Without authentication, all callers are one account.
pub const QUERIES_PER_ACCOUNT_MAX: usize = 2;
/// Scripts that are checked at once, each in a process of its own: one that hangs blocks no projection.
const CHECKS_MAX: usize = 1;
/// All engine processes of a node.
pub const PROCESSES_MAX: usize = 2 * ENGINES_MAX + QUERIES_MAX + CHECKS_MAX;

/// The projections that this node runs, and its engines.
pub(crate) struct Engines {
    pub(crate) supervisor: Arc<Supervisor>,
    shared: HostPool,
    checks: Turns,
    queries: Turns,
    pub(crate) running: Mutex<HashMap<Id, Arc<Stats>>>,
    /// Parsed definitions, so that a read that waits for a projection need not parse one each time.
    pub(crate) sources: Mutex<HashMap<Id, CachedSource>>,
}

/// The part of a definition by which its source is read.
#[derive(Clone)]
pub(crate) struct CachedSource {
    pub(crate) definition: Revision,
    pub(crate) filter: Arc<SourceFilter>,
    pub(crate) run_as: Option<String>,
}

impl Engines {
    pub(crate) fn new(settings: &Settings) -> Engines {
        let supervisor = Arc::new(Supervisor::new(settings));
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let quarantine = HostPool::new(ENGINES_MAX, supervisor.clone(), None);
        Engines {
            shared: HostPool::new(
                processors.min(ENGINES_MAX),
                supervisor.clone(),
                Some(Arc::new(quarantine)),
            ),
            supervisor,
            checks: Turns::new(CHECKS_MAX, 1),
            queries: Turns::new(QUERIES_MAX, QUERIES_PER_ACCOUNT_MAX),
            running: Mutex::default(),
            sources: Mutex::default(),
        }
    }

    /// Returns all shared engines, in the order in which this projection takes them.
    pub(crate) fn shared(&self, id: Id) -> Vec<Arc<EngineHost>> {
        let mut hosts = self.shared.all();
        let first = id.get() as usize % hosts.len();
        hosts.rotate_left(first);
        hosts
    }

    /// Waits for a turn to check a script. An account has one place in the queue, however many scripts it
    /// has sent.
    pub(crate) async fn check_turn(&self, account: Option<&str>) -> EngineTurn {
        self.turn(self.checks.take(account).await)
    }

    /// Returns a turn to run a query.
    ///
    /// # Errors
    /// [`Failure::ProjectionLimit`]: the account or the node runs too many queries.
    pub(crate) fn query_turn(&self, account: Option<&str>) -> Result<EngineTurn, Failure> {
        Ok(self.turn(self.queries.try_take(account, "queries")?))
    }

    fn turn(&self, permits: Turn) -> EngineTurn {
        EngineTurn {
            supervisor: self.supervisor.clone(),
            _permits: permits,
        }
    }

    /// Returns the counters of a projection if this node runs it.
    pub(crate) fn stats(&self, id: Id) -> Option<Arc<Stats>> {
        self.running.lock().get(&id).cloned()
    }
}

/// The permission to run one dedicated engine process.
pub(crate) struct EngineTurn {
    supervisor: Arc<Supervisor>,
    _permits: Turn,
}

impl EngineTurn {
    /// Returns the engine for this turn. It must not outlive the turn.
    pub(crate) fn engine(&self) -> Vec<Arc<EngineHost>> {
        vec![Arc::new(EngineHost::new(self.supervisor.clone(), None))]
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::fixtures::SETTINGS;

    #[test]
    fn one_account_cannot_take_all_turns_for_queries() {
        let engines = Engines::new(&SETTINGS);
        let take_all = |account| {
            std::iter::from_fn(|| engines.query_turn(Some(account)).ok()).collect::<Vec<_>>()
        };
        let eve = take_all("eve");
        let ann = take_all("ann");
        assert_eq!([eve.len(), ann.len()], [QUERIES_PER_ACCOUNT_MAX; 2]);
        assert!(take_all("bob").is_empty(), "the node is full");
        drop(eve);
        assert_eq!(take_all("bob").len(), QUERIES_PER_ACCOUNT_MAX);
    }

    #[test]
    fn a_check_does_not_wait_for_the_backlog_of_another_account() {
        let engines = Engines::new(&SETTINGS);
        let running = engines
            .check_turn(Some("eve"))
            .now_or_never()
            .expect("nothing runs");
        let mut backlog = Box::pin(engines.check_turn(Some("eve")));
        let mut other = Box::pin(engines.check_turn(Some("ann")));
        assert!((&mut backlog).now_or_never().is_none());
        assert!((&mut other).now_or_never().is_none());
        drop(running);
        assert!((&mut backlog).now_or_never().is_none());
        assert!(other.now_or_never().is_some());
    }

    #[test]
    fn any_number_of_crashing_scripts_share_the_quarantine() {
        let engines = Engines::new(&SETTINGS);
        let shared = engines.shared.all();
        let quarantine = shared[0]
            .quarantine()
            .expect("scripts leave a shared engine");
        let mut hosts = Vec::new();
        for _ in 0..5 * ENGINES_MAX {
            hosts.extend(quarantine.least_used(1));
        }
        assert!(
            hosts
                .iter()
                .all(|host| Arc::strong_count(host) == 5 && host.quarantine().is_none())
        );
    }
}
