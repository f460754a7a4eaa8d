//! Responses of a read, encoded as gRPC frames, one after the other.
//!
//! An event is encoded straight from its record. The generated types would cost a map of strings
//! and about ten allocations for each event, and two more copies. Rare responses go through them.
//!
//! ```text
//! 0 u8 · length u32, big-endian · ReadResp
//! ```
//!
//! The bytes are the same that the generated code writes: fields in the order of their numbers,
//! without those that have their default value. Only the order of the entries of a map is free
//! there; here it is fixed.

use std::borrow::{Borrow, Cow};
use std::ops::Range;

use annals_core::limits::EVENT_BYTES_MAX;
use annals_core::{Content, EventType, Timestamp};
use annals_log::Failure;
use annals_proto::batch;
use annals_reading::metadata::custom_metadata;
use annals_reading::{RecordedEvent, WITHHELD};
use annals_store::Record;
use bytes::Bytes;
use prost::Message;
use uuid::Uuid;

use super::convert::{self, CONTENT_TYPE, CREATED, CREATED_BY, Ids, TYPE};

/// The maximum size of a response message, in bytes. All clients accept this much.
/// Limit (reads): OUT_OF_RANGE.
pub const ANSWER_BYTES_MAX: usize = 17 * 1024 * 1024;

/// The largest response with an event, in bytes. Consumer groups add a retry count to it.
pub const EVENT_ANSWER_BYTES_MAX: usize = ANSWER_BYTES_MAX - 64;

// The largest event fits into a response together with its names, also as an entry of an index.
const _: () = assert!(EVENT_BYTES_MAX + 256 * 1024 < EVENT_ANSWER_BYTES_MAX);

/// The bytes before each message: a flag for compression and the message's length.
pub const PREFIX: usize = 5;

/// The first byte of a message that is an event.
pub const EVENT: u8 = tag::READ_RESP_EVENT << 3 | 2;

/// Responses in the order in which they are sent.
#[derive(Default)]
pub struct Frames {
    bytes: Vec<u8>,
    /// The entries of the latest batch. It can grow while they are the last bytes.
    batch: Option<Range<usize>>,
}

/// An event in a response: a record, or an entry of an index.
pub struct Recorded<'a> {
    /// The id of the event.
    pub id: Uuid,
    /// The name of its stream, UTF-8.
    pub stream: &'a [u8],
    /// Its revision, or its number in an index.
    pub revision: u64,
    /// Its position in the log.
    pub position: u64,
    /// Its type, UTF-8.
    pub event_type: &'a [u8],
    /// The time of its append.
    pub created: Timestamp,
    /// The name of the author, UTF-8.
    pub created_by: Option<&'a [u8]>,
    /// The format of its data.
    pub content: Content,
    /// Its metadata, as clients get it.
    pub custom_metadata: Cow<'a, [u8]>,
    /// Its data.
    pub data: &'a [u8],
}

impl<'a> From<&'a Record> for Recorded<'a> {
    fn from(record: &'a Record) -> Self {
        Recorded {
            id: record.id().uuid(),
            stream: record.stream_slice(),
            revision: record.revision().get(),
            position: record.position().get(),
            event_type: record.event_type_slice(),
            created: record.created(),
            created_by: record.created_by_slice(),
            content: record.content(),
            custom_metadata: custom_metadata(record),
            data: record.data_slice(),
        }
    }
}

impl<'a, R: Borrow<Record>> From<&'a RecordedEvent<R>> for Recorded<'a> {
    fn from(event: &'a RecordedEvent<R>) -> Self {
        match event {
            RecordedEvent::Written(record) => Recorded::from(record.borrow()),
            RecordedEvent::Withheld(record) => Recorded {
                // Who changed an account is for the readers of the account and of the audit trail.
                created_by: None,
                custom_metadata: Cow::Borrowed(&[]),
                data: WITHHELD,
                ..Recorded::from(record.borrow())
            },
            RecordedEvent::Entry(entry) => Recorded {
                id: entry.id().uuid(),
                stream: entry.index.as_bytes(),
                revision: entry.number,
                position: entry.position.get(),
                event_type: EventType::LINK.as_bytes(),
                created: entry.created,
                created_by: entry.created_by.as_deref().map(str::as_bytes),
                content: Content::Binary,
                custom_metadata: Cow::Borrowed(&entry.metadata),
                data: &entry.data,
            },
        }
    }
}

