//! `annals node drain --local --stopping`, and the drain before a removal.

use std::process::{Child, Stdio};

use super::{Voters, locally, ran};
use crate::support::signed_in::run;
use crate::support::{eventually, get, wait_ready};

/// A running stop hook. Dropping it kills the hook.
struct Hook(Child);

impl Hook {
    fn start(voters: &Voters, node: u64) -> Hook {
        let arguments = ["drain", "--stopping", "--timeout", "3s"];
        let mut command = locally(&voters.data(node), voters.port(node), &arguments);
        Hook(command.stdout(Stdio::null()).spawn().expect("runs"))
    }

    fn is_running(&mut self) -> bool {
        self.0.try_wait().expect("our child").is_none()
    }

    fn exits(mut self, code: i32) {
        let status = eventually("the hook exits", || self.0.try_wait().expect("our child"));
        assert_eq!(status.code(), Some(code));
    }
}

impl Drop for Hook {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn waiting_seconds(voters: &Voters, node: u64) -> u64 {
    let metrics = get(voters.port(node), "/metrics").body;
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix("annals_drain_waiting_seconds "));
    value.expect("the gauge").parse().expect("a number")
}

/// Waits until a hook has outlasted its timeout, and the time after which a voter counts as down.
fn wait_until_blocked(voters: &Voters, node: u64) {
    eventually("the hook keeps waiting", || {
        (waiting_seconds(voters, node) >= 10).then_some(())
    });
}

#[test]
fn a_hook_waits_while_stopping_would_cost_the_quorum() {
    let mut voters = Voters::start(3);
    voters.kill(3);
    let mut hook = Hook::start(&voters, 1);
    wait_until_blocked(&voters, 1);
    assert!(hook.is_running());

    // The node serves as before, and explains the wait.
    assert_eq!(get(voters.port(1), "/readyz").status, 200);
    voters.append(1, "1").exits(0);
    let log = voters.log(1);
    assert!(log.contains("node 3 is not responding"), "{log}");
    assert!(log.contains("annals node drain --local --force"), "{log}");
    let status = run(&["cluster", "show", "--server", &voters.url(2)]).exits(0);
    assert!(status.out.contains("WAITING"), "{}", status.out);
    let doctor = run(&["doctor", "--server", &voters.url(1)]);
    assert!(
        doctor.out.contains("for its turn to stop"),
        "{}",
        doctor.out
    );

    voters.spawn(3);
    hook.exits(0);
    assert_eq!(voters.holder(1), Some(1));
    assert_eq!(waiting_seconds(&voters, 1), 0);
}

#[test]
fn a_voter_that_has_just_frozen_does_not_count_towards_the_quorum() {
    let mut voters = Voters::start(3);
    let leader = voters.leader(1);
    let frozen = voters.others(leader)[0];
    voters.cluster.pause(voters.port(frozen));

    // For three seconds, the leader still considers it present.
    let mut hook = Hook::start(&voters, leader);
    wait_until_blocked(&voters, leader);
    assert!(hook.is_running());
}

#[test]
fn a_killed_hook_does_not_count_and_a_forced_drain_releases_a_waiting_one() {
    let mut voters = Voters::start(3);
    voters.kill(3);
    let killed = Hook::start(&voters, 2);
    wait_until_blocked(&voters, 2);
    drop(killed);
    eventually("the node notices", || {
        (waiting_seconds(&voters, 2) == 0).then_some(())
    });

    let mut hook = Hook::start(&voters, 1);
    wait_until_blocked(&voters, 1);
    assert!(hook.is_running());
    ran(locally(
        &voters.data(1),
        voters.port(1),
        &["drain", "--force"],
    ))
    .exits(0);
    hook.exits(0);
    assert_eq!(get(voters.port(1), "/readyz").status, 503);
}

#[test]
fn a_drained_node_waits_for_a_voter_that_has_failed_since() {
    let mut voters = Voters::start(3);
    voters.drain(1, "60s").exits(0);
    voters.kill(3);
    let mut hook = Hook::start(&voters, 1);
    wait_until_blocked(&voters, 1);
    assert!(hook.is_running());

    // The hook ends with the process that it waits for.
    voters.kill(1);
    hook.exits(5);
}

