//! Estimates the memory that a message will take once it is decoded, while it comes in.
//!
//! Two bytes can be an empty message in a list, for which the decoder creates a value of a hundred
//! bytes or more: 16 MiB of them become gigabytes. So the fields of a message are counted as
//! their bytes arrive, by the shapes of the messages in our contracts. A message that would take
//! too much is rejected before it is decoded. Only a stack of lengths is kept in memory.
//!
//! Invariant: the weigher gives up only on a malformed message, which the decoder rejects at the same byte or before.

use std::collections::HashMap;
use std::sync::OnceLock;

use prost::Message as _;
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorSet};

/// The maximum estimated size of a decoded message (its weight), in bytes. The maximum number of small
/// events in an append weighs half of it.
/// Limit (requests): RESOURCE_EXHAUSTED.
pub const WEIGHT_MAX: usize = 128 * 1024 * 1024;

/// The approximate size of a decoded value: a message or a map entry; a string or bytes, without
/// their content, which is counted as received; a number.
const MESSAGE: usize = 128;
const TEXT: usize = 48;
const NUMBER: usize = 8;

/// The most that one byte of a message can weigh, because a field takes at least two.
pub(super) const WEIGHT_PER_BYTE_MAX: usize = MESSAGE / 2;

/// A depth that the decoder never reaches. It accepts 100 levels within the request.
const DEPTH_MAX: usize = 128;

/// A known field of a message.
#[derive(Clone, Copy, Debug)]
enum Field {
    /// A message, with the index of its shape.
    Nested(usize),
    Text,
    /// A number, or many packed ones.
    Number,
}

/// The fields of a message, indexed by their numbers.
type Shape = Vec<Option<Field>>;

/// The shapes of all requests.
struct Shapes {
    of_path: HashMap<String, usize>,
    shapes: Vec<Shape>,
}

/// Weighs an incoming message.
pub struct Weigher {
    shapes: &'static [Shape],
    /// The messages that contain the current byte: their shapes, and the byte at which each ends.
    within: Vec<(usize, u64)>,
    /// The number of protobuf groups that contain the current byte. Our messages have none, so the decoder skips them.
    open_groups: usize,
    at: u64,
    next: Next,
    weight: usize,
}

/// The meaning of the next byte.
enum Next {
    Key(Varint),
    Number(Varint),
    Length(Varint, Option<Field>),
    /// This many bytes of content.
    Content(u64),
    /// Malformed: the rest is ignored.
    Anything,
}

#[derive(Clone, Copy, Default)]
struct Varint {
    value: u64,
    bits: u32,
}

/// The message weighs too much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooHeavy;

impl Weigher {
    /// Begins to weigh a request of this length to this path. None if there is no such method.
    pub fn new(path: &str, length: usize) -> Option<Self> {
        let Shapes { of_path, shapes } = shapes();
        let within = vec![(*of_path.get(path)?, length as u64)];
        Some(Weigher {
            shapes,
            within,
            open_groups: 0,
            at: 0,
            next: Next::Key(Varint::default()),
            weight: 0,
        })
    }

    /// Returns the weight of the bytes so far.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// Weighs the next bytes of the message.
    pub fn weigh(&mut self, mut bytes: &[u8]) -> Result<(), TooHeavy> {
        while !bytes.is_empty() {
            let taken = match &mut self.next {
                Next::Anything => return Ok(()),
                Next::Content(left) => {
                    let taken = usize::try_from(*left)
                        .unwrap_or(usize::MAX)
                        .min(bytes.len());
                    *left -= taken as u64;
                    taken
                }
                Next::Key(varint) | Next::Number(varint) | Next::Length(varint, _) => {
                    if varint.push(bytes[0]) {
                        1
                    } else {
                        self.next = Next::Anything;
                        return Ok(());
                    }
                }
            };
            let last = bytes[taken - 1];
            bytes = &bytes[taken..];
            self.at += taken as u64;
            self.advance(last);
            if self.weight > WEIGHT_MAX {
                return Err(TooHeavy);
            }
        }
        Ok(())
    }

    /// Decides the meaning of the next byte.
    fn advance(&mut self, last: u8) {
        let continues = last & 0x80 != 0;
        self.next = match self.next {
            Next::Content(0) => Next::Key(Varint::default()),
            Next::Number(_) if !continues => {
                self.weight += NUMBER;
                Next::Key(Varint::default())
            }
            Next::Key(key) if !continues => self.begin(key.value >> 3, key.value & 7),
            Next::Length(length, field) if !continues => self.enter(length.value, field),
            _ => return,
        };
        // Leaves all messages that end here.
        if matches!(self.next, Next::Key(_)) {
            while self.within.last().is_some_and(|(_, end)| *end <= self.at) {
                self.within.pop();
            }
            if self.within.is_empty() {
                self.next = Next::Anything;
            }
        }
    }

