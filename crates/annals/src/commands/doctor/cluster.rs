//! Checks a server, its cluster and its consumer groups from this machine.

use std::time::{Duration, SystemTime};

use annals_client::ErrorCode;
use annals_client::connectors::ConnectorInfo;
use annals_client::connectors::ConnectorState::{Paused, Running, Starting};
use annals_client::{Client, Error, Host, Lifetimes, ProjectionInfo, Settings};
use annals_proto::annals::v1::{Node, StatusReply};
use tokio::time::timeout;

use super::clocks::{self, Clock};
use super::machine::gib;
use super::{
    Check, Finding, archive, certificates, erasures, names, owners, providers, runner, scavenges,
    work,
};
use crate::commands::{host, member};
use crate::duration;

/// Time between two status requests, long enough to notice frequent elections.
const RECHECK_DELAY: Duration = Duration::from_secs(2);

/// Timeout for a check of the command.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a request to another node while a console page is rendered.
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Replication lag, in log entries, that is still normal under load.
const LAG_MAX: u64 = 10_000;

/// A shorter wait of a drain is part of every restart.
const DRAIN_WAITING_SECONDS_MIN: u64 = 10;

const SERVER: Check = Check {
    name: "server",
    code: ErrorCode::DoctorServer,
};
const VERSIONS: Check = Check {
    name: "versions",
    code: ErrorCode::DoctorVersions,
};
const LAG: Check = Check {
    name: "lag",
    code: ErrorCode::DoctorLag,
};
const PROJECTIONS: Check = Check {
    name: "projections",
    code: ErrorCode::DoctorProjections,
};
const ELECTIONS: Check = Check {
    name: "elections",
    code: ErrorCode::DoctorElections,
};
const CONNECTORS: Check = Check {
    name: "connectors",
    code: ErrorCode::DoctorConnectors,
};
const GROUPS: Check = Check {
    name: "groups",
    code: ErrorCode::DoctorGroups,
};

/// Runs all checks that a client can make.
pub(super) async fn check(settings: &Settings) -> Vec<Finding> {
    // Check DNS and certificates first, because they may explain why the server is unreachable.
    let mut findings = names::check(&settings.hosts).await;
    findings.extend(certificates::check(settings, &settings.hosts).await);
    let client = Client::new(settings.clone());
    let cluster = client.cluster();
    let status = match cluster.status().await {
        Ok(status) => status,
        Err(error) => {
            let advice = match error.code() {
                None => "check the node's log",
                Some(ErrorCode::Unauthenticated) => "provide credentials",
                Some(ErrorCode::AccessDenied) => "use an account in $ops or $admins",
                Some(_) => "check that the server is running at this address",
            };
            findings.push(Finding::fail(SERVER, error.to_string(), advice));
            return findings;
        }
    };
    findings.push(Finding::pass(
        SERVER,
        format!("node {} responds, annals {}", status.node, status.version),
    ));
    findings.push(leader(&status));
    findings.push(voters(&status));
    findings.extend(waiting_drains(&status));

    // Check each member at its advertised address, which clients connect to directly.
    let mut advertised: Vec<Host> = status
        .nodes
        .iter()
        .map(|node| host(&node.address))
        .collect();
    advertised.retain(|host| !settings.hosts.contains(host));
    findings.extend(names::check(&advertised).await);
    findings.extend(certificates::check_hosts(settings, &advertised).await);
    let (members, clients) = members(settings, &status).await;
    findings.extend(reachable(&members));
    findings.extend(versions(&members));
    findings.extend(check_cluster_version(&members));
    findings.extend(disks(&members));
    findings.extend(check_archive(&members));
    let (clocks, unread) = clocks_of(&members);
    findings.extend(unread);
    findings.extend(clocks::compare(&clocks));
    findings.extend(clocks::latest_event(
        status.newest_created,
        SystemTime::now(),
        &clocks,
    ));

    // Each of the remaining checks would wait for a leader, and fail.
    if status.leader == 0 {
        let reason = "all that needs a leader, such as lag, projections, connectors and groups";
        findings.push(runner::skipped(SERVER, reason));
        return findings;
    }

    // Request the status again after a pause, to detect elections and lag.
    tokio::time::sleep(RECHECK_DELAY).await;
    let recheck = check_again(&client, &status, &members);
    findings.extend(runner::run(ELECTIONS, CHECK_TIMEOUT, recheck).await);

    // Check what runs in the cluster.
    findings.extend(runner::run(PROJECTIONS, CHECK_TIMEOUT, check_projections(&client)).await);
    findings.extend(runner::run(owners::OWNERS, CHECK_TIMEOUT, owners::check(&client)).await);
    findings.extend(runner::run(CONNECTORS, CHECK_TIMEOUT, check_connectors(&client)).await);
    findings.extend(runner::run(erasures::ERASURES, CHECK_TIMEOUT, erasures::check(&client)).await);
    findings.extend(
        runner::run(
            scavenges::SCAVENGES,
            CHECK_TIMEOUT,
            scavenges::check(&client),
        )
        .await,
    );
    findings.extend(runner::run(work::WORK, CHECK_TIMEOUT, work::check(&client)).await);
    findings.extend(
        runner::run(
            providers::PROVIDERS,
            CHECK_TIMEOUT,
            providers::check(&clients),
        )
        .await,
    );
    findings.extend(runner::run(GROUPS, CHECK_TIMEOUT, check_groups(&client)).await);
    findings
}

