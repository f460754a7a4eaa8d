//! `annals cluster scale`: shrinks a cluster, or waits for new nodes.
//!
//! Scaling down removes the nodes whose names sort last, one at a time, and only while the others
//! have a quorum. A leader first transfers leadership, and a sole voter first promotes a remaining
//! node. Each node is drained before it is removed, but only once the leader reaches a quorum of the
//! others.
//!
//! When scaling up, new nodes join automatically with `--join`; this command prints how to
//! start them and waits. Read replicas are neither counted nor removed.

use std::time::Duration;

use annals_client::{Cluster, DrainOptions, Maintenance};
use annals_proto::annals::v1::drain_request::Mode;
use annals_proto::annals::v1::{Node, StatusReply};
use schemars::JsonSchema;
use serde::Serialize;

use super::progress::ChangeProgress;
use crate::commands::{member, patient};
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// The timeout of each request to a node that is being removed, in addition to the delay.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct ScaleOptions {
    pub(super) nodes: usize,
    pub(super) consent: Consent,
    pub(super) no_wait: bool,
    /// How long a node is not ready, but still serves, before it is drained and removed.
    pub(super) delay: Duration,
}

/// Size of the cluster after the change.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Scaled {
    /// Number of members, excluding read replicas.
    nodes: usize,
    /// Number of voters among them.
    voters: usize,
    /// Ids of the removed nodes, in the order of their removal.
    removed: Vec<u64>,
}

pub(super) async fn run(
    cluster: &Cluster,
    options: ScaleOptions,
    mut progress: ChangeProgress,
    format: Format,
) -> Result<(), Failure> {
    if options.nodes == 0 {
        return Err(Failure::usage("a cluster has at least one node"));
    }
    let status = settled_status(cluster, options.nodes, &mut progress).await?;
    let members = sorted_members(&status);
    let mut cluster = cluster.clone();
    let mut removed = Vec::new();
    if members.len() > options.nodes {
        // Scale down, after one confirmation for all removals.
        let leaving: Vec<Node> = members
            .iter()
            .rev()
            .take(members.len() - options.nodes)
            .cloned()
            .collect();
        let list: Vec<String> = leaving
            .iter()
            .map(|node| format!("{} (node {})", node.name, node.id))
            .collect();
        let name = match &leaving[..] {
            [one] => one.name.clone(),
            several => format!("remove {} nodes", several.len()),
        };
        let what = format!(
            "this permanently removes {} from the cluster",
            list.join(", then ")
        );
        options.consent.ask(&what, &name)?;
        if let Some(remaining) = remaining_node(&status, &leaving, &progress).await {
            cluster = remaining;
        }
        for node in leaving {
            drain_and_remove(&cluster, &node, options.delay, &mut progress).await?;
            eprintln!("{} (node {}) was removed", node.name, node.id);
            removed.push(node.id);
        }
    } else {
        if members.len() < options.nodes {
            print_instructions(&status, options.nodes);
        }
        // Nodes that have all joined may still be catching up.
        if !options.no_wait {
            wait_for(&cluster, options.nodes, &mut progress).await?;
        }
    }

    // Report the resulting membership.
    let now = progress.status(&cluster).await?;
    let members = sorted_members(&now);
    let voters = members.iter().filter(|node| node.voter).count();
    match format {
        Format::Json => output::json(&Scaled {
            nodes: members.len(),
            voters,
            removed: removed.clone(),
        })?,
        Format::Table => {
            output::line(&format!(
                "the cluster has {} nodes, {voters} of them voters",
                members.len()
            ))?;
            if !removed.is_empty() {
                output::line(
                    "stop the removed nodes now and delete their data directories \
                     (Kubernetes: lower the number of replicas, then delete their PVCs)",
                )?;
                output::line(
                    "the reports of erasures list them until you run `annals erasure confirm`",
                )?;
            }
        }
    }
    Ok(())
}

