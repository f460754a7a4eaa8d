//! A cluster of three processes, started as a new user would start it.

use std::process::Stdio;
use std::time::Duration;

use crate::support::signed_in::run;
use crate::support::{
    Account, CommandOutput, Policy, Running, Serve, TestCluster, address, annals, dev_command,
    eventually, free_ports, get, leader, pid, signal, status, url, wait_listening, wait_ready,
};

fn discover(ports: &[u16]) -> String {
    let hosts: Vec<_> = ports
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    format!(
        "kurrentdb+discover://{}?tls=false&maxDiscoverAttempts=100",
        hosts.join(",")
    )
}

fn append(server: &str, stream: &str, data: &str) -> crate::support::CommandOutput {
    run(&[
        "stream", "append", stream, "--type", "T", "--data", data, "--server", server,
    ])
}

#[test]
fn every_node_takes_appends_and_all_hold_the_same_events() {
    let nodes = Running::dev(3, &[]);
    let ports = [nodes.port, nodes.port + 1, nodes.port + 2];
    leader(&ports);
    for (n, port) in ports.iter().enumerate() {
        // A follower forwards if the client does not require the leader.
        let server = format!("{}&nodePreference=follower", url(*port));
        append(&server, "s", &n.to_string()).exits(0);
        // Otherwise the client follows the redirect.
        append(&url(*port), "s", &n.to_string()).exits(0);
    }
    let read = run(&[
        "stream",
        "read",
        "s",
        "-o",
        "json",
        "--server",
        &discover(&ports),
    ])
    .exits(0)
    .lines();
    assert_eq!(
        read.iter()
            .map(|event| event["revision"].as_u64())
            .collect::<Vec<_>>(),
        (0..6).map(Some).collect::<Vec<_>>()
    );
    let last = &read[5]["position"];
    let hash = eventually("all nodes at the tail", || {
        let hash = run(&["cluster", "hash", "-o", "json", "--server", &url(ports[0])])
            .exits(0)
            .json();
        (hash["position"].as_u64() >= last.as_u64()).then_some(hash)
    });
    assert_eq!(hash["equal"], true);
    assert_eq!(hash["nodes"].as_array().expect("a list").len(), 3);

    let gossip = get(ports[0], "/gossip").json();
    let states: Vec<_> = gossip["members"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|m| m["state"].as_str())
        .collect();
    assert_eq!(
        states
            .iter()
            .filter(|state| **state == Some("Leader"))
            .count(),
        1,
        "{states:?}"
    );
    assert_eq!(
        states
            .iter()
            .filter(|state| **state == Some("Follower"))
            .count(),
        2,
        "{states:?}"
    );
}

/// Nodes hand leadership over in random order, so the last one to stop may lead without followers.
#[test]
fn a_cluster_that_stops_as_a_whole_waits_for_no_quorum() {
    for round in 0..5 {
        let log = tempfile::NamedTempFile::new().expect("a file");
        let port = free_ports(3);
        let child = dev_command(port, 3)
            .stderr(log.reopen().expect("open"))
            .spawn()
            .expect("the binary runs");
        let running = Running::new(child, port);
        (port..port + 3).for_each(wait_ready);
        assert_eq!(running.terminate(), Some(0));
        let log = std::fs::read_to_string(log.path()).expect("readable");
        let (_, stopping) = log.split_once("INFO stopping").expect("it said so");
        for waited in ["a leader task failed", "did not stop in time"] {
            assert!(!stopping.contains(waited), "round {round}: {stopping}");
        }
    }
}

