//! The command line without a server: help, configuration, exit codes.

use crate::support::{annals, run};

#[test]
fn every_command_shows_two_examples() {
    let leaves = crate::support::commands();
    assert!(leaves.len() >= 20, "{:?}", leaves.keys());
    for (path, help) in leaves {
        let examples = help
            .split_once("Examples:")
            .unwrap_or_else(|| panic!("{path:?} has no examples"))
            .1;
        assert!(
            examples.matches("annals").count() >= 2,
            "{path:?}: {examples}"
        );
    }
}

#[test]
fn a_command_that_makes_no_sense_exits_with_2() {
    run(&["serve", "--nonsense"]).exits(2);
    run(&["stream", "append"]).exits(2);
    run(&["stream", "ls", "--server", "localhost:2113"]).exits(2);
    run(&["stream", "append", "s", "--type", "T", "--data", "{"]).exits(2);
}

#[test]
fn nobody_to_talk_to_exits_with_5() {
    let port = crate::support::free_ports(1);
    let ran = run(&[
        "stream",
        "read",
        "s",
        "--server",
        &crate::support::url(port),
    ])
    .exits(5);
    assert!(ran.err.contains("cannot connect"), "{}", ran.err);
}

#[test]
fn beyond_loopback_a_node_wants_to_be_told_so() {
    let ran = run(&["serve", "--listen", "0.0.0.0:1", "--node-address", "a:1"]).exits(2);
    assert!(
        ran.err.contains("--insecure") && ran.err.contains("without TLS"),
        "{}",
        ran.err
    );
}

#[test]
fn an_unknown_option_names_the_nearest_one() {
    let output = annals()
        .env("ANNALS_LISTN", "x")
        .args(["node", "config"])
        .output()
        .expect("runs");
    let ran = crate::support::CommandOutput::from_output(&output).exits(2);
    assert!(ran.err.contains("did you mean `listen`?"), "{}", ran.err);
}

#[test]
fn service_variables_of_kubernetes_are_no_options() {
    let output = annals()
        .env("ANNALS_SERVICE_HOST", "10.0.0.1")
        .env("ANNALS_PORT", "tcp://10.0.0.1:2113")
        .env("ANNALS_PORT_2113_TCP", "tcp://10.0.0.1:2113")
        .args(["node", "config"])
        .output()
        .expect("runs");
    crate::support::CommandOutput::from_output(&output).exits(0);
}

#[test]
fn a_variable_that_holds_a_password_is_no_option() {
    let explained = |name: &str| {
        crate::support::CommandOutput::from_output(
            &annals()
                .env(name, "secret")
                .args(["node", "config"])
                .output()
                .expect("runs"),
        )
    };
    for name in ["ANNALS_PASSWORD", "ANNALS_ADMIN_PASSWORD"] {
        explained(name).exits(0);
    }
    explained("ANNALS_PASSWORD_FILE").exits(2);
}

#[test]
fn explain_tells_where_each_value_came_from() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("annals.toml");
    std::fs::write(&file, "heartbeat_ms = 100\n").expect("written");
    let output = annals()
        .env("ANNALS_LOG", "debug")
        .args(["node", "config", "--file"])
        .arg(&file)
        .output()
        .expect("runs");
    let ran = crate::support::CommandOutput::from_output(&output).exits(0);
    assert!(
        ran.out
            .contains("log = \"debug\"    (environment ANNALS_LOG)"),
        "{}",
        ran.out
    );
    assert!(
        ran.out
            .contains(&format!("heartbeat_ms = 100    (file {})", file.display())),
        "{}",
        ran.out
    );
    assert!(
        ran.out.contains("memory_bytes = 671088640    (default)"),
        "{}",
        ran.out
    );
}

#[test]
fn the_metric_table_names_what_alerts_need() {
    let table = run(&["reference", "metrics"]).exits(0).out;
    for name in [
        "annals_raft_has_leader",
        "annals_log_fsync_duration_seconds",
        "annals_append_requests_total",
        "grpc_server_handled_total",
    ] {
        assert!(table.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn a_closed_standard_error_does_not_change_the_exit_code() {
    let directory = tempfile::tempdir().expect("a directory");
    let certificates = directory.path().to_str().expect("UTF-8");
    let with_unknown_option = "kurrentdb://127.0.0.1:1?tls=false&unknownOption=1";
    for arguments in [
        // An error, a warning before an error, and the messages of a command that succeeds.
        &["auth", "policy", "apply", "/no/such/file"][..],
        &["user", "revoke", "ann", "--server", with_unknown_option],
        &[
            "cluster",
            "certs",
            "--nodes",
            "127.0.0.1",
            "--out",
            certificates,
        ],
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let ran = annals().args(arguments).stderr(writer).output();
        let expected = if arguments[1] == "certs" { 0 } else { 2 };
        let code = ran.expect("the binary runs").status.code();
        assert_eq!(code, Some(expected), "{arguments:?}");
    }
}
