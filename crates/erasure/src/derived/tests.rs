use annals_core::decide::Placed;
use annals_core::projection::{Id, RESULT_NUMBER, emitted_id};
use annals_core::{Content, Event, Properties, StreamName, Timestamp};
use annals_store::Marks;
use bytes::BytesMut;
use uuid::Uuid;

use super::*;

const ERASED_ID: Uuid = Uuid::from_u128(0x1234_5678_9abc_4def_8123_4567_89ab_cdef);

/// Revision 2 of `user-a-1` at position 10, which was redacted at position 100.
fn causes() -> Causes {
    let erased = RedactedEvent {
        stream: "user-a-1".to_owned(),
        revision: 2,
        position: 10,
        id: ERASED_ID,
        event_type: "Registered".to_owned(),
    };
    let mut causes = Causes::default();
    causes.add(&erased, Position::new(9), Some(Position::new(100)));
    causes
}

struct Candidate {
    stream: &'static str,
    position: u64,
    id: EventId,
    event_type: &'static str,
    metadata: String,
    data: &'static str,
    author: Author,
}

impl Candidate {
    fn in_stream(stream: &'static str) -> Candidate {
        Candidate {
            stream,
            position: 50,
            id: EventId::new(Uuid::from_u128(7)).expect("not nil"),
            event_type: "Other",
            metadata: String::new(),
            data: "{}",
            author: Author::Caller,
        }
    }

    fn kind(self) -> Option<CopyKind> {
        causes().kind_of_copy(&self.record())
    }

    fn record(self) -> Record {
        let event = Event::new(
            self.id,
            EventType::new(self.event_type).expect("valid"),
            Content::Json,
            Properties::Opaque,
            self.metadata.into(),
            self.data.into(),
        );
        let placed = Placed {
            stream: StreamName::new(self.stream).expect("valid"),
            revision: Revision::FIRST,
            position: Position::new(self.position),
            event,
        };
        let marks = Marks {
            author: self.author,
            ..Marks::default()
        };
        let mut memory = BytesMut::new();
        Record::encode_marked(&placed, Timestamp::default(), marks, &mut memory)
    }
}

#[test]
fn a_snapshot_is_a_copy_only_between_the_event_and_its_redaction() {
    let snapshot_at = |position| {
        let candidate = Candidate::in_stream("$snapshot-cart@user-a-1");
        Candidate {
            position,
            ..candidate
        }
        .kind()
    };
    assert_eq!(snapshot_at(9), None);
    assert_eq!(snapshot_at(50), Some(CopyKind::Snapshots));
    assert_eq!(snapshot_at(101), None);
    assert_eq!(
        Candidate::in_stream("$snapshot-cart@user-a-11").kind(),
        None
    );
}

#[test]
fn an_emitted_id_counts_only_if_a_projection_wrote_it() {
    let emitted = |cause, author| {
        let id = emitted_id(Id::new(3), 1, Position::new(cause), 0);
        let candidate = Candidate::in_stream("mail-1");
        Candidate {
            id,
            author,
            ..candidate
        }
        .kind()
    };
    let copy = Some(CopyKind::EmittedEvents);
    assert_eq!(emitted(10, Author::Projection), copy);
    assert_eq!(emitted(11, Author::Projection), None);
    assert_eq!(emitted(10, Author::Caller), None);
    assert_eq!(emitted(10, Author::Import), None);
}

#[test]
fn only_dead_letters_of_the_erased_revision_are_copies() {
    let link = |stream, data| {
        let candidate = Candidate::in_stream(stream);
        Candidate {
            event_type: EventType::LINK,
            data,
            ..candidate
        }
        .kind()
    };
    let copy = Some(CopyKind::ParkedEvents);
    assert_eq!(link("$connector-crm-parked", "2@user-a-1"), copy);
    assert_eq!(link("$connector-crm-parked", "3@user-a-1"), None);
    assert_eq!(link("cars-parked", "2@user-a-1"), None);
}

