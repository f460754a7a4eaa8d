//! Tests of both directions of the form.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use serde_json::{Value, json};

use super::content::BOTH_BYTES_MAX;
use super::*;
use crate::event::{BINARY, JSON};
use crate::{NewEvent, printable};

const ODD_CONTENT: [&[u8]; 13] = [
    b"",
    b"{}",
    b" {}",
    b"{}\n",
    b"{\r\n\t\"a b\\\" \\\\\": [1, 2]\n}",
    b"{\"a\":\t1.50}",
    b"null",
    b"no json",
    b"\xff\x00",
    br#"{"base64":"/wA="}"#,
    br#""/wA=""#,
    "\"\u{2028}\u{202e}\u{7f}ä\"".as_bytes(),
    br#"{"$tags":["a","","a"]}"#,
];

fn event(content_type: &str, metadata: &[u8], data: &[u8]) -> Recorded {
    Recorded {
        stream: "order-\"1".to_owned(),
        revision: 3,
        position: 9,
        id: Uuid::from_u128(5),
        event_type: "T".to_owned(),
        created: UNIX_EPOCH + Duration::new(1_700_000_000, 23_456_700),
        created_by: Some("ada".to_owned()),
        content_type: content_type.to_owned(),
        metadata: Bytes::copy_from_slice(metadata),
        data: Bytes::copy_from_slice(data),
    }
}

fn link(stream: &str, metadata: &[u8]) -> Recorded {
    Recorded {
        stream: stream.to_owned(),
        revision: 0,
        position: 12,
        id: Uuid::from_u128(6),
        event_type: "$>".to_owned(),
        created_by: Some("eve".to_owned()),
        ..event(BINARY, metadata, b"3@order-\"1")
    }
}

fn tree(form: &EventJson<'_>) -> Value {
    annals_json::tree(form.to_line().as_bytes()).expect("valid JSON")
}

fn append(json: &str) -> Result<NewEvent, InvalidEvent> {
    EventInput::for_append(json, Some("a"))?.into_event("a", Uuid::nil())
}

#[test]
fn an_append_of_what_was_written_or_printed_has_the_same_bytes() {
    let link = link("links", b"");
    for data in ODD_CONTENT {
        for metadata in ODD_CONTENT {
            for content_type in [JSON, BINARY] {
                let event = event(content_type, metadata, data);
                let expected = NewEvent {
                    id: event.id,
                    event_type: event.event_type.clone(),
                    json: event.is_json(),
                    metadata: event.metadata.clone(),
                    data: event.data.clone(),
                };
                let form = EventJson::with_link(&event, Some(&link));
                let line = form.to_line();
                assert!(!line.contains(['\n', '\r']), "{line}");
                assert!(line.len() <= form.size_hint(), "{line}");
                assert_eq!(append(&line).expect("valid"), expected, "{line}");
                let printed = printable::json(&line);
                assert_eq!(append(&printed).expect("valid"), expected, "{printed}");
            }
        }
    }
}

#[test]
fn an_event_has_these_fields_in_this_order() {
    let event = event(JSON, br#"{"$tags":["a"]}"#, br#"{"n": 1.50}"#);
    let link = link("links", b"");
    let expected = concat!(
        r#"{"stream":"order-\"1","revision":3,"position":9,"id":"00000000-0000-0000-0000-000000000005","type":"T","#,
        r#""created":"2023-11-14T22:13:20.0234567Z","createdBy":"ada","tags":["a"],"json":true,"data":{"n": 1.50},"#,
        r#""metadata":{"$tags":["a"]},"link":{"stream":"links","revision":0,"position":12,"#,
        r#""id":"00000000-0000-0000-0000-000000000006","created":"2023-11-14T22:13:20.0234567Z","createdBy":"eve"}}"#,
    );
    assert_eq!(
        EventJson::with_link(&event, Some(&link)).to_line(),
        expected
    );
}

#[test]
fn formatted_json_has_its_value_too_unless_it_is_large() {
    let formatted = tree(&EventJson::new(&event(JSON, b"", b"[1, \" \"]\n")));
    assert_eq!(formatted["data"], json!([1, " "]));
    assert_eq!(formatted["dataBase64"], "WzEsICIgIl0K");

    let data = format!("\"{}\"\n", "x".repeat(BOTH_BYTES_MAX));
    let large = tree(&EventJson::new(&event(JSON, b"", data.as_bytes())));
    assert!(large.get("data").is_none() && large["dataBase64"].is_string());
}

#[test]
fn an_edit_of_only_the_value_is_rejected() {
    let with_data = |data: &str| {
        append(&format!(
            r#"{{"type":"T","data":{data},"dataBase64":"WzEsICIgIl0K"}}"#
        ))
    };
    assert!(with_data(r#"[ 1, " " ]"#).is_ok());
    for edited in [r#"[2," "]"#, r#"[1,""]"#, "null"] {
        assert!(
            matches!(with_data(edited), Err(InvalidEvent::Contradiction("data"))),
            "{edited}"
        );
    }
}

#[test]
fn a_link_without_a_target_and_a_deletion_are_events_themselves() {
    let form = |event: Option<Recorded>, link: Recorded| {
        let resolved = Resolved {
            event,
            link: Some(link),
        };
        tree(&EventJson::of_resolved(&resolved).expect("a form"))
    };
    let target = || Some(event(JSON, b"", b"{}"));
    let deleted = br#"{"$deleted":-1}"#;

    for itself in [
        form(None, link("links", b"")),
        form(target(), link("$ce-order", deleted)),
    ] {
        assert_eq!(itself["type"], "$>");
        assert!(itself.get("link").is_none());
    }

    // Anybody can write this metadata into a link of their own.
    let forged = form(target(), link("links", deleted));
    assert_eq!(forged["createdBy"], "ada");
    assert_eq!(forged["link"]["createdBy"], "eve");
}

#[test]
fn only_the_type_is_required() {
    let content = |json: &str| {
        let event = append(json).expect("valid");
        (event.json, event.data, event.metadata)
    };
    let empty = Bytes::new;
    assert_eq!(content(r#"{"type":"T"}"#), (false, empty(), empty()));
    assert_eq!(
        content(r#"{"type":"T","data":null,"metadata":null}"#),
        (true, Bytes::from("null"), empty())
    );
    assert_eq!(
        content(r#"{"type":"T","stream":"a","dataBase64":"eA==","tags":["t"]}"#),
        (false, Bytes::from("x"), Bytes::from(r#"{"$tags":["t"]}"#))
    );
}

#[test]
fn an_append_drops_no_field() {
    let many_tags = format!(r#""tags":{}"#, Value::from(vec!["t"; 33]));
    for field in [
        r#""metdata":{}"#,
        r#""binary":true"#,
        r#""revision":4"#,
        r#""position":4"#,
        r#""created":"2020-01-01T00:00:00Z""#,
        r#""createdBy":"bank""#,
        r#""stream":"b""#,
        r#""dataBase64":"%""#,
        r#""tags":"t""#,
        r#""tags":["t"],"metadata":{"$tags":["u"]}"#,
        &many_tags,
    ] {
        let json = format!(r#"{{"type":"T",{field}}}"#);
        assert!(append(&json).is_err(), "{json}");
    }
    assert!(EventInput::for_import(r#"{"type":"T","other":1,"revision":4}"#).is_ok());
}
