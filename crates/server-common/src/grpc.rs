//! What the APIs and the transport agree on about gRPC services.

use std::convert::Infallible;
use std::sync::Arc;

use annals_proto::event_store::client::Empty;
use futures::future::{BoxFuture, MapOk};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;

use crate::inbound_budget::Receiving;

/// The maximum size of a message to any service except `Streams`, in bytes. It is the framework's default,
/// written out.
/// Limit (requests): OUT_OF_RANGE.
pub const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The streams service, whose calls bypass the router.
pub type StreamsService = Arc<dyn Fn(Request<Receiving>) -> StreamsFuture + Send + Sync>;

/// A response of the [`StreamsService`]. The type is written out to save a second allocation.
pub type StreamsFuture = MapOk<
    BoxFuture<'static, Result<Response<Body>, Infallible>>,
    fn(Response<Body>) -> Response<Body>,
>;

/// The call of the API of consumer groups that restarts all of them.
pub type RestartGroups = Box<
    dyn Fn(tonic::Request<Empty>) -> BoxFuture<'static, Result<tonic::Response<Empty>, Status>>
        + Send
        + Sync,
>;
