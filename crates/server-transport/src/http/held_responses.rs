//! Time limits and memory limits for responses that a client does not read.
//!
//! A connection polls a body only after the client has read the previous piece, so a body cannot
//! detect a stall. It would keep whatever it holds: a large
//! message, a subscription of the HTTP API, the appends of a batch. Bodies therefore share their
//! state with [`HeldResponses`], which checks them periodically and drops those that are overdue.
//! The client then gets an error. Its connection and its other calls continue.
//!
//! The connection gets only small copies of large frames, so that dropping a body frees them.
//!
//! Reads and subscriptions over gRPC are not here: they are parked and lose nothing
//! (`annals_server_streams::streams::slow_readers`).

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context as TaskContext, Poll, Waker, ready};
use std::time::{Duration, Instant};

use annals_access::operations::{Operation, Quota};
use annals_log::Failure;
use annals_quota::{Guard, Key, Pool};
use annals_server_common::authentication::AuthenticatedCaller;
use annals_server_common::grpc::MessageCharge;
use annals_server_common::limits::pools::key_of;
use annals_server_common::status::ToStatus as _;
use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::{Buf as _, Bytes};
use http::HeaderMap;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;

use crate::calls::BETWEEN_NODES;
use tonic::Status;

/// The largest piece that the connection gets at a time. It keeps a piece as long as the client
/// likes.
const PIECE_BYTES: usize = 64 * 1024;

/// The same for [`ResponseKind::Grpc`]. Larger messages are charged.
const UNCHARGED_BYTES: usize = 16 * 1024;

/// The time in which a client must read one large frame of a response, in multiples of `stall_timeout_ms`.
/// Limit (large events): ABORTED, or the HTTP response is truncated.
const STALLS_PER_FRAME: u32 = 10;

/// The kind of a response, which determines its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseKind {
    /// Not gRPC. The console charges these bodies itself, before it builds them.
    Http,
    /// `BatchAppend`, which holds unfinished appends while its responses are not read.
    Batch,
    /// The messages of a consumer. They are charged before they are made ([`MessageCharge`]). A consumer may be slow,
    /// so it has a time limit only while it holds a large one.
    Consumer,
    /// Any other gRPC response. A large message is charged once it is made, or else replaced by an
    /// error. The largest one stays charged until the end, because the framework's encoder keeps its buffer.
    Grpc,
}

impl ResponseKind {
    /// Returns the kind of the response to a request, or none if it needs no limits here.
    pub(super) fn of(path: &str, is_grpc: bool) -> Option<ResponseKind> {
        if !is_grpc {
            return Some(ResponseKind::Http);
        }
        if path.starts_with(BETWEEN_NODES) {
            return None;
        }
        match Operation::of(path).map(|operation| operation.quota) {
            Some(Quota::Own) => None,
            Some(Quota::Batch) => Some(ResponseKind::Batch),
            Some(Quota::Consumer) => Some(ResponseKind::Consumer),
            Some(Quota::Responses) | None => Some(ResponseKind::Grpc),
        }
    }
}

/// All responses of a node that are being sent.
#[derive(Clone)]
pub(crate) struct HeldResponses(Arc<Inner>);

struct Inner {
    stall_timeout: Duration,
    memory: Pool,
    next_id: AtomicU64,
    bodies: Mutex<HashMap<u64, Weak<Mutex<BodyState>>>>,
}

struct BodyState {
    kind: ResponseKind,
    key: Key,
    source: BodySource,
    /// Set if the source charges its own messages.
    source_charge: Option<MessageCharge>,
    /// The charge for the encoder's buffer of a [`ResponseKind::Grpc`], once that is large.
    buffer_charge: Option<Guard>,
    /// A frame that was made before the connection asked for it, and is not large.
    ready: Option<Frame<Bytes>>,
    /// The large frame that is being sent.
    large: Option<LargeFrame>,
    /// The time at which the client last read something. `None` while it is waiting for the server.
    taken_at: Option<Instant>,
}

enum BodySource {
    Open(Body),
    /// The body was dropped. The client has not got this error yet.
    Failed(Status),
    Ended,
}

struct LargeFrame {
    unsent: Bytes,
    made_at: Instant,
    _charge: Option<Guard>,
}

impl HeldResponses {
    pub(crate) fn new(stall_timeout: Duration, memory: Pool) -> Self {
        HeldResponses(Arc::new(Inner {
            stall_timeout,
            memory,
            next_id: AtomicU64::new(0),
            bodies: Mutex::default(),
        }))
    }

