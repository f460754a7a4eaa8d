//! Tests of records and stubs with optional fields: versions 3 and 4.

use annals_core::origin::SaltSeed;
use proptest::prelude::*;

use super::tests::{damages, placed, record};
use super::*;

const SEED: SaltSeed = SaltSeed([7; 16]);

fn order() -> Placed {
    placed("order-1", 3, b"{}".to_vec(), b"some data".to_vec())
}

fn with_origin(placed: &Placed, created_by: Option<&str>, seed: Option<&SaltSeed>) -> Record {
    let origin = Origin {
        created_by: created_by.map(Into::into),
        seed,
    };
    let created = Timestamp::from_ticks(99);
    Record::encode_with_origin(
        placed,
        created,
        Marks::default(),
        &origin,
        &mut BytesMut::new(),
    )
}

/// Returns a record with these fields and a valid checksum of its header. Nothing writes the
/// reserved fields yet.
fn with_fields(placed: &Placed, values: &[(Field, &[u8])]) -> Vec<u8> {
    let mut fields = Fields::default();
    for &(field, value) in values {
        fields.set(field, Some(value));
    }
    let plain = record(placed);
    let mut out = BytesMut::from(&plain.encoded()[..]);
    out[0] = VERSION_WITH_FIELDS;
    fields.put(&mut out);

    let trailer = &out[plain.encoded().len()..];
    let crc = crc32c::crc32c_append(header_crc(&out[..plain.type_at()]), trailer);
    out[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
    out.to_vec()
}

proptest! {
    #[test]
    fn an_origin_changes_no_other_part_and_does_not_outlive_the_content(
        stream in "(\\$\\$)?[a-zäß/-]{1,20}",
        metadata: Vec<u8>,
        data: Vec<u8>,
        author in proptest::option::of("[a-zé$:]{1,200}"),
        seed: Option<[u8; 16]>,
    ) {
        let placed = placed(&stream, 3, metadata, data);
        let plain = record(&placed);
        let record = with_origin(&placed, author.as_deref(), seed.map(SaltSeed).as_ref());
        prop_assert_eq!(Record::from_slice(record.encoded()), Ok(record.clone()));
        prop_assert_eq!(record.created_by(), author.as_deref());
        prop_assert_eq!(record.metadata(), plain.metadata());
        prop_assert_eq!(record.data(), plain.data());
        prop_assert_eq!(record.facts(), plain.facts());

        let stub = record.stub(None, None);
        prop_assert_eq!(Record::from_slice(stub.encoded()), Ok(stub.clone()));
        prop_assert!(stub.is_same_event(&record));
        prop_assert_eq!(stub.created_by(), None);
        let plain_stub = plain.stub(None, None);
        prop_assert_eq!(&stub.encoded()[STREAM_LEN_AT..], &plain_stub.encoded()[STREAM_LEN_AT..]);
    }
}

#[test]
fn a_record_without_an_origin_has_no_trailer() {
    assert_eq!(with_origin(&order(), None, None), record(&order()));
}

#[test]
fn an_author_costs_five_bytes_and_its_name() {
    let authored = with_origin(&order(), Some("ann"), None);
    assert_eq!(authored.encoded().len(), Record::encoded_len(&order()) + 8);
    assert_eq!(authored.checksum(), order().event.checksum());
}

#[test]
fn a_salted_checksum_depends_on_the_seed_and_on_the_position() {
    let later = Placed {
        position: Position::new(8),
        ..order()
    };
    let checksums = std::collections::BTreeSet::from([
        record(&order()).checksum(),
        with_origin(&order(), None, Some(&SEED)).checksum(),
        with_origin(&order(), None, Some(&SaltSeed([8; 16]))).checksum(),
        with_origin(&later, None, Some(&SEED)).checksum(),
    ]);
    assert_eq!(checksums.len(), 4);
}

#[test]
fn every_flipped_bit_and_every_missing_byte_is_noticed() {
    damages(with_origin(&order(), Some("ann"), None).encoded());
    damages(with_origin(&order(), Some("ann"), Some(&SEED)).encoded());
}

#[test]
fn an_author_that_is_not_utf8_is_rejected() {
    assert_eq!(
        Record::from_slice(&with_fields(&order(), &[(Field::CreatedBy, b"\xff")])),
        Err(Corruption::Invalid("its author is not UTF-8"))
    );
}

#[test]
fn a_stub_keeps_only_the_fields_that_outlive_the_content() {
    let values: [(Field, &[u8]); 4] = [
        (Field::CreatedBy, b"ann"),
        (Field::Tags, b"tags"),
        (Field::Archived, b"place"),
        (Field::Digest, b"digest"),
    ];
    let mut kept = Fields::default();
    kept.set(Field::Tags, Some(b"tags"));
    kept.set(Field::Digest, Some(b"digest"));

    let snapshots = format!("{}s@a", annals_core::snapshot::PREFIX);
    for (stream, data, through) in [
        ("order-1", "", None),
        ("$$order-1", "data", None),
        (snapshots.as_str(), "", Revision::new(89)),
    ] {
        let placed = placed(stream, 3, b"{}".to_vec(), b"data".to_vec());
        let record = Record::from_slice(&with_fields(&placed, &values)).expect("valid");
        let stub = record.stub(Some("flow"), through);

        assert_eq!(stub.encoded()[0], STUB_VERSION_WITH_FIELDS);
        assert_eq!(Record::from_slice(stub.encoded()), Ok(stub.clone()));
        assert_eq!(stub.fields(), kept);
        assert_eq!(stub.stub_correlation(), Some("flow"));
        assert_eq!(stub.data(), data);
        assert_eq!(stub.snapshot_through(), through);
        damages(stub.encoded());
    }
}
