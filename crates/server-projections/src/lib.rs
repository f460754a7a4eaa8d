//! The API of projections: their management, states, queries and selects.
#![forbid(unsafe_code)]

mod context;
pub mod projections;

use std::sync::Arc;

use annals_erasure::Erasures;
use annals_projections::Projections;
use annals_server_common::context::Context as Common;
use tonic::service::RoutesBuilder;

use self::context::Context;

/// Adds the services of this API.
pub fn add_routes(
    routes: &mut RoutesBuilder,
    common: &Arc<Common>,
    projections: &Arc<Projections>,
    erasures: &Arc<Erasures>,
) {
    let context = Arc::new(Context {
        common: common.clone(),
        projections: projections.clone(),
        erasures: erasures.clone(),
    });
    routes
        .add_service(projections::service(context.clone()))
        .add_service(projections::own::service(context));
}