impl Recorded<'_> {
    /// Returns the event as a part of a batch.
    #[inline]
    pub fn batched(&self) -> batch::Event<'_> {
        batch::Event {
            id: self.id.into_bytes(),
            revision: self.revision,
            position: self.position,
            created: self.created.ticks(),
            is_json: self.content == Content::Json,
            stream: self.stream,
            event_type: self.event_type,
            created_by: self.created_by.unwrap_or_default(),
            metadata: &self.custom_metadata,
            data: self.data,
        }
    }

    /// Puts a note in place of the event's metadata, if they are large.
    pub(super) fn leave_metadata_out(&mut self) {
        /// Metadata up to this size fit into a response beside the data, even those of an event and
        /// a link together.
        const KEPT: usize = 64 * 1024;
        if self.custom_metadata.len() > KEPT {
            self.custom_metadata =
                Cow::Owned(convert::metadata_left_out(self.custom_metadata.len()));
        }
    }
}

impl Frames {
    /// Reserves this many further bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    /// Returns true if there is no response.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the bytes of all responses.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a response that is not an event.
    pub fn push_response(&mut self, answer: &impl Message) {
        self.bytes.extend_from_slice(&prefix(answer.encoded_len()));
        answer
            .encode(&mut self.bytes)
            .expect("a vector takes every byte");
    }

    /// Adds a response with an event, or with a link and its target.
    ///
    /// # Errors
    /// [`Failure::AnswerTooLarge`]: two events can exceed the limit together, even if each is
    /// within it.
    pub fn event(
        &mut self,
        event: Option<&Recorded<'_>>,
        link: Option<&Recorded<'_>>,
        position: u64,
        ids: Ids,
    ) -> Result<(), Failure> {
        let event_sizes = event.map_or_else(Sizes::default, |event| Sizes::of(event, ids));
        let link_sizes = link.map_or_else(Sizes::default, |link| Sizes::of(link, ids));
        // The position is part of a oneof, so it is written even if it is 0.
        let read_event =
            bytes_len(event_sizes.all) + bytes_len(link_sizes.all) + 1 + varint_len(position);
        let length = field_len(read_event);
        if length > EVENT_ANSWER_BYTES_MAX {
            return Err(Failure::AnswerTooLarge {
                size: length,
                max: EVENT_ANSWER_BYTES_MAX,
            });
        }

        // Grow the page once. Writing into a slice is cheaper than pushing each byte to a vector.
        let begin = self.bytes.len();
        self.bytes.resize(begin + PREFIX + length, 0);
        let mut out = Out(&mut self.bytes[begin..]);
        out.next(PREFIX).copy_from_slice(&prefix(length));
        out.head(tag::READ_RESP_EVENT, read_event);
        if let Some(event) = event {
            out.recorded(tag::READ_EVENT_EVENT, event, &event_sizes, ids);
        }
        if let Some(link) = link {
            out.recorded(tag::READ_EVENT_LINK, link, &link_sizes, ids);
        }
        out.number(tag::READ_EVENT_COMMIT_POSITION, position);
        debug_assert!(
            out.0.is_empty(),
            "the encoded length must match the computed one"
        );
        Ok(())
    }

    /// Adds an entry to the batch that is the last response, or to a new one. Returns false, and adds
    /// nothing, if it is too large for any batch.
    pub fn push_batched(&mut self, entry: &batch::Entry<'_>) -> bool {
        const BEFORE_ENTRIES: usize = PREFIX + batch::HEAD_BYTES;
        let Some(others_max) = batch::BYTES_MAX.checked_sub(entry.encoded_len()) else {
            return false;
        };
        let start = match &self.batch {
            Some(last) if last.end == self.bytes.len() && last.len() <= others_max => last.start,
            Some(_) | None => {
                self.bytes.extend_from_slice(&[0; BEFORE_ENTRIES]);
                self.bytes.len()
            }
        };
        entry.encode(&mut self.bytes);

        // Update both lengths, so that the page always consists of whole responses.
        let entries = start..self.bytes.len();
        let lengths = &mut self.bytes[start - BEFORE_ENTRIES..start];
        lengths[..PREFIX].copy_from_slice(&prefix(batch::HEAD_BYTES + entries.len()));
        lengths[PREFIX..].copy_from_slice(&batch::head(entries.len()));
        self.batch = Some(entries);
        true
    }