/// Runs the checks that are fast and do not depend on where the client is.
pub(super) async fn check_from_node(
    client: &Client,
    is_operator: bool,
    is_admin: bool,
    member: impl Fn(&str) -> Option<Client>,
) -> Vec<Finding> {
    let status = match client.cluster().status().await {
        Ok(status) => status,
        Err(error) => return vec![runner::failed(SERVER, &error)],
    };
    // Probe all members concurrently.
    let probes = status.nodes.iter().map(|node| async {
        let response = timeout(CONSOLE_TIMEOUT, async {
            let cluster = if node.id == status.node {
                client.cluster()
            } else {
                member(&node.address)?.cluster()
            };
            Some((cluster.status().await.ok()?, Clock::of(&cluster).await))
        });
        let (response, clock) = response.await.ok().flatten().unzip();
        ProbedMember {
            node: node.clone(),
            response: response.ok_or_else(|| "no response".to_owned()),
            clock,
        }
    });
    let members = futures::future::join_all(probes).await;
    let (clocks, unread) = clocks_of(&members);
    let mut findings = vec![leader(&status), voters(&status)];
    findings.extend(waiting_drains(&status));
    let advice = "check that it is running and that the other nodes can reach it";
    findings.extend(
        reachable(&members)
            .into_iter()
            .map(|finding| Finding { advice, ..finding }),
    );
    findings.extend(disks(&members));
    findings.extend(check_archive(&members));
    findings.extend(
        [
            versions(&members),
            check_cluster_version(&members),
            lag(&members, &status),
        ]
        .into_iter()
        .flatten(),
    );
    findings.extend(unread);
    findings.extend(clocks::compare(&clocks));

    // Do not send requests that would be denied, because the audit trail records each denial.
    findings.extend(runner::run(PROJECTIONS, CONSOLE_TIMEOUT, check_projections(client)).await);
    if is_admin {
        findings.extend(runner::run(CONNECTORS, CONSOLE_TIMEOUT, check_connectors(client)).await);
    }
    if is_operator {
        findings.extend(runner::run(work::WORK, CONSOLE_TIMEOUT, work::check(client)).await);
        findings.extend(runner::run(GROUPS, CONSOLE_TIMEOUT, check_groups(client)).await);
    }
    findings
}

/// Compares a second status with the first, for elections and lag.
async fn check_again(
    client: &Client,
    first: &StatusReply,
    members: &[ProbedMember],
) -> Result<Vec<Finding>, Error> {
    let later = client.cluster().status().await?;
    let mut findings = vec![elections(first, &later)];
    findings.extend(lag(members, &later));
    Ok(findings)
}

async fn check_projections(client: &Client) -> Result<Option<Finding>, Error> {
    let all = client.projections().list(Lifetimes::All).await?;
    Ok(Some(projections(&all)))
}

async fn check_connectors(client: &Client) -> Result<Option<Finding>, Error> {
    let all = client.connectors().list().await?;
    if all.is_empty() {
        return Ok(None);
    }
    Ok(Some(connectors(&all)))
}

async fn check_groups(client: &Client) -> Result<Option<Finding>, Error> {
    let groups = client.groups().list(None).await?;
    let counts = groups.iter().map(|group| {
        let name = format!("{}::{}", group.event_source, group.group_name);
        (name, group.parked_message_count)
    });
    Ok(Some(parked(counts)))
}

