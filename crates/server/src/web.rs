//! The place where the console and the HTTP API are plugged in.
//!
//! They are clients of their node. For each request they get a connection in memory, whose calls count as
//! those of the request's peer. So credentials, rights, quotas and limits are checked by the same code as for
//! every gRPC call.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap};
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

use crate::access::audit::Decision;
use crate::context::{Context, Shared};
use crate::limits::RemotePeer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers the HTTP requests for which the node itself has no route. It gets the peer's address, and a
/// connection to this node.
pub type Site = Arc<dyn Fn(Request, SocketAddr, Channel) -> BoxFuture<'static, Response> + Send + Sync>;

/// Marks a call that the console or the HTTP API makes for one of its requests. It is in the call's extensions.
#[derive(Clone)]
pub(crate) struct ViaConsole;

/// Makes the [`Site`] of a node, before the node listens.
pub type MakeSite = Box<dyn FnOnce(&Shared) -> Site + Send>;

/// Returns a connection to a member. It has this node's certificate: use it only for what needs no rights.
pub fn member(context: &Context, address: &str) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    Some(context.peers.connect(endpoint.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true)))
}

/// Returns a secret that is the same on every node, until the account is changed. None without such an
/// account.
pub fn account_key(context: &Context, login: &str) -> Option<[u8; 32]> {
    context.account_key(login)
}

/// Records the request for an act in the audit trail, for the caller whom the headers prove.
pub async fn audit(context: &Context, headers: HeaderMap, peer: SocketAddr, act: &str, on: &str) {
    let mut extensions = Extensions::new();
    // The record must not be refused for the caller's quota.
    extensions.insert(RemotePeer::new(peer, context.callers.of(crate::limits::QuotaKey::Local)));
    // If this fails, so does the act.
    if let Ok(caller) = context.caller_of(&MetadataMap::from_headers(headers), &extensions).await {
        context.access.audit.administered(&caller, act, on, Decision::Requested);
    }
}
