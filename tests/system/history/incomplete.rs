//! Every result that was computed from incomplete history is marked as incomplete.

use std::fs;

use serde_json::{Value, json};

use super::node::Node;
use crate::support::{CommandOutput, eventually};

const SUM: &str = ".when({ $init: () => ({ sum: 0 }), Added(s, e) { s.sum += e.data.amount; } })";

#[track_caller]
fn assert_warns(ran: CommandOutput, first: u64) {
    assert!(
        ran.err.contains("incomplete") && ran.err.contains(&format!("position {first}")),
        "{first}: {ran:#?}"
    );
}

#[track_caller]
fn assert_complete(ran: CommandOutput) {
    assert!(ran.code == 0 && !ran.err.contains("incomplete"), "{ran:#?}");
}

/// Writes a script that sums up a source, and returns its file.
fn script(node: &Node, source: &str) -> String {
    let file = node.path("script.js");
    fs::write(&file, format!("{source}{SUM}")).expect("written");
    file
}

fn show(node: &Node, name: &str) -> Value {
    node.run(&["projection", "show", name, "-o", "json"])
        .exits(0)
        .json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rebuild_from_truncated_history_switches_only_when_it_is_confirmed() {
    let node = Node::start();
    node.create_projection("p", &format!("fromCategory('account'){SUM}"))
        .await;
    let first = node.append("account-1", &[1000]).await;
    let last = node.append("account-1", &[-200]).await;
    assert_eq!(node.state("p", last), json!({ "sum": 800 }));
    assert_complete(node.run(&["projection", "rebuild", "p"]));

    node.run(&[
        "stream",
        "meta",
        "set",
        "account-1",
        r#"{"$tb":1}"#,
        "--yes",
    ])
    .exits(0);
    assert_complete(node.run(&["projection", "state", "p"]));
    assert_warns(node.run(&["projection", "rebuild", "p"]).exits(2), first);

    // The old states stay up to date while the rebuild waits.
    let last = node.append("account-1", &[5]).await;
    assert_eq!(node.state("p", last), json!({ "sum": 805 }));
    let waiting = show(&node, "p");
    assert!(
        waiting["warning"]
            .as_str()
            .is_some_and(|text| text.contains("waits for confirmation")),
        "{waiting}"
    );

    assert_warns(
        node.run(&["projection", "rebuild", "p", "--confirm"])
            .exits(0),
        first,
    );
    assert_eq!(node.state("p", last), json!({ "sum": -195 }));
    assert_warns(node.run(&["projection", "state", "p"]).exits(0), first);
    assert_warns(
        node.run(&["projection", "rebuild", "p", "--accept-incomplete"])
            .exits(0),
        first,
    );

    // With the events back, a rebuild asks nothing and removes the warning.
    node.run(&["stream", "meta", "set", "account-1", "{}", "--yes"])
        .exits(0);
    assert_complete(node.run(&["projection", "rebuild", "p"]));
    assert_eq!(node.state("p", last), json!({ "sum": 805 }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_way_to_lose_events_is_reported_by_every_way_to_fold_them() {
    let node = Node::start();
    let kept = node.append("kept-1", &[1]).await.to_string();
    let losses: [(&str, &[&str]); 5] = [
        (
            "truncated",
            &["meta", "set", "truncated-1", r#"{"$tb":1}"#, "--yes"],
        ),
        (
            "counted",
            &["meta", "set", "counted-1", r#"{"$maxCount":1}"#, "--yes"],
        ),
        (
            "expired",
            &["meta", "set", "expired-1", r#"{"$maxAge":1}"#, "--yes"],
        ),
        ("deleted", &["delete", "deleted-1", "--yes"]),
        ("ended", &["tombstone", "ended-1", "--yes"]),
    ];
    let mut firsts = Vec::new();
    for (category, command) in losses {
        firsts.push((
            category,
            node.append(&format!("{category}-1"), &[1, 2]).await - 1,
        ));
        node.run(&[&["stream"], command].concat()).exits(0);
    }
    node.run(&[
        "stream",
        "append",
        "links",
        "--type",
        "$>",
        "--data",
        "0@truncated-1",
        "--binary",
    ])
    .exits(0);
    let link = node.read("links")[0]["position"]
        .as_u64()
        .expect("a position");
    eventually("the events expire", || {
        node.run(&["stream", "read", "expired-1", "-o", "json"])
            .out
            .is_empty()
            .then_some(())
    });
    let query = |source: &str| {
        node.run(&["projection", "query", "--file", &script(&node, source)])
            .exits(0)
    };

    for is_scavenged in [false, true] {
        for (category, first) in firsts.iter().copied() {
            let stream = format!("{category}-1");
            assert_warns(query(&format!("fromCategory('{category}')")), first);
            assert_warns(query(&format!("fromStreams('kept-1', '{stream}')")), first);
            if category != "ended" {
                assert_warns(
                    node.run(&["stream", "read", &stream, "--at", &(first + 1).to_string()]),
                    first,
                );
            }
        }
        assert_warns(query("fromStream('links')"), link);

        // An export has hidden events until they are scavenged. Then a test run finds the gaps.
        let export = node.path("events.ndjson");
        fs::write(&export, node.run(&["log", "export"]).exits(0).out).expect("written");
        for category in ["kept", "truncated", "counted", "expired", "deleted"] {
            let file = script(&node, &format!("fromCategory('{category}')"));
            let test = ["projection", "test", &file, "--events", &export];
            let tested = node.run(&test).exits(0);
            let has_gap = is_scavenged && category != "kept";
            assert_eq!(tested.err.contains("incomplete"), has_gap, "{tested:#?}");
        }

        // The log has hidden events until they are scavenged.
        if is_scavenged {
            assert_warns(query("fromAll()"), firsts[0].1);
            assert!(
                node.run(&["log", "read", "--at", &link.to_string()])
                    .exits(0)
                    .err
                    .contains("incomplete")
            );
        } else {
            assert_complete(query("fromAll()"));
            node.run(&["log", "scavenge", "start", "--wait"]).exits(0);
        }
        assert_complete(query("fromCategory('kept')"));
        assert_complete(node.run(&[
            "projection",
            "query",
            "--file",
            &script(&node, "fromAll()"),
            "--at",
            &kept,
        ]));
        assert_complete(node.run(&["stream", "read", "kept-1", "--at", &kept]));
    }

    // A new projection reports it even if no event is left to fold.
    let inline =
        r#"{"inline": {"category": "deleted", "on": {"Added": {"sum": {"add": "/data/amount"}}}}}"#;
    for (name, definition) in [
        ("script", format!("fromCategory('deleted'){SUM}")),
        ("inline", inline.to_owned()),
    ] {
        node.create_projection(name, &definition).await;
        node.state(name, link);
        assert_warns(
            node.run(&["projection", "state", "--all", name]).exits(0),
            firsts[3].1,
        );
        let shown = show(&node, name);
        assert!(
            shown["warning"].is_string() && shown["reason"] == "",
            "{shown}"
        );
    }
}
