//! The body of a response that stays open, for [`super::set_body`].
//!
//! The framework's encoder keeps a buffer of the size of its largest message until the call ends. That does not suit a
//! call that may have large messages and last for days.
//!
//! Invariant: each frame of [`encode`] has an allocation of its own.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::HttpBody;
use bytes::{BufMut as _, Bytes};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use http::HeaderMap;
use hyper::body::Frame;
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::PREFIX_BYTES;

/// The size at which no more messages are added to a frame, in bytes. It is the framework's.
pub const FRAME_BYTES: usize = 32 * 1024;

/// Encodes messages. Those that are ready together share a frame, so see [`super::flush_messages`].
///
/// # Panics
/// When it is polled, if a message has 4 GiB or more.
pub fn encode<T: Message>(
    messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> impl Stream<Item = Result<Bytes, Status>> + Send {
    let mut messages = Box::pin(messages.fuse());
    // An error that follows the messages of the previous frame.
    let mut error = None;
    stream::poll_fn(move |cx| {
        let mut frame = Vec::new();
        while frame.len() < FRAME_BYTES && error.is_none() {
            match messages.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(message))) => append(&message, &mut frame),
                Poll::Ready(Some(Err(status))) => error = Some(status),
                Poll::Pending if frame.is_empty() => return Poll::Pending,
                Poll::Pending | Poll::Ready(None) => break,
            }
        }
        if frame.is_empty() {
            return Poll::Ready(error.take().map(Err));
        }
        Poll::Ready(Some(Ok(frame.into())))
    })
}

fn append(message: &impl Message, frame: &mut Vec<u8>) {
    let length = message.encoded_len();
    frame.reserve(PREFIX_BYTES + length);
    frame.put_u8(0); // not compressed
    frame.put_u32(u32::try_from(length).expect("handlers limit their messages"));
    message.encode(frame).expect("a vector grows");
}

/// Returns a body with these frames. Its status is the first error, or else OK.
pub fn body(frames: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Body {
    Body::new(FramesThenStatus(Some(frames.boxed())))
}

/// None after the status.
struct FramesThenStatus(Option<BoxStream<'static, Result<Bytes, Status>>>);

impl HttpBody for FramesThenStatus {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(frames) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let status = match ready!(frames.poll_next_unpin(cx)) {
            Some(Ok(data)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn message(bytes: usize) -> Result<Bytes, Status> {
        Ok(vec![7; bytes].into())
    }

    #[tokio::test]
    async fn an_open_response_does_not_keep_the_memory_of_a_large_message() {
        let messages = stream::iter([message(500_000)]).chain(stream::pending());
        let mut frames = encode(messages);
        let frame = frames.next().await.expect("a frame").expect("no error");
        assert!(frame.len() > 500_000 && frame.is_unique());
    }

    #[tokio::test]
    async fn messages_that_are_ready_share_a_frame_and_precede_the_error() {
        let messages = [message(1), message(2), Err(Status::aborted("ended"))];
        let frames: Vec<_> = encode(stream::iter(messages)).collect().await;
        let [Ok(frame), Err(status)] = &frames[..] else {
            panic!("{frames:?}");
        };
        assert_eq!(
            frame[..],
            [0, 0, 0, 0, 3, 10, 1, 7, 0, 0, 0, 0, 4, 10, 2, 7, 7]
        );
        assert_eq!(status.code(), Code::Aborted);
    }
}
