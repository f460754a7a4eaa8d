//! Memory budget for incoming messages that are not complete yet.
//!
//! A message is decoded when all of it has arrived. Until then, the framework holds the bytes. The
//! size limit of messages bounds one call. But a client could begin a large message in each of
//! thousands of calls and finish none. That would fill the memory long before the budget for
//! appends (`limits/budget.rs`) counts anything. So the bytes of unfinished large messages
//! are counted here as they arrive, over all calls. Announced lengths do not count: four bytes that
//! promise 16 MiB cost nobody anything.
//!
//! A message is large if its bytes or its decoded form ([`weight`]) exceed [`SMALL_MESSAGE_BYTES_MAX`]. Small ones are
//! not counted, so only the limits on connections and their calls bound them. A streamed append holds the budget until it
//! polls for its next message. Any other call holds it until it ends, whatever its handler keeps of the request.
//!
//! With accounts, these bytes also count towards the share of the caller
//! ([`crate::limits::pools`]). No handler has seen the call yet, so that is the account of
//! credentials which the node has accepted before, or else the share of anonymous callers. A large
//! message must be complete within `request_timeout_max_ms`, also in a call without a deadline.
//!
//! A batch of a hundred small events is large only once it is decoded. Such short messages have their own pool, so that
//! neither long ones nor anonymous callers can make ordinary appends fail.

pub mod weight;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use annals_core::limits::MESSAGE_BYTES_MAX;
use annals_log::Failure;
use annals_quota::{Guard, Key, Pool};
use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Uri, Version};
use hyper::body::{Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::time::Sleep;
use tonic::Status;

use self::weight::{TooHeavy, WEIGHT_MAX, WEIGHT_PER_BYTE_MAX, Weigher};
use crate::grpc::SMALL_MESSAGE_BYTES_MAX;
use crate::limits::pools::{KeyLookup, Pools};
use crate::request_body::RequestBody;
use crate::status::ToStatus as _;

/// Calls whose messages are not counted. They are received only after the caller has proved to be a
/// member of the cluster, and one message is a piece of the log, larger than the budget of all
/// clients.
const BETWEEN_NODES: [&str; 2] = [
    "/annals.internal.v1.Replication/Append",
    "/annals.internal.v1.Coordination/Forward",
];

/// The services whose messages are rejected here if they are too long, with the code that clients
/// expect. For calls with a single message, the framework would use another code.
const STREAMS: [&str; 2] = [
    "/event_store.client.streams.Streams/",
    "/kurrentdb.protocol.v2.streams.StreamsService/",
];

/// The calls that most appends use. Their handlers charge each event before they poll for the next
/// message.
const STREAMED_APPENDS: [&str; 2] = [
    "/event_store.client.streams.Streams/Append",
    "/event_store.client.streams.Streams/BatchAppend",
];

/// The length up to which a message is small, whatever it contains, in bytes.
const UNWEIGHED_BYTES_MAX: usize = SMALL_MESSAGE_BYTES_MAX / WEIGHT_PER_BYTE_MAX;

/// The body of a request.
pub struct Receiving {
    body: RequestBody,
    counting: Option<Counting>,
    /// The time that a large message may take.
    timeout: Duration,
    /// The timer of the large message that is coming in.
    overdue: Option<Pin<Box<Sleep>>>,
}

/// Keeps the largest complete message of a call charged. The framework reads a call with one message
/// to its end before the handler begins. The handler may then wait with the decoded message, and its
/// response may keep parts of it.
#[derive(Default)]
pub struct DecodedMessage(Arc<Mutex<Option<Guard>>>);

impl DecodedMessage {
    /// Keeps the charge, if there is one, until the body of this response is dropped.
    pub fn hold_during(self, response: Response) -> Response {
        let Some(charge) = self.0.lock().take() else {
            return response;
        };
        response.map(|body| {
            Body::new(ChargedBody {
                body,
                _charge: charge,
            })
        })
    }
}

/// The body of the response to a large request.
struct ChargedBody {
    body: Body,
    _charge: Guard,
}

impl HttpBody for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Receiving {
    /// Wraps the body of a gRPC call, so that it is counted. Keep the second value until there is a
    /// response. `timeout` is the time that one large message may take.
    pub fn counted(
        pools: &Pools,
        request: &Parts,
        body: Incoming,
        sender: Option<MessageSender>,
        timeout: Duration,
    ) -> (Receiving, Option<DecodedMessage>) {
        let path = request.uri.path();
        if BETWEEN_NODES.contains(&path) {
            let body = RequestBody::between_nodes(body);
            return (
                Receiving {
                    body,
                    counting: None,
                    timeout,
                    overdue: None,
                },
                None,
            );
        }
        let pools = MessagePools {
            long: pools.incoming_messages.clone(),
            short: pools.decoded_messages.clone(),
        };
        let mut counting = Counting::new(pools, request.uri.clone());
        counting.sender = sender;
        let mut decoded = None;
        if counting.sender.is_some() && !STREAMED_APPENDS.contains(&path) {
            counting.decoded = Arc::downgrade(&decoded.insert(DecodedMessage::default()).0);
        }
        let body = RequestBody::new(body, request.version);
        (
            Receiving {
                body,
                counting: Some(counting),
                timeout,
                overdue: None,
            },
            decoded,
        )
    }

    /// Fails once the large message that is coming in has taken too long. Called when no data has
    /// arrived.
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        if self
            .counting
            .as_ref()
            .is_none_or(|counting| counting.held.is_none())
        {
            return Poll::Pending;
        }
        let timeout = self.timeout;
        ready!(
            self.overdue
                .get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)))
                .as_mut()
                .poll(cx)
        );
        Poll::Ready(Status::deadline_exceeded(format!(
            "a message was not received within {} s",
            timeout.as_secs()
        )))
    }

    /// Wraps the body of a non-gRPC request. `annals_server_transport::calls::observe` lets none of those reach a
    /// service, and the console has its own budget.
    pub fn uncounted(body: Incoming, version: Version) -> Self {
        Receiving {
            body: RequestBody::new(body, version),
            counting: None,
            timeout: Duration::ZERO,
            overdue: None,
        }
    }
}

