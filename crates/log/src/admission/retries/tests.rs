//! How the events of a supposed retry compare with the stored ones.

use super::*;
use crate::admission::tests::{append, apply, empty_store, event, stream};

fn paid(id: u128) -> Event {
    event(id, "Paid", r#"{"$tags":["a"]}"#, "{}")
}

/// Compares an append of `ann` with the end of a new stream, which has events with these authors and ids.
fn stored(store: &Store, earlier: &[(&str, u128)], retried: &[Event]) -> Stored {
    let name = format!("order-{}", store.tail());
    for (author, id) in earlier {
        apply(store, author, append(&name, vec![paid(*id)]));
    }
    let last = Revision::saturating(earlier.len() as u64 - 1);
    let events: Vec<&Event> = retried.iter().collect();
    compare(store, "ann", &stream(&name), &events, last).expect("a readable store")
}

#[test]
fn the_event_of_another_author_is_the_same_if_its_type_data_and_tags_are() {
    let (_directory, store) = empty_store();
    for (event_type, metadata, data, is_same) in [
        ("Paid", r#"{"$tags":["a"]}"#, "{}", true),
        ("Paid", r#"{"$tags":["a"],"trace":1}"#, "{}", true),
        ("Sent", r#"{"$tags":["a"]}"#, "{}", false),
        ("Paid", r#"{"$tags":["b"]}"#, "{}", false),
        ("Paid", "", "{}", false),
        ("Paid", r#"{"$tags":["a"]}"#, "[]", false),
    ] {
        let retried = [event(1, event_type, metadata, data)];
        let after = |author| stored(&store, &[(author, 1)], &retried);
        assert_eq!(after("bob"), Stored::Foreign { is_same }, "{retried:?}");
        assert_eq!(after(""), Stored::Anonymous { is_same }, "{retried:?}");
        assert_eq!(after("ann"), Stored::Own, "{retried:?}");
    }
}

#[test]
fn an_append_is_the_callers_only_if_all_its_events_are_and_are_stored_in_its_order() {
    let (_directory, store) = empty_store();
    let cases: [(&[(&str, u128)], Stored); 7] = [
        (&[("bob", 9), ("ann", 1), ("ann", 2)], Stored::Own),
        (&[("", 1), ("ann", 2)], Stored::Anonymous { is_same: true }),
        (&[("bob", 1), ("ann", 2)], Stored::Foreign { is_same: true }),
        (&[("bob", 1), ("", 2)], Stored::Foreign { is_same: true }),
        (
            &[("bob", 2), ("bob", 1)],
            Stored::Foreign { is_same: false },
        ),
        (&[("ann", 2), ("ann", 1)], Stored::Unknown),
        (&[("ann", 1), ("ann", 9), ("ann", 2)], Stored::Unknown),
    ];
    for (earlier, expected) in cases {
        assert_eq!(
            stored(&store, earlier, &[paid(1), paid(2)]),
            expected,
            "{earlier:?}"
        );
    }
}
