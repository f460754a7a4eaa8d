//! Clusters that bootstrap, grow, shrink and lose nodes. Each node is a separate process that
//! discovers the others through seeds.

use annals_client::Client;
use annals_proto::annals::internal::v1::JoinRequest;
use annals_proto::annals::internal::v1::coordination_client::CoordinationClient;
use serde_json::Value;
use tonic::Code;

use crate::support::secure::{self, Certs, Forged};
use crate::support::signed_in::run;
use crate::support::{
    CommandOutput, Serve, TestCluster, address, eventually, free_ports, http, url,
};

/// Nodes without a list of initial members. Each is identified by the number in its name, `node-0`.
struct Fixture {
    cluster: TestCluster,
}

impl Fixture {
    /// Prepares `count` nodes, all of them seeds of all, with `expect` as the number to wait for.
    fn new(count: u16, expect: u16) -> Fixture {
        let first = free_ports(count);
        let ports: Vec<u16> = (first..first + count).collect();
        let seeds: Vec<String> = ports.iter().copied().map(address).collect();
        Fixture::with(&ports, |_| {
            vec![
                format!("--join={}", seeds.join(",")),
                format!("--bootstrap-expect={expect}"),
            ]
        })
    }

    fn with(ports: &[u16], arguments: impl Fn(usize) -> Vec<String>) -> Fixture {
        let cluster = TestCluster::without_bootstrap(0);
        let mut nodes = Fixture { cluster };
        for (place, port) in ports.iter().enumerate() {
            nodes.add_at(*port, &arguments(place));
        }
        nodes
    }

    /// Prepares another node with these arguments.
    fn add(&mut self, arguments: &[String]) -> usize {
        self.add_at(free_ports(1), arguments)
    }

    fn add_at(&mut self, port: u16, arguments: &[String]) -> usize {
        let place = self.cluster.ports().len();
        self.cluster
            .add_node(port, &[&format!("--node-name=node-{place}")]);
        for argument in arguments {
            self.cluster.add_argument(port, argument);
        }
        place
    }

    fn port(&self, place: usize) -> u16 {
        self.cluster.ports()[place]
    }

    /// Returns the flag with which later nodes join through this one.
    fn join(&self, place: usize) -> String {
        format!("--join={}", self.address(place))
    }

    /// Asserts that an idle node uses less than a quarter of a processor.
    fn rests(&self, place: usize) {
        let pid = self.cluster.pid(self.port(place));
        let ticks = || -> u64 {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
            let after_name = stat.rsplit_once(") ").expect("its name is in brackets").1;
            // Fields 14 and 15 of `proc(5)`: time in its own code and in the kernel.
            after_name
                .split(' ')
                .skip(11)
                .take(2)
                .map(|ticks| ticks.parse::<u64>().expect("a number"))
                .sum()
        };
        let before = ticks();
        std::thread::sleep(std::time::Duration::from_secs(2));
        let taken = ticks() - before;
        assert!(
            taken < 50,
            "{taken} hundredths of a second of a processor in two seconds"
        );
    }

    fn address(&self, place: usize) -> String {
        address(self.port(place))
    }

    fn url(&self, place: usize) -> String {
        url(self.port(place))
    }

    fn start(&mut self, place: usize) {
        self.cluster.spawn(self.port(place));
    }

    fn start_all(&mut self) {
        (0..self.cluster.ports().len()).for_each(|place| self.start(place));
    }

    fn start_all_but(&mut self, late: usize) {
        (0..self.cluster.ports().len())
            .filter(|place| *place != late)
            .for_each(|place| self.start(place));
    }

    fn kill(&mut self, place: usize) {
        self.cluster.kill(self.port(place));
    }

    /// Stops a node as an orchestrator does. Returns the exit code.
    fn terminate(&mut self, place: usize) -> Option<i32> {
        self.cluster.terminate(self.port(place))
    }