impl HttpBody for Receiving {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(counting) = &mut this.counting {
            counting.release_complete_message();
        }
        let Poll::Ready(next) = Pin::new(&mut this.body).poll_frame(cx) else {
            return this.poll_overdue(cx).map(|status| Some(Err(status)));
        };
        let frame = match next {
            Some(Ok(frame)) => Some(frame),
            Some(Err(status)) => return Poll::Ready(Some(Err(status))),
            None => None,
        };
        let Some(counting) = &mut this.counting else {
            return Poll::Ready(frame.map(Ok));
        };
        let checked = match frame.as_ref().and_then(Frame::data_ref) {
            Some(data) => counting.count(data).map_err(|failure| failure.v1()),
            // Trailers, or the end of the body. tonic would silently drop a message that has only
            // its length or is followed by trailers, and the append would lack its last event.
            None if counting.framing.is_inside_message() => Err(Status::internal(
                "the request ended in the middle of a message",
            )),
            None => Ok(()),
        };
        if std::mem::take(&mut counting.has_completed_message) {
            this.overdue = None;
        }
        Poll::Ready(checked.map(|()| frame).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The pools for large messages, by whether their encoded length exceeds [`SMALL_MESSAGE_BYTES_MAX`].
#[derive(Clone)]
struct MessagePools {
    long: Pool,
    short: Pool,
}

/// The incoming message of one call, and its share of the budget.
struct Counting {
    pools: MessagePools,
    uri: Uri,
    /// The largest message, in bytes.
    length_max: usize,
    framing: Framing,
    /// Set for a message that may be large.
    weigher: Option<Weigher>,
    held: Option<Guard>,
    /// True if the last data has completed a message.
    has_completed_message: bool,
    /// None if the call counts only for the node.
    sender: Option<MessageSender>,
    /// The place for the charge of a complete message, while the handler runs.
    decoded: Weak<Mutex<Option<Guard>>>,
}

/// The credentials of a call. They are looked at only when a large message arrives.
pub struct MessageSender {
    /// Finds the account of the credentials.
    pub keys: Arc<dyn KeyLookup>,
    /// The `authorization` header of the call.
    pub authorization: Option<HeaderValue>,
    /// The user that the connection's certificate names.
    pub certified_user: Option<Arc<str>>,
    /// The address of the client.
    pub address: Option<IpAddr>,
}

impl MessageSender {
    fn key(&self) -> Key {
        let authorization = self.authorization.as_ref().map(HeaderValue::as_bytes);
        self.keys
            .key_for(authorization, self.certified_user.as_deref())
    }

    /// Returns the key for a short message. Credentials are verified only after a message was accepted, so a new client
    /// must not depend on the share of anonymous callers.
    fn key_for_short(&self) -> Key {
        let key = self.key();
        let is_unverified = self.authorization.is_some() && key == Key::account("");
        match self.address {
            Some(address) if is_unverified => Key::address(address),
            _ => key,
        }
    }
}

impl Counting {
    fn new(pools: MessagePools, uri: Uri) -> Self {
        let is_limited = STREAMS
            .iter()
            .any(|service| uri.path().starts_with(service));
        let length_max = if is_limited {
            MESSAGE_BYTES_MAX
        } else {
            usize::MAX
        };
        Counting {
            pools,
            uri,
            length_max,
            framing: Framing::default(),
            weigher: None,
            held: None,
            has_completed_message: false,
            sender: None,
            decoded: Weak::new(),
        }
    }

    /// Releases the memory of a complete message. A call that polls for more has finished with it.
    fn release_complete_message(&mut self) {
        if self.held.is_some() && self.framing.is_between() {
            let complete = self.held.take();
            if let Some(decoded) = self.decoded.upgrade() {
                // A second message does not free the first one of a call that should have only one.
                let mut kept = decoded.lock();
                let amount = |charge: &Option<Guard>| charge.as_ref().map_or(0, Guard::amount);
                if amount(&complete) > amount(&kept) {
                    *kept = complete;
                }
            }
        }
    }

    fn count(&mut self, mut data: &[u8]) -> Result<(), Failure> {
        let mut held = 0;
        let mut has_long_message = false;
        while let Some(piece) = self.framing.next(&mut data) {
            let is_complete = self.framing.is_between();
            self.has_completed_message |= is_complete;
            if self.framing.length <= UNWEIGHED_BYTES_MAX {
                continue;
            }
            if self.framing.received == piece.len() {
                self.weigher = Weigher::new(self.uri.path(), self.framing.length);
            }
            let weight = match &mut self.weigher {
                Some(weigher) => {
                    weigher.weigh(piece).map_err(|TooHeavy| {
                        Failure::MessageTooLarge(format!(
                            "The message has too many parts: they would take more than {WEIGHT_MAX} bytes."
                        ))
                    })?;
                    weigher.weight()
                }
                None => 0,
            };
            // The weight counts only once the message is decoded. Otherwise a few bytes could hold
            // the whole budget.
            let size = if is_complete {
                self.framing.received.max(weight)
            } else {
                self.framing.received
            };
            let is_long = self.framing.length > SMALL_MESSAGE_BYTES_MAX;
            if is_long || size > SMALL_MESSAGE_BYTES_MAX {
                held = held.max(size);
                has_long_message |= is_long;
            }
        }
        if self.framing.length > self.length_max {
            return Err(Failure::MessageTooLarge(format!(
                "The message has {} bytes, more than the maximum of {}.",
                self.framing.length, self.length_max
            )));
        }
        let before = self.held.as_ref().map_or(0, Guard::amount);
        self.hold(held.saturating_sub(before), has_long_message)
    }

    /// Adds to the charge. It stays in the pool in which it has started, until it is released.
    fn hold(&mut self, bytes: usize, is_long: bool) -> Result<(), Failure> {
        if bytes == 0 {
            return Ok(());
        }
        let held = self.held.get_or_insert_with(|| {
            let sender = self.sender.as_ref();
            if is_long {
                let key = sender.map_or(Key::Exempt, MessageSender::key);
                self.pools.long.empty(&key)
            } else {
                let key = sender.map_or(Key::Exempt, MessageSender::key_for_short);
                self.pools.short.empty(&key)
            }
        });
        if held.try_grow(bytes).is_err() {
            // The call fails. Its bytes must not make the other calls of the account fail too.
            self.held = None;
            return Err(Failure::Overloaded);
        }
        Ok(())
    }
}

/// The place within the messages of a call. Each message is a flag, a length of four bytes, and
/// that many bytes.
#[derive(Default)]
struct Framing {
    header: [u8; 5],
    /// The bytes of the header that have arrived.
    header_received: usize,
    length: usize,
    /// The bytes of the message that have arrived.
    received: usize,
}

impl Framing {
    /// Takes the next bytes that belong to one message out of `data`.
    fn next<'d>(&mut self, data: &mut &'d [u8]) -> Option<&'d [u8]> {
        while !data.is_empty() {
            if self.is_between() {
                self.header_received = 0;
                self.length = 0;
                self.received = 0;
            }
            if self.header_received < self.header.len() {
                let (taken, rest) =
                    data.split_at(data.len().min(self.header.len() - self.header_received));
                self.header[self.header_received..self.header_received + taken.len()]
                    .copy_from_slice(taken);
                self.header_received += taken.len();
                *data = rest;
                if self.header_received == self.header.len() {
                    let [_, length @ ..] = self.header;
                    self.length = u32::from_be_bytes(length) as usize;
                }
            } else {
                let (piece, rest) = data.split_at(data.len().min(self.length - self.received));
                self.received += piece.len();
                *data = rest;
                return Some(piece);
            }
        }
        None
    }

