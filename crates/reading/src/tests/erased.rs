//! Reads after an erasure: placeholders, and which events count as missing.

use annals_core::erasure::{self, Change, Request};
use annals_core::import::{Candidate, Import, Imported, InvalidCandidate};

use super::*;

/// A sink like that of a client.
#[derive(Default)]
struct ForClient(Vec<Record>);

impl Sink for ForClient {
    type Error = Error;

    const TAKES_PLACEHOLDERS: bool = true;

    fn event(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), Error> {
        if let Some(RecordedEvent::Written(record)) = &event.event {
            self.0.push(Record::clone(record));
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.0.len()
    }
}

fn erase(store: &Store, subject: erasure::Subject) {
    let request = Request {
        id: Uuid::from_u128(store.tail().get().into()),
        subject,
        reason: "a test".to_owned(),
        rebuild: false,
        emitted: false,
        actor: annals_core::erasure::Actor::Cluster,
    };
    next(store, Change::Start(request).into());
}

pub(super) fn redact(store: &Store, positions: &[u64]) {
    for chunk in positions.chunks(erasure::EVENTS_MAX) {
        let positions = chunk.iter().copied().map(Position::new).collect();
        erase(store, erasure::Subject::events(positions));
    }
}

fn counted(store: &Store, source: Source) -> Cursor {
    Cursor::counted(store, source, Direction::Forward, u64::MAX).expect("begun")
}

/// Reads to the end as a client does, in small pages.
fn records(mut cursor: Cursor, store: &Store) -> Vec<Record> {
    let limit = PageLimit {
        records: 10,
        ..LIMIT
    };
    let mut records = Vec::new();
    loop {
        let mut page = Page::new(store, &OPTIONS, None, limit, ForClient::default());
        let step = cursor.read(&mut page).expect("read");
        records.extend(page.into_sink().0);
        if step.at_end {
            return records;
        }
    }
}

fn positions(cursor: Cursor, store: &Store) -> Vec<u64> {
    let records = records(cursor, store);
    records
        .iter()
        .map(|record| record.position().get())
        .collect()
}

fn first_missing(store: &Store) -> Option<u64> {
    let missing = counted(store, stream("a-1")).first_missing(store, &Span::default());
    missing.expect("readable").map(Position::get)
}

#[test]
fn only_a_client_that_reads_the_stream_gets_a_placeholder() {
    let (_directory, store) = store_of(&[("a-1", "T", "secret"); 3]);
    let original = store.record(Position::new(3)).expect("readable");
    let original = original.expect("it exists");
    redact(&store, &[1, 3]);

    let read = records(counted(&store, stream("a-1")), &store);
    let types: Vec<&str> = read.iter().map(Record::event_type).collect();
    assert_eq!(types, ["$erased", "T", "$erased"]);
    assert_eq!(read[2].id(), original.id());
    assert_eq!(read[2].revision(), original.revision());
    assert_eq!(read[2].data(), "{}");
    let subscription = Cursor::subscription(&store, stream("a-1")).expect("begun");
    assert_eq!(records(subscription, &store), read);

    // Other sources omit the events, and so do other sinks.
    for source in sources().into_iter().skip(1) {
        assert_eq!(positions(counted(&store, source), &store), [2]);
    }
    assert_eq!(read_all(&mut counted(&store, stream("a-1")), &store), [2]);
}

#[test]
fn a_read_of_the_log_has_placeholders_on_request() {
    // A run of stubs that is long enough for a jump, and a stub of a system stream.
    let mut streams = vec!["a-1"; 40];
    streams.extend(["b-1", "$mine", "a-1"]);
    let (_directory, store) = store(&streams);
    redact(&store, &Vec::from_iter(1..=42));

    let read = |by: SelectedBy, placeholders: bool| {
        let span = Span {
            as_of: Some(Position::new(43)),
            placeholders,
            ..Span::default()
        };
        let cursor = Cursor::within(&store, &span, log(by), Direction::Forward, u64::MAX);
        positions(cursor.expect("begun"), &store)
    };
    assert_eq!(read(SelectedBy::Everything, false), [43]);
    assert_eq!(
        read(SelectedBy::Everything, true),
        Vec::from_iter((1..=41).chain([43_u64]))
    );
    assert_eq!(read(prefix("b-"), true), [41]);
}

fn candidate(id: u128, event_type: &'static str, data: &'static str) -> Candidate {
    Candidate {
        stream: "a-1".into(),
        id: Uuid::from_u128(id),
        event_type: event_type.into(),
        content: Content::Json,
        metadata: Bytes::new(),
        data: data.into(),
    }
}

/// Imports a placeholder for the next revision of `a-1`.
pub(super) fn import_placeholder(store: &Store, revision: u64) {
    let (stream_name, event) = candidate(77, "$erased", "{}").check().expect("valid");
    let imported = Imported {
        stream: stream_name,
        revision: Revision::new(revision),
        created: Timestamp::from_ticks(1),
        event,
    };
    let import = Import {
        events: vec![imported],
        keeps_times: false,
    };
    next(store, Command::Import(import));
}

#[test]
fn an_imported_placeholder_is_a_redacted_event() {
    let (_directory, store) = store(&["a-1"]);
    import_placeholder(&store, 1);

    let read = records(counted(&store, stream("a-1")), &store);
    assert_eq!(read.len(), 2);
    assert_eq!(read[1].event_type(), "$erased");
    assert_eq!(first_missing(&store), None);
    for source in sources().into_iter().skip(1) {
        assert!(!positions(counted(&store, source), &store).contains(&2));
    }

    // It is no redaction of this cluster, so it does not hide or reject snapshots.
    let name = StreamName::new("a-1").expect("valid");
    let head = store.head(&name).expect("a head");
    assert!(head.has_erasure);
    assert_eq!(head.redacted_at, None);

    // An event with content is rejected, so that the content is not lost silently.
    let with_content = candidate(78, "$erased", "[1]").check();
    assert_eq!(with_content.err(), Some(InvalidCandidate::ReservedType));
}

#[test]
fn an_imported_stub_takes_a_revision_and_the_time_of_the_event_before_it() {
    let (_directory, store) = store(&["a-1"]);
    let (stream_name, event) = candidate(77, "$scavenged", "{}").check().expect("valid");
    let imported = Imported {
        stream: stream_name.clone(),
        revision: Revision::new(1),
        created: Timestamp::default(),
        event,
    };
    let import = Import {
        events: vec![imported],
        keeps_times: true,
    };
    next(&store, Command::Import(import));

    let head = store.head(&stream_name).expect("a head");
    assert_eq!(head.last, Revision::new(1));
    assert_eq!(positions(counted(&store, stream("a-1")), &store), [1]);
    assert_eq!(store.registers().missing_through(), Some(Position::new(2)));
    let created = |position| store.created(Position::new(position)).expect("readable");
    assert_eq!(created(2), created(1));

    let with_content = candidate(78, "$scavenged", "[1]").check();
    assert_eq!(with_content.err(), Some(InvalidCandidate::InvalidStub));
}

/// Imports a stub for the next revision of `a-1`, and appends an event after it. Returns the stub's position.
pub(super) fn import_gap(store: &Store, revision: u64) -> u64 {
    let (stream, event) = candidate(777, "$scavenged", "{}").check().expect("valid");
    let imported = Imported {
        stream,
        revision: Revision::new(revision),
        created: Timestamp::default(),
        event,
    };
    let import = Import {
        events: vec![imported],
        keeps_times: true,
    };
    next(store, Command::Import(import));
    let stub = store.tail().get();
    write(store, "a-1", "", "{}");
    stub
}

#[test]
fn an_imported_stub_between_events_is_missing() {
    let (_directory, store) = store(&["a-1"; 70]);
    redact(&store, &[2, 66]);
    let stub = import_gap(&store, 70);
    assert_eq!(first_missing(&store), Some(stub));
}

#[test]
fn an_imported_stub_is_reported_after_more_redacted_events_than_are_searched() {
    let (_directory, store) = store(&["a-1"; 1_100]);
    let redacted: Vec<u64> = (2..=1_100).collect();
    redact(&store, &redacted);
    import_gap(&store, 1_100);
    assert!(first_missing(&store).is_some());
}

#[test]
fn a_system_stream_has_no_placeholders() {
    let (_directory, store) = store(&["$mine", "$mine"]);
    redact(&store, &[2]);
    assert_eq!(positions(counted(&store, stream("$mine")), &store), [1]);
}

#[test]
fn a_jump_over_scavenged_events_does_not_pass_a_placeholder() {
    let (_directory, store) = store(&["a-1"; 100]);
    write(&store, "$$a-1", "", r#"{"$tb":99}"#);
    scavenge(&store);
    write(&store, "$$a-1", "", "{}");
    redact(&store, &[70]);
    assert_eq!(positions(counted(&store, stream("a-1")), &store), [70, 100]);
}

#[test]
fn only_retention_makes_an_event_missing() {
    let (_directory, store) = store(&["a-1"; 4]);
    redact(&store, &[1, 3]);
    assert_eq!(first_missing(&store), None);
    write(&store, "$$a-1", "", r#"{"$tb":2}"#);
    assert_eq!(first_missing(&store), Some(2));

    // The stream is deleted, and then written again.
    let subject = erasure::Subject::stream(name("a-1"), false);
    erase(&store, subject);
    assert_eq!(first_missing(&store), None);
    let recreated = store.tail().next().get();
    write(&store, "a-1", "", "{}");
    assert_eq!(first_missing(&store), None);
    write(&store, "$$a-1", "", r#"{"$tb":5}"#);
    assert_eq!(first_missing(&store), Some(recreated));
}

#[test]
fn the_remaining_events_of_a_stream_exclude_the_redacted_ones() {
    let (_directory, store) = store_of(&[("a-1", "T", "secret"); 200]);
    let count_and_last = || {
        let view = crate::view(&store, &name("a-1"), store.now()).expect("readable");
        let remaining = crate::remaining(&store, &view).expect("readable");
        remaining.map(|events| (events.count, events.last.position().get()))
    };
    assert_eq!(count_and_last(), Some((200, 200)));

    redact(&store, &[200]);
    assert_eq!(count_and_last(), Some((199, 199)));
    redact(&store, &[1, 7]);
    assert_eq!(count_and_last(), Some((197, 199)));

    // This range includes a whole word of the skip map.
    redact(&store, &Vec::from_iter(60..140));
    assert_eq!(count_and_last(), Some((117, 199)));
    redact(&store, &Vec::from_iter(140..200));
    assert_eq!(count_and_last(), Some((57, 59)));
    redact(&store, &Vec::from_iter((2..7).chain(8..60)));
    assert_eq!(count_and_last(), None);
}

#[test]
fn held_rows_are_affected_only_by_later_redactions_of_events_that_match() {
    use crate::{Checked, Conditions, HeldEvents};

    let (_directory, store) = store(&["a-1", "a-1", "b-1", "a-1", "a-1"]);
    redact(&store, &[1]);
    let held = HeldEvents {
        conditions: Conditions {
            categories: ["a".to_owned()].into(),
            created_by: ["ann".to_owned()].into(),
            ..Conditions::default()
        },
        after: Position::START,
        until: Position::new(4),
        read_since: store.tail(),
        account: None,
    };
    let check = || {
        held.check(&store, &ReadScope::ALL, held.read_since)
            .expect("readable")
    };
    assert_eq!(check(), Checked::Fully(store.tail()));

    // One is in another category, and one is beyond the range.
    redact(&store, &[3, 5]);
    assert_eq!(check(), Checked::Fully(store.tail()));
    redact(&store, &[4]);
    assert_eq!(check(), Checked::Erased);
}
