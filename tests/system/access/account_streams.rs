//! Generic operations on the streams of accounts, of identity providers and of the audit trail.

use serde_json::json;

use super::*;

/// Creates a service account, and returns its key.
fn create_service(nodes: &Fixture, login: &str, group: &str) -> String {
    nodes.admin(&["user", "create", login, "--service", "--group", group]);
    let created = nodes.admin(&["user", "key", "create", login, "-o", "json"]);
    let secret = &created.json()["secret"];
    secret.as_str().expect("a string").to_owned()
}

fn assert_rejected(ran: &CommandOutput, message: &str) {
    assert!(ran.code != 0 && ran.err.contains(message), "{ran:#?}");
}

fn is_listed(nodes: &Fixture, login: &str) -> bool {
    let table = nodes.admin(&["user", "ls"]).out;
    let mut logins = table.lines().map(|row| row.split_whitespace().next());
    logins.any(|listed| listed == Some(login))
}

#[test]
fn metadata_and_deletions_neither_hide_nor_revive_an_account() {
    let nodes = Fixture::start(1, true);
    let live = create_service(&nodes, "live", "shop");
    let deleted = create_service(&nodes, "deleted", "shop");
    nodes.admin(&["user", "delete", "deleted", "--yes"]);

    for (stream, metadata, message) in [
        ("$user-deleted", "{}", "cannot have metadata"),
        ("$user-live", r#"{"$maxAge":1}"#, "cannot have metadata"),
        ("$users", r#"{"$maxCount":1}"#, "cannot be deleted"),
    ] {
        let set = ["stream", "meta", "set", stream, metadata, "--yes"];
        assert_rejected(&nodes.run(Some(ADMIN), &set), message);
    }
    for stream in ["$users", "$user-admin"] {
        let ran = nodes.run(Some(ADMIN), &["stream", "delete", stream, "--yes"]);
        assert_rejected(&ran, "annals user delete");
    }
    let acl = r#"{"$acl":{"$r":["shop"]}}"#;
    nodes.admin(&["stream", "meta", "set", "$users", acl, "--yes"]);

    nodes.append(("live", &live), "s").exits(0);
    assert_rejected(&nodes.append(("deleted", &deleted), "s"), "credentials");
}

#[test]
fn accounts_survive_imported_retention_and_a_scavenge() {
    let nodes = Fixture::start(1, true);
    let key = create_service(&nodes, "shop", "orders");
    nodes.append(("shop", &key), "s").exits(0);

    // Only an import can write such metadata. The account was written while the
    // clock of the log was held, so its events are decades old.
    let source = Running::dev(1, &[]);
    for stream in ["a", "b"] {
        let set = ["stream", "meta", "set", stream, r#"{"$maxAge":1}"#, "--yes"];
        source.run(&set).exits(0);
    }
    let exported = source.run(&["log", "export"]).exits(0).out;
    let renamed = exported
        .replace(r#""$$a""#, r#""$$$user-shop""#)
        .replace(r#""$$b""#, r#""$$$users""#);
    let file = nodes.cluster.path("metadata.ndjson");
    fs::write(&file, renamed).expect("written");
    let file = file.to_str().expect("UTF-8");
    nodes.admin(&[
        "log",
        "import",
        "--system",
        "--allow-new-times",
        "--file",
        file,
    ]);
    let metadata = nodes.admin(&["stream", "meta", "show", "$user-shop"]);
    assert!(metadata.out.contains("$maxAge"), "{metadata:#?}");
    nodes.admin(&["log", "scavenge", "start", "--wait"]);

    assert!(is_listed(&nodes, "shop"));
    nodes.append(("shop", &key), "s").exits(0);
    nodes.admin(&["user", "delete", "shop", "--yes"]);
    assert_rejected(&nodes.append(("shop", &key), "s"), "credentials");
}

#[test]
fn history_that_an_account_has_imported_can_be_read_as_of_a_time() {
    let nodes = Fixture::start(1, true);
    let key = create_service(&nodes, "shop", "orders");
    let mut lines = String::new();
    for hour in 1..=3 {
        let id = format!("00000000-0000-4000-8000-{hour:012}");
        let created = format!("2024-01-15T0{hour}:00:00Z");
        let line = json!({ "stream": "s", "id": id, "type": "T", "created": created });
        lines += &format!("{line}\n");
    }
    let file = nodes.cluster.path("history.ndjson");
    fs::write(&file, lines).expect("written");
    nodes.admin(&["log", "import", "--file", file.to_str().expect("UTF-8")]);

    for hour in 1..=3 {
        let time = format!("2024-01-15T0{hour}:30:00Z");
        let read = ["stream", "read", "s", "--at", &time, "-o", "json"];
        let ran = nodes.run(Some(("shop", &key)), &read).exits(0);
        assert_eq!(ran.lines().len(), hour, "{ran:#?}");
    }
}

#[test]
fn an_appended_account_is_listed_and_another_event_does_not_occupy_a_login() {
    let nodes = Fixture::start(1, true);
    let account = json!({
        "loginName": "eve", "fullName": "", "groups": [], "disabled": false, "hash": "",
    });
    for (stream, data) in [("$user-eve", account), ("$user-bob", json!({}))] {
        let data = data.to_string();
        nodes.admin(&[
            "stream", "append", stream, "--type", "$User", "--data", &data,
        ]);
    }
    assert!(is_listed(&nodes, "eve"));
    assert!(!is_listed(&nodes, "bob"));

    nodes.admin(&["user", "create", "bob", "--service"]);
    assert!(is_listed(&nodes, "bob"));
    let again = nodes.run(Some(ADMIN), &["user", "create", "eve", "--service"]);
    assert_rejected(&again, "already exists");
}

#[test]
fn a_key_redacts_no_account_and_changes_no_audit_entry() {
    let nodes = Fixture::start(1, true);
    let key = create_service(&nodes, "root", "$admins");
    let root = ("root", key.as_str());
    let redact = |who: (&str, &str), event: &str| {
        nodes.run(
            Some(who),
            &[
                "erasure", "create", "--event", event, "--reason", "test", "--yes",
            ],
        )
    };

    for event in ["$user-root@0", "$audit@0"] {
        assert_rejected(&redact(root, event), "an API key cannot change");
    }
    for arguments in [
        &["stream", "delete", "$audit", "--yes"][..],
        &[
            "stream",
            "meta",
            "set",
            "$audit",
            r#"{"$maxCount":1}"#,
            "--yes",
        ],
        &["stream", "append", "$audit", "--type", "T", "--data", "{}"],
    ] {
        assert_rejected(
            &nodes.run(Some(root), arguments),
            "an API key cannot change",
        );
    }
    nodes.append(root, "order-1").exits(0);
    redact(root, "order-1@0").exits(0);

    // An administrator with a password can erase an earlier state of an account, but not the list.
    assert_rejected(&redact(ADMIN, "$users@0"), "the server depends on it");
    redact(ADMIN, "$user-root@0").exits(0);
    nodes.append(root, "order-2").exits(0);
}
