//! Tests of the rules. They need no server.

use annals_es::testing::given_log;

use crate::events::Event;
use crate::rules::{Command, Rejection, School};

fn defined(course: &str, capacity: usize) -> Event {
    Event::CourseDefined {
        course_id: course.into(),
        title: "A course".into(),
        capacity,
    }
}

fn registered(student: &str) -> Event {
    Event::StudentRegistered {
        student_id: student.into(),
        name: "A student".into(),
        email: format!("{student}@example.com"),
        email_hash: format!("hash of {student}"),
    }
}

fn enrolled(course: &str, student: &str) -> Event {
    Event::StudentEnrolled {
        course_id: course.into(),
        student_id: student.into(),
    }
}

fn enrol(course: &str, student: &str) -> Command {
    Command::Enrol {
        course: course.into(),
        student: student.into(),
    }
}

#[test]
fn the_last_seat_is_taken_once() {
    given_log::<School>([defined("c1", 1), registered("s1")])
        .when(enrol("c1", "s1"))
        .then([enrolled("c1", "s1")]);
    given_log::<School>([defined("c1", 1), enrolled("c1", "s1"), registered("s2")])
        .when(enrol("c1", "s2"))
        .then_rejected(Rejection::CourseFull);
}

#[test]
fn a_student_has_at_most_three_courses() {
    let mut log = vec![defined("c4", 10), registered("s1")];
    log.extend(["c1", "c2", "c3"].map(|course| enrolled(course, "s1")));
    given_log::<School>(log)
        .when(enrol("c4", "s1"))
        .then_rejected(Rejection::TooManyCourses);
}
