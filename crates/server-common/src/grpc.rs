//! What the APIs and the transport agree on about gRPC services.

pub mod requests;
pub mod responses;

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use annals_proto::event_store::client::Empty;
use annals_quota::Guard;
use futures::TryFutureExt as _;
use futures::future::{BoxFuture, MapOk};
use http::{Extensions, Request, Response};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;

/// The maximum size of a message to any service except `Streams`, in bytes. It is the framework's default,
/// written out.
/// Limit (requests): OUT_OF_RANGE.
pub const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum size of a message that is not charged to a quota, in bytes.
pub const SMALL_MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// The size of the prefix of each message: a compression flag, and a length of four bytes.
pub const PREFIX_BYTES: usize = 5;

/// The streams service, whose calls bypass the router.
pub type StreamsService = Arc<dyn Fn(Request<axum::body::Body>) -> StreamsFuture + Send + Sync>;

/// A response of the [`StreamsService`]. The type is written out to save a second allocation.
pub type StreamsFuture = MapOk<BoxFuture<'static, Result<Response<Body>, Infallible>>, ReplaceBody>;

/// The call of the API of consumer groups that restarts all of them.
pub type RestartGroups = Box<
    dyn Fn(tonic::Request<Empty>) -> BoxFuture<'static, Result<tonic::Response<Empty>, Status>>
        + Send
        + Sync,
>;

type ReplaceBody = fn(Response<Body>) -> Response<Body>;

/// Returns the length of the message at the start of `bytes`, without its prefix, or `None` if the prefix is incomplete.
pub fn announced_length(bytes: &[u8]) -> Option<usize> {
    let [_compression_flag, length @ ..] = *bytes.first_chunk::<PREFIX_BYTES>()?;
    Some(u32::from_be_bytes(length) as usize)
}

/// Waits, within a stream of responses, until the connection has taken the earlier messages. A stream must call
/// this before it takes or waits for anything that other calls need, unless a task does that for it.
///
/// An encoder collects messages until their stream has to wait, and polls the stream again only once the client has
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

/// Carries a value past the generated code, in the extensions of a request or a response. Those have to be cloneable.
struct Bypass<T>(Arc<Mutex<Option<T>>>);

impl<T: Send + 'static> Bypass<T> {
    fn put(extensions: &mut Extensions, value: T) {
        extensions.insert(Bypass(Arc::new(Mutex::new(Some(value)))));
    }

    fn take(extensions: &mut Extensions) -> Option<T> {
        let bypass: Self = extensions.remove()?;
        bypass.0.lock().take()
    }
}

impl<T> Clone for Bypass<T> {
    fn clone(&self) -> Self {
        Bypass(self.0.clone())
    }
}

/// Sends `body` in place of the messages of `response`. It has messages that are already encoded, and then the status.
/// The service must be wrapped in [`ReplacesBody`].
pub fn set_body<T>(response: &mut tonic::Response<T>, body: Body) {
    Bypass::put(response.extensions_mut(), body);
}

fn replace_body(mut response: Response<Body>) -> Response<Body> {
    if let Some(body) = Bypass::take(response.extensions_mut()) {
        *response.body_mut() = body;
    }
    response
}

/// Wraps a generated service, so that its handlers can use [`set_body`].
#[derive(Clone)]
pub struct ReplacesBody<S>(pub S);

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
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.0.call(request).map_ok(replace_body)
    }
}
