//! The behaviour that every store with queries must have.

use futures_util::future::join_all;
use uuid::Uuid;

use crate::AppendOutcome::{Appended, Conflict, TagUsed};
use crate::{
    AppendOutcome, ConditionalAppend, Expected, Matches, NewEvent, Part, Position, Query,
    QueryItem, QueryStore, StoreError,
};

/// Checks that a store fulfils the contract of [`QueryStore`]. It uses unique streams, types and tags, so
/// the store need not be empty.
pub async fn query_conformance(store: &impl QueryStore) {
    a_query_selects_by_types_and_tags(store).await;
    pages_have_no_gaps(store).await;
    only_a_later_match_is_a_conflict(store).await;
    one_of_several_rivals_wins(store).await;
    a_retry_gets_the_original_result(store).await;
    a_tag_can_be_used_once(store).await;
    invalid_requests_are_rejected(store).await;
}

async fn a_query_selects_by_types_and_tags(store: &impl QueryStore) {
    let [a, b, x, y] = [(); 4].map(|()| word());
    let events = [
        event(&a, &[&x]),
        event(&b, &[&x, &y]),
        event(&a, &[&y]),
        event(&b, &[]),
    ];
    let ids = events.clone().map(|(_, event)| event.id);
    let position = append(store, &events).await;

    let of_type = |name: &String| QueryItem::default().of_types([name]);
    let cases = [
        (Query::from(QueryItem::tag(&x)), vec![0, 1]),
        (QueryItem::tag(&x).and_tag(&y).into(), vec![1]),
        (QueryItem::tag(&y).of_types([&a]).into(), vec![2]),
        (of_type(&b).into(), vec![1, 3]),
        (
            QueryItem::default().of_types([&a, &b]).into(),
            vec![0, 1, 2, 3],
        ),
        (
            Query::from(of_type(&a)).or(QueryItem::tag(&x)),
            vec![0, 1, 2],
        ),
        (QueryItem::tag(&x[..x.len() - 1]).into(), vec![]),
    ];
    for (query, expected) in cases {
        let found = read(store, &query, Position::START, 9).await;
        let found_ids: Vec<Uuid> = found.events.iter().map(|event| event.id).collect();
        let expected_ids: Vec<Uuid> = expected.iter().map(|index: &usize| ids[*index]).collect();
        assert_eq!(found_ids, expected_ids, "{query:?}");
        assert!(found.through >= position, "{query:?}: {found:?}");
    }

    // A query returns the event itself, as a read of its stream does.
    let found = read(store, &QueryItem::tag(&y).into(), Position::START, 1).await;
    let in_stream = store.read(&events[1].0, 0, 9).await.expect("read");
    assert_eq!(found.events, in_stream);
    assert_eq!(in_stream[0].tags(), [x, y]);
    assert_eq!(in_stream[0].meta("by").as_deref(), Some("ann"));
}

async fn pages_have_no_gaps(store: &impl QueryStore) {
    let tag = word();
    let query = QueryItem::tag(&tag).into();
    let events = [(); 3].map(|()| event("A", &[&tag]));
    let position = append(store, &events).await;

    let first = read(store, &query, Position::START, 2).await;
    assert_eq!(first.events.len(), 2);
    assert_eq!(first.through, first.events[1].position);
    let second = read(store, &query, first.through, 2).await;
    assert_eq!(second.events.len(), 1);
    assert_eq!(second.events[0].position, position);
    assert_eq!(read(store, &query, second.through, 2).await.events, []);
}

async fn only_a_later_match_is_a_conflict(store: &impl QueryStore) {
    let [tag, other] = [(); 2].map(|()| word());
    let query = Query::from(QueryItem::tag(&tag).of_types(["A"]));
    let attempt = |after| ConditionalAppend {
        events: vec![event("B", &[&other]), event("B", &[&other])],
        query: query.clone(),
        after,
        unused_tag: None,
    };

    // An append without a condition has tags too.
    let (stream, matching) = event("A", &[&tag]);
    let parts = [Part::new(stream, Expected::NoStream, vec![matching])];
    let position = store.append(&parts).await.expect("appended").position;
    append(store, &[event("B", &[&tag]), event("A", &[&word()])]).await;

    for after in [Position::START, Position::new(position.get() - 1)] {
        assert_eq!(outcome(store, &attempt(after)).await, Conflict(position));
    }
    let written = read(store, &QueryItem::tag(&other).into(), Position::START, 9).await;
    assert_eq!(written.events, [], "a conflict writes nothing");
    let result = outcome(store, &attempt(position)).await;
    assert!(matches!(result, Appended(_)), "{result:?}");
}

