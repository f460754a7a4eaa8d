//! The API through which backups, exports and imports move the whole log.
#![forbid(unsafe_code)]

pub mod backup;
mod context;

use std::sync::Arc;

use annals_erasure::Erasures;
use annals_server_common::context::Context as Common;
use tonic::service::RoutesBuilder;

use self::context::Context;

/// Adds the service of this API.
pub fn add_routes(routes: &mut RoutesBuilder, common: &Arc<Common>, erasures: &Arc<Erasures>) {
    let context = Arc::new(Context {
        common: common.clone(),
        erasures: erasures.clone(),
    });
    routes.add_service(backup::service(context));
}