    /// Returns the bytes for the connection.
    pub fn into_bytes(self) -> Bytes {
        Bytes::from(self.bytes)
    }
}

/// Returns the bytes before an uncompressed message of this length.
#[inline(always)]
fn prefix(length: usize) -> [u8; PREFIX] {
    let length = u32::try_from(length).expect("an answer is far below 4 GiB");
    let bytes = length.to_be_bytes();
    [0, bytes[0], bytes[1], bytes[2], bytes[3]]
}

/// Numbers of fields, from `proto/event_store/client`.
mod tag {
    pub(super) const READ_RESP_EVENT: u8 = 1;
    pub(super) const READ_EVENT_EVENT: u8 = 1;
    pub(super) const READ_EVENT_LINK: u8 = 2;
    pub(super) const READ_EVENT_COMMIT_POSITION: u8 = 3;
    pub(super) const RECORDED_ID: u8 = 1;
    pub(super) const RECORDED_STREAM_IDENTIFIER: u8 = 2;
    pub(super) const RECORDED_STREAM_REVISION: u8 = 3;
    pub(super) const RECORDED_PREPARE_POSITION: u8 = 4;
    pub(super) const RECORDED_COMMIT_POSITION: u8 = 5;
    pub(super) const RECORDED_METADATA: u8 = 6;
    pub(super) const RECORDED_CUSTOM_METADATA: u8 = 7;
    pub(super) const RECORDED_DATA: u8 = 8;
    pub(super) const UUID_STRUCTURED: u8 = 1;
    pub(super) const UUID_STRING: u8 = 2;
    pub(super) const STRUCTURED_MOST: u8 = 1;
    pub(super) const STRUCTURED_LEAST: u8 = 2;
    pub(super) const STREAM_NAME: u8 = 3;
    pub(super) const KEY: u8 = 1;
    pub(super) const VALUE: u8 = 2;
}

/// The lengths that are written before the parts of an event.
#[derive(Default)]
struct Sizes {
    all: usize,
    id: usize,
    stream: usize,
}

impl Sizes {
    fn of(recorded: &Recorded<'_>, ids: Ids) -> Self {
        let id = match ids {
            Ids::Text => field_len(uuid::fmt::Hyphenated::LENGTH),
            Ids::Structured => {
                let (most, least) = recorded.id.as_u64_pair();
                field_len(number_len(most) + number_len(least))
            }
        };
        let stream = bytes_len(recorded.stream.len());
        let created = decimal_len(recorded.created.ticks());
        let numbers = number_len(recorded.revision) + 2 * number_len(recorded.position);
        let mut metadata = entry_field_len(TYPE, recorded.event_type.len())
            + entry_field_len(CREATED, created)
            + entry_field_len(CONTENT_TYPE, convert::content_type(recorded.content).len());
        if let Some(created_by) = recorded.created_by {
            metadata += entry_field_len(CREATED_BY, created_by.len());
        }
        let payload = bytes_len(recorded.custom_metadata.len()) + bytes_len(recorded.data.len());
        Sizes {
            all: field_len(id) + field_len(stream) + numbers + metadata + payload,
            id,
            stream,
        }
    }
}

/// Writes fields. The caller leaves out those that have their default value, if the protocol does.
///
/// It holds the part of the response that is not written yet. Its methods are inlined, so that this
/// slice stays in registers and the constant keys are copied without a call.
struct Out<'a>(&'a mut [u8]);

