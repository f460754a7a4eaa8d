//! Naming conventions apply to everything that derives categories and correlation ids, and follow the
//! events through restores and imports.

use std::fs;

use annals_client::scan::ScanQuery;
use annals_client::{Client, ErrorCode, Expected, NewEvent};
use serde_json::{Value, json};

use super::node::Node;
use crate::support::{eventually, get};

const SET: [&str; 9] = [
    "log",
    "conventions",
    "update",
    "--category-separator",
    ":",
    "--correlation-key",
    "flow",
    "--causation-key",
    "parent",
];

/// Counts the events of the category `account`, and emits an event for each.
const SCRIPT: &str = "fromCategory('account').when({
  $init: () => ({ categories: [] }),
  $any(state, event) { state.categories.push(event.category); emit('mail:1', 'Sent', {}); },
});";

const INLINE: &str = r#"{"inline":{"category":"bank-account","on":{"Noted":{"n":{"add":1}}}}}"#;

/// Appends an event. Returns its position and its id.
async fn append(node: &Node, stream: &str, metadata: Value) -> (u64, String) {
    let event = NewEvent {
        metadata: metadata.to_string().into(),
        ..NewEvent::new("Noted", true, "{}")
    };
    let id = event.id.to_string();
    let appended = node.client.append(stream, Expected::Any, vec![event]).await;
    let position = appended.expect("appended").position.expect("a position");
    (position, id)
}

/// Returns the stream of each event that a command prints as JSON.
fn streams(node: &Node, arguments: &[&str]) -> Vec<String> {
    let ran = node.run(&[arguments, &["-o", "json"]].concat()).exits(0);
    let stream = |event: &Value| event["stream"].as_str().expect("a name").to_owned();
    ran.lines().iter().map(stream).collect()
}

fn in_category(node: &Node, category: &str) -> Vec<String> {
    streams(node, &["log", "read", "--category", category])
}

fn in_flow(node: &Node, id: &str) -> Vec<String> {
    streams(node, &["log", "read", "--correlation", id])
}

