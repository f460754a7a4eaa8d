//! Logs and metrics of a running node.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::{Running, Serve, annals, eventually, free_ports, get, http, signal};

fn messages(lines: &[Value]) -> Vec<&str> {
    lines
        .iter()
        .filter_map(|line| line["message"].as_str())
        .collect()
}

/// Returns the value of a series without labels.
fn metric(port: u16, name: &str) -> f64 {
    let text = get(port, "/metrics").body;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {name}"))
        .parse()
        .expect("a number")
}

#[test]
fn the_log_is_read_and_changed_from_afar() {
    let node = Running::dev(1, &["--log", "info"]);
    let level = node
        .run(&["node", "log-level", "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(
        level,
        json!({ "node": 1, "level": "info", "configured": "info", "ends": null })
    );
    let lines = node
        .run(&["node", "logs", "--last", "0", "-o", "json"])
        .exits(0)
        .lines();
    assert!(messages(&lines).contains(&"listening"), "{lines:#?}");
    let numbers: Vec<_> = lines
        .iter()
        .filter_map(|line| line["number"].as_u64())
        .collect();
    assert_eq!(numbers, (1..=lines.len() as u64).collect::<Vec<_>>());

    let level = node
        .run(&[
            "node",
            "log-level",
            "raft=debug",
            "--for",
            "1h",
            "-o",
            "json",
        ])
        .exits(0)
        .json();
    assert_eq!(
        (&level["level"], &level["configured"]),
        (&json!("raft=debug"), &json!("info"))
    );
    assert!(level["ends"].is_string(), "{level}");
    assert!((metric(node.port, "annals_log_level_temporary") - 1.0).abs() < 0.1);
    let told = node.run(&["node", "log-level"]).exits(0).out;
    assert!(
        told.contains("raft=debug until ") && told.contains("then info as configured"),
        "{told}"
    );

    for wrong in [
        ["log-level", "debgu"],
        ["log-level", "raft=loud"],
        ["logs", "--level=loud"],
    ] {
        let ran = node.run(&[&["node"], wrong.as_slice()].concat()).exits(1);
        assert!(ran.err.contains("level"), "{ran:?}");
    }
    node.run(&["node", "log-level", "debug", "--for", "25h"])
        .exits(1);
    node.run(&["node", "log-level", "--reset"]).exits(0);
    let told = node.run(&["node", "log-level"]).exits(0).out;
    assert_eq!(told.trim(), "node 1 logs info, as configured");
    assert!(metric(node.port, "annals_log_level_temporary").abs() < 0.1);
    let warnings = node
        .run(&[
            "node", "logs", "--level", "warn", "--last", "0", "-o", "json",
        ])
        .exits(0)
        .lines();
    assert!(
        warnings.iter().all(|line| line["level"] != "info"),
        "{warnings:#?}"
    );
}

#[test]
fn new_lines_are_printed_as_they_come() {
    let node = Running::dev(1, &["--log", "info"]);
    let mut following = annals()
        .args([
            "node",
            "logs",
            "--follow",
            "--last",
            "1",
            "-o",
            "json",
            "--server",
            &node.admin_url(),
        ])
        .stdout(Stdio::piped())
        .spawn()
        .expect("runs");
    let mut lines = BufReader::new(following.stdout.take().expect("piped")).lines();
    // The last existing line: all later ones are new.
    lines.next().expect("a line").expect("text");
    node.run(&["node", "log-level", "store=debug"]).exits(0);
    let seen = lines
        .map_while(Result::ok)
        .find(|line| line.contains("the log level was changed"));
    let seen: Value = serde_json::from_str(&seen.expect("it is said")).expect("JSON");
    assert_eq!(
        (&seen["level"], &seen["fields"]["level"]),
        (&json!("info"), &json!("store=debug"))
    );
    let _ = following.kill();
    let _ = following.wait();
}

#[test]
fn the_level_is_read_again_on_sighup_and_what_is_wrong_changes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = directory.path().join("annals.toml");
    let write = |text: &str| fs::write(&config, text).expect("written");
    write("log = \"info\"\n");
    let data = tempfile::tempdir().expect("a directory");
    let node = Serve::new(free_ports(1), data.path())
        .bootstrap_alone()
        .flag("--config", &config)
        .kill_on_drop()
        .start();
    let level = || {
        node.run(&["node", "log-level", "-o", "json"])
            .exits(0)
            .json()["configured"]
            .clone()
    };
    assert_eq!(level(), "info");

    write("log = \"debug\"\nheartbeat_ms = 200\n");
    signal(node.child.id(), "HUP");
    eventually("the new level", || (level() == "debug").then_some(()));
    let said = || {
        node.run(&[
            "node", "logs", "--last", "0", "--level", "warn", "-o", "json",
        ])
        .exits(0)
        .lines()
    };
    let waits = eventually("what waits for a restart is said", || {
        said()
            .into_iter()
            .find(|line| line["fields"]["requires_restart"] == "heartbeat_ms")
    });
    assert_eq!(waits["level"], "warn");
    assert!((metric(node.port, "annals_config_last_reload_success") - 1.0).abs() < 0.1);

    write("log = \"warn\"\nhartbeat_ms = 200\n");
    signal(node.child.id(), "HUP");
    let rejected = eventually("the mistake is said", || {
        said().into_iter().find(|line| line["level"] == "error")
    });
    assert!(
        rejected["fields"]["error"]
            .as_str()
            .expect("a text")
            .contains("`heartbeat_ms`"),
        "{rejected}"
    );
    assert_eq!(level(), "debug");
    eventually("it is counted", || {
        (metric(node.port, "annals_config_last_reload_success").abs() < 0.1).then_some(())
    });
    assert!(metric(node.port, "annals_log_lines_total{level=\"error\"}") >= 1.0);
}

#[test]
fn metrics_have_the_content_type_that_prometheus_expects() {
    let node = Running::dev(1, &[]);
    // What Prometheus accepts. It parses the answer by its content type.
    let accept =
        "accept: application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3";
    let answer = http(node.port, "GET", "/metrics", &[accept]).expect("the node answers");
    assert!(
        answer
            .head
            .contains("content-type: text/plain; version=0.0.4"),
        "{}",
        answer.head
    );
}