/// Returns a status from which the nodes to remove can be chosen. A node and its replacement would
/// count as two, and one node too many would be removed.
async fn settled_status(
    cluster: &Cluster,
    desired: usize,
    progress: &mut ChangeProgress,
) -> Result<StatusReply, Failure> {
    loop {
        let status = progress.status(cluster).await?;
        let members = sorted_members(&status);
        match members.iter().find(|node| node.replaces != 0) {
            Some(node) if members.len() > desired => {
                let state = format!("{} is still replacing node {}", node.name, node.replaces);
                progress.wait(state).await?;
            }
            Some(_) | None => return Ok(status),
        }
    }
}

/// Returns a connection to a node that stays, if the command's only host has led to one that leaves.
/// A removed node no longer knows a leader, so the command could not continue through it.
async fn remaining_node(
    status: &StatusReply,
    leaving: &[Node],
    progress: &ChangeProgress,
) -> Option<Cluster> {
    let is_leaving = |id: u64| leaving.iter().any(|node| node.id == id);
    if progress.settings().discover || !is_leaving(status.node) {
        return None;
    }
    for node in sorted_members(status) {
        if is_leaving(node.id) {
            continue;
        }
        if let Ok(member) = member::connect(progress.settings(), status, &node).await {
            return Some(patient(member.settings).cluster());
        }
    }
    None
}

/// Returns the reason why the leader would reject the removal of a voter, if it would. `None` also
/// if the leader cannot be asked directly; it checks again when it removes the node.
async fn missing_quorum(
    status: &StatusReply,
    leaving: &Node,
    progress: &ChangeProgress,
) -> Option<String> {
    // Only the leader knows which nodes are reachable.
    let members = if status.node == status.leader {
        status.nodes.clone()
    } else {
        let leader = status.nodes.iter().find(|node| node.id == status.leader)?;
        let connected = member::connect(progress.settings(), status, leader).await;
        connected.ok()?.status.nodes
    };
    let is_voter = members
        .iter()
        .any(|node| node.id == leaving.id && node.voter);
    let remaining = members
        .iter()
        .filter(|node| node.voter && node.id != leaving.id);
    let voters = remaining.clone().count();
    let reachable = remaining.filter(|node| node.reachable).count();
    let needed = voters / 2 + 1;
    (is_voter && reachable < needed).then(|| {
        format!(
            "only {reachable} of the {voters} remaining voters respond, and a quorum needs {needed}"
        )
    })
}

/// Removes a node. If that fails, the node serves clients again.
async fn drain_and_remove(
    cluster: &Cluster,
    node: &Node,
    delay: Duration,
    progress: &mut ChangeProgress,
) -> Result<(), Failure> {
    let mut drained = None;
    let removed = remove(cluster, node, delay, &mut drained, progress).await;
    if removed.is_err()
        && let Some(maintenance) = drained
    {
        let resumed = tokio::time::timeout(NODE_TIMEOUT, maintenance.resume()).await;
        if !matches!(resumed, Ok(Ok(_))) {
            eprintln!(
                "{} may still be drained: run `annals node resume` on it",
                node.name
            );
        }
    }
    removed
}

/// Moves the clients of a node to other nodes, because a removed node rejects their appends.
/// Returns a client of the node, unless it does not respond or was already drained. Failures are
/// only reported: it must be possible to remove a node that is down.
async fn drain(
    status: &StatusReply,
    node: &Node,
    delay: Duration,
    progress: &ChangeProgress,
) -> Option<Maintenance> {
    let maintenance = match member::connect(progress.settings(), status, node).await {
        Ok(member) => member.client.maintenance(),
        Err(why) => {
            eprintln!(
                "{} does not respond, so it is not drained: {why}",
                node.name
            );
            return None;
        }
    };
    let info = match tokio::time::timeout(NODE_TIMEOUT, maintenance.info()).await {
        Ok(Ok(info)) => info,
        Ok(Err(_)) | Err(_) => {
            eprintln!("{} does not respond, so it is not drained", node.name);
            return None;
        }
    };
    if info.drained {
        return None;
    }
    let options = DrainOptions {
        mode: Mode::Removal,
        timeout: NODE_TIMEOUT,
        lease: None,
        delay,
    };
    let draining = maintenance.drain_with(options, |_| ());
    match tokio::time::timeout(delay.saturating_add(2 * NODE_TIMEOUT), draining).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => eprintln!("{} could not be drained: {error}", node.name),
        Err(_) => eprintln!("{} was not drained in time", node.name),
    }
    Some(maintenance)
}

