//! The state of the API of projections. It dereferences to the state that all APIs share.

use std::ops::Deref;
use std::sync::Arc;

use annals_erasure::Erasures;
use annals_log::{Caller, Failure};
use annals_projections::Projections;
use annals_projections::permissions::permit_deployer;
use annals_server_common::context::Context as Common;
use tonic::Request;

/// The parts of the process that this crate uses. Shared, never changed.
pub(crate) struct Context {
    pub(crate) common: Arc<Common>,
    pub(crate) projections: Arc<Projections>,
    pub(crate) erasures: Arc<Erasures>,
}

impl Context {
    /// Returns the caller of a request that runs a script or changes a projection.
    ///
    /// # Errors
    /// As [`Common::caller`] and [`permit_deployer`].
    pub(crate) async fn deployer<T>(
        &self,
        request: &Request<T>,
        operation: &'static str,
    ) -> Result<Caller, Failure> {
        let caller = self.caller(request).await?;
        permit_deployer(&self.projections, &caller, operation).map(|()| caller)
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
