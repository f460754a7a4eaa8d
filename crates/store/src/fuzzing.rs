//! Private decoders, exposed only for the fuzz targets (`fuzz/`). This is not a stable interface.
//! Each function accepts any bytes, asserts the decoder's invariants, and returns a description of
//! the result.

use annals_core::decide::Placed;
use annals_core::origin::{Origin, SaltSeed};
use annals_core::projection::{Id, Schema, View};
use annals_core::system_streams::metadata_keys::TAGS;
use annals_core::tag::TagList;
use annals_core::{
    Content, Event, EventId, EventType, Position, Properties, Revision, StreamName, Timestamp,
};
use bytes::{Bytes, BytesMut};
use uuid::Uuid;

use crate::disk::runs::Run;
use crate::disk::{stored_views, view_index};
use crate::format::applied_state::{AppliedState, Totals};
use crate::format::heads::{IndexHead, StreamHead};
use crate::format::keys::{self, Column, Key};
use crate::format::record::{self, Corruption, Header, Marks, Record};

/// A key of any column: what decodes, encodes to the same bytes.
pub fn key(bytes: &[u8]) -> String {
    let Some((column, bytes)) = bytes.split_first() else {
        return "nothing".to_owned();
    };
    let column = Column::ALL[usize::from(*column) % Column::ALL.len()];
    match Key::decode(column, bytes) {
        Some(key) => {
            assert_eq!(key.encode(), bytes, "{key:?}");
            assert_eq!(key.column().name(), column.name());
            format!("{} {}", column.name(), bytes.len().min(20))
        }
        None => format!("no key of {}", column.name()),
    }
}

/// A record: first the bytes as they are, then with their checksums corrected.
pub fn record(bytes: &[u8]) -> String {
    let as_it_came = look_at_record(bytes);
    let with_valid_checksums = record::fuzzing::with_valid_checksums(bytes);
    format!(
        "{as_it_came}, mended {}",
        look_at_record(&with_valid_checksums)
    )
}

fn look_at_record(bytes: &[u8]) -> String {
    let header = Header::read(bytes).map(|header| (header.position, header.stream.len()));
    let own = Record::from_slice(bytes).is_ok();
    match Record::from_bytes(Bytes::copy_from_slice(bytes)) {
        Ok(record) if record.is_evicted() => {
            assert!(record.to_stub().is_reclaimed());
            "an evicted event".to_owned()
        }
        Ok(record) => {
            assert!(own, "who believes a peer believes its own disk");
            assert!(header.is_ok(), "its header is read without the rest");
            assert_eq!(record.encoded().as_ref(), bytes);
            assert_eq!(record.stream_name().as_str(), record.stream());
            let parts = record.event_type_slice().len()
                + record.metadata_slice().len()
                + record.data_slice().len();
            assert!(parts + record.stream_slice().len() < bytes.len());
            let _ = (
                record.id(),
                record.revision(),
                record.created(),
                record.created_by(),
                record.content(),
                record.properties(),
            );
            format!("a record with {} tags", record.tags().count().min(3))
        }
        Err(corruption) => format!("{corruption}, header {}", header.is_ok()),
    }
}

/// The small values: runs, heads and applied states.
pub fn value(bytes: &[u8]) -> String {
    let Some((kind, bytes)) = bytes.split_first() else {
        return "nothing".to_owned();
    };
    let mut again = Vec::new();
    let told = match kind % 4 {
        0 => Run::decode(u64::MAX / 2, bytes).map(|run| {
            again.extend(run.encode());
            let _ = run.position_of(run.first());
            format!("a run of {}", run.count.min(3))
        }),
        1 => StreamHead::decode(bytes).map(|head| {
            head.encode(&mut again);
            "a stream's head".to_owned()
        }),
        2 => IndexHead::decode(bytes).map(|head| {
            head.encode(&mut again);
            "an index's head".to_owned()
        }),
        _ => AppliedState::decode(bytes).map(|_| {
            again.extend_from_slice(bytes);
            format!(
                "an applied state, residue {}",
                Totals::from_residue(bytes).is_some()
            )
        }),
    };
    match told {
        Ok(told) => {
            assert_eq!(again, bytes, "{told}");
            told
        }
        Err(corruption) => format!("{}: {corruption}", kind % 4),
    }
}

