//! The state of the transport. It dereferences to the state that all APIs share.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_log::{Caller, Failure};
use annals_server_common::consistency::reject_v1;
use annals_server_common::context::Context as Common;
use annals_server_common::overload::Overload;
use annals_server_monitoring::context::Context as Monitoring;
use annals_server_monitoring::health::Health;
use annals_server_monitoring::telemetry::spans::Tracing;

use crate::http::held_responses::HeldResponses;
use crate::open_calls::{OpenCalls, have_credentials_ended};

/// The parts of the process that this crate uses. Shared, never changed.
pub struct Context {
    pub(crate) common: Arc<Common>,
    /// The sources of metrics and statistics.
    pub(crate) monitoring: Arc<Monitoring>,
    pub(crate) health: Arc<Health>,
    /// The limit on appends in flight.
    pub(crate) overload: Overload,
    /// Creates spans for calls, if traces are exported.
    pub(crate) tracing: Option<Tracing>,
    /// Responses in flight, except those of readers, tracked so that stalled ones can be dropped.
    pub(crate) held_responses: HeldResponses,
    /// Responses that are open, tracked so that they end with the credentials of their callers.
    pub(crate) open_calls: OpenCalls,
}

impl Context {
    /// Creates the state of a transport without connections.
    pub fn new(
        common: &Arc<Common>,
        monitoring: &Arc<Monitoring>,
        overload: Overload,
        tracing: Option<Tracing>,
    ) -> Arc<Self> {
        let stall_timeout = Duration::from_millis(common.config.stall_timeout_ms);
        Arc::new(Context {
            common: common.clone(),
            monitoring: monitoring.clone(),
            health: monitoring.health.clone(),
            overload,
            tracing,
            held_responses: HeldResponses::new(stall_timeout, common.pools.responses.clone()),
            open_calls: OpenCalls::new(&common.config),
        })
    }

    /// Ends the calls whose credentials have ended, and those whose clients have stopped reading.
    pub async fn sweep(&self) {
        let has_ended = |caller: &Caller| have_credentials_ended(&self.log, caller);
        let rejection = || reject_v1(self, &Failure::Unauthenticated);
        let now = Instant::now();
        let ended = self.open_calls.sweep(now, has_ended, rejection).await;
        if ended > 0 {
            tracing::debug!(
                ended,
                "credentials expired or were revoked; ending their calls"
            );
        }
        let dropped = self.held_responses.sweep();
        if dropped > 0 {
            tracing::info!(
                dropped,
                "clients stopped reading their responses; aborting their requests"
            );
        }
    }
}

impl Deref for Context {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}
