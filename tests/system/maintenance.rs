//! Draining, restarting and recovering real nodes.

mod stop_hook;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::secure::{self, Certs};
use crate::support::signed_in::run;
use crate::support::{
    Account, CommandOutput, Running, Serve, TestCluster, address, eventually, free_ports, get, url,
    wait_listening, wait_ready,
};

/// A cluster whose nodes are identified by their ids, as in the output of the commands.
struct Voters {
    cluster: TestCluster,
}

impl Voters {
    fn start(size: u16) -> Voters {
        Voters {
            cluster: TestCluster::new(size).start(),
        }
    }

    /// Returns the port of a node. Ids follow the sorted addresses, which these ports keep in
    /// order.
    fn port(&self, node: u64) -> u16 {
        self.cluster.first() + u16::try_from(node).expect("small") - 1
    }

    fn address(&self, node: u64) -> String {
        address(self.port(node))
    }

    fn url(&self, node: u64) -> String {
        url(self.port(node))
    }

    fn data(&self, node: u64) -> PathBuf {
        self.cluster.data(self.port(node))
    }

    /// Returns the log of a node since its last start.
    fn log(&self, node: u64) -> String {
        self.cluster.log(self.port(node))
    }

    fn spawn(&mut self, node: u64) {
        self.cluster.clear_log(self.port(node));
        self.cluster.spawn(self.port(node));
    }

    fn kill(&mut self, node: u64) {
        self.cluster.kill(self.port(node));
    }

    fn terminate(&mut self, node: u64) -> Option<i32> {
        self.cluster.terminate(self.port(node))
    }

    fn status(&self, asked: u64) -> Option<Value> {
        self.cluster.status(self.port(asked))
    }

    fn leader(&self, asked: u64) -> u64 {
        eventually("a leader", || self.status(asked)?["leader"].as_u64())
    }

    /// Returns the node with the lease, as the asked node knows it.
    fn holder(&self, asked: u64) -> Option<u64> {
        self.status(asked)?["lease"]["node"].as_u64()
    }

    fn drain(&self, node: u64, timeout: &str) -> CommandOutput {
        run(&[
            "node",
            "drain",
            "--timeout",
            timeout,
            "--server",
            &self.url(node),
        ])
    }

    fn append(&self, node: u64, data: &str) -> CommandOutput {
        // A follower forwards if the client does not require the leader.
        let server = format!("{}&nodePreference=follower", self.url(node));
        run(&[
            "stream", "append", "s", "--type", "T", "--data", data, "--server", &server,
        ])
    }

    fn others(&self, node: u64) -> Vec<u64> {
        (1..=self.cluster.ports().len() as u64)
            .filter(|other| *other != node)
            .collect()
    }
}

#[test]
fn a_hash_from_one_node_of_three_is_not_a_comparison() {
    let mut voters = Voters::start(3);
    let leader = voters.leader(1);
    voters.append(leader, "1").exits(0);
    for other in voters.others(leader) {
        voters.kill(other);
    }
    let ran = run(&["cluster", "hash", "--server", &voters.url(leader)]).exits(5);
    assert!(ran.err.contains("nothing was compared"), "{ran:?}");
}

fn held(port: u16) -> bool {
    get(port, "/metrics")
        .body
        .lines()
        .any(|line| line == "annals_maintenance_lease_held 1")
}

