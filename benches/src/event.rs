//! Generates events to append, with minimal overhead.
//!
//! Events differ on the wire only in their id and their data, so everything else is encoded once,
//! into a [`Template`]. Each event consists of the template, a new random id, and a slice of a pool
//! of random bytes that starts at a different offset every time. Data that is more compressible
//! than real data would give storage engines an unrealistic advantage. To measure what parses the data,
//! such as a schema, all events can have the same JSON instead.
//!
//! A *stamp* at the start of the data contains the time at which the event was sent, and its
//! sequence number in the stream. Only workloads with subscriptions use it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
use annals_proto::event_store::client::streams::{
    AppendReq, BatchAppendReq, append_req, batch_append_req,
};
use annals_proto::event_store::client::{Uuid as WireUuid, uuid as wire_uuid};
use bytes::{BufMut, Bytes};
use prost::Message as _;
use rand::rngs::SmallRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use uuid::Uuid;

/// Larger than the window in which compression finds repetitions.
const POOL_BYTES: usize = 1 << 20;

/// Length of an id on the wire.
const ID_BYTES: usize = uuid::fmt::Hyphenated::LENGTH;

const EVENT_TYPE: &str = "Measured";

/// The data of the events of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Data<'a> {
    /// This many bytes, which differ between events.
    Random(usize),
    /// This document in every event.
    Json(&'a str),
}

impl Data<'_> {
    /// Returns the size of one event's data, in bytes.
    pub(crate) fn bytes(self) -> usize {
        match self {
            Data::Random(bytes) => bytes,
            Data::Json(document) => document.len(),
        }
    }

    /// Returns the bytes of which each event gets a slice.
    fn pool(self) -> Bytes {
        match self {
            Data::Random(bytes) => {
                let mut pool = vec![0; POOL_BYTES + bytes];
                rand::rng().fill_bytes(&mut pool);
                pool.into()
            }
            Data::Json(document) => Bytes::copy_from_slice(document.as_bytes()),
        }
    }

    fn metadata(self) -> Vec<MetadataEntry> {
        let content_type = match self {
            Data::Random(_) => "application/octet-stream",
            Data::Json(_) => "application/json",
        };
        vec![
            MetadataEntry::new("type", EVENT_TYPE),
            MetadataEntry::new("content-type", content_type),
        ]
    }
}

/// The part that all events of a run share.
pub(crate) struct Template {
    /// Encoded up to the data, with a gap for the id.
    head: Bytes,
    id_at: usize,
    pool: Bytes,
    data_bytes: usize,
}

impl Template {
    /// Returns a template for unary appends, with a message for each event.
    pub(crate) fn unary(data: Data<'_>) -> Arc<Self> {
        let message = append_req::ProposedMessage {
            id: Some(hole()),
            metadata: data.metadata(),
            custom_metadata: Bytes::new(),
            data: vec![0; data.bytes()].into(),
        };
        let message = AppendReq {
            content: Some(append_req::Content::ProposedMessage(message)),
        };
        Self::cut(message.encode_to_vec(), data)
    }

    /// Returns a template for batch appends, where events are fields that follow each other.
    pub(crate) fn batch(data: Data<'_>) -> Arc<Self> {
        let message = batch_append_req::ProposedMessage {
            id: Some(hole()),
            metadata: data.metadata(),
            custom_metadata: Bytes::new(),
            data: vec![0; data.bytes()].into(),
        };
        let message = BatchAppendReq {
            proposed_messages: vec![message],
            ..BatchAppendReq::default()
        };
        Self::cut(message.encode_to_vec(), data)
    }

    fn cut(mut encoded: Vec<u8>, data: Data<'_>) -> Arc<Self> {
        // Fields are encoded in the order of their numbers: the id precedes anything that could be
        // confused with it, and the data is last.
        let nil = Uuid::nil().to_string();
        let id_at = encoded
            .windows(ID_BYTES)
            .position(|window| window == nil.as_bytes());
        let data_bytes = data.bytes();
        encoded.truncate(encoded.len() - data_bytes);
        Arc::new(Template {
            head: encoded.into(),
            id_at: id_at.expect("the id was just encoded"),
            pool: data.pool(),
            data_bytes,
        })
    }
}

fn hole() -> WireUuid {
    WireUuid {
        value: Some(wire_uuid::Value::String(Uuid::nil().to_string())),
    }
}

/// One event.
#[derive(Clone)]
pub(crate) struct Event {
    template: Arc<Template>,
    id: Uuid,
    data_at: usize,
    stamp: Option<Stamp>,
}

impl Event {
    /// Writes the event in its wire format.
    pub(crate) fn encode(&self, buffer: &mut impl BufMut) {
        let Template {
            head,
            id_at,
            pool,
            data_bytes,
        } = &*self.template;
        let mut id = [0; ID_BYTES];
        self.id.hyphenated().encode_lower(&mut id);
        buffer.put_slice(&head[..*id_at]);
        buffer.put_slice(&id);
        buffer.put_slice(&head[id_at + ID_BYTES..]);
        let mut data = &pool[self.data_at..self.data_at + data_bytes];
        if let Some(stamp) = self.stamp {
            buffer.put_u64(stamp.sent_nanos);
            buffer.put_u64(stamp.sequence);
            data = &data[Stamp::BYTES..];
        }
        buffer.put_slice(data);
    }
}

/// The events of one append, generated while they are sent. A clone generates the same events.
#[derive(Clone)]
pub(crate) struct Events {
    template: Arc<Template>,
    random: SmallRng,
    left: u64,
    stamp: Option<Stamp>,
}