    fn wipe(&self, place: usize) {
        std::fs::remove_dir_all(self.cluster.data(self.port(place))).expect("removed");
    }

    /// Returns the complete log of the node.
    fn said(&self, place: usize) -> String {
        self.cluster.log(self.port(place))
    }

    #[track_caller]
    fn says(&self, place: usize, words: &str) {
        eventually(&format!("node-{place} says {words:?}"), || {
            self.said(place).contains(words).then_some(())
        });
    }

    fn is_ready(&self, place: usize) -> bool {
        self.cluster.is_ready(self.port(place))
    }

    #[track_caller]
    fn wait_ready(&self, places: impl IntoIterator<Item = usize>) {
        for place in places {
            self.cluster.wait_ready(self.port(place));
        }
    }

    fn status(&self, place: usize) -> Option<Value> {
        self.cluster.status(self.port(place))
    }

    /// Returns the members as one node sees them, each as `name role`, sorted.
    fn members(&self, place: usize) -> Vec<String> {
        let Some(status) = self.status(place) else {
            return Vec::new();
        };
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        let mut members: Vec<String> = nodes
            .iter()
            .map(|node| {
                let kind = match (node["voter"].as_bool(), node["replica"].as_bool()) {
                    (Some(true), _) => "votes",
                    (_, Some(true)) => "replica",
                    _ => "learns",
                };
                format!("{} {kind}", node["name"].as_str().unwrap_or_default())
            })
            .collect();
        members.sort();
        members
    }

    #[track_caller]
    fn wait_members(&self, asked: usize, expected: &[&str]) {
        eventually(&format!("{expected:?}, as node-{asked} sees it"), || {
            (self.members(asked) == expected).then_some(())
        });
    }

    /// Asserts that all of these are ready, and the voters of one cluster.
    #[track_caller]
    fn are_one_cluster(&self, places: &[usize]) {
        self.wait_ready(places.iter().copied());
        let expected: Vec<String> = places
            .iter()
            .map(|place| format!("node-{place} votes"))
            .collect();
        for place in places {
            self.wait_members(
                *place,
                &expected.iter().map(String::as_str).collect::<Vec<_>>(),
            );
        }
        let clusters: Vec<Value> = places
            .iter()
            .map(|place| self.status(*place).expect("it answers")["cluster"].clone())
            .collect();
        assert!(
            clusters.iter().all(|cluster| *cluster == clusters[0]),
            "{clusters:?}"
        );
        assert!(
            clusters[0]
                .as_str()
                .is_some_and(|cluster| !cluster.is_empty())
        );
    }

    fn append(&self, place: usize, data: &str) -> CommandOutput {
        run(&[
            "stream",
            "append",
            "s",
            "--type",
            "T",
            "--binary",
            "--data",
            data,
            "--server",
            &self.url(place),
        ])
    }

    /// Returns the place of the leader.
    fn leader(&self, asked: usize) -> usize {
        eventually("a leader", || {
            let status = self.status(asked)?;
            let leader = status["leader"].as_u64()?;
            let nodes = status["nodes"].as_array()?;
            let name = nodes.iter().find(|node| node["id"] == leader)?["name"]
                .as_str()?
                .to_owned();
            name.strip_prefix("node-")?.parse().ok()
        })
    }

    #[track_caller]
    fn hold_the_same(&self, asked: usize) {
        let hash = eventually("all nodes tell their hash", || {
            let ran = run(&[
                "cluster",
                "hash",
                "-o",
                "json",
                "--server",
                &self.url(asked),
            ]);
            let hash = (ran.code == 0).then(|| ran.json())?;
            hash["nodes"]
                .as_array()?
                .iter()
                .all(|node| node["hash"].is_string())
                .then_some(hash)
        });
        assert_eq!(hash["equal"], true, "{hash}");
    }
}

// -------------------------------------------------------------- beginning ----