impl Out<'_> {
    #[inline(always)]
    fn recorded(&mut self, number: u8, recorded: &Recorded<'_>, sizes: &Sizes, ids: Ids) {
        let mut digits = itoa::Buffer::new();
        let created = digits.format(recorded.created.ticks());
        self.head(number, sizes.all);
        self.head(tag::RECORDED_ID, sizes.id);
        self.id(recorded.id, sizes.id, ids);
        self.head(tag::RECORDED_STREAM_IDENTIFIER, sizes.stream);
        self.bytes(tag::STREAM_NAME, recorded.stream);
        self.number_unless_0(tag::RECORDED_STREAM_REVISION, recorded.revision);
        self.number_unless_0(tag::RECORDED_PREPARE_POSITION, recorded.position);
        self.number_unless_0(tag::RECORDED_COMMIT_POSITION, recorded.position);
        self.entry(TYPE, recorded.event_type);
        self.entry(CREATED, created.as_bytes());
        self.entry(
            CONTENT_TYPE,
            convert::content_type(recorded.content).as_bytes(),
        );
        if let Some(created_by) = recorded.created_by {
            self.entry(CREATED_BY, created_by);
        }
        self.bytes(tag::RECORDED_CUSTOM_METADATA, &recorded.custom_metadata);
        self.bytes(tag::RECORDED_DATA, recorded.data);
    }

    #[inline(always)]
    fn id(&mut self, id: Uuid, size: usize, ids: Ids) {
        match ids {
            Ids::Text => {
                let mut text = [0; uuid::fmt::Hyphenated::LENGTH];
                id.hyphenated().encode_lower(&mut text);
                self.bytes(tag::UUID_STRING, &text);
            }
            Ids::Structured => {
                let (most, least) = id.as_u64_pair();
                self.head(tag::UUID_STRUCTURED, size - 2);
                self.number_unless_0(tag::STRUCTURED_MOST, most);
                self.number_unless_0(tag::STRUCTURED_LEAST, least);
            }
        }
    }

    /// Writes an entry of the event's system metadata.
    #[inline(always)]
    fn entry(&mut self, key: &str, value: &[u8]) {
        self.head(tag::RECORDED_METADATA, entry_len(key, value.len()));
        self.bytes(tag::KEY, key.as_bytes());
        self.bytes(tag::VALUE, value);
    }

    /// Starts a field of this many bytes.
    #[inline(always)]
    fn head(&mut self, number: u8, len: usize) {
        const LENGTH_DELIMITED: u8 = 2;
        self.byte(number << 3 | LENGTH_DELIMITED);
        self.varint(len as u64);
    }

    #[inline(always)]
    fn bytes(&mut self, number: u8, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.head(number, bytes.len());
            self.next(bytes.len()).copy_from_slice(bytes);
        }
    }

    #[inline(always)]
    fn number_unless_0(&mut self, number: u8, value: u64) {
        if value != 0 {
            self.number(number, value);
        }
    }

    #[inline(always)]
    fn number(&mut self, number: u8, value: u64) {
        const VARINT: u8 = 0;
        self.byte(number << 3 | VARINT);
        self.varint(value);
    }

    #[allow(clippy::cast_possible_truncation, reason = "seven bits at a time")]
    #[inline(always)]
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.byte(value as u8 | 0x80);
            value >>= 7;
        }
        self.byte(value as u8);
    }

    #[inline(always)]
    fn byte(&mut self, byte: u8) {
        self.next(1)[0] = byte;
    }

    /// Returns the next `len` bytes of the response, and moves past them.
    #[inline(always)]
    fn next(&mut self, len: usize) -> &mut [u8] {
        let (next, rest) = std::mem::take(&mut self.0).split_at_mut(len);
        self.0 = rest;
        next
    }
}

/// Returns the length of a field with a content of this length. Its number is at most 15, which
/// takes one byte.
fn field_len(content: usize) -> usize {
    1 + varint_len(content as u64) + content
}

/// The same for a field that is left out if it is empty.
fn bytes_len(content: usize) -> usize {
    if content == 0 { 0 } else { field_len(content) }
}

fn number_len(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + varint_len(value) }
}

fn entry_len(key: &str, value: usize) -> usize {
    bytes_len(key.len()) + bytes_len(value)
}

fn entry_field_len(key: &str, value: usize) -> usize {
    field_len(entry_len(key, value))
}

fn varint_len(value: u64) -> usize {
    // Seven bits a byte, and one byte for 0.
    (70 - (value | 1).leading_zeros() as usize) / 7
}

