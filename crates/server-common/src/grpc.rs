//! What the APIs and the transport agree on about gRPC services.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use annals_proto::event_store::client::Empty;
use annals_quota::Guard;
use futures::TryFutureExt as _;
use futures::future::{BoxFuture, MapOk};
use http::{Request, Response};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;

use crate::inbound_budget::Receiving;

/// The maximum size of a message to any service except `Streams`, in bytes. It is the framework's default,
/// written out.
/// Limit (requests): OUT_OF_RANGE.
pub const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The streams service, whose calls bypass the router.
pub type StreamsService = Arc<dyn Fn(Request<Receiving>) -> StreamsFuture + Send + Sync>;

/// A response of the [`StreamsService`]. The type is written out to save a second allocation.
pub type StreamsFuture = MapOk<BoxFuture<'static, Result<Response<Body>, Infallible>>, ReplaceBody>;

/// The call of the API of consumer groups that restarts all of them.
pub type RestartGroups = Box<
    dyn Fn(tonic::Request<Empty>) -> BoxFuture<'static, Result<tonic::Response<Empty>, Status>>
        + Send
        + Sync,
>;

/// Gives a response the body that its handler has put into its extensions, if any.
pub type ReplaceBody = fn(Response<Body>) -> Response<Body>;

/// Waits, within a stream of responses, until the connection has taken the earlier messages. A stream must call
/// this before it takes or waits for anything that other calls need, unless a task does that for it.
///
/// The framework collects messages until their stream has to wait, and polls the stream again only once the client has
/// room for them, which may be never. With no message collected, it polls the stream until the next one is made.
pub async fn flush_messages() {
    tokio::task::yield_now().await;
}

/// Passes the charge for a large message from a stream of responses to the transport, which releases it once it has sent
/// the message. The stream cannot, because it may never be polled again. The response has a clone in its extensions.
#[derive(Clone, Default)]
pub struct MessageCharge(Arc<Mutex<Option<Guard>>>);

impl MessageCharge {
    /// Sets the charge of the message that the stream returns in this poll.
    pub fn set(&self, charge: Guard) {
        *self.0.lock() = Some(charge);
    }

    /// Takes the charge of the frame that was just made, if it has one.
    pub fn take(&self) -> Option<Guard> {
        self.0.lock().take()
    }
}

/// Wraps a generated service, so that its handlers can send bytes that are already encoded.
#[derive(Clone)]
pub struct ReplacesBody<S> {
    service: S,
    replace: ReplaceBody,
}

impl<S> ReplacesBody<S> {
    /// Passes each response of `service` through `replace`.
    pub fn new(service: S, replace: ReplaceBody) -> Self {
        ReplacesBody { service, replace }
    }
}

impl<S: NamedService> NamedService for ReplacesBody<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, B> Service<Request<B>> for ReplacesBody<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = MapOk<S::Future, ReplaceBody>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.service.call(request).map_ok(self.replace)
    }
}
