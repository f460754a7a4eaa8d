//! The backups that the report of an erasure lists.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{CHANGES_ACCOUNTS, MARKER, Site, listed_backups, read, state, wait_for_erasure};
use crate::support::signed_in::run_with_input;
use crate::support::{CommandOutput, Running, eventually};

/// Runs the job of an erasure again, and returns its final report.
fn retry(node: &Running, id: &str, more: &[&str]) -> Value {
    node.run(&[&["erasure", "retry", id, "--yes"], more].concat())
        .exits(0);
    wait_for_erasure(node, id)
}

fn confirm(node: &Running, id: &str, rows: &[&str]) -> CommandOutput {
    node.run(
        &[
            &["erasure", "confirm", id, "--reason", "gone", "--yes"],
            rows,
        ]
        .concat(),
    )
}

#[test]
fn a_report_is_done_after_the_earlier_backups_are_confirmed_or_have_expired() {
    let site = Site::new();
    site.register("user-1", MARKER);
    site.register("user-2", "bob@example.com");
    let (first, _) = site.back_up(&[]);
    let (second, _) = site.back_up(&["--retention", "30d"]);
    site.back_up(&["--retention", "1s"]);
    let id = site.erase(&["erasure", "create", "--event", "user-1@0"]);
    let status = |id: &str| site.node.run(&["erasure", "show", id, "-o", "json"]);
    let first_row = format!("backup:{first}");
    let second_row = format!("backup:{second}");
    eventually("the third backup has expired", || {
        status(&id).out.contains("retention ended").then_some(())
    });

    // One unknown row rejects the whole command.
    let rejected = confirm(&site.node, &id, &[&first_row, "unknown"]).exits(3);
    assert!(rejected.err.contains(&second_row), "{rejected:?}");
    let report = status(&id).exits(6).json();
    assert_eq!(listed_backups(&report), [second.as_str(), first.as_str()]);
    assert!(report["completedAt"].is_null(), "{report}");

    confirm(&site.node, &id, &[&first_row]).exits(0);
    assert_eq!(
        listed_backups(&status(&id).exits(6).json()),
        [second.as_str()]
    );

    // A row can be confirmed twice, and that does not move the time of the completion.
    confirm(&site.node, &id, &[&first_row, &second_row]).exits(0);
    let report = status(&id).exits(0).json();
    assert_eq!(
        report.to_string().matches("Confirmed").count(),
        2,
        "{report}"
    );
    assert!(report["completedAt"].is_string(), "{report}");
    confirm(&site.node, &id, &["backup"]).exits(0);
    assert_eq!(
        status(&id).exits(0).json()["completedAt"],
        report["completedAt"]
    );

    // The confirmations hold after a retry, which is completed again, and for a later erasure.
    let retried = retry(&site.node, &id, &[]);
    assert!(
        retried["completedAt"].as_str() > report["completedAt"].as_str(),
        "{retried}"
    );
    let later = site.erase(&["erasure", "create", "--event", "user-2@0"]);
    status(&later).exits(0);
}

#[test]
fn an_erasure_keeps_the_time_of_its_request_through_restores_and_retries() {
    let site = Site::new();
    site.register("user-1", MARKER);
    let (old, _) = site.back_up(&[]);
    let id = site.erase(&["erasure", "create", "--event", "user-1@0"]);
    let requested_at = wait_for_erasure(&site.node, &id)["requestedAt"].clone();
    assert!(requested_at.is_string());
    let (new, _) = site.back_up(&[]);

    let restore = site.restore("first", &["--backup", &old, "--erasures-from", &new]);
    let first = restore.start_without_marker();
    assert_eq!(wait_for_erasure(&first, &id)["requestedAt"], requested_at);
    assert_eq!(retry(&first, &id, &[])["requestedAt"], requested_at);

    // The next restore takes the erasure from the restored cluster.
    let newer = site.path("newer");
    first.run(&["backup", "create", "--to", &newer]).exits(0);
    let restore = site.restore("second", &["--backup", &old, "--erasures-from", &newer]);
    let second = restore.start_without_marker();
    assert_eq!(wait_for_erasure(&second, &id)["requestedAt"], requested_at);
}

