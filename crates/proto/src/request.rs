//! Decoding of the requests that a server receives.
//!
//! Invariant: no field of a decoded request shares memory with the encoded message. A quota counts only the fields that
//! a handler keeps, and a slice of one byte would keep the whole message, with any padding. Nor does a request have
//! much unused capacity.

use std::marker::PhantomData;

use prost::Message;
use prost::bytes::{Buf, Bytes};
use tonic::Status;
use tonic::codec::{DecodeBuf, Decoder};
use tonic_prost::ProstEncoder;

/// The most bytes that the decoder may have discarded without the request being compacted.
const DISCARDED_BYTES_MAX: usize = 512;

/// Decodes a request, and copies its `bytes` fields.
///
/// # Errors
/// INTERNAL, which gRPC specifies for a message that cannot be parsed.
pub fn decode_request<M: Message + Default + Clone>(encoded: &[u8]) -> Result<M, Status> {
    let request =
        M::decode(Copying(encoded)).map_err(|error| Status::internal(error.to_string()))?;

    // A string that was sent twice has the capacity of its longer value. A clone has only what it needs.
    let excess = encoded.len().saturating_sub(DISCARDED_BYTES_MAX);
    if excess > 0 && request.encoded_len() < excess {
        return Ok(request.clone());
    }
    Ok(request)
}

/// A slice that copies a field in one step. The default method of [`Buf`] takes more instructions.
struct Copying<'a>(&'a [u8]);

impl Buf for Copying<'_> {
    #[inline]
    fn remaining(&self) -> usize {
        self.0.len()
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        self.0
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        self.0 = &self.0[count..];
    }

    #[inline]
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        let (field, rest) = self.0.split_at(length);
        self.0 = rest;
        Bytes::copy_from_slice(field)
    }
}

/// The server's codec for an RPC with one request and a stream of responses.
pub(crate) struct Codec<Response, Request>(PhantomData<(Response, Request)>);

impl<Response, Request> Codec<Response, Request> {
    pub(crate) fn new() -> Self {
        Codec(PhantomData)
    }
}

impl<Response, Request> tonic::codec::Codec for Codec<Response, Request>
where
    Response: Message + 'static,
    Request: Message + Default + Clone + 'static,
{
    type Encode = Response;
    type Decode = Request;
    type Encoder = ProstEncoder<Response>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> Self {
        Codec::new()
    }
}

impl<Response, Request: Message + Default + Clone> Decoder for Codec<Response, Request> {
    type Item = Request;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Request>, Status> {
        let encoded = buffer.copy_to_bytes(buffer.remaining());
        decode_request(&encoded).map(Some)
    }
}
