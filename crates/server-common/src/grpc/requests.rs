//! The messages of a call that has a stream of requests.
//!
//! The framework's decoder keeps a buffer of the size of its largest message until the call ends, which may be never.
//! So the transport takes the body of every such call of a client ([`divert`]). Its handler finds the framework's
//! stream empty, and reads [`Requests`] instead.
//!
//! Invariant: between messages, a call keeps no buffer that has held a large message.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;

use annals_proto::decode_request;
use axum::body::HttpBody;
use bytes::{Buf as _, Bytes, BytesMut};
use http::Extensions;
use prost::Message;
use tonic::{Request, Status, Streaming};

use super::{Bypass, PREFIX_BYTES, SMALL_MESSAGE_BYTES_MAX, announced_length};
use crate::inbound_budget::Receiving;

/// Keeps the body of a request from the framework, for [`take_body`].
pub fn divert(extensions: &mut Extensions, body: Receiving) {
    Bypass::put(extensions, body);
}

/// Takes the body of a request, with its messages still encoded.
///
/// # Panics
/// If it has been taken before, or the call is between nodes.
pub fn take_body<T>(request: &mut Request<Streaming<T>>) -> Receiving {
    Bypass::take(request.extensions_mut()).expect("the transport diverts each stream of requests")
}

/// The decoded messages of a request.
pub struct Requests<T, B = Receiving> {
    body: B,
    /// The bytes that have arrived, from the start of the next message.
    buffer: BytesMut,
    message_bytes_max: usize,
    message_type: PhantomData<fn() -> T>,
}

impl<T: Message + Default + Clone> Requests<T> {
    /// Takes the messages of a request, each of which may have `message_bytes_max`.
    ///
    /// # Panics
    /// As [`take_body`].
    pub fn take(request: &mut Request<Streaming<T>>, message_bytes_max: usize) -> Self {
        Requests::new(take_body(request), message_bytes_max)
    }
}

impl<T, B> Requests<T, B>
where
    T: Message + Default + Clone,
    B: HttpBody<Data = Bytes, Error = Status> + Unpin,
{
    fn new(body: B, message_bytes_max: usize) -> Self {
        Requests {
            body,
            buffer: BytesMut::new(),
            message_bytes_max,
            message_type: PhantomData,
        }
    }

    /// Returns the next message, or `None` once the client has sent all. Cancelling this loses no message.
    ///
    /// # Errors
    /// The codes are those of the framework, for [`crate::status::received`]: OUT_OF_RANGE for a message that is too long,
    /// INTERNAL for a malformed one, or the error of the body. The call must then end.
    pub async fn message(&mut self) -> Result<Option<T>, Status> {
        loop {
            if let Some(message) = self.take_complete()? {
                return Ok(Some(message));
            }
            match poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {
                Some(frame) => {
                    if let Some(data) = frame?.data_ref() {
                        self.buffer.extend_from_slice(data);
                    }
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => {
                    return Err(Status::internal(
                        "the request ended in the middle of a message",
                    ));
                }
            }
        }
    }

    /// Takes the next message out of the buffer, if all of it has arrived.
    fn take_complete(&mut self) -> Result<Option<T>, Status> {
        let Some(length) = announced_length(&self.buffer) else {
            return Ok(None);
        };
        let compression_flag = self.buffer[0];
        if compression_flag != 0 {
            return Err(Status::internal(format!(
                "a message has the compression flag {compression_flag}, but the call has no compression"
            )));
        }
        if length > self.message_bytes_max {
            return Err(Status::out_of_range(format!(
                "The message has {length} bytes, more than the maximum of {}.",
                self.message_bytes_max
            )));
        }

        let end = PREFIX_BYTES + length;
        let missing = end.saturating_sub(self.buffer.len());
        if missing > 0 {
            self.buffer.reserve(missing);
            return Ok(None);
        }

        let message = decode_request(&self.buffer[PREFIX_BYTES..end])?;
        self.buffer.advance(end);
        if length > SMALL_MESSAGE_BYTES_MAX {
            // The rest of the buffer would keep the allocation of the message.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(Some(message))
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use tonic::Code;
    use tonic::body::Body;

    use super::*;

    const BYTES_MAX: usize = 1_000_000;

    /// Returns a message of the type `BytesValue` with its prefix.
    fn framed(value: &Bytes) -> Vec<u8> {
        let encoded = value.encode_to_vec();
        let length = u32::try_from(encoded.len()).expect("short");
        [&[0][..], &length.to_be_bytes(), &encoded].concat()
    }

    fn requests(bytes: &[u8], piece_bytes: usize) -> Requests<Bytes, Body> {
        let pieces: Vec<Result<Bytes, Status>> = bytes
            .chunks(piece_bytes)
            .map(|piece| Ok(Bytes::copy_from_slice(piece)))
            .collect();
        let body = axum::body::Body::from_stream(stream::iter(pieces));
        Requests::new(Body::new(body), BYTES_MAX)
    }

    #[tokio::test]
    async fn the_messages_do_not_depend_on_how_their_bytes_arrive() {
        let values = [0, 1, 70_000, 0, 300, 200_000, 5].map(|bytes| Bytes::from(vec![7; bytes]));
        let bytes: Vec<u8> = values.iter().flat_map(framed).collect();
        for piece_bytes in [1, 3, 5, 6, 16_384, bytes.len()] {
            let mut requests = requests(&bytes, piece_bytes);
            for value in &values {
                let message = requests.message().await.expect("valid");
                assert_eq!(message.as_ref(), Some(value));
            }
            assert_eq!(requests.message().await.expect("valid"), None);
        }
    }

    #[tokio::test]
    async fn a_call_does_not_keep_the_memory_of_a_large_message() {
        let large = framed(&Bytes::from(vec![7; 500_000]));
        let small = framed(&Bytes::from_static(b"next"));
        for bytes in [large.clone(), [large, small].concat()] {
            let mut requests = requests(&bytes, 16_384);
            let message = requests.message().await.expect("valid").expect("a message");
            assert!(message.is_unique());
            assert!(!requests.buffer.try_reclaim(SMALL_MESSAGE_BYTES_MAX));
        }
    }

    #[tokio::test]
    async fn a_bad_message_is_an_error() {
        let cases: [(&[u8], Code); 5] = [
            (&[0, 0, 0], Code::Internal),
            (&[0, 0, 0, 0, 1], Code::Internal),
            (&[1, 0, 0, 0, 0], Code::Internal),
            (&[0, 0, 0, 0, 1, 0xff], Code::Internal),
            (&[0, 0, 0x0f, 0x42, 0x41], Code::OutOfRange),
        ];
        for (bytes, code) in cases {
            let status = requests(bytes, 2).message().await.expect_err("bad");
            assert_eq!(status.code(), code, "{bytes:?}");
        }
    }
}
