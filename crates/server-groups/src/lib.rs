//! The API of consumer groups, and of the connectors whose owners they elect.
#![forbid(unsafe_code)]

mod connectors;
mod context;
pub mod persistent_subscriptions;

use std::sync::Arc;

use annals_groups::Groups;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_server::PersistentSubscriptions as _;
use annals_server_common::context::Context as Common;
use annals_server_common::grpc::RestartGroups;
use tonic::service::RoutesBuilder;

use self::context::Context;

/// Adds the services of this API. Returns its call that restarts all groups, which `Operations` also
/// offers.
pub fn add_routes(
    routes: &mut RoutesBuilder,
    common: &Arc<Common>,
    groups: &Arc<Groups>,
) -> RestartGroups {
    let context = Arc::new(Context {
        common: common.clone(),
        groups: groups.clone(),
    });
    routes
        .add_service(persistent_subscriptions::service(context.clone()))
        .add_service(connectors::service(context.clone()));

    let service = Arc::new(persistent_subscriptions::Service::new(context));
    Box::new(move |request| {
        let service = service.clone();
        Box::pin(async move { service.restart_subsystem(request).await })
    })
}
