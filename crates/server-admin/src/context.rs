//! The state of the API of administration. It dereferences to the state that all APIs share.

use std::ops::Deref;
use std::sync::Arc;

use annals_erasure::Erasures;
use annals_groups::Groups;
use annals_server_common::context::Context as Common;
use annals_server_monitoring::context::Context as Monitoring;
use annals_server_monitoring::health::Health;
use annals_server_monitoring::logs::Logs;
use tokio_util::sync::CancellationToken;

use crate::maintenance::state::Maintenance;

/// The parts of the process that this crate uses. Shared, never changed.
pub struct Context {
    pub(crate) common: Arc<Common>,
    /// The sources of metrics and statistics.
    pub(crate) monitoring: Arc<Monitoring>,
    pub(crate) health: Arc<Health>,
    pub(crate) logs: Logs,
    pub(crate) groups: Arc<Groups>,
    pub(crate) erasures: Arc<Erasures>,
    /// The state of a drain of this node.
    pub(crate) maintenance: Maintenance,
    /// Cancelled when a client requests a shutdown.
    pub shutdown_asked: CancellationToken,
}

impl Context {
    /// Creates the state of a node that is not drained.
    pub fn new(
        common: &Arc<Common>,
        monitoring: &Arc<Monitoring>,
        groups: &Arc<Groups>,
        erasures: &Arc<Erasures>,
    ) -> Shared {
        Arc::new(Context {
            common: common.clone(),
            monitoring: monitoring.clone(),
            health: monitoring.health.clone(),
            logs: monitoring.logs.clone(),
            groups: groups.clone(),
            erasures: erasures.clone(),
            maintenance: Maintenance::default(),
            shutdown_asked: CancellationToken::new(),
        })
    }
}

impl Deref for Context {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

/// A shared [`Context`].
pub(crate) type Shared = Arc<Context>;