/// Returns the clocks of the members, and a finding for each clock that could not be read.
fn clocks_of(members: &[ProbedMember]) -> (Vec<(u64, Clock)>, Vec<Finding>) {
    let mut read = Vec::new();
    let mut unread = Vec::new();
    for member in members {
        match &member.clock {
            Some(Ok(clock)) => read.push((member.node.id, *clock)),
            Some(Err(error)) => unread.push(runner::failed(clocks::CHECK, error)),
            None => {}
        }
    }
    (read, unread)
}

fn leader(status: &StatusReply) -> Finding {
    const CHECK: Check = Check {
        name: "leader",
        code: ErrorCode::NoLeader,
    };
    match status.leader {
        0 => Finding::fail(
            CHECK,
            format!("none, in term {}", status.term),
            "check that a majority of voters is up and that they can reach each other",
        ),
        leader => Finding::pass(CHECK, format!("node {leader}, term {}", status.term)),
    }
}

fn voters(status: &StatusReply) -> Finding {
    const CHECK: Check = Check {
        name: "voters",
        code: ErrorCode::DoctorVoters,
    };
    let voters = status.nodes.iter().filter(|node| node.voter).count();
    let found = format!("{voters} of {} members", status.nodes.len());
    match voters {
        1 => Finding::warn(
            CHECK,
            found,
            "its disk has the only copy of the data: add two nodes (docs/guides/lifecycle.md) or keep backups",
        ),
        voters if voters % 2 == 0 => Finding::warn(
            CHECK,
            found,
            "an even number of voters tolerates no more failures than one voter fewer",
        ),
        _ => Finding::pass(CHECK, found),
    }
}

/// Reports the members on which a drain or a stop hook has been waiting for a while.
fn waiting_drains(status: &StatusReply) -> Vec<Finding> {
    const CHECK: Check = Check {
        name: "drain",
        code: ErrorCode::DoctorDrain,
    };
    let finding = |node: &Node| {
        let waited = duration::text(Duration::from_secs(node.drain_waiting_seconds));
        Finding::warn(
            CHECK,
            format!(
                "{} (node {}) has waited {waited} for its turn to stop",
                node.name, node.id
            ),
            "bring back or remove the missing voter, which that node's log names; \
             `annals node drain --local --force` stops it anyway",
        )
    };
    status
        .nodes
        .iter()
        .filter(|node| node.drain_waiting_seconds >= DRAIN_WAITING_SECONDS_MIN)
        .map(finding)
        .collect()
}

/// A member and its response at its advertised address.
struct ProbedMember {
    node: Node,
    response: Result<StatusReply, String>,
    /// `None` if the member does not respond, which has its own finding.
    clock: Option<Result<Clock, Error>>,
}

/// Probes all members. Also returns the address and a client of each one that has responded.
async fn members(
    settings: &Settings,
    status: &StatusReply,
) -> (Vec<ProbedMember>, Vec<(String, Client)>) {
    let probes = status.nodes.iter().map(|node| async {
        let connected = member::connect_by_name(settings, status, node).await;
        let clock = match &connected {
            Ok(member) => Some(Clock::of(&member.client.cluster()).await),
            Err(_) => None,
        };
        let client = match &connected {
            Ok(member) => Some((node.address.clone(), member.client.clone())),
            Err(_) => None,
        };
        let probed = ProbedMember {
            node: node.clone(),
            response: connected.map(|member| member.status),
            clock,
        };
        (probed, client)
    });
    let (members, clients): (Vec<_>, Vec<_>) =
        futures::future::join_all(probes).await.into_iter().unzip();
    (members, clients.into_iter().flatten().collect())
}

fn reachable(members: &[ProbedMember]) -> Vec<Finding> {
    const CHECK: Check = Check {
        name: "member",
        code: ErrorCode::DoctorMember,
    };
    let found = |member: &ProbedMember| match &member.response {
        Ok(response) => Finding::pass(
            CHECK,
            format!("node {} responds at {}", response.node, member.node.address),
        ),
        Err(error) => Finding::fail(
            CHECK,
            format!(
                "node {} at {}: {error}",
                member.node.id, member.node.address
            ),
            "clients connect to this address directly, so it must be reachable from their network",
        ),
    };
    members.iter().map(found).collect()
}

