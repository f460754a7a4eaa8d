//! When the files of a node count as scrubbed for an erasure.

use annals_core::erasure::CopyState::{Done, Pending};
use annals_raft::{Contact, Member, Role};

use super::*;

const CLUSTER: Uuid = Uuid::from_u128(7);

/// The erasure has its redactions from this position on, and its job ends with the request.
const FIRST_REDACTION: u64 = 10;
const JOB_REQUEST: u64 = 20;

/// Returns the status of a cluster whose only member is node 1.
fn status() -> Status {
    Status {
        cluster: Some(CLUSTER),
        node: 1,
        incarnation: Uuid::nil(),
        phase: Phase::Ready,
        role: Role::Leader,
        term: 1,
        leader: None,
        contact: Contact::Current,
        members: vec![Member {
            id: 1,
            ..Member::default()
        }],
        last_log: 0,
        committed: 0,
        applied: 0,
        durable: 0,
        snapshot: 0,
        purged: 0,
        quorum_acked_ago: None,
    }
}

fn reported(cluster: Uuid, node: u64, through: u64) -> Scrubs {
    Scrubs {
        requested: Position::new(JOB_REQUEST),
        reported: HashMap::from([(NodeKey { cluster, node }, Position::new(through))]),
        ..Scrubs::default()
    }
}

fn resent(at: u64, redacted_from: u64, redacted_through: u64) -> Resent {
    Resent {
        at: Position::new(at),
        redacted_from: Position::new(redacted_from),
        redacted_through: Position::new(redacted_through),
    }
}

fn state_of_member(scrubs: &Scrubs, is_finished: bool) -> CopyState {
    let progress = Progress {
        is_finished,
        scrub: Some(JOB_REQUEST),
        ..Progress::default()
    };
    let first_redaction = Position::new(FIRST_REDACTION);
    let rows = scrubs.rows(
        &progress,
        first_redaction,
        &status(),
        &Departures::default(),
    );
    assert_eq!(rows.len(), 1, "{rows:?}");
    rows[0].state
}

#[test]
fn a_member_is_done_once_it_has_itself_reported_the_request_of_the_job() {
    for (scrubs, state) in [
        (reported(CLUSTER, 1, JOB_REQUEST), Done),
        (reported(CLUSTER, 1, JOB_REQUEST + 1), Done),
        (reported(CLUSTER, 1, JOB_REQUEST - 1), Pending),
        (reported(CLUSTER, 2, JOB_REQUEST), Pending),
        // Node 1 of the cluster from which this one was restored.
        (reported(Uuid::from_u128(6), 1, JOB_REQUEST), Pending),
    ] {
        assert_eq!(state_of_member(&scrubs, true), state, "{scrubs:?}");
        assert_eq!(
            scrubs.unscrubbed_members(&status()),
            usize::from(state == Pending)
        );
    }
}

#[test]
fn a_request_is_reported_by_all_once_the_slowest_member_has_reported_it() {
    let mut status = status();
    status.members.push(Member {
        id: 2,
        ..Member::default()
    });
    let mut scrubs = reported(CLUSTER, 1, JOB_REQUEST);
    assert_eq!(scrubs.reported_by_all(&status), Position::START);

    let earlier = JOB_REQUEST - 5;
    scrubs
        .reported
        .extend(reported(CLUSTER, 2, earlier).reported);
    assert_eq!(scrubs.reported_by_all(&status), Position::new(earlier));
}

#[test]
fn no_member_is_done_while_the_job_may_redact_more() {
    assert_eq!(
        state_of_member(&reported(CLUSTER, 1, 1_000), false),
        Pending
    );
}

#[test]
fn content_that_was_sent_again_reopens_only_its_own_erasure_until_a_later_scrub() {
    // The content arrives when the log ends at 30, so the request for its scrub is at 31.
    for (redacted_from, redacted_through, reported_through, state) in [
        (5, 9, 30, Done),
        (5, 10, 30, Pending),
        (20, 25, 30, Pending),
        (21, 25, 30, Done),
        (10, 20, 31, Done),
    ] {
        let notice = resent(30, redacted_from, redacted_through);
        let mut scrubs = reported(CLUSTER, 1, reported_through);
        scrubs.resent = Some(notice);
        assert_eq!(state_of_member(&scrubs, true), state, "{scrubs:?}");

        // The request replaces the notice.
        scrubs.resent = None;
        scrubs
            .requested_again
            .insert(Redactions::of(notice), Position::new(31));
        assert_eq!(state_of_member(&scrubs, true), state, "{scrubs:?}");
    }
}

#[test]
fn a_request_covers_a_notice_only_if_it_is_later_and_includes_all_its_redactions() {
    let mut scrubs = Scrubs::default();
    scrubs
        .requested_again
        .insert(Redactions::of(resent(30, 10, 20)), Position::new(31));
    for (notice, is_covered) in [
        (resent(30, 10, 20), true),
        (resent(30, 12, 12), true),
        (resent(31, 10, 20), false),
        (resent(30, 9, 20), false),
        (resent(30, 10, 21), false),
    ] {
        assert_eq!(scrubs.covers(notice), is_covered, "{notice:?}");
    }
}
