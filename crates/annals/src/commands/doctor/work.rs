//! Checks that the cluster runs its resumable work.

use annals_client::{Client, Error, ErrorCode};
use annals_proto::annals::v1::Work;

use super::{Check, Finding};

/// The maximum number of suspensions that the finding names.
const NAMED_MAX: usize = 5;

pub(super) const WORK: Check = Check {
    name: "work",
    code: ErrorCode::DoctorWork,
};

/// Checks that no work is suspended, and that no member pauses all work.
pub(super) async fn check(client: &Client) -> Result<Vec<Finding>, Error> {
    let listed = client.maintenance().list_work().await?;
    let mut findings = vec![finding(&listed.work)];
    for node in listed.paused_by {
        findings.push(Finding::warn(
            WORK,
            format!("node {node} pauses all erasures, scavenges, projections, groups and timers"),
            "restart it without pause_work, or remove it from the cluster if it is lost",
        ));
    }
    Ok(findings)
}

fn finding(halted: &[Work]) -> Finding {
    let suspended: Vec<&Work> = halted.iter().filter(|work| work.suspended).collect();
    if suspended.is_empty() {
        let found = format!("none is suspended, {} cancelled", halted.len());
        return Finding::pass(WORK, found);
    }
    let named: Vec<String> = suspended
        .iter()
        .take(NAMED_MAX)
        .map(|work| format!("{} {} ({})", work.kind, work.name, work.state))
        .collect();
    Finding::fail(
        WORK,
        format!("{} suspended: {}", suspended.len(), named.join(", ")),
        "find the cause in the logs of the nodes, then retry or cancel it: annals work ls",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::Grade;

    #[test]
    fn suspended_work_is_a_failure_and_cancelled_work_is_not() {
        let work = |suspended| Work {
            suspended,
            ..Work::default()
        };
        assert_eq!(finding(&[]).grade, Grade::Pass);
        assert_eq!(finding(&[work(false)]).grade, Grade::Pass);
        assert_eq!(finding(&[work(false), work(true)]).grade, Grade::Fail);
    }
}
