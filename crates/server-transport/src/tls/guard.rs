//! Protection of the services that only nodes may call.

use annals_server_config::Config;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::ClientIdentity;

/// Accepts only calls from this cluster's nodes, and passes the caller's verified host names to the
/// service. Without TLS there is no authentication, so anyone who can reach the port counts as a
/// node. That is why a non-loopback address without TLS must be enabled explicitly
/// ([`Config::validate`]).
pub(crate) fn nodes_only(config: &Config) -> impl Interceptor + Clone + Send + Sync + 'static {
    let tls = config.tls_cert.is_some();
    let cluster = config.cluster_name.clone();
    move |mut request: Request<()>| {
        if !tls {
            return Ok(request);
        }
        let found = match request.extensions().get::<ClientIdentity>() {
            Some(ClientIdentity::Node { names, .. }) => {
                let names = names.clone();
                request.extensions_mut().insert(names);
                return Ok(request);
            }
            Some(ClientIdentity::User(name)) => format!("is authenticated as the user {name}"),
            None => "has no certificate that identifies a node or user of this cluster".to_owned(),
        };
        Err(Status::permission_denied(format!(
            "only nodes of the cluster `{cluster}` may call this method, but the connection {found}"
        )))
    }
}