    /// Puts the body of a response under the limits of its kind.
    pub(super) fn limit(
        &self,
        response: Response,
        kind: ResponseKind,
        caller: &AuthenticatedCaller,
    ) -> Response {
        let is_small = response
            .body()
            .size_hint()
            .upper()
            .is_some_and(|bytes| bytes <= UNCHARGED_BYTES as u64);
        if is_small || response.body().is_end_stream() {
            return response;
        }
        let all = self.clone();
        let key = caller.get().map_or(Key::Exempt, key_of);
        let source_charge = response.extensions().get().cloned();
        response.map(|body| {
            let source = BodySource::Open(body);
            let taken_at = Some(Instant::now());
            let mut state = BodyState {
                kind,
                key,
                source,
                source_charge,
                buffer_charge: None,
                ready: None,
                large: None,
                taken_at,
            };
            if kind == ResponseKind::Grpc {
                // The message exists already. A client without a flow control window would never
                // ask for it, and so it would never be charged.
                let _ready_or_not =
                    state.poll_source(&all.0.memory, &mut TaskContext::from_waker(Waker::noop()));
            }
            let state = Arc::new(Mutex::new(state));
            let id = all.0.next_id.fetch_add(1, Ordering::Relaxed);
            all.0.bodies.lock().insert(id, Arc::downgrade(&state));
            Body::new(LimitedBody { id, all, state })
        })
    }

    /// Drops the bodies that are overdue, and returns their number.
    pub(crate) fn sweep(&self) -> usize {
        let bodies: Vec<_> = self
            .0
            .bodies
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        let mut dropped = 0;
        for body in bodies {
            // If the lock is held, the client is being sent something.
            let Some(mut state) = body.try_lock() else {
                continue;
            };
            if state.is_overdue(self.0.stall_timeout) {
                state.fail(Status::aborted(
                    "the client did not read the response in time",
                ));
                dropped += 1;
            }
        }
        dropped
    }
}

impl BodyState {
    fn is_overdue(&self, stall_timeout: Duration) -> bool {
        let holds_something = self.large.is_some() || matches!(self.source, BodySource::Open(_));
        let taken_at = match self.taken_at {
            Some(taken_at) if holds_something => taken_at,
            Some(_) | None => return false,
        };
        let stalled_for = taken_at.elapsed();
        let frame_age = self
            .large
            .as_ref()
            .map_or(Duration::ZERO, |frame| frame.made_at.elapsed());
        let has_time_limit = match self.kind {
            ResponseKind::Http | ResponseKind::Batch => true,
            ResponseKind::Consumer => self.large.is_some(),
            ResponseKind::Grpc => self.buffer_charge.is_some(),
        };
        has_time_limit
            && (stalled_for >= stall_timeout
                || frame_age >= stall_timeout.saturating_mul(STALLS_PER_FRAME))
    }

    /// Frees all that the body holds.
    fn fail(&mut self, status: Status) {
        self.source = BodySource::Failed(status);
        self.buffer_charge = None;
        self.ready = None;
        self.large = None;
    }

    fn piece_bytes(&self) -> usize {
        if self.kind == ResponseKind::Grpc {
            UNCHARGED_BYTES
        } else {
            PIECE_BYTES
        }
    }

    /// Moves the next frame of the source into `ready` or `large`, or notes the end of the source.
    fn poll_source(&mut self, memory: &Pool, cx: &mut TaskContext<'_>) -> Poll<()> {
        debug_assert!(
            self.ready.is_none() && self.large.is_none(),
            "the last frame has been sent"
        );
        let BodySource::Open(body) = &mut self.source else {
            return Poll::Ready(());
        };
        let frame = match ready!(Pin::new(body).poll_frame(cx)) {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => {
                self.fail(Status::from_error(error.into_inner()));
                return Poll::Ready(());
            }
            None => {
                self.source = BodySource::Ended;
                self.buffer_charge = None;
                return Poll::Ready(());
            }
        };

        // A frame that is a single piece is not charged, because the connection takes it at once.
        let charge = self.source_charge.as_ref().and_then(MessageCharge::take);
        let Some(data) = frame
            .data_ref()
            .filter(|data| data.len() > self.piece_bytes())
        else {
            // A slice of the encoder's buffer would keep all of it in the connection.
            let frame = match self.buffer_charge {
                Some(_) => frame.map_data(|data| Bytes::copy_from_slice(&data)),
                None => frame,
            };
            self.ready = Some(frame);
            return Poll::Ready(());
        };
        if self.kind == ResponseKind::Grpc {
            let buffer = self
                .buffer_charge
                .get_or_insert_with(|| memory.empty(&self.key));
            let growth = data.len().saturating_sub(buffer.amount());
            if buffer.try_grow(growth).is_err() {
                self.fail(Failure::Overloaded.v1());
                return Poll::Ready(());
            }
        }
        self.large = Some(LargeFrame {
            unsent: data.clone(),
            made_at: Instant::now(),
            _charge: charge,
        });
        Poll::Ready(())
    }

