//! Runs the checks that send requests. A check that does not finish always leaves a finding, so
//! that it cannot be mistaken for one that has passed. Such a finding never affects the exit code.

use std::time::Duration;

use annals_client::{Error, ErrorCode};

use super::{Check, Finding, Grade};

const ADVICE: &str = "run annals doctor again, and check the node's log if this persists";

/// Returns the findings of a check, or the reason why it has not finished within `limit`.
pub(super) async fn run<F: IntoIterator<Item = Finding>>(
    check: Check,
    limit: Duration,
    checking: impl Future<Output = Result<F, Error>>,
) -> Vec<Finding> {
    match tokio::time::timeout(limit, checking).await {
        Ok(Ok(findings)) => findings.into_iter().collect(),
        Ok(Err(error)) => vec![failed(check, &error)],
        Err(_elapsed) => {
            let reason = format!("no response within {} s", limit.as_secs());
            vec![unfinished(check, &reason)]
        }
    }
}

/// Reports a failed request. A missing permission is no problem of the cluster, so it is a skip.
pub(super) fn failed(check: Check, error: &Error) -> Finding {
    match error {
        Error::AccessDenied(_) | Error::Unauthenticated => skipped(check, &error.to_string()),
        _ => unfinished(check, &error.to_string()),
    }
}

/// Reports a check that was started and has no result.
pub(super) fn unfinished(check: Check, reason: &str) -> Finding {
    not_checked(check, Grade::Warn, reason, ADVICE)
}

/// Reports a check that cannot run, for a reason that needs no warning of its own.
pub(super) fn skipped(check: Check, reason: &str) -> Finding {
    not_checked(check, Grade::Skip, reason, "")
}

fn not_checked(check: Check, grade: Grade, reason: &str, advice: &'static str) -> Finding {
    // The check's own code would explain a problem that was not found.
    let code = ErrorCode::DoctorServer;
    Finding {
        check: Check { code, ..check },
        grade,
        found: format!("not checked: {reason}"),
        advice,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const CHECK: Check = Check {
        name: "work",
        code: ErrorCode::DoctorWork,
    };

    async fn only_finding(
        checking: impl Future<Output = Result<Option<Finding>, Error>>,
    ) -> (Grade, String) {
        let mut findings = run(CHECK, Duration::ZERO, checking).await;
        assert_eq!(findings.len(), 1, "{findings:?}");
        let finding = findings.remove(0);
        assert_eq!(finding.check.name, CHECK.name);
        (finding.grade, finding.found)
    }

    #[tokio::test]
    async fn a_finished_check_keeps_its_finding() {
        let finding = Finding::fail(CHECK, "suspended", "");
        let found = only_finding(ready(Ok(Some(finding)))).await;
        assert_eq!(found, (Grade::Fail, "suspended".to_owned()));
    }

    #[tokio::test]
    async fn a_failed_request_is_a_warning() {
        let error = Error::NoNode("down".to_owned());
        let expected = format!("not checked: {error}");
        let found = only_finding(ready(Err(error))).await;
        assert_eq!(found, (Grade::Warn, expected));
    }

    #[tokio::test]
    async fn a_timeout_is_a_warning() {
        let expected = "not checked: no response within 0 s".to_owned();
        assert_eq!(only_finding(pending()).await, (Grade::Warn, expected));
    }

    #[tokio::test]
    async fn a_missing_permission_is_a_skip() {
        let error = Error::AccessDenied("work".to_owned());
        let expected = format!("not checked: {error}");
        let found = only_finding(ready(Err(error))).await;
        assert_eq!(found, (Grade::Skip, expected));
    }
}
