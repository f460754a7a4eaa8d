//! Moves leadership to the voter with the highest priority.
//!
//! Each node has a priority that its operator sets, 0 by default. The leader polls the other voters
//! for theirs and transfers leadership to one with a higher priority.
//!
//! Priorities are only a preference. Elections ignore them, so any quorum can elect a leader, and
//! safety does not depend on them. Leadership is never transferred to a voter that lags, does not
//! respond or has an equal priority, so it does not move back and forth.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use annals_proto::annals::internal::v1 as pb;

use crate::leadership::task::{LeaderTask, Leadership};
use crate::node::Node;
use crate::status::Member;

/// How often the leader polls the voters.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long a voter may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The most entries by which a voter may lag and still take over.
const LAG: u64 = 100;

/// The timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// Transfers leadership whenever this node leads and another should. Runs until the node stops.
pub(crate) async fn run(node: Node) {
    let task = LeaderTask {
        name: "priorities",
        stop: node.stopping().clone(),
        drained: None,
    };
    task.run(node.watch_status(), |leadership| {
        prefer(node.clone(), leadership)
    })
    .await;
}

async fn prefer(node: Node, leadership: Leadership) -> Result<(), Infallible> {
    let mut priorities = node.watch_priority();
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = priorities.changed() => {}
            () = leadership.stop.cancelled() => return Ok(()),
        }
        let own = *priorities.borrow_and_update();
        let Some((to, priority)) = preferred(&node, own).await else {
            continue;
        };
        match node.step_down(to, Instant::now() + TRANSFER_TIMEOUT).await {
            Ok(false) => {}
            Ok(true) => tracing::info!(
                to,
                priority,
                own,
                "transferred leadership to a node with a higher priority"
            ),
            Err(error) => {
                tracing::warn!(to, priority, own, %error, "failed to transfer leadership")
            }
        }
    }
}

/// Returns the id and priority of the voter that should lead instead of this node.
async fn preferred(node: &Node, own: i32) -> Option<(u64, i32)> {
    let status = node.status();
    let cluster = status.cluster?;
    let could_lead = |member: &&Member| {
        let caught_up = member
            .matched
            .is_some_and(|matched| matched + LAG >= status.last_log);
        member.id != status.node && member.voter && member.reachable && caught_up
    };
    let mut best = None;
    for member in status.members.iter().filter(could_lead) {
        let Ok(mut client) = node.channels().coordination(&member.address) else {
            continue;
        };
        let Ok(Ok(reply)) =
            tokio::time::timeout(RESPONSE_TIMEOUT, client.probe(pb::ProbeRequest::default())).await
        else {
            continue;
        };
        let reply = reply.into_inner();

        // Another node may have the address by now.
        let is_same_node = reply.cluster[..] == cluster.as_bytes()[..] && reply.node == member.id;
        let best_priority = best.map_or(own, |(_, priority)| priority);
        if is_same_node && reply.priority > best_priority {
            best = Some((member.id, reply.priority));
        }
    }
    best
}
