//! The events to which an ordinary account may link.

use annals_core::Proof;

use super::*;
use crate::admission::tests::{append, apply, document, empty_store, event, stream};

#[test]
fn a_link_needs_a_readable_event_that_exists_after_its_append() {
    let (_directory, store) = empty_store();
    apply(&store, "", append("order-1", vec![document("{}")]));
    apply(&store, "", append("secret-1", vec![document("{}")]));
    let acl = event(1, "$metadata", "", r#"{"$acl":{"$r":"bob"}}"#);
    apply(&store, "", append("$$secret-1", vec![acl]));
    let ann = Principal {
        name: "ann".to_owned(),
        groups: Vec::new(),
        proof: Proof::Account(Revision::FIRST),
    };

    // The links of each case are one append to the new stream `mine`.
    let mine = stream("mine");
    for (targets, expected) in [
        (&["0@order-1"][..], "accepted"),
        (&["1@order-1"], "dangling"),
        (&["0@order-1", "1@order-1", "0@order-1"], "dangling"),
        (&["0@missing"], "dangling"),
        (&["0@order-1", "1@mine"], "accepted"),
        (&["0@order-1", "2@mine"], "dangling"),
        (&["0@secret-1"], "unreadable"),
        // The error must not reveal the length of the stream.
        (&["1@secret-1"], "unreadable"),
        (&["0@$ce-order"], "unreadable"),
        (&["not a link"], "accepted"),
    ] {
        let events: Vec<Event> = targets
            .iter()
            .map(|target| event(1, EventType::LINK, "", target))
            .collect();
        let links = collect(events.iter().map(|event| (&mine, event)));
        let actual = match first_bad_link(&store, &ann, &links).expect("a readable store") {
            None => "accepted",
            Some(BadLink::Dangling(..)) => "dangling",
            Some(BadLink::Unreadable(_)) => "unreadable",
        };
        assert_eq!(actual, expected, "{targets:?}");
    }
}
