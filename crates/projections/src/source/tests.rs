use annals_core::erasure::{Change, Request, Subject};
use annals_core::{
    Append, Batch, Command, Content, EventId, Expected, Housekeeping, Properties, Proposal,
    Timestamp,
};
use annals_store::{Mark, Options, ScanLimit};
use bytes::Bytes;
use uuid::Uuid;

use super::*;

fn apply(store: &Store, command: Command) {
    let mark = Mark {
        index: store.mark().map_or(1, |mark| mark.index + 1),
        opaque: Bytes::new(),
    };
    let proposal = Proposal {
        principal: Principal::open(),
        seed: None,
        audit: None,
        command,
    };
    let batch = Batch {
        stamped: Timestamp::from_ticks(1),
        proposals: vec![proposal],
    };
    store.apply(mark, Some(batch)).expect("applied");
}

fn new_event(id: u128, event_type: &'static str) -> annals_core::Event {
    annals_core::Event::new(
        EventId::new(Uuid::from_u128(id)).expect("not nil"),
        EventType::new(event_type).expect("a type"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from_static(b"{}"),
    )
}

/// Returns a store with only the stubs of events of these types, in the deleted stream `a-1`.
fn scavenged(directory: &std::path::Path, types: &[&'static str]) -> Store {
    let store = Store::open(directory, Options::default()).expect("a new store");
    let stream = StreamName::new("a-1").expect("a name");
    let mut events = Vec::new();
    for (id, event_type) in (1..).zip(types) {
        events.push(new_event(id, event_type));
    }
    let expected = Expected::Any;
    apply(
        &store,
        Command::Append(Append::single(stream.clone(), expected, events)),
    );
    apply(&store, Command::Delete { stream, expected });

    let id = Uuid::from_u128(1);
    apply(
        &store,
        Command::Housekeeping(Housekeeping::StartScavenge { id }),
    );
    let limit = ScanLimit {
        records: 100,
        bytes: 1 << 20,
    };
    while let Some(running) = store
        .registers()
        .scavenge
        .filter(annals_core::Scavenge::is_running)
    {
        let gone = store.find_gone(&running, limit).expect("readable");
        apply(
            &store,
            Command::Housekeeping(Housekeeping::Reclaim(gone.step)),
        );
    }
    store
}

#[test]
fn a_source_that_can_never_have_an_event_is_rejected() {
    let is_valid = |stream: &str| {
        let source = Source {
            streams: vec!["a".to_owned(), stream.to_owned()],
            ..Source::default()
        };
        SourceFilter::of(source, false, CategoryRule::DEFAULT).is_ok()
    };
    assert!(is_valid("$ce-b") && is_valid("$streams") && is_valid("$scavenges"));
    for stream in [
        "$category-b",
        "$stats-a:1",
        "$mem-gossip",
        "$scavengePoints",
    ] {
        assert!(!is_valid(stream), "{stream}");
    }
    for stream in ["$idx-tag-x", "$idx-ce-b", "$all", "$at-5@b", "$load-s@b"] {
        assert!(!is_valid(stream), "{stream}");
    }
}

#[test]
fn stubs_are_skipped_only_after_the_first_missing_event() {
    let mut types = ["Other"; 400];
    types[150] = "Handled";
    let directory = tempfile::tempdir().expect("a directory");
    let store = scavenged(directory.path(), &types);
    let source = Source {
        categories: vec!["a".to_owned()],
        event_types: vec!["Handled".to_owned()],
        ..Source::default()
    };
    let filter = SourceFilter::of(source, false, CategoryRule::DEFAULT).expect("a valid source");
    let mut reader = SourceReader::open(&store, Arc::new(filter), Position::START).expect("opened");

    let limit = PageLimit {
        records: 20,
        bytes: 1 << 20,
    };
    let page = reader
        .read(&store, Principal::open(), store.tail(), limit)
        .expect("read");
    assert!(page.at_end && page.events.is_empty());
    assert_eq!(page.first_missing, Some(Position::new(151)));
}

#[test]
fn an_imported_stub_is_missing_whatever_types_the_script_handles() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    let stub = annals_core::Imported {
        stream: StreamName::new("a-1").expect("a name"),
        revision: None,
        created: Timestamp::default(),
        event: new_event(1, SCAVENGED_EVENT_TYPE),
    };
    let import = annals_core::Import {
        events: vec![stub],
        keeps_times: true,
    };
    apply(&store, Command::Import(import));

    for (all, categories) in [(true, Vec::new()), (false, vec!["a".to_owned()])] {
        let source = Source {
            all,
            categories,
            event_types: vec!["Handled".to_owned()],
            ..Source::default()
        };
        let filter =
            SourceFilter::of(source, false, CategoryRule::DEFAULT).expect("a valid source");
        let mut reader =
            SourceReader::open(&store, Arc::new(filter), Position::START).expect("opened");
        let limit = PageLimit {
            records: 20,
            bytes: 1 << 20,
        };
        let page = reader
            .read(&store, Principal::open(), store.tail(), limit)
            .expect("read");
        assert_eq!(page.first_missing, Some(Position::new(1)), "all: {all}");
    }
}

fn erase(store: &Store, subject: Subject) {
    let request = Request {
        id: Uuid::from_u128(store.tail().get().into()),
        subject,
        reason: "a test".to_owned(),
        rebuild: false,
        emitted: false,
        actor: annals_core::erasure::Actor::Cluster,
    };
    apply(store, Change::Start(request).into());
}

fn redact(store: &Store, positions: &[u64]) {
    let positions = positions.iter().copied().map(Position::new).collect();
    erase(store, Subject::events(positions));
}

fn append(store: &Store, stream: &str, event_type: &'static str, data: &'static str) {
    let id = Uuid::from_u128(u128::from(store.tail().get()) + 1);
    let event = annals_core::Event::new(
        EventId::new(id).expect("not nil"),
        EventType::new(event_type).expect("a type"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        data.into(),
    );
    let stream = StreamName::new(stream.to_owned()).expect("a name");
    let append = Append::single(stream, Expected::Any, vec![event]);
    apply(store, Command::Append(append));
}

/// Returns the first missing event for a script that reads the category `a`, and for one that reads a stream.
fn first_missing(store: &Store, stream: &str) -> [Option<u64>; 2] {
    let handled = Source {
        event_types: vec!["T".to_owned()],
        ..Source::default()
    };
    let by_category = Source {
        categories: vec!["a".to_owned()],
        ..handled.clone()
    };
    let by_name = Source {
        streams: vec![stream.to_owned()],
        ..handled
    };
    [by_category, by_name].map(|source| {
        let filter =
            SourceFilter::of(source, false, CategoryRule::DEFAULT).expect("a valid source");
        let mut reader =
            SourceReader::open(store, Arc::new(filter), Position::START).expect("opened");
        let limit = PageLimit {
            records: 20,
            bytes: 1 << 20,
        };
        let page = reader
            .read(store, Principal::open(), store.tail(), limit)
            .expect("read");
        assert!(page.at_end);
        page.first_missing.map(Position::get)
    })
}

#[test]
fn erased_events_are_not_missing_but_truncated_ones_are() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    for _ in 0..3 {
        append(&store, "a-1", "T", "{}");
    }
    append(&store, "links", EventType::LINK, "0@a-1");
    append(&store, "links", EventType::LINK, "1@a-1");

    redact(&store, &[1]);
    assert_eq!(first_missing(&store, "a-1"), [None, None]);
    assert_eq!(first_missing(&store, "links"), [None, None]);

    append(&store, "$$a-1", EventType::METADATA, r#"{"$tb":2}"#);
    assert_eq!(first_missing(&store, "a-1"), [Some(2), Some(2)]);
    assert_eq!(first_missing(&store, "links"), [Some(2), Some(5)]);

    // No job runs here, so the other events are deleted but not yet redacted.
    let stream = StreamName::new("a-1").expect("a name");
    let tombstone = false;
    erase(&store, Subject::stream(stream, tombstone));
    assert_eq!(first_missing(&store, "a-1"), [None, None]);
    assert_eq!(first_missing(&store, "links"), [None, None]);
}

#[test]
fn malformed_json_is_missing_if_the_script_has_a_handler_for_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    append(&store, "a-1", "Other", "{1");
    assert_eq!(first_missing(&store, "a-1"), [None, None]);
    append(&store, "a-1", "T", "{1");
    append(&store, "links", EventType::LINK, "1@a-1");
    assert_eq!(first_missing(&store, "links"), [Some(2), Some(3)]);

    redact(&store, &[2]);
    assert_eq!(first_missing(&store, "links"), [None, None]);
}

#[test]
fn a_link_to_a_later_event_is_missing_whenever_it_is_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    append(&store, "a-links", EventType::LINK, "0@b-1");
    assert_eq!(first_missing(&store, "a-links"), [Some(1), Some(1)]);
    append(&store, "b-1", "T", "{}");
    assert_eq!(first_missing(&store, "a-links"), [Some(1), Some(1)]);
}

