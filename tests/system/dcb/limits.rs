//! Requests beyond the limits, and conditions whose search is expensive.

use serde_json::{Value, json};

use super::api::{Api, DISJOINT_TAGS, Item, Outcome, Pending, append_if, event, probe};
use super::nodes::{self, api_without, leader_status};

/// The events that a search goes through by default. The accepting node needs several steps for them.
const SEARCHED_EVENTS: usize = 6_000;

fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count)
        .map(|number| format!("{prefix}{number}"))
        .collect()
}

fn with_tags(tags: &[String]) -> Value {
    json!({ "events": [event("limits", "Tagged", tags)] })
}

fn with_metadata(tags: Value) -> Value {
    let event =
        json!({ "stream": "limits", "type": "T", "data": {}, "metadata": { "$tags": tags } });
    json!({ "events": [event] })
}

fn with_item(types: usize, tags: usize) -> Value {
    let item = Item {
        types: numbered("Absent", types),
        tags: numbered("absent", tags),
    };
    append_if(&[probe()], &[item], None)
}

fn with_items(count: usize) -> Value {
    append_if(&[probe()], &vec![Item::new(&[], &["absent"]); count], None)
}

#[test]
fn a_request_at_a_limit_is_accepted_and_one_beyond_it_writes_nothing() {
    let cluster = nodes::start(1, &[]);
    let api = Api::new(&cluster.ports());
    let long_tag = |bytes| with_tags(&["x".repeat(bytes)]);
    let cases = [
        (with_tags(&numbered("t", 32)), with_tags(&numbered("t", 33))),
        (long_tag(256), long_tag(257)),
        (long_tag(1), long_tag(0)),
        (with_metadata(json!(["a"])), with_metadata(json!(5))),
        (with_metadata(json!([])), with_metadata(json!(["a", 5]))),
        (with_items(64), with_items(65)),
        (with_item(64, 0), with_item(65, 0)),
        (with_item(0, 16), with_item(0, 17)),
    ];

    let mut tail = api.write(&[probe()]);
    for (valid, invalid) in cases {
        let response = api.post("/api/append", &invalid);
        assert_eq!(response.status, 400, "{invalid}: {response:?}");
        tail += 1;
        assert_eq!(api.append(&valid), Outcome::Appended(tail), "{valid}");
    }

    let beyond_tail = api.post("/api/append", &append_if(&[probe()], &[], Some(tail + 1)));
    assert_eq!(beyond_tail.status, 400, "{beyond_tail:?}");
    let at_tail = api.append(&append_if(&[probe()], &[], Some(tail)));
    assert_eq!(at_tail, Outcome::Appended(tail + 1));
}

#[test]
fn a_condition_that_is_too_long_to_search_is_rejected_with_a_remedy_that_works() {
    let cluster = nodes::start(1, &[]);
    let api = Api::new(&cluster.ports());
    api.fill(SEARCHED_EVENTS);
    let tail = api.write(&[probe()]);
    let query = vec![Item::new(&[], &DISJOINT_TAGS); 64];

    let response = api.post("/api/append", &append_if(&[probe()], &query, None));
    assert_eq!(response.status, 400, "{response:?}");
    assert!(
        format!("{response:?}").contains("Read its query first"),
        "{response:?}"
    );

    let after_a_read = api.append(&append_if(&[probe()], &query, Some(tail)));
    assert_eq!(after_a_read, Outcome::Appended(tail + 1));
}

/// `ANNALS_DCB_EVENTS` sets the size of the log. Such a search may exceed the limit on its lookups.
#[test]
fn two_frequent_tags_that_never_occur_together_cause_no_election() {
    let large_size = std::env::var("ANNALS_DCB_EVENTS").ok();
    let large_size = large_size.map(|text| text.parse().expect("ANNALS_DCB_EVENTS: a number"));
    let cluster = nodes::start(3, &[]);
    Api::new(&cluster.ports()).fill(large_size.unwrap_or(SEARCHED_EVENTS));

    // Every node searches at the same time, and an ordinary append is committed meanwhile.
    let before = leader_status(&cluster);
    let mut searches = Vec::new();
    for port in cluster.ports() {
        let request = append_if(&[probe()], &[Item::new(&[], &DISJOINT_TAGS)], None);
        searches.push(Pending::send(port, "/api/append", &request).expect("the node listens"));
    }
    Api::new(&cluster.ports()).write(&[probe()]);

    for search in searches {
        let response = search.response().expect("a response");
        let has_given_up = large_size.is_some() && response.status == 400;
        assert!(response.status == 201 || has_given_up, "{response:?}");
    }
    let after = leader_status(&cluster);
    assert_eq!((after.term, after.leader), (before.term, before.leader));
}

#[test]
fn a_node_that_is_far_behind_finds_a_match_that_it_has_not_applied_yet() {
    let mut cluster = nodes::start(3, &[]);
    let lagging = cluster.follower();
    let others = api_without(&cluster, lagging);
    let query = [Item::new(&[], &DISJOINT_TAGS)];

    // The only match is at the far end of a search that is too long for `apply`.
    cluster.pause(lagging);
    let position = others.write(&[event("both", "Both", &DISJOINT_TAGS)]);
    others.fill(SEARCHED_EVENTS);
    let send = |after| {
        let request = append_if(&[probe()], &query, Some(after));
        (Pending::send(lagging, "/api/append", &request), request)
    };
    let requests = [send(0), send(position)];
    cluster.resume(lagging);

    let outcomes = requests.map(
        |(pending, request)| match pending.and_then(Pending::decision) {
            Some(response) => response.outcome(),
            None => Api::new(&[lagging]).append(&request),
        },
    );
    assert_eq!(outcomes[0], Outcome::Conflict(position));
    assert!(matches!(outcomes[1], Outcome::Appended(_)), "{outcomes:?}");
}