    /// Starts a field.
    fn begin(&mut self, number: u64, wire_type: u64) -> Next {
        match wire_type {
            0 => Next::Number(Varint::default()),
            1 => Next::Content(8),
            5 => Next::Content(4),
            2 => Next::Length(Varint::default(), self.known_field(number)),
            3 => {
                self.open_groups += 1;
                Next::Key(Varint::default())
            }
            4 if self.open_groups > 0 => {
                self.open_groups -= 1;
                Next::Key(Varint::default())
            }
            _ => Next::Anything,
        }
    }

    /// Returns the field of the current message that has this number, unless the decoder skips it.
    fn known_field(&self, number: u64) -> Option<Field> {
        if self.open_groups > 0 {
            return None;
        }
        let (shape, _) = self.within.last()?;
        *self.shapes[*shape].get(usize::try_from(number).ok()?)?
    }

    /// Starts the content of a field with this length.
    fn enter(&mut self, length: u64, field: Option<Field>) -> Next {
        match field {
            Some(Field::Nested(shape)) => {
                self.weight += MESSAGE;
                if self.within.len() >= DEPTH_MAX {
                    return Next::Anything;
                }
                self.within.push((shape, self.at.saturating_add(length)));
                return Next::Key(Varint::default());
            }
            Some(Field::Text) => self.weight += TEXT,
            Some(Field::Number) => {
                let packed = usize::try_from(length)
                    .unwrap_or(usize::MAX)
                    .saturating_mul(NUMBER);
                self.weight = self.weight.saturating_add(packed);
            }
            // The decoder drops unknown fields.
            None => {}
        }
        if length == 0 {
            Next::Key(Varint::default())
        } else {
            Next::Content(length)
        }
    }
}

impl Varint {
    /// Adds a byte. Returns false if this cannot be a number.
    fn push(&mut self, byte: u8) -> bool {
        if self.bits > 63 {
            return false;
        }
        self.value |= u64::from(byte & 0x7f) << self.bits;
        self.bits += 7;
        true
    }
}

fn shapes() -> &'static Shapes {
    static SHAPES: OnceLock<Shapes> = OnceLock::new();
    SHAPES.get_or_init(|| {
        let files = FileDescriptorSet::decode(annals_proto::FILE_DESCRIPTOR_SET)
            .expect("the descriptors were generated by our build");
        let mut messages = Vec::new();
        for file in &files.file {
            for message in &file.message_type {
                collect(&format!(".{}", file.package()), message, &mut messages);
            }
        }
        let index: HashMap<&str, usize> = messages
            .iter()
            .enumerate()
            .map(|(at, (name, _))| (name.as_str(), at))
            .collect();
        let shapes = messages
            .iter()
            .map(|(_, message)| shape(message, &index))
            .collect();
        let mut of_path = HashMap::new();
        for file in &files.file {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    if let Some(shape) = index.get(method.input_type()) {
                        of_path.insert(path, *shape);
                    }
                }
            }
        }
        Shapes { of_path, shapes }
    })
}

/// Collects a message and those defined in it, by their full names.
fn collect<'a>(
    scope: &str,
    message: &'a DescriptorProto,
    into: &mut Vec<(String, &'a DescriptorProto)>,
) {
    let name = format!("{scope}.{}", message.name());
    for nested in &message.nested_type {
        collect(&name, nested, into);
    }
    into.push((name, message));
}

fn shape(message: &DescriptorProto, index: &HashMap<&str, usize>) -> Shape {
    let fields = message.field.iter().filter_map(|field| {
        let kind = match field.r#type() {
            Type::Message | Type::Group => Field::Nested(*index.get(field.type_name())?),
            Type::String | Type::Bytes => Field::Text,
            _ => Field::Number,
        };
        Some((usize::try_from(field.number()).ok()?, kind))
    });
    let mut shape = Shape::new();
    for (number, kind) in fields {
        if number >= shape.len() {
            shape.resize(number + 1, None);
        }
        shape[number] = Some(kind);
    }
    shape
}

#[cfg(test)]
mod tests {
    use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
    use annals_proto::event_store::client::streams::{BatchAppendReq, batch_append_req};
    use annals_proto::event_store::client::{Uuid, uuid};
    use annals_proto::kurrentdb::protocol::v2::streams::AppendRecordsRequest;

    use super::*;

    const BATCH: &str = "/event_store.client.streams.Streams/BatchAppend";

