//! Checks that erasures finish, and that their manual rows are closed.

use std::time::{Duration, SystemTime};

use annals_client::erasures::State;
use annals_client::{Client, Error, ErrorCode};
use uuid::Uuid;

use super::{Check, Finding};

const HOUR_SECONDS: u64 = 3_600;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;

/// An erasure normally finishes within minutes. After this time it is probably blocked.
const PENDING_MAX: Duration = Duration::from_secs(HOUR_SECONDS);

/// The GDPR allows one month for the response to a request.
const MANUAL_MAX: Duration = Duration::from_secs(30 * DAY_SECONDS);

/// The number of erasures per request, which is the server's maximum.
const LIST_PAGE: u32 = 100;

pub(super) const ERASURES: Check = Check {
    name: "erasures",
    code: ErrorCode::DoctorErasures,
};

/// An erasure that is pending or manual.
struct Open {
    id: Uuid,
    state: State,
    /// The time since its request.
    age: Duration,
}

/// Checks all open erasures. Returns `None` if nothing was ever erased.
pub(super) async fn check(client: &Client) -> Result<Option<Finding>, Error> {
    let erasures = client.erasures();
    if erasures.list(1, None).await?.erasures.is_empty() {
        return Ok(None);
    }

    let now = SystemTime::now();
    let mut open = Vec::new();
    let mut before = None;
    loop {
        let page = erasures.list_open(LIST_PAGE, before).await?;
        open.extend(page.erasures.iter().map(|report| Open {
            id: report.id,
            state: report.state(),
            age: now.duration_since(report.requested_at).unwrap_or_default(),
        }));
        before = page.next;
        if before.is_none() {
            return Ok(Some(finding(&open)));
        }
    }
}

fn finding(open: &[Open]) -> Finding {
    let mut parts = Vec::new();
    let mut is_overdue = false;
    for (state, age_max) in [(State::Pending, PENDING_MAX), (State::Manual, MANUAL_MAX)] {
        let in_state: Vec<&Open> = open
            .iter()
            .filter(|erasure| erasure.state == state)
            .collect();
        if let Some(oldest) = in_state.iter().max_by_key(|erasure| erasure.age) {
            is_overdue |= oldest.age > age_max;
            parts.push(format!(
                "{} {state}, the oldest requested {} ago (annals erasure show {})",
                in_state.len(),
                describe_age(oldest.age),
                oldest.id
            ));
        }
    }

    if parts.is_empty() {
        Finding::pass(ERASURES, "none is open")
    } else if is_overdue {
        let advice =
            "see what it waits for, and close its manual rows with: annals erasure confirm";
        Finding::warn(ERASURES, parts.join("; "), advice)
    } else {
        Finding::pass(ERASURES, parts.join("; "))
    }
}

fn describe_age(age: Duration) -> String {
    match age.as_secs() {
        seconds @ 0..HOUR_SECONDS => format!("{}m", seconds / 60),
        seconds @ HOUR_SECONDS..DAY_SECONDS => format!("{}h", seconds / HOUR_SECONDS),
        seconds => format!("{}d", seconds / DAY_SECONDS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::Grade;

    fn open(state: State, age: Duration) -> Open {
        let id = Uuid::new_v4();
        Open { id, state, age }
    }

    #[test]
    fn only_an_erasure_that_is_open_for_too_long_is_a_warning() {
        let grade = |state, age| finding(&[open(state, age)]).grade;
        assert_eq!(grade(State::Pending, PENDING_MAX), Grade::Pass);
        assert_eq!(grade(State::Pending, 2 * PENDING_MAX), Grade::Warn);
        assert_eq!(grade(State::Manual, MANUAL_MAX), Grade::Pass);
        assert_eq!(grade(State::Manual, 2 * MANUAL_MAX), Grade::Warn);
    }

    #[test]
    fn a_pass_names_the_oldest_open_erasure() {
        let erasures = [
            open(State::Manual, PENDING_MAX),
            open(State::Manual, MANUAL_MAX),
        ];
        let id = erasures[1].id;
        let expected = format!("2 manual, the oldest requested 30d ago (annals erasure show {id})");
        assert_eq!(finding(&erasures).found, expected);
    }
}