#[test]
fn a_skipped_link_through_an_index_is_missing_unless_its_target_is_erased() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    append(&store, "early", EventType::LINK, "0@$ce-b");
    assert_eq!(first_missing(&store, "early")[1], Some(1));
    append(&store, "b-1", "T", "{}");
    assert_eq!(first_missing(&store, "early")[1], Some(1));

    append(&store, "late", EventType::LINK, "0@$ce-b");
    redact(&store, &[2]);
    assert_eq!(first_missing(&store, "late")[1], None);
}

#[test]
fn a_scavenged_event_is_no_longer_missing_once_it_is_redacted() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = scavenged(directory.path(), &["T", "T"]);
    redact(&store, &[1]);
    assert_eq!(first_missing(&store, "a-1"), [Some(2), Some(2)]);
    redact(&store, &[2]);
    assert_eq!(first_missing(&store, "a-1"), [None, None]);
}

/// Whatever a reader examines can move a checkpoint, which the owner sees.
#[test]
fn a_category_yields_its_own_deletions_and_examines_no_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    let name = |stream: &str| StreamName::new(stream.to_owned()).expect("a name");
    let expected = Expected::Any;
    for (id, stream) in (1..).zip(["a-1", "a-2", "b-1", "b-2"]) {
        let append = Append::single(name(stream), expected, vec![new_event(id, "T")]);
        apply(&store, Command::Append(append));
    }
    for stream in ["a-1", "b-1"].map(name) {
        apply(&store, Command::Delete { stream, expected });
    }
    for stream in ["a-2", "b-2"].map(name) {
        apply(&store, Command::Tombstone { stream, expected });
    }

    let source = Source {
        categories: vec!["a".to_owned()],
        handles_deletions: true,
        ..Source::default()
    };
    let filter = SourceFilter::of(source, false, CategoryRule::DEFAULT).expect("a valid source");
    let mut reader = SourceReader::open(&store, Arc::new(filter), Position::START).expect("opened");
    let limit = PageLimit {
        records: 20,
        bytes: 1 << 20,
    };
    let page = reader
        .read(&store, Principal::open(), store.tail(), limit)
        .expect("read");

    let received: Vec<_> = page
        .events
        .iter()
        .map(|event| (event.stream.as_str(), event.kind()))
        .collect();
    assert_eq!(
        received,
        [
            ("a-1", EventKind::SoftDeleted),
            ("a-2", EventKind::Tombstoned)
        ]
    );
    assert_eq!(page.examined, 4, "two events and two deletions");
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("name{number}")).collect()
}