    /// Returns true if a message has started and is not complete.
    fn is_inside_message(&self) -> bool {
        self.header_received > 0 && !self.is_between()
    }

    /// Returns true between two messages.
    fn is_between(&self) -> bool {
        self.header_received == self.header.len() && self.received == self.length
    }
}

#[cfg(test)]
mod tests {
    use annals_quota::{Size, table};

    use super::*;

    fn pools(share: usize) -> MessagePools {
        let size = |node| Size { node, share };
        MessagePools {
            long: Pool::with_size(&table::INCOMING_MESSAGES, size(share)),
            short: Pool::with_size(&table::DECODED_MESSAGES, size(Size::UNLIMITED)),
        }
    }

    fn message(length: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend_from_slice(&u32::try_from(length).expect("short").to_be_bytes());
        bytes.resize(5 + length, 0xff);
        bytes
    }

    fn append() -> Uri {
        Uri::from_static("http://a/event_store.client.streams.Streams/Append")
    }

    #[test]
    fn messages_are_found_wherever_their_bytes_are_cut() {
        let sizes = [
            0,
            1,
            SMALL_MESSAGE_BYTES_MAX,
            SMALL_MESSAGE_BYTES_MAX + 1,
            0,
            200_000,
            3,
        ];
        let bytes: Vec<u8> = sizes.iter().flat_map(|size| message(*size)).collect();
        for cut in [1, 2, 5, 7, 1_000, 65_536, bytes.len()] {
            let mut framing = Framing::default();
            let mut ended = Vec::new();
            for mut chunk in bytes.chunks(cut) {
                while framing.next(&mut chunk).is_some() {
                    if framing.is_between() {
                        ended.push(framing.length);
                    }
                }
            }
            let with_content: Vec<_> = sizes.iter().copied().filter(|size| *size > 0).collect();
            assert_eq!(ended, with_content, "cut at {cut}");
        }
    }

