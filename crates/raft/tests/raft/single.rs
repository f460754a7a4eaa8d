//! One node alone: what it acknowledged is there after any restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use annals_core::{Expected, Outcome};
use annals_raft::{OpenError, Phase, Role, Route};

use crate::support::{Cluster, INITIAL_EVENTS, Server, addresses, config, eventually, position};

#[test]
fn what_was_appended_is_there_after_a_clean_restart() {
    let mut cluster = Cluster::start(1, |_| {});
    for n in 1..=20 {
        let outcome = cluster.server(0).append("orders-1", 2).expect("appended");
        assert_eq!(position(&outcome), INITIAL_EVENTS + n * 2);
    }
    let before = cluster.server(0).events();
    cluster.stop(0);

    cluster.start_node(0);
    cluster.await_leader();
    cluster.server(0).barrier().expect("linearizable");
    assert_eq!(cluster.server(0).events(), before);
    assert_eq!(
        position(&cluster.server(0).append("orders-1", 1).expect("appended")),
        INITIAL_EVENTS + 41
    );
}

#[test]
fn what_was_appended_is_there_after_a_crash() {
    let mut cluster = Cluster::start(1, |_| {});
    for _ in 0..3 {
        for _ in 0..20 {
            cluster.server(0).append("orders-1", 1).expect("appended");
        }
        let before = cluster.server(0).events();
        cluster.kill(0);
        cluster.start_node(0);
        cluster.await_leader();
        cluster.server(0).barrier().expect("linearizable");
        assert_eq!(cluster.server(0).events(), before);
    }
}

#[test]
fn a_rejection_is_an_outcome_and_changes_nothing() {
    let cluster = Cluster::start(1, |_| {});
    let server = cluster.server(0);
    server.append("orders-1", 1).expect("appended");
    let rejected = server
        .append_as(
            "orders-1",
            1,
            Expected::NoStream,
            Route::LeaderOnly,
            Duration::from_secs(5),
        )
        .expect("decided");
    assert!(matches!(rejected, Outcome::Rejected(_)), "{rejected:?}");
    assert_eq!(server.tail(), INITIAL_EVENTS + 1);
}

#[test]
fn many_appends_at_once_all_get_their_own_outcome() {
    let cluster = Cluster::start(1, |_| {});
    let server = cluster.server(0);
    let mut positions: Vec<u64> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8)
            .map(|thread| {
                scope.spawn(move || {
                    (0..50)
                        .map(|_| {
                            position(
                                &server
                                    .append(&format!("stream-{thread}"), 1)
                                    .expect("appended"),
                            )
                        })
                        .collect::<Vec<_>>()
                })
            })
            .collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().expect("no panic"))
            .collect()
    });
    positions.sort_unstable();
    let expected: Vec<u64> = (1..=400).map(|n| INITIAL_EVENTS + n).collect();
    assert_eq!(positions, expected);
}

#[test]
fn a_node_that_is_open_cannot_be_opened_twice() {
    let cluster = Cluster::start(1, |_| {});
    let second = config(cluster.dirs[0].path(), &addresses(1)[0], &[]);
    assert!(matches!(Server::open(second), Err(OpenError::InUse { .. })));
}

#[test]
fn a_node_without_identity_waits_and_takes_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = Server::open(config(dir.path(), &addresses(1)[0], &[])).expect("opens");
    assert_eq!(server.status().phase, Phase::Waiting);
    let rejected = server.append_as(
        "a-1",
        1,
        Expected::Any,
        Route::Forward,
        Duration::from_millis(200),
    );
    assert!(rejected.is_err(), "{rejected:?}");
    server.stop();
}

#[test]
fn a_full_disk_rejects_appends_and_says_how_much_is_left() {
    let cluster = Cluster::start(1, |config| config.disk_reserve_bytes = u64::MAX);
    let rejected = cluster.server(0).append("a-1", 1);
    assert!(
        matches!(rejected, Err(annals_raft::AppendError::DiskFull { free }) if free > 0),
        "{rejected:?}"
    );
    assert_eq!(cluster.server(0).tail(), INITIAL_EVENTS);
}

#[test]
fn with_half_of_the_reserve_left_streams_can_still_be_truncated_and_deleted() {
    let cluster = Cluster::start(1, |config| {
        let disk = rustix::fs::statvfs(&config.data).expect("a disk");
        config.disk_reserve_bytes = disk.f_bavail * disk.f_frsize / 2 * 3;
    });
    let server = cluster.server(0);
    assert!(matches!(
        server.append("orders-1", 1),
        Err(annals_raft::AppendError::DiskFull { .. })
    ));
    server.append("$$orders-1", 1).expect("metadata are taken");
    server.delete("orders-1");
}

#[test]
fn the_log_is_purged_behind_what_is_flushed_and_the_node_still_restarts() {
    let mut cluster = Cluster::start(1, |config| {
        config.log_keep_entries = 10;
        config.flush_entries = 50;
    });
    for _ in 0..300 {
        cluster.server(0).append("orders-1", 1).expect("appended");
    }
    eventually("most of the log is purged", || {
        cluster.server(0).status().purged > 200
    });
    let status = cluster.server(0).status();
    assert!(
        status.purged <= status.durable && status.purged <= status.snapshot,
        "{status:?}"
    );
    let before = cluster.server(0).events();
    cluster.kill(0);
    cluster.start_node(0);
    cluster.await_leader();
    cluster.server(0).barrier().expect("linearizable");
    assert_eq!(cluster.server(0).events(), before);
}

