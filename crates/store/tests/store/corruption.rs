//! A store whose disk is not as it was left.

use std::error::Error as _;
use std::ops::ControlFlow;
use std::path::Path;

use annals_core::{Position, Revision, StreamName, Timestamp};
use annals_store::{Corruption, Direction, Error, Key, OpenError, PageLimit, Record, Store};
use rocksdb::{DB, Options, WriteOptions};

use crate::common::{filler, mark, one_event, small};
use crate::history::problems;

/// Changes a value behind the store's back.
fn change(data: &Path, column: &str, key: &[u8], change: impl FnOnce(Vec<u8>) -> Option<Vec<u8>>) {
    let state = data.join("state-1");
    let columns = DB::list_cf(&Options::default(), &state).expect("there is a state");
    let database = DB::open_cf(&Options::default(), state, columns).expect("opens");
    let column = database.cf_handle(column).expect("a column");
    let value = database
        .get_cf(column, key)
        .expect("readable")
        .expect("there is a value");
    let durably = WriteOptions::default();
    match change(value) {
        Some(value) => database
            .put_cf_opt(column, key, value, &durably)
            .expect("writable"),
        None => database
            .delete_cf_opt(column, key, &durably)
            .expect("writable"),
    }
    database.flush_cf(column).expect("flushed");
}

fn written() -> tempfile::TempDir {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    store
        .apply(mark(1), Some(filler("a-1", 1, 20)))
        .expect("applied");
    data
}

fn flipped(at_from_end: usize) -> impl FnOnce(Vec<u8>) -> Option<Vec<u8>> {
    move |mut value| {
        let at = value.len() - 1 - at_from_end;
        value[at] ^= 0x10;
        Some(value)
    }
}

fn is_corrupt(error: &Error, place: &Key, reason: &Corruption) -> bool {
    matches!(error, Error::Corrupt { key, source } if key == place && source == reason)
}

#[test]
fn a_flipped_bit_of_an_event_is_noticed_by_every_read_of_it() {
    let data = written();
    change(data.path(), "records", &7u64.to_be_bytes(), flipped(0));
    let store = Store::open(data.path(), small()).expect("opens");
    let at = Position::new(7);
    let place = Key::Record(at);
    let limit = PageLimit {
        records: 100,
        bytes: usize::MAX,
    };
    let stream = StreamName::new("a-1").expect("a name");
    let view = store.view(&stream, Timestamp::default()).expect("readable");
    let failures = [
        store.record(at).expect_err("noticed"),
        store
            .read_all(Position::START, Direction::Forward, limit)
            .expect_err("noticed"),
        store
            .read_all(Position::new(100), Direction::Backward, limit)
            .expect_err("noticed"),
        store
            .read_stream(&view, Revision::FIRST, Direction::Forward, limit)
            .expect_err("noticed"),
        store
            .record_at(&stream, Revision::saturating(6))
            .expect_err("noticed"),
        store.chain(at).expect_err("noticed"),
    ];
    for failure in failures {
        assert!(
            is_corrupt(&failure, &place, &Corruption::Content),
            "{failure:?}"
        );
        assert_eq!(failure.to_string(), "the record at position 7 is corrupt");
        assert_eq!(
            failure.source().expect("a reason").to_string(),
            "its content does not match its checksum"
        );
    }
    assert!(
        store.record(Position::new(8)).expect("readable").is_some(),
        "its neighbours are well"
    );
}

#[test]
fn a_scan_visits_the_records_before_a_damaged_one_and_then_fails() {
    let data = written();
    change(data.path(), "records", &7u64.to_be_bytes(), flipped(0));
    let store = Store::open(data.path(), small()).expect("opens");
    let limit = PageLimit {
        records: 100,
        bytes: usize::MAX,
    };
    let mut visited = Vec::new();
    let scanned = store.scan_all(Position::START, limit, |record| {
        visited.push(record.position().get());
        ControlFlow::<()>::Continue(())
    });
    let failure = scanned.expect_err("noticed");
    let place = Key::Record(Position::new(7));
    assert!(
        is_corrupt(&failure, &place, &Corruption::Content),
        "{failure:?}"
    );
    assert_eq!(visited, [1, 2, 3, 4, 5, 6]);
}

