//! A conditional append is written once, and every copy of the log decides a condition alike.

use annals_client::Expected;
use annals_proto::annals::v1::scavenge_reply::Phase;

use super::api::{Api, Item, Outcome, Pending, append_if, event, probe};
use super::nodes::{self, api_without, leader_status, with_client};
use crate::support::{Serve, TestCluster, address, eventually, free_ports, run};

/// With these settings, a few thousand events make the nodes purge their Raft logs. The memtable
/// gets about 256 KiB.
const SMALL_LOG: &[&str] = &["memory_bytes=37300000", "log_keep_entries=1"];

#[test]
fn an_append_that_is_sent_to_two_nodes_is_written_once() {
    let cluster = nodes::start(3, &[]);
    let mut positions = Vec::new();
    for round in 0..20 {
        // The event matches its own condition, so the later request must be recognised as a retry.
        let tag = format!("email:{round}");
        let query = [Item::new(&[], &[&tag])];
        let request = append_if(&[event("students", "Registered", &[&tag])], &query, None);
        let ports = [cluster.ports()[round % 3], cluster.ports()[(round + 1) % 3]];
        let sent = ports.map(|port| Pending::send(port, "/api/append", &request));
        let outcomes = sent.map(|pending| match pending.and_then(Pending::decision) {
            Some(response) => response.outcome(),
            None => Api::new(&cluster.ports()).append(&request),
        });
        let Outcome::Appended(position) = outcomes[0] else {
            panic!("{outcomes:?}");
        };
        assert_eq!(outcomes[1], outcomes[0]);
        positions.push(position);

        // The same request with another id is no retry.
        let other = append_if(&[event("students", "Registered", &[&tag])], &query, None);
        assert_eq!(
            Api::new(&cluster.ports()).append(&other),
            Outcome::Conflict(position)
        );
    }

    let log = Api::new(&cluster.ports()).log_through(positions[positions.len() - 1]);
    let found: Vec<u64> = log.iter().map(|event| event.position).collect();
    assert_eq!(found, positions);
}

/// The positions of the events that the conditions are about.
struct History {
    /// `Enrolled` with the tags `course` and `ann`, in a stream that is kept.
    kept: u64,
    /// `Enrolled` with the tags `course` and `bob`, in a stream that is deleted.
    deleted: u64,
    /// `Left` with the tag `bob`, in the same stream.
    left: u64,
}

impl History {
    fn write(api: &Api) -> History {
        History {
            kept: api.write(&[event("kept", "Enrolled", &["course", "ann"])]),
            deleted: api.write(&[event("deleted", "Enrolled", &["course", "bob"])]),
            left: api.write(&[event("deleted", "Left", &["bob"])]),
        }
    }

    /// Lets one node accept conditional appends. It searches its own indexes for each of them.
    #[track_caller]
    fn assert_is_decided_by(&self, port: u16) {
        let cases = [
            (Item::new(&[], &["ann"]), 0, Some(self.kept)),
            (Item::new(&[], &["ann"]), self.kept, None),
            (Item::new(&[], &["course"]), self.kept, Some(self.deleted)),
            (Item::new(&[], &["course"]), self.deleted, None),
            (Item::new(&[], &["bob"]), 0, Some(self.left)),
            (Item::new(&[], &["bob", "course"]), 0, Some(self.deleted)),
            (Item::new(&[], &["bob", "ann"]), 0, None),
            (Item::new(&["Enrolled"], &["bob"]), 0, Some(self.deleted)),
            (Item::new(&["Left"], &["course"]), 0, None),
            (Item::new(&["Left"], &[]), self.deleted, Some(self.left)),
            (Item::new(&["Left"], &[]), self.left, None),
        ];
        let api = Api::new(&[port]);
        for (item, after, expected) in cases {
            let request = append_if(&[probe()], &[item], Some(after));
            let conflict = match api.append(&request) {
                Outcome::Appended(_) => None,
                Outcome::Conflict(position) => Some(position),
            };
            assert_eq!(conflict, expected, "{request}");
        }
    }
}

/// Deletes a stream, and reclaims its events.
fn delete_and_scavenge(cluster: &TestCluster, stream: &str) {
    let leader = cluster.leader();
    with_client(leader, async |client| {
        client.delete(stream, Expected::Any).await.expect("deleted");
        client.cluster().start_scavenge().await.expect("started");
    });
    eventually("the scavenge is complete", || {
        let status = with_client(leader, async |client| {
            client.cluster().scavenge_status().await
        });
        status
            .ok()
            .filter(|status| status.phase() == Phase::Completed)
    });
}

#[test]
fn conditions_are_decided_alike_after_a_scavenge_a_catch_up_and_a_restore() {
    // A cluster that is ready no longer needs all members to record its version.
    let mut cluster = nodes::start(3, SMALL_LOG);
    let status = leader_status(&cluster);
    assert!(status.tail > 0);

    // One node misses all tagged events.
    let absent = cluster.follower();
    let others = api_without(&cluster, absent);
    cluster.kill(absent);
    let index_of_absent = leader_status(&cluster).last_log_index;
    let history = History::write(&others);
    history.assert_is_decided_by(cluster.leader());

    // No reader sees the reclaimed events, but they still fail conditions.
    delete_and_scavenge(&cluster, "deleted");
    let leader = cluster.leader();
    assert!(
        Api::new(&[leader])
            .newest(&[Item::new(&[], &["bob"])], 1)
            .is_empty()
    );
    history.assert_is_decided_by(leader);

    // An export lacks them, and says what that means.
    let exported = cluster
        .run(leader, &["log", "export", "--stream", "kept"])
        .exits(0);
    assert!(
        exported.err.contains("no longer fail conditions"),
        "{}",
        exported.err
    );

    // The Raft log no longer has the events, so the node gets their stubs.
    eventually("the leader has purged its log", || {
        others.fill(500);
        Some(leader_status(&cluster)).filter(|status| status.purged_index > index_of_absent + 1)
    });
    let end = others.write(&[probe()]);
    cluster.restart(absent);
    Api::new(&[absent]).log_through(end);
    history.assert_is_decided_by(absent);

    let storage = cluster.path("backups");
    let storage = storage.to_str().expect("temporary paths are UTF-8");
    let data = cluster.path("restored");
    let data = data.to_str().expect("temporary paths are UTF-8");
    let port = free_ports(1);
    cluster
        .run(leader, &["backup", "create", "--to", storage])
        .exits(0);
    let restore = ["backup", "restore", "--from", storage, "--data", data];
    run(&[&restore[..], &["--node-address", &address(port)]].concat()).exits(0);

    let serve = Serve::new(port, data).log_level("error");
    let _restored = serve.kill_on_drop().start();
    history.assert_is_decided_by(port);
}