#[test]
fn the_cluster_goes_on_without_its_leader_and_takes_it_back() {
    let directory = tempfile::tempdir().expect("a directory");
    let nodes = Running::dev(3, &["--data", directory.path().to_str().expect("UTF-8")]);
    let ports = [nodes.port, nodes.port + 1, nodes.port + 2];
    let first = leader(&ports);
    let everywhere = discover(&ports);
    append(&everywhere, "s", "1").exits(0);
    signal(pid(first), "KILL");
    let rest: Vec<u16> = ports
        .iter()
        .copied()
        .filter(|port| *port != first)
        .collect();
    leader(&rest);
    eventually("an append without the old leader", || {
        (append(&everywhere, "s", "2").code == 0).then_some(())
    });
    assert!(
        run(&["stream", "read", "s", "-o", "json", "--server", &everywhere])
            .exits(0)
            .lines()
            .len()
            >= 2
    );

    // As `annals dev` says: its own command line starts it again.
    let number = first - nodes.port + 1;
    let data = directory.path().join(format!("node-{number}"));
    let mut restarted = Serve::new(first, &data).bootstrap(ports).start();
    let hash = eventually("the returned node to catch up", || {
        let hash = run(&["cluster", "hash", "-o", "json", "--server", &url(first)]);
        (hash.code == 0).then(|| hash.json()).filter(|hash| {
            hash["nodes"]
                .as_array()
                .is_some_and(|nodes| nodes.iter().all(|node| node["hash"].is_string()))
                && hash["position"].as_u64() >= Some(2)
        })
    });
    assert_eq!(hash["equal"], true);
    restarted.kill();
}

#[test]
fn a_measurement_goes_on_when_another_node_leads() {
    let nodes = Running::dev_with(Policy::WholeLog, 3, &[]);
    let ports = [nodes.port, nodes.port + 1, nodes.port + 2];
    let first = leader(&ports);
    let everywhere = discover(&ports);
    let as_application = Account::Application.sign_in(&everywhere);
    let measure = |arguments: &[&str], change: &dyn Fn()| {
        let length = [
            "--seconds",
            "10",
            "--warm-up",
            "0",
            "-o",
            "json",
            "--server",
            &as_application,
        ];
        let bench = annals()
            .args(["cluster", "bench"])
            .args(arguments)
            .args(length)
            .stdout(Stdio::piped())
            .spawn();
        std::thread::sleep(Duration::from_secs(3));
        change();
        let report = CommandOutput::from_output(
            &bench
                .expect("the binary runs")
                .wait_with_output()
                .expect("it ends"),
        )
        .exits(0)
        .json();
        assert_eq!(report["interrupted"], false, "{report:#}");
        assert!(report["repeated_requests"].as_u64() > Some(0), "{report:#}");
    };
    measure(
        &[
            "append",
            "--mode",
            "batch",
            "--clients",
            "2",
            "--in-flight",
            "4",
        ],
        &|| {
            run(&["cluster", "transfer-leader", "--server", &everywhere]).exits(0);
        },
    );
    let second = leader(&ports);
    assert_ne!(first, second);
    // Single appends, reads and subscriptions, while the leader is killed.
    let mixed = [
        "mixed",
        "--appenders",
        "4",
        "--readers",
        "2",
        "--streams",
        "20",
    ];
    measure(&mixed, &|| signal(pid(second), "KILL"));
}

#[test]
fn leadership_is_handed_over_and_nodes_come_and_go() {
    let nodes = Running::dev(3, &[]);
    let ports = [nodes.port, nodes.port + 1, nodes.port + 2];
    let first = leader(&ports);
    let ran = run(&["cluster", "transfer-leader", "--server", &url(ports[0])]).exits(0);
    assert!(ran.out.contains("is now the leader"), "{}", ran.out);
    eventually("another leader", || (leader(&ports) != first).then_some(()));
    append(&discover(&ports), "s", "1").exits(0);

    let port = crate::support::free_ports(1);
    let directory = tempfile::tempdir().expect("a directory");
    let address = format!("127.0.0.1:{port}");
    let mut fourth = Serve::new(port, directory.path()).spawn();
    wait_listening(port);
    assert_eq!(get(port, "/readyz").status, 503, "it has no cluster yet");
    let added = run(&[
        "cluster",
        "add",
        &address,
        "-o",
        "json",
        "--server",
        &url(ports[1]),
    ])
    .exits(0)
    .json();
    let id = added["node"].as_u64().expect("an id").to_string();
    crate::support::wait_ready(port);
    eventually("the learner to catch up", || {
        (run(&["cluster", "promote", &id, "--server", &url(ports[2])]).code == 0).then_some(())
    });
    assert_eq!(
        run(&["stream", "read", "s", "-o", "json", "--server", &url(port)])
            .exits(0)
            .lines()
            .len(),
        1
    );
    run(&[
        "cluster",
        "remove",
        &id,
        "--yes",
        "--server",
        &url(ports[0]),
    ])
    .exits(0);
    let left = status(ports[0]).expect("answers")["nodes"]
        .as_array()
        .expect("a list")
        .len();
    assert_eq!(left, 3);
    run(&[
        "cluster",
        "remove",
        "99",
        "--yes",
        "--server",
        &url(ports[0]),
    ])
    .exits(3);
    fourth.kill();
}

