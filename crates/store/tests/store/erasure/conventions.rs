//! Naming conventions: when `apply` accepts them, and that every node builds the same indexes from
//! them, whichever events have become stubs.

use annals_core::conventions::Rejection;
use annals_core::import::NO_TIME;
use annals_core::{
    Append, Content, Event, EventId, EventType, Expected, Import, Imported, Outcome, Properties,
    StreamName,
};
use annals_store::IndexName;

use super::*;

const DOCUMENT: &str = r#"{"categorySeparator":":","correlationKey":"flow"}"#;

/// A store that applies one command in each entry.
struct Log {
    data: TempDir,
    store: Store,
    entries: Vec<Batch>,
}

impl Log {
    fn new() -> Log {
        let (data, store) = open(small());
        let mut log = Log {
            data,
            store,
            entries: Vec::new(),
        };
        log.apply(raise_to_newest());
        log
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let batch = Batch {
            stamped: Timestamp::from_ticks(1_000),
            proposals: proposals(vec![command]),
        };
        self.entries.push(batch.clone());
        let applied = self
            .store
            .apply(mark(self.entries.len() as u64), Some(batch));
        applied.expect("applied").remove(0)
    }

    /// Appends an event, which must be accepted. Returns its position.
    fn append(&mut self, stream: &str, event: Event) -> u64 {
        match self.apply(append(stream, event)) {
            Outcome::Appended(appended) => appended.position.get(),
            other => panic!("{stream}: {other:?}"),
        }
    }

    fn set(&mut self, document: &str) -> Outcome {
        self.apply(append("$conventions", with_data(document)))
    }