#[test]
fn few_large_entries_are_purged_too_also_after_a_restart() {
    let keep = 256 * 1024;
    let mut cluster = Cluster::start(1, |config| {
        config.log_keep_bytes = u64::MAX;
        config.flush_entries = 1;
    });
    for _ in 0..40 {
        cluster.server(0).append("orders-1", 200).expect("appended");
    }
    assert_eq!(cluster.server(0).status().purged, 0);
    cluster.stop(0);

    // As an operator would: nothing is appended any more, and the log is too large.
    let mut config = cluster.config(0);
    config.log_keep_bytes = keep;
    let server = Server::open(config).expect("opens");
    eventually("the log is as small as it is to be", || {
        server.status().purged > 10
    });
    assert!(
        server.status().purged < 40,
        "the newest are kept: {:?}",
        server.status()
    );
    server.stop();
}

/// Each flush has files that are merged later, and holds up the log's syncs.
#[test]
fn the_state_is_flushed_when_much_was_written_and_not_again_soon_after() {
    const MEMTABLE: u64 = 256 * 1024;
    let cluster = Cluster::start(1, |config| {
        config.log_keep_entries = 10;
        config.store.memtable_bytes = MEMTABLE as usize;
    });
    let server = cluster.server(0);
    let flushed = || flushes(cluster.dirs[0].path());
    for round in 1..=3 {
        let purged = server.status().purged;
        while flushed().len() < round * 4 {
            server.append("orders-1", 100).expect("appended");
        }
        // It purges after it has flushed what it thinks it should.
        eventually("the maintenance has looked", || {
            server.status().purged > purged
        });
    }
    // The first is of a state without events; the second may come early, for each node has its turn.
    // RocksDB notes the columns of the last one by one.
    eventually("each flush was large", || {
        flushed()[2..].iter().all(|bytes| *bytes > MEMTABLE / 2)
    });
}

/// The bytes of each flush of a node's state, from what RocksDB notes of them.
fn flushes(data: &Path) -> Vec<u64> {
    let state = std::fs::read_dir(data)
        .expect("a directory")
        .filter_map(Result::ok);
    let state = state
        .map(|entry| entry.path())
        .find(|path| path.join("CURRENT").exists())
        .expect("a state");
    let log = std::fs::read_to_string(state.join("LOG")).expect("RocksDB's log");
    let mut bytes = BTreeMap::<u64, u64>::new();
    // RocksDB buffers its log, so the last line may be incomplete.
    for line in log
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n') && line.contains("\"flush_started\""))
    {
        let number = |name: &str| -> u64 {
            let (_, rest) = line.split_once(&format!("\"{name}\": ")).expect("a field");
            rest.split([',', '}'])
                .next()
                .and_then(|number| number.parse().ok())
                .expect("a number")
        };
        // One job flushes all columns, with a line for each.
        *bytes.entry(number("job")).or_default() += number("total_data_size");
    }
    bytes.into_values().collect()
}

#[test]
fn a_log_from_an_older_copy_of_the_disk_is_rejected() {
    let mut cluster = Cluster::start(1, |_| {});
    cluster.server(0).append("a-1", 1).expect("appended");
    cluster.stop(0);
    let log = cluster.dirs[0].path().join("log");
    let kept = tempfile::tempdir().expect("a directory");
    copy(&log, kept.path());
    cluster.start_node(0);
    cluster.await_leader();
    cluster.server(0).append("a-1", 1).expect("appended");
    cluster.stop(0);
    std::fs::remove_dir_all(&log).expect("removed");
    copy(kept.path(), &log);
    let rejected = Server::open(cluster.config(0)).err().expect("rejected");
    assert!(
        matches!(rejected, OpenError::LogBehindWitness { node: 1, .. }),
        "{rejected}"
    );
}

#[test]
fn a_missing_witness_or_identity_is_rejected() {
    let mut cluster = Cluster::start(1, |_| {});
    cluster.server(0).append("a-1", 1).expect("appended");
    assert_eq!(cluster.server(0).status().role, Role::Leader);
    cluster.stop(0);
    let data = cluster.dirs[0].path().to_owned();
    std::fs::rename(data.join("HEAD"), data.join("HEAD.away")).expect("renamed");
    let rejected = Server::open(cluster.config(0)).err().expect("rejected");
    assert!(matches!(rejected, OpenError::Damaged { .. }), "{rejected}");
    std::fs::rename(data.join("HEAD.away"), data.join("HEAD")).expect("renamed");
    std::fs::remove_file(data.join("identity")).expect("removed");
    let rejected = Server::open(cluster.config(0)).err().expect("rejected");
    assert!(matches!(rejected, OpenError::Damaged { .. }), "{rejected}");
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("created");
    for item in std::fs::read_dir(from).expect("readable") {
        let item = item.expect("readable");
        std::fs::copy(item.path(), to.join(item.file_name())).expect("copied");
    }
}
