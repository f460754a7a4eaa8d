//! The bytes of format 1, as every later release must be able to read them.
//!
//! `golden/state-v1.txt` holds everything that a small store has on disk, a line for each key:
//! column, key, value, in hexadecimal. When a test here fails because the bytes have changed, the
//! change needs a new format version and a way to read the old one; the file is never to be made
//! again. (It was made with `ANNALS_WRITE_GOLDEN=1`.)

use std::path::{Path, PathBuf};

use annals_core::cluster_version::ClusterVersion;
use annals_core::decide::Placed;
use annals_core::origin::{Origin, SaltSeed};
use annals_core::projection::{Change, Ending, Id, Mode, Name, Partition, Reason, Step, View};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Position,
    Principal, Properties, Revision, StreamName, Timestamp,
};
use annals_store::verify::{Audience, Problems, verify};
use annals_store::{Marks, Options as StoreOptions, Record, Store};
use bytes::{Bytes, BytesMut};
use rocksdb::{ColumnFamilyDescriptor, DB, IteratorMode, Options};
use tempfile::TempDir;
use uuid::Uuid;

use crate::common;
use crate::common::{Reference, assert_store_is, mark};

const COLUMNS: [&str; 7] = [
    "meta", "records", "heads", "runs", "chain", "times", "views",
];
/// Those of the first release.
const FIRST_COLUMNS: [&str; 6] = ["meta", "records", "heads", "runs", "chain", "times"];

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name)
}

fn raw(data: &Path, columns: &[&str]) -> DB {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let columns = columns
        .iter()
        .map(|name| ColumnFamilyDescriptor::new(*name, Options::default()));
    DB::open_cf_descriptors(&options, data.join("state-1"), columns).expect("opens")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal"))
        .collect()
}

fn dump(data: &Path, columns: &[&str]) -> String {
    let database = raw(data, &COLUMNS);
    let mut out = String::new();
    for name in columns {
        let column = database.cf_handle(name).expect("a column");
        for item in database.iterator_cf(column, IteratorMode::Start) {
            let (key, value) = item.expect("readable");
            // The saved idempotency window is a cache with a random seed, which no release depends
            // on.
            if *name == "meta" && (*key == *b"id seed" || key.starts_with(b"ids")) {
                continue;
            }
            out.push_str(&format!("{name} {} {}\n", hex(&key), hex(&value)));
        }
    }
    out
}

fn assert_golden(name: &str, found: &str) {
    if std::env::var_os("ANNALS_WRITE_GOLDEN").is_some() {
        std::fs::write(golden(name), found).expect("writable");
    }
    let expected = std::fs::read_to_string(golden(name)).expect("there is a golden file");
    assert_eq!(found, expected, "the bytes of format 1 have changed");
}

fn event(
    id: u128,
    event_type: &str,
    properties: Properties,
    metadata: &'static [u8],
    data: &'static [u8],
) -> Event {
    Event::new(
        EventId::new(Uuid::from_u128(id)).expect("not nil"),
        EventType::new(event_type.to_owned()).expect("a type"),
        if properties == Properties::Opaque {
            Content::Json
        } else {
            Content::Binary
        },
        properties,
        Bytes::from_static(metadata),
        Bytes::from_static(data),
    )
}

struct Nobody;

