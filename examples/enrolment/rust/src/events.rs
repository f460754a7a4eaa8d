//! The events, and the tags by which the rules find them.

use annals_es::Tagged;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all_fields = "camelCase")]
pub(crate) enum Event {
    CourseDefined {
        course_id: String,
        title: String,
        capacity: usize,
    },
    StudentRegistered {
        student_id: String,
        name: String,
        email: String,
        email_hash: String,
    },
    StudentEnrolled {
        course_id: String,
        student_id: String,
    },
    StudentForgotten {
        student_id: String,
    },
}

impl Tagged for Event {
    fn tags(&self) -> Vec<String> {
        match self {
            Event::CourseDefined { course_id, .. } => vec![format!("course:{course_id}")],
            Event::StudentRegistered {
                student_id,
                email_hash,
                ..
            } => vec![
                format!("student:{student_id}"),
                format!("email:{email_hash}"),
            ],
            Event::StudentEnrolled {
                course_id,
                student_id,
            } => vec![
                format!("course:{course_id}"),
                format!("student:{student_id}"),
            ],
            Event::StudentForgotten { student_id } => vec![format!("student:{student_id}")],
        }
    }
}