impl Events {
    /// Returns `count` events. The first has this stamp, and the sequence number increases from
    /// there.
    pub(crate) fn new(
        template: Arc<Template>,
        random: &mut SmallRng,
        count: u64,
        stamp: Option<Stamp>,
    ) -> Self {
        Events {
            template,
            random: SmallRng::from_rng(random),
            left: count,
            stamp,
        }
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.left = self.left.checked_sub(1)?;
        let stamp = self.stamp;
        if let Some(stamp) = &mut self.stamp {
            stamp.sequence += 1;
        }
        let last_offset = self.template.pool.len() - self.template.data_bytes;
        Some(Event {
            template: self.template.clone(),
            id: uuid::Builder::from_random_bytes(self.random.random()).into_uuid(),
            data_at: self.random.random_range(0..=last_offset),
            stamp,
        })
    }
}

/// The header at the start of an event's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// Time at which it was sent, since the origin of the run's clock.
    pub(crate) sent_nanos: u64,
    /// Number of the event in its stream, from 0.
    pub(crate) sequence: u64,
}

impl Stamp {
    /// Minimum size of data that contains a stamp.
    pub(crate) const BYTES: usize = 16;

    /// Returns the stamp of this data, if it is long enough to have one.
    pub(crate) fn read(data: &[u8]) -> Option<Stamp> {
        let (sent, rest) = data.split_first_chunk()?;
        let (sequence, _) = rest.split_first_chunk()?;
        Some(Stamp {
            sent_nanos: u64::from_be_bytes(*sent),
            sequence: u64::from_be_bytes(*sequence),
        })
    }
}

/// The clock of a run with stamps. Sender and receiver are one process, so it is monotonic: steps
/// of the wall clock do not show as latency.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeline(Instant);

impl Timeline {
    pub(crate) fn begin() -> Self {
        Timeline(Instant::now())
    }

    /// Returns the time since the origin.
    pub(crate) fn nanos(self) -> u64 {
        nanos(self.0.elapsed())
    }
}

/// Returns nanoseconds as a number, which is large enough for 584 years.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    fn events(template: Arc<Template>, count: u64, stamp: Option<Stamp>) -> Vec<Vec<u8>> {
        let mut random = SmallRng::seed_from_u64(1);
        let events = Events::new(template, &mut random, count, stamp);
        let encoded = events.map(|event| {
            let mut buffer = Vec::new();
            event.encode(&mut buffer);
            buffer
        });
        encoded.collect()
    }

    #[test]
    fn a_template_makes_what_the_contract_says() {
        for bytes in [0, 1, 256, 100_000] {
            let data = Data::Random(bytes);
            let mut ids = HashSet::new();
            for encoded in events(Template::unary(data), 3, None) {
                let message = AppendReq::decode(encoded.as_slice()).expect("as in the contract");
                let Some(append_req::Content::ProposedMessage(event)) = message.content else {
                    panic!("an event")
                };
                assert_eq!((event.data.len(), event.metadata), (bytes, data.metadata()));
                let Some(wire_uuid::Value::String(id)) = event.id.and_then(|id| id.value) else {
                    panic!("an id")
                };
                let id = Uuid::parse_str(&id).expect("a UUID");
                assert_eq!(id.get_version_num(), 4);
                ids.insert(id);
            }
            assert_eq!(ids.len(), 3, "each event has its own id");
        }
    }

    #[test]
    fn events_of_a_batch_are_put_one_behind_the_other() {
        let data = Data::Random(64);
        let encoded = events(Template::batch(data), 5, None).concat();
        let message = BatchAppendReq::decode(encoded.as_slice()).expect("as in the contract");
        assert_eq!(message.proposed_messages.len(), 5);
        let ids: HashSet<_> = message
            .proposed_messages
            .iter()
            .map(|event| format!("{:?}", event.id))
            .collect();
        assert_eq!(ids.len(), 5);
        assert!(
            message
                .proposed_messages
                .iter()
                .all(|event| event.data.len() == 64 && event.metadata == data.metadata())
        );
    }

    #[test]
    fn every_json_event_has_the_whole_document() {
        let document = r#"{"celsius":21}"#;
        let encoded = events(Template::batch(Data::Json(document)), 5, None).concat();
        let message = BatchAppendReq::decode(encoded.as_slice()).expect("as in the contract");
        assert_eq!(message.proposed_messages.len(), 5);
        let content_type = MetadataEntry::new("content-type", "application/json");
        for event in message.proposed_messages {
            assert_eq!(event.data, document);
            assert!(event.metadata.contains(&content_type));
        }
    }

    #[test]
    fn stamps_count_up_and_are_read_back() {
        let first = Stamp {
            sent_nanos: 123,
            sequence: 7,
        };
        let encoded = events(Template::unary(Data::Random(20)), 2, Some(first));
        let stamps = encoded.iter().map(|encoded| {
            let message = AppendReq::decode(encoded.as_slice()).expect("as in the contract");
            let Some(append_req::Content::ProposedMessage(event)) = message.content else {
                panic!("an event")
            };
            assert_eq!(event.data.len(), 20);
            Stamp::read(&event.data).expect("a stamp")
        });
        assert_eq!(
            stamps.collect::<Vec<_>>(),
            [
                first,
                Stamp {
                    sequence: 8,
                    ..first
                }
            ]
        );
        assert_eq!(Stamp::read(&[0; 15]), None);
    }
}
