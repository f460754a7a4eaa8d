//! The business rules. They use no clock and no I/O.

use std::collections::{HashMap, HashSet};

use annals_es::{Decider, Query, QueryDecider, QueryItem};

use crate::events::Event;

const COURSES_PER_STUDENT: usize = 3;

pub(crate) enum Command {
    Define {
        course: String,
        title: String,
        capacity: usize,
    },
    Register {
        student: String,
        name: String,
        email: String,
        email_hash: String,
    },
    Enrol {
        course: String,
        student: String,
    },
    Forget {
        student: String,
    },
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the id is in use")]
    IdInUse,
    #[error("the e-mail address is in use")]
    EmailInUse,
    #[error("course not found")]
    UnknownCourse,
    #[error("student not found")]
    UnknownStudent,
    #[error("the course is full")]
    CourseFull,
    #[error("the student has too many courses")]
    TooManyCourses,
}

/// The state has only the events that match the query of one command.
#[derive(Clone, Default)]
pub(crate) struct School {
    capacities: HashMap<String, usize>,
    registered: HashSet<String>,
    forgotten: HashSet<String>,
    email_hashes: HashSet<String>,
    /// Pairs of a course and a student.
    enrolments: Vec<(String, String)>,
}

impl Decider for School {
    const NAME: &'static str = "school";
    type Command = Command;
    type Event = Event;
    type Rejection = Rejection;

    fn decide(&self, command: &Command) -> Result<Vec<Event>, Rejection> {
        match command {
            Command::Define {
                course,
                title,
                capacity,
            } => {
                if self.capacities.contains_key(course) {
                    return Err(Rejection::IdInUse);
                }
                Ok(vec![Event::CourseDefined {
                    course_id: course.clone(),
                    title: title.clone(),
                    capacity: *capacity,
                }])
            }
            Command::Register {
                student,
                name,
                email,
                email_hash,
            } => {
                if self.registered.contains(student) || self.forgotten.contains(student) {
                    return Err(Rejection::IdInUse);
                }
                if self.email_hashes.contains(email_hash) {
                    return Err(Rejection::EmailInUse);
                }
                Ok(vec![Event::StudentRegistered {
                    student_id: student.clone(),
                    name: name.clone(),
                    email: email.clone(),
                    email_hash: email_hash.clone(),
                }])
            }
            Command::Enrol { course, student } => self.enrol(course, student),
            Command::Forget { student } => {
                if self.forgotten.contains(student) {
                    return Ok(vec![]);
                }
                if !self.registered.contains(student) {
                    return Err(Rejection::UnknownStudent);
                }
                Ok(vec![Event::StudentForgotten {
                    student_id: student.clone(),
                }])
            }
        }
    }

    fn evolve(&mut self, event: &Event) {
        match event {
            Event::CourseDefined {
                course_id,
                capacity,
                ..
            } => {
                self.capacities.insert(course_id.clone(), *capacity);
            }
            Event::StudentRegistered {
                student_id,
                email_hash,
                ..
            } => {
                self.registered.insert(student_id.clone());
                self.email_hashes.insert(email_hash.clone());
            }
            Event::StudentEnrolled {
                course_id,
                student_id,
            } => {
                self.enrolments
                    .push((course_id.clone(), student_id.clone()));
            }
            Event::StudentForgotten { student_id } => {
                self.registered.remove(student_id);
                self.forgotten.insert(student_id.clone());
            }
        }
    }
}

impl School {
    fn enrol(&self, course: &str, student: &str) -> Result<Vec<Event>, Rejection> {
        let Some(&capacity) = self.capacities.get(course) else {
            return Err(Rejection::UnknownCourse);
        };
        if !self.registered.contains(student) {
            return Err(Rejection::UnknownStudent);
        }
        let pair = (course.to_owned(), student.to_owned());
        if self.enrolments.contains(&pair) {
            return Ok(vec![]); // There is nothing to do.
        }

        let in_course = self.enrolments.iter().filter(|(id, _)| id == course);
        if in_course.count() >= capacity {
            return Err(Rejection::CourseFull);
        }
        let of_student = self.enrolments.iter().filter(|(_, id)| id == student);
        if of_student.count() >= COURSES_PER_STUDENT {
            return Err(Rejection::TooManyCourses);
        }
        Ok(vec![Event::StudentEnrolled {
            course_id: course.to_owned(),
            student_id: student.to_owned(),
        }])
    }
}

impl QueryDecider for School {
    fn query(command: &Command) -> Query {
        let about_course = |id: &str| QueryItem::tag(format!("course:{id}"));
        let about_student = |id: &str| QueryItem::tag(format!("student:{id}"));
        match command {
            Command::Define { course, .. } => about_course(course).into(),
            Command::Register {
                student,
                email_hash,
                ..
            } => Query::from(about_student(student))
                .or(QueryItem::tag(format!("email:{email_hash}"))),
            Command::Enrol { course, student } => {
                Query::from(about_course(course)).or(about_student(student))
            }
            Command::Forget { student } => about_student(student).into(),
        }
    }

    fn stream_of(event: &Event) -> String {
        match event {
            Event::CourseDefined { course_id, .. } | Event::StudentEnrolled { course_id, .. } => {
                format!("course-{course_id}")
            }
            // Only this stream has personal data.
            Event::StudentRegistered { student_id, .. } => format!("student-{student_id}"),
            Event::StudentForgotten { student_id } => format!("forgotten-{student_id}"),
        }
    }
}