/// Returns the number of lists that are read, or `None` for the whole log.
fn list_count(source: Source) -> Option<usize> {
    let filter = SourceFilter::of(source, false, CategoryRule::DEFAULT).expect("a valid source");
    filter.lists.map(|lists| lists.len())
}

#[test]
fn too_many_categories_are_read_from_the_log() {
    let categories = |count| Source {
        categories: numbered(count),
        ..Source::default()
    };
    assert_eq!(list_count(categories(LISTS_MAX)), Some(LISTS_MAX));
    assert_eq!(list_count(categories(LISTS_MAX + 1)), None);
}

#[test]
fn named_streams_are_always_merged_but_limited() {
    let streams = |count| Source {
        streams: numbered(count),
        ..Source::default()
    };
    assert_eq!(list_count(streams(STREAMS_MAX)), Some(STREAMS_MAX));
    assert!(SourceFilter::of(streams(STREAMS_MAX + 1), false, CategoryRule::DEFAULT).is_err());
}

#[test]
fn deletions_add_lists_only_to_the_types_of_the_whole_log() {
    let category = Source {
        categories: numbered(1),
        handles_deletions: true,
        ..Source::default()
    };
    assert_eq!(list_count(category), Some(1));

    let one_type = Source {
        all: true,
        event_types: numbered(1),
        handles_deletions: true,
        ..Source::default()
    };
    assert_eq!(list_count(one_type), Some(3));

    let only_deletions = Source {
        all: true,
        handles_deletions: true,
        ..Source::default()
    };
    assert_eq!(list_count(only_deletions), None);
}
