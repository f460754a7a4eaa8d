//! Checks that erasures finish.

use std::time::{Duration, SystemTime};

use annals_client::erasures::{Report, State};
use annals_client::{Client, ErrorCode};

use super::{Check, Finding};

/// An erasure normally finishes within minutes. After this time it is probably blocked.
const PENDING_MAX: Duration = Duration::from_secs(3_600);

/// The number of erasures that are checked. A stopped node or connector blocks the latest ones too.
const CHECKED_MAX: u32 = 100;

const ERASURES: Check = Check {
    name: "erasures",
    code: ErrorCode::DoctorErasures,
};

/// Checks the latest erasures. Returns `None` if there are none, or if the caller may not list them.
pub(super) async fn check(client: &Client) -> Option<Finding> {
    let page = client.erasures().list(CHECKED_MAX, None).await.ok()?;
    if page.erasures.is_empty() {
        return None;
    }
    Some(finding(&page.erasures, SystemTime::now()))
}

/// `reports` are in the order of the list, the latest first.
fn finding(reports: &[Report], now: SystemTime) -> Finding {
    let is_overdue = |report: &&Report| {
        let age = now.duration_since(report.requested_at).unwrap_or_default();
        report.state() == State::Pending && age > PENDING_MAX
    };
    let overdue: Vec<&Report> = reports.iter().filter(is_overdue).collect();
    let checked = reports.len();
    match overdue.last() {
        None => Finding::pass(
            ERASURES,
            format!("none of the latest {checked} is pending after an hour"),
        ),
        Some(oldest) => Finding::warn(
            ERASURES,
            format!(
                "{} of the latest {checked} still pending after an hour; the oldest is {}",
                overdue.len(),
                oldest.id
            ),
            "see what it waits for: annals erasure status ID",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::Grade;

    fn grade(job_finished: bool, age: Duration) -> Grade {
        let report = Report {
            id: uuid::Uuid::new_v4(),
            reason: "ticket 1".to_owned(),
            requested_by: None,
            requested_at: SystemTime::UNIX_EPOCH,
            position: 2,
            rebuild: false,
            positions: vec![1],
            streams: Vec::new(),
            kept: None,
            emitted: false,
            copies: Vec::new(),
            job_finished,
            as_of: 2,
        };
        finding(&[report], SystemTime::UNIX_EPOCH + age).grade
    }

    #[test]
    fn only_an_old_pending_erasure_is_a_warning() {
        assert_eq!(grade(false, PENDING_MAX), Grade::Pass);
        assert_eq!(grade(false, 2 * PENDING_MAX), Grade::Warn);
        assert_eq!(grade(true, 2 * PENDING_MAX), Grade::Pass);
    }
}