/// Removes a node as soon as the others have a quorum without it. Drains it before the first
/// attempt, and leaves its client in `drained`.
async fn remove(
    cluster: &Cluster,
    node: &Node,
    delay: Duration,
    drained: &mut Option<Maintenance>,
    progress: &mut ChangeProgress,
) -> Result<(), Failure> {
    let mut needs_drain = true;
    loop {
        let status = progress.status(cluster).await?;
        // Use the current entry, because the node may have moved.
        let Some(node) = status.nodes.iter().find(|member| member.id == node.id) else {
            return Ok(());
        };
        // The last voter cannot leave, so promote a remaining node first.
        if let Some(successor) = successor(&status, node.id) {
            let state = match cluster.promote(successor.id).await {
                Ok(_) => format!("{} is now a voter", successor.name),
                Err(error) => format!("{} cannot be promoted yet: {error}", successor.name),
            };
            progress.wait(state).await?;
            continue;
        }
        // The node keeps its clients and its leadership while it cannot be removed.
        if needs_drain && let Some(why) = missing_quorum(&status, node, progress).await {
            let state = format!(
                "{} (node {}) cannot be removed yet: {why}",
                node.name, node.id
            );
            progress.wait(state).await?;
            continue;
        }
        // Transfer leadership first, so that the removal does not cause an election timeout.
        if status.leader == node.id {
            let to = sorted_members(&status)
                .into_iter()
                .find(|other| other.id != node.id && other.voter && other.reachable);
            let transferred = cluster.transfer_leader(to.map(|to| to.id)).await;
            let state = match transferred {
                Ok(to) => format!("node {to} is now the leader"),
                Err(error) => format!("{} cannot transfer leadership yet: {error}", node.name),
            };
            progress.wait(state).await?;
            continue;
        }
        if needs_drain {
            needs_drain = false;
            *drained = drain(&status, node, delay, progress).await;
            // This command may be one of its clients.
            cluster.disconnect().await;
            continue;
        }
        match cluster.remove(node.id, false).await {
            Ok(_) => return Ok(()),
            Err(error) => match Code::of(&error) {
                Code::NotFound => return Ok(()),
                // Succeeds when enough of the remaining voters are back.
                Code::Conflict | Code::Unavailable => {
                    progress
                        .wait(format!(
                            "{} (node {}) cannot be removed yet: {error}",
                            node.name, node.id
                        ))
                        .await?;
                }
                Code::Failed | Code::Usage | Code::Unhealthy => return Err(error.into()),
            },
        }
    }
}

/// Returns the node to promote before `leaving` can be removed: the first reachable other node, if
/// none of the others is a voter.
fn successor(status: &StatusReply, leaving: u64) -> Option<Node> {
    let mut others = sorted_members(status)
        .into_iter()
        .filter(|node| node.id != leaving);
    if others.clone().any(|node| node.voter) {
        None
    } else {
        others.find(|node| node.reachable)
    }
}

fn print_instructions(status: &StatusReply, desired: usize) {
    let members = sorted_members(status);
    let seeds: Vec<&str> = members.iter().map(|node| node.address.as_str()).collect();
    eprintln!(
        "The cluster has {} of {desired} nodes. Start {} more with empty data directories:\n  \
         Kubernetes  helm upgrade --set replicaCount={desired} (for manifests, see the Kubernetes guide)\n  \
         elsewhere   annals serve --data DIR --listen IP:PORT --node-address HOST:PORT --join {}",
        members.len(),
        desired - members.len(),
        seeds.join(",")
    );
    let max = status.voters_max as usize;
    if desired > max {
        eprintln!("Only {max} nodes vote (`voters_max`); the others remain learners.");
    }
}

