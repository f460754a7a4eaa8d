//! The API of streams: appends, reads, subscriptions, searches and scans.
#![forbid(unsafe_code)]

mod awaited;
mod context;
mod events;
pub mod streams;
pub mod streams_v2;

use std::sync::Arc;

use annals_server_common::grpc::StreamsService;
use tonic::service::RoutesBuilder;
use tower::Service as _;

pub use self::context::Context;

/// Adds the services of this API, and returns the one whose calls bypass the router.
pub fn add_routes(routes: &mut RoutesBuilder, context: &Arc<Context>) -> StreamsService {
    let streams = streams::service(context.clone());
    let appends = Arc::new(streams_v2::Service::new(context.clone()));
    routes
        .add_service(streams.clone())
        .add_service(streams_v2::service(appends.clone()))
        .add_service(events::service(context.clone(), appends));
    Arc::new(move |request| streams.clone().call(request))
}
