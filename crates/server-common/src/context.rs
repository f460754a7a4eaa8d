//! The state that every request handler needs. Each API has its own `Context`, which adds the parts
//! that only it uses.

use std::sync::Arc;

use annals_access::Access;
use annals_log::Log;
use annals_raft::Node;
use annals_server_config::Config;
use annals_server_monitoring::metrics::Metrics;
use tokio_util::sync::CancellationToken;

use crate::leaving::Leaving;
use crate::limits::Quotas;
use crate::limits::pools::Pools;

/// The parts of the process that all APIs use. Shared, never changed.
pub struct Context {
    /// The Raft node, for its status and for managing the cluster. Commands go through `log`.
    pub node: Node,
    /// The replicated log and the events of this node.
    pub log: Arc<Log>,
    /// The configuration, validated.
    pub config: Config,
    /// The metrics of this node.
    pub metrics: Metrics,
    /// Authentication of callers.
    pub access: Arc<Access>,
    /// Everything that calls can hold, with a share for each account.
    pub pools: Arc<Pools>,
    /// The request rates of callers.
    pub callers: Quotas,
    /// Signals long calls to move to another node.
    pub leaving: Leaving,
    /// Cancelled when the process is about to stop.
    pub stopping: CancellationToken,
}