    /// Returns the next available frame: one that is ready, or a piece of the large one.
    fn next_frame(&mut self) -> Option<Frame<Bytes>> {
        let piece_bytes = self.piece_bytes();
        let Some(large) = &mut self.large else {
            return self.ready.take();
        };
        let piece = Bytes::copy_from_slice(&large.unsent[..large.unsent.len().min(piece_bytes)]);
        large.unsent.advance(piece.len());
        if large.unsent.is_empty() {
            self.large = None;
        }
        Some(Frame::data(piece))
    }

    /// Returns the last frame of a body that has failed. Without trailers, only an error can end a
    /// response so that the client does not take it as complete.
    fn failure_frame(&self, status: Status) -> Result<Frame<Bytes>, Status> {
        if self.kind == ResponseKind::Http {
            return Err(status);
        }
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Ok(Frame::trailers(trailers))
    }
}

struct LimitedBody {
    id: u64,
    all: HeldResponses,
    state: Arc<Mutex<BodyState>>,
}

impl HttpBody for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut state = self.state.lock();
        state.taken_at = None;
        loop {
            if let Some(frame) = state.next_frame() {
                state.taken_at = Some(Instant::now());
                return Poll::Ready(Some(Ok(frame)));
            }
            if matches!(state.source, BodySource::Open(_)) {
                ready!(state.poll_source(&self.all.0.memory, cx));
                continue;
            }
            return Poll::Ready(
                match std::mem::replace(&mut state.source, BodySource::Ended) {
                    BodySource::Failed(status) => Some(state.failure_frame(status)),
                    BodySource::Open(_) | BodySource::Ended => None,
                },
            );
        }
    }

    fn is_end_stream(&self) -> bool {
        let state = self.state.lock();
        let is_source_ended = match &state.source {
            BodySource::Open(body) => body.is_end_stream(),
            BodySource::Failed(_) => false,
            BodySource::Ended => true,
        };
        is_source_ended && state.ready.is_none() && state.large.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let state = self.state.lock();
        match &state.source {
            BodySource::Open(body) if state.ready.is_none() && state.large.is_none() => {
                body.size_hint()
            }
            BodySource::Open(_) | BodySource::Failed(_) | BodySource::Ended => SizeHint::default(),
        }
    }
}

impl Drop for LimitedBody {
    fn drop(&mut self) {
        self.all.0.bodies.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use annals_quota::{Size, table};
    use futures::{StreamExt as _, stream};

    use super::*;

    /// The client has taken the last piece of a message, and does not ask for more.
    #[tokio::test]
    async fn a_response_that_has_had_a_large_message_stays_charged_until_its_buffer_is_freed() {
        let size = Size {
            node: 1_000_000,
            share: 1_000_000,
        };
        let memory = Pool::with_size(&table::RESPONSES, size);
        let held = HeldResponses::new(Duration::ZERO, memory.clone());
        let buffer = Bytes::from(vec![0; 10 * UNCHARGED_BYTES + 9]);
        let frames = [buffer.slice(9..), buffer.slice(..9)].map(Ok::<_, Status>);
        let response = Response::new(Body::from_stream(stream::iter(frames)));
        let response = held.limit(
            response,
            ResponseKind::Grpc,
            &AuthenticatedCaller::default(),
        );

        let mut pieces = response.into_body().into_data_stream();
        let in_connection: Vec<_> = pieces.by_ref().take(11).collect().await;
        assert_eq!(in_connection.len(), 11);
        assert_eq!(memory.usage().used, 10 * UNCHARGED_BYTES);
        assert_eq!(held.sweep(), 1);
        assert_eq!(memory.usage().used, 0);
        assert!(buffer.is_unique());
    }
}
