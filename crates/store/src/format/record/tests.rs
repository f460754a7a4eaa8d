use annals_core::{Event, EventType};
use proptest::prelude::*;

use super::*;

pub(super) fn placed(stream: &str, revision: u64, metadata: Vec<u8>, data: Vec<u8>) -> Placed {
    Placed {
        stream: StreamName::new(stream.to_owned()).expect("a name"),
        revision: Revision::saturating(revision),
        position: Position::new(7),
        event: Event::new(
            EventId::new(Uuid::from_u128(0x1234)).expect("not nil"),
            EventType::new("Größe").expect("a type"),
            Content::Json,
            Properties::Struct,
            Bytes::from(metadata),
            Bytes::from(data),
        ),
    }
}

pub(super) fn record(placed: &Placed) -> Record {
    Record::encode(placed, Timestamp::from_ticks(99), &mut BytesMut::new())
}

proptest! {
    #[test]
    fn a_record_is_read_as_it_was_written(
        stream in "[a-zäß/-]{1,20}",
        revision in 0..=i64::MAX as u64,
        metadata: Vec<u8>,
        data: Vec<u8>,
    ) {
        let placed = placed(&stream, revision, metadata, data);
        let record = record(&placed);
        prop_assert_eq!(record.encoded().len(), Record::encoded_len(&placed));
        prop_assert_eq!(Record::from_slice(record.encoded()), Ok(record.clone()));
        prop_assert_eq!(record.position(), placed.position);
        prop_assert_eq!(record.revision(), placed.revision);
        prop_assert_eq!(record.created(), Timestamp::from_ticks(99));
        prop_assert_eq!(record.id(), placed.event.id());
        prop_assert_eq!(record.stream_name(), placed.stream);
        prop_assert_eq!(record.event_type(), placed.event.event_type().as_str());
        prop_assert_eq!(record.content(), placed.event.content());
        prop_assert_eq!(record.properties(), placed.event.properties());
        prop_assert_eq!(&record.metadata(), placed.event.metadata());
        prop_assert_eq!(&record.data(), placed.event.data());
        prop_assert_eq!(record.checksum(), placed.event.checksum());
    }
}

proptest! {
    #[test]
    fn a_stub_keeps_the_position_and_none_of_the_content(
        stream in "(\\$\\$)?[a-zäß/-]{1,20}",
        revision in 0..=i64::MAX as u64,
        metadata: Vec<u8>,
        data: Vec<u8>,
        correlation in proptest::option::of("[a-zäß]{1,9}"),
    ) {
        let placed = placed(&stream, revision, metadata, data);
        let record = record(&placed);
        let stub = record.stub(correlation.as_deref(), None);
        prop_assert!(stub.is_reclaimed() && !record.is_reclaimed());
        prop_assert_eq!(Record::from_slice(stub.encoded()), Ok(stub.clone()));
        prop_assert_eq!(stub.facts(), record.facts());
        prop_assert_eq!(stub.position(), record.position());
        prop_assert_eq!(stub.id(), record.id());
        prop_assert_eq!(stub.checksum(), record.checksum());
        prop_assert_eq!(stub.event_type(), record.event_type());
        prop_assert_eq!(stub.stub_correlation(), correlation.as_deref());
        prop_assert_eq!(stub.metadata(), Bytes::new());
        let kept = if placed.stream.is_metastream() { record.data() } else { Bytes::new() };
        prop_assert_eq!(stub.data(), kept);
        prop_assert_eq!(stub.stub(None, None), stub.clone());
        prop_assert!(stub.is_same_event(&record));
    }
}

#[test]
fn every_flipped_bit_and_every_missing_byte_is_noticed() {
    let record = record(&placed("order-1", 3, b"{}".to_vec(), b"some data".to_vec()));
    damages(record.encoded());
    damages(record.stub(Some("abc"), None).encoded());
    let metadata = placed("$$order-1", 3, b"{}".to_vec(), b"some data".to_vec());
    damages(self::record(&metadata).stub(None, None).encoded());
}

#[test]
fn a_redacted_stub_is_the_same_whether_or_not_a_scavenge_came_first() {
    let record = record(&placed("order-1", 3, b"{}".to_vec(), b"some data".to_vec()));
    let scavenged = record.to_stub();
    let redacted = record.to_redacted_stub();
    assert!(!record.is_redacted() && !scavenged.is_redacted());
    assert!(redacted.is_redacted() && redacted.is_reclaimed());
    assert_eq!(scavenged.to_redacted_stub(), redacted);
    assert_eq!(redacted.to_stub(), redacted);
    assert_eq!(Record::from_slice(redacted.encoded()), Ok(redacted.clone()));
    damages(redacted.encoded());
}

#[test]
fn the_stub_of_a_snapshot_keeps_how_far_it_reaches() {
    let snapshot = record(&placed(
        "$snapshot-s@a",
        3,
        br#"{"$through":89}"#.to_vec(),
        b"state".to_vec(),
    ));
    let stub = snapshot.stub(None, snapshot.snapshot_through());
    assert_eq!(Record::from_slice(stub.encoded()), Ok(stub.clone()));
    assert_eq!(stub.snapshot_through(), Revision::new(89));
    assert_eq!(stub.data(), Bytes::new());
    damages(stub.encoded());
}

pub(super) fn damages(bytes: &Bytes) {
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(Record::from_slice(&flipped).is_err(), "bit {bit}");
    }
    for len in 0..bytes.len() {
        assert!(Record::from_slice(&bytes[..len]).is_err(), "{len} bytes");
    }
    assert!(Record::from_slice(&[bytes, &b"x"[..]].concat()).is_err());
}
