//! Ends open calls whose credentials have expired or were revoked.
//!
//! A caller is authenticated once, when its call starts, but a response can stay open for days.
//! [`crate::http::Connected`] therefore passes the body of every streaming gRPC method, and of every
//! HTTP response that is not small, through [`Lifetime::limit`]. The streaming methods are taken from
//! the descriptors of the protocol, so a new one is covered without any code of its own. Appends and
//! other unary calls do not come here: they have deadlines, and the admission gate checks their
//! credentials again.
//!
//! A connection does not poll the body of an idle or stalled call. So each body shares its state with
//! [`OpenCalls`], which checks all of them periodically.
//!
//! # Invariants
//! - A call that is ended here never looks complete to its client.
//! - UNAUTHENTICATED follows a whole message, unless the client does not read the rest of it in time.
//! - UNAUTHENTICATED never hides the outcome of a write ([`Ending::ByHandler`]).

mod framing;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context as TaskContext, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use annals_access::operations::Operation;
use annals_log::{Caller, Failure, Log};
use annals_server_common::authentication::{AuthenticatedCaller, CredentialsEnded};
use annals_server_config::Config;
use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use http::{Extensions, HeaderMap};
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tonic::Status;

use self::framing::Framing;
use crate::calls;

/// The age below which a call is not checked. A short read that starts just before its token expires
/// can then finish.
const YOUNG_CALL: Duration = Duration::from_millis(250);

/// The time after which a call that has to end is dropped, if its client reads nothing.
const STALL_MAX: Duration = Duration::from_secs(1);

/// The time that a client has to read the rest of a message, or of an HTTP response.
const FINISH_TIME: Duration = Duration::from_secs(2);

/// The size up to which an HTTP response is not tracked, in bytes. It is sent at once.
const SMALL_BYTES: u64 = 16 * 1024;

/// The number of calls that are checked before other tasks get a turn.
const CALLS_PER_TURN: usize = 256;

/// The way in which a call ends with its credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// The response is dropped after its current message.
    AfterMessage,
    /// The call has writes in flight. Its handler watches [`CredentialsEnded`], stops reading requests,
    /// and responds to those writes first.
    ByHandler,
    /// The console's own calls end, and it reports that in its response. Otherwise the response is
    /// truncated.
    Http,
}

impl Ending {
    /// Returns `None` for a request whose response cannot stay open.
    fn of(path: &str, is_grpc: bool) -> Option<Ending> {
        match path {
            _ if !is_grpc => Some(Ending::Http),
            _ if Operation::of(path).is_some_and(|operation| operation.streams_writes) => {
                Some(Ending::ByHandler)
            }
            _ if path.starts_with(calls::BETWEEN_NODES) => None,
            _ if calls::streams_responses(path) => Some(Ending::AfterMessage),
            _ => None,
        }
    }
}

/// Returns true if a caller's credentials have expired, or no longer give a principal. Other errors
/// are temporary, and do not end a call.
pub(crate) fn have_credentials_ended(log: &Log, caller: &Caller) -> bool {
    let has_expired = caller
        .expires()
        .is_some_and(|expires| SystemTime::now() >= expires);
    has_expired || matches!(log.principal(caller), Err(Failure::Unauthenticated))
}

/// All responses of a node that are open on behalf of a caller.
#[derive(Clone)]
pub(crate) struct OpenCalls(Arc<Registry>);

struct Registry {
    /// The time that a handler has to finish its writes.
    handler_time: Duration,
    next_id: AtomicU64,
    calls: Mutex<HashMap<u64, Weak<OpenCall>>>,
}

/// The lifetime of a call whose response is not there yet.
pub(crate) struct Lifetime {
    all: OpenCalls,
    ending: Ending,
    caller: AuthenticatedCaller,
    signal: CredentialsEnded,
}

struct OpenCall {
    id: u64,
    lifetime: Lifetime,
    opened_at: Instant,
    state: Mutex<BodyState>,
}

struct BodyState {
    source: Source,
    framing: Framing,
    /// Set once the credentials have ended: the time, and the status for the client.
    ended: Option<(Instant, Status)>,
    client: Client,
}

enum Source {
    Open(Body),
    /// The body was dropped. The client has not got this status yet.
    Dropped(Box<Status>),
    Finished,
}

enum Client {
    /// The connection waits for the next frame.
    Waiting(Waker),
    /// The connection has not asked for a frame since this time.
    Reading(Instant),
}

impl OpenCalls {
    pub(crate) fn new(config: &Config) -> Self {
        OpenCalls(Arc::new(Registry {
            handler_time: config.request_timeout_max() + config.write_timeout(),
            next_id: AtomicU64::new(0),
            calls: Mutex::default(),
        }))
    }

    /// Returns the lifetime of a request whose response may stay open, and adds to its extensions what
    /// the handler needs for that.
    pub(crate) fn lifetime(
        &self,
        path: &str,
        is_grpc: bool,
        extensions: &mut Extensions,
    ) -> Option<Lifetime> {
        Some(Lifetime {
            ending: Ending::of(path, is_grpc)?,
            all: self.clone(),
            caller: extensions
                .get_or_insert_default::<AuthenticatedCaller>()
                .clone(),
            signal: extensions
                .get_or_insert_default::<CredentialsEnded>()
                .clone(),
        })
    }