fn check_archive(members: &[ProbedMember]) -> Vec<Finding> {
    let responses = |is_voter: bool| {
        let selected = members
            .iter()
            .filter(|member| member.node.voter == is_voter);
        Vec::from_iter(selected.filter_map(|member| member.response.as_ref().ok()))
    };
    archive::check(&responses(true), &responses(false))
}

fn versions(members: &[ProbedMember]) -> Option<Finding> {
    let mut versions: Vec<&str> = members
        .iter()
        .filter_map(|member| Some(member.response.as_ref().ok()?.version.as_str()))
        .collect();
    versions.sort_unstable();
    versions.dedup();
    match versions.as_slice() {
        [] => None,
        [version] => Some(Finding::pass(VERSIONS, format!("all run {version}"))),
        several => Some(Finding::warn(
            VERSIONS,
            several.join(" and "),
            "finish the upgrade: do not run mixed releases for longer than necessary",
        )),
    }
}

/// Reports whether all members support a higher cluster version than the current one. Returns
/// `None` if a member does not respond.
fn check_cluster_version(members: &[ProbedMember]) -> Option<Finding> {
    const CHECK: Check = Check {
        name: "cluster-version",
        code: ErrorCode::DoctorClusterVersion,
    };
    let responses: Option<Vec<&StatusReply>> = members
        .iter()
        .map(|member| member.response.as_ref().ok())
        .collect();
    let responses = responses?;
    let current = responses
        .iter()
        .map(|response| response.cluster_version)
        .max()?;
    let supported = responses
        .iter()
        .map(|response| response.cluster_version_max)
        .min()?;
    Some(if supported > current {
        let found = format!(
            "cluster version {current} is in effect, and all members support version {supported}"
        );
        Finding::warn(
            CHECK,
            found,
            "run annals cluster raise when you no longer need to downgrade",
        )
    } else {
        Finding::pass(CHECK, format!("cluster version {current}"))
    })
}

/// Returns a finding for each member that reports its disk.
fn disks(members: &[ProbedMember]) -> Vec<Finding> {
    const CHECK: Check = Check {
        name: "disk",
        code: ErrorCode::DoctorDiskSpace,
    };
    let found = |member: &ProbedMember| {
        let response = member.response.as_ref().ok()?;
        let disk = response
            .nodes
            .iter()
            .find(|node| node.id == response.node)?
            .disk?;
        let text = format!(
            "node {} has {:.1} GiB free; below {:.1} GiB it rejects appends",
            response.node,
            gib(disk.free_bytes),
            gib(disk.reserve_bytes)
        );
        Some(if disk.rejects_appends {
            let found = format!(
                "node {} has {:.1} GiB free and rejects appends",
                response.node,
                gib(disk.free_bytes)
            );
            Finding::fail(CHECK, found, "expand the volume, or delete and scavenge")
        } else if disk.free_bytes / 2 < disk.reserve_bytes {
            Finding::warn(
                CHECK,
                text,
                "expand the volume, or delete and scavenge, before it is full",
            )
        } else {
            Finding::pass(CHECK, text)
        })
    };
    members.iter().filter_map(found).collect()
}

fn elections(first: &StatusReply, later: &StatusReply) -> Finding {
    if first.term == later.term {
        return Finding::pass(ELECTIONS, "none during the checks");
    }
    Finding::warn(
        ELECTIONS,
        format!(
            "the term changed from {} to {} within {} s",
            first.term,
            later.term,
            RECHECK_DELAY.as_secs()
        ),
        "check the nodes' logs: slow disks and packet loss cause elections",
    )
}

/// Compares each member's applied index with that of the most up-to-date member.
fn lag(members: &[ProbedMember], later: &StatusReply) -> Option<Finding> {
    let latest = members
        .iter()
        .filter_map(|member| Some(member.response.as_ref().ok()?.applied_index))
        .max()?;
    let latest = latest.min(later.applied_index);
    let (behind, node) = members
        .iter()
        .filter_map(|member| {
            let response = member.response.as_ref().ok()?;
            Some((latest.saturating_sub(response.applied_index), response.node))
        })
        .max()?;
    Some(if behind > LAG_MAX {
        Finding::warn(
            LAG,
            format!("node {node} is {behind} entries behind"),
            "either it is catching up, or its disk or network is too slow",
        )
    } else {
        Finding::pass(LAG, format!("{behind} entries at most"))
    })
}