#[test]
fn nothing_that_an_application_writes_makes_its_event_a_copy() {
    for metadata in [
        r#"{"$derivedFrom":"user-a-1"}"#.to_owned(),
        format!(r#"{{"$causationId":"{ERASED_ID}"}}"#),
        format!(r#"{{"$causedBy":"{ERASED_ID}","$c":10}}"#),
    ] {
        let booking = Candidate {
            metadata,
            ..Candidate::in_stream("account-1")
        };
        assert_eq!(booking.kind(), None);
    }
    let step = Candidate {
        event_type: "es.Step.mail",
        data: r#"{"input":10}"#,
        ..Candidate::in_stream("process-mail@1")
    };
    assert_eq!(step.kind(), None);
}

#[test]
fn only_its_id_distinguishes_a_result_from_an_emitted_event() {
    let written = |stream, number| {
        let candidate = Candidate {
            id: emitted_id(Id::new(3), 1, Position::new(10), number),
            event_type: "Result",
            author: Author::Projection,
            ..Candidate::in_stream(stream)
        };
        candidate.kind()
    };
    for stream in ["exam-1", "$ledger"] {
        assert_eq!(written(stream, 0), Some(CopyKind::EmittedEvents));
        assert_eq!(
            written(stream, RESULT_NUMBER),
            Some(CopyKind::ResultStreams)
        );
    }
}

#[test]
fn what_was_derived_from_a_link_to_an_erased_event_is_found() {
    let link = |position, data| Candidate {
        position,
        event_type: EventType::LINK,
        data,
        ..Candidate::in_stream("team-1")
    };
    let mut causes = causes();
    causes.add_if_link(&link(20, "2@user-a-1").record());
    causes.add_if_link(&link(21, "3@user-a-1").record());

    let emitted_for = |cause| {
        let emitted = Candidate {
            id: emitted_id(Id::new(3), 1, Position::new(cause), 0),
            author: Author::Projection,
            ..Candidate::in_stream("mail-1")
        };
        causes.kind_of_copy(&emitted.record())
    };
    assert_eq!(emitted_for(20), Some(CopyKind::EmittedEvents));
    assert_eq!(emitted_for(21), None);

    let snapshot = Candidate::in_stream("$snapshot-roster@team-1").record();
    assert_eq!(causes.kind_of_copy(&snapshot), Some(CopyKind::Snapshots));
}

/// Returns the verdicts on a result of the erased event, a booking for it, the balance that results from the
/// booking, and a statement that was emitted for the balance.
fn verdicts_on_a_chain(redacts_emitted: bool) -> [Option<Verdict>; 4] {
    let mut causes = causes();
    let chain = [
        ("profile-1", 20, 10, RESULT_NUMBER),
        ("ledger-1", 21, 10, 0),
        ("balance-1", 22, 21, RESULT_NUMBER),
        ("statement-1", 23, 22, 0),
    ];
    chain.map(|(stream, position, cause, number)| {
        let written = Candidate {
            position,
            id: emitted_id(Id::new(3), 1, Position::new(cause), number),
            author: Author::Projection,
            ..Candidate::in_stream(stream)
        };
        causes.examine(&written.record(), redacts_emitted)
    })
}

#[test]
fn emitted_events_and_their_effects_are_redacted_only_on_request() {
    let result = Some(Verdict::Redact(CopyKind::ResultStreams));
    let kept = Some(Verdict::Keep);
    assert_eq!(verdicts_on_a_chain(false), [result, kept, None, kept]);

    let emitted = Some(Verdict::Redact(CopyKind::EmittedEvents));
    assert_eq!(
        verdicts_on_a_chain(true),
        [result, emitted, result, emitted]
    );
}

#[test]
fn a_partition_key_is_derived_if_an_erased_event_has_created_the_partition() {
    let is_derived = |key, cause: u64| {
        let announcement = Candidate {
            event_type: projection::NEW_PARTITION,
            metadata: format!(r#"{{"{COMMIT_POSITION}":{cause}}}"#),
            data: key,
            author: Author::Projection,
            ..Candidate::in_stream("$projections-p-partitions")
        };
        causes().has_derived_key(&announcement.record())
    };
    assert!(is_derived("ada@example.com", 10));
    assert!(!is_derived("bob@example.com", 11));
    assert!(!is_derived("user-a-1", 10));
}