    /// Ends the calls for whose caller `has_ended` is true, with the status from `rejection`. Returns
    /// the number of calls for which that is new.
    pub(crate) async fn sweep(
        &self,
        now: Instant,
        has_ended: impl Fn(&Caller) -> bool,
        rejection: impl Fn() -> Status,
    ) -> usize {
        let calls: Vec<_> = self.0.calls.lock().values().cloned().collect();
        let mut ended = 0;
        for turn in calls.chunks(CALLS_PER_TURN) {
            for call in turn.iter().filter_map(Weak::upgrade) {
                if call.must_end(now, &has_ended) && call.end(now, &rejection) {
                    ended += 1;
                }
            }
            tokio::task::yield_now().await;
        }
        ended
    }
}

impl Lifetime {
    /// Makes a response end with the credentials of its caller.
    pub(crate) fn limit(self, response: Response) -> Response {
        let body = response.body();
        let is_small = body.size_hint().upper().is_some_and(|n| n <= SMALL_BYTES);
        if is_small || body.is_end_stream() {
            return response;
        }
        response.map(|body| {
            let registry = self.all.0.clone();
            let opened_at = Instant::now();
            let call = Arc::new(OpenCall {
                id: registry.next_id.fetch_add(1, Ordering::Relaxed),
                lifetime: self,
                opened_at,
                state: Mutex::new(BodyState {
                    source: Source::Open(body),
                    framing: Framing::default(),
                    ended: None,
                    client: Client::Reading(opened_at),
                }),
            });
            registry.calls.lock().insert(call.id, Arc::downgrade(&call));
            Body::new(OpenBody(call))
        })
    }
}

impl OpenCall {
    fn must_end(&self, now: Instant, has_ended: impl Fn(&Caller) -> bool) -> bool {
        if now.duration_since(self.opened_at) < YOUNG_CALL {
            return false;
        }
        self.lifetime.signal.is_raised() || self.lifetime.caller.get().is_some_and(has_ended)
    }

    /// Starts or continues to end the call. Returns true the first time.
    fn end(&self, now: Instant, rejection: impl Fn() -> Status) -> bool {
        self.lifetime.signal.raise();
        let mut state = self.state.lock();
        if !matches!(state.source, Source::Open(_)) {
            return false;
        }
        let is_first = state.ended.is_none();
        let (ended_at, rejection) = state
            .ended
            .get_or_insert_with(|| (now, rejection()))
            .clone();

        // Give a client that is reading the time to reach a clean end.
        let ending_for = now.duration_since(ended_at);
        let is_stalled = match state.client {
            Client::Waiting(_) => false,
            Client::Reading(since) => now.duration_since(since) >= STALL_MAX,
        };
        let may_continue = match self.lifetime.ending {
            Ending::AfterMessage => {
                !state.framing.is_between_messages() && ending_for < FINISH_TIME
            }
            Ending::ByHandler => ending_for < self.lifetime.all.0.handler_time,
            Ending::Http => ending_for < FINISH_TIME,
        };
        if may_continue && !is_stalled {
            return is_first;
        }

        // Drop the body, with everything that it holds.
        let status = match self.lifetime.ending {
            Ending::AfterMessage | Ending::Http => rejection,
            Ending::ByHandler => Status::aborted(
                "the credentials have expired or were revoked, and the responses were not read in time",
            ),
        };
        state.source = Source::Dropped(Box::new(status));
        if let Client::Waiting(waker) = &state.client {
            waker.wake_by_ref();
        }
        is_first
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.lifetime.all.0.calls.lock().remove(&self.id);
    }
}

impl BodyState {
    /// Tracks the gRPC messages in a frame. If the call has to end, the frame is cut after the current
    /// message, and nothing follows it.
    fn pass_messages(&mut self, data: &mut Bytes) {
        let Some((_, rejection)) = &self.ended else {
            self.framing.pass_all(data);
            return;
        };
        let rest_bytes = self.framing.pass_one(data);
        data.truncate(rest_bytes);
        if self.framing.is_between_messages() {
            self.source = Source::Dropped(Box::new(rejection.clone()));
        }
    }
}

struct OpenBody(Arc<OpenCall>);

impl HttpBody for OpenBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let ending = self.0.lifetime.ending;
        let mut state = self.0.state.lock();
        let Source::Open(body) = &mut state.source else {
            return Poll::Ready(
                match std::mem::replace(&mut state.source, Source::Finished) {
                    Source::Dropped(status) => Some(last_frame(ending, *status)),
                    Source::Open(_) | Source::Finished => None,
                },
            );
        };

        let Poll::Ready(mut next) = Pin::new(body).poll_frame(cx) else {
            state.client = Client::Waiting(cx.waker().clone());
            return Poll::Pending;
        };
        state.client = Client::Reading(Instant::now());

        // Anything but data is the body's own end, to which no second status may be added.
        match next
            .as_mut()
            .and_then(|frame| frame.as_mut().ok()?.data_mut())
        {
            Some(data) if ending == Ending::AfterMessage => state.pass_messages(data),
            Some(_) => {}
            None => state.source = Source::Finished,
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        match &self.0.state.lock().source {
            Source::Open(body) => body.is_end_stream(),
            Source::Dropped(_) => false,
            Source::Finished => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0.state.lock().source {
            Source::Open(body) => body.size_hint(),
            Source::Dropped(_) | Source::Finished => SizeHint::default(),
        }
    }
}

/// Returns the end of a body that was dropped. Without trailers, only an error can end a response so
/// that the client does not take it as complete.
fn last_frame(ending: Ending, status: Status) -> Result<Frame<Bytes>, axum::Error> {
    if ending == Ending::Http {
        return Err(axum::Error::new(status));
    }
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).map_err(axum::Error::new)?;
    Ok(Frame::trailers(trailers))
}
