//! Sends gRPC and HTTP requests without knowing their message types.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::support::secure::Certs;

/// The result of a call.
#[derive(Debug)]
pub(crate) struct Response {
    /// The name of a gRPC code, or an HTTP status.
    pub(crate) status: String,
    /// The messages in text format, the error's message, or the HTTP body and headers.
    pub(crate) text: String,
}

impl Response {
    pub(crate) fn is_success(&self) -> bool {
        self.status == "Ok" || self.status.starts_with(['2', '3'])
    }

    pub(crate) fn is_denied(&self) -> bool {
        ["PermissionDenied", "Unauthenticated", "401", "403"].contains(&self.status.as_str())
    }

    pub(crate) fn is_unavailable(&self) -> bool {
        ["Unavailable", "503"].contains(&self.status.as_str())
    }

    /// Returns the text between the first `before` and the next `after`.
    pub(crate) fn between(&self, before: &str, after: &str) -> Option<&str> {
        Some(self.text.split_once(before)?.1.split_once(after)?.0)
    }
}

/// Calls an RPC with messages in protobuf's text format, separated by ` ; `. Only the first message of the
/// response is read, because many never end, unless `reads_all`.
pub(crate) async fn rpc(
    channel: Channel,
    header: Option<(&'static str, &str)>,
    method: &MethodDescriptor,
    messages: &str,
    reads_all: bool,
) -> Response {
    let encode = |text: &str| {
        let message = DynamicMessage::parse_text_format(method.input(), text);
        Bytes::from(
            message
                .unwrap_or_else(|error| panic!("{}: {error}: {text}", method.full_name()))
                .encode_to_vec(),
        )
    };
    let messages: Vec<_> = messages.split(" ; ").map(encode).collect();
    let mut request = tonic::Request::new(futures::stream::iter(messages));
    if let Some((name, value)) = header {
        request
            .metadata_mut()
            .insert(name, value.parse().expect("ASCII"));
    }
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());

    let call = async {
        let mut client = tonic::client::Grpc::new(channel);
        client
            .ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let mut replies = client
            .streaming(request, path.parse().expect("a path"), RawCodec)
            .await?
            .into_inner();
        let mut text = String::new();
        while let Some(bytes) = replies.message().await? {
            let reply = DynamicMessage::decode(method.output(), bytes).expect("a valid reply");
            // `BatchAppend` reports errors inside its replies.
            if reply.has_field_by_name("error") {
                let error = reply.get_field_by_name("error").expect("it is set");
                let code = error
                    .as_message()
                    .and_then(|error| error.get_field_by_name("code")?.as_i32());
                return Err(Status::new(
                    code.map_or(Code::Unknown, Code::from),
                    reply.to_text_format(),
                ));
            }
            text += &reply.to_text_format();
            if !reads_all {
                break;
            }
        }
        Ok(text)
    };
    match tokio::time::timeout(crate::support::WAIT_TIMEOUT, call)
        .await
        .expect("a response in time")
    {
        Ok(text) => Response {
            status: "Ok".to_owned(),
            text,
        },
        Err(status) => Response {
            status: format!("{:?}", status.code()),
            text: status.message().to_owned(),
        },
    }
}

/// Sends a request over HTTP/1.1 and TLS. Of a stream of server-sent events, only the headers are read.
pub(crate) fn http(
    certs: &Certs,
    port: u16,
    request_line: &str,
    headers: &[String],
    body: &str,
) -> Response {
    let mut connection = BufReader::new(certs.connect(port).expect("the node listens"));
    let headers: String = headers
        .iter()
        .map(|header| format!("{header}\r\n"))
        .collect();
    let length = body.len();
    let request = format!(
        "{request_line} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    );
    connection
        .get_mut()
        .write_all(request.as_bytes())
        .expect("sent");

    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(
            connection.read_line(&mut head).expect("a response"),
            0,
            "{request_line}: {head}"
        );
    }
    let mut body = Vec::new();
    if !head.contains("text/event-stream") {
        // The node may close the connection without ending TLS first.
        let _ = connection.read_to_end(&mut body);
    }
    let status = head.split(' ').nth(1).expect("a status").to_owned();
    let body = String::from_utf8_lossy(&body);
    // The frame of a page is the same for all, and would hide the content in a failure's message.
    let content = body
        .split_once("<main")
        .map_or(&*body, |(_, content)| content);
    Response {
        status,
        text: format!("{content}\n{head}"),
    }
}

/// Passes encoded messages through.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
