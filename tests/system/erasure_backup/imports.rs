//! Imports from a source that still has what was erased in the target.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use serde_json::json;
use uuid::Uuid;

use super::{CHANGES_ACCOUNTS, MARKER, Site, read, serves_marker, wait_for_erasure};
use crate::support::signed_in::{run, run_with_input};
use crate::support::{CommandOutput, annals, eventually};

/// Returns a site that has imported two events of `user-1` and erased the second, and the path of the
/// source. That now also has a snapshot of both events, and an event of `user-2` with its snapshot.
fn erased_during_a_migration() -> (Site, String) {
    let event = |stream: &str, email: &str| {
        let id = Uuid::now_v7().to_string();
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
    site.node
        .run(&["log", "import", "--file", &source])
        .exits(0);
    site.erase(&["erasure", "create", "--event", "user-1@1"]);
    fs::write(&source, lines.concat()).expect("the source is written");
    (site, source)
}

#[test]
fn a_repeated_import_omits_the_snapshots_of_an_erased_event_and_explains_the_difference() {
    let (site, source) = erased_during_a_migration();
    let imported = site
        .node
        .run(&["log", "import", "--file", &source])
        .exits(4);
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
    let import = ["log", "import", "--append", "--file", &source];
    let stopped = site.node.run(&import).exits(2);
    assert!(
        stopped.err.contains("line 2") && stopped.err.contains("was erased"),
        "{stopped:#?}"
    );

    let rejected = site.path("rejected.ndjson");
    let skipping = [&import[..], &["--skip-rejected", &rejected]].concat();
    site.node.run(&skipping).exits(4);
    let skipped = fs::read_to_string(&rejected).expect("the file is written");
    assert!(
        skipped.contains("user-1") && !skipped.contains(MARKER),
        "{skipped}"
    );
    assert!(!serves_marker(&site.node));
    assert_eq!(read(&site.node, "user-2").len(), 1);
}

#[test]
fn another_stream_name_does_not_bring_an_erased_event_back() {
    let (site, source) = erased_during_a_migration();
    let rejected = site.path("rejected.ndjson");
    let import = [
        "log",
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

#[test]
fn an_erased_event_that_is_newer_than_the_restored_backup_is_not_imported() {
    let site = Site::without_accounts("a new audit entry would force new timestamps on the import");
    site.register("user-2", "bob@example.com");
    let (old, end) = site.back_up(&[]);
    site.register("user-1", MARKER);
    site.register("user-3", "carol@example.com");
    let source = site.path("source.ndjson");
    let after = end.to_string();
    site.node
        .run(&["log", "export", "--after-position", &after, "--to", &source])
        .exits(0);
    site.erase(&["erasure", "create", "user-1"]);
    let (newer, _) = site.back_up(&[]);

    // The second restore learns of the erasure only from a backup of the first.
    let of_first = site.path("backups-of-first");
    let first = site.restore("first", &["--backup", &old, "--erasures-from", &newer]);
    first
        .start()
        .run(&["backup", "create", "--to", &of_first])
        .exits(0);

    for (name, flags) in [
        ("newer", &["--backup", &old, "--erasures-from", &newer][..]),
        ("position", &["--to-position", &after]),
        (
            "second",
            &[
                "--backup",
                &old,
                "--erasures-from",
                &of_first,
                "--ignore-later-erasures",
            ],
        ),
    ] {
        let restore = site.restore(name, flags);
        assert_eq!(restore.report()["applied"]["unrestoredEvents"], 1, "{name}");
        let node = restore.start();
        let import = ["log", "import", "--file", &source];
        let stopped = node.run(&import).exits(2);
        assert!(stopped.err.contains("was erased"), "{name}: {stopped:#?}");

        // The record of the restore does not force new timestamps on the other events.
        let rejected = site.path(&format!("rejected-{name}.ndjson"));
        let imported = node
            .run(&[&import[..], &["--skip-rejected", &rejected]].concat())
            .exits(4);
        assert!(!serves_marker(&node), "{name}");
        assert_eq!(read(&node, "user-3").len(), 1, "{name}: {imported:#?}");
    }
}

#[test]
fn a_rejected_import_leaves_no_erased_content_in_the_raft_log() {
    let (site, source) = erased_during_a_migration();
    site.register("user-2", "someone-else@example.com");

    // A restored node has a data directory that can be searched.
    site.back_up(&[]);
    let restore = site.restore("node", &[]);
    let node = restore.start_without_marker();
    let erasures = node.run(&["erasure", "ls", "-o", "json"]).lines();
    let erasure = erasures[0]["id"].as_str().expect("an id");
    wait_for_erasure(&node, erasure);

    // The conflict in another stream rejects the batch that has the erased event.
    let rejected = node.run(&["log", "import", "--file", &source]).exits(4);
    assert!(rejected.err.contains("user-2"), "{rejected:#?}");
    wait_for_erasure(&node, erasure);
    assert_eq!(node.stop("TERM"), Some(0));
    run(&[
        "node",
        "verify",
        "--data",
        &restore.data,
        "--search",
        MARKER,
    ])
    .exits(0);
}

#[test]
fn an_import_rejects_an_event_with_the_id_of_one_that_was_erased_under_another_name() {
    let site = Site::new();
    let id = Uuid::now_v7().to_string();
    let line = json!({"stream": "old-1", "id": id, "type": "Noted", "data": {"email": MARKER}});
    let source = site.path("source.ndjson");
    fs::write(&source, format!("{line}\n")).expect("the source is written");
    let import = ["log", "import", "--file", &source];
    site.node
        .run(&[&import[..], &["--rename", "old-1=new-1"]].concat())
        .exits(0);
    site.erase(&["erasure", "create", "new-1"]);

    let error = site.node.run(&import).exits(2).err;
    assert!(
        error.contains(&id) && error.contains("--allow-erased-ids"),
        "{error}"
    );
    assert!(!serves_marker(&site.node));

    // The flag is for another event that happens to have the same id.
    site.node
        .run(&[&import[..], &["--allow-erased-ids"]].concat())
        .exits(0);
    assert_eq!(read(&site.node, "old-1").len(), 1);
}

/// Imports an event into `user-1` from a pipe, erases that stream, and then imports one with the given id
/// into `user-2`.
fn import_during_an_erasure(site: &Site, erased_id: Uuid, later_id: Uuid) -> CommandOutput {
    let mut import = annals()
        .args(["log", "import", "--file", "-", "--no-verify"])
        .args(["--state", &site.path("state.json")])
        .args(["--server", &site.node.admin_url()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut pipe = import.stdin.take().expect("a pipe");
    let mut send = |stream: &str, id: Uuid| {
        let line = json!({"stream": stream, "id": id, "type": "Noted", "data": {}});
        writeln!(pipe, "{line}").expect("the import reads its input");
    };

    send("user-1", erased_id);
    eventually("the first event is imported", || {
        let reading = site.node.run(&["stream", "read", "user-1"]);
        (reading.code == 0).then_some(())
    });
    site.erase(&["erasure", "create", "user-1"]);
    send("user-2", later_id);
    drop(pipe);
    CommandOutput::from_output(&import.wait_with_output().expect("the import ends"))
}

#[test]
fn an_import_fails_if_it_has_brought_back_an_event_that_was_erased_while_it_ran() {
    let site = Site::new();
    let id = Uuid::now_v7();
    let error = import_during_an_erasure(&site, id, id).exits(4).err;
    let position = &read(&site.node, "user-2")[0]["position"];
    let advice = format!("annals erasure create --event {position} ");
    assert!(error.contains(&advice), "{error}");

    // A resumed import also checks what the earlier run has written, which may have been killed.
    let state = site.path("state.json");
    let url = site.node.url();
    let resume = [
        "log", "import", "--file", "-", "--state", &state, "--resume", "--server", &url,
    ];
    let error = run_with_input(&resume, "").exits(4).err;
    assert!(error.contains(&advice), "{error}");
}

#[test]
fn the_erasure_of_other_events_does_not_fail_an_import() {
    let site = Site::new();
    import_during_an_erasure(&site, Uuid::now_v7(), Uuid::now_v7()).exits(0);
}

#[test]
fn an_erased_event_that_is_also_invalid_is_not_copied_to_the_file_of_skipped_events() {
    let (site, source) = erased_during_a_migration();
    let rejected = site.path("rejected.ndjson");

    // The events of `user-1` are invalid, because another stream takes its name.
    let import = [
        "log",
        "import",
        "--file",
        &source,
        "--rename",
        "other-1=user-1",
    ];
    site.node
        .run(&[&import[..], &["--skip-rejected", &rejected]].concat())
        .exits(4);
    let skipped = fs::read_to_string(&rejected).expect("the file is written");
    assert!(
        skipped.contains("first@example.com") && !skipped.contains(MARKER),
        "{skipped}"
    );
}

#[test]
fn an_invalid_line_with_the_id_of_an_erased_event_is_not_copied_to_the_file_of_skipped_events() {
    let (site, source) = erased_during_a_migration();
    let mut lines = String::new();
    for line in fs::read_to_string(&source).expect("it exists").lines() {
        let mut event: serde_json::Value = serde_json::from_str(line).expect("JSON");
        event["created"] = "1960-01-01T00:00:00Z".into();
        lines.push_str(&format!("{event}\n"));
    }
    fs::write(&source, lines).expect("the source is written");

    let rejected = site.path("rejected.ndjson");
    let import = [
        "log",
        "import",
        "--file",
        &source,
        "--skip-rejected",
        &rejected,
    ];
    site.node.run(&import).exits(4);
    let skipped = fs::read_to_string(&rejected).expect("the file is written");
    assert!(
        skipped.contains("bob@example.com") && !skipped.contains(MARKER),
        "{skipped}"
    );
}

#[test]
fn the_records_of_a_restore_do_not_conflict_with_an_import_of_the_old_cluster() {
    let site = Site::without_accounts(CHANGES_ACCOUNTS);
    site.register("user-1", "ada@example.com");
    site.back_up(&[]);
    site.register("user-2", "bob@example.com");
    let source = site.path("source.ndjson");
    site.node
        .run(&["log", "export", "--system", "--to", &source])
        .exits(0);

    let node = site.restore("node", &[]).start();
    node.run(&["log", "import", "--system", "--file", &source])
        .exits(0);
    assert_eq!(read(&node, "user-2").len(), 1);
}