#[test]
fn a_page_does_not_read_far_beyond_its_bytes() {
    // The damage shows whether a record was read.
    let data = written();
    change(data.path(), "records", &7u64.to_be_bytes(), flipped(0));
    let store = Store::open(data.path(), small()).expect("opens");
    let first = store.record(Position::new(1)).expect("readable");
    let limit = PageLimit {
        records: 100,
        bytes: first.expect("it exists").encoded().len() * 5 / 2,
    };

    let stream = StreamName::new("a-1").expect("a name");
    let view = store.view(&stream, Timestamp::default()).expect("readable");
    let page = store.read_stream(&view, Revision::FIRST, Direction::Forward, limit);
    assert_eq!(page.expect("it ends before the damage").records.len(), 2);

    let positions: Vec<Position> = (1..=20).map(Position::new).collect();
    let records = store.records_at(&positions, limit);
    assert_eq!(records.expect("it ends before the damage").len(), 2);

    let backward = store.read_all(Position::new(9), Direction::Backward, limit);
    assert_eq!(backward.expect("it ends before the damage").len(), 2);
}

#[test]
fn small_records_do_not_make_a_page_read_beyond_a_large_one() {
    // The stream has two small records, a large one, a damaged one, a large one and two small ones again. With other
    // events between them, they are stepped to, sought, or looked up.
    const LARGE_BYTES: usize = 100_000;
    let sizes = [1, 1, LARGE_BYTES, 1, LARGE_BYTES, 1, 1];
    for stride in [1, 3, 7, 20, 100] {
        let data = tempfile::tempdir().expect("a temporary directory");
        let store = Store::open(data.path(), small()).expect("opens");
        let mut positions = Vec::new();
        for (number, bytes) in (1..).zip(sizes) {
            let id = u128::from(number) * 1_000;
            let entry = one_event("a-1", id, bytes);
            store
                .apply(mark(2 * number - 1), Some(entry))
                .expect("applied");
            positions.push(store.tail());
            let others = (stride > 1).then(|| filler("b-1", id + 1, stride - 1));
            store.apply(mark(2 * number), others).expect("applied");
        }
        drop(store);
        let damaged = positions[3].get().to_be_bytes();
        change(data.path(), "records", &damaged, flipped(0));

        let store = Store::open(data.path(), small()).expect("opens");
        let limit = PageLimit {
            records: 100,
            bytes: LARGE_BYTES / 2,
        };
        let stream = StreamName::new("a-1").expect("a name");
        let view = store.view(&stream, Timestamp::default()).expect("readable");
        for (from, direction) in [
            (Revision::FIRST, Direction::Forward),
            (Revision::saturating(6), Direction::Backward),
        ] {
            let page = store.read_stream(&view, from, direction, limit);
            let of_stream = page.expect("it ends before the damage").records;
            let of_scan = store.records_at(&positions, limit);
            for records in [of_stream, of_scan.expect("it ends before the damage")] {
                let read: Vec<Position> = records.iter().map(Record::position).collect();
                assert_eq!(read, positions[..2], "{stride}, {direction:?}");
            }
            positions.reverse();
        }
    }
}

#[test]
fn a_retry_reads_only_its_first_and_its_last_event() {
    let data = written();
    change(data.path(), "records", &7u64.to_be_bytes(), flipped(0));
    let store = Store::open(data.path(), small()).expect("opens");
    let retry = store.apply(mark(2), Some(filler("a-1", 1, 20)));
    retry.expect("it does not read the damaged event");
    assert_eq!(store.tail(), Position::new(20), "it has written nothing");
}

/// The key of the first chunk of the saved idempotency window.
const FIRST_IDS: &[u8] = b"ids\0\0";

/// Asserts that damage to the record at position 7 fails each read of it. It also fails the start
/// if that has to rebuild the idempotency window from the records.
fn assert_seventh_is_corrupt(data: &Path, reason: &Corruption) {
    let at = Position::new(7);
    let store = Store::open(data, small()).expect("a start reads no records");
    let failure = store.record(at).expect_err("noticed");
    assert!(
        is_corrupt(&failure, &Key::Record(at), reason),
        "{failure:?}"
    );
    drop(store);

    change(data, "meta", FIRST_IDS, |_| None);
    let rejected = Store::open(data, small())
        .map(|_| ())
        .expect_err("the idempotency window cannot be read");
    assert!(
        matches!(&rejected, OpenError::Unreadable { source: Error::Corrupt { key, .. }, .. } if *key == Key::Record(at)),
        "{rejected:?}"
    );
}

