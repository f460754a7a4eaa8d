//! A scavenge of a cluster whose leader is killed midway, with the real binary.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::signed_in::{run, run_with_input};
use crate::support::{Running, Serve, eventually, get, leader, pid, signal, url};

/// Returns the last scavenge as a node reports it.
fn scavenge(port: u16) -> Option<Value> {
    let ran = run(&[
        "log",
        "scavenge",
        "show",
        "-o",
        "json",
        "--server",
        &url(port),
    ]);
    (ran.code == 0).then(|| ran.json())
}

fn metric(port: u16, name: &str) -> Option<f64> {
    let text = get(port, "/metrics").body;
    let line = text.lines().find_map(|line| {
        line.strip_prefix(name)?
            .strip_prefix(' ')
            .map(str::to_owned)
    })?;
    line.parse().ok()
}

/// Returns every event in the files, one line each, and the chain hash.
fn verified(data: &Path) -> (String, Value) {
    let dump = data.with_extension("ndjson");
    let data = data.display().to_string();
    let file = dump.display().to_string();
    let ran = run(&[
        "node", "verify", "--data", &data, "--dump", &file, "-o", "json",
    ])
    .exits(0);
    (std::fs::read_to_string(&dump).expect("dumped"), ran.json())
}

#[test]
fn a_scavenge_goes_on_when_its_leader_is_killed_and_all_nodes_come_to_the_same() {
    let reason =
        "the nodes stop one by one with equal logs, which a late audit entry would prevent";
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().to_str().expect("UTF-8");
    // Slow enough to be still running when the leader is killed.
    let nodes = Running::dev_without_accounts(
        reason,
        3,
        &["--data", data, "--set", "scavenge_bytes_per_second=400000"],
    );
    let ports = [nodes.port, nodes.port + 1, nodes.port + 2];
    let first = leader(&ports);
    let filler = "x".repeat(900);
    let line = format!("{{\"type\":\"T\",\"data\":{{\"x\":\"{filler}\"}}}}\n");
    for (stream, events) in [
        ("drop-1", 2_000),
        ("keep-1", 500),
        ("drop-2", 2_000),
        ("keep-2", 500),
    ] {
        let input = line.repeat(events);
        run_with_input(
            &["stream", "append", stream, "--server", &url(first)],
            &input,
        )
        .exits(0);
    }
    for stream in ["drop-1", "drop-2"] {
        run(&["stream", "delete", stream, "--yes", "--server", &url(first)]).exits(0);
    }
    run(&["log", "scavenge", "show", "--server", &url(first)]).exits(3);
    let started = run(&[
        "log",
        "scavenge",
        "start",
        "-o",
        "json",
        "--server",
        &url(first),
    ])
    .exits(0)
    .json();
    let id = started["scavenge"].as_str().expect("an id").to_owned();
    eventually("it is under way", || {
        scavenge(first)
            .filter(|status| status["events"].as_u64() > Some(0))
            .map(|_| ())
    });
    assert_eq!(metric(first, "annals_scavenge_running"), Some(1.0));
    let again = run(&[
        "log",
        "scavenge",
        "start",
        "-o",
        "json",
        "--server",
        &url(first),
    ])
    .exits(0);
    assert_eq!(again.json()["scavenge"], id.as_str());
    assert!(again.err.contains("is already running"), "{again:?}");

    signal(pid(first), "KILL");
    let rest: Vec<u16> = ports
        .iter()
        .copied()
        .filter(|port| *port != first)
        .collect();
    let second = leader(&rest);
    let unfinished = scavenge(second).expect("it answers");
    assert_eq!(
        (&unfinished["scavenge"], &unfinished["phase"]),
        (&id.clone().into(), &"running".into())
    );
    let waited = run(&[
        "log",
        "scavenge",
        "show",
        "--wait",
        "-o",
        "json",
        "--server",
        &url(second),
    ])
    .exits(0)
    .json();
    assert_eq!(
        (&waited["phase"], &waited["events"]),
        (&"completed".into(), &4_000.into())
    );

    let number = first - nodes.port + 1;
    let data = directory.path().join(format!("node-{number}"));
    let restarted = Serve::new(first, data)
        .without_accounts(reason)
        .bootstrap(ports)
        .start();
    for port in ports {
        let told = eventually("every node has applied its end", || {
            scavenge(port).filter(|status| status["phase"] == "completed")
        });
        assert_eq!(told["events"], 4_000, "{port}");
        let types = run(&[
            "stream",
            "read",
            "$et-T",
            "-o",
            "json",
            "--server",
            &url(port),
        ])
        .exits(0);
        assert_eq!(types.lines().len(), 1_000, "{port}");
    }
    let hash = eventually("all nodes at the tail", || {
        let hash = run(&["cluster", "hash", "-o", "json", "--server", &url(first)]);
        (hash.code == 0).then(|| hash.json()).filter(|hash| {
            hash["nodes"]
                .as_array()
                .is_some_and(|nodes| nodes.iter().all(|node| node["hash"].is_string()))
        })
    });
    assert_eq!(hash["equal"], true);
    assert_eq!(metric(second, "annals_scavenge_running"), Some(0.0));
    run(&["log", "scavenge", "stop", "--server", &url(second)]).exits(3);

    restarted.terminate();
    assert_eq!(nodes.terminate(), Some(0));
    let (expected, found) = verified(&directory.path().join("node-1"));
    assert_eq!(
        expected
            .lines()
            .filter(|line| line.contains("\"reclaimed\":true"))
            .count(),
        4_000
    );
    for node in ["node-2", "node-3"] {
        let (events, other) = verified(&directory.path().join(node));
        assert_eq!(other["chainHash"], found["chainHash"]);
        assert!(events == expected, "what {node} holds differs");
    }
}