    fn weigh(path: &str, message: &[u8], cut: usize) -> Result<usize, TooHeavy> {
        let mut weigher = Weigher::new(path, message.len()).expect("a method");
        message
            .chunks(cut)
            .try_for_each(|chunk| weigher.weigh(chunk))?;
        Ok(weigher.weight())
    }

    fn batch(events: usize) -> Vec<u8> {
        let message = batch_append_req::ProposedMessage {
            id: Some(Uuid {
                value: Some(uuid::Value::String(
                    "00112233-4455-6677-8899-aabbccddeeff".to_owned(),
                )),
            }),
            metadata: vec![
                MetadataEntry::new("type", "T"),
                MetadataEntry::new("content-type", "x"),
            ],
            custom_metadata: bytes::Bytes::new(),
            data: bytes::Bytes::from_static(b"{}"),
        };
        BatchAppendReq {
            proposed_messages: vec![message; events],
            ..BatchAppendReq::default()
        }
        .encode_to_vec()
    }

    #[test]
    fn a_message_weighs_the_same_however_it_is_cut() {
        let message = batch(50);
        let whole = weigh(BATCH, &message, message.len()).expect("light");
        // An event, its id and two entries of metadata, each of a few texts.
        assert_eq!(
            whole,
            50 * (MESSAGE + MESSAGE + TEXT + 2 * (MESSAGE + 2 * TEXT) + TEXT)
        );
        for cut in [1, 2, 3, 7, 100] {
            assert_eq!(weigh(BATCH, &message, cut), Ok(whole), "{cut}");
        }
    }

    #[test]
    fn as_many_events_as_an_append_may_have_are_not_too_heavy() {
        weigh(
            BATCH,
            &batch(annals_core::limits::APPEND_EVENTS_MAX),
            16 * 1024,
        )
        .expect("light enough");
    }

    #[test]
    fn millions_of_empty_values_are_too_heavy() {
        let records = "/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords";
        for (path, part) in [
            (BATCH, [0x1a, 0]),
            (records, [0x0a, 0]),
            (records, [0x12, 0]),
        ] {
            assert_eq!(
                weigh(path, &part.repeat(2_000_000), 16 * 1024),
                Err(TooHeavy),
                "{path}"
            );
        }
    }

    #[test]
    fn malformed_messages_are_left_to_the_decoder() {
        for bytes in [
            &[0xff; 100][..],
            &[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
            &[0x07; 10],
            &[0x0b; 1_000],
        ] {
            assert!(weigh(BATCH, bytes, 3).is_ok(), "{bytes:x?}");
        }
        assert!(Weigher::new("/nobody.Knows/This", 5).is_none());
    }

    #[test]
    fn unbounded_nesting_terminates() {
        // `properties` of a record: a struct of a struct of a struct.
        let mut nested = vec![0x20, 1];
        for _ in 0..3_000 {
            for key in [0x12, 0x0a, 0x2a] {
                let mut outer = vec![key];
                prost::encoding::encode_varint(nested.len() as u64, &mut outer);
                outer.extend(nested);
                nested = outer;
            }
        }
        let records = "/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords";
        assert!(weigh(records, &nested, 1_000).is_ok());
    }

    /// Returns a request whose record has a property with this many lists inside each other.
    fn nested_lists(depth: usize) -> Vec<u8> {
        let lists = [0x0a, 0x32].repeat(depth);
        let property = [0x12, 0x12, 0x0a];
        let mut nested = Vec::new();
        for key in lists.into_iter().skip(1).chain(property) {
            let mut outer = vec![key];
            prost::encoding::encode_varint(nested.len() as u64, &mut outer);
            outer.extend(nested);
            nested = outer;
        }
        nested
    }

    #[test]
    fn nothing_that_the_decoder_accepts_hides_the_rest_of_a_message() {
        let path = "/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords";
        let is_accepted = |bytes: &Vec<u8>| AppendRecordsRequest::decode(&bytes[..]).is_ok();
        let nested: Vec<_> = (1..100).map(nested_lists).take_while(is_accepted).collect();
        assert_eq!(nested.len(), 49, "two levels for each list");

        // An unknown group, with a field that would be a malformed record outside of it.
        let group = vec![0x7b, 0x0a, 1, 0x07, 0x7c];
        assert!(is_accepted(&group));

        let empty_records = [0x0a, 0].repeat(1_000);
        for start in nested.into_iter().chain([group]) {
            let message = [&start[..], &empty_records].concat();
            let weight = weigh(path, &message, 100).expect("light");
            assert!(weight >= 1_000 * MESSAGE, "{weight} after {start:x?}");
            assert!(weight <= message.len() * WEIGHT_PER_BYTE_MAX);
        }
    }
}
