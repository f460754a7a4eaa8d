//! Imports from a source that still has what was erased in the target.

use std::fs;

use serde_json::json;

use crate::{MARKER, Site, read, serves_marker};

/// Returns a site that has imported two events of `user-1` and erased the second, and the path of the
/// source. That now also has a snapshot of both events, and an event of `user-2` with its snapshot.
fn erased_during_a_migration() -> (Site, String) {
    let event = |stream: &str, email: &str| {
        let id = uuid::Uuid::now_v7().to_string();
        json!({"stream": stream, "id": id, "type": "Noted", "data": {"email": email}})
    };
    let snapshot = |stream: &str, email: &str, through: u64| {
        let mut snapshot = event(&format!("$snapshot-state@{stream}"), email);
        snapshot["metadata"] = json!({ "$through": through });
        snapshot
    };
    let lines = [
        event("user-1", "first@example.com"),
        event("user-1", MARKER),
        snapshot("user-1", MARKER, 1),
        event("user-2", "bob@example.com"),
        snapshot("user-2", "bob@example.com", 0),
    ]
    .map(|line| format!("{line}\n"));

    let site = Site::new();
    let source = site.path("source.ndjson");
    fs::write(&source, lines[..2].concat()).expect("the source is written");
    site.node.run(&["import", "--file", &source]).exits(0);
    site.erase(&["event", "redact", "user-1@1"]);
    fs::write(&source, lines.concat()).expect("the source is written");
    (site, source)
}

#[test]
fn a_repeated_import_omits_the_snapshots_of_an_erased_event_and_explains_the_difference() {
    let (site, source) = erased_during_a_migration();
    let imported = site.node.run(&["import", "--file", &source]).exits(4);
    for warning in [
        "1 of the source's snapshots were omitted",
        "1 of the source's events were erased",
    ] {
        assert!(imported.err.contains(warning), "{imported:#?}");
    }
    assert!(!serves_marker(&site.node));
    assert_eq!(read(&site.node, "$snapshot-state@user-2").len(), 1);
}

#[test]
fn an_import_that_appends_rejects_an_erased_event() {
    let (site, source) = erased_during_a_migration();
    let import = ["import", "--append", "--file", &source];
    let stopped = site.node.run(&import).exits(2);
    assert!(
        stopped.err.contains("line 2") && stopped.err.contains("was erased"),
        "{stopped:#?}"
    );

    let rejected = site.path("rejected.ndjson");
    let skipping = [&import[..], &["--skip-rejected", &rejected]].concat();
    site.node.run(&skipping).exits(4);
    assert!(!serves_marker(&site.node));
    assert_eq!(read(&site.node, "user-2").len(), 1);
}

#[test]
fn another_stream_name_does_not_bring_an_erased_event_back() {
    let (site, source) = erased_during_a_migration();
    let rejected = site.path("rejected.ndjson");
    let import = [
        "import",
        "--file",
        &source,
        "--rename",
        "user-1=user-9",
        "--skip-rejected",
        &rejected,
    ];
    let imported = site.node.run(&import).exits(4);
    assert!(imported.err.contains("was erased"), "{imported:#?}");
    assert!(!serves_marker(&site.node));
    assert_eq!(read(&site.node, "user-9").len(), 1);
}