impl Audience for Nobody {
    fn event(&mut self, _: &Record) -> std::io::Result<()> {
        Ok(())
    }
    fn progress(&mut self, _: &'static str, _: u64, _: u64) {}
}

/// Something of everything that can be stored.
fn scenario() -> Vec<Batch> {
    let name = |text: &str| StreamName::new(text.to_owned()).expect("a name");
    let append =
        |stream: &str, events| Command::Append(Append::single(name(stream), Expected::Any, events));
    let opaque = Properties::Opaque;
    let batch = |ticks, commands| Batch {
        stamped: Timestamp::from_ticks(ticks),
        commands,
    };
    vec![
        batch(
            17_000_000_000_000_000,
            vec![
                append(
                    "a-1",
                    vec![
                        event(1, "One", opaque, br#"{"$correlationId":"x"}"#, b"{}"),
                        event(2, "Two", opaque, b"", b""),
                    ],
                ),
                append(
                    "plain-größe",
                    vec![event(3, "One", Properties::Struct, b"", b"\x00\xff")],
                ),
            ],
        ),
        batch(
            17_000_000_015_000_000,
            vec![
                append(
                    "$$a-1",
                    vec![event(
                        4,
                        "$metadata",
                        opaque,
                        b"",
                        br#"{"$maxCount":5,"$maxAge":60,"$tb":1}"#,
                    )],
                ),
                append("b-1", vec![event(5, "$>", opaque, b"", b"0@a-1")]),
                Command::Housekeeping(Housekeeping::AllocateNode { above: 3 }),
                Command::Delete {
                    stream: name("a-1"),
                    expected: Expected::Any,
                },
                Command::Tombstone {
                    stream: name("b-1"),
                    expected: Expected::Any,
                },
            ],
        ),
    ]
}

#[test]
fn a_store_writes_the_bytes_of_format_1() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), StoreOptions::default()).expect("opens");
    for (index, batch) in (1..).zip(scenario()) {
        store.apply(mark(index), Some(batch)).expect("applied");
    }
    drop(store);
    let columns =
        DB::list_cf(&Options::default(), data.path().join("state-1")).expect("there is a state");
    assert!(
        !columns.iter().any(|name| name == "views"),
        "the first release can go on with it"
    );
    assert_golden("state-v1.txt", &dump(data.path(), &COLUMNS));
}

#[test]
fn a_saved_chain_hash_has_the_bytes_of_format_1() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), StoreOptions::default()).expect("opens");
    for index in 1..=21 {
        store
            .apply(
                mark(index),
                Some(common::filler("a-1", u128::from(index) * 1000, 100)),
            )
            .expect("applied");
        // Or the runs of all entries would be one.
        store.flush().expect("flushed");
    }
    drop(store);
    assert_golden(
        "chain-v1.txt",
        &dump(data.path(), &["meta", "heads", "runs", "chain", "times"]),
    );
}

/// A data directory of the first release.
fn written_before() -> TempDir {
    let data = tempfile::tempdir().expect("a temporary directory");
    let text = std::fs::read_to_string(golden("state-v1.txt")).expect("there is a golden file");
    let database = raw(data.path(), &FIRST_COLUMNS);
    for line in text.lines() {
        let [column, key, value] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let column = database.cf_handle(column).expect("a column");
        database
            .put_cf(column, unhex(key), unhex(value))
            .expect("writable");
    }
    drop(database);
    std::fs::write(data.path().join("CURRENT_STATE"), "state-1\n").expect("writable");
    data
}

#[test]
fn a_state_of_format_1_is_raised_to_a_newer_cluster_version() {
    let data = written_before();
    let options = StoreOptions {
        newest_cluster_version: ClusterVersion::FIRST.next(),
        ..StoreOptions::default()
    };
    let store = Store::open(data.path(), options).expect("opens");
    let raise = Command::Housekeeping(Housekeeping::RaiseClusterVersion {
        to: ClusterVersion::FIRST.next(),
    });
    let batch = Batch {
        stamped: Timestamp::from_ticks(17_000_000_030_000_000),
        commands: vec![raise],
    };
    let mut reference = Reference::default();
    for batch in scenario().iter().chain([&batch]) {
        reference.apply(batch);
    }
    store.apply(mark(3), Some(batch)).expect("applied");
    assert_store_is(&store, &reference);
    drop(store);
    // Releases that know no cluster versions read neither this format nor this residue.
    assert_golden("raised-v2.txt", &dump(data.path(), &COLUMNS));
}

