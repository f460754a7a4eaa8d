//! The gRPC services, one file each.

mod cluster;
mod erasures;
mod gossip;
mod identities;
mod keys;
mod logs;
mod maintenance;
mod monitoring;
mod operations;
mod permissions;
mod server_features;
mod users;

use annals_server_common::grpc::RestartGroups;
use tonic::service::RoutesBuilder;

use crate::context::Shared;

/// Adds the services of this API.
pub fn add_routes(routes: &mut RoutesBuilder, context: &Shared, restart_groups: RestartGroups) {
    routes
        .add_service(users::service(context.clone()))
        .add_service(identities::service(context.clone()))
        .add_service(keys::service(context.clone()))
        .add_service(gossip::service(context.clone()))
        .add_service(server_features::service())
        .add_service(operations::service(context.clone(), restart_groups))
        .add_service(monitoring::service(context.clone()))
        .add_service(cluster::service(context.clone()))
        .add_service(permissions::service(context.clone()))
        .add_service(erasures::service(context.clone()))
        .add_service(logs::service(context.clone()))
        .add_service(maintenance::service(context.clone()));
}
