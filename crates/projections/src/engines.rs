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
use annals_quota::table::{SCRIPT_CHECKS, SCRIPT_QUERIES};
use annals_quota::{Exhausted, Guard, Key, Pool};
use parking_lot::Mutex;

use crate::host::{EngineHost, HostPool};
use crate::settings::Settings;
use crate::source::SourceFilter;
use crate::stats::Stats;
use crate::supervisor::Supervisor;

/// Engine processes that projections share. The quarantine, for projections that have crashed one, has as
/// many again.
const ENGINES_MAX: usize = 4;
/// The maximum number of engine processes of a node. A script is checked in a process of its own, so that
/// one that hangs blocks no projection.
/// Limit (projections): projections share them.
pub const PROCESSES_MAX: usize = 13;
const _: () = assert!(
    PROCESSES_MAX
        == 2 * ENGINES_MAX
            + SCRIPT_QUERIES.size.expect("it is fixed").node
            + SCRIPT_CHECKS.size.expect("it is fixed").node
);

/// The projections that this node runs, and its engines.
pub(crate) struct Engines {
    pub(crate) supervisor: Arc<Supervisor>,
    shared: HostPool,
    checks: Pool,
    queries: Pool,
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
            checks: Pool::new(&SCRIPT_CHECKS),
            queries: Pool::new(&SCRIPT_QUERIES),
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
        self.turn(self.checks.take(&key_of(account), 1).await)
    }

    /// Waits for a turn to run a query. The backlog of one account does not delay the others.
    pub(crate) async fn query_turn(&self, account: Option<&str>) -> EngineTurn {
        self.turn(self.queries.take(&key_of(account), 1).await)
    }

    fn turn(&self, guard: Guard) -> EngineTurn {
        EngineTurn {
            supervisor: self.supervisor.clone(),
            _guard: guard,
        }
    }

    /// Returns the counters of a projection if this node runs it.
    pub(crate) fn stats(&self, id: Id) -> Option<Arc<Stats>> {
        self.running.lock().get(&id).cloned()
    }
}

/// Returns the key of a login name. Without authentication, all callers are one account.
pub(crate) fn key_of(account: Option<&str>) -> Key {
    Key::account(account.unwrap_or_default())
}

/// Takes one unit of a pool if it is free. `what` names the things that are limited, in the plural.
///
/// # Errors
/// [`Failure::QuotaExceeded`].
pub(crate) fn try_turn(pool: &Pool, account: Option<&str>, what: &str) -> Result<Guard, Failure> {
    pool.try_take(&key_of(account), 1).map_err(|exhausted| {
        let (who, limit) = match exhausted {
            Exhausted::Share(limit) => ("This account", limit),
            Exhausted::Node(limit) => ("This node", limit),
        };
        Failure::QuotaExceeded(format!(
            "{who} is already running {limit} {what}. Try again, or use another node."
        ))
    })
}

/// The permission to run one dedicated engine process.
pub(crate) struct EngineTurn {
    supervisor: Arc<Supervisor>,
    _guard: Guard,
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
        let share = engines.queries.size().share;
        let take_all = |account| {
            std::iter::from_fn(|| engines.query_turn(Some(account)).now_or_never())
                .collect::<Vec<_>>()
        };
        let eve = take_all("eve");
        let ann = take_all("ann");
        assert_eq!([eve.len(), ann.len()], [share; 2]);
        assert!(take_all("bob").is_empty(), "the node is full");
        drop(eve);
        assert_eq!(take_all("bob").len(), share);
    }

    #[test]
    fn queries_wait_in_order_and_a_cancelled_one_leaves_the_queue() {
        let engines = Engines::new(&SETTINGS);
        let mut running: Vec<_> =
            std::iter::from_fn(|| engines.query_turn(None).now_or_never()).collect();
        let mut cancelled = Box::pin(engines.query_turn(None));
        let mut first = Box::pin(engines.query_turn(None));
        let mut second = Box::pin(engines.query_turn(None));
        for waiting in [&mut cancelled, &mut first, &mut second] {
            assert!(waiting.now_or_never().is_none());
        }

        drop(cancelled);
        running.pop();
        assert!((&mut second).now_or_never().is_none());
        assert!(first.now_or_never().is_some());
        assert!(second.now_or_never().is_some());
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
