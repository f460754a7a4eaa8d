//! Explains why there is no leader: an election is in progress, or too few voters are up.

use std::time::Duration;

use annals_client::Settings;
use annals_proto::annals::v1::{Node, StatusReply};
use futures::future::join_all;

use crate::commands::member;

/// Timeout for a node's status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests every member's status and explains why there is no leader. Returns `None` if there is a
/// leader, or if the responding node has not joined a cluster. A node that cannot be elected keeps
/// reporting the last leader, so that leader is probed first.
pub(super) async fn describe(settings: &Settings, status: &StatusReply) -> Option<String> {
    if status.cluster.is_empty() {
        return None;
    }
    if let Some(leader) = status.nodes.iter().find(|node| node.id == status.leader)
        && status_of(settings, status, leader).await.is_some()
    {
        return None;
    }
    let probes = status
        .nodes
        .iter()
        .map(|node| status_of(settings, status, node));
    let responses = join_all(probes).await;

    // A removed node never learns of another leader.
    let has_moved_on = |other: &StatusReply| {
        other.leader != 0
            && other.term >= status.term
            && other.nodes.iter().all(|node| node.id != status.node)
    };
    if responses.iter().flatten().any(has_moved_on) {
        return Some(format!(
            "node {} was removed from its cluster: connect to another node",
            status.node
        ));
    }
    let members = status
        .nodes
        .iter()
        .zip(responses.iter().map(Option::is_some));
    Some(text(&members.collect::<Vec<_>>()))
}

/// Returns a member's own status, or `None` if it does not respond.
async fn status_of(settings: &Settings, known: &StatusReply, node: &Node) -> Option<StatusReply> {
    if node.id == known.node {
        return Some(known.clone());
    }
    let connecting = member::connect(settings, known, node);
    let connected = tokio::time::timeout(STATUS_TIMEOUT, connecting)
        .await
        .ok()?;
    Some(connected.ok()?.status)
}

/// Each entry of `members` is a node and whether it responded.
fn text(members: &[(&Node, bool)]) -> String {
    let voters = members.iter().filter(|(node, _)| node.voter).count();
    let present = members
        .iter()
        .filter(|(node, responds)| node.voter && *responds)
        .count();
    let needed = voters / 2 + 1;
    if present < needed {
        return format!(
            "no leader: {present} of {voters} voters respond, and an election needs {needed}"
        );
    }
    let responding = members.iter().filter(|(_, responds)| *responds).count();
    format!(
        "no leader yet: an election is in progress, {responding} of {} nodes respond",
        members.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_is_in_progress_only_if_it_can_succeed() {
        let voter = Node {
            voter: true,
            ..Node::default()
        };
        let replica = Node::default();
        let of = |responds: [bool; 4]| {
            text(
                &[&voter, &voter, &voter, &replica]
                    .into_iter()
                    .zip(responds)
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(
            of([true, true, false, true]),
            "no leader yet: an election is in progress, 3 of 4 nodes respond"
        );
        assert_eq!(
            of([true, false, false, true]),
            "no leader: 1 of 3 voters respond, and an election needs 2"
        );
    }
}