fn projections(all: &[ProjectionInfo]) -> Finding {
    /// The most that is shown of each reason. It keeps the finding short, and suffices for the name of a hold.
    const REASON_CHARS_MAX: usize = 200;

    // Halted work has its own check.
    let mut failed = Vec::new();
    for info in all {
        let cause = if info.is_faulted() || info.has_partial_failure() {
            &info.reason
        } else if info.has_rejected_events() {
            &info.warning
        } else {
            continue;
        };
        let first_line = cause.lines().next().unwrap_or("no reason");
        let mut reason: String = first_line.chars().take(REASON_CHARS_MAX).collect();
        if reason.len() < first_line.len() {
            reason.push('…');
        }
        failed.push(format!("{} ({reason})", info.name));
    }
    if failed.is_empty() {
        return Finding::pass(PROJECTIONS, "no failures");
    }
    Finding::warn(
        PROJECTIONS,
        format!("failures in {}", failed.join(", ")),
        "annals projection show NAME shows the cause",
    )
}

fn connectors(all: &[ConnectorInfo]) -> Finding {
    let unhealthy: Vec<&str> = all
        .iter()
        .filter(|info| {
            !info.parked.is_empty() || !matches!(info.report.state, Starting | Running | Paused)
        })
        .map(|info| info.name.as_str())
        .collect();
    if unhealthy.is_empty() {
        return Finding::pass(CONNECTORS, format!("{}, nothing parked", all.len()));
    }
    Finding::warn(
        CONNECTORS,
        format!(
            "not running, or with parked events: {}",
            unhealthy.join(", ")
        ),
        "annals connector ls shows the details",
    )
}

fn parked(groups: impl Iterator<Item = (String, i64)>) -> Finding {
    let mut count = 0;
    let mut parked = 0;
    let mut names = Vec::new();
    for (name, parked_in_group) in groups {
        count += 1;
        if parked_in_group > 0 {
            parked += parked_in_group;
            names.push(name);
        }
    }
    if parked > 0 {
        let found = format!("{parked} parked messages in {}", names.join(", "));
        return Finding::warn(
            GROUPS,
            found,
            "annals group parked ls SOURCE GROUP shows the reasons; then use retry or drop",
        );
    }
    Finding::pass(
        GROUPS,
        format!("{count} that this account may list, nothing parked"),
    )
}

#[cfg(test)]
mod tests {
    use annals_proto::annals::v1::Disk;

    use super::super::Grade;
    use super::*;

    fn status(leader: u64, voters: usize) -> StatusReply {
        let node = Node {
            voter: true,
            ..Node::default()
        };
        StatusReply {
            leader,
            nodes: vec![node; voters],
            ..StatusReply::default()
        }
    }

    #[test]
    fn no_leader_fails_and_even_numbers_of_voters_get_a_warning() {
        assert_eq!(leader(&status(0, 3)).grade, Grade::Fail);
        assert_eq!(leader(&status(2, 3)).grade, Grade::Pass);
        let grades: Vec<Grade> = [1, 2, 3, 4, 5]
            .map(|count| voters(&status(1, count)).grade)
            .into();
        assert_eq!(
            grades,
            [
                Grade::Warn,
                Grade::Warn,
                Grade::Pass,
                Grade::Warn,
                Grade::Pass
            ]
        );
    }

    #[test]
    fn members_are_evaluated_by_their_own_responses() {
        let member = |node, applied_index, version: &str| ProbedMember {
            node: Node {
                id: node,
                ..Node::default()
            },
            response: Ok(StatusReply {
                node,
                applied_index,
                version: version.to_owned(),
                ..StatusReply::default()
            }),
            clock: None,
        };
        let gone = ProbedMember {
            node: Node::default(),
            response: Err("rejected".to_owned()),
            clock: None,
        };
        let members = [member(1, 50_000, "0.1.0"), member(2, 10, "0.1.0"), gone];
        let now = StatusReply {
            applied_index: 50_000,
            ..StatusReply::default()
        };
        assert_eq!(
            lag(&members, &now).map(|finding| finding.grade),
            Some(Grade::Warn)
        );
        assert_eq!(
            lag(&members[..1], &now).map(|finding| finding.grade),
            Some(Grade::Pass)
        );
        assert_eq!(
            versions(&members).map(|finding| finding.grade),
            Some(Grade::Pass)
        );
        assert_eq!(
            versions(&[member(1, 1, "0.1.0"), member(2, 1, "0.2.0")]).map(|finding| finding.grade),
            Some(Grade::Warn)
        );
        let grades: Vec<Grade> = reachable(&members)
            .iter()
            .map(|finding| finding.grade)
            .collect();
        assert_eq!(grades, [Grade::Pass, Grade::Pass, Grade::Fail]);
    }

