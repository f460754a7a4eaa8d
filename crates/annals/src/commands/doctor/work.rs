//! Checks that the cluster runs its resumable work. Nothing is found unless the caller is an operator.

use annals_client::{Client, ErrorCode};
use annals_proto::annals::v1::Work;
use futures::future::join_all;

use super::{Check, Finding};

/// The maximum number of suspensions that the finding names.
const NAMED_MAX: usize = 5;

const WORK: Check = Check {
    name: "work",
    code: ErrorCode::DoctorWork,
};

/// Checks that no work is suspended.
pub(super) async fn suspended(client: &Client) -> Option<Finding> {
    let listed = client.maintenance().list_work().await.ok()?;
    Some(finding(&listed.work))
}

/// Finds the members that pause all work. `members` are the reachable ones, with their addresses.
pub(super) async fn paused(members: &[(String, Client)]) -> Vec<Finding> {
    let requests = members.iter().map(|(address, client)| async move {
        let listed = client.maintenance().list_work().await.ok()?;
        if !listed.paused {
            return None;
        }
        Some(Finding::warn(
            WORK,
            format!("{address} runs no erasures, scavenges, projections or consumer groups"),
            "restart it without pause_work",
        ))
    });
    join_all(requests).await.into_iter().flatten().collect()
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
