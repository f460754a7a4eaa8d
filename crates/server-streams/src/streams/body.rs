//! The body of a read: gRPC frames that are already encoded, then the status.
//!
//! The generated service would encode each message separately. A read already has its messages as
//! bytes, a page at a time ([`super::frames`]). Its handler therefore returns an empty stream, and
//! sets [`Framed`] as the body. Requests, rejections and headers work as in every other call.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::HttpBody;
use bytes::Bytes;
use http::HeaderMap;
use hyper::body::Frame;
use tonic::Status;

use super::redaction_watch::RedactionWatch;
use super::slow_readers::Reader;

/// The body made of a reader's pages.
pub(super) struct Framed {
    reader: Arc<Reader>,
    redactions: RedactionWatch,
    ended: bool,
}

impl Framed {
    pub(super) fn new(reader: Arc<Reader>, redactions: RedactionWatch) -> Self {
        Framed {
            reader,
            redactions,
            ended: false,
        }
    }
}

impl HttpBody for Framed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        let mut sending = this.reader.sending.lock();

        // The pages in memory may have erased content. Parking frees them, and they are read again.
        if this.redactions.take_change() {
            sending.park();
        }
        let status = loop {
            if let Some(piece) = sending.next_piece() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            match sending.pages.poll_next(cx) {
                Poll::Ready(Some(Ok(page))) => {
                    if let Err(status) = sending.begin(page) {
                        break status;
                    }
                }
                Poll::Ready(Some(Err(status))) => break status,
                Poll::Ready(None) => break sending.end(),
                Poll::Pending => {
                    // The client has received everything that is available.
                    sending.since = None;
                    return Poll::Pending;
                }
            }
        };
        sending.since = None;
        drop(sending);
        this.ended = true;
        let mut trailers = HeaderMap::with_capacity(1 + status.metadata().len());
        Poll::Ready(Some(
            status
                .add_header(&mut trailers)
                .map(|()| Frame::trailers(trailers)),
        ))
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}
