//! The behaviour that every store must have.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use uuid::Uuid;

use crate::Expected::{Any, Exactly, NoStream};
use crate::{
    Appended, Expected, NewEvent, Part, Position, Recorded, SavedState, Store, StoreError,
    Subscription, SubscriptionItem,
};

/// Checks that a store fulfils the contract of [`Store`]. It uses unique stream and type names, so
/// the store need not be empty.
pub async fn conformance(store: &impl Store) {
    events_are_read_as_they_were_written(store).await;
    expectations_are_kept(store).await;
    parts_are_written_all_or_none_and_once(store).await;
    followers_get_their_types_and_pass_the_others(store).await;
    a_snapshot_comes_with_the_events_after_it(store).await;
}

async fn events_are_read_as_they_were_written(store: &impl Store) {
    let stream = format!("conformance-größe/{}", word());
    assert_eq!(
        (
            read(store, &stream).await,
            store.last(&stream).await.expect("read")
        ),
        (vec![], None)
    );
    let parts = [part(&stream, NoStream, &["A", "B.v2", "c-d"])];
    let appended = append(store, &parts).await;
    let all = read(store, &stream).await;
    assert_eq!(revisions(&all), [0, 1, 2]);
    for (found, sent) in all.iter().zip(&parts[0].events) {
        assert_eq!(
            (&found.stream, found.id, &found.event_type, &found.data),
            (&stream, sent.id, &sent.event_type, &sent.data)
        );
        assert_eq!(found.meta("by").as_deref(), Some("ann"));
    }
    assert!(
        all.is_sorted_by(|a, b| a.position < b.position && a.created <= b.created),
        "{all:?}"
    );
    assert_eq!(
        appended,
        Appended {
            revision: 2,
            position: all[2].position
        }
    );
    assert_eq!(
        store.last(&stream).await.expect("read").as_ref(),
        all.last()
    );
    for (from, max, expected) in [
        (0, 2, &all[..2]),
        (1, 1, &all[1..2]),
        (2, 9, &all[2..]),
        (3, 9, &[]),
        (9, 9, &[]),
    ] {
        assert_eq!(
            store.read(&stream, from, max).await.expect("read"),
            expected,
            "{max} from {from}"
        );
    }
}

async fn expectations_are_kept(store: &impl Store) {
    let stream = word();
    conflicts(store, &[part(&stream, Exactly(0), &["A"])], &stream).await;
    for (revision, expected) in (0..).zip([NoStream, Exactly(0), Any]) {
        let parts = [part(&stream, expected, &["A"])];
        let first = append(store, &parts).await;
        assert_eq!(
            (first.revision, append(store, &parts).await),
            (revision, first),
            "{expected:?}, and its repetition"
        );
    }
    for wrong in [NoStream, Exactly(1), Exactly(3)] {
        conflicts(store, &[part(&stream, wrong, &["A"])], &stream).await;
    }
    let rivals = join_all(
        (0..10).map(|_| async { store.append(&[part(&stream, Exactly(2), &["A"])]).await }),
    )
    .await;
    assert_eq!(
        rivals.iter().flatten().count(),
        1,
        "one of ten wins: {rivals:?}"
    );
    assert_eq!(revisions(&read(store, &stream).await), [0, 1, 2, 3]);
}

async fn parts_are_written_all_or_none_and_once(store: &impl Store) {
    let view = word();
    let entity = word();
    let both = |expected| {
        [
            Part {
                replaces: true,
                ..part(&view, Any, &["V"])
            },
            part(&entity, expected, &["A", "B"]),
        ]
    };
    conflicts(store, &both(Exactly(0)), &entity).await;
    assert_eq!(
        read(store, &view).await,
        [],
        "no part of a rejected append is written"
    );
    let first = both(NoStream);
    let second = both(Exactly(1));
    let results = [append(store, &first).await, append(store, &second).await];
    assert_eq!(
        [append(store, &first).await, append(store, &second).await],
        results,
        "repetitions"
    );
    let events = read(store, &entity).await;
    assert_eq!(revisions(&events), [0, 1, 2, 3]);
    assert_eq!(
        results[1],
        Appended {
            revision: 3,
            position: events[3].position
        }
    );
    assert_eq!(events[3].meta("by").as_deref(), Some("ann"));
    let newest = store.last(&view).await.expect("read").expect("a view");
    assert!(
        newest.id == second[0].events[0].id && newest.position < events[2].position,
        "{newest:?}"
    );
}

