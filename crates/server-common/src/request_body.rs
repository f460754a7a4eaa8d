//! Request bodies that end only when the client has finished sending them.
//!
//! Handlers take the end of a body to mean "this is the whole request", and then propose it. The
//! libraries below do not keep that meaning when a client cancels:
//!
//! - hyper reports RST_STREAM with NO_ERROR as a normal end of the body.
//! - tonic reports a body that fails with CANCELLED as a normal end of the messages.
//!
//! Either would commit the first part of a cancelled append. Every request of a client passes
//! through [`RequestBody`] (`annals_server_transport::http::Connected`), so no handler has to check for this.
//!
//! Invariant: a [`RequestBody`] ends without an error only after END_STREAM (HTTP/2), or after the
//! announced length or the last chunk (HTTP/1.1). Its errors never have the code CANCELLED.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Version;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tonic::{Code, Status};

/// The code of the error with which the body of a cancelled request fails. tonic passes it on to
/// the handler, which it would not do for CANCELLED.
pub(crate) const CANCELLED_BY_CLIENT: Code = Code::Aborted;

/// The body of a request.
pub(crate) struct RequestBody {
    body: Incoming,
    on_reset: OnReset,
}

/// The way in which a body reports that its HTTP/2 stream was reset.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnReset {
    Fail,
    LeaveToLibraries,
}

impl RequestBody {
    /// Wraps the body of a client's request.
    pub(crate) fn new(body: Incoming, version: Version) -> Self {
        // HTTP/1.1 has no resets, and hyper fails a body whose connection closes before its end.
        let on_reset = if version == Version::HTTP_2 {
            OnReset::Fail
        } else {
            OnReset::LeaveToLibraries
        };
        RequestBody { body, on_reset }
    }

    /// Wraps the body of a stream between nodes. Each of its messages is complete in itself, and
    /// its end triggers no write. A peer that cancels it has not failed.
    pub(crate) fn between_nodes(body: Incoming) -> Self {
        RequestBody {
            body,
            on_reset: OnReset::LeaveToLibraries,
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let fails_on_reset = this.on_reset == OnReset::Fail;
        let next = match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
            Some(Ok(frame)) => Some(Ok(frame)),
            Some(Err(error)) => {
                let status = Status::from_error(Box::new(error));
                let is_cancellation = fails_on_reset && status.code() == Code::Cancelled;
                Some(Err(if is_cancellation { cancelled() } else { status }))
            }
            // `is_end_stream` asks the HTTP/2 stream itself whether it has received END_STREAM.
            None if fails_on_reset && !this.body.is_end_stream() => Some(Err(cancelled())),
            None => None,
        };
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn cancelled() -> Status {
    Status::new(
        CANCELLED_BY_CLIENT,
        "the client cancelled the request before sending all of it",
    )
}