#[test]
fn empty_nodes_start_one_cluster_in_any_order_also_when_one_is_late() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
        let mut nodes = Fixture::new(3, 3);
        nodes.start(order[0]);
        nodes.start(order[1]);
        nodes.says(order[0], "2 of 3 empty nodes are here");
        assert!(!nodes.is_ready(order[0]), "two of three start nothing");
        nodes.start(order[2]);
        nodes.are_one_cluster(&[0, 1, 2]);
        nodes.append(order[2], "1").exits(0);
    }
}

#[test]
fn of_one_node_more_than_expected_the_last_joins_and_is_given_a_vote() {
    let mut nodes = Fixture::new(4, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2, 3]);
    assert!(
        nodes.said(3).contains("this node was added to the cluster"),
        "{}",
        nodes.said(3)
    );
    nodes.append(3, "1").exits(0);
    nodes.hold_the_same(0);
}

#[test]
fn nodes_that_are_killed_while_they_start_a_cluster_go_on_when_they_are_back() {
    // Whenever the node is killed, the outcome is one cluster of all.
    for pause in [0, 150, 300, 500] {
        let mut nodes = Fixture::new(3, 3);
        nodes.start_all();
        eventually("they listen", || {
            http(nodes.port(0), "GET", "/livez", &[]).map(|_| ())
        });
        std::thread::sleep(std::time::Duration::from_millis(pause));
        for place in 0..3 {
            nodes.kill(place);
        }
        nodes.start(2);
        nodes.start(0);
        nodes.start(1);
        nodes.are_one_cluster(&[0, 1, 2]);
    }
}

#[test]
fn nodes_that_expect_differing_numbers_say_so() {
    let first = free_ports(2);
    let seeds = format!("--join=127.0.0.1:{first},127.0.0.1:{}", first + 1);
    let mut nodes = Fixture::with(&[first, first + 1], |place| {
        vec![seeds.clone(), format!("--bootstrap-expect={}", place + 2)]
    });
    nodes.start_all();
    nodes.says(0, "`bootstrap_expect` is 2 here, but 3 at");
    assert!(!nodes.is_ready(0) && !nodes.is_ready(1));
}

#[test]
fn a_node_that_is_alone_and_expects_nobody_else_is_a_cluster() {
    let mut nodes = Fixture::with(&[free_ports(1)], |_| {
        vec!["--bootstrap-expect=1".to_owned()]
    });
    nodes.start_all();
    nodes.are_one_cluster(&[0]);
    assert_eq!(nodes.terminate(0), Some(0));
    nodes.start(0);
    nodes.are_one_cluster(&[0]);
}

// ------------------------------------------------------------ a lost disk ----

