//! Forwards the call of a consumer to the leader, as bytes in both directions.
//!
//! # Invariants
//! - This node never holds the whole of a large message. So flow control reaches the leader, which charges the message
//!   to the consumer's account and applies the stall timeout, as for its own clients.
//! - A call counts for its account and for its connection to the leader until its stream on that connection is closed.

use std::future::ready;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use annals_log::Failure;
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::responses::{self, FRAME_BYTES};
use annals_server_common::grpc::{PREFIX_BYTES, SMALL_MESSAGE_BYTES_MAX, announced_length};
use annals_server_common::inbound_budget::Receiving;
use annals_server_common::limits::Seat;
use annals_server_common::status::ToStatus as _;
use axum::body::HttpBody;
use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::stream::{self, Stream, StreamExt as _};
use http::{Extensions, HeaderMap, HeaderValue, Method, Uri, header};
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use tower::ServiceExt as _;

use super::relay::{self, Remote};
use crate::context::Context;

const PATH: &str = "/event_store.client.persistent_subscriptions.PersistentSubscriptions/Read";

/// Forwards a call, and returns the response for the client. It ends with the leader's status, or with UNAVAILABLE when
/// that node no longer leads or long calls have to leave this node.
///
/// # Errors
/// As [`relay::response`].
pub(super) async fn open(
    context: &Arc<Context>,
    remote: Remote,
    request: Request<Receiving>,
    seat: Seat,
) -> Result<Response<Body>, Status> {
    let (headers, _, requests) = relay::request(context, request).into_parts();
    let (requests, sending) = forward_requests(requests);
    let call = send(remote.channel, headers, requests);
    let response = relay::response(context, remote.leader, call).await?;
    let (headers, messages, _) = response.into_parts();

    let leaving = {
        let context = context.clone();
        let token = context.leaving.token();
        async move {
            token.cancelled().await;
            reject_v1(&context, &context.leaving.failure())
        }
    };
    let replaced = {
        let context = context.clone();
        async move {
            relay::leader_replaced(&context, remote.leader).await;
            reject_v1(&context, &Failure::NotReady)
        }
    };
    let upstream = Upstream {
        messages: Pieces::new(messages),
        sending,
    };
    let frames = upstream.spawn(leaving, replaced, (seat, remote.connection_guard));
    let body = responses::body(frames);
    Ok(Response::from_parts(headers, body, Extensions::default()))
}

