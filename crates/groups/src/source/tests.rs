//! Tests of the source, and the small store that other tests of this crate share.

use annals_core::group::Settings;
use annals_core::{
    Append, Batch, Command, Content, Event, EventType, Expected, Properties, Proposal, Timestamp,
};
use annals_store::{Mark, Options};
use bytes::Bytes;

use super::*;

/// Makes a store with these events: stream, type, data.
pub(crate) fn store_of(events: &[(&str, &str, &'static str)]) -> (Store, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    for (stream, event_type, data) in events {
        append(&store, stream, event_type, data);
    }
    (store, directory)
}

pub(crate) fn append(store: &Store, stream: &str, event_type: &str, data: &'static str) {
    let number = u128::from(store.tail().next().get());
    let id = EventId::new(uuid::Uuid::from_u128(number)).expect("not nil");
    let event_type = EventType::new(event_type).expect("a type");
    let event = Event::new(
        id,
        event_type,
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        data.into(),
    );
    let stream = StreamName::new(stream).expect("a name");
    let append = Append::single(stream, Expected::Any, vec![event]);
    apply(store, Command::Append(append));
}

pub(crate) fn apply(store: &Store, command: Command) {
    let mark = Mark {
        index: store.mark().map_or(1, |last| last.index + 1),
        opaque: Bytes::new(),
    };
    let batch = Batch {
        stamped: Timestamp::from_ticks(1),
        proposals: vec![Proposal::of_node(command)],
    };
    store.apply(mark, Some(batch)).expect("applied");
}

pub(crate) fn definition(source: &str, resolve_links: bool) -> Definition {
    Definition {
        name: GroupName {
            source: source.into(),
            group: "g".into(),
        },
        incarnation: uuid::Uuid::nil(),
        after: None,
        from_end: false,
        selection: None,
        settings: Settings {
            resolve_links,
            ..Settings::default()
        },
        account: None,
    }
}

pub(crate) fn read(store: &Store, definition: &Definition) -> Vec<Loaded> {
    let mut source = GroupSource::open(store, definition, None).expect("opened");
    let batch = source
        .read(
            store,
            100,
            1 << 20,
            PageLimit {
                records: usize::MAX,
                bytes: usize::MAX,
            },
        )
        .expect("read");
    batch.events.into_iter().map(|(_, loaded)| loaded).collect()
}

#[test]
fn a_parked_message_links_to_the_original_event() {
    let (store, _directory) = store_of(&[
        ("order-1", "T", "{}"),
        ("order-1", "T", "{}"),
        ("links", "$>", "1@order-1"),
    ]);
    let cases = [
        ("$ce-order", true, 1, "1@order-1", "1@$ce-order"),
        ("$ce-order", false, 1, "1@order-1", "1@$ce-order"),
        ("$et-T", true, 1, "1@order-1", "1@$et-T"),
        ("order-1", true, 1, "1@order-1", "1@order-1"),
        ("links", true, 0, "1@order-1", "0@links"),
        ("links", false, 0, "0@links", "0@links"),
    ];
    for (source, resolve_links, place, event, delivered_as) in cases {
        let last = read(&store, &definition(source, resolve_links))
            .pop()
            .expect("an event");
        let expected = EventLinks {
            event: event.into(),
            place,
            delivered_as: delivered_as.into(),
        };
        assert_eq!(
            event_links(&last.event),
            expected,
            "{source} {resolve_links}"
        );
    }
}

#[test]
fn a_group_on_the_log_does_not_resume_beyond_its_end() {
    let (store, _directory) = store_of(&[("orders", "Placed", "{}")]);
    let opens =
        |source, after| GroupSource::open(&store, &definition(source, false), after).is_ok();
    let tail = store.tail().get();
    assert!(opens("$all", None));
    assert!(opens("$all", Some(tail)));
    assert!(!opens("$all", Some(tail + 1)));
    assert!(!opens("$all", Some(u64::MAX)));
    // A stream may reach the start later.
    assert!(opens("orders", Some(100)));
}
