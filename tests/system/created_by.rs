//! The author of an event on real nodes with authentication: every write path records it, no client
//! can choose it, every reader gets it, and it survives a restore and a catch-up.
//!
//! [`salt`] tests the other part of an event's origin.

mod nodes;
mod salt;
mod writes;

use std::fs;

use annals_client::{Query, Recorded};
use nodes::{ADMIN, ANN, Account, BOB, Fixture, OLGA, read, read_resolved, text};
use serde_json::{Value, json};
use writes::{FORGED, write_on_every_path};

use crate::support::{Serve, address, eventually, free_ports, run, run_with_input, wait_ready};

/// Returns the authors of the events of a stream.
fn authors_in<'a>(log: &'a [Recorded], stream: &str) -> Vec<Option<&'a str>> {
    let events = log.iter().filter(|event| event.stream == stream);
    events.map(|event| event.created_by.as_deref()).collect()
}

/// Checks the authors of what [`write_on_every_path`] has written.
#[track_caller]
fn assert_authors(log: &[Recorded]) {
    let ann = Some(ANN.login);
    let bob = Some(BOB.login);
    let admin = Some(ADMIN.login);
    let expected: [(&str, &[Option<&str>]); 14] = [
        ("append-1", &[ann]),
        ("batch-1", &[ann]),
        ("session-1", &[ann]),
        ("records-1", &[ann]),
        ("http-1", &[ann]),
        ("$$limited-1", &[bob]),
        ("deleted-1", &[ann]),
        ("$$deleted-1", &[bob]),
        ("tombstoned-1", &[ann, bob]),
        ("imported-1", &[admin]),
        ("emitted-1", &[Some("$projection:copier")]),
        ("$projections-copier", &[admin]),
        ("$persistentSubscriptionConfig", &[Some(OLGA.login)]),
        ("$user-olga", &[admin, admin]),
    ];
    for (stream, authors) in expected {
        assert_eq!(authors_in(log, stream), authors, "{stream}");
    }

    // The server creates the first account.
    assert_eq!(authors_in(log, "$user-admin"), [None]);

    let is_forged = |event: &&Recorded| event.created_by.as_deref() == Some(FORGED);
    assert_eq!(log.iter().find(is_forged), None);
}

#[tokio::test]
async fn every_write_through_a_follower_records_its_author_on_all_nodes() {
    let nodes = Fixture::start(3, &[]);
    write_on_every_path(&nodes, nodes.cluster.follower()).await;

    for port in nodes.cluster.ports() {
        assert_authors(&read(&ADMIN.client(port), Query::default()).await);
    }
    nodes.run(ADMIN, &["cluster", "hash"]);
}

#[tokio::test]
async fn authors_survive_a_restore_and_a_catch_up() {
    let nodes = Fixture::start(1, &[]);
    write_on_every_path(&nodes, nodes.cluster.first()).await;
    let original = read(&ADMIN.client(nodes.cluster.first()), Query::default()).await;
    assert_authors(&original);
    let backups = nodes.cluster.path("backups");
    nodes.run(ADMIN, &["backup", "create", "--to", text(&backups)]);

    let restored_port = free_ports(2);
    let data = nodes.cluster.path("restored");
    let restore = ["backup", "restore", "--from", text(&backups)];
    let node_address = address(restored_port);
    let target = ["--data", text(&data), "--node-address", &node_address];
    run(&[restore, target].concat()).exits(0);
    let _restored = Serve::new(restored_port, data)
        .own_accounts()
        .kill_on_drop()
        .start();

    // The Raft log of a restored cluster has none of these events, so a new node gets their records.
    let joined_port = restored_port + 1;
    let joining = Serve::new(joined_port, nodes.cluster.path("joined")).join([restored_port]);
    let _joined = joining.own_accounts().kill_on_drop().spawn();
    wait_ready(joined_port);

    for port in [restored_port, joined_port] {
        let log = read(&ADMIN.client(port), Query::default()).await;
        assert_eq!(log[..original.len()], original, "on {port}");
    }
}