async fn followers_get_their_types_and_pass_the_others(store: &impl Store) {
    let stream = word();
    let a = word();
    let b = word();
    let longer = format!("{a}.v2");
    let old = append(
        store,
        &[part(&stream, Any, &[&a, &longer, &b, &a, "Other"])],
    )
    .await;
    let mut all = store.follow(Position::START, &[&a, &b]);
    let history = take(&mut all, old.position).await;
    assert_eq!(revisions(&history), [0, 2, 3]);
    let new = append(store, &[part(&stream, Any, &[&b, "Other"])]).await;
    assert_eq!(revisions(&take(&mut all, new.position).await), [5]);
    let mut rest = store.follow(history[1].position, &[&a, &b]);
    assert_eq!(revisions(&take(&mut rest, new.position).await), [3, 5]);
}

async fn a_snapshot_comes_with_the_events_after_it(store: &impl Store) {
    let stream = word();
    let load = async |name| {
        let (saved, history) = store.load_snapshot(&stream, name, 2).await.expect("loaded");
        assert!(!history.is_incomplete, "no event is missing");
        (saved, revisions(&history.events))
    };
    assert_eq!(load("v1").await, (None, vec![]));
    append(store, &[part(&stream, Any, &["A"; 4])]).await;
    for (through, behind) in [(0, vec![1, 2]), (2, vec![3]), (3, vec![])] {
        let saved = SavedState {
            through,
            state: format!("[{through}]").into(),
        };
        store
            .save_snapshot(&stream, "v1", saved.clone())
            .await
            .expect("saved");
        assert_eq!(load("v1").await, (Some(saved), behind));
    }
    let late = SavedState {
        through: 1,
        state: "[1]".into(),
    };
    store
        .save_snapshot(&stream, "v1", late)
        .await
        .expect("saved");
    let furthest = SavedState {
        through: 3,
        state: "[3]".into(),
    };
    assert_eq!(
        load("v1").await,
        (Some(furthest), vec![]),
        "a slow writer does not replace a further snapshot"
    );
    assert_eq!(
        load("v2").await,
        (None, vec![0, 1]),
        "another name has none"
    );
}

fn word() -> String {
    format!("conformance-{}", Uuid::new_v4().simple())
}

fn part(stream: &str, expected: Expected, types: &[&str]) -> Part {
    let event = |name: &&str| NewEvent {
        id: Uuid::new_v4(),
        event_type: (*name).to_owned(),
        data: r#"{"z": 9007199254740993, "ä": 1}"#.into(),
        metadata: r#"{"by":"ann"}"#.into(),
    };
    Part::new(stream, expected, types.iter().map(event).collect())
}

fn revisions(events: &[Recorded]) -> Vec<u64> {
    events.iter().map(|event| event.revision).collect()
}

async fn append(store: &impl Store, parts: &[Part]) -> Appended {
    store
        .append(parts)
        .await
        .unwrap_or_else(|error| panic!("{error}: {parts:?}"))
}

async fn conflicts(store: &impl Store, parts: &[Part], stream: &str) {
    let result = store.append(parts).await;
    assert!(
        matches!(&result, Err(StoreError::Conflict(named)) if named == stream),
        "{result:?}: {parts:?}"
    );
}

async fn read(store: &impl Store, stream: &str) -> Vec<Recorded> {
    store.read(stream, 0, usize::MAX).await.expect("read")
}

/// Returns the events that come until a position is passed.
async fn take(subscription: &mut Subscription, until: Position) -> Vec<Recorded> {
    let mut events = Vec::new();
    let mut passed = Position::START;
    while passed < until {
        let item = tokio::time::timeout(Duration::from_secs(30), subscription.next()).await;
        let item = item
            .expect("an event or a checkpoint comes")
            .expect("it does not end")
            .expect("no error");
        assert!(item.position() >= passed, "{item:?} arrived after {passed}");
        passed = item.position();
        if let SubscriptionItem::Event(event) = item {
            events.push(event);
        }
    }
    events
}
