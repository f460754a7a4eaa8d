//! Requests and responses on a connection to one broker.
//!
//! The crate `kafka-protocol` encodes the messages. The version of Kafka is fixed, so the versions
//! of the requests are fixed too and are not negotiated.

use anyhow::{Context, anyhow, ensure};
use bytes::{Buf, BufMut, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{self, ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The time that a broker may take for a request.
pub(super) const TIMEOUT_MS: i32 = 30_000;

const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The size of the length that precedes every message.
const LENGTH_BYTES: usize = size_of::<u32>();

/// A request, with the version in which it is sent.
pub(super) trait Request: Encodable + HeaderVersion {
    const KEY: ApiKey;
    const VERSION: i16;
    type Response: Decodable + HeaderVersion;
}

macro_rules! request {
    ($key:ident, $version:literal, $request:ident, $response:ident) => {
        impl Request for messages::$request {
            const KEY: ApiKey = ApiKey::$key;
            const VERSION: i16 = $version;
            type Response = messages::$response;
        }
    };
}

request!(CreateTopics, 7, CreateTopicsRequest, CreateTopicsResponse);
request!(DeleteTopics, 5, DeleteTopicsRequest, DeleteTopicsResponse);
request!(Fetch, 12, FetchRequest, FetchResponse);
request!(
    FindCoordinator,
    3,
    FindCoordinatorRequest,
    FindCoordinatorResponse
);
request!(ListOffsets, 7, ListOffsetsRequest, ListOffsetsResponse);
request!(Metadata, 12, MetadataRequest, MetadataResponse);
request!(OffsetCommit, 8, OffsetCommitRequest, OffsetCommitResponse);
request!(Produce, 12, ProduceRequest, ProduceResponse);

/// A connection with at most one request in flight.
pub(super) struct Connection {
    socket: TcpStream,
    received: BytesMut,
    /// The correlation id of the last request.
    correlation_id: i32,
}

impl Connection {
    pub(super) async fn open(port: u16) -> anyhow::Result<Self> {
        let socket = TcpStream::connect(("127.0.0.1", port))
            .await
            .with_context(|| format!("cannot connect to port {port}"))?;
        socket.set_nodelay(true)?;
        Ok(Self {
            socket,
            received: BytesMut::new(),
            correlation_id: 0,
        })
    }

    pub(super) async fn call<R: Request>(&mut self, request: &R) -> anyhow::Result<R::Response> {
        self.send(request).await?;
        self.receive::<R>().await
    }

    pub(super) async fn send<R: Request>(&mut self, request: &R) -> anyhow::Result<()> {
        self.correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY as i16)
            .with_request_api_version(R::VERSION)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some("compare".into()));
        let header_version = R::header_version(R::VERSION);
        let length = header.compute_size(header_version)? + request.compute_size(R::VERSION)?;
        let mut frame = BytesMut::with_capacity(LENGTH_BYTES + length);
        frame.put_u32(u32::try_from(length)?);
        header.encode(&mut frame, header_version)?;
        request.encode(&mut frame, R::VERSION)?;
        Ok(self.socket.write_all(&frame).await?)
    }

    /// Waits for the response to the last request.
    pub(super) async fn receive<R: Request>(&mut self) -> anyhow::Result<R::Response> {
        self.fill(LENGTH_BYTES).await?;
        let length = usize::try_from(self.received.get_u32())?;
        ensure!(length <= RESPONSE_BYTES_MAX, "a response of {length} bytes");
        self.fill(length).await?;
        let mut frame = self.received.split_to(length).freeze();
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(R::VERSION))?;
        ensure!(
            header.correlation_id == self.correlation_id,
            "a response to another request"
        );
        R::Response::decode(&mut frame, R::VERSION)
    }

    /// Reads until the buffer holds this many bytes.
    async fn fill(&mut self, bytes: usize) -> anyhow::Result<()> {
        while self.received.len() < bytes {
            let missing = bytes - self.received.len();
            self.received.reserve(missing.max(16 << 10));
            let read = self.socket.read_buf(&mut self.received).await?;
            ensure!(read > 0, "the broker closed the connection");
        }
        Ok(())
    }
}

/// Converts the error code of a response.
pub(super) fn check(error_code: i16) -> anyhow::Result<()> {
    match ResponseError::try_from_code(error_code) {
        None => Ok(()),
        Some(error) => Err(error.into()),
    }
}

/// Returns the result for the only topic or partition of a request.
pub(super) fn only<T>(results: Vec<T>) -> anyhow::Result<T> {
    let [result] = <[T; 1]>::try_from(results)
        .map_err(|results| anyhow!("got {} results, expected one", results.len()))?;
    Ok(result)
}