    #[test]
    fn only_received_bytes_are_charged_until_their_message_is_complete() {
        let inbound = pools(100_000);
        let free = || 100_000 - inbound.long.usage().used;
        let mut counting = Counting::new(inbound.clone(), append());
        let large = message(90_000);
        counting.count(&large[..5]).expect("nothing has come yet");
        assert_eq!(free(), 100_000);
        counting.count(&large[5..80_005]).expect("there is room");
        counting.release_complete_message();
        assert_eq!(free(), 20_000);
        let mut other = Counting::new(inbound.clone(), append());
        assert_eq!(
            other.count(&message(90_000)[..50_000]),
            Err(Failure::Overloaded)
        );
        counting.count(&large[80_005..]).expect("the end");
        assert_eq!(free(), 10_000, "it is being decoded");
        counting.release_complete_message();
        assert_eq!(free(), 100_000);
        drop(other);
        counting.count(&large[..50_000]).expect("again");
        drop(counting);
        assert_eq!(free(), 100_000, "given back by who goes away");
    }

    #[test]
    fn a_smaller_message_does_not_end_the_charge_of_a_decoded_one() {
        let pools = pools(1_000_000);
        let decoded = DecodedMessage::default();
        let mut counting = Counting::new(pools.clone(), Uri::default());
        counting.decoded = Arc::downgrade(&decoded.0);
        for length in [500_000, 70_000] {
            counting.count(&message(length)).expect("it fits");
            counting.release_complete_message();
            assert_eq!(pools.long.usage().used, 500_000);
        }
    }

