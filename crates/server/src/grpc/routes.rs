//! The routes of requests to the gRPC services.

use std::sync::Arc;

use axum::Router;
use tonic::service::{Routes, RoutesBuilder};

use super::{
    backup, cluster, connectors, erasures, events, gossip, identities, keys, logs, maintenance,
    monitoring, operations, permissions, persistent_subscriptions, projections, server_features,
    streams, streams_v2, users,
};
use crate::context::Context;
use crate::tls;

/// Returns the routes to all services of this node, including the given one for streams.
pub(crate) fn all(context: &Arc<Context>, streams: streams::Server) -> Router {
    // Without the framework's own fallback, because `crate::http` has one.
    let mut routes = RoutesBuilder::from(Router::new());
    let appends = Arc::new(streams_v2::Service::new(context.clone()));
    routes
        .add_service(streams)
        .add_service(streams_v2::service(appends.clone()))
        .add_service(persistent_subscriptions::service(context.clone()))
        .add_service(users::service(context.clone()))
        .add_service(identities::service(context.clone()))
        .add_service(keys::service(context.clone()))
        .add_service(gossip::service(context.clone()))
        .add_service(server_features::service())
        .add_service(projections::service(context.clone()))
        .add_service(projections::own::service(context.clone()))
        .add_service(operations::service(context.clone()))
        .add_service(monitoring::service(context.clone()))
        .add_service(cluster::service(context.clone()))
        .add_service(events::service(context.clone(), appends))
        .add_service(permissions::service(context.clone()))
        .add_service(connectors::service(context.clone()))
        .add_service(erasures::service(context.clone()))
        .add_service(logs::service(context.clone()))
        .add_service(backup::service(context.clone()))
        .add_service(maintenance::service(context.clone()));
    context
        .node
        .services()
        .add_to(&mut routes, tls::guard::nodes_only(&context.config));
    Routes::into_axum_router(routes.routes())
}
