//! The state of the API of streams. It dereferences to the state that all APIs share.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use annals_projections::Projections;
use annals_server_common::context::Context as Common;
use annals_server_common::overload::Overload;

use crate::streams::fan_out::FanOut;
use crate::streams::slow_readers::SlowReaders;

/// The parts of the process that this crate uses. Shared, never changed.
pub struct Context {
    pub(crate) common: Arc<Common>,
    pub(crate) projections: Arc<Projections>,
    /// The limit on appends in flight.
    pub(crate) overload: Overload,
    /// Active readers, tracked so that the pages of stalled ones can be released.
    pub(crate) slow_readers: SlowReaders,
    /// Wakes live subscriptions in batches.
    pub(crate) fan_out: FanOut,
}

impl Context {
    /// Creates the state of an API without readers.
    pub fn new(
        common: &Arc<Common>,
        projections: &Arc<Projections>,
        overload: &Overload,
    ) -> Arc<Self> {
        let stall_timeout = Duration::from_millis(common.config.stall_timeout_ms);
        Arc::new(Context {
            common: common.clone(),
            projections: projections.clone(),
            overload: overload.clone(),
            slow_readers: SlowReaders::new(stall_timeout, common.pools.page_pieces.clone()),
            fan_out: FanOut::default(),
        })
    }

    /// Releases the buffers of stalled readers.
    pub fn sweep(&self) {
        let parked = self.slow_readers.sweep();
        if parked > 0 {
            self.metrics.readers_parked(parked);
            tracing::info!(parked, "slow readers stalled; releasing their buffers");
        }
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
