//! The state of the API of consumer groups. It dereferences to the state that all APIs share.

use std::ops::Deref;
use std::sync::Arc;

use annals_groups::Groups;
use annals_server_common::context::Context as Common;

/// The parts of the process that this crate uses. Shared, never changed.
pub(crate) struct Context {
    pub(crate) common: Arc<Common>,
    pub(crate) groups: Arc<Groups>,
}

impl Deref for Context {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}