/// Starts the call. The generated client would decode its messages.
async fn send(
    channel: Channel,
    headers: MetadataMap,
    requests: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Response<Body>, Status> {
    let body = axum::body::Body::from_stream(requests.map(Ok::<_, Status>));
    let mut request = http::Request::new(Body::new(body));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static(PATH);
    let mut headers = headers.into_headers();
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    headers.insert(header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
    *request.headers_mut() = headers;

    let response = channel.oneshot(request).await;
    let response = response.map_err(|error| Status::from_error(error.into()))?;
    let (parts, body) = response.into_parts();
    if let Some(rejection) = Status::from_header_map(&parts.headers) {
        return Err(rejection);
    }
    if !parts.status.is_success() {
        return Err(Status::unavailable(format!("HTTP status {}", parts.status)));
    }
    let headers = MetadataMap::from_headers(parts.headers);
    Ok(Response::from_parts(headers, body, Extensions::default()))
}

/// A handle on the requests that the connection to the leader is sending.
struct Sending {
    /// Dropping this ends the requests, after those that have arrived.
    stop: oneshot::Sender<()>,
    /// Resolves when the connection has dropped them.
    ended: oneshot::Receiver<()>,
}

/// Returns the requests for the leader. They also end if those of the client fail.
fn forward_requests(
    body: impl HttpBody<Data = Bytes> + Unpin,
) -> (impl Stream<Item = Bytes>, Sending) {
    let (stop, mut stopped) = oneshot::channel();
    let (until_dropped, ended) = oneshot::channel::<()>();
    let mut pieces = Pieces::new(body);
    let requests = stream::poll_fn(move |cx| {
        let _held = &until_dropped;
        // Clients acknowledge messages just before they cancel.
        match pieces.poll_next_unpin(cx) {
            Poll::Pending => stopped.poll_unpin(cx).map(|_| None),
            piece => piece,
        }
    });
    (requests, Sending { stop, ended })
}

/// A call that the leader has accepted.
struct Upstream {
    messages: Pieces<Body>,
    sending: Sending,
}

impl Upstream {
    /// Serves the call in a task, and returns the frames and the status for the client.
    ///
    /// `leaving` ends the call between two messages, and `replaced` at once. `held` is kept until both the client's
    /// response and the stream to the leader have ended.
    fn spawn(
        mut self,
        leaving: impl Future<Output = Status> + Send + 'static,
        replaced: impl Future<Output = Status> + Send + 'static,
        held: impl Send + Sync + 'static,
    ) -> impl Stream<Item = Result<Bytes, Status>> + Send {
        let (client, mut pieces) = mpsc::channel(1);
        let (report, status) = oneshot::channel();
        let held = Arc::new(held);
        let held_by_task = held.clone();
        tokio::spawn(async move {
            let status = tokio::select! {
                biased; // a busy consumer is interrupted too
                status = replaced => status,
                () = client.closed() => Status::cancelled("the client has gone"),
                status = self.pass_on(&client, leaving) => status,
            };
            drop(client);
            let _ = report.send(status); // the client may have gone
            self.close().await;
            drop(held_by_task);
        });

        let pieces = stream::poll_fn(move |cx| {
            let _held = &held;
            pieces.poll_recv(cx)
        });
        // The task is dropped when the node stops.
        let status = status.map(|status| status.unwrap_or_else(|_| Failure::ShuttingDown.v1()));
        pieces.map(Ok).chain(stream::once(status).map(Err))
    }

    /// Passes the leader's messages to the client, and returns the status that ends them.
    async fn pass_on(
        &mut self,
        client: &mpsc::Sender<Bytes>,
        leaving: impl Future<Output = Status>,
    ) -> Status {
        let mut leaving = pin!(leaving);
        while let Ok(space) = client.reserve().await {
            let is_between_messages = self.messages.is_between_messages();
            let piece = tokio::select! {
                biased;
                status = &mut leaving, if is_between_messages => return status,
                piece = self.messages.next() => piece,
            };
            let Some(piece) = piece else { break };
            space.send(piece);
        }

        // Without a status, the leader cannot be reached. The client should look for a node that serves it.
        let trailers = self.messages.trailers.as_ref();
        let status = trailers.and_then(Status::from_header_map);
        let error = status.filter(|status| status.code() != Code::Ok);
        error.unwrap_or_else(|| Failure::NotReady.v1())
    }

    /// Closes the stream to the leader. The connection resets it only once both of its directions are dropped.
    async fn close(self) {
        drop(self.sending.stop);

        // A leader that has ended the call accepts no more requests, so those may be blocked. It resets the stream
        // once the rest of its response has been read.
        tokio::select! {
            biased;
            _ = self.sending.ended => {}
            () = self.messages.for_each(|_| ready(())) => {}
        }
    }
}

/// The bytes of a body, in pieces that split only large messages.
///
/// Some clients report a response that ends within a message as malformed, whatever its status. After a failover, that
/// can thus happen only to a large one.
struct Pieces<B> {
    /// None after its end or an error.
    body: Option<B>,
    buffer: BytesMut,
    /// The number of bytes of a large message that follow the last piece.
    unsent_bytes: usize,
    trailers: Option<HeaderMap>,
}

impl<B> Pieces<B> {
    fn new(body: B) -> Self {
        Pieces {
            body: Some(body),
            buffer: BytesMut::new(),
            unsent_bytes: 0,
            trailers: None,
        }
    }

    fn is_between_messages(&self) -> bool {
        self.unsent_bytes == 0
    }

    /// Takes the next bytes of a large message, or else all complete small messages and the start of a large one.
    fn take_piece(&mut self) -> Option<Bytes> {
        let mut end = self.unsent_bytes;
        if self.is_between_messages() {
            while let Some(length) = self.buffer.get(end..).and_then(announced_length) {
                let next = end + PREFIX_BYTES + length;
                if next > self.buffer.len() && length <= SMALL_MESSAGE_BYTES_MAX {
                    break;
                }
                end = next;
            }
        }

        let available = end.min(self.buffer.len());
        self.unsent_bytes = end - available;
        if available == 0 {
            return None;
        }
        Some(self.buffer.split_to(available).freeze())
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> Stream for Pieces<B> {
    type Item = Bytes;

    fn poll_next(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Bytes>> {
        let this = self.get_mut();
        // What has arrived together is sent together, because HTTP/2 peers limit the number of small frames.
        loop {
            if this.buffer.len() >= FRAME_BYTES
                && let Some(piece) = this.take_piece()
            {
                return Poll::Ready(Some(piece));
            }
            let Some(body) = &mut this.body else {
                return Poll::Ready(this.take_piece());
            };
            match Pin::new(body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => this.buffer.extend_from_slice(&data),
                    Err(frame) => this.trailers = frame.into_trailers().ok(),
                },
                Poll::Ready(Some(Err(_)) | None) => this.body = None,
                Poll::Pending => {
                    let piece = this.take_piece();
                    return piece.map_or(Poll::Pending, |piece| Poll::Ready(Some(piece)));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use futures::channel::mpsc::{UnboundedSender, unbounded};
    use futures::stream::BoxStream;

    use super::*;

    const LARGE_BYTES: usize = 1_000_000;

    /// Both ends of a forwarded call, without connections.
    struct Call {
        from_client: UnboundedSender<Result<Bytes, Status>>,
        to_leader: BoxStream<'static, Bytes>,
        from_leader: UnboundedSender<Result<Bytes, Status>>,
        to_client: BoxStream<'static, Result<Bytes, Status>>,
        leave: oneshot::Sender<()>,
        held: std::sync::Weak<()>,
    }

    fn call() -> Call {
        let (from_client, requests) = unbounded();
        let (from_leader, messages) = unbounded();
        let (to_leader, sending) = forward_requests(responses::body(requests));
        let upstream = Upstream {
            messages: Pieces::new(responses::body(messages)),
            sending,
        };
        let (leave, leaving) = oneshot::channel();
        let leaving = async {
            if leaving.await.is_err() {
                pending().await
            }
            Status::unavailable("leaving")
        };
        let held = Arc::new(());
        Call {
            held: Arc::downgrade(&held),
            to_client: upstream.spawn(leaving, pending(), held).boxed(),
            to_leader: to_leader.boxed(),
            from_client,
            from_leader,
            leave,
        }
    }

    fn message(length: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend_from_slice(&u32::try_from(length).expect("short").to_be_bytes());
        bytes.resize(PREFIX_BYTES + length, 7);
        bytes
    }

    /// Sends bytes in frames of the size that HTTP/2 uses.
    fn send(sender: &UnboundedSender<Result<Bytes, Status>>, bytes: &[u8]) {
        for frame in bytes.chunks(16 * 1024) {
            let frame = Bytes::copy_from_slice(frame);
            sender.unbounded_send(Ok(frame)).expect("it is open");
        }
    }

    /// Returns when all tasks wait, because the clock is paused.
    async fn settle() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    async fn read_to_end(
        mut frames: BoxStream<'static, Result<Bytes, Status>>,
    ) -> (Vec<u8>, Status) {
        let mut bytes = Vec::new();
        loop {
            match frames.next().await.expect("a status is last") {
                Ok(frame) => bytes.extend_from_slice(&frame),
                Err(status) => return (bytes, status),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_does_not_read_leaves_a_large_message_with_the_leader() {
        let call = call();
        let sent = [
            message(3),
            message(LARGE_BYTES),
            message(0),
            message(60_000),
        ]
        .concat();
        send(&call.from_leader, &sent);
        let unread_frames = call.from_leader.len();
        settle().await;
        assert!(call.from_leader.len() >= unread_frames - 2);

        let stalled = Err(Status::aborted("stalled"));
        call.from_leader.unbounded_send(stalled).expect("open");
        let (received, status) = read_to_end(call.to_client).await;
        assert!(received == sent);
        assert_eq!(status.code(), Code::Aborted);
    }

    #[tokio::test(start_paused = true)]
    async fn the_loss_of_the_leader_does_not_split_a_small_message() {
        let call = call();
        send(&call.from_leader, &message(3));
        send(&call.from_leader, &message(60_000)[..50_000]);
        drop(call.from_leader);
        let (received, status) = read_to_end(call.to_client).await;
        assert_eq!(received, message(3));
        assert_eq!(status.code(), Code::Unavailable);
    }

    #[tokio::test(start_paused = true)]
    async fn a_consumer_leaves_a_draining_node_after_its_current_message() {
        let call = call();
        send(&call.from_leader, &message(LARGE_BYTES).repeat(2));
        settle().await;
        call.leave.send(()).expect("the task waits");
        let (received, status) = read_to_end(call.to_client).await;
        assert!(received == message(LARGE_BYTES));
        assert_eq!(status.message(), "leaving");
    }

    /// The transport drops a response when the credentials end, although the client may keep its requests open.
    #[tokio::test(start_paused = true)]
    async fn dropping_the_response_ends_the_requests_after_those_that_have_arrived() {
        let call = call();
        send(&call.from_client, &message(3));
        drop(call.to_client);
        settle().await;
        assert_eq!(call.held.strong_count(), 1, "the stream is still open");

        let requests = tokio::time::timeout(Duration::from_secs(1), call.to_leader.collect());
        let requests: Vec<Bytes> = requests.await.expect("they end");
        assert_eq!(requests, [message(3)]);
        settle().await;
        assert!(call.from_leader.is_closed());
        assert_eq!(call.held.strong_count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_whose_requests_are_blocked_ends_with_the_response_of_the_leader() {
        let call = call();
        send(&call.from_leader, &message(LARGE_BYTES));
        drop(call.to_client);
        settle().await;
        assert_eq!(call.from_leader.len(), 0, "the leader can finish");

        drop(call.from_leader);
        settle().await;
        assert_eq!(call.held.strong_count(), 0);
    }
}