#[test]
fn a_stop_does_not_wait_for_the_pace_at_which_space_is_given_back() {
    // At this rate it takes three minutes to rewrite the kept events. They are written during
    // the scavenge, which does not look at them, and are in the same file as the removed ones.
    const KEPT_EVENTS: usize = 360;
    let slow = [
        "--set",
        "scavenge_bytes_per_second=200000",
        "--set",
        "shutdown_timeout_ms=120000",
    ];
    let directory = tempfile::tempdir().expect("a directory");
    let place = directory.path().join("node");
    let data = ["--data", place.to_str().expect("UTF-8")];
    let node = Running::dev(1, &[&data[..], &slow].concat());
    let line = |bytes| {
        format!(
            "{{\"type\":\"T\",\"data\":{{\"x\":\"{}\"}}}}\n",
            "x".repeat(bytes)
        )
    };
    let append = |stream, events, bytes| {
        let url = node.url();
        run_with_input(
            &["stream", "append", stream, "--server", &url],
            &line(bytes).repeat(events),
        )
        .exits(0);
    };
    append("drop", 2_000, 900);
    run(&["stream", "delete", "drop", "--yes", "--server", &node.url()]).exits(0);
    run(&["log", "scavenge", "start", "--server", &node.url()]).exits(0);
    append("keep", KEPT_EVENTS, 100_000);
    run(&["log", "scavenge", "show", "--wait", "--server", &node.url()]).exits(0);
    eventually("it gives space back", || {
        metric(node.port, "annals_rocksdb_running_compactions").filter(|n| *n > 0.0)
    });
    assert!(metric(node.port, "annals_scavenge_positions_to_give_back") > Some(0.0));
    let stopping = Instant::now();
    assert_eq!(node.terminate(), Some(0));
    assert!(
        stopping.elapsed() < Duration::from_secs(45),
        "{:?}",
        stopping.elapsed()
    );

    let again = Running::dev(1, &data);
    let kept = run(&[
        "stream",
        "read",
        "keep",
        "--server",
        &again.url(),
        "-o",
        "json",
    ])
    .exits(0);
    assert_eq!(kept.lines().len(), KEPT_EVENTS);
    eventually("the space is given back", || {
        metric(again.port, "annals_scavenge_positions_to_give_back").filter(|left| *left == 0.0)
    });
    assert_eq!(again.terminate(), Some(0));
    let (events, _) = verified(&place);
    assert_eq!(
        events
            .lines()
            .filter(|line| line.contains("\"reclaimed\":true"))
            .count(),
        2_000
    );
}

#[test]
fn scheduled_scavenges_start_without_a_request() {
    let node = Running::dev(1, &["--set", "scavenge_schedule=every 1s"]);
    let append = ["stream", "append", "drop-1", "--server", &node.url()];
    run_with_input(&append, "{\"type\":\"T\",\"data\":{}}\n").exits(0);
    node.run(&["stream", "delete", "drop-1", "--yes"]).exits(0);

    eventually("the deleted event is reclaimed", || {
        let log = node.run(&["log", "read", "-o", "json"]).exits(0);
        (!log.out.contains(r#""type":"T""#)).then_some(())
    });
    let first = eventually("a scavenge", || scavenge(node.port));
    eventually("another scavenge", || {
        scavenge(node.port).filter(|status| status["scavenge"] != first["scavenge"])
    });
}
