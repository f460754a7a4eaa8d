use annals_core::conventions::CategoryRule;
use annals_core::decide::Placed;
use annals_core::projection::{Id, emitted_id};
use annals_core::{Content, Event, Properties, StreamName, Timestamp};
use annals_store::Marks;
use bytes::BytesMut;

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

    fn relation(self) -> Option<Relation> {
        causes().relation_of(&self.record())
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
        .relation()
    };
    assert_eq!(snapshot_at(9), None);
    assert_eq!(snapshot_at(50), Some(Relation::Copy(CopyKind::Snapshots)));
    assert_eq!(snapshot_at(101), None);
    assert_eq!(
        Candidate::in_stream("$snapshot-cart@user-a-11").relation(),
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
        .relation()
    };
    let copy = Some(Relation::Copy(CopyKind::EmittedEvents));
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
        .relation()
    };
    let copy = Some(Relation::Copy(CopyKind::ParkedEvents));
    assert_eq!(link("$connector-crm-parked", "2@user-a-1"), copy);
    assert_eq!(link("$connector-crm-parked", "3@user-a-1"), None);
    assert_eq!(link("cars-parked", "2@user-a-1"), None);
}

#[test]
fn an_application_event_is_redacted_only_if_it_declares_its_source() {
    let with_metadata = |metadata: String| {
        let candidate = Candidate::in_stream("summary-1");
        Candidate {
            metadata,
            ..candidate
        }
        .relation()
    };
    let copy = Some(Relation::Copy(CopyKind::DerivedEvents));
    assert_eq!(with_metadata(r#"{"$derivedFrom":"user-a-1"}"#.into()), copy);
    assert_eq!(
        with_metadata(r#"{"$derivedFrom":["x","user-a-1"]}"#.into()),
        copy
    );
    assert_eq!(with_metadata(r#"{"$derivedFrom":"user-b"}"#.into()), None);

    let suspect = Some(Relation::Suspect);
    for key in ["$causationId", "causation_id", "CausationId"] {
        assert_eq!(
            with_metadata(format!(r#"{{"{key}": "{ERASED_ID}"}}"#)),
            suspect
        );
    }
    assert_eq!(
        with_metadata(format!(r#"{{"$causationId":"{}"}}"#, Uuid::max())),
        None
    );
}

#[test]
fn the_conventions_of_the_log_decide_what_names_a_cause_or_a_category() {
    let key = "the_message_that_has_triggered_this_one";
    let by_last_hyphen = CategoryRule::new("-", "last").expect("a valid rule");
    let custom = Causes {
        conventions: Conventions::new(by_last_hyphen, "flow", key).expect("valid keys"),
        ..causes()
    };
    for metadata in [
        format!(r#"{{"{key}": "{ERASED_ID}"}}"#),
        r#"{"$derivedFrom":"$ce-user-a"}"#.to_owned(),
    ] {
        let candidate = Candidate {
            metadata,
            ..Candidate::in_stream("report-1")
        };
        let record = candidate.record();
        assert_eq!(causes().relation_of(&record), None);
        assert_eq!(custom.relation_of(&record), Some(Relation::Suspect));
    }
}

#[test]
fn steps_of_the_toolkit_are_recognized_by_their_types() {
    let written = |stream, event_type, data| {
        let candidate = Candidate::in_stream(stream);
        Candidate {
            event_type,
            data,
            ..candidate
        }
        .relation()
    };

    let step = |data| written("process-mail@1", "es.Step.Sent", data);
    assert_eq!(step(r#"{"input":10}"#), Some(Relation::Suspect));
    assert_eq!(step(r#"{"input":11}"#), None);
}

#[test]
fn unusual_declarations_of_a_source_or_a_cause_are_not_missed() {
    let with_metadata = |metadata: &str| {
        let candidate = Candidate::in_stream("summary-1");
        Candidate {
            metadata: metadata.to_owned(),
            ..candidate
        }
        .relation()
    };
    let copy = Some(Relation::Copy(CopyKind::DerivedEvents));
    assert_eq!(with_metadata(r#"{"$derivedFrom":["user-a-1",null]}"#), copy);
    assert_eq!(with_metadata(r#"{"\u0024derivedFrom":"user-a-1"}"#), copy);
    assert_eq!(with_metadata(r#"{"$\u0064erivedFrom":"user-a-1"}"#), copy);
    let list_in_a_string = r#"{"$derivedFrom":"[\"x\",\"user-a-1\"]"}"#;
    assert_eq!(with_metadata(list_in_a_string), copy);
    let repeated_key = r#"{"$derivedFrom":"user-a-1","$derivedFrom":"x"}"#;
    assert_eq!(with_metadata(repeated_key), copy);

    let suspect = Some(Relation::Suspect);
    assert_eq!(with_metadata(r#"{"$derivedFrom":"$ce-user"}"#), suspect);
    assert_eq!(with_metadata(r#"{"$derivedFrom":"$all"}"#), suspect);
    assert_eq!(with_metadata(r#"{"$derivedFrom":"$ce-order"}"#), None);
    assert_eq!(
        with_metadata(&format!(r#"{{"$causedBy":"{ERASED_ID}"}}"#)),
        suspect
    );
    let without_hyphens = ERASED_ID.simple();
    assert_eq!(
        with_metadata(&format!(r#"{{"$causationId":"{without_hyphens}"}}"#)),
        suspect
    );
    let escaped_id = ERASED_ID.to_string().replace('-', r"\u002d");
    for metadata in [
        format!(r#"{{"$c\u0061usationId":"{ERASED_ID}"}}"#),
        format!(r#"{{"$causationId":"{escaped_id}"}}"#),
        format!(r#"{{"$causationId":{}"{ERASED_ID}"}}"#, " ".repeat(100)),
    ] {
        assert_eq!(with_metadata(&metadata), suspect, "{metadata}");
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
        causes.relation_of(&emitted.record())
    };
    assert_eq!(
        emitted_for(20),
        Some(Relation::Copy(CopyKind::EmittedEvents))
    );
    assert_eq!(emitted_for(21), None);

    let snapshot = Candidate::in_stream("$snapshot-roster@team-1").record();
    assert_eq!(
        causes.relation_of(&snapshot),
        Some(Relation::Copy(CopyKind::Snapshots))
    );
    let view = Candidate {
        metadata: r#"{"$derivedFrom":"team-1"}"#.to_owned(),
        ..Candidate::in_stream("roster-1")
    };
    assert_eq!(causes.relation_of(&view.record()), Some(Relation::Suspect));
}

#[test]
fn no_other_content_hides_a_source_and_no_string_is_parsed_again() {
    let deep = "[".repeat(1_000) + &"]".repeat(1_000);
    let beside_a_deep_item = format!(r#"{{"$derivedFrom":[{deep},"a"]}}"#);
    assert_eq!(derived_from(beside_a_deep_item.as_bytes()), ["a"]);

    let beside_latin_1 = b"{\"by\":\"\xe9\",\"$derivedFrom\":[\"a\",\"\xe9\"]}";
    assert_eq!(derived_from(beside_latin_1), ["a", "\u{fffd}"]);

    let inside_a_string = br#"{"$derivedFrom":{"$serde_json::private::RawValue":"\"a\""}}"#;
    assert!(derived_from(inside_a_string).is_empty());
}
