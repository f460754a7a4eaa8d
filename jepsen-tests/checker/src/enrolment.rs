//! P26: an append with a condition is applied exactly if no event after its position matches its query.
//!
//! Clients enrol students in courses. Each reads the enrolments of one course and of one student, and
//! appends another under the condition that there is no newer one. Every event has that decision as its
//! data, so the log alone decides most of the property. The checks are:
//!
//! - No course has more than [`SEATS`] students, and no student more than [`COURSES_PER_STUDENT`] courses.
//! - The read of each decision returned exactly the matching events up to the position that it reported.
//! - No matching event is between that position and the decision's event.
//! - Every acknowledged append is in the log at the reported position.
//! - Every rejection names a matching event after that position, and its own event is not in the log.
//!
//! No product code is used.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::Logged;

/// The stream of all enrolments.
pub const STREAM: &str = "enrolments";

/// The maximum number of students in a course.
pub const SEATS: usize = 5;

/// The maximum number of courses of a student.
pub const COURSES_PER_STUDENT: usize = 3;

/// The decision to enrol a student. Its query matches the enrolments of the course and of the student.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// No other decision has this number.
    pub number: u64,
    /// The course's tag.
    pub course: String,
    /// The student's tag.
    pub student: String,
    /// The position that the read reflected, which is the condition's `after`.
    pub after: u64,
    /// The positions of the events that the read returned.
    pub seen: Vec<u64>,
}

impl Decision {
    fn depends_on(&self, other: &Decision) -> bool {
        self.course == other.course || self.student == other.student
    }
}

/// An append, and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The data of its event.
    pub decision: Decision,
    /// Calls with an unknown outcome are not recorded.
    pub outcome: Outcome,
}

/// The outcome of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It was acknowledged with this position.
    Written(u64),
    /// It was rejected, because the event at this position matches its condition.
    Conflict(u64),
    /// It was rejected as invalid, for example because the log does not reach its position.
    Invalid,
}

/// Returns a description of each violation. `log` is the whole log, in order.
pub fn judge(log: &[Logged], calls: &[Call]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut enrolments = BTreeMap::new();
    for event in log.iter().filter(|event| event.stream == STREAM) {
        match Decision::deserialize(&event.data) {
            Ok(decision) => {
                violations.extend(check_event(event.position, &decision, &enrolments));
                enrolments.insert(event.position, decision);
            }
            Err(error) => {
                violations.push(format!("position {} is damaged: {error}", event.position))
            }
        }
    }
    for call in calls {
        violations.extend(check_call(call, &enrolments));
    }
    violations
        .iter()
        .map(|text| format!("P26: {text}"))
        .collect()
}

/// Checks the event at a position against the enrolments before it.
fn check_event(
    position: u64,
    decision: &Decision,
    earlier: &BTreeMap<u64, Decision>,
) -> Vec<String> {
    let Decision {
        course,
        student,
        after,
        seen,
        ..
    } = decision;
    let mut violations = Vec::new();

    let students = earlier.values().filter(|other| other.course == *course);
    if students.count() >= SEATS {
        violations.push(format!("position {position} exceeds the seats of {course}"));
    }
    let courses = earlier.values().filter(|other| other.student == *student);
    if courses.count() >= COURSES_PER_STUDENT {
        violations.push(format!(
            "position {position} exceeds the courses of {student}"
        ));
    }

    let matching = earlier
        .iter()
        .filter(|(_, other)| decision.depends_on(other));
    let (known, missed): (Vec<u64>, Vec<u64>) =
        matching.map(|(at, _)| *at).partition(|at| at <= after);
    if known != *seen {
        violations.push(format!(
            "the read for position {position} returned {seen:?} as of {after}, but the log has {known:?}"
        ));
    }
    if !missed.is_empty() {
        violations.push(format!(
            "position {position} was written although {missed:?} match its condition after {after}"
        ));
    }
    violations
}

/// Checks a response against all enrolments.
fn check_call(call: &Call, enrolments: &BTreeMap<u64, Decision>) -> Option<String> {
    let Call { decision, outcome } = call;
    let Decision { number, after, .. } = decision;
    match outcome {
        Outcome::Written(position) if enrolments.get(position) == Some(decision) => None,
        Outcome::Written(position) => Some(format!(
            "the acknowledged decision {number} is not at position {position}"
        )),
        Outcome::Conflict(position) => {
            let named = enrolments.get(position);
            let is_match =
                position > after && named.is_some_and(|other| decision.depends_on(other));
            if !is_match {
                Some(format!(
                    "decision {number} was rejected for position {position}, which is no match after {after}"
                ))
            } else if enrolments.values().any(|other| other == decision) {
                Some(format!("the rejected decision {number} is in the log"))
            } else {
                None
            }
        }
        Outcome::Invalid => Some(format!("decision {number} was rejected as invalid")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decision(course: u64, student: u64, after: u64, seen: &[u64]) -> Decision {
        Decision {
            number: course * 100 + student,
            course: format!("course:{course}"),
            student: format!("student:{student}"),
            after,
            seen: seen.to_vec(),
        }
    }

    fn violations(decisions: &[Decision], calls: &[Call]) -> Vec<String> {
        let logged = |(position, decision): (u64, &Decision)| Logged {
            position,
            stream: STREAM.to_owned(),
            data: serde_json::to_value(decision).expect("JSON"),
        };
        let log: Vec<Logged> = (1..).zip(decisions).map(logged).collect();
        judge(&log, calls)
    }

    #[test]
    fn one_enrolment_beyond_a_limit_is_a_violation() {
        let earlier = |count| Vec::from_iter(1..=count);
        let one_course: Vec<_> = (0..6).map(|n| decision(0, n, n, &earlier(n))).collect();
        assert_eq!(violations(&one_course[..5], &[]).len(), 0);
        assert_eq!(violations(&one_course, &[]).len(), 1);

        let one_student: Vec<_> = (0..4).map(|n| decision(n, 0, n, &earlier(n))).collect();
        assert_eq!(violations(&one_student[..3], &[]).len(), 0);
        assert_eq!(violations(&one_student, &[]).len(), 1);
    }

    #[test]
    fn a_decision_must_have_seen_every_earlier_match() {
        for (second, expected) in [
            (decision(1, 2, 1, &[1]), 0),
            (decision(2, 2, 0, &[]), 0),
            (decision(1, 2, 0, &[]), 1),
            (decision(2, 1, 0, &[]), 1),
            (decision(1, 2, 1, &[]), 1),
        ] {
            let log = [decision(1, 1, 0, &[]), second];
            assert_eq!(violations(&log, &[]).len(), expected, "{log:?}");
        }
    }

    #[test]
    fn a_response_must_agree_with_the_log() {
        let log = [decision(1, 1, 0, &[])];
        for (decision, outcome, expected) in [
            (log[0].clone(), Outcome::Written(1), 0),
            (log[0].clone(), Outcome::Written(2), 1),
            (log[0].clone(), Outcome::Conflict(1), 1),
            (decision(1, 2, 0, &[]), Outcome::Conflict(1), 0),
            (decision(1, 2, 1, &[1]), Outcome::Conflict(1), 1),
            (decision(2, 2, 0, &[]), Outcome::Conflict(1), 1),
            (decision(2, 2, 0, &[]), Outcome::Invalid, 1),
        ] {
            let calls = [Call { decision, outcome }];
            assert_eq!(violations(&log, &calls).len(), expected, "{calls:?}");
        }
    }
}