async fn one_of_several_rivals_wins(store: &impl QueryStore) {
    let tag = word();
    let query = Query::from(QueryItem::tag(&tag));
    let after = read(store, &query, Position::START, 1).await.through;
    let rivals = [(); 10].map(|()| ConditionalAppend {
        events: vec![event("A", &[&tag])],
        query: query.clone(),
        after,
        unused_tag: None,
    });
    let outcomes = join_all(rivals.iter().map(|rival| outcome(store, rival))).await;

    let written = read(store, &query, Position::START, 10).await.events;
    assert_eq!(written.len(), 1, "{outcomes:?}");
    let count = |wanted| outcomes.iter().filter(|found| **found == wanted).count();
    assert_eq!(count(Appended(written[0].position)), 1, "{outcomes:?}");
    assert_eq!(count(Conflict(written[0].position)), 9, "{outcomes:?}");
}

async fn a_retry_gets_the_original_result(store: &impl QueryStore) {
    let tag = word();
    let request = ConditionalAppend {
        events: vec![event("A", &[&tag]), event("B", &[&tag])],
        query: QueryItem::tag(&tag).into(),
        after: Position::START,
        unused_tag: Some(tag.clone()),
    };
    let first = outcome(store, &request).await;
    append(store, &[event("A", &[&tag])]).await;
    assert_eq!(outcome(store, &request).await, first);

    let written = read(store, &request.query, Position::START, 9).await.events;
    assert_eq!(written.len(), 3);
    assert_eq!(first, Appended(written[1].position));
}

async fn a_tag_can_be_used_once(store: &impl QueryStore) {
    let tag = word();
    let position = append(store, &[event("A", &[&tag])]).await;

    // The tag counts whether or not the query has a conflict.
    for after in [Position::START, position] {
        let request = ConditionalAppend {
            events: vec![event("A", &[&tag])],
            query: QueryItem::tag(&tag).into(),
            after,
            unused_tag: Some(tag.clone()),
        };
        assert_eq!(outcome(store, &request).await, TagUsed(position));
    }
}

async fn invalid_requests_are_rejected(store: &impl QueryStore) {
    let many = [(); 33].map(|()| word());
    let mut long_query = Query::from(QueryItem::tag(word()));
    for _ in 0..64 {
        long_query = long_query.or(QueryItem::tag(word()));
    }
    let requests = [
        unconditional(&[]),
        unconditional(&[event("A", &many.each_ref())]),
        unconditional(&[event("A", &[&"x".repeat(257)])]),
        unconditional(&[event("A", &[&String::new()])]),
        ConditionalAppend {
            query: long_query,
            ..unconditional(&[event("A", &[])])
        },
        ConditionalAppend {
            after: Position::new(1 << 60),
            ..unconditional(&[event("A", &[])])
        },
    ];
    for request in requests {
        let result = store.append_if(&request).await;
        assert!(
            matches!(result, Err(StoreError::Rejected(_))),
            "{result:?}: {request:?}"
        );
    }
}

fn word() -> String {
    format!("conformance-{}", Uuid::new_v4().simple())
}

/// Returns an event for a new stream.
fn event(event_type: &str, tags: &[&String]) -> (String, NewEvent) {
    let tags: Vec<String> = tags.iter().copied().cloned().collect();
    let event = NewEvent {
        id: Uuid::new_v4(),
        event_type: event_type.to_owned(),
        data: "{}".into(),
        metadata: r#"{"by":"ann"}"#.into(),
    };
    (word(), event.with_tags(&tags).expect("an object"))
}

/// Returns an append whose condition no event matches.
fn unconditional(events: &[(String, NewEvent)]) -> ConditionalAppend {
    ConditionalAppend {
        events: events.to_vec(),
        query: QueryItem::tag(word()).into(),
        after: Position::START,
        unused_tag: None,
    }
}

async fn outcome(store: &impl QueryStore, append: &ConditionalAppend) -> AppendOutcome {
    let result = store.append_if(append).await;
    result.unwrap_or_else(|error| panic!("{error}: {append:?}"))
}

async fn append(store: &impl QueryStore, events: &[(String, NewEvent)]) -> Position {
    match outcome(store, &unconditional(events)).await {
        Appended(position) => position,
        other @ (Conflict(_) | TagUsed(_)) => panic!("{other:?}: {events:?}"),
    }
}

async fn read(store: &impl QueryStore, query: &Query, after: Position, max: usize) -> Matches {
    let result = store.read_query(query, after, max).await;
    result.unwrap_or_else(|error| panic!("{error}: {query:?}"))
}
