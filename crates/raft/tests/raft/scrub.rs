//! A scrub removes applied entries from the files of the log, and loses nothing else.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Properties, StreamName,
};
use annals_raft::Route;
use annals_raft::search::{Encoding, Marker};
use bytes::Bytes;
use uuid::Uuid;

use crate::support::{Cluster, INITIAL_EVENTS, Server, eventually};

const MARKER: &str = "ada.lovelace@example.com";
const PATIENCE: Duration = Duration::from_secs(60);
const MIB: usize = 1024 * 1024;

/// Returns an append that is always rejected, so that its data is in the log but not in the state.
fn rejected_append(data: impl Into<Bytes>) -> Command {
    let event = Event::new(
        EventId::new(Uuid::new_v4()).expect("not nil"),
        EventType::new("Noted").expect("a type"),
        Content::Binary,
        Properties::Opaque,
        Bytes::new(),
        data.into(),
    );
    let stream = StreamName::new("missing-1").expect("a name");
    Command::Append(Append::single(stream, Expected::Exists, vec![event]))
}

fn commit(server: &Server, data: impl Into<Bytes>) {
    let deadline = Instant::now() + PATIENCE;
    let append = server
        .node
        .append(rejected_append(data), Route::Forward, deadline);
    server.run(append).expect("committed");
}

fn scrub(server: &Server) {
    let scrubbed =
        server.run(async { tokio::time::timeout(PATIENCE, server.node.scrub_log()).await });
    scrubbed.expect("it ends").expect("it succeeds");
}

/// Returns the number of files in the log that contain the marker, and the number of all.
fn count_files(data: &Path) -> (usize, usize) {
    let marker = Marker::new(MARKER).expect("not empty");
    let mut matches = 0;
    let mut files = 0;
    for entry in fs::read_dir(data.join("log")).expect("a directory") {
        let found = marker.is_in_file(&entry.expect("readable").path(), Encoding::Plain);
        matches += usize::from(found.expect("readable"));
        files += 1;
    }
    (matches, files)
}

fn has_marker(cluster: &Cluster, place: usize) -> bool {
    count_files(cluster.dirs[place].path()).0 > 0
}

#[test]
fn an_idle_node_removes_its_entries_and_recovers_from_a_crash_afterwards() {
    let mut cluster = Cluster::start(1, |_| {});
    commit(cluster.server(0), MARKER);
    cluster.server(0).append("orders-1", 3).expect("appended");
    assert!(has_marker(&cluster, 0));

    // The second scrub finds a log without entries.
    for _ in 0..2 {
        scrub(cluster.server(0));
        assert_eq!(count_files(cluster.dirs[0].path()), (0, 1));
    }
    cluster.kill(0);
    cluster.start_node(0);
    cluster.await_leader();
    cluster.server(0).append("orders-1", 1).expect("appended");
    assert_eq!(cluster.server(0).tail(), INITIAL_EVENTS + 4);
}

#[test]
fn recycled_files_are_removed_with_the_bytes_of_their_earlier_use() {
    let cluster = Cluster::start(1, |config| {
        config.log_keep_entries = 1;
        config.flush_entries = 1;
    });
    let server = cluster.server(0);
    let data = cluster.dirs[0].path();
    let await_purge = || {
        let applied = server.status().applied;
        eventually("the log is purged", || {
            server.status().purged + 1 >= applied
        });
    };

    // A segment has 15 of these entries. The first is purged, and waits to be recycled.
    for _ in 0..17 {
        commit(server, MARKER.repeat(2 * MIB / MARKER.len()));
    }
    commit(server, "");
    commit(server, "");
    await_purge();

    // The third segment reuses the first file, and overwrites only its start. The second one waits.
    for _ in 0..16 {
        commit(server, vec![0; 2 * MIB]);
    }
    await_purge();
    assert_eq!(count_files(data), (2, 2));

    scrub(server);
    assert_eq!(count_files(data), (0, 1));
}

#[test]
fn no_append_is_lost_while_all_nodes_scrub() {
    let mut cluster = Cluster::start(3, |_| {});
    let leader = cluster.server(cluster.await_leader());
    commit(leader, MARKER);
    let is_done = AtomicBool::new(false);
    let appended = std::thread::scope(|scope| {
        let appends = scope.spawn(|| {
            let mut appended = 0;
            while !is_done.load(Ordering::Relaxed) {
                leader.append("orders-1", 1).expect("appended");
                appended += 1;
            }
            appended
        });
        let scrubs = scope.spawn(|| {
            for place in 0..3 {
                eventually("the entry is replicated", || has_marker(&cluster, place));
                cluster.server(place).barrier().expect("caught up");
                scrub(cluster.server(place));
                assert!(!has_marker(&cluster, place));
            }
        });
        let scrubs = scrubs.join();
        is_done.store(true, Ordering::Relaxed);
        scrubs.expect("all scrubs succeed");
        appends.join().expect("all appends succeed")
    });

    for place in 0..3 {
        cluster.kill(place);
    }
    for place in 0..3 {
        cluster.start_node(place);
    }
    let leader = cluster.server(cluster.await_leader());
    leader.barrier().expect("linearizable");
    assert_eq!(leader.tail(), INITIAL_EVENTS + appended);
    cluster.assert_equal();
}

#[test]
fn a_node_that_is_down_does_not_delay_a_scrub_and_catches_up_from_the_state() {
    let mut cluster = Cluster::start(3, |_| {});
    commit(cluster.server(cluster.await_leader()), MARKER);
    let down = cluster.a_follower();
    eventually("the entry is replicated", || has_marker(&cluster, down));
    cluster.kill(down);
    let leader = cluster.server(cluster.await_leader());
    leader.append("orders-1", 5).expect("appended");
    for server in cluster.running() {
        server.barrier().expect("caught up");
        scrub(server);
    }

    cluster.start_node(down);
    cluster.assert_equal();
    assert!(has_marker(&cluster, down));
    scrub(cluster.server(down));
    assert!((0..3).all(|place| !has_marker(&cluster, place)));
}

#[test]
fn a_scrub_waits_for_an_uncommitted_entry_and_removes_it_once_it_is_truncated() {
    let mut cluster = Cluster::start(3, |_| {});
    let leader = cluster.await_leader();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    cluster
        .server(leader)
        .append("orders-1", 1)
        .expect("appended");
    for follower in followers {
        cluster.kill(follower);
    }

    // The entry cannot be committed, so it must not be purged.
    let server = cluster.server(leader);
    let deadline = Instant::now() + PATIENCE;
    let append = server
        .node
        .append(rejected_append(MARKER), Route::LeaderOnly, deadline);
    let logged = async {
        while !has_marker(&cluster, leader) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    server.run(async {
        tokio::select! {
            result = append => panic!("there is no quorum, so it waits: {result:?}"),
            () = logged => {}
        }
    });
    let patience = Duration::from_secs(2);
    let scrubbed =
        server.run(async { tokio::time::timeout(patience, server.node.scrub_log()).await });
    scrubbed.expect_err("it waits");
    assert!(has_marker(&cluster, leader));

    // The others elect a leader whose log replaces it.
    cluster.kill(leader);
    for follower in followers {
        cluster.start_node(follower);
    }
    let successor = cluster.server(cluster.await_leader());
    successor.append("orders-1", 1).expect("appended");
    cluster.start_node(leader);
    cluster.assert_equal();
    assert!(has_marker(&cluster, leader));

    scrub(cluster.server(leader));
    assert!(!has_marker(&cluster, leader));
}