fn shown(node: &Node) -> Value {
    node.run(&["log", "conventions", "show", "-o", "json"])
        .exits(0)
        .json()
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_projections_and_the_console_use_the_conventions() {
    let reason = "it reads pages of the console, which would need a session";
    let node = Node::without_accounts(reason);
    node.run(&SET).exits(0);
    node.create_projection("counted", INLINE).await;
    let (_, cause) = append(&node, "account:ACC-1", json!({ "flow": "f1" })).await;
    let metadata = json!({ "flow": "f1", "parent": cause });
    let (effect, _) = append(&node, "bank-account:7", metadata).await;
    append(&node, "account-1", json!({ "$correlationId": "f1" })).await;

    // Indexes, scans and exports.
    let flow = ["account:ACC-1", "bank-account:7", "account-1"];
    assert_eq!(node.read("$ce-account").len(), 1);
    assert_eq!(node.read("$bc-f1").len(), 3);
    assert_eq!(in_category(&node, "account"), ["account:ACC-1"]);
    assert_eq!(in_flow(&node, "f1"), flow);
    assert_eq!(
        streams(&node, &["log", "export", "--correlation", "f1"]),
        flow
    );

    // The HTTP API and the console.
    let page = |path: &str| get(node.running.port, path).body;
    let filtered = page("/api/all?category=account");
    assert!(filtered.contains("account:ACC-1"), "{filtered}");
    assert!(!filtered.contains("account-1"), "{filtered}");
    let event = page(&format!("/events/{effect}"));
    for expected in ["$ce-bank-account", "/correlations/f1", &cause] {
        assert!(event.contains(expected), "{expected}: {event}");
    }

    // Projections. An emitted event continues the flow of its cause.
    assert_eq!(node.state("counted", effect), json!({ "n": 1 }));
    node.create_projection("mailer", SCRIPT).await;
    let state = node.state("mailer", effect);
    assert_eq!(state, json!({ "categories": ["account"] }));
    let continued = eventually("the emitted event is indexed", || {
        in_flow(&node, "f1").get(flow.len()).cloned()
    });
    assert_eq!(continued, "mail:1");

    // A script cannot read a category that no stream can have.
    let impossible = SCRIPT.replace("'account'", "'account:ACC'");
    let script = node.path("impossible.js");
    fs::write(&script, &impossible).expect("written");
    let file = node.path("events.ndjson");
    node.run(&["log", "export", "--to", &file]).exits(0);
    for arguments in [
        &["projection", "create", "impossible", "--file", &script][..],
        &["projection", "query", "--file", &script],
        &["projection", "test", &script, "--events", &file],
    ] {
        let rejected = node.run(arguments);
        assert!(rejected.err.contains("invalid category"), "{rejected:#?}");
    }

    // A restored node derives the same from the records, which `verify` checks.
    node.back_up(&[]);
    let restored = node.restore(&[]).start_without_accounts(reason);
    assert_eq!(shown(&restored), shown(&node));
    append(&restored, "bank-account:8", json!({ "flow": "f2" })).await;
    assert_eq!(in_category(&restored, "bank-account").len(), 2);
    assert_eq!(in_flow(&restored, "f2"), ["bank-account:8"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_built_in_projections_set_conventions_until_they_are_fixed() {
    let node = Node::start();
    let admin = Client::from_connection_string(&node.running.admin_url()).expect("valid");
    let projections = admin.projections();
    let update = async |name, source| {
        let updated = projections.update(name, source, None).await;
        updated.map_err(|error| error.code())
    };
    let fixed = Err(Some(ErrorCode::ConventionsFixed));
    let by_flow = r#"{"correlationIdProperty":"flow"}"#;
    assert_eq!(update("$by_correlation_id", by_flow).await, Ok(()));

    // A projection has read the conventions.
    node.create_projection("mailer", SCRIPT).await;
    assert_eq!(update("$by_category", "last\n/").await, fixed);
    projections.disable("mailer").await.expect("disabled");
    projections.delete("mailer").await.expect("deleted");
    assert_eq!(update("$by_category", "last\n/").await, Ok(()));

    // A prefix does not determine the category if that ends at the last separator.
    append(&node, "INV/2021/11/01", json!({ "flow": "f1" })).await;
    append(&node, "INV/2021/12", json!({})).await;
    assert_eq!(in_category(&node, "INV/2021/11"), ["INV/2021/11/01"]);
    assert_eq!(in_flow(&node, "f1"), ["INV/2021/11/01"]);
    let by_prefix = ScanQuery {
        stream_prefix: "INV/2021/".to_owned(),
        ..ScanQuery::default()
    };
    let mut scanning = node.client.events().scan(&by_prefix).await.expect("a scan");
    let mut rows = 0;
    while let Some(page) = scanning.next().await.expect("a page") {
        rows += page.rows;
    }
    assert_eq!(rows, 2);

    // Now only an update that changes nothing succeeds.
    assert_eq!(update("$by_category", "/").await, Ok(()));
    assert_eq!(update("$by_category", "first\n/").await, fixed);
    let invalid = Err(Some(ErrorCode::InvalidRequest));
    assert_eq!(update("$by_category", "fromAll()").await, invalid);
    let rejected = node.run(&SET).exits(4);
    assert!(rejected.err.contains("ANN-2027"), "{rejected:#?}");
    let deletion = node.run(&["stream", "delete", "$conventions", "--yes"]);
    assert!(deletion.exits(1).err.contains("ANN-2009"));
    assert_eq!(shown(&node)["categoryEndsAt"], "last");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_brings_its_conventions_unless_the_target_has_set_its_own() {
    let source = Node::start();
    source.run(&SET).exits(0);
    append(&source, "account:ACC-1", json!({ "flow": "f1" })).await;
    let file = source.path("events.ndjson");
    source.run(&["log", "export", "--to", &file]).exits(0);
    let import = ["log", "import", "--file", &file];

    // A test run of a projection finds them in the file too.
    let script = source.path("mailer.js");
    fs::write(&script, SCRIPT).expect("written");
    let tested = source.run(&[
        "projection",
        "test",
        &script,
        "--events",
        &file,
        "-o",
        "json",
    ]);
    let folded = tested.exits(0).lines().remove(0);
    assert_eq!(folded["emitted"][0]["metadata"]["flow"], "f1");

    let copy = Node::start();
    copy.run(&import).exits(0);
    copy.run(&import).exits(0);
    assert_eq!(shown(&copy), shown(&source));
    assert_eq!(in_category(&copy, "account"), ["account:ACC-1"]);

    // A target with events cannot take them, and keeps its own only if that is explicit.
    let used = Node::start();
    append(&used, "order-1", json!({})).await;
    let with_new_times = [&import[..], &["--allow-new-times"]].concat();
    for arguments in [&import[..], &with_new_times[..]] {
        let rejected = used.run(arguments).exits(4);
        assert!(rejected.err.contains("ANN-2027"), "{rejected:#?}");
        assert!(rejected.err.contains("without flags"), "{rejected:#?}");
    }
    used.run(&["log", "conventions", "update"]).exits(0);
    let kept = used.run(&with_new_times).exits(0);
    assert!(kept.err.contains("keeps its own"), "{kept:#?}");
    assert_eq!(in_category(&used, "account:ACC"), ["account:ACC-1"]);
}