#[test]
fn a_retry_lists_a_later_backup_only_if_it_redacts_more() {
    let site = Site::new();
    site.register("user-1", MARKER);
    site.register("user-2", "bob@example.com");
    let (old, _) = site.back_up(&[]);
    let id = site.erase(&["erasure", "create", "--event", "user-1@0"]);

    // The redactions of another erasure do not count.
    let (clean, _) = site.back_up(&[]);
    site.erase(&["erasure", "create", "--event", "user-2@0"]);
    assert_eq!(listed_backups(&retry(&site.node, &id, &[])), [old.as_str()]);

    // A copy that the first run did not find is in the next backup.
    let script = "fromCategory('user').foreachStream().when({ \
                  Registered(s, e) { emit('copies', 'Copied', e.body); } })";
    let server = site.node.url();
    let create = [
        "projection",
        "create",
        "copier",
        "--emit",
        "--file",
        "-",
        "--server",
        &server,
    ];
    run_with_input(&create, script).exits(0);
    site.register("user-3", MARKER);
    eventually("the copy is emitted", || read(&site.node, "copies").pop());
    let hold = [
        "hold", "create", "case", "--stream", "copies", "--reason", "a case",
    ];
    site.node.run(&hold).exits(0);
    let held = site.erase(&["erasure", "create", "--event", "user-3@0", "--emitted"]);
    let (with_copy, _) = site.back_up(&[]);
    site.node.run(&["hold", "delete", "case", "--yes"]).exits(0);
    assert_eq!(listed_backups(&retry(&site.node, &held, &[])), [with_copy]);

    let listed = listed_backups(&retry(&site.node, &id, &[]));
    assert!(!listed.contains(&clean), "{listed:?}");
}

/// Returns a site with a projection that has the marker in its only state.
fn site_with_a_state_that_needs_a_rebuild() -> Site {
    let site = Site::new();
    let script = "fromCategory('user').when({ Registered(s, e) { s.email = e.body.email; } })";
    let server = site.node.url();
    let create = [
        "projection",
        "create",
        "latest",
        "--file",
        "-",
        "--server",
        &server,
    ];
    run_with_input(&create, script).exits(0);
    site.register("user-1", MARKER);
    eventually("the projection has the marker", || {
        (state(&site.node, "latest", "")?["email"] == MARKER).then_some(())
    });
    site
}

#[test]
fn later_backups_are_listed_while_a_projection_keeps_the_content() {
    let site = site_with_a_state_that_needs_a_rebuild();
    let id = site.erase(&["erasure", "create", "--event", "user-1@0"]);
    let (with_state, _) = site.back_up(&[]);
    let report = wait_for_erasure(&site.node, &id);
    assert_eq!(listed_backups(&report), [with_state.as_str()]);

    retry(&site.node, &id, &["--rebuild"]);
    site.back_up(&[]);
    let report = wait_for_erasure(&site.node, &id);
    assert_eq!(listed_backups(&report), [with_state]);
}

#[test]
fn a_backup_after_the_confirmation_of_a_projection_does_not_open_the_report() {
    let site = site_with_a_state_that_needs_a_rebuild();
    let id = site.erase(&["erasure", "create", "--event", "user-1@0"]);
    let (earlier, _) = site.back_up(&[]);
    confirm(&site.node, &id, &["projection-states:latest"]).exits(0);
    site.back_up(&[]);

    // A retry finds the same, so the row stays closed.
    let report = retry(&site.node, &id, &[]);
    assert_eq!(listed_backups(&report), [earlier]);
    confirm(&site.node, &id, &["backup"]).exits(0);
    site.node.run(&["erasure", "show", &id]).exits(0);
}