#[test]
fn a_node_whose_disk_is_gone_starts_nothing_and_takes_its_own_place_when_it_is_told_to() {
    let mut nodes = Fixture::new(3, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    for data in 0..20 {
        nodes.append(0, &data.to_string()).exits(0);
    }
    nodes.kill(1);
    nodes.wipe(1);
    nodes.start(1);
    nodes.says(
        1,
        &format!("annals cluster replace node-1 --with {}", nodes.address(1)),
    );
    assert!(!nodes.is_ready(1));
    nodes.append(0, "meanwhile").exits(0);

    let address = nodes.address(1);
    let server = nodes.url(0);
    let replaced = run(&[
        "cluster", "replace", "node-1", "--with", &address, "--yes", "--server", &server, "-o",
        "json",
    ])
    .exits(0);
    assert!(
        replaced.json()["node"].as_u64() > Some(3),
        "a new id: {}",
        replaced.out
    );
    nodes.are_one_cluster(&[0, 1, 2]);
    nodes.append(1, "after").exits(0);
    nodes.hold_the_same(1);

    // It is a normal member: it comes back by itself.
    nodes.kill(1);
    nodes.start(1);
    nodes.are_one_cluster(&[0, 1, 2]);
}

#[test]
fn two_lost_disks_of_three_start_no_second_cluster() {
    let mut nodes = Fixture::new(3, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    for place in [1, 2] {
        nodes.kill(place);
        nodes.wipe(place);
    }
    // Neither while the node that remembers the cluster is away, nor when it is back.
    nodes.kill(0);
    nodes.start(1);
    nodes.start(2);
    nodes.says(1, "a cluster is started only when every seed responds");
    nodes.start(0);
    nodes.says(1, "has not been added to its cluster yet");
    nodes.says(2, "has not been added to its cluster yet");
    assert!(!nodes.is_ready(1) && !nodes.is_ready(2));
}

#[test]
fn a_node_that_is_gone_is_replaced_by_another_at_another_address() {
    let mut nodes = Fixture::new(3, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    nodes.append(0, "1").exits(0);
    let fourth = nodes.add(&[]);
    nodes.start(fourth);
    let address = nodes.address(fourth);
    let server = nodes.url(0);
    let replace = [
        "cluster", "replace", "node-2", "--with", &address, "--yes", "--server", &server,
    ];
    eventually("it listens", || {
        http(nodes.port(fourth), "GET", "/livez", &[]).map(|_| ())
    });
    let rejected = run(&replace).exits(4);
    assert!(
        rejected.err.contains("is running with its data"),
        "{}",
        rejected.err
    );
    nodes.kill(2);
    eventually("it is replaced", || (run(&replace).code == 0).then_some(()));
    nodes.are_one_cluster(&[0, 1, 3]);
    nodes.hold_the_same(0);

    // The old node learns that it was removed, and stays out.
    nodes.start(2);
    nodes.says(2, "this node was removed from its cluster");
    nodes.are_one_cluster(&[0, 1, 3]);
}

// ------------------------------------------------------ growing, shrinking ----

#[test]
fn a_cluster_grows_from_one_to_five_and_shrinks_to_three_while_it_takes_appends() {
    let mut nodes = Fixture::with(&[free_ports(1)], |_| {
        vec!["--bootstrap-expect=1".to_owned()]
    });
    nodes.start(0);
    nodes.wait_ready([0]);
    nodes.append(0, "first").exits(0);
    let seed = nodes.join(0);
    for _ in 0..4 {
        let place = nodes.add(std::slice::from_ref(&seed));
        nodes.start(place);
    }
    let server = nodes.url(0);
    let scaled = run(&["cluster", "scale", "5", "--server", &server, "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(
        (scaled["nodes"].as_u64(), scaled["voters"].as_u64()),
        (Some(5), Some(5))
    );
    nodes.are_one_cluster(&[0, 1, 2, 3, 4]);
    nodes.append(4, "five").exits(0);
    nodes.hold_the_same(0);

    // The leader is among the nodes that leave.
    run(&[
        "cluster",
        "transfer-leader",
        "--to",
        "node-4",
        "--server",
        &server,
    ])
    .exits(0);
    eventually("node-4 leads", || (nodes.leader(0) == 4).then_some(()));
    let unasked = run(&["cluster", "scale", "3", "--server", &server]).exits(2);
    assert!(unasked.err.contains("--yes"), "{}", unasked.err);
    let scaled = run(&[
        "cluster", "scale", "3", "--yes", "--server", &server, "-o", "json",
    ])
    .exits(0)
    .json();
    assert_eq!(
        (scaled["nodes"].as_u64(), scaled["voters"].as_u64()),
        (Some(3), Some(3))
    );
    nodes.are_one_cluster(&[0, 1, 2]);
    nodes.says(3, "this node was removed from its cluster");
    nodes.says(4, "this node was removed from its cluster");
    nodes.rests(4);
    nodes.append(0, "three").exits(0);
    nodes.hold_the_same(0);

    // The removed data directory cannot come back, but an empty node with the same name can.
    nodes.kill(4);
    nodes.start(4);
    nodes.says(4, "it no longer participates");
    nodes.kill(4);
    nodes.wipe(4);
    nodes.start(4);
    nodes.are_one_cluster(&[0, 1, 2, 4]);
}

#[test]
fn a_node_joins_although_its_seeds_come_later_and_the_leader_changes_and_it_is_killed() {
    let mut nodes = Fixture::new(3, 3);
    let seeds = format!("--join={},{}", nodes.address(1), nodes.address(2));
    let late = nodes.add(&[seeds]);
    nodes.start(late);
    nodes.says(
        late,
        "waiting for a seed that belongs to a cluster; no response:",
    );
    nodes.start_all_but(late);
    eventually("it is adopted", || {
        nodes
            .said(late)
            .contains("this node has an identity now")
            .then_some(())
    });
    nodes.kill(late);
    nodes.wait_ready(0..3);
    let first = nodes.leader(0);
    nodes.kill(first);
    nodes.start(late);
    nodes.wait_ready([late]);
    nodes.start(first);
    nodes.are_one_cluster(&[0, 1, 2, late]);
    nodes.append(late, "1").exits(0);
    nodes.hold_the_same(late);
}

#[test]
fn several_nodes_that_join_at_once_are_all_added() {
    let mut nodes = Fixture::with(&[free_ports(1)], |_| {
        vec!["--bootstrap-expect=1".to_owned()]
    });
    nodes.start(0);
    // All nodes are seeds of all, as with DNS.
    let ports = free_ports(3);
    let seeds: Vec<String> = [nodes.port(0), ports, ports + 1, ports + 2]
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    for offset in 0..3 {
        let arguments = [
            format!("--join={}", seeds.join(",")),
            "--bootstrap-expect=1".to_owned(),
        ];
        nodes.add_at(ports + offset, &arguments);
    }
    nodes.wait_ready([0]);
    nodes.start_all_but(0);
    nodes.are_one_cluster(&[0, 1, 2, 3]);
}

#[test]
fn a_removal_that_would_leave_nobody_to_decide_is_rejected_unless_it_is_forced_by_name() {
    let mut nodes = Fixture::new(3, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    let leader = nodes.leader(0);
    let others: Vec<usize> = (0..3).filter(|place| *place != leader).collect();
    nodes.kill(others[0]);
    let name = format!("node-{}", others[1]);
    let server = nodes.url(leader);
    let gone = format!("node-{}", others[0]);
    eventually("the leader has noticed", || {
        let status = nodes.status(leader)?;
        let mut members = status["nodes"].as_array()?.iter();
        members
            .any(|node| node["name"] == *gone && node["reachable"] == false)
            .then_some(())
    });
    let rejected = run(&["cluster", "remove", &name, "--yes", "--server", &server]).exits(4);
    assert!(
        rejected.err.contains("only 1 can be reached"),
        "{}",
        rejected.err
    );
    let unsure = run(&["cluster", "remove", &name, "--force", "--server", &server]).exits(2);
    assert!(
        unsure.err.contains(&format!("--confirm {name}")),
        "{}",
        unsure.err
    );
    run(&[
        "cluster",
        "remove",
        &name,
        "--force",
        "--confirm",
        "node-9",
        "--server",
        &server,
    ])
    .exits(1);
    nodes.append(leader, "still two of three").exits(0);
    // The lost node can be removed: the two others have a quorum.
    run(&["cluster", "remove", &gone, "--yes", "--server", &server]).exits(0);
    nodes.append(leader, "two").exits(0);
    let unknown = run(&["cluster", "remove", "node-9", "--yes", "--server", &server]).exits(3);
    assert!(
        unknown
            .err
            .contains("node node-9 not found; the members are"),
        "{}",
        unknown.err
    );
}

#[test]
fn commands_say_what_is_missing_a_leader_or_the_new_node() {
    let mut nodes = Fixture::new(3, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    // Not the leader, because a leader without the others keeps leading for itself.
    let leader = nodes.leader(0);
    let gone = (leader + 1) % 3;
    let last = (leader + 2) % 3;
    nodes.kill(gone);
    let name = format!("node-{gone}");
    let nowhere = format!("127.0.0.1:{}", free_ports(1));
    let replace = [
        "cluster",
        "replace",
        &name,
        "--with",
        &nowhere,
        "--yes",
        "--timeout",
        "1s",
        "--server",
    ];
    let waited = run(&[&replace[..], &[&nodes.url(last)]].concat()).exits(5);
    for said in [
        &format!("the node at {nowhere} cannot be reached"),
        "with an empty data directory",
        "left)",
    ] {
        assert!(waited.err.contains(said), "{}", waited.err);
    }
    nodes.kill(leader);
    let hosts: Vec<String> = (0..3).map(|place| nodes.address(place)).collect();
    let all = format!("kurrentdb://{}?tls=false", hosts.join(","));
    eventually("the last node has no leader", || {
        let status = run(&["cluster", "show", "-o", "json", "--server", &all]);
        let why = "no leader: 1 of 3 voters respond, and an election needs 2";
        (status.code == 0 && status.err.contains(why)).then_some(())
    });
}

// --------------------------------------------------------------- replicas ----

#[test]
fn a_replica_follows_for_good_and_may_leave_when_it_stops() {
    let mut nodes = Fixture::with(&[free_ports(1)], |_| {
        vec!["--bootstrap-expect=1".to_owned()]
    });
    nodes.start(0);
    nodes.wait_ready([0]);
    let seed = nodes.join(0);
    let replica = nodes.add(&[
        seed.clone(),
        "--replica".into(),
        "--set".into(),
        "leave_on_shutdown=true".into(),
    ]);
    nodes.start(replica);
    let voter = nodes.add(&[seed]);
    nodes.start(voter);
    // The other node that came later votes already, and this one does not.
    nodes.wait_members(0, &["node-0 votes", "node-1 replica", "node-2 votes"]);
    nodes.wait_ready([replica]);
    nodes.append(replica, "1").exits(0);
    let unchanged = run(&["cluster", "promote", "node-2", "--server", &nodes.url(0)]).exits(0);
    assert!(unchanged.out.contains("already a voter"), "{unchanged:?}");
    let rejected = run(&["cluster", "promote", "node-1", "--server", &nodes.url(0)]).exits(4);
    assert!(
        rejected.err.contains("is a replica, which never votes"),
        "{}",
        rejected.err
    );
    let told = run(&["cluster", "show", "--server", &nodes.url(0)]).exits(0);
    assert!(
        told.out
            .lines()
            .any(|line| line.contains("node-1") && line.contains("replica")),
        "{}",
        told.out
    );

    assert_eq!(nodes.terminate(replica), Some(0));
    nodes.wait_members(0, &["node-0 votes", "node-2 votes"]);
    assert!(
        nodes
            .said(replica)
            .contains("this replica has left its cluster"),
        "{}",
        nodes.said(replica)
    );

    // The option does not change the role of a member, and the node reports that.
    let warning = "replica has no effect";
    assert!(!nodes.said(voter).contains(warning));
    nodes.terminate(voter);
    let port = nodes.port(voter);
    nodes.cluster.add_argument(port, "--replica");
    nodes.start(voter);
    nodes.says(voter, warning);
}

/// Returns a voter and a replica that leaves when it stops, both ready, with an event.
fn with_a_replica() -> (Fixture, usize) {
    let mut nodes = Fixture::with(&[free_ports(1)], |_| {
        vec!["--bootstrap-expect=1".to_owned()]
    });
    nodes.start(0);
    nodes.wait_ready([0]);
    let seed = nodes.join(0);
    let replica = nodes.add(&[
        seed,
        "--replica".into(),
        "--set".into(),
        "leave_on_shutdown=true".into(),
    ]);
    nodes.start(replica);
    nodes.wait_members(0, &["node-0 votes", "node-1 replica"]);
    nodes.wait_ready([replica]);
    nodes.append(0, "before").exits(0);
    (nodes, replica)
}

/// Asserts that the replica is a member again, under another id, and has all events.
fn is_back(nodes: &Fixture, replica: usize, former: u64) {
    nodes.wait_ready([replica]);
    nodes.wait_members(0, &["node-0 votes", "node-1 replica"]);
    assert!(
        id_of(nodes, "node-1") > former,
        "an id is never given twice"
    );
    eventually("it has what was written while it was away", || {
        let read = run(&[
            "stream",
            "read",
            "s",
            "-o",
            "json",
            "--server",
            &nodes.url(replica),
        ]);
        (read.code == 0 && read.lines().len() > 1).then_some(())
    });
}

fn id_of(nodes: &Fixture, name: &str) -> u64 {
    eventually("the node is known", || {
        let status = nodes.status(0)?;
        status["nodes"]
            .as_array()?
            .iter()
            .find(|node| node["name"] == name)?["id"]
            .as_u64()
    })
}

#[test]
fn a_replica_that_has_left_joins_anew_when_it_is_started_on_its_old_directory() {
    let (mut nodes, replica) = with_a_replica();
    for _ in 0..2 {
        let former = id_of(&nodes, "node-1");
        assert_eq!(nodes.terminate(replica), Some(0));
        nodes.wait_members(0, &["node-0 votes"]);
        nodes.append(0, "meanwhile").exits(0);
        nodes.start(replica);
        is_back(&nodes, replica, former);
    }
    nodes.says(
        replica,
        "this replica had left its cluster: rejoining with an empty data directory",
    );
}

#[test]
fn a_replica_whose_disk_is_lost_takes_its_former_place_back() {
    let (mut nodes, replica) = with_a_replica();
    let former = id_of(&nodes, "node-1");
    nodes.kill(replica);
    nodes.append(0, "meanwhile").exits(0);
    nodes.wipe(replica);
    nodes.start(replica);
    is_back(&nodes, replica, former);
}

// ----------------------------------------------------------------- status ----

#[test]
fn every_node_tells_names_lag_and_versions_of_all() {
    let mut nodes = Fixture::new(3, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    nodes.append(0, "1").exits(0);
    for place in 0..3 {
        eventually("it knows all", || {
            let status = nodes.status(place)?;
            let knows = |node: &Value| {
                node["version"].is_string() && node["lag"] == 0 && node["appliedIndex"].is_u64()
            };
            status["nodes"].as_array()?.iter().all(knows).then_some(())
        });
    }
}

// --------------------------------------------------------------- stopping ----

#[test]
fn a_follower_with_an_open_stream_from_its_leader_stops_without_cutting_anything_off() {
    let mut nodes = Fixture::new(3, 3);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    nodes.append(0, "1").exits(0);
    let follower = (0..3)
        .find(|place| *place != nodes.leader(0))
        .expect("there are two");
    assert_eq!(nodes.terminate(follower), Some(0));
    let said = nodes.said(follower);
    assert!(said.contains("stopped"), "{said}");
    assert!(!said.contains("aborting calls"), "{said}");
}

// -------------------------------------------------------------------- TLS ----

#[test]
fn over_tls_a_node_joins_under_its_own_certificate_and_under_no_other() {
    let certs = Certs::new("127.0.0.1", "ann");
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    let ports = free_ports(3);
    let own = certs.of("node-127.0.0.1");
    let ca = certs.ca();
    let _first = secure::serve(&ca, &own, ports, &path("1"), &path("1.log"))
        .args(["--bootstrap-expect=1"])
        .spawn();
    certs.wait_ready(ports);
    let _second = secure::serve(&ca, &own, ports + 1, &path("2"), &path("2.log"))
        .node_name("node-1")
        .join([ports])
        .spawn();
    certs.wait_ready(ports + 1);

    // Another node of this cluster claims an address that is not in its certificate.
    let forged = Forged {
        common_name: "x",
        uris: &["annals://annals/node/other.example"],
        expired: false,
        only_server: false,
    };
    let other = certs.forge("other", &forged);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let rejected = runtime.block_on(async {
        let client = Client::from_connection_string(&certs.url_as(ports, &other)).expect("valid");
        let mut client = CoordinationClient::new(client.channel().await.expect("a connection"));
        let address = format!("127.0.0.1:{}", ports + 2);
        client
            .join(JoinRequest {
                address,
                timeout_ms: 5_000,
            })
            .await
            .expect_err("not its own address")
    });
    assert_eq!(rejected.code(), Code::PermissionDenied, "{rejected}");
    assert!(
        rejected
            .message()
            .contains("but the certificate of the connection names"),
        "{rejected}"
    );

    // The forged node itself does not even start there.
    let log = path("3.log");
    let mut third = secure::serve(&ca, &other, ports + 2, &path("3"), &log)
        .join([ports])
        .spawn();
    eventually("it ends", || {
        third.child.try_wait().expect("it was started")
    });
    let said = std::fs::read_to_string(log).expect("a file");
    assert!(said.contains("annals://annals/node/127.0.0.1"), "{said}");
}

/// Returns a cluster that node 0 has started alone, as `bootstrap` says, and that two nodes have
/// joined. Node 0 has lost its disk and does not run.
fn grown_cluster_whose_founder_lost_its_disk() -> Fixture {
    let port = free_ports(1);
    let mut nodes = Fixture::with(&[port], |_| vec![format!("--bootstrap=127.0.0.1:{port}")]);
    nodes.add(&[nodes.join(0)]);
    nodes.add(&[nodes.join(0)]);
    nodes.start_all();
    nodes.are_one_cluster(&[0, 1, 2]);
    nodes.append(0, "before").exits(0);
    nodes.kill(0);
    nodes.wipe(0);
    nodes
}

#[test]
fn a_node_that_started_a_second_cluster_stops_when_its_old_cluster_calls_and_can_be_replaced() {
    let mut nodes = grown_cluster_whose_founder_lost_its_disk();

    // Nothing can tell it apart from a new node while its peers are down.
    nodes.kill(1);
    nodes.kill(2);
    nodes.start(0);
    nodes.wait_ready([0]);
    nodes.append(0, "conflicting").exits(0);

    // One peer without a quorum is enough to stop it, and a restart does not bring it back.
    nodes.start(1);
    for _ in 0..2 {
        let exit = nodes.cluster.wait_for_exit(nodes.port(0));
        assert!(!exit.success());
        nodes.start(0);
    }
    nodes.kill(0);
    nodes.says(0, "this node has started a second cluster");

    // Its events can be exported at another address, where no cluster calls it.
    let data = nodes.cluster.data(nodes.port(0));
    std::fs::remove_file(data.join("outdated")).expect("the directory was marked");
    let mut moved = Serve::new(free_ports(1), &data).start();
    let events = moved
        .run(&["stream", "read", "s", "-o", "json"])
        .exits(0)
        .lines();
    assert_eq!(events.len(), 1);
    moved.kill();

    // With its peers running, the empty node waits to be replaced, also at a loopback address.
    nodes.start(2);
    nodes.wait_ready([1, 2]);
    nodes.wipe(0);
    nodes
        .cluster
        .add_argument(nodes.port(0), "--set=bootstrap_wait_heartbeats=20");
    nodes.start(0);
    nodes.says(0, "this node will not form another cluster");
    assert!(!nodes.is_ready(0));
    let address = nodes.address(0);
    run(&[
        "cluster",
        "replace",
        "node-0",
        "--with",
        &address,
        "--yes",
        "--server",
        &nodes.url(1),
    ])
    .exits(0);
    nodes.are_one_cluster(&[0, 1, 2]);
    nodes.hold_the_same(1);
}
