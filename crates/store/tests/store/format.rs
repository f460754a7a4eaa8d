//! The bytes of the stored format, as every later release must be able to read them.
//!
//! `golden/state.txt` holds everything that a small store has on disk, a line for each key: column,
//! key and value, in hexadecimal. Once a format is released, its files never change: other bytes need
//! a new format version and a way to read the old one. Until then, this command writes them again:
//!
//! ```text
//! ANNALS_WRITE_GOLDEN=1 cargo test -p annals-store --test store _golden_bytes
//! ```

use std::path::{Path, PathBuf};

use annals_core::decide::Placed;
use annals_core::origin::{Origin, SaltSeed};
use annals_core::projection::{Change, Ending, Id, Mode, Name, Partition, Reason, Step, View};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Import,
    Imported, Position, Principal, Properties, Proposal, Revision, StreamName, Timestamp,
};
use annals_store::verify::{Audience, Problems, verify};
use annals_store::{Marks, Options as StoreOptions, Record, Store};
use bytes::{Bytes, BytesMut};
use rocksdb::{ColumnFamilyDescriptor, DB, IteratorMode, Options};
use tempfile::TempDir;
use uuid::Uuid;

use crate::common;
use crate::common::{Reference, assert_store_is, mark, proposals, raise_to_newest};

const COLUMNS: [&str; 11] = [
    "meta",
    "records",
    "heads",
    "runs",
    "chain",
    "times",
    "views",
    "view_indexes",
    "tags",
    "skips",
    "timers",
];

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name)
}

fn raw(data: &Path) -> DB {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let columns = COLUMNS.map(|name| ColumnFamilyDescriptor::new(name, Options::default()));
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
    let database = raw(data);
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
            let line = format!("{name} {} {}", hex(&key), hex(&value));
            out.push_str(line.trim_end());
            out.push('\n');
        }
    }
    out
}

fn assert_golden(name: &str, found: &str) {
    if std::env::var_os("ANNALS_WRITE_GOLDEN").is_some() {
        std::fs::write(golden(name), found).expect("writable");
    }
    let expected = std::fs::read_to_string(golden(name)).expect("there is a golden file");
    assert_eq!(found, expected, "the stored bytes have changed");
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
        proposals: proposals(commands),
    };
    let tagged = event(6, "One", opaque, br#"{"$tags":["a","b"]}"#, b"{}");
    let salted = Proposal {
        principal: Principal::vouched("ann"),
        seed: Some(SaltSeed([7; 16])),
        audit: None,
        command: append("c-1", vec![tagged]),
    };
    let imported = |id| Imported {
        stream: name("c-2"),
        revision: None,
        created: Timestamp::from_ticks(17_000_000_040_000_000),
        event: event(id, "Two", opaque, br#"{"$correlationId":7}"#, b"{}"),
    };
    let import = Import {
        events: vec![imported(7), imported(8)],
        keeps_times: true,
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
        Batch {
            stamped: Timestamp::from_ticks(17_000_000_030_000_000),
            proposals: vec![salted],
        },
        batch(17_000_000_045_000_000, vec![Command::Import(import)]),
    ]
}

#[test]
fn a_state_has_its_golden_bytes() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), StoreOptions::default()).expect("opens");
    for (index, batch) in (1..).zip(scenario()) {
        store.apply(mark(index), Some(batch)).expect("applied");
    }
    drop(store);
    let columns =
        DB::list_cf(&Options::default(), data.path().join("state-1")).expect("there is a state");
    assert_eq!(
        columns.len(),
        1 + COLUMNS.len(),
        "the default one and ours: {columns:?}"
    );
    assert_golden("state.txt", &dump(data.path(), &COLUMNS));
}

#[test]
fn saved_chain_hashes_have_their_golden_bytes() {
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
        "chain.txt",
        &dump(data.path(), &["meta", "heads", "runs", "chain", "times"]),
    );
}

/// Returns a data directory with the keys of `golden/state.txt`.
fn written_before() -> TempDir {
    let data = tempfile::tempdir().expect("a temporary directory");
    let text = std::fs::read_to_string(golden("state.txt")).expect("there is a golden file");
    let database = raw(data.path());
    for line in text.lines() {
        let (column, item) = line.split_once(' ').expect("a column and a key");
        let (key, value) = item.split_once(' ').unwrap_or((item, ""));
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
fn projections_and_views_have_their_golden_bytes() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), StoreOptions::default()).expect("opens");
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
        raise_to_newest(),
        Command::Housekeeping(Housekeeping::ChangeProjection(create)),
        Command::Project(Box::new(step)),
        Command::Housekeeping(Housekeeping::ChangeProjection(end)),
    ];
    let batch = Batch {
        stamped: Timestamp::from_ticks(17_000_000_000_000_000),
        proposals: proposals(commands),
    };
    store.apply(mark(1), Some(batch)).expect("applied");
    drop(store);
    assert_golden(
        "projections.txt",
        &dump(data.path(), &["meta", "records", "views"]),
    );
}

#[test]
fn the_origin_has_its_golden_bytes_in_records_and_proposals() {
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
        let proposal = Proposal {
            principal: Principal::vouched(author),
            seed,
            audit: None,
            command: Command::Tombstone {
                stream: placed.stream.clone(),
                expected: Expected::Any,
            },
        };
        let origin = Origin::of(&proposal, || unreachable!("it is no step"));
        let record = Record::encode_with_origin(
            &placed,
            created,
            Marks::default(),
            &origin,
            &mut BytesMut::new(),
        );
        found.push_str(&format!("record {}\n", hex(record.encoded())));
        found.push_str(&format!("proposal {}\n", hex(&proposal.encode())));

        assert_eq!(Record::from_slice(record.encoded()), Ok(record));
        assert_eq!(Proposal::decode(proposal.encode()), Ok(proposal));
    }
    assert_golden("origin.txt", &found);
}

#[test]
fn the_golden_state_is_read() {
    let data = written_before();
    let mut problems = Problems::default();
    verify(data.path(), &mut problems, &mut Nobody).expect("nobody listens");
    assert_eq!(problems, Problems::default());
    let store = Store::open(data.path(), StoreOptions::default()).expect("opens");
    let mut reference = Reference::default();
    for batch in scenario() {
        reference.apply(&batch);
    }
    assert_store_is(&store, &reference);
    let chain = store
        .chain(Position::new(7))
        .expect("readable")
        .expect("there are more events");
    assert_eq!(chain.to_string(), "68852c52fd8766346a2c2c01cf783be0");
    let node = Batch {
        stamped: Timestamp::default(),
        proposals: proposals(vec![Housekeeping::AllocateNode { above: 0 }.into()]),
    };
    assert_eq!(
        store.apply(mark(5), Some(node)).expect("applied"),
        [annals_core::Outcome::Node(5)]
    );
}
