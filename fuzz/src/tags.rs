//! The target and the seeds for tags and for the conditions of appends.

use annals_core::query::{Condition, Query, QueryItem, Unsatisfied};
use annals_core::tag::{self, PER_EVENT_MAX, Tag};
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Outcome, Position, Properties,
    StreamName,
};
use annals_proto::annals::v1 as pb;
use bytes::Bytes;
use prost::Message as _;
use prost_types::value::Kind;
use prost_types::{ListValue, Struct, Value};

const JSON: &[u8] = br#"{"$correlationId":"c","$tags":["course:1","student:\u0032"]}"#;

fn event(properties: Properties, metadata: &[u8]) -> Event {
    Event::new(
        EventId::new(uuid::Uuid::from_u128(7)).expect("not nil"),
        EventType::new("Enrolled").expect("a type"),
        Content::Json,
        properties,
        Bytes::copy_from_slice(metadata),
        Bytes::from_static(b"{}"),
    )
}

/// The metadata of an event. The first byte chooses between JSON and a protobuf `Struct`.
pub(crate) fn tags(bytes: &[u8]) -> String {
    let Some((kind, metadata)) = bytes.split_first() else {
        return "nothing".to_owned();
    };
    let properties = [Properties::Opaque, Properties::Struct][usize::from(kind % 2)];
    let list = annals_store::tags_of(&event(properties, metadata));

    // Whatever the metadata is, its record gets few tags, which are valid and can be read back.
    let found: Vec<&str> = list.iter().collect();
    assert!(found.len() <= PER_EVENT_MAX);
    assert!(found.iter().all(|tag| Tag::new(*tag).is_ok()), "{found:?}");

    // If the gate would accept the metadata, no tag that another parser finds may be missing.
    if !properties.is_struct()
        && list.problem().is_none()
        && let Ok(document) = serde_json::from_slice::<serde_json::Value>(metadata)
    {
        let stated: Option<Vec<String>> =
            serde_json::from_value(document[tag::KEY].clone()).expect("a list of strings, or null");
        let mut distinct = Vec::new();
        for tag in stated.unwrap_or_default() {
            if !distinct.contains(&tag) {
                distinct.push(tag);
            }
        }
        assert_eq!(found, distinct);
    }
    format!("{properties:?} {} {:?}", found.len().min(3), list.problem())
}

pub(crate) fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let value = |kind| Value { kind: Some(kind) };
    let values = ["course:1", "student:2"].map(|tag| value(Kind::StringValue(tag.to_owned())));
    let list = value(Kind::ListValue(ListValue {
        values: values.into(),
    }));
    let properties = Struct {
        fields: [(tag::KEY.to_owned(), list)].into(),
    };

    let item = QueryItem {
        types: vec![EventType::new("Enrolled").expect("a type")],
        tags: vec![Tag::new("course:1").expect("a tag")],
    };
    let query = Query::new(vec![item, QueryItem::default()]).expect("a query");
    let mut condition = Condition::new(query, Position::new(3));
    condition.advance(Position::new(9), Some(Position::new(7)));
    let stream = StreamName::new("enrolments").expect("a name");
    let mut append = Append::single(stream, Expected::Any, vec![event(Properties::Opaque, JSON)]);
    append.condition = Some(Box::new(condition));

    let matched = Outcome::Unsatisfied(Unsatisfied::Matched {
        as_of: Position::new(9),
        position: Position::new(7),
    });
    vec![
        ("tags", [vec![0], JSON.to_vec()].concat()),
        ("tags", [vec![1], properties.encode_to_vec()].concat()),
        crate::seeds::of_command(Command::Append(append)),
        ("records", [vec![2], request().encode_to_vec()].concat()),
        ("outcome", matched.encode().to_vec()),
    ]
}

/// Returns a request of `Events.Append` with tags, a check and a condition.
fn request() -> pb::AppendRequest {
    let event = pb::NewEvent {
        id: uuid::Uuid::from_u128(7).to_string(),
        stream: "enrolments".to_owned(),
        r#type: "Enrolled".to_owned(),
        metadata: Bytes::from_static(br#"{"user":"ann"}"#),
        tags: vec!["course:1".to_owned()],
        ..pb::NewEvent::default()
    };
    let check = pb::StreamCheck {
        stream: "$tag-student:2".to_owned(),
        expected: 7,
    };
    let item = pb::QueryItem {
        types: vec![event.r#type.clone()],
        tags: event.tags.clone(),
    };
    pb::AppendRequest {
        events: vec![event],
        checks: vec![check],
        condition: Some(pb::AppendCondition {
            fail_if_events_match: Some(pb::Query { items: vec![item] }),
            after: 3,
        }),
    }
}
