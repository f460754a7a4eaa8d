//! Work that crashes its node is suspended, and an operator can retry, cancel or pause it.
//!
//! `annals_log::resumable` tests the rules. These tests need real nodes, because the record of attempts
//! must outlive a process that aborts, and because each kind of work must obey a halt.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;

use rustix::process::Signal;
use serde_json::json;

use crate::support::{CommandOutput, TestCluster, eventually, run, run_with_input};

const ERASURE: &str = "0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10";

const OPERATOR: (&str, &str) = ("olga", "the-operators-password");

/// Each node crashes at most four times.
const CRASHES_MAX: usize = 12;

const SCRIPT: &str = "fromCategory('order').when({ Placed: () => ({ seen: 'an order' }) });";

fn run_at(server: &str, command: &str) -> CommandOutput {
    let mut words: Vec<&str> = command.split(' ').collect();
    words.extend(["--server", server]);
    run(&words)
}

/// Starts a cluster with an operator's account, two streams and a group.
fn furnished(cluster: TestCluster) -> TestCluster {
    let cluster = cluster.admin_password("the-admins-password").start();
    let admin = cluster.admin_url(cluster.leader());
    let (login, password) = OPERATOR;
    let create = ["user", "create", login, "--group", "$ops"];
    let flags = ["--password-stdin", "--server", &admin];
    run_with_input(&[&create[..], &flags[..]].concat(), password).exits(0);
    run_at(&admin, "stream append customer-7 --type Noted").exits(0);
    run_at(&admin, "stream append order-1 --type Placed").exits(0);
    run_at(&admin, "group create order-1 mailer").exits(0);
    cluster
}

/// Restarts each node that aborts, until one has suspended work. Returns the number of crashes.
fn supervise_until_suspension(cluster: &mut TestCluster) -> usize {
    let mut crashes = 0;
    loop {
        let exited = eventually("a node crashes, or suspends the work", || {
            let has_suspended = |port: u16| cluster.log(port).contains("work was suspended");
            let is_suspended = cluster.ports().into_iter().any(has_suspended);
            let exited = cluster.respawn_exited();
            (is_suspended || !exited.is_empty()).then_some(exited)
        });
        if exited.is_empty() {
            return crashes;
        }
        for status in exited {
            assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()));
            crashes += 1;
        }
        assert!(crashes <= CRASHES_MAX, "{crashes} crashes");
    }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "no release build crashes on purpose")]
fn an_erasure_that_aborts_every_leader_is_suspended_and_can_be_retried() {
    let directory = tempfile::tempdir().expect("a directory");
    let crashing = directory.path().join("crashing");
    fs::write(&crashing, format!("erasure {ERASURE}")).expect("written");
    let variable = ("TEST_CRASHING_WORK_FILE", crashing.to_str().expect("UTF-8"));
    let mut cluster = furnished(TestCluster::new(3).envs(&[variable]));

    // The leader may abort before the command has its response.
    let server = cluster.admin_url(cluster.leader());
    let erase = format!("erasure create customer-7 --reason r --id {ERASURE} --yes");
    let request = std::thread::spawn(move || run_at(&server, &erase));
    let crashes = supervise_until_suspension(&mut cluster);
    assert!(crashes >= 4, "{crashes} crashes");
    request.join().expect("the command has ended");

    // Another leader obeys the suspension too.
    for port in cluster.ports() {
        cluster.wait_ready(port);
    }
    let former = cluster.leader_among(&cluster.ports());
    assert_eq!(cluster.terminate(former), Some(0));
    cluster.restart(former);
    let leader = cluster.leader_among(&cluster.ports());
    let admin = cluster.admin_url(leader);
    let operator = cluster.url_as(leader, OPERATOR);

    // The cluster serves, including the group that ran beside the erasure.
    run_at(&admin, "stream append order-1 --type Paid").exits(0);
    run_at(&admin, "group consume order-1 mailer --limit 2").exits(0);
    assert_eq!(
        run_at(&operator, "work ls -o json").exits(0).lines(),
        [json!({ "kind": "erasure", "name": ERASURE, "state": "crashed" })]
    );
    let doctor = run_at(&operator, "doctor").exits(6);
    assert!(doctor.out.contains("ANN-3025"), "{doctor:?}");
    let metrics = cluster.http(leader, "/metrics").expect("a response").body;
    assert!(metrics.contains("annals_work_suspended{kind=\"erasure\"} 1"));

    // A suspended or cancelled erasure is manual, once the nodes have scrubbed their files.
    let status = format!("erasure show {ERASURE} -o json");
    let waited = run_at(&admin, &format!("{status} --wait")).exits(6);
    assert!(waited.out.contains("suspended"), "{waited:?}");
    assert!(waited.out.contains("annals work retry"), "{waited:?}");
    run_at(&admin, &format!("work cancel erasure {ERASURE}")).exits(0);
    assert!(run_at(&admin, &status).exits(6).out.contains("cancelled"));
    let rows =
        "events snapshots timers projection-states result-streams emitted-events parked-events";
    run_at(
        &admin,
        &format!("erasure confirm {ERASURE} {rows} --reason r --yes"),
    )
    .exits(0);
    run_at(&admin, &status).exits(0);

    fs::remove_file(&crashing).expect("removed");
    run_at(&operator, &format!("work retry erasure {ERASURE}")).exits(0);
    run_at(&admin, &format!("{status} --wait")).exits(0);
    assert!(run_at(&operator, "work ls -o json").exits(0).out.is_empty());
    eventually("all actions are audited", || {
        let audit = run_at(&admin, "stream read $audit -o json").exits(0).out;
        let actions = ["work:cancel", "erasures:confirm", "work:retry"];
        actions
            .iter()
            .all(|action| audit.contains(*action))
            .then_some(())
    });
    assert!(cluster.respawn_exited().is_empty());
}

