use annals_projector::messages::{Event, Handling, Link};
use bytes::Bytes;

use crate::caller::{Caller, event, events};

/// The state after one event, for a handler that returns an expression.
fn see(expression: &str, event: Event) -> String {
    let mut caller = Caller::new(&format!(
        "fromAll().when({{ A: (s, e) => ({expression}) }})"
    ));
    caller.fold(&[event]);
    caller.state("").to_owned()
}

#[test]
fn an_event_has_all_its_fields() {
    let event = Event {
        revision: 7,
        position: 4_000_000_000_000,
        metadata: Bytes::from_static(br#"{"user":"u"}"#),
        category: Some("order".to_owned()),
        link_metadata: Some(Bytes::from_static(br#"{"l":1}"#)),
        ..event("order-1", "A", r#"{"n":1}"#)
    };
    let expected = concat!(
        r#"{"streamId":"order-1","sequenceNumber":7,"eventType":"A","eventId":"0190c3a4-7f3b-7cc2-98c4-dc0c0c07398f","#,
        r#""isJson":true,"data":{"n":1},"body":{"n":1},"bodyRaw":"{\"n\":1}","metadata":{"user":"u"},"#,
        r#""metadataRaw":"{\"user\":\"u\"}","linkMetadata":{"l":1},"linkMetadataRaw":"{\"l\":1}","partition":"","#,
        r#""category":"order","created":"2023-11-14T22:13:20.1234567Z","position":4000000000000}"#,
    );
    // As it is, spread, and by its keys: scripts do all of this.
    assert_eq!(see("e", event.clone()), expected);
    assert_eq!(see("{ ...e }", event.clone()), expected);
    assert_eq!(
        see(
            "Object.fromEntries(Object.keys(e).map(k => [k, e[k]]))",
            event.clone()
        ),
        expected
    );
    assert_eq!(
        see("e.data === e.body && e.metadata === e.metadata", event),
        "true"
    );
}

#[test]
fn a_link_of_another_author_does_not_have_the_author_of_its_target() {
    let deposit = Event {
        created_by: Some("bank".to_owned()),
        ..event("account-1", "A", "{}")
    };
    let linked_by = |author: Option<&str>| Event {
        link: Some(Link {
            stream: "account-2".to_owned(),
            created_by: author.map(str::to_owned),
            target_position: 10,
        }),
        ..deposit.clone()
    };
    let authors = "[e.createdBy, e.link?.streamId, e.link?.createdBy, e.link?.targetCreatedBy]";
    for (event, expected) in [
        (deposit.clone(), r#"["bank",null,null,null]"#),
        (
            linked_by(Some("bank")),
            r#"["bank","account-2","bank","bank"]"#,
        ),
        (linked_by(Some("eve")), r#"[null,"account-2","eve","bank"]"#),
        (linked_by(None), r#"[null,"account-2",null,"bank"]"#),
    ] {
        assert_eq!(see(authors, event), expected);
    }
}

#[test]
fn a_projection_does_not_vouch_for_a_target_that_it_got_through_a_link() {
    for (link_metadata, expected) in [
        (r#"{"$v":"1:0:0:1","$c":10,"$p":10}"#, r#"["bank"]"#),
        (r#"{"$v":"1:0:0:1","$c":12,"$p":12}"#, "[null]"),
        // A link can precede its target.
        (r#"{"$v":"1:0:0:1","$c":8,"$p":8}"#, "[null]"),
        (r#"{"$c":12,"#, "[null]"),
    ] {
        let relinked = Event {
            created_by: Some("bank".to_owned()),
            link: Some(Link {
                stream: "out-1".to_owned(),
                created_by: Some("$projection:relink".to_owned()),
                target_position: 10,
            }),
            link_metadata: Some(link_metadata.into()),
            ..event("account-1", "A", "{}")
        };
        let seen = see("[e.link.targetCreatedBy]", relinked);
        assert_eq!(seen, expected, "{link_metadata}");
    }
}

#[test]
fn a_handler_gets_the_whole_event_however_it_accesses_it() {
    for handler in [
        "(s, e) => ({ n: e.data.n, ...e })",
        "(s, $e) => ({ ...$e })",
        "(s, { ...e }) => e",
        "(...all) => all[1]",
        "(s, e = 1) => e",
        "(s /* ) */, e) => e",
        "function (s) { return arguments[1] }",
        "((s, e) => e).bind(null)",
        "(s, e) => ({ bodyRaw: e.bodyRaw })",
        r"(s, e) => \u0065",
    ] {
        let mut caller = Caller::new(&format!("fromAll().when({{ A: {handler} }})"));
        caller.fold(&[event("s", "A", "{}")]);
        assert!(caller.state("").contains(r#""bodyRaw":"{}""#), "{handler}");
    }
    let named = "[e.streamId, e.sequenceNumber, e.eventType, e.partition, e.created, e.position, e.data, e.body]";
    assert_eq!(
        see(named, event("s", "A", "7")),
        see(&format!("e && {named}"), event("s", "A", "7"))
    );
}

#[test]
fn an_event_has_its_author_if_there_is_one() {
    let authored = Event {
        created_by: Some("ada".to_owned()),
        ..event("s", "A", "{}")
    };
    assert_eq!(see("[e.createdBy]", authored), r#"["ada"]"#);
    assert_eq!(
        see("[typeof e.createdBy]", event("s", "A", "{}")),
        r#"["undefined"]"#
    );
}

#[test]
fn a_body_may_be_any_json_value() {
    for body in ["null", "42", r#""x""#, "[1]", "true"] {
        assert_eq!(see("[e.data]", event("s", "A", body)), format!("[{body}]"));
    }
}

#[test]
fn an_event_that_is_not_json_is_passed_as_a_string() {
    let binary = Event {
        is_json: false,
        ..event("s", "A", "{1")
    };
    assert_eq!(
        see("[e.isJson, e.data === undefined, e.bodyRaw]", binary),
        r#"[false,true,"{1"]"#
    );
    let empty = Event {
        is_json: false,
        ..event("s", "A", "")
    };
    assert_eq!(see("[e.bodyRaw]", empty), "[null]");
}

#[test]
fn malformed_json_is_ignored() {
    let mut caller =
        Caller::new("fromAll().when({ $init: () => ({ n: 0 }), $any: s => { s.n++ } })");
    let folded = caller.fold(&events(&[
        ("s", "A", "{1"),
        ("s", "A", ""),
        ("s", "A", "{}"),
        ("s", "A", "{} {}"),
    ]));
    let handling: Vec<_> = folded
        .outcomes
        .iter()
        .map(|outcome| outcome.handling())
        .collect();
    assert_eq!(
        handling,
        [
            Handling::PassedOver,
            Handling::PassedOver,
            Handling::Folded,
            Handling::PassedOver
        ]
    );
    assert_eq!(caller.state(""), r#"{"n":1}"#);
}

#[test]
fn a_large_number_keeps_its_digits_in_the_text() {
    let event = event("s", "A", "9007199254740993");
    assert_eq!(
        see("[e.data, e.bodyRaw]", event),
        r#"[9007199254740992,"9007199254740993"]"#
    );
}

#[test]
fn what_a_handler_does_to_an_event_stays_there() {
    let mut caller = Caller::new(
        "fromAll().when({
            $created: (s, e) => { e.data.n = 7; e.data = 8; e.streamId = 'x'; },
            A: (s, e) => { e.data = 9; e.body = 9; return [e.data, e.streamId]; } })",
    );
    caller.fold(&[event("s", "A", r#"{"n":1}"#)]);
    assert_eq!(caller.state(""), r#"[{"n":1},"s"]"#);
}

#[test]
fn metadata_that_is_not_json_fails_only_handlers_that_read_it() {
    let event = Event {
        metadata: Bytes::from_static(b"no json"),
        ..event("s", "A", "{}")
    };
    assert_eq!(see("[e.metadataRaw]", event.clone()), r#"["no json"]"#);
    let mut caller = Caller::new("fromAll().when({ A: (s, e) => { s.m = e.metadata } })");
    assert!(caller.failure(event).contains("SyntaxError"));
}

#[test]
fn types_without_a_handler_are_passed_over() {
    let mut caller = Caller::new("fromAll().when({ A: s => { s.a = 1 } })");
    let folded = caller.fold(&[event("s", "B", "{}")]);
    assert_eq!(folded.outcomes[0].handling(), Handling::PassedOver);
    assert!(folded.changes.is_empty() && caller.asked.is_empty());
}
