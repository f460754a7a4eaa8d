//! Responses that are already encoded ([`super::values`]).
//!
//! The handler returns an empty message, and sets an [`EncodedBody`] as the body of its response.
//!
//! # Invariants
//! - A large frame holds its share of the node's memory for states until the client has taken it.
//! - A frame that the client does not take in time is dropped, and the call fails.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use annals_quota::Guard;
use axum::body::HttpBody;
use bytes::{Buf as _, Bytes};
use http::HeaderMap;
use hyper::body::Frame;
use parking_lot::Mutex;
use tonic::Status;

/// Bytes that the connection gets at once. Frames up to this size are not counted.
pub(super) const PIECE_BYTES: usize = 64 * 1024;

/// The pieces of a frame, then the status. None after the status.
pub(super) struct EncodedBody(Option<SharedUnsent>);

/// The part of a frame that has not been sent. None once its time is over.
type SharedUnsent = Arc<Mutex<Option<Unsent>>>;

struct Unsent {
    bytes: Bytes,
    _memory: Option<Guard>,
}

impl EncodedBody {
    /// Holds a frame, and the `memory` that was taken for it, for at most `patience`.
    pub(super) fn new(frame: Vec<u8>, mut memory: Option<Guard>, patience: Duration) -> Self {
        if let Some(memory) = &mut memory {
            memory.shrink_to(frame.len());
        }
        let is_large = frame.len() > PIECE_BYTES;
        let unsent = Arc::new(Mutex::new(Some(Unsent {
            bytes: frame.into(),
            _memory: memory,
        })));
        if is_large {
            let expiring = Arc::downgrade(&unsent);
            tokio::spawn(async move {
                tokio::time::sleep(patience).await;
                if let Some(unsent) = expiring.upgrade() {
                    *unsent.lock() = None;
                }
            });
        }
        EncodedBody(Some(unsent))
    }
}

impl HttpBody for EncodedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(encoded) = this.0.clone() else {
            return Poll::Ready(None);
        };
        let mut unsent = encoded.lock();
        let Some(Unsent { bytes, .. }) = unsent.as_mut() else {
            this.0 = None;
            return Poll::Ready(Some(Err(Status::deadline_exceeded(
                "the state was not read in time",
            ))));
        };

        if bytes.is_empty() {
            this.0 = None;
            let mut trailers = HeaderMap::new();
            return Poll::Ready(Some(
                Status::ok("")
                    .add_header(&mut trailers)
                    .map(|()| Frame::trailers(trailers)),
            ));
        }

        // A copy, because a slice that waits in the connection would keep the whole frame in
        // memory.
        let piece = Bytes::copy_from_slice(&bytes[..bytes.len().min(PIECE_BYTES)]);
        bytes.advance(piece.len());
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