#[test]
fn work_that_is_cancelled_on_a_paused_node_runs_only_after_a_retry() {
    let mut cluster = furnished(TestCluster::new(1).options(&["pause_work=true"]));
    let port = cluster.first();
    let admin = cluster.admin_url(port);
    let operator = cluster.url_as(port, OPERATOR);
    let consume = || run_at(&admin, "group consume order-1 mailer --limit 1");
    let scavenge = || {
        run_at(&operator, "log scavenge show -o json")
            .exits(0)
            .json()
    };
    let is_folded = || {
        let state = run_at(&admin, "projection state orders");
        state.out.contains("an order")
    };

    // A paused node accepts work, and runs none of it.
    let create = ["projection", "create", "orders", "--file", "-"];
    let created = run_with_input(&[&create[..], &["--server", &admin]].concat(), SCRIPT).exits(1);
    assert!(created.err.contains("pause_work"), "{created:?}");
    let shown = run_at(&admin, "projection show orders").exits(0);
    assert!(shown.out.contains("Running/Paused"), "{shown:?}");
    run_at(&operator, "log scavenge start").exits(0);
    assert!(consume().exits(1).err.contains("pause_work"));
    assert!(run_at(&operator, "doctor").out.contains("pause_work"));
    assert_eq!(scavenge()["phase"], "running");

    // No command waits for paused work, and each names the option.
    let placed = run_at(&admin, "stream read order-1 -o json")
        .exits(0)
        .json();
    let position = &placed["position"];
    for command in [
        "projection rebuild orders",
        &format!("projection state orders --at-least {position}"),
        "log scavenge show --wait",
    ] {
        let failed = run_at(&admin, command);
        assert_ne!(failed.code, 0, "{failed:?}");
        assert!(failed.err.contains("pause_work"), "{failed:?}");
    }
    run_at(&admin, "projection rebuild orders --cancel").exits(0);

    let id = scavenge()["scavenge"].as_str().expect("an id").to_owned();
    run_at(&operator, &format!("work cancel scavenge {id}")).exits(0);
    assert_eq!(scavenge()["phase"], "stopped");
    run_at(&operator, "work cancel group order-1::mailer").exits(0);
    run_at(&operator, "work cancel projection orders").exits(0);
    run_at(&operator, "work cancel projection unknown").exits(3);

    assert_eq!(cluster.terminate(port), Some(0));
    cluster.add_argument(port, "--set=pause_work=false");
    cluster.restart(port);
    eventually("the group rejects its consumer", || {
        consume().err.contains("cancelled").then_some(())
    });
    let groups = run_at(&admin, "group ls -o json").exits(0);
    assert!(groups.out.contains("Suspended"), "{groups:?}");
    assert!(!is_folded());

    // No command waits for the halted work or reports success, and each names the remedy.
    for command in [
        "projection resume orders",
        &format!("projection state orders --at-least {position}"),
    ] {
        let failed = run_at(&admin, command);
        assert_ne!(failed.code, 0, "{failed:?}");
        assert!(failed.err.contains("annals work retry"), "{failed:?}");
    }
    let shown = run_at(&admin, "projection show orders").exits(0);
    assert!(shown.out.contains("annals work retry"), "{shown:?}");

    run_at(&operator, "work retry projection orders").exits(0);
    eventually("the event is folded", || is_folded().then_some(()));
    run_at(&operator, "work retry group order-1::mailer").exits(0);
    eventually("the group delivers", || {
        consume().out.contains("Placed").then_some(())
    });

    // Deleting a group ends its halt, and a new group of that name does not inherit it.
    run_at(&operator, "work cancel group order-1::mailer").exits(0);
    run_at(&admin, "group delete order-1 mailer --yes").exits(0);
    run_at(&admin, "group create order-1 mailer").exits(0);
    consume().exits(0);
    eventually("no work is halted", || {
        let listed = run_at(&operator, "work ls -o json").exits(0);
        listed.out.is_empty().then_some(())
    });
}

/// It needs three nodes, because the pause must reach those that do not have the option.
#[test]
fn one_paused_follower_pauses_the_work_of_all_nodes() {
    let mut cluster = furnished(TestCluster::new(3));
    let leader = cluster.leader();
    let operator = cluster.url_as(leader, OPERATOR);
    let admin = cluster.admin_url(leader);
    let create = ["projection", "create", "orders", "--file", "-"];
    run_with_input(&[&create[..], &["--server", &admin]].concat(), SCRIPT).exits(0);

    let mut ports = cluster.ports().into_iter();
    let follower = ports.find(|port| *port != leader).expect("a follower");
    for is_paused in [true, false] {
        assert_eq!(cluster.terminate(follower), Some(0));
        cluster.add_argument(follower, &format!("--set=pause_work={is_paused}"));
        cluster.restart(follower);
        eventually("the leader knows the option of the follower", || {
            let listed = run_at(&operator, "work ls");
            let is_known = listed.code == 0 && listed.err.contains("pause_work") == is_paused;
            is_known.then_some(())
        });

        let shown = run_at(&admin, "projection show orders").exits(0);
        assert_eq!(shown.out.contains("Running/Paused"), is_paused, "{shown:?}");
        let consumed = run_at(&admin, "group consume order-1 mailer --limit 1");
        assert_eq!(consumed.out.contains("Placed"), !is_paused, "{consumed:?}");
    }
}