/// Returns the number of decimal digits of a number.
fn decimal_len(number: u64) -> usize {
    number.max(1).ilog10() as usize + 1
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use annals_core::decide::Placed;
    use annals_core::origin::Origin;
    use annals_core::{Event, EventId, EventType, Position, Properties, Revision, StreamName};
    use annals_proto::event_store::client::StreamIdentifier;
    use annals_proto::event_store::client::streams::ReadResp;
    use annals_proto::event_store::client::streams::read_resp::read_event::{
        Position as At, RecordedEvent,
    };
    use annals_proto::event_store::client::streams::read_resp::{
        Content as Answer, ReadEvent, StreamNotFound,
    };
    use annals_store::Marks;
    use bytes::{Buf as _, BytesMut};
    use proptest::prelude::*;

    use super::*;

    /// Returns the message that the protocol requires for a record, made of generated types.
    fn reference(record: &Record, ids: Ids) -> RecordedEvent {
        let content_type = if record.is_json() {
            "application/json"
        } else {
            "application/octet-stream"
        };
        let mut metadata = vec![
            ("type", record.event_type().to_owned()),
            ("created", record.created().ticks().to_string()),
            ("content-type", content_type.to_owned()),
        ];
        if let Some(created_by) = record.created_by() {
            metadata.push(("created-by", created_by.to_owned()));
        }
        RecordedEvent {
            id: Some(convert::wire_uuid(record.id().uuid(), ids)),
            stream_identifier: Some(StreamIdentifier {
                stream_name: record.stream_name().as_bytes().clone(),
            }),
            stream_revision: record.revision().get(),
            prepare_position: record.position().get(),
            commit_position: record.position().get(),
            metadata: metadata
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect::<HashMap<_, _>>(),
            custom_metadata: Bytes::copy_from_slice(&custom_metadata(record)),
            data: record.data(),
        }
    }

    fn event(event: Option<RecordedEvent>, link: Option<RecordedEvent>, position: u64) -> ReadResp {
        let position = Some(At::CommitPosition(position));
        ReadResp {
            content: Some(Answer::Event(ReadEvent {
                event,
                link,
                position,
            })),
        }
    }

    /// Returns the messages in these bytes, parsed as any gRPC client does.
    fn messages<M: Message + Default>(mut bytes: Bytes) -> Vec<(usize, M)> {
        let mut messages = Vec::new();
        while bytes.has_remaining() {
            assert_eq!(bytes.get_u8(), 0, "not compressed");
            let length = bytes.get_u32() as usize;
            messages.push((
                length,
                M::decode(bytes.split_to(length)).expect("a message"),
            ));
        }
        messages
    }

    fn record() -> impl Strategy<Value = Record> {
        let author = proptest::option::of("[a-zé$:]{1,200}");
        let names = ("[a-zäß/@-]{1,200}", "[A-ZÖa-z$]{1,200}", author);
        let numbers = (
            0..=Revision::TOMBSTONE.get(),
            0..=u64::MAX,
            any::<u64>(),
            1..=u128::MAX,
        );
        // Some lengths take one byte, some two.
        let payload = (
            proptest::collection::vec(any::<u8>(), 0..300),
            proptest::collection::vec(any::<u8>(), 0..300),
        );
        (names, numbers, payload, any::<(bool, bool)>()).prop_map(
            |(
                (stream, event_type, created_by),
                (revision, position, created, id),
                (metadata, data),
                (json, properties),
            )| {
                let event = Event::new(
                    EventId::new(Uuid::from_u128(id)).expect("not nil"),
                    EventType::new(event_type).expect("a type"),
                    if json { Content::Json } else { Content::Binary },
                    if properties {
                        Properties::Struct
                    } else {
                        Properties::Opaque
                    },
                    metadata.into(),
                    data.into(),
                );
                let placed = Placed {
                    stream: StreamName::new(stream).expect("a name"),
                    revision: Revision::saturating(revision),
                    position: Position::new(position),
                    event,
                };
                let origin = Origin {
                    created_by: created_by.map(Cow::Owned),
                    seed: None,
                };
                Record::encode_with_origin(
                    &placed,
                    Timestamp::from_ticks(created),
                    Marks::default(),
                    &origin,
                    &mut BytesMut::new(),
                )
            },
        )
    }

    proptest! {
        #[test]
        fn an_event_is_written_as_the_generated_code_writes_it(
            one in record(),
            other in record(),
            has_event: bool,
            has_link: bool,
            position: u64,
            text: bool,
        ) {
            let ids = if text { Ids::Text } else { Ids::Structured };
            let (target, link) = (has_event.then_some(&one), has_link.then_some(&other));
            let mut frames = Frames::default();
            let (written, written_link) = (target.map(Recorded::from), link.map(Recorded::from));
            frames.event(written.as_ref(), written_link.as_ref(), position, ids).expect("small enough");
            let expected = event(target.map(|record| reference(record, ids)), link.map(|record| reference(record, ids)), position);
            // With equal length and equal meaning, both leave out the same fields.
            prop_assert_eq!(messages(frames.into_bytes()), [(expected.encoded_len(), expected)]);
        }

        #[test]
        fn batches_keep_their_entries_and_their_place_among_other_responses(
            records in proptest::collection::vec((record(), 0..3, proptest::bool::weighted(0.03)), 1..60),
        ) {
            let recorded: Vec<_> = records.iter().map(|(record, ..)| Recorded::from(record)).collect();
            let mut frames = Frames::default();
            let mut expected = Vec::new();
            for (event, (_, form, ends_batch)) in recorded.iter().zip(&records) {
                let entry = batch::Entry {
                    event: (*form != 0).then(|| event.batched()),
                    link: (*form != 1).then(|| recorded[0].batched()),
                };
                prop_assert!(frames.push_batched(&entry));
                expected.push(Some(entry));
                if *ends_batch {
                    frames.push_response(&ReadResp { content: Some(Answer::LastStreamPosition(7)) });
                    expected.push(None);
                }
            }

            let responses = messages::<batch::Response>(frames.into_bytes());
            let mut found = Vec::new();
            for (_, response) in &responses {
                prop_assert_eq!(response.content.is_some(), response.batch.is_empty());
                if response.content.is_some() {
                    found.push(None);
                }
                let mut rest = &response.batch[..];
                while !rest.is_empty() {
                    found.push(Some(batch::Entry::decode(&mut rest).expect("an entry")));
                }
            }
            prop_assert_eq!(found, expected);
        }

        #[test]
        fn a_truncated_entry_of_a_batch_is_malformed(record in record()) {
            let recorded = Recorded::from(&record);
            let entry = batch::Entry { event: Some(recorded.batched()), link: Some(recorded.batched()) };
            let mut encoded = Vec::new();
            entry.encode(&mut encoded);
            prop_assert_eq!(encoded.len(), entry.encoded_len());
            for length in 0..encoded.len() {
                prop_assert_eq!(batch::Entry::decode(&mut &encoded[..length]), None);
            }
        }

        #[test]
        fn a_withheld_event_has_no_author(record in record()) {
            let withheld = annals_reading::RecordedEvent::Withheld(record);
            prop_assert_eq!(Recorded::from(&withheld).created_by, None);
        }

        #[test]
        fn numbers_have_their_length(number: u64) {
            prop_assert_eq!(decimal_len(number), number.to_string().len());
            prop_assert_eq!(varint_len(number), prost::encoding::encoded_len_varint(number));
        }
    }

    #[test]
    fn numbers_at_the_edges_have_their_length() {
        for bits in 0..64 {
            for number in [(1 << bits) - 1, 1 << bits, u64::MAX] {
                assert_eq!(
                    varint_len(number),
                    prost::encoding::encoded_len_varint(number),
                    "{number}"
                );
                assert_eq!(decimal_len(number), number.to_string().len());
            }
        }
    }

    #[test]
    fn responses_are_concatenated() {
        let stream_identifier = Some(StreamIdentifier {
            stream_name: Bytes::from_static(b"s"),
        });
        let not_found = ReadResp {
            content: Some(Answer::StreamNotFound(StreamNotFound { stream_identifier })),
        };
        let last = ReadResp {
            content: Some(Answer::LastStreamPosition(7)),
        };
        let mut frames = Frames::default();
        frames.push_response(&not_found);
        frames
            .event(None, None, 3, Ids::Text)
            .expect("small enough");
        frames.push_response(&last);
        let answers: Vec<ReadResp> = messages(frames.into_bytes())
            .into_iter()
            .map(|(_, answer)| answer)
            .collect();
        assert_eq!(answers, [not_found, event(None, None, 3), last]);
    }

    #[test]
    fn an_oversized_response_is_rejected_and_writes_nothing() {
        let data = vec![0; ANSWER_BYTES_MAX / 2];
        let half = Recorded {
            id: Uuid::nil(),
            stream: b"s",
            revision: 0,
            position: 1,
            event_type: b"T",
            created: Timestamp::default(),
            created_by: None,
            content: Content::Binary,
            custom_metadata: Cow::Borrowed(&[]),
            data: &data,
        };
        let mut frames = Frames::default();
        frames
            .event(Some(&half), None, 1, Ids::Text)
            .expect("within the limit");
        let len = frames.len();
        let rejected = frames.event(Some(&half), Some(&half), 1, Ids::Text);
        assert!(
            matches!(
                rejected,
                Err(Failure::AnswerTooLarge {
                    max: EVENT_ANSWER_BYTES_MAX,
                    ..
                })
            ),
            "{rejected:?}"
        );
        assert_eq!(frames.len(), len);
    }
}
