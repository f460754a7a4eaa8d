//! Which failures are rejections, and what they reveal to a client.

use annals_core::Revision;

use super::*;

fn violation(expected: Expected, actual: Actual) -> Violation {
    Violation {
        target: 0,
        stream: StreamName::new("order-1").expect("a name"),
        expected,
        actual,
    }
}

#[test]
fn the_outcome_is_unknown_only_if_something_may_have_been_committed() {
    let cases: [(Failure, bool); 9] = [
        (AppendError::Unknown(String::new()).into(), true),
        (Failure::unfinished(Failure::NotReady), true),
        (Failure::Broken, true),
        (Failure::Broken.decided(Position::new(1)), true),
        (AppendError::Overloaded.into(), false),
        (AppendError::ShuttingDown.into(), false),
        (AppendError::DiskFull { free: 0 }.into(), false),
        (AppendError::NotLeader { leader: None }.into(), false),
        // A barrier precedes the proposal.
        (BarrierError::TimedOut.into(), false),
    ];
    for (failure, may_have_applied) in cases {
        assert_eq!(failure.may_have_applied(), may_have_applied, "{failure:?}");
    }
}

#[test]
fn a_soft_deleted_stream_is_a_conflict_unless_it_was_expected_to_exist() {
    let soft_deleted = Actual::SoftDeleted(Revision::FIRST);
    for (expected, actual, label) in [
        (Expected::Any, Actual::Tombstoned, "stream_deleted"),
        (Expected::Exists, soft_deleted, "stream_deleted"),
        (
            Expected::Exactly(Revision::FIRST.next()),
            soft_deleted,
            "wrong_expected_version",
        ),
        (Expected::Exists, Actual::NoStream, "wrong_expected_version"),
    ] {
        let failure = Failure::rejected(violation(expected, actual));
        assert_eq!(failure.label(), label, "{failure:?}");
    }
}

#[test]
fn a_message_does_not_grow_with_the_request() {
    let longest = "é".repeat(REASON_CHARS_MAX);
    assert_eq!(Failure::invalid("data", &longest).message(), longest);
    assert_eq!(
        Failure::invalid("data", longest.repeat(2)).message(),
        format!("{longest}…")
    );

    let violations = vec![violation(Expected::Exists, Actual::NoStream); 100];
    let message = Failure::Inconsistent(violations).message();
    assert_eq!(message.matches("order-1").count(), VIOLATIONS_LISTED_MAX);
}

#[test]
fn the_cause_of_an_internal_error_does_not_reach_the_client() {
    let failure = Failure::broken("reading", &std::io::Error::other("/data/000012.sst"));
    assert_eq!(failure.message(), "Exception was thrown by handler.");
}