#[test]
fn a_finished_hook_does_not_release_a_later_one() {
    let mut voters = Voters::start(3);
    Hook::start(&voters, 1).exits(0);
    voters.kill(3);
    let mut later = Hook::start(&voters, 1);
    wait_until_blocked(&voters, 1);
    assert!(later.is_running());

    voters.spawn(3);
    later.exits(0);
}

#[test]
fn all_voters_stop_although_the_first_has_left_with_the_lease() {
    let mut voters = Voters::start(3);
    Hook::start(&voters, 1).exits(0);
    assert_eq!(voters.terminate(1), Some(0));
    let mut second = Hook::start(&voters, 2);
    wait_until_blocked(&voters, 2);
    assert!(second.is_running());

    let third = Hook::start(&voters, 3);
    second.exits(0);
    assert_eq!(voters.terminate(2), Some(0));
    third.exits(0);
}

#[test]
fn two_of_five_take_turns_while_a_third_is_down() {
    let mut voters = Voters::start(5);
    voters.kill(5);
    let mut hooks = vec![(1, Hook::start(&voters, 1)), (2, Hook::start(&voters, 2))];
    let finished = eventually("one hook proceeds", || {
        hooks.iter_mut().position(|(_, hook)| !hook.is_running())
    });
    let (first, first_hook) = hooks.remove(finished);
    let (second, mut second_hook) = hooks.remove(0);
    first_hook.exits(0);
    assert_eq!(voters.terminate(first), Some(0));

    wait_until_blocked(&voters, second);
    assert!(second_hook.is_running());
    voters.append(3, "1").exits(0);

    voters.spawn(first);
    wait_ready(voters.port(first));
    second_hook.exits(0);
}

#[test]
fn scaling_down_drains_the_node_and_can_be_repeated() {
    let voters = Voters::start(3);
    let scale = || {
        // The command starts on the node that it removes, and has to find another one.
        let hosts = [3, 2, 1].map(|node| voters.address(node)).join(",");
        let server = format!("kurrentdb://{hosts}?tls=false");
        let arguments = ["cluster", "scale", "2", "--yes", "--no-wait", "-o", "json"];
        run(&[&arguments[..], &["--server", &server]].concat())
    };
    eventually("node 3 leads", || {
        run(&[
            "cluster",
            "transfer-leader",
            "--to",
            "3",
            "--server",
            &voters.url(1),
        ]);
        (voters.leader(3) == 3).then_some(())
    });
    assert_eq!(scale().exits(0).json()["removed"], serde_json::json!([3]));
    assert_eq!(scale().exits(0).json()["removed"], serde_json::json!([]));
    let log = voters.log(3);
    assert!(log.contains("this node is being removed"), "{log}");
    Hook::start(&voters, 3).exits(0);
}

#[test]
fn scaling_down_continues_when_its_only_server_is_removed() {
    let voters = Voters::start(3);
    let server = voters.url(3);
    let ran = run(&[
        "cluster", "scale", "1", "--yes", "-o", "json", "--server", &server,
    ]);
    assert_eq!(ran.exits(0).json()["removed"], serde_json::json!([3, 2]));

    // Through the removed node, the command explains why it cannot continue.
    eventually("the removal is reported", || {
        let ran = run(&[
            "cluster",
            "scale",
            "1",
            "--timeout",
            "1s",
            "--server",
            &voters.url(2),
        ]);
        ran.err
            .contains("node 2 was removed from its cluster")
            .then_some(())
    });
}

#[test]
fn scaling_down_drains_no_node_that_cannot_be_removed() {
    let mut voters = Voters::start(3);
    voters.kill(1);
    eventually("the leader has noticed", || {
        let leader = Some(voters.leader(2)).filter(|leader| *leader != 1)?;
        let status = voters.status(leader)?;
        (status["nodes"][0]["reachable"] == false).then_some(())
    });
    let server = voters.url(2);
    let ran = run(&[
        "cluster",
        "scale",
        "2",
        "--yes",
        "--timeout",
        "2s",
        "--server",
        &server,
    ])
    .exits(5);
    assert!(ran.err.contains("cannot be removed yet"), "{ran:?}");
    let log = voters.log(3);
    assert!(!log.contains("this node is being removed"), "{log}");
}
