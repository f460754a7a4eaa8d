//! Batches: many events of a read in one response, without a map of strings for each.
//!
//! A client asks for them with the header [`HEADER`]. A node may then send any consecutive events as
//! one [`Response`], which is a `ReadResp` with one more field. Other servers ignore the header, so
//! one decoder serves both. `docs/internals/protocol.md#batches` has the layout.
//!
//! # Invariants
//! - A batch has whole entries, and at most [`BYTES_MAX`] bytes. A larger event is an ordinary response.
//! - No input makes the decoder panic or allocate.

use prost::Message;
use prost::bytes::Bytes;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use crate::event_store::client::streams::read_resp::Content;

/// The request header with which a read or a subscription accepts batches. Its value is `true`.
pub const HEADER: &str = "annals-batches";

/// The most bytes of the entries of one batch. It is small, because a node keeps the rest of a
/// partly sent batch in memory for as long as its reader stalls.
pub const BYTES_MAX: usize = 16_000;

/// The Protobuf key of [`Response::batch`], with which such a response starts.
pub const KEY: [u8; 2] = [0xfa, 0x7f];

/// The bytes of a response before its first entry.
pub const HEAD_BYTES: usize = KEY.len() + 2;

/// The bits of the first byte of an entry.
const HAS_EVENT: u8 = 1;
const HAS_LINK: u8 = 2;

/// The bytes of an event besides its five strings: the id, three numbers, a flag and five lengths.
const FIXED_BYTES: usize = 16 + 3 * 8 + 1 + 5 * 2;

/// A response to a read that accepts batches. Exactly one of its fields is set.
#[derive(Clone, PartialEq, Message)]
pub struct Response {
    /// The fields of a `ReadResp`.
    #[prost(oneof = "Content", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    pub content: Option<Content>,
    /// Encoded [`Entry`] values, in the order of the read.
    #[prost(bytes = "bytes", tag = "2047")]
    pub batch: Bytes,
}

/// The content of one `ReadEvent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The event, or the target of the link. `None` if the link leads to nothing.
    pub event: Option<Event<'a>>,
    /// The link, if one was resolved.
    pub link: Option<Event<'a>>,
}

/// The content of one `RecordedEvent`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Event<'a> {
    /// A UUID, most significant byte first.
    pub id: [u8; 16],
    /// The revision in its stream, or the number in its index.
    pub revision: u64,
    /// The position in the log.
    pub position: u64,
    /// The time of its append, in ticks of 100 ns since 1970.
    pub created: u64,
    /// True if the writer labelled the data as JSON.
    pub is_json: bool,
    /// The name of the stream, UTF-8.
    pub stream: &'a [u8],
    /// The event type, UTF-8.
    pub event_type: &'a [u8],
    /// The name of the author, UTF-8. Empty if there is none.
    pub created_by: &'a [u8],
    /// The custom metadata, opaque.
    pub metadata: &'a [u8],
    /// The data, opaque.
    pub data: &'a [u8],
}

/// Starts a call whose responses are `ReadResp` messages, and accepts batches in their place.
///
/// # Errors
/// The connection has failed, or the server rejects the call.
pub async fn call<M: Message + 'static>(
    mut grpc: Grpc<Channel>,
    path: &'static str,
    mut request: Request<M>,
) -> Result<tonic::Response<Streaming<Response>>, Status> {
    let accepted = tonic::metadata::MetadataValue::from_static("true");
    request.metadata_mut().insert(HEADER, accepted);

    // This is the status that the generated clients return.
    let ready = grpc.ready().await;
    ready.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    let path = PathAndQuery::from_static(path);
    let codec = tonic_prost::ProstCodec::default();
    grpc.server_streaming(request, path, codec).await
}

/// Returns the start of a response whose entries have this many bytes. The length is always a varint
/// of two bytes, so that a batch can grow in place.
///
/// # Panics
/// If `bytes` exceeds [`BYTES_MAX`].
#[inline]
pub fn head(bytes: usize) -> [u8; HEAD_BYTES] {
    const { assert!(BYTES_MAX < 1 << 14) };
    assert!(bytes <= BYTES_MAX);
    [KEY[0], KEY[1], bytes as u8 | 0x80, (bytes >> 7) as u8]
}

impl<'a> Entry<'a> {
    /// Returns the number of bytes that [`Entry::encode`] appends.
    #[inline]
    pub fn encoded_len(&self) -> usize {
        let event = self.event.as_ref().map_or(0, Event::encoded_len);
        let link = self.link.as_ref().map_or(0, Event::encoded_len);
        1 + event + link
    }

    /// Appends the entry to a batch.
    ///
    /// # Panics
    /// If one of its strings has 64 KiB or more.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let event_bit = if self.event.is_some() { HAS_EVENT } else { 0 };
        let link_bit = if self.link.is_some() { HAS_LINK } else { 0 };
        out.push(event_bit | link_bit);
        if let Some(event) = &self.event {
            event.encode(out);
        }
        if let Some(link) = &self.link {
            link.encode(out);
        }
    }

    /// Removes the first entry from `batch`. Returns `None` if it is empty or malformed.
    #[inline]
    pub fn decode(batch: &mut &'a [u8]) -> Option<Entry<'a>> {
        let [parts] = take(batch)?;
        if parts == 0 || parts > HAS_EVENT | HAS_LINK {
            return None;
        }
        let mut entry = Entry {
            event: None,
            link: None,
        };
        if parts & HAS_EVENT != 0 {
            entry.event = Some(Event::decode(batch)?);
        }
        if parts & HAS_LINK != 0 {
            entry.link = Some(Event::decode(batch)?);
        }
        Some(entry)
    }
}

impl<'a> Event<'a> {
    #[inline]
    fn strings(&self) -> [&'a [u8]; 5] {
        [
            self.stream,
            self.event_type,
            self.created_by,
            self.metadata,
            self.data,
        ]
    }

    #[inline]
    fn encoded_len(&self) -> usize {
        let strings: usize = self.strings().iter().map(|string| string.len()).sum();
        FIXED_BYTES + strings
    }

    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id);
        for number in [self.revision, self.position, self.created] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.push(self.is_json.into());
        for string in self.strings() {
            let length = u16::try_from(string.len()).expect("the entry fits into a batch");
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(string);
        }
    }

    #[inline]
    fn decode(batch: &mut &'a [u8]) -> Option<Event<'a>> {
        Some(Event {
            id: take(batch)?,
            revision: u64::from_le_bytes(take(batch)?),
            position: u64::from_le_bytes(take(batch)?),
            created: u64::from_le_bytes(take(batch)?),
            is_json: take(batch)? == [1],
            stream: take_string(batch)?,
            event_type: take_string(batch)?,
            created_by: take_string(batch)?,
            metadata: take_string(batch)?,
            data: take_string(batch)?,
        })
    }
}

#[inline]
fn take<const N: usize>(batch: &mut &[u8]) -> Option<[u8; N]> {
    batch.split_off(..N)?.try_into().ok()
}

#[inline]
fn take_string<'a>(batch: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u16::from_le_bytes(take(batch)?);
    batch.split_off(..usize::from(length))
}
