//! The parts of the process that a scrape reads.

use std::sync::Arc;

use annals_access::Access;
use annals_erasure::Erasures;
use annals_groups::Groups;
use annals_log::Log;
use annals_projections::Projections;
use annals_raft::Node;
use annals_server_config::Config;

use crate::health::Health;
use crate::logs::Logs;
use crate::metrics::Metrics;

/// The sources of metrics and statistics. Shared, never changed.
pub struct Context {
    /// The Raft node.
    pub node: Node,
    /// The replicated log and the events of this node.
    pub log: Arc<Log>,
    /// The configuration, validated.
    pub config: Config,
    /// The metrics of this node.
    pub metrics: Metrics,
    /// The log of this process.
    pub logs: Logs,
    /// Liveness and readiness of this node.
    pub health: Arc<Health>,
    /// Authentication of callers.
    pub access: Arc<Access>,
    /// The consumer groups that this node serves.
    pub groups: Arc<Groups>,
    /// The projections that this node runs.
    pub projections: Arc<Projections>,
    /// The jobs and reports of erasures.
    pub erasures: Arc<Erasures>,
    /// The task that writes the archive.
    pub archive: Arc<annals_archive::Archive>,
    /// The task that fires timers.
    pub timers: Arc<annals_timers::Timers>,
    /// Returns true while the node is overloaded with appends.
    pub is_overloaded: Box<dyn Fn() -> bool + Send + Sync>,
}
