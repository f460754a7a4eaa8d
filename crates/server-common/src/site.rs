//! What the request handlers know about the console and the HTTP API.

use std::net::SocketAddr;
use std::sync::Arc;

use annals_core::system_streams::metadata_keys::CONTENT_OMITTED_METADATA;
use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use http::{Method, Version};
use tonic::transport::Channel;

/// The largest event, in bytes, that a subscription of the [`Site`] gets with its content. A client
/// cannot charge memory for a message before it arrives. So the site reads larger events one by
/// one.
pub(crate) const SUBSCRIBED_EVENT_BYTES_MAX: usize = 256 * 1024;

/// The metadata with which a subscription of the [`Site`] gets a larger event. Its data is empty.
pub const CONTENT_OMITTED: &[u8] = CONTENT_OMITTED_METADATA.as_bytes();

/// Serves the HTTP requests for which the node itself has no route. It receives the peer's address
/// and a connection to this node.
pub type Site =
    Arc<dyn Fn(Request, SocketAddr, Channel) -> BoxFuture<'static, Response> + Send + Sync>;

/// Marks a call that the console or the HTTP API makes for one of its requests. It is in the call's
/// extensions.
#[derive(Clone)]
pub struct ViaConsole;

/// Returns true for a SQL statement over HTTP/1.1, which must be cancelled when its client leaves.
///
/// That protocol cannot distinguish a client that has left from one that has only closed its sending
/// side. All other requests are short, so they are answered in both cases.
pub fn needs_hang_up_watch(request: &Request) -> bool {
    request.version() < Version::HTTP_2
        && request.method() == Method::POST
        && matches!(request.uri().path(), "/sql" | "/api/sql")
}
