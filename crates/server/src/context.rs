//! The shared state that request handlers need, created once in [`crate::run`].
//!
//! The modules that define its parts do not depend on it. Code that needs several parts takes a
//! [`Context`] and has its own module: `maintenance/state` is a part, `maintenance` drains a node.

use std::sync::Arc;
use std::time::Duration;

use annals_access::Access;
use annals_core::StreamName;
use annals_erasure::Erasures;
use annals_groups::Groups;
use annals_log::Log;
use annals_projections::Projections;
use annals_raft::Node;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::grpc::streams::slow_readers::SlowReaders;
use crate::health::Health;
use crate::http::held_responses::HeldResponses;
use crate::leaving::Leaving;
use crate::limits::Quotas;
use crate::limits::pools::Pools;
use crate::logs::Logs;
use crate::maintenance::state::Maintenance;
use crate::metrics::Metrics;
use crate::open_calls::OpenCalls;
use crate::overload::Overload;
use crate::telemetry::spans::Tracing;

/// The parts of the process that requests use. Shared, never changed.
pub struct Context {
    /// The Raft node, for its status and for managing the cluster. Commands go through `log`.
    pub node: Node,
    /// The replicated log and the events of this node.
    pub(crate) log: Arc<Log>,
    /// The configuration, validated.
    pub config: Config,
    /// The metrics of this node.
    pub metrics: Metrics,
    /// Creates spans for calls, if traces are exported.
    pub(crate) tracing: Option<Tracing>,
    /// The log of this process.
    pub logs: Logs,
    /// Liveness and readiness of this node.
    pub health: Health,
    /// Authentication of callers.
    pub(crate) access: Arc<Access>,
    /// The consumer groups that this node serves.
    pub(crate) groups: Arc<Groups>,
    /// The projections that this node runs.
    pub(crate) projections: Arc<Projections>,
    /// The jobs and reports of erasures.
    pub(crate) erasures: Arc<Erasures>,
    /// Everything that calls can hold, with a share for each account.
    pub(crate) pools: Arc<Pools>,
    /// The request rates of callers.
    pub(crate) callers: Quotas,
    /// The limit on appends in flight.
    pub(crate) overload: Overload,
    /// Responses in flight, except those of readers, tracked so that stalled ones can be dropped.
    pub(crate) held_responses: HeldResponses,
    /// Responses that are open, tracked so that they end with the credentials of their callers.
    pub(crate) open_calls: OpenCalls,
    /// Active readers, tracked so that the pages of stalled ones can be released.
    pub(crate) slow_readers: SlowReaders,
    /// Signals long calls to move to another node.
    pub(crate) leaving: Leaving,
    /// The state of a drain of this node.
    pub(crate) maintenance: Maintenance,
    /// Cancelled when a client requests a shutdown.
    pub shutdown_asked: CancellationToken,
    /// Cancelled when the process is about to stop.
    pub stopping: CancellationToken,
}

impl Context {
    /// Waits until this node has an event in the stream, by polling. Never returns if the name is
    /// invalid.
    pub async fn stream_begun(&self, name: &str) {
        let name = StreamName::new(name.to_owned()).ok();
        while name
            .as_ref()
            .and_then(|name| self.log.store().head(name).ok()?.last)
            .is_none()
        {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

/// A shared [`Context`].
pub type Shared = Arc<Context>;