#[test]
fn a_drained_leader_is_out_of_the_way_until_it_is_resumed() {
    let voters = Voters::start(3);
    let leader = voters.leader(1);
    let [second, _] = voters.others(leader)[..] else {
        unreachable!("two others")
    };
    voters.append(leader, "1").exits(0);
    let mut subscriber = crate::support::annals()
        .args([
            "stream",
            "tail",
            "s",
            "--from",
            "start",
            "-o",
            "json",
            "--server",
            &Account::Application.sign_in(&voters.url(leader)),
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("runs");
    let mut lines = BufReader::new(subscriber.stdout.take().expect("piped")).lines();
    assert!(
        lines
            .next()
            .expect("an event")
            .expect("text")
            .contains("\"revision\":0")
    );

    let ran = voters.drain(leader, "60s").exits(0);
    assert!(
        ran.out.contains("acquired the maintenance lease"),
        "{}",
        ran.out
    );
    assert!(
        ran.out
            .lines()
            .last()
            .is_some_and(|last| last.contains("drained")),
        "{}",
        ran.out
    );

    let busy =
        |line: &str| line.starts_with("annals_subscriptions_active{") && !line.ends_with(" 0");
    let metrics = get(voters.port(leader), "/metrics").body;
    assert!(
        !metrics.lines().any(busy),
        "clients went elsewhere: {metrics}"
    );
    let readiness = get(voters.port(leader), "/readyz");
    assert_eq!(readiness.status, 503);
    assert!(readiness.body.contains("[-]draining"), "{}", readiness.body);
    assert_eq!(
        get(voters.port(leader), "/livez").status,
        200,
        "nobody is to kill it for that"
    );
    let check = run(&["node", "check", "--server", &voters.url(leader)]).exits(6);
    assert!(check.out.contains("[-]draining"), "{}", check.out);
    run(&["node", "check", "--server", &voters.url(second)]).exits(0);
    let gossip = get(voters.port(leader), "/gossip").json();
    let own = gossip["members"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|member| member["httpEndPointPort"].as_u64() == Some(u64::from(voters.port(leader))));
    assert_eq!(own.expect("itself")["state"], "ShuttingDown");
    assert_ne!(voters.leader(second), leader);
    assert!(held(voters.port(leader)) && !held(voters.port(second)));
    let seen = eventually("the lease is known elsewhere", || voters.holder(second));
    assert_eq!(seen, leader);
    assert!(
        run(&["cluster", "show", "--server", &voters.url(second)])
            .exits(0)
            .out
            .contains("holds the lease until")
    );
    // Clients that have not noticed are still served, but no subscription stays.
    voters.append(leader, "2").exits(0);
    assert!(
        lines
            .next()
            .expect("an event")
            .expect("text")
            .contains("\"revision\":1"),
        "from another node"
    );
    subscriber.kill().expect("our child");
    subscriber.wait().expect("our child");
    let here = format!("{}&nodePreference=follower", voters.url(leader));
    let tail = || {
        run(&[
            "stream", "tail", "s", "--limit", "1", "--from", "start", "--server", &here,
        ])
    };
    tail().exits(5);

    let again = voters.drain(leader, "10s").exits(0);
    assert!(again.out.contains("already drained"), "{}", again.out);
    let rejected = voters.drain(second, "2s").exits(5);
    assert!(
        rejected
            .err
            .contains(&format!("node {leader} has the maintenance lease")),
        "{}",
        rejected.err
    );
    assert_eq!(
        get(voters.port(second), "/readyz").status,
        200,
        "a drain that gives up has changed nothing"
    );

    let resumed = run(&[
        "node",
        "resume",
        "-o",
        "json",
        "--server",
        &voters.url(leader),
    ])
    .exits(0)
    .json();
    assert_eq!(
        (resumed["node"].as_u64(), resumed["wasDrained"].as_bool()),
        (Some(leader), Some(true))
    );
    wait_ready(voters.port(leader));
    let resumed = run(&[
        "node",
        "resume",
        "-o",
        "json",
        "--server",
        &voters.url(leader),
    ])
    .exits(0)
    .json();
    assert_eq!(resumed["wasDrained"], false);
    eventually("the lease is given back", || {
        voters.holder(second).is_none().then_some(())
    });
    tail().exits(0);
    voters.drain(second, "60s").exits(0);
}

#[test]
fn restarts_wait_for_each_other_and_for_voters_that_are_down() {
    let mut voters = Voters::start(3);
    let first = voters.leader(1);
    let [second, third] = voters.others(first)[..] else {
        unreachable!("two others")
    };
    voters.drain(first, "60s").exits(0);
    // The second drain waits while the first node is restarted.
    let url = Account::Administrator.sign_in(&voters.url(second));
    let waiting = crate::support::annals()
        .args([
            "node",
            "drain",
            "--timeout",
            "120s",
            "-o",
            "json",
            "--server",
            &url,
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("runs");
    assert_eq!(voters.terminate(first), Some(0));
    assert_eq!(
        get(voters.port(second), "/readyz").status,
        200,
        "it is not its turn while the other is down"
    );
    assert_eq!(
        eventually("it is known who has the lease", || voters.holder(third)),
        first
    );
    voters.spawn(first);
    wait_ready(voters.port(first));
    let ran = CommandOutput::from_output(&waiting.wait_with_output().expect("it ends")).exits(0);
    let steps: Vec<_> = ran
        .lines()
        .iter()
        .map(|step| step["step"].as_str().expect("a step").to_owned())
        .collect();
    assert_eq!(
        steps.first().map(String::as_str),
        Some("waiting"),
        "{steps:?}"
    );
    assert_eq!(
        steps.last().map(String::as_str),
        Some("drained"),
        "{steps:?}"
    );
    assert_eq!(
        eventually("it is known who has the lease", || voters.holder(third)),
        second
    );
    run(&["node", "resume", "--server", &url]).exits(0);
    eventually("the lease is given back", || {
        voters.holder(third).is_none().then_some(())
    });

    voters.kill(third);
    let leader = voters.leader(first);
    eventually("it is noticed", || {
        let status = voters.status(leader)?;
        let gone = |node: &Value| node["id"] == third && node["reachable"] == false;
        status["nodes"].as_array()?.iter().any(gone).then_some(())
    });
    let rejected = voters.drain(first, "6s").exits(5);
    assert!(
        rejected
            .err
            .contains(&format!("node {third}, a voter, is not responding")),
        "{}",
        rejected.err
    );
    voters.spawn(third);
    wait_ready(voters.port(third));
    voters.drain(first, "60s").exits(0);
}

#[test]
fn a_node_that_is_told_to_terminate_keeps_others_from_being_drained() {
    let mut voters = Voters::start(3);
    let leader = voters.leader(1);
    let [second, _] = voters.others(leader)[..] else {
        unreachable!("two others")
    };
    assert_eq!(voters.terminate(leader), Some(0));
    assert_ne!(voters.leader(second), leader);
    assert_eq!(voters.holder(second), Some(leader));
    voters.spawn(leader);
    wait_ready(voters.port(leader));
    eventually("the lease is given back", || {
        voters.holder(second).is_none().then_some(())
    });
}

#[test]
fn what_is_no_member_has_nothing_to_drain() {
    let port = free_ports(1);
    let directory = tempfile::tempdir().expect("a directory");
    let _node = Serve::new(port, directory.path())
        .without_accounts("a node outside a cluster has none")
        .spawn();
    wait_listening(port);
    let ran = run(&["node", "drain", "--server", &url(port)]).exits(0);
    assert!(ran.out.contains("there is nothing to drain"), "{}", ran.out);
    run(&["node", "check", "--server", &url(port)]).exits(6);
    let several = run(&["node", "drain", "--server", "kurrentdb://a:1,b:1?tls=false"]).exits(2);
    assert!(
        several.err.contains("specify a single node"),
        "{}",
        several.err
    );
}

/// Returns a command for the node on this machine, as in its container.
fn locally(data: &Path, port: u16, arguments: &[&str]) -> Command {
    let mut command = crate::support::annals();
    command.arg("node").args(arguments).arg("--local");
    command
        .env("ANNALS_DATA", data)
        .env("ANNALS_LISTEN", format!("127.0.0.1:{port}"));
    command
}

fn ran(mut command: Command) -> CommandOutput {
    CommandOutput::from_output(&command.output().expect("runs"))
}

#[test]
fn whoever_has_the_nodes_token_operates_it_over_loopback_and_no_more() {
    let port = free_ports(1);
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let node = Serve::new(port, &data).bootstrap_alone().start();
    let file = data.join("local-token");
    assert_eq!(
        fs::metadata(&file).expect("there").permissions().mode() & 0o777,
        0o600
    );
    ran(locally(&data, port, &["check"])).exits(0);

    crate::support::run(&["node", "drain", "--server", &url(port)]).exits(1);
    assert_eq!(
        get(port, "/readyz").status,
        200,
        "nobody drains it without credentials"
    );
    let token = fs::read_to_string(&file).expect("readable");
    fs::write(&file, token.to_ascii_lowercase()).expect("written");
    ran(locally(&data, port, &["drain"])).exits(1);
    fs::write(&file, &token).expect("written");

    let drained = ran(locally(&data, port, &["drain", "--timeout", "80s"])).exits(0);
    assert!(drained.out.contains("the only voter"), "{}", drained.out);
    ran(locally(&data, port, &["check"])).exits(6);
    let info = ran(locally(&data, port, &["show", "-o", "json"]))
        .exits(0)
        .json();
    assert_eq!(
        (info["drained"].as_bool(), info["node"].as_u64()),
        (Some(true), Some(1))
    );
    ran(locally(&data, port, &["resume"])).exits(0);
    ran(locally(&data, port, &["check"])).exits(0);
    assert_eq!(node.terminate(), Some(0));
    assert!(!file.exists(), "it goes with the node");
    ran(locally(&data, port, &["check"])).exits(6);
}

#[test]
fn the_node_on_this_machine_is_found_over_tls_too() {
    let certs = Certs::new("127.0.0.1", "ann");
    let directory = tempfile::tempdir().expect("a directory");
    let node = secure::one(&certs, directory.path());
    let own = certs.of("node-127.0.0.1");
    let command = |arguments: &[&str]| {
        let mut command = locally(&directory.path().join("data"), node.port, arguments);
        command
            .env("ANNALS_TLS_CERT", &own.certificate)
            .env("ANNALS_TLS_KEY", &own.key);
        command.env("ANNALS_TLS_CA", certs.ca());
        command
    };
    ran(command(&["check"])).exits(0);
    ran(command(&["drain"])).exits(0);
    ran(command(&["check"])).exits(6);
}

#[test]
fn one_disk_of_three_goes_on_and_the_others_do_not_come_back() {
    let mut voters = Voters::start(3);
    let leader = voters.leader(1);
    for number in 0..20 {
        voters.append(leader, &number.to_string()).exits(0);
    }
    eventually("node 1 has all of it", || {
        run(&[
            "stream",
            "read",
            "s",
            "-o",
            "json",
            "--server",
            &format!("{}&nodePreference=follower", voters.url(1)),
        ])
        .lines()
        .len()
        .eq(&20)
        .then_some(())
    });
    let cluster = voters.status(1).expect("answers")["cluster"]
        .as_str()
        .expect("a name")
        .to_owned();
    for node in 1..=3 {
        voters.kill(node);
    }
    fs::remove_dir_all(voters.data(3)).expect("removed");

    let data = voters.data(1);
    let address = voters.address(1);
    let recover = |more: &[&str]| {
        let data = data.to_str().expect("text");
        run(&[
            &[
                "node",
                "recover",
                "--data",
                data,
                "--unsafe-new-membership",
                &address,
            ],
            more,
        ]
        .concat())
    };
    let asked = recover(&[]).exits(2);
    assert!(asked.err.contains("--yes-lose-data"), "{}", asked.err);
    assert!(
        asked.out.contains(&cluster) && asked.out.contains("LOST"),
        "{}",
        asked.out
    );
    let two = format!("{address},{}", voters.address(2));
    run(&[
        "node",
        "recover",
        "--data",
        data.to_str().expect("text"),
        "--unsafe-new-membership",
        &two,
    ])
    .exits(2);
    let done = recover(&["--yes-lose-data"]).exits(0);
    assert!(done.out.contains("is the only member"), "{}", done.out);
    for ran in [&asked, &done] {
        assert!(ran.err.contains("annals erasure ls"), "{}", ran.err);
    }
    run(&["node", "verify", "--data", data.to_str().expect("text")]).exits(0);

    voters.spawn(1);
    wait_ready(voters.port(1));
    let status = voters.status(1).expect("answers");
    assert_ne!(status["cluster"].as_str(), Some(cluster.as_str()));
    assert_eq!(status["leader"].as_u64(), Some(1));
    assert_eq!(status["nodes"].as_array().expect("a list").len(), 1);
    let events = run(&[
        "stream",
        "read",
        "s",
        "-o",
        "json",
        "--server",
        &voters.url(1),
    ])
    .exits(0)
    .lines();
    assert_eq!(events.len(), 20, "all that it had is there");
    let told = run(&[
        "stream",
        "read",
        "$system",
        "-o",
        "json",
        "--server",
        &voters.url(1),
    ])
    .exits(0)
    .lines();
    let told: Vec<_> = told
        .iter()
        .filter(|event| event["type"] == "$clusterRecovered")
        .collect();
    assert_eq!(told.len(), 1);
    assert!(told[0].to_string().contains(&cluster), "{told:?}");
    voters.append(1, "21").exits(0);

    // The second node still has its disk, which belongs to a cluster that no longer exists.
    voters.spawn(2);
    let code = voters.cluster.wait_for_exit(voters.port(2));
    assert_eq!(code.code(), Some(1));
    let said = voters.log(2);
    assert!(
        said.contains("continued alone") && said.contains("annals cluster add"),
        "{said}"
    );

    // An empty directory is the way back.
    fs::remove_dir_all(voters.data(2)).expect("removed");
    voters.spawn(2);
    eventually("it listens", || {
        crate::support::http(voters.port(2), "GET", "/livez", &[]).map(|_| ())
    });
    let added = eventually("it is added", || {
        let ran = run(&[
            "cluster",
            "add",
            &voters.address(2),
            "-o",
            "json",
            "--server",
            &voters.url(1),
        ]);
        (ran.code == 0).then(|| ran.json()["node"].as_u64().expect("an id"))
    });
    assert!(added > 3, "node {added}: ids of old members are used up");
    wait_ready(voters.port(2));
    let read = format!("{}&nodePreference=follower", voters.url(2));
    eventually("it has all events", || {
        run(&["stream", "read", "s", "-o", "json", "--server", &read])
            .lines()
            .len()
            .eq(&21)
            .then_some(())
    });
}

#[test]
fn a_running_node_is_not_recovered() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Running::dev(1, &["--data", directory.path().to_str().expect("text")]);
    let address = format!("127.0.0.1:{}", node.port);
    let data = directory.path().to_str().expect("text");
    let rejected = run(&[
        "node",
        "recover",
        "--data",
        data,
        "--unsafe-new-membership",
        &address,
        "--yes-lose-data",
    ]);
    assert!(rejected.exits(1).err.contains("stop it first"));
    let none = directory.path().join("none");
    let none = none.to_str().expect("text");
    run(&[
        "node",
        "recover",
        "--data",
        none,
        "--unsafe-new-membership",
        &address,
        "--yes-lose-data",
    ])
    .exits(3);
}