async fn wait_for(
    cluster: &Cluster,
    desired: usize,
    progress: &mut ChangeProgress,
) -> Result<(), Failure> {
    loop {
        let status = progress.status(cluster).await?;
        let members = sorted_members(&status);
        let voters = members.iter().filter(|node| node.voter).count();
        let target_voters = desired.min(status.voters_max as usize);
        if members.len() >= desired && voters >= target_voters {
            return Ok(());
        }
        let learners: Vec<&str> = members
            .iter()
            .filter(|node| !node.voter)
            .map(|node| node.name.as_str())
            .collect();
        let catching_up = if learners.is_empty() {
            String::new()
        } else {
            format!("; catching up: {}", learners.join(", "))
        };
        progress
            .wait(format!(
                "{} of {desired} nodes have joined, {voters} are voters{catching_up}",
                members.len()
            ))
            .await?;
    }
}

/// Returns all nodes except replicas, in the natural order of their names: `annals-9` before
/// `annals-10`.
fn sorted_members(status: &StatusReply) -> Vec<Node> {
    let mut members: Vec<Node> = status
        .nodes
        .iter()
        .filter(|node| !node.replica)
        .cloned()
        .collect();
    members.sort_by_cached_key(|node| {
        let (prefix, ordinal) = ordinal(&node.name);
        (prefix.to_owned(), ordinal, node.id)
    });
    members
}

/// Splits a name into its prefix and the number at its end.
fn ordinal(name: &str) -> (&str, Option<u64>) {
    // A domain may follow the number.
    let label = name.split_once('.').map_or(name, |(label, _)| label);
    if name.parse::<std::net::IpAddr>().is_ok() {
        return (name, None);
    }
    let prefix = label.trim_end_matches(|c: char| c.is_ascii_digit());
    (
        prefix,
        label
            .get(prefix.len()..)
            .and_then(|digits| digits.parse().ok()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_by_ordinal_not_alphabetically() {
        let names = [
            "annals-10",
            "annals-2",
            "annals-9.annals-headless.default.svc",
            "annals-0",
            "10.0.0.7",
            "annals",
        ];
        let node = |(id, name): (usize, &&str)| Node {
            id: id as u64,
            name: (*name).to_owned(),
            ..Node::default()
        };
        let mut nodes: Vec<Node> = names.iter().enumerate().map(node).collect();
        nodes.push(Node {
            id: 50,
            name: "annals-99".into(),
            replica: true,
            ..Node::default()
        });
        let status = StatusReply {
            nodes,
            ..StatusReply::default()
        };
        let sorted: Vec<String> = sorted_members(&status)
            .into_iter()
            .map(|node| node.name)
            .collect();
        assert_eq!(
            sorted,
            [
                "10.0.0.7",
                "annals",
                "annals-0",
                "annals-2",
                "annals-9.annals-headless.default.svc",
                "annals-10"
            ]
        );
    }

    #[test]
    fn a_remaining_node_is_promoted_before_the_last_voter_leaves() {
        let node = |id: u64, voter| Node {
            id,
            name: format!("annals-{id}"),
            voter,
            reachable: id != 1,
            ..Node::default()
        };
        let status = |voters: &[u64]| StatusReply {
            nodes: (0..4).map(|id| node(id, voters.contains(&id))).collect(),
            ..StatusReply::default()
        };
        let successor_of =
            |leaving, voters: &[u64]| successor(&status(voters), leaving).map(|node| node.id);
        assert_eq!(successor_of(3, &[3]), Some(0));
        assert_eq!(
            successor_of(0, &[0]),
            Some(2),
            "an unreachable node is not promoted"
        );
        assert_eq!(
            (successor_of(3, &[0, 3]), successor_of(3, &[0])),
            (None, None)
        );
    }

    #[test]
    fn nodes_with_the_same_name_leave_newest_first() {
        let node = |id| Node {
            id,
            name: "127.0.0.1".to_owned(),
            ..Node::default()
        };
        let status = StatusReply {
            nodes: vec![node(7), node(2), node(3)],
            ..StatusReply::default()
        };
        assert_eq!(
            sorted_members(&status)
                .iter()
                .map(|node| node.id)
                .collect::<Vec<_>>(),
            [2, 3, 7]
        );
    }
}