/// The view of a projection, with its checksum corrected.
pub fn view(bytes: &[u8]) -> String {
    let key = keys::view(Id::new(1), 1, b"a");
    let value = [bytes, &stored_views::checksum(&key, bytes).to_le_bytes()].concat();
    match stored_views::decode(&key, &value) {
        Ok(stored) => {
            let keys = stored.index_keys();
            assert_eq!(
                stored_views::encode(&key, stored.position, &stored.to_view(), &keys),
                value
            );
            for (index, index_key) in keys.iter() {
                let entry = view_index::entry(&key, index, index_key);
                assert_eq!(view_index::split(&entry), Some((index_key, &b"a"[..])));
            }
            format!("a view with {} keys", keys.iter().count())
        }
        Err(Corruption::Length { .. }) => "too short".to_owned(),
        Err(corruption) => corruption.to_string(),
    }
}

/// Bytes that decode, for a corpus.
pub fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let mut samples = Vec::new();
    let keys = [
        (0, Key::Format),
        (1, Key::Record(Position::new(7))),
        (
            2,
            Key::Head(crate::format::keys::ListKind::Stream, "orders-1".into()),
        ),
        (4, Key::Chain(Position::new(1_000))),
        (8, Key::Tagged("course:1".into(), Position::new(7))),
    ];
    for (column, key) in keys {
        samples.push(("key", [vec![column], key.encode()].concat()));
    }
    let run = Run {
        last: 9,
        last_position: Position::new(100),
        count: 10,
    };
    samples.push(("value", [vec![0], run.encode().to_vec()].concat()));
    let placed = Placed {
        stream: StreamName::new("orders-1").expect("a name"),
        revision: Revision::FIRST,
        position: Position::new(7),
        event: Event::new(
            EventId::new(Uuid::from_u128(7)).expect("not nil"),
            EventType::new("OrderPlaced").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::from_static(b"{}"),
            Bytes::from_static(b"{\"total\":42}"),
        ),
    };
    let record = Record::encode(&placed, Timestamp::from_ticks(99), &mut BytesMut::new());
    samples.push(("record", record.encoded().to_vec()));
    let origin = Origin {
        created_by: Some("alice".into()),
        seed: Some(&SaltSeed([7; 16])),
    };
    let salted = Record::encode_with_origin(
        &placed,
        record.created(),
        Marks::default(),
        &origin,
        &mut BytesMut::new(),
    );
    samples.push(("record", salted.encoded().to_vec()));
    samples.push(("record", salted.stub(Some("c"), None).encoded().to_vec()));
    let tagged = Record::encode_with_tags(
        &placed,
        record.created(),
        Marks::default(),
        &origin,
        &TagList::in_json(format!(r#"{{"{TAGS}":["course:1","student:2"]}}"#).as_bytes()),
        &mut BytesMut::new(),
    );
    samples.push(("record", tagged.encoded().to_vec()));
    samples.push(("record", tagged.stub(None, None).encoded().to_vec()));

    let schema = r#"{"columns":{"a":"text","b":"double"},"indexes":[["a","b"],["b"]]}"#;
    let schema = Schema::from_json(schema).expect("valid");
    let view = View {
        state: Bytes::from_static(br#"{"a":"x","b":1}"#),
        result: None,
    };
    let value = stored_views::encode(
        &[],
        Position::new(7),
        &view,
        &schema.index_keys(&view.state),
    );
    samples.push(("view", value[..value.len() - 4].to_vec()));
    samples
}