#[test]
fn a_restored_cluster_lists_the_backups_of_the_old_one() {
    let site = Site::new();
    site.register("user-1", MARKER);
    let (first, end) = site.back_up(&[]);
    site.register("user-2", "bob@example.com");
    let (later, _) = site.back_up(&[]);

    let backups_with = |node: &Running, stream: &str| {
        let erase = [
            "erasure", "create", stream, "--reason", "r", "--yes", "--wait", "-o", "json",
        ];
        BTreeSet::from_iter(listed_backups(&node.run(&erase).exits(6).json()))
    };
    let register = |node: &Running, stream: &str| {
        let append = ["stream", "append", stream, "--server", &node.url()];
        run_with_input(&append, r#"{"type": "Registered"}"#).exits(0);
    };

    // Each backup is listed for its own events, and neither for a new one.
    let node = site.restore("latest", &[]).start();
    register(&node, "user-3");
    assert_eq!(backups_with(&node, "user-1"), [first, later.clone()].into());
    assert_eq!(backups_with(&node, "user-2"), [later.clone()].into());
    assert_eq!(backups_with(&node, "user-3"), [].into());

    // If a part of the old log was not restored, a new event may have been imported from there.
    let node = site
        .restore("position", &["--to-position", &end.to_string()])
        .start();
    register(&node, "user-2");
    assert_eq!(backups_with(&node, "user-2"), [later].into());
}

#[test]
fn a_restored_cluster_lists_the_nodes_of_the_old_one_until_they_are_confirmed() {
    let site = Site::new();
    site.register("user-1", MARKER);
    let (backup, _) = site.back_up(&[]);
    let status = site.node.run(&["cluster", "show", "-o", "json"]).json();
    let old_cluster = status["cluster"].as_str().expect("an id");
    let row = format!("former-cluster:{old_cluster}");

    let node = site.restore("node", &[]).start();
    let erase = |stream: &str, flag: &str| {
        node.run(&[
            "erasure", "create", stream, "--reason", "r", "--yes", flag, "-o", "json",
        ])
    };
    let preview = erase("user-1", "--dry-run").exits(0).out;
    assert!(preview.contains(&row), "{preview}");
    let report = erase("user-1", "--wait").exits(6).json();
    assert!(report.to_string().contains(&row), "{report}");

    // A routine cleanup does not cover the old cluster.
    let id = report["id"].as_str().expect("an id");
    confirm(&node, id, &[&format!("backup:{backup}"), "node-files"]).exits(0);
    node.run(&["erasure", "show", id]).exits(6);

    confirm(&node, id, &[&row]).exits(0);
    node.run(&["erasure", "show", id]).exits(0);
}

#[test]
fn a_restored_cluster_lists_a_later_backup_from_before_the_erasure_but_none_from_after_it() {
    let site = Site::new();
    site.register("user-1", "first@example.com");
    let (first, _) = site.back_up(&[]);
    site.register("user-1", MARKER);
    let (later, _) = site.back_up(&[]);
    let id = site.erase(&["erasure", "create", "user-1"]);
    let (clean, _) = site.back_up(&[]);

    let restore = site.restore("node", &["--backup", &first, "--erasures-from", &clean]);
    let listed = listed_backups(&wait_for_erasure(&restore.start(), &id));
    assert_eq!(BTreeSet::from_iter(listed), [first, later].into());
}

#[test]
fn a_restored_cluster_lists_the_backups_and_the_nodes_of_an_earlier_restore() {
    let site = Site::new();
    site.register("user-1", MARKER);
    let (original, _) = site.back_up(&[]);
    let first = site.restore("first", &[]).start();
    let create = [
        "backup",
        "create",
        "--to",
        &site.path("backups"),
        "-o",
        "json",
    ];
    let of_first = first.run(&create).exits(0).json()["backup"].clone();

    let second = site.restore("second", &["--backup", &original]).start();
    let preview = ["erasure", "create", "user-1", "--reason", "r", "--dry-run"];
    let preview = second.run(&preview).exits(0).out;
    let of_first = of_first.as_str().expect("an id");
    assert!(preview.contains(of_first), "{preview}");
    let status = first.run(&["cluster", "show", "-o", "json"]).json();
    let first_cluster = status["cluster"].as_str().expect("an id");
    assert!(preview.contains(first_cluster), "{preview}");
}

#[test]
fn a_restored_cluster_lists_its_source_if_a_projection_state_there_has_the_content() {
    let site = site_with_a_state_that_needs_a_rebuild();
    let id = site.erase(&["erasure", "create", "--event", "user-1@0"]);
    let (source, _) = site.back_up(&[]);

    let node = site.restore("node", &[]).start();
    assert_eq!(listed_backups(&retry(&node, &id, &["--rebuild"])), [source]);
}

#[test]
fn a_restore_names_the_accounts_whose_later_changes_it_undoes() {
    let site = Site::without_accounts(CHANGES_ACCOUNTS);
    let create = |login| {
        let command = ["user", "create", login, "--service"];
        site.node.run(&command).exits(0);
    };
    for login in ["kept", "disabled", "deleted"] {
        create(login);
    }
    let (old, end) = site.back_up(&[]);
    site.node.run(&["user", "disable", "disabled"]).exits(0);
    site.node
        .run(&["user", "delete", "deleted", "--yes"])
        .exits(0);
    create("new");
    let (newer, _) = site.back_up(&[]);

    let named = "accounts or their API keys: \"deleted\", \"disabled\"\n";
    let end = end.to_string();
    for (name, flags, is_named) in [
        ("position", &["--to-position", &end][..], true),
        (
            "newer",
            &["--backup", &old, "--erasures-from", &newer],
            true,
        ),
        ("latest", &[], false),
    ] {
        let restore = site.restore(name, flags);
        restore.report();
        let warnings = &restore.ran.err;
        assert_eq!(warnings.contains(named), is_named, "{name}: {warnings}");
        assert!(warnings.contains("are valid again"), "{name}: {warnings}");
    }
}
