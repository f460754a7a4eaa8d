//! Accounts from `users_file`, and clients that read their password from a file.

use annals_client::{Client, Cursor, Expected, Item, NewEvent, Source};
use tempfile::TempDir;

use super::*;
use crate::support::{WAIT_TIMEOUT, get};

const ANN: (&str, &str) = ("ann", "canary-of-ann");

/// A users file that declares `ann`, and its password files.
struct Files(TempDir);

impl Files {
    /// `more` follows the table of `ann`.
    fn new(more: &str) -> Files {
        let files = Files(tempfile::tempdir().expect("a directory"));
        files.write("admin", ADMIN.1);
        files.write("ann", &format!("{}\n", ANN.1));
        files.declare(more);
        files
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, text: &str) {
        let part = self.0.path().join("part");
        fs::write(&part, text).expect("written");
        fs::rename(part, self.0.path().join(name)).expect("renamed");
    }

    fn declare(&self, more: &str) {
        let text = format!("[[user]]\nlogin = 'ann'\npassword_file = 'ann'\n{more}\n");
        self.write("users.toml", &text);
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Starts a cluster in which the first `with_file` of `count` nodes have the users file. The
    /// first node is the preferred leader.
    fn start(&self, count: u16, with_file: u16) -> Fixture {
        let mut names = vec![Some("users.toml"); with_file.into()];
        names.resize(count.into(), None);
        self.start_with(&names)
    }

    /// Starts a node for each entry of `names`, which is the name of its users file.
    fn start_with(&self, names: &[Option<&str>]) -> Fixture {
        let count = u16::try_from(names.len()).expect("a few");
        let mut cluster = TestCluster::new(count)
            .own_accounts()
            .options(&[&format!("admin_password_file={}", self.path("admin"))])
            .log_level("info,annals_access=trace,annals_log=trace");
        for (port, name) in cluster.ports().into_iter().zip(names) {
            let priority = u8::from(port == cluster.first());
            cluster.add_argument(port, &format!("--set=node_priority={priority}"));
            if let Some(name) = name {
                cluster.add_argument(port, &format!("--set=users_file={}", self.path(name)));
            }
        }
        Fixture::of(cluster.start())
    }
}

fn wait_for_gauge(nodes: &Fixture, line: &str) {
    eventually(line, || {
        let metrics = get(nodes.first, "/metrics").body;
        metrics.lines().any(|found| found == line).then_some(())
    });
}

/// Returns the number of changes that the users file has caused to the account `ann`.
fn changes_of_ann(nodes: &Fixture) -> usize {
    let entries = nodes.audited();
    let is_change =
        |entry: &&serde_json::Value| entry["who"] == "$users-file" && entry["on"] == "ann";
    entries.iter().filter(is_change).count()
}

fn wait_for_changes_of_ann(nodes: &Fixture, count: usize) {
    eventually("the account has changed", || {
        (changes_of_ann(nodes) >= count).then_some(())
    });
    assert_eq!(changes_of_ann(nodes), count);
}

#[test]
fn declared_accounts_follow_their_files() {
    let files = Files::new("");
    let nodes = files.start(1, 1);
    nodes.append(ANN, "s").exits(0);

    // No API changes a declared account.
    for arguments in [
        &["user", "disable", "ann"][..],
        &[
            "stream",
            "append",
            "$user-ann",
            "--type",
            "T",
            "--data",
            "{}",
        ],
        &["stream", "delete", "$user-ann", "--yes"],
    ] {
        let ran = nodes.run(Some(ADMIN), arguments);
        assert!(ran.code != 0 && ran.err.contains("users_file"), "{ran:?}");
    }

    // A new password replaces the old one.
    let rotated = ("ann", "canary-rotated");
    files.write("ann", rotated.1);
    wait_for_changes_of_ann(&nodes, 2);
    nodes.append(rotated, "s").exits(0);
    assert_ne!(nodes.append(ANN, "s").code, 0);

    // An invalid file changes nothing. Neither does the unchanged file when it returns.
    files.declare("disabled = true\npassword = 'canary-misplaced'");
    wait_for_gauge(&nodes, "annals_users_file_invalid 1");
    nodes.append(rotated, "s").exits(0);
    files.declare("");
    wait_for_gauge(&nodes, "annals_users_file_invalid 0");

    // An account that leaves the file is kept, and can be changed again.
    files.write(
        "users.toml",
        "[[user]]\nlogin = 'bob'\npassword_file = 'ann'",
    );
    eventually("the new file is applied", || {
        (nodes.run(Some(ADMIN), &["user", "show", "bob"]).code == 0).then_some(())
    });
    nodes.append(rotated, "s").exits(0);
    nodes.admin(&["user", "disable", "ann"]);
    assert_eq!(changes_of_ann(&nodes), 2);

    let log = nodes.cluster.logs();
    assert!(log.contains("the users file is invalid"), "{log}");
    assert!(!log.contains("canary"), "{log}");
}

#[test]
fn a_change_through_a_node_without_the_file_is_reverted() {
    let files = Files::new("");
    let nodes = files.start(3, 1);
    wait_for_changes_of_ann(&nodes, 1);
    let other = nodes.url(nodes.first + 1, Some(ADMIN)) + "&nodePreference=random";
    eventually("the other node knows the account", || {
        let ran = run(&["user", "disable", "ann", "--server", &other]);
        (ran.code == 0).then_some(())
    });
    wait_for_changes_of_ann(&nodes, 2);
    nodes.append(ANN, "s").exits(0);
}

#[test]
fn a_leader_with_an_invalid_file_does_not_undo_a_revocation() {
    let files = Files::new("");
    let nodes = files.start(3, 1);
    wait_for_changes_of_ann(&nodes, 1);
    files.write("users.toml", "garbage");
    wait_for_gauge(&nodes, "annals_users_file_invalid 1");

    let other = nodes.url(nodes.first + 1, Some(ADMIN)) + "&nodePreference=random";
    eventually("the other node knows the account", || {
        let ran = run(&["user", "disable", "ann", "--server", &other]);
        (ran.code == 0).then_some(())
    });

    // The leader compares the accounts once a second, so this gives it three opportunities.
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(changes_of_ann(&nodes), 1);

    // With a valid file, it applies the declaration again.
    files.declare("");
    wait_for_changes_of_ann(&nodes, 2);
}

/// Starts three nodes. The first leads and reads `users.toml`; the others read a copy, `late.toml`.
fn start_with_late_copy(files: &Files) -> Fixture {
    fs::copy(files.path("users.toml"), files.path("late.toml")).expect("copied");
    let nodes = files.start_with(&[Some("users.toml"), Some("late.toml"), Some("late.toml")]);
    wait_for_changes_of_ann(&nodes, 1);
    eventually("the first node leads", || {
        let status = nodes.run(None, &["cluster", "show", "-o", "json"]);
        (status.code == 0 && status.json()["leader"] == 1).then_some(())
    });
    nodes
}

/// Kills the first node, and waits until the new leader declines to change one account.
fn fail_over_to_late_copy(nodes: &mut Fixture) {
    nodes.cluster.kill(nodes.first);
    let survivors = [nodes.first + 1, nodes.first + 2];
    let has_blocked_account = |port: &u16| {
        let metrics = get(*port, "/metrics").body;
        let mut lines = metrics.lines();
        lines.any(|line| line == "annals_users_file_accounts_blocked 1")
    };
    nodes.first = eventually("the new leader leaves the account unchanged", || {
        survivors.into_iter().find(has_blocked_account)
    });
}

#[test]
fn a_new_leader_with_an_outdated_file_does_not_undo_a_revocation() {
    let files = Files::new("");
    let mut nodes = start_with_late_copy(&files);
    let enabled = fs::read_to_string(files.path("late.toml")).expect("readable");

    // The revocation reaches only the leader, which then fails.
    files.declare("disabled = true");
    wait_for_changes_of_ann(&nodes, 2);
    fail_over_to_late_copy(&mut nodes);
    assert_ne!(nodes.append(ANN, "s").code, 0);

    // An invalid file, an empty one and a change of another account do not make it current.
    files.write("late.toml", "garbage");
    wait_for_gauge(&nodes, "annals_users_file_invalid 1");
    files.write("late.toml", "");
    wait_for_gauge(&nodes, "annals_users_file_accounts_blocked 0");
    let with_bob = format!("{enabled}[[user]]\nlogin = 'bob'\npassword_file = 'ann'\n");
    files.write("late.toml", &with_bob);
    eventually("the new file is applied", || {
        (nodes.run(Some(ADMIN), &["user", "show", "bob"]).code == 0).then_some(())
    });
    assert_ne!(nodes.append(ANN, "s").code, 0);

    // A declaration that it reads after the revocation counts.
    files.write("late.toml", &format!("{enabled}full_name = 'Ann'\n"));
    wait_for_changes_of_ann(&nodes, 3);
    nodes.append(ANN, "s").exits(0);
}

#[test]
fn a_new_leader_with_an_outdated_file_does_not_recreate_a_deleted_account() {
    let files = Files::new("");
    let mut nodes = start_with_late_copy(&files);
    files.write(
        "users.toml",
        "[[user]]\nlogin = 'bob'\npassword_file = 'ann'",
    );
    eventually("the account can be deleted", || {
        let deleted = nodes.run(Some(ADMIN), &["user", "delete", "ann", "--yes"]);
        (deleted.code == 0).then_some(())
    });
    fail_over_to_late_copy(&mut nodes);
    assert_ne!(nodes.append(ANN, "s").code, 0);
}

/// A restored backup is in the same position: its accounts are older than the file.
#[test]
fn a_sole_voter_never_accepts_a_password_that_was_revoked_while_it_was_stopped() {
    let files = Files::new("");
    let mut nodes = files.start(1, 1);
    nodes.append(ANN, "s").exits(0);
    nodes.cluster.kill(nodes.first);

    // Accounts that come first in the file keep the leader busy.
    let mut text = String::new();
    for number in 0..20 {
        text += &format!("[[user]]\nlogin = 'user-{number}'\npassword_file = 'admin'\n");
    }
    text += "[[user]]\nlogin = 'ann'\npassword_file = 'ann'\n";
    files.write("users.toml", &text);
    let rotated = ("ann", "canary-rotated");
    files.write("ann", rotated.1);

    let _restarted = Serve::new(nodes.first, nodes.cluster.data(nodes.first))
        .set(&format!("users_file={}", files.path("users.toml")))
        .kill_on_drop()
        .spawn();
    crate::support::wait_listening(nodes.first);
    assert_ne!(nodes.append(ANN, "s").code, 0);
    wait_ready(nodes.first);
    nodes.append(rotated, "s").exits(0);
}

#[test]
fn the_users_file_does_not_lock_out_the_last_administrator() {
    let files = Files::new("groups = ['$admins']");
    let nodes = files.start(1, 1);
    nodes.run(Some(ANN), &["user", "disable", "admin"]).exits(0);

    files.declare("");
    wait_for_gauge(&nodes, "annals_users_file_accounts_blocked 1");
    nodes.run(Some(ANN), &["user", "enable", "admin"]).exits(0);
    wait_for_changes_of_ann(&nodes, 2);
    wait_for_gauge(&nodes, "annals_users_file_accounts_blocked 0");
    assert_ne!(nodes.run(Some(ANN), &["user", "ls"]).code, 0);
}

#[test]
fn a_node_does_not_start_with_an_invalid_users_file() {
    let files = Files::new("group = 'sales'");
    let option = format!("users_file={}", files.path("users.toml"));
    let listen = format!("127.0.0.1:{}", free_ports(1));
    let data = files.path("data");
    let ran = run(&[
        "serve", "--listen", &listen, "--data", &data, "--set", &option,
    ])
    .exits(2);
    assert!(ran.err.contains("line 4: unknown field `group`"), "{ran:?}");
}

#[test]
fn a_client_follows_its_password_file() {
    let files = Files::new("");
    let nodes = files.start(1, 1);
    let url = |name| {
        let path = files.path(name);
        format!(
            "kurrentdb://ann@127.0.0.1:{}?tls=false&passwordFile={path}",
            nodes.first
        )
    };
    let ran = run(&["user", "show", "ann", "--server", &url("missing")]);
    assert!(
        ran.code != 0 && ran.err.contains("cannot use passwordFile"),
        "{ran:?}"
    );

    // The clients have separate connections, so that each has to notice the rotation itself.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let writer = Client::from_connection_string(&url("ann")).expect("valid");
    let reader = Client::from_connection_string(&url("ann")).expect("valid");
    let append = || {
        let events = vec![NewEvent::new("T", true, "{}")];
        runtime
            .block_on(writer.append("s", Expected::Any, events))
            .expect("appended")
    };
    let source = Source::Stream {
        name: "s".to_owned(),
        from: Cursor::Start,
        resolve_links: false,
    };
    let mut subscription = runtime
        .block_on(reader.subscribe(source))
        .expect("subscribed");
    let mut next_revision = || {
        let next_event = async {
            loop {
                if let Item::Event(resolved) = subscription.next().await.expect("it continues") {
                    return resolved.event.expect("not a link").revision;
                }
            }
        };
        runtime
            .block_on(async { tokio::time::timeout(WAIT_TIMEOUT, next_event).await })
            .expect("an event")
    };
    append();
    assert_eq!(next_revision(), 0);

    let from_end = Source::Stream {
        name: "s".to_owned(),
        from: Cursor::End,
        resolve_links: false,
    };
    let mut without_position = runtime
        .block_on(
            Client::from_connection_string(&url("ann"))
                .expect("valid")
                .subscribe(from_end),
        )
        .expect("subscribed");

    files.write("ann", "rotated");
    wait_for_changes_of_ann(&nodes, 2);
    append();
    assert_eq!(next_revision(), 1);

    // This one had delivered nothing. It resumes where the end was, and not at the new end.
    let first_event = async {
        loop {
            if let Item::Event(resolved) = without_position.next().await.expect("it continues") {
                return resolved.event.expect("not a link").revision;
            }
        }
    };
    let revision = runtime
        .block_on(async { tokio::time::timeout(WAIT_TIMEOUT, first_event).await })
        .expect("an event");
    assert_eq!(revision, 1);
}

#[test]
fn declared_keys_exist_when_the_cluster_is_ready_and_rotate_with_their_files() {
    let generate = || run(&["user", "key", "generate"]).exits(0).out;
    let old = generate();
    let new = generate();
    let shop = |keys: &str| {
        format!(
            "[[user]]\nlogin = 'shop'\nservice = true\ndelegates = ['sales']\nkey_files = [{keys}]"
        )
    };
    let files = Files::new(&shop("'old'"));
    files.write("old", &old);
    files.write("new", &new);
    let nodes = files.start(1, 1);
    let with_old = ("shop", old.trim_end());
    let with_new = ("shop", new.trim_end());
    nodes.append(with_old, "s").exits(0);
    assert!(
        nodes
            .admin(&["user", "delegates", "shop"])
            .out
            .contains("sales")
    );
    let ran = nodes.run(Some(ADMIN), &["user", "key", "create", "shop"]);
    assert!(ran.code != 0 && ran.err.contains("users_file"), "{ran:?}");

    files.declare(&shop("'old', 'new'"));
    eventually("the new key works", || {
        (nodes.append(with_new, "s").code == 0).then_some(())
    });
    nodes.append(with_old, "s").exits(0);

    files.declare(&shop("'new'"));
    eventually("the old key is rejected", || {
        (nodes.append(with_old, "s").code != 0).then_some(())
    });
    nodes.append(with_new, "s").exits(0);

    // Each version of the file has caused one write.
    let entries = nodes.audited();
    let is_change =
        |entry: &&serde_json::Value| entry["who"] == "$users-file" && entry["on"] == "shop";
    assert_eq!(entries.iter().filter(is_change).count(), 3);
}