#[test]
fn a_header_that_was_changed_is_noticed() {
    let data = written();
    change(data.path(), "records", &7u64.to_be_bytes(), |mut value| {
        value[25] ^= 1;
        Some(value)
    });
    assert_seventh_is_corrupt(data.path(), &Corruption::Header);
}

#[test]
fn a_record_that_is_gone_is_noticed() {
    let data = written();
    change(data.path(), "records", &7u64.to_be_bytes(), |_| None);
    assert_seventh_is_corrupt(data.path(), &Corruption::Missing);
}

#[test]
fn a_record_in_the_place_of_another_is_noticed() {
    let data = written();
    let mut sixth = Vec::new();
    change(data.path(), "records", &6u64.to_be_bytes(), |value| {
        sixth = value.clone();
        Some(value)
    });
    change(data.path(), "records", &7u64.to_be_bytes(), |_| Some(sixth));
    assert_seventh_is_corrupt(
        data.path(),
        &Corruption::Misplaced {
            found: Position::new(6),
        },
    );
}

#[test]
fn retries_are_recognised_whatever_happened_to_the_saved_ids() {
    let damages: [fn(&Path); 4] = [
        |_| {},
        |data| change(data, "meta", FIRST_IDS, flipped(10)),
        |data| change(data, "meta", FIRST_IDS, |_| None),
        |data| change(data, "meta", b"id seed", flipped(0)),
    ];
    for damage in damages {
        let data = written();
        damage(data.path());
        let store = Store::open(data.path(), small()).expect("opens");
        store
            .apply(mark(2), Some(filler("a-1", 1, 20)))
            .expect("applied");
        assert_eq!(store.tail(), Position::new(20), "the retry wrote nothing");
    }
}

#[test]
fn a_run_that_is_gone_is_noticed() {
    let data = written();
    let run = [0u64.to_be_bytes(), 19u64.to_be_bytes()].concat();
    change(data.path(), "runs", &run, |_| None);
    let store = Store::open(data.path(), small()).expect("opens");
    let stream = StreamName::new("a-1").expect("a name");
    let failure = store
        .record_at(&stream, Revision::saturating(3))
        .expect_err("noticed");
    assert!(
        matches!(
            failure,
            Error::Corrupt {
                key: Key::Run(_, 3),
                source: Corruption::Missing
            }
        ),
        "{failure:?}"
    );
}

#[test]
fn an_earlier_or_a_later_format_is_rejected() {
    for format in [2u32, 4] {
        let data = written();
        change(data.path(), "meta", b"format", |_| {
            Some(format.to_le_bytes().to_vec())
        });
        let rejected = Store::open(data.path(), small());
        assert!(
            matches!(rejected, Err(OpenError::Format { found, known: 3, .. }) if found == format),
            "{rejected:?}"
        );
        assert_eq!(
            problems(&data),
            [format!(
                "the state has format {format}, but this release reads format 3"
            )]
        );
    }
}

#[test]
fn a_store_that_is_open_is_not_opened_twice() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let _store = Store::open(data.path(), small()).expect("opens");
    assert!(matches!(
        Store::open(data.path(), small()),
        Err(OpenError::InUse { .. })
    ));
}

#[test]
fn a_state_whose_pointer_is_gone_is_not_guessed_at() {
    let data = written();
    std::fs::remove_file(data.path().join("CURRENT_STATE")).expect("it was there");
    assert!(matches!(
        Store::open(data.path(), small()),
        Err(OpenError::Pointer { .. })
    ));
}

#[test]
fn a_missing_state_is_not_recreated() {
    let data = written();
    std::fs::remove_dir_all(data.path().join("state-1")).expect("it was there");
    assert!(matches!(
        Store::open(data.path(), small()),
        Err(OpenError::Missing { .. })
    ));
}

#[test]
fn a_first_start_that_was_cut_short_is_made_up_for() {
    let data = tempfile::tempdir().expect("a temporary directory");
    drop(Store::open(data.path(), small()).expect("opens"));
    std::fs::remove_file(data.path().join("CURRENT_STATE")).expect("it was there");
    let store = Store::open(data.path(), small()).expect("nothing was applied, so nothing is lost");
    assert_eq!(store.mark(), None);
}
