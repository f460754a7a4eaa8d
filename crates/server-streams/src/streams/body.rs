//! The body of a read: gRPC frames that are already encoded, then the status.
//!
//! The generated service would encode each message separately. A read already has its messages as
//! bytes, a page at a time ([`super::frames`]). Its handler therefore returns an empty stream and
//! puts its pages into the extensions of the response. [`replace_body`] finds them
//! there, and makes them the response body. Requests, rejections and headers work as in every other
//! call.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use axum::body::HttpBody;
use bytes::Bytes;
use http::{HeaderMap, Response};
use hyper::body::Frame;
use tonic::Status;
use tonic::body::Body;

use super::redaction_watch::RedactionWatch;
use super::slow_readers::Reader;

/// Pages in the extensions of a response. Extensions have to be cloneable.
#[derive(Clone)]
pub(super) struct ResponsePages(Arc<Mutex<Option<Framed>>>);

impl ResponsePages {
    pub(super) fn new(reader: Arc<Reader>, redactions: RedactionWatch) -> Self {
        let body = Framed {
            reader,
            redactions,
            ended: false,
        };
        ResponsePages(Arc::new(Mutex::new(Some(body))))
    }

    fn take(self) -> Option<Framed> {
        self.0
            .lock()
            .expect("nothing panics while it is held")
            .take()
    }
}

/// Makes the [`ResponsePages`] of a response its body.
pub(crate) fn replace_body(mut response: Response<Body>) -> Response<Body> {
    let pages: Option<ResponsePages> = response.extensions_mut().remove();
    match pages.and_then(ResponsePages::take) {
        Some(body) => response.map(|_| Body::new(body)),
        None => response,
    }
}

/// The body made of a reader's pages.
struct Framed {
    reader: Arc<Reader>,
    redactions: RedactionWatch,
    ended: bool,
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