    fn soft_delete(&mut self, stream: &str) -> u64 {
        let metadata = with_data(r#"{"$tb":9223372036854775807}"#);
        self.append(&format!("$${stream}"), metadata)
    }

    /// Runs a scavenge that proposes every event.
    fn scavenge(&mut self) {
        let id = Uuid::from_u128(77);
        self.apply(Housekeeping::StartScavenge { id }.into());
        let scavenge = self.store.registers().scavenge.expect("started");
        self.apply(Command::Housekeeping(Housekeeping::Reclaim(Reclaim {
            scavenge: id,
            from: scavenge.cursor,
            through: scavenge.point,
            positions: (1..=scavenge.point.get()).map(Position::new).collect(),
        })));
    }
}

fn name(stream: &str) -> StreamName {
    StreamName::new(stream.to_owned()).expect("a valid name")
}

fn event(properties: Properties, metadata: &[u8], data: &str) -> Event {
    Event::new(
        EventId::new(Uuid::new_v4()).expect("not nil"),
        EventType::new("Noted").expect("a valid type"),
        Content::Json,
        properties,
        Bytes::copy_from_slice(metadata),
        Bytes::from(data.to_owned()),
    )
}

fn with_data(data: &str) -> Event {
    event(Properties::Opaque, b"", data)
}

fn with_metadata(metadata: &str) -> Event {
    event(Properties::Opaque, metadata.as_bytes(), "{}")
}

fn append(stream: &str, event: Event) -> Command {
    Command::Append(Append::single(name(stream), Expected::Any, vec![event]))
}

fn import(events: &[(&str, &str)]) -> Command {
    let imported = |(stream, data): &(&str, &str)| Imported {
        stream: name(stream),
        revision: None,
        created: NO_TIME,
        event: with_data(data),
    };
    Command::Import(Import {
        events: events.iter().map(imported).collect(),
        keeps_times: false,
    })
}

/// Returns the positions of all entries of an index, including those whose events are stubs.
fn entries(store: &Store, index: &str) -> Vec<u64> {
    let index = IndexName::parse(&name(index)).expect("the name of an index");
    let len_at = |position| {
        let len = store.index_len_at(&index, Position::new(position));
        len.expect("readable")
    };
    let positions = 1..=store.tail().get();
    positions
        .filter(|at| len_at(*at) > len_at(at - 1))
        .collect()
}

#[test]
fn every_node_indexes_by_the_conventions_after_scavenges_and_redactions() {
    let mut leader = Log::new();
    let document = leader.append("$conventions", with_data(DOCUMENT));
    leader.append("$conventions", with_data(DOCUMENT));
    leader.append("$$$conventions", with_data(r#"{"$tb":9}"#));

    // The custom key takes precedence, in JSON and in a protobuf `Struct`, if it has an id.
    let flow_in_struct = b"\x0a\x0b\x0a\x04flow\x12\x03\x1a\x01a";
    let both = r#"{"flow":"a","$correlationId":"b"}"#;
    let fallback = r#"{"flow":null,"$correlationId":"b"}"#;
    let deleted = leader.append("account:ACC-1", with_metadata(both));
    let redacted = leader.append(
        "account:ACC-2",
        event(Properties::Struct, flow_in_struct, "{}"),
    );
    let without_category = leader.append("order-1", with_metadata(fallback));
    let numeric = leader.append("account:ACC-2", with_metadata(r#"{"flow":7}"#));
    let known_to_follower = leader.entries.len();

    let deletion = leader.soft_delete("account:ACC-1");
    leader.apply(start(1, Subject::events(vec![Position::new(redacted)])).into());
    leader.scavenge();
    let is_stub = |position: u64| {
        let record = leader.store.record(Position::new(position));
        record.expect("readable").is_none()
    };
    assert_eq!(
        [deleted, redacted, document].map(is_stub),
        [true, true, false]
    );

    // One node receives only the stubs. Another had the whole records.
    let point = durable(&leader.store);
    let (empty_data, empty) = open(small());
    catch_up(&empty, &leader.store, &point);
    let (lagging_data, lagging) = open(small());
    apply_rest(&lagging, &leader.entries[..known_to_follower]);
    catch_up(&lagging, &leader.store, &point);

    // The conventions still apply to new events, also after a restart.
    let later = leader.append("account:ACC-3", with_metadata(r#"{"flow":"a"}"#));
    drop(empty);
    let empty = Store::open(empty_data.path(), small()).expect("opens again");
    apply_rest(&empty, &leader.entries);
    apply_rest(&lagging, &leader.entries);

    for store in [&leader.store, &empty, &lagging] {
        assert_equal(store, &leader.store);
        assert_eq!(
            entries(store, "$ce-account"),
            [deleted, redacted, numeric, deletion, later]
        );
        assert_eq!(entries(store, "$bc-a"), [deleted, redacted, later]);
        assert_eq!(entries(store, "$bc-b"), [without_category]);
        assert_eq!(entries(store, "$bc-7"), [numeric]);
        let categories = store.list_categories("", "", 10).expect("readable");
        assert_eq!(categories, ["account"]);
    }

    let Log { data, store, .. } = leader;
    drop((store, empty, lagging));
    for data in [data, empty_data, lagging_data] {
        assert_intact(data.path());
    }
}

#[test]
fn conventions_are_fixed_by_the_first_event_or_deletion_of_an_application() {
    let has_events = Outcome::Conventions(Rejection::HasEvents);
    let first_writes: [fn(&mut Log); 3] = [
        |log| {
            log.append("plain", with_data("{}"));
        },
        |log| {
            log.soft_delete("account:1");
        },
        |log| {
            let stream = name("account:1");
            let expected = Expected::Any;
            log.apply(Command::Tombstone { stream, expected });
        },
    ];
    for first_write in first_writes {
        // System streams and metadata do not fix them.
        let mut log = Log::new();
        log.append("$settings", with_data("{}"));
        log.append("$$account:1", with_data(r#"{"$maxCount":5}"#));
        assert!(matches!(log.set("{}"), Outcome::Appended(_)));
        assert!(matches!(log.set(DOCUMENT), Outcome::Appended(_)));

        first_write(&mut log);
        let tail = log.store.tail();
        assert_eq!(log.set("{}"), has_events);
        assert_eq!(log.set(r#"{"categorySeparator":":"}"#), has_events);
        assert_eq!(log.set("no"), Outcome::Conventions(Rejection::Invalid));
        assert_eq!(log.store.tail(), tail);
        assert!(matches!(log.set(DOCUMENT), Outcome::Appended(_)));
    }

    let mut log = Log::new();
    log.append("$connectors", with_data("{}"));
    let has_connectors = Outcome::Conventions(Rejection::HasConnectors);
    assert_eq!(log.set(DOCUMENT), has_connectors);
}

#[test]
fn the_order_within_one_command_decides_whether_conventions_are_accepted() {
    let mut log = Log::new();
    let too_late = import(&[("account:A-1", "{}"), ("$conventions", DOCUMENT)]);
    assert_eq!(
        log.apply(too_late),
        Outcome::Conventions(Rejection::HasEvents)
    );

    log.apply(import(&[("$conventions", DOCUMENT), ("account:A-1", "{}")]));
    assert_eq!(entries(&log.store, "$ce-account"), [log.store.tail().get()]);
}
