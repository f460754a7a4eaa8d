//! An import preserves the timestamps of its events, or fails before it writes anything.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::node::Node;
use crate::support::signed_in::run_with_input;
use crate::support::{CommandOutput, TestCluster, eventually, run};

const PASSWORD: &str = "first-password";

fn line(number: u32, created: &str) -> String {
    let id = format!("00000000-0000-4000-8000-{number:012}");
    format!(
        "{}\n",
        json!({ "stream": "old-1", "id": id, "type": "Added", "data": {}, "created": created })
    )
}

fn days(read: CommandOutput) -> Vec<String> {
    let day = |event: &Value| event["created"].as_str().expect("a time")[..10].to_owned();
    read.exits(0).lines().iter().map(day).collect()
}

#[test]
fn the_events_of_the_server_do_not_cost_a_migration_its_times() {
    let cluster = TestCluster::new(3)
        .log_level("error")
        .admin_password(PASSWORD)
        .start();
    let path = |name: &str| cluster.path(name).display().to_string();
    let url = |password: &str| cluster.url_as(cluster.first(), ("admin", password));
    let server = url(PASSWORD);
    let admin = |arguments: &[&str]| run(&[arguments, &["--server", &server]].concat());
    let with_input = |arguments: &[&str], input| {
        run_with_input(&[arguments, &["--server", &server]].concat(), input)
    };
    eventually("the administrator exists", || {
        (admin(&["user", "ls"]).code == 0).then_some(())
    });

    // The history has imported events before and after everything that the server writes on its own.
    let bank = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/bank/history.ndjson");
    let report = admin(&[
        "log",
        "import",
        "--file",
        bank.to_str().expect("UTF-8"),
        "-o",
        "json",
    ])
    .exits(0)
    .json();
    assert_eq!(report["timesKept"], true, "{report}");
    assert_eq!(
        days(admin(&["stream", "read", "account-ACC-001", "-o", "json"]))[0],
        "2023-12-28"
    );

    with_input(
        &["user", "create", "ada", "--password-stdin"],
        "a-long-password",
    )
    .exits(0);
    assert_ne!(run(&["user", "ls", "--server", &url("wrong")]).code, 0);
    admin(&["group", "create", "account-ACC-001", "readers"]).exits(0);
    let script = "fromCategory('account').when({ $any(s, e) { linkTo('copies', e); } })";
    with_input(
        &["projection", "create", "p", "--emit", "--file", "-"],
        script,
    )
    .exits(0);
    eventually("the projection has emitted", || {
        (admin(&["stream", "read", "copies"]).code == 0).then_some(())
    });
    admin(&["log", "scavenge", "start", "--wait"]).exits(0);
    admin(&["backup", "create", "--to", &path("backups")]).exits(0);

    fs::write(path("more"), line(1, "2025-01-01T00:00:00Z")).expect("written");
    admin(&["log", "import", "--file", &path("more")]).exits(0);
    assert_eq!(
        days(admin(&["stream", "read", "old-1", "-o", "json"])),
        ["2025-01-01"]
    );
    let all = days(admin(&["log", "read", "-o", "json"]));
    assert!(all.is_sorted(), "times never go back: {all:?}");
    let version = admin(&["projection", "versions", "p", "-o", "json"])
        .exits(0)
        .json();
    assert!(
        version["created"].as_str() > Some("2026"),
        "a script has the time at which it was saved: {version}"
    );

    // From the first event of an application on, all events have the present time.
    admin(&["stream", "append", "new-1", "--type", "T"]).exits(0);
    admin(&["backup", "create", "--to", &path("backups")]).exits(0);
    let backups = days(admin(&["stream", "read", "$backups", "-o", "json"]));
    assert!(backups[1].as_str() > "2026", "{backups:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_import_that_would_lose_times_writes_nothing_unless_that_is_allowed() {
    let node = Node::start();
    let file = node.path("events");
    let import = |lines: &str, more: &[&str]| {
        fs::write(&file, lines).expect("written");
        node.run(&[&["log", "import", "--file", &file], more].concat())
    };
    let assert_nothing_written = |ran: CommandOutput, reason: &str| {
        assert!(
            ran.code == 4 && ran.err.contains(reason) && ran.err.contains("--allow-new-times"),
            "{ran:#?}"
        );
        node.run(&["stream", "read", "old-1"]).exits(3);
    };

    // The bad line comes after more than one batch.
    let ordered: String = (1..=600)
        .map(|number| line(number, "2024-01-01T00:00:00Z"))
        .collect();
    assert_nothing_written(
        import(&(ordered.clone() + &line(601, "2023-01-01T00:00:00Z")), &[]),
        "line 601",
    );
    assert_nothing_written(
        import(&(ordered.clone() + &line(601, "2999-01-01T00:00:00Z")), &[]),
        "in the future",
    );

    node.append("new-1", &[1]).await;
    assert_nothing_written(import(&ordered, &[]), "the log contains a later event");
    let piped = run_with_input(
        &[
            "log",
            "import",
            "--file",
            "-",
            "--server",
            &node.running.url(),
        ],
        &line(1, "2024-01-01T00:00:00Z"),
    );
    assert_nothing_written(piped, "the log contains a later event");

    let report = import(&ordered, &["--allow-new-times", "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(
        (&report["events"], &report["timesKept"]),
        (&json!(600), &json!(false))
    );
    // Events that are there already lose nothing.
    import(&ordered, &[]).exits(0);
}
