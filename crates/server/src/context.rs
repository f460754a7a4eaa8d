//! The state of a running node that its program uses. It dereferences to the state that all APIs share.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use annals_core::StreamName;
use annals_server_common::context::Context as Common;
use annals_server_monitoring::health::Health;
use annals_server_monitoring::logs::Logs;

/// The parts of the process that this crate uses. Shared, never changed.
pub struct Context {
    pub(crate) common: Arc<Common>,
    /// The log of this process.
    pub logs: Logs,
    /// Liveness and readiness of this node.
    pub health: Arc<Health>,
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

impl Deref for Context {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

/// A shared [`Context`].
pub type Shared = Arc<Context>;