/// Starts three nodes, and adds a fourth one that can be restarted.
fn three_and_a_fourth() -> (Running, TestCluster) {
    let three = Running::dev(3, &[]);
    let mut fourth = TestCluster::without_bootstrap(1);
    let port = fourth.first();
    fourth.spawn(port);
    wait_listening(port);
    three.run(&["cluster", "add", &address(port)]).exits(0);
    fourth.wait_ready(port);
    (three, fourth)
}

#[test]
fn a_node_whose_disk_was_emptied_says_what_it_waits_for_and_the_way_back() {
    let (three, mut fourth) = three_and_a_fourth();
    let port = fourth.first();
    fourth.kill(port);
    std::fs::remove_dir_all(fourth.data(port)).expect("removed");
    fourth.clear_log(port);
    fourth.spawn(port);
    let said = eventually("it says that it is called", || {
        let said = fourth.log(port);
        said.contains("a cluster addresses this node as its node 4")
            .then_some(said)
    });
    assert!(said.contains("waits to be added"), "{said}");
    assert!(
        said.contains(&format!(
            "annals cluster replace 4 --with {}",
            address(port)
        )),
        "{said}"
    );
    assert_eq!(get(port, "/readyz").status, 503);
    assert_eq!(get(three.port, "/readyz").status, 200);
}

#[test]
fn a_node_on_an_older_copy_of_its_disk_ends_with_the_reason_and_the_way_back() {
    let (three, mut fourth) = three_and_a_fourth();
    let port = fourth.first();
    let data = fourth.data(port);
    let copy = fourth.path("copy");
    fourth.kill(port);
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([&data, &copy])
        .status();
    assert!(copied.expect("cp runs").success());
    fourth.restart(port);
    append(&discover(&[three.port]), "s", "1").exits(0);
    fourth.kill(port);

    std::fs::remove_dir_all(&data).expect("removed");
    std::fs::rename(&copy, &data).expect("renamed");
    for _ in 0..2 {
        fourth.clear_log(port);
        fourth.spawn(port);
        let code = fourth.wait_for_exit(port);
        assert_eq!(code.code(), Some(1), "by itself, and not as a crash");
        let said = fourth.log(port);
        assert!(said.contains("outdated copy of its disk"), "{said}");
        assert!(
            said.contains("remove node 4 from the cluster and join it again as a new one"),
            "{said}"
        );
    }
    append(&discover(&[three.port]), "s", "2").exits(0);
}

#[test]
fn no_node_outlives_a_killed_parent() {
    let mut nodes = Running::dev(3, &[]);
    let pids: Vec<u32> = (0..3).map(|offset| pid(nodes.port + offset)).collect();
    nodes.child.kill().expect("our child");
    nodes.child.wait().expect("our child");
    eventually("all nodes gone", || {
        pids.iter().all(|pid| is_gone(*pid)).then_some(())
    });
}

/// An ended process may remain as a zombie until it is reaped.
fn is_gone(pid: u32) -> bool {
    match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) => stat
            .rsplit(')')
            .next()
            .is_some_and(|rest| rest.trim_start().starts_with('Z')),
        Err(_) => true,
    }
}

#[test]
fn a_cluster_stops_in_order_when_told() {
    let nodes = Running::dev(3, &[]);
    let pids: Vec<u32> = (0..3).map(|offset| pid(nodes.port + offset)).collect();
    let begun = std::time::Instant::now();
    assert_eq!(nodes.terminate(), Some(0));
    assert!(
        begun.elapsed() < Duration::from_secs(15),
        "{:?}",
        begun.elapsed()
    );
    assert!(pids.iter().all(|pid| is_gone(*pid)));
}
