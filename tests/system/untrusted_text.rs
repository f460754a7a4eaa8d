//! Untrusted strings never reach a terminal or a log unescaped, and never determine how an error is
//! classified.

use annals_client::printable::is_unsafe;
use serde_json::{Value, json};

use crate::support::secure::Certs;
use crate::support::{CommandOutput, Running, run};

/// Sets the window's title, clears the screen in 7-bit and 8-bit form, and reverses the text after it.
const HOSTILE: &str = "\u{1b}]0;x\u{7}\u{1b}[2J\u{9b}2J\r\u{202e}marker";
/// Names of streams cannot have control characters.
const STREAM: &str = "order-\u{202e}marker";

#[track_caller]
fn assert_shown_safely(ran: &CommandOutput) {
    let printed = format!("{}{}", ran.out, ran.err);
    assert!(printed.contains("marker"), "{ran:#?}");
    assert!(
        !printed.replace(['\n', '\t'], " ").contains(is_unsafe),
        "{ran:#?}"
    );
}

#[test]
fn commands_escape_names_events_and_errors() {
    let node = Running::dev(1, &[]);
    let data = json!({ "note": HOSTILE }).to_string();
    let event_type = format!("{HOSTILE}\nforged row");
    assert_shown_safely(
        &node
            .run(&[
                "stream",
                "append",
                STREAM,
                "--type",
                &event_type,
                "--data",
                &data,
            ])
            .exits(0),
    );
    node.run(&["stream", "meta", "set", STREAM, &data]).exits(0);
    node.run(&["group", "create", STREAM, "group"]).exits(0);

    let listings: [&[&str]; 5] = [
        &["stream", "read", STREAM],
        &["stream", "ls"],
        &["stream", "meta", "show", STREAM],
        &["log", "read"],
        &["group", "ls"],
    ];
    for command in listings {
        assert_shown_safely(&node.run(command).exits(0));
        assert_shown_safely(&node.run(&[command, &["-o", "json"]].concat()).exits(0));
    }

    // An event is one row, and its JSON has the original values.
    assert_eq!(node.run(&["stream", "read", STREAM]).out.lines().count(), 2);
    let event: Value = node.run(&["stream", "read", STREAM, "-o", "json"]).json();
    assert_eq!(event["type"], event_type);
    assert_eq!(event["data"]["note"], HOSTILE);

    // An event gets into the error of a script.
    let script = tempfile::NamedTempFile::new().expect("a temporary file");
    let source = "fromCategory('order').when({$any: (s, e) => { throw new Error(e.data.note); }})";
    std::fs::write(script.path(), source).expect("it is written");
    assert_shown_safely(
        &node
            .run(&[
                "projection",
                "query",
                "--file",
                &script.path().to_string_lossy(),
            ])
            .exits(1),
    );
}

#[test]
fn erasures_and_holds_escape_names_and_reasons() {
    let node = Running::dev(1, &[]);
    node.run(&["stream", "append", STREAM, "--type", HOSTILE])
        .exits(0);
    let erase = ["erasure", "create", STREAM, "--reason", HOSTILE];

    // The preview goes to standard error before a confirmation, and to standard output in a dry run.
    assert_shown_safely(&node.run(&erase).exits(2));
    let commands: [&[&str]; 5] = [
        &[&erase[..], &["--dry-run"]].concat(),
        &[&erase[..], &["--yes"]].concat(),
        &["erasure", "ls"],
        &[
            "hold", "create", STREAM, "--prefix", STREAM, "--reason", HOSTILE,
        ],
        &["hold", "ls"],
    ];
    for command in commands {
        assert_shown_safely(&node.run(command).exits(0));
    }
}

#[test]
fn an_invalid_connection_string_is_rejected_without_its_password() {
    for server in [
        "admin:hunter2@localhost:2113",
        "kurrentdb://admin:hunter2?x@localhost",
    ] {
        let ran = run(&["stream", "ls", "--server", server]).exits(2);
        assert!(!ran.err.contains("hunter2"), "{}", ran.err);
    }
}

#[test]
fn a_name_in_the_text_of_an_error_does_not_change_its_code() {
    let node = Running::dev(1, &[]);
    for name in ["ANN-2010", "ANN-2012", "this port requires TLS"] {
        let ran = node.run(&["group", "show", name, "group"]).exits(3);
        assert!(ran.err.starts_with("error[ANN-2004]: "), "{}", ran.err);
    }
}

#[test]
fn a_client_with_tls_is_told_that_the_server_has_none() {
    let node = Running::dev(1, &[]);
    let ran = run(&[
        "stream",
        "ls",
        "--server",
        &node.url().replace("tls=false", "tls=true"),
    ])
    .exits(5);
    assert!(ran.err.contains("add tls=false"), "{}", ran.err);
}

#[test]
fn a_client_is_told_what_it_lacks_for_a_server_with_tls() {
    let certs = Certs::new("127.0.0.1", "admin");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = crate::support::secure::one(&certs, directory.path());

    let in_clear_text = node.run(&["stream", "ls"]);
    assert!(
        in_clear_text.err.starts_with("error[ANN-1005]: "),
        "{in_clear_text:#?}"
    );
    let without_ca = run(&[
        "stream",
        "ls",
        "--server",
        &node.url().replace("tls=false", "tls=true"),
    ])
    .exits(5);
    assert!(without_ca.err.contains("set tlsCaFile"), "{without_ca:#?}");
}