    #[test]
    fn the_cluster_version_can_be_raised_when_every_member_supports_it() {
        let member = |cluster_version, cluster_version_max| ProbedMember {
            node: Node::default(),
            response: Ok(StatusReply {
                cluster_version,
                cluster_version_max,
                ..StatusReply::default()
            }),
            clock: None,
        };
        let grade =
            |members: &[ProbedMember]| check_cluster_version(members).map(|finding| finding.grade);
        assert_eq!(grade(&[member(1, 2), member(1, 3)]), Some(Grade::Warn));
        assert_eq!(grade(&[member(1, 2), member(1, 1)]), Some(Grade::Pass));
        assert_eq!(grade(&[member(2, 2), member(2, 2)]), Some(Grade::Pass));
        let gone = ProbedMember {
            node: Node::default(),
            response: Err("rejected".to_owned()),
            clock: None,
        };
        assert_eq!(grade(&[member(1, 2), gone]), None);
    }

    #[test]
    fn each_member_is_evaluated_by_the_disk_space_it_reports() {
        const GIB: u64 = 1024 * 1024 * 1024;
        let member = |free_bytes, rejects_appends| {
            let disk = Some(Disk {
                free_bytes,
                reserve_bytes: GIB,
                rejects_appends,
            });
            let node = Node {
                id: 1,
                disk,
                ..Node::default()
            };
            let response = StatusReply {
                node: 1,
                nodes: vec![node.clone()],
                ..StatusReply::default()
            };
            ProbedMember {
                node,
                response: Ok(response),
                clock: None,
            }
        };
        let members = [
            member(5 * GIB, false),
            member(2 * GIB - 2, false),
            member(GIB - 1, true),
        ];
        let grades: Vec<Grade> = disks(&members)
            .iter()
            .map(|finding| finding.grade)
            .collect();
        assert_eq!(grades, [Grade::Pass, Grade::Warn, Grade::Fail]);
    }

    #[test]
    fn parked_messages_are_reported_with_their_groups() {
        let finding = parked([("s::a".to_owned(), 0), ("s::b".to_owned(), 3)].into_iter());
        assert_eq!(finding.grade, Grade::Warn);
        assert!(
            finding.found.contains("3 parked messages in s::b"),
            "{}",
            finding.found
        );
        assert_eq!(
            parked([("s::a".to_owned(), 0)].into_iter()).grade,
            Grade::Pass
        );
    }

    fn faulted_projection() -> ProjectionInfo {
        ProjectionInfo {
            name: "mailer".to_owned(),
            mode: "Continuous".to_owned(),
            status: "Faulted".to_owned(),
            state: annals_client::ProjectionState::Faulted,
            halt: None,
            reason: "The legal hold 'audit-7' forbids it.".to_owned(),
            warning: String::new(),
            progress: None,
            position: String::new(),
            checkpoint: String::new(),
            events: 0,
            version: 0,
            epoch: 0,
        }
    }

    #[test]
    fn rejected_events_get_a_warning_but_removed_ones_do_not() {
        let grade_with = |warning: &str| {
            let running = ProjectionInfo {
                state: annals_client::ProjectionState::Running,
                reason: String::new(),
                warning: warning.to_owned(),
                ..faulted_projection()
            };
            projections(&[running]).grade
        };
        assert_eq!(grade_with(annals_proto::REJECTION_WARNING), Grade::Warn);
        assert_eq!(grade_with(annals_proto::OMISSION_CAUSES), Grade::Pass);
    }

    #[test]
    fn a_stopped_built_in_projection_is_no_failure() {
        let built_in = ProjectionInfo {
            name: "$stream_by_category".to_owned(),
            state: annals_client::ProjectionState::Stopped,
            reason: "$stream_by_category is not supported".to_owned(),
            ..faulted_projection()
        };
        assert_eq!(projections(&[built_in]).grade, Grade::Pass);
    }

    #[test]
    fn a_faulted_projection_gets_a_warning_with_its_reason() {
        let finding = projections(&[faulted_projection()]);
        assert_eq!(finding.grade, Grade::Warn);
        assert_eq!(
            finding.found,
            "failures in mailer (The legal hold 'audit-7' forbids it.)"
        );
    }
}