    #[test]
    fn a_message_to_streams_is_rejected_by_its_length_before_it_comes() {
        let count = |path, length| {
            let uri = Uri::from_static(path);
            Counting::new(pools(1 << 30), uri).count(&message(length)[..5])
        };
        let unary = "http://a/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords";
        assert_eq!(count(unary, MESSAGE_BYTES_MAX), Ok(()));
        assert!(matches!(
            count(unary, MESSAGE_BYTES_MAX + 1),
            Err(Failure::MessageTooLarge(_))
        ));
        assert_eq!(
            count("http://a/annals.v1.Backup/Import", MESSAGE_BYTES_MAX + 1),
            Ok(()),
            "it has its own limit"
        );
    }

    #[test]
    fn a_message_too_large_to_decode_is_rejected_while_it_is_received() {
        let batch = Uri::from_static("http://a/event_store.client.streams.Streams/BatchAppend");
        let mut counting = Counting::new(pools(1 << 30), batch);
        let mut bytes = message(16_000_000);
        bytes.truncate(5);
        bytes.extend([0x1a, 0].repeat(8_000_000));
        let rejected = bytes
            .chunks(16 * 1024)
            .position(|chunk| counting.count(chunk).is_err());
        assert!(
            rejected.is_some_and(|at| at < 200),
            "after some 2 MB: {rejected:?}"
        );
    }

    /// Receives a batch of empty events, each of which weighs 128 bytes.
    fn receive_batch(
        pools: &MessagePools,
        sender: Option<MessageSender>,
        events: usize,
    ) -> Result<Counting, Failure> {
        let batch = Uri::from_static("http://a/event_store.client.streams.Streams/BatchAppend");
        let mut counting = Counting::new(pools.clone(), batch);
        counting.sender = sender;
        let mut bytes = message(2 * events);
        bytes.truncate(5);
        bytes.extend([0x1a, 0].repeat(events));
        counting.count(&bytes)?;
        Ok(counting)
    }

    #[test]
    fn a_short_message_is_charged_if_it_is_large_once_decoded() {
        let pools = pools(1 << 30);
        for (events, charge) in [(512, 0), (513, 513 * 128), (32_000, 32_000 * 128)] {
            let _call = receive_batch(&pools, None, events).expect("it fits");
            assert_eq!(pools.short.usage().used, charge);
            assert_eq!(pools.long.usage().used, 0);
        }
    }

    #[test]
    fn a_new_client_sends_batches_while_anonymous_callers_have_exhausted_their_shares() {
        struct NobodyKnown;
        impl KeyLookup for NobodyKnown {
            fn key_for(&self, _: Option<&[u8]>, _: Option<&str>) -> Key {
                Key::account("")
            }
        }
        let pools = pools(1_000 * 128);
        let send = |authorization: Option<&'static str>, host: u8| {
            let sender = MessageSender {
                keys: Arc::new(NobodyKnown),
                authorization: authorization.map(HeaderValue::from_static),
                certified_user: None,
                address: Some(IpAddr::from([192, 0, 2, host])),
            };
            receive_batch(&pools, Some(sender), 1_000)
        };

        let _long = pools.long.try_take(&Key::Exempt, 1_000 * 128).expect("all");
        let _anonymous = send(None, 1).expect("it fits");
        assert!(send(None, 2).is_err());
        let _forged = send(Some("Basic a"), 1).expect("it fits");
        assert!(send(Some("Basic b"), 1).is_err());
        assert!(send(Some("Basic c"), 2).is_ok());
    }

    #[test]
    fn a_large_request_stays_charged_until_its_response_ends() {
        let pools = pools(1_000_000);
        let decoded = DecodedMessage::default();
        let mut counting = Counting::new(pools.clone(), Uri::default());
        counting.decoded = Arc::downgrade(&decoded.0);
        counting.count(&message(500_000)).expect("it fits");
        counting.release_complete_message();
        drop(counting);

        let response = decoded.hold_during(Response::default());
        assert_eq!(pools.long.usage().used, 500_000);
        drop(response);
        assert_eq!(pools.long.usage().used, 0);
    }
}