#[tokio::test]
async fn the_command_line_and_the_http_api_return_the_author() {
    let nodes = Fixture::start(1, &[]);
    nodes.append(ANN, "order-1");
    nodes.append(BOB, "order-1");
    let authors = |events: &[Value]| -> Vec<Value> {
        let authors = events.iter().map(|event| event["createdBy"].clone());
        authors.collect()
    };
    let printed = |account: Account, command: &str| {
        let arguments: Vec<&str> = command.split(' ').collect();
        nodes.run(account, &arguments)
    };

    // Reads, subscriptions, consumer groups, scans and exports.
    printed(OLGA, "group create order-1 readers --from start");
    for command in [
        "stream read order-1 -o json",
        "stream read $ce-order --resolve-links -o json",
        "stream tail order-1 --from start --limit 2 -o json",
        "group consume order-1 readers --limit 2 -o json",
        "log read --category order -o json",
        "log export --prefix order-",
    ] {
        let events = printed(ADMIN, command).lines();
        assert_eq!(authors(&events), ["ann", "bob"], "{command}");
    }
    let of_bob = printed(ANN, "log read --created-by bob -o json").lines();
    assert_eq!(authors(&of_bob), ["bob"]);

    let table = printed(ANN, "stream read order-1").out;
    let rows: Vec<&str> = table.lines().collect();
    let column = rows[0].find("CREATED BY").expect("a column of authors");
    assert!(rows[1][column..].starts_with("ann "), "{table}");
    assert!(rows[2][column..].starts_with("bob "), "{table}");

    let csv = printed(ANN, "stream read order-1 -o csv").out;
    let author_fields = csv.lines().filter_map(|line| line.rsplit(',').nth(2));
    assert_eq!(Vec::from_iter(author_fields), ["created_by", "ann", "bob"]);

    for (path, expected) in [
        ("/api/streams/order-1", &["ann", "bob"][..]),
        ("/api/events?createdBy=ann", &["ann"]),
    ] {
        let page = ANN.http(nodes.cluster.first(), path, "").json();
        let events = page["events"].as_array().expect("a list");
        assert_eq!(authors(events), expected, "{path}");
    }
}

