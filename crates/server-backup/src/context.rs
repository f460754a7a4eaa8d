//! The state of the API of backups. It dereferences to the state that all APIs share.

use std::ops::Deref;
use std::sync::Arc;

use annals_erasure::Erasures;
use annals_server_common::context::Context as Common;

/// The parts of the process that this crate uses. Shared, never changed.
pub(crate) struct Context {
    pub(crate) common: Arc<Common>,
    pub(crate) erasures: Arc<Erasures>,
}

impl Deref for Context {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}