#[test]
fn projections_and_views_have_their_bytes() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let options = StoreOptions {
        newest_cluster_version: ClusterVersion::SECOND,
        ..StoreOptions::default()
    };
    let store = Store::open(data.path(), options).expect("opens");
    let name = Name::new("counter").expect("a name");
    let create = Change::Create {
        name: name.clone(),
        mode: Mode::Continuous,
        emits: true,
        definition: Bytes::from_static(b"{}"),
    };
    let mut step = Step::new(Id::new(1), 1, Position::START, Position::new(1));
    let view = |result| View {
        state: Bytes::from_static(br#"{"n":1}"#),
        result,
    };
    step.views.push((Partition::root(), Some(view(None))));
    step.views.push((
        Partition::new("a-1").expect("short"),
        Some(view(Some(Bytes::from_static(b"1")))),
    ));
    let ending = Ending::Faulted(Reason::new("no"));
    let end = Change::End {
        projection: Id::new(1),
        version: 0,
        generation: 1,
        after: Position::new(1),
        ending,
    };
    let commands = vec![
        Command::Housekeeping(Housekeeping::RaiseClusterVersion {
            to: ClusterVersion::SECOND,
        }),
        Command::Housekeeping(Housekeeping::ChangeProjection(create)),
        Command::Project(Box::new(step)),
        Command::Housekeeping(Housekeeping::ChangeProjection(end)),
    ];
    let batch = Batch {
        stamped: Timestamp::from_ticks(17_000_000_000_000_000),
        commands,
    };
    store.apply(mark(1), Some(batch)).expect("applied");
    drop(store);
    assert_golden("projections-v2.txt", &dump(data.path(), &["meta", "views"]));
}

#[test]
fn the_origin_has_its_bytes_in_records_and_commands() {
    let placed = Placed {
        stream: StreamName::new("a-1").expect("a name"),
        revision: Revision::FIRST,
        position: Position::new(9),
        event: event(1, "One", Properties::Opaque, b"", b"{}"),
    };
    let created = Timestamp::from_ticks(17_000_000_000_000_000);
    let seed = SaltSeed([7; 16]);

    let mut found = String::new();
    for (author, seed) in [("ann", None), ("", Some(seed)), ("ann", Some(seed))] {
        let command = Command::For {
            principal: Principal::vouched(author),
            seed: seed.map(Box::new),
            command: Box::new(Command::Tombstone {
                stream: placed.stream.clone(),
                expected: Expected::Any,
            }),
        };
        let origin = Origin::of(&command, ClusterVersion::THIRD, || {
            unreachable!("it is no step")
        });
        let record = Record::encode_with_origin(
            &placed,
            created,
            Marks::default(),
            &origin,
            &mut BytesMut::new(),
        );
        found.push_str(&format!("record {}\n", hex(record.encoded())));
        found.push_str(&format!("command {}\n", hex(&command.encode())));

        assert_eq!(Record::from_slice(record.encoded()), Ok(record));
        assert_eq!(Command::decode(command.encode()), Ok(command));
    }
    assert_golden("origin-v3.txt", &found);
}

#[test]
fn a_state_of_format_1_is_read() {
    let data = written_before();
    let mut problems = Problems::default();
    verify(data.path(), &mut problems, &mut Nobody).expect("nobody listens");
    assert_eq!(
        problems,
        Problems::default(),
        "also as the first release has left it"
    );
    let store = Store::open(data.path(), StoreOptions::default()).expect("opens");
    let mut reference = Reference::default();
    for batch in scenario() {
        reference.apply(&batch);
    }
    assert_store_is(&store, &reference);
    let chain = store
        .chain(Position::new(7))
        .expect("readable")
        .expect("there are seven events");
    assert_eq!(chain.to_string(), "68852c52fd8766346a2c2c01cf783be0");
    let node = Batch {
        stamped: Timestamp::default(),
        commands: vec![Command::Housekeeping(Housekeeping::AllocateNode {
            above: 0,
        })],
    };
    assert_eq!(
        store.apply(mark(3), Some(node)).expect("applied"),
        [annals_core::Outcome::Node(5)]
    );
}