#[tokio::test]
async fn projections_see_the_author() {
    const SCRIPT: &str = "fromCategory('order').when({ T: (s, e) => ({ by: e.createdBy }) })";
    const INLINE: &str =
        r#"{"inline": {"category": "order", "on": {"T": {"by": {"set": "/createdBy"}}}}}"#;
    let nodes = Fixture::start(1, &[]);
    let server = ADMIN.url(nodes.cluster.first());
    nodes.append(ANN, "order-1");

    // The first event is folded from history, and the second one when it is appended.
    for (name, definition) in [("script", SCRIPT), ("inline", INLINE)] {
        let create = ["projection", "create", name, "--file", "-"];
        run_with_input(&[&create[..], &["--server", &server]].concat(), definition).exits(0);
    }
    for (author, next) in [(ANN, Some(BOB)), (BOB, None)] {
        for name in ["script", "inline"] {
            eventually(&format!("{name} has seen {}", author.login), || {
                let state = nodes.run(ADMIN, &["projection", "state", name]).json();
                (state == json!({ "by": author.login })).then_some(())
            });
        }
        if let Some(next) = next {
            nodes.append(next, "order-1");
        }
    }

    // A test run gets the authors from an export.
    let export = nodes.cluster.path("export.ndjson");
    fs::write(&export, nodes.run(ADMIN, &["log", "export"]).out).expect("written");
    let test = ["projection", "test", "-", "--events", text(&export)];
    let steps = run_with_input(&test, SCRIPT).exits(0).out;
    assert!(steps.contains(r#"{"by":"ann"}"#), "{steps}");
    assert!(steps.contains(r#"{"by":"bob"}"#), "{steps}");
}

#[tokio::test]
async fn a_link_does_not_pass_for_an_event_of_its_targets_author() {
    const SCRIPT: &str = "fromCategory('account').when({ $init: () => ({ by: [] }), \
                          T: (s, e) => { s.by.push([e.createdBy, e.link?.createdBy, \
                          e.link?.targetCreatedBy]) } })";
    let nodes = Fixture::start(1, &[]);
    nodes.append(ANN, "account-ann");
    let link = [
        "stream",
        "append",
        "account-bob",
        "--type",
        "$>",
        "--binary",
    ];
    nodes.run(BOB, &[&link[..], &["--data", "0@account-ann"]].concat());

    // As in a projection's link whose cause is not its target.
    let passed_on = ["--data", "0@account-ann", "--metadata", r#"{"$c":0}"#];
    nodes.run(BOB, &[&link[..], &passed_on].concat());

    // An index entry for a link resolves to the target of that link.
    let admin = ADMIN.client(nodes.cluster.first());
    let query = Query {
        stream: Some("$ce-account".to_owned()),
        resolve_links: true,
        ..Query::default()
    };
    let resolved = read_resolved(&admin, query).await;
    assert_eq!(resolved[0].written_link(), None);
    assert_eq!(resolved[0].sole_author(), Some("ann"));
    let link = resolved[1].written_link().expect("a link");
    assert_eq!(link.created_by.as_deref(), Some("bob"));
    assert_eq!(resolved[1].sole_author(), None);

    let server = ADMIN.url(nodes.cluster.first());
    let expected =
        json!({ "by": [["ann", null, null], [null, "bob", "ann"], [null, "bob", null]] });
    let create = ["projection", "create", "script", "--file", "-"];
    run_with_input(&[&create[..], &["--server", &server]].concat(), SCRIPT).exits(0);
    eventually("the projection has seen the link", || {
        let state = nodes.run(ADMIN, &["projection", "state", "script"]).json();
        (state == expected).then_some(())
    });

    let export = nodes.cluster.path("export.ndjson");
    fs::write(&export, nodes.run(ADMIN, &["log", "export"]).out).expect("written");
    let test = ["projection", "test", "-", "--events", text(&export)];
    let steps = run_with_input(&test, SCRIPT).exits(0).out;
    assert!(steps.contains(&expected.to_string()), "{steps}");
}

#[tokio::test]
async fn the_author_is_visible_only_together_with_the_content() {
    let nodes = Fixture::start(1, &[]);
    nodes.append(ANN, "secret-1");
    let link = ["stream", "append", "links", "--type", "$>", "--binary"];
    nodes.run(OLGA, &[&link[..], &["--data", "0@secret-1"]].concat());
    for (stream, reader) in [("secret-1", "ann"), ("$all", "bob")] {
        let metadata = json!({ "$acl": { "$r": reader } }).to_string();
        nodes.run(ADMIN, &["stream", "meta", "set", stream, &metadata]);
    }
    let of_stream = |stream: &str, resolve_links| Query {
        stream: Some(stream.to_owned()),
        resolve_links,
        ..Query::default()
    };

    // A link and its target each have their own author.
    let ann = ANN.client(nodes.cluster.first());
    let bob = BOB.client(nodes.cluster.first());
    for (client, target_author) in [(&ann, Some("ann")), (&bob, None)] {
        let resolved = read_resolved(client, of_stream("links", true)).await;
        let link = resolved[0].link.as_ref().expect("a link");
        assert_eq!(link.created_by.as_deref(), Some("olga"));
        let target = resolved[0].event.as_ref();
        let author = target.and_then(|target| target.created_by.as_deref());
        assert_eq!(author, target_author);
    }

    // Nobody has written an index entry.
    let entries = read(&ann, of_stream("$ce-secret", false)).await;
    assert_eq!(authors_in(&entries, "$ce-secret"), [None]);

    // A scan by author finds only what the caller may read.
    let by_ann = ["log", "read", "--created-by", "ann", "-o", "json"];
    assert_eq!(nodes.run(ANN, &by_ann).lines().len(), 1);
    assert_eq!(nodes.run(BOB, &by_ann).lines().len(), 0);

    // An export needs `$all`. If it is denied, it leaves nothing that looks like a result.
    let file = nodes.cluster.path("denied.ndjson");
    let server = ANN.url(nodes.cluster.first());
    let denied = run(&["log", "export", "--to", text(&file), "--server", &server]);
    assert_ne!(denied.code, 0, "{denied:#?}");
    assert!(!denied.err.contains("exported"), "{denied:#?}");
    assert!(!file.exists());

    // A reader of the log gets the events of accounts without their content.
    let log = read(&bob, Query::default()).await;
    assert_eq!(authors_in(&log, "$user-ann"), [None]);
    let log = read(&ADMIN.client(nodes.cluster.first()), Query::default()).await;
    assert_eq!(authors_in(&log, "$user-ann"), [Some("admin")]);
}

#[tokio::test]
async fn a_stub_has_no_author() {
    let mut nodes = Fixture::start(1, &[]);
    nodes.append(ANN, "order-1");
    nodes.append(BOB, "order-1");
    let keep_last = ["stream", "meta", "set", "order-1", r#"{"$maxCount":1}"#];
    nodes.run(ADMIN, &[&keep_last[..], &["--yes"]].concat());
    nodes.run(ADMIN, &["log", "scavenge", "start", "--wait"]);

    let dump = nodes.stop_and_verify().remove(0);
    let of_stream = dump.iter().filter(|line| line["stream"] == "order-1");
    let found: Vec<Value> = of_stream
        .map(|line| json!([line["reclaimed"], line["createdBy"]]))
        .collect();
    assert_eq!(found, [json!([true, null]), json!([null, "bob"])]);
}
