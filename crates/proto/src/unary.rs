//! One copy of tonic's machinery for all unary RPCs.
//!
//! tonic's framing, compression and error handling are generic over the request and response types,
//! so the compiler would instantiate them for each RPC, once in the client and once in the server.
//! `build.rs` makes the generated code call this module instead. Here tonic sees the same two types
//! for every RPC: it receives [`Bytes`] and sends a boxed [`Encode`].
//!
//! The bytes on the wire, the size limits and the errors are those of `tonic_prost::ProstCodec`, except
//! that a second message is always an error. tonic would ignore one that can be decoded.
//! Streaming RPCs, which include appends and reads, keep a typed codec.

use prost::Message;
use prost::bytes::{Buf as _, Bytes};
use tonic::codec::{DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::BoxFuture;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

/// An outgoing message of any type.
pub(crate) trait Encode: Send + Sync {
    /// Appends the message to `buffer`.
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: Message> Encode for M {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode(buffer).expect("the buffer grows as needed");
    }
}

type Outgoing = Box<dyn Encode>;

/// Encodes any message, and leaves incoming messages undecoded.
pub(crate) struct Codec;

impl tonic::codec::Codec for Codec {
    type Encode = Outgoing;
    type Decode = Bytes;
    type Encoder = Codec;
    type Decoder = SingleMessage;

    fn encoder(&mut self) -> Codec {
        Codec
    }

    fn decoder(&mut self) -> SingleMessage {
        SingleMessage { received: false }
    }
}

impl Encoder for Codec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_to(buffer);
        Ok(())
    }
}

/// Receives the one message of a unary request or response.
pub(crate) struct SingleMessage {
    received: bool,
}

impl Decoder for SingleMessage {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        if self.received {
            return Err(Status::internal("a unary RPC has more than one message"));
        }
        self.received = true;

        // This splits the buffer and copies nothing.
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Prepares a client's request for [`Codec`].
pub(crate) fn request<M: Message + 'static>(request: Request<M>) -> Request<Outgoing> {
    request.map(|message| -> Outgoing { Box::new(message) })
}

/// Decodes the response that a client has received through [`Codec`].
pub(crate) fn response<M: Message + Default>(
    response: Response<Bytes>,
) -> Result<Response<M>, Status> {
    let (metadata, bytes, extensions) = response.into_parts();
    // gRPC specifies `INTERNAL` for a message that cannot be parsed.
    let message = M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::from_parts(metadata, message, extensions))
}

type HandlerFuture = BoxFuture<Response<Outgoing>, Status>;

/// A server's handler for any unary RPC.
pub(crate) struct Handler(Box<dyn FnMut(Request<Bytes>) -> HandlerFuture + Send>);

impl Handler {
    /// Wraps the handler of one RPC, which then receives the decoded request.
    pub(crate) fn new<M, S>(mut service: S) -> Handler
    where
        M: Message + Default + Clone,
        S: UnaryService<M> + Send + 'static,
        S::Response: Message + 'static,
        S::Future: Send + 'static,
    {
        Handler(Box::new(move |request| {
            let (metadata, extensions, bytes) = request.into_parts();
            let message = match crate::decode_request(&bytes) {
                Ok(message) => message,
                Err(status) => return Box::pin(std::future::ready(Err(status))),
            };
            let response = service.call(Request::from_parts(metadata, extensions, message));
            Box::pin(async move {
                let response = response.await?;
                Ok(response.map(|message| -> Outgoing { Box::new(message) }))
            })
        }))
    }
}

impl UnaryService<Bytes> for Handler {
    type Response = Outgoing;
    type Future = HandlerFuture;

    fn call(&mut self, request: Request<Bytes>) -> HandlerFuture {
        (self.0)(request)
    }
}
