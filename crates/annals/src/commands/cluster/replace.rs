//! `annals cluster replace`: replaces a node that has failed permanently.
//!
//! The pending replacement is recorded in the membership, so the cluster completes it automatically
//! once the new node has been added. This command only starts it and reports progress, so it is
//! safe to interrupt.

use std::time::{Duration, Instant};

use annals_client::Cluster;
use annals_proto::annals::v1::{Node, StatusReply};
use schemars::JsonSchema;
use serde::Serialize;

use super::progress::ChangeProgress;
use super::{names, status::lag};
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// A node may still count as reachable for this long after it has stopped.
const REACHABLE_GRACE: Duration = Duration::from_secs(10);

/// A node that has replaced another one.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replaced {
    /// Id of the new node.
    node: u64,
    /// Id of the old node.
    replaced: u64,
}

pub(super) async fn run(
    cluster: &Cluster,
    old: &str,
    with: &str,
    consent: &Consent,
    mut progress: ChangeProgress,
    format: Format,
) -> Result<(), Failure> {
    let before = progress.status(cluster).await?;
    let old = names::node(&before, old)?.clone();
    let what = format!(
        "this permanently replaces {} (node {}) and abandons the data on its disk",
        old.name, old.id
    );
    consent.ask(&what, &old.name)?;

    // Add the new node, retrying until it is up.
    let started = Instant::now();
    let new = loop {
        let error = match cluster.replace(old.id, with).await {
            Ok(new) => break new,
            // The new node may only just be starting.
            Err(error) if Code::of(&error) == Code::Unavailable => error,
            Err(error) => return Err(error.into()),
        };
        let status = progress.status(cluster).await?;
        if started.elapsed() > REACHABLE_GRACE && blocks_replacement(&status, &old, with) {
            let name = &old.name;
            let id = old.id;
            let error = anyhow::anyhow!(
                "{name} (node {id}) is still running: stop it before you replace it"
            );
            return Err(Failure::new(Code::Conflict, error));
        }
        progress
            .wait(format!(
                "{error}; start the new node at {with}, with an empty data directory"
            ))
            .await?;
    };

    // Wait until the cluster has swapped the nodes.
    loop {
        let status = progress.status(cluster).await?;
        if !status.nodes.iter().any(|node| node.id == old.id) {
            break;
        }
        progress.wait(state(&status, new, old.id)).await?;
    }
    match format {
        Format::Table => output::line(&format!(
            "node {new} at {with} has replaced {} (node {})",
            old.name, old.id
        )),
        Format::Json => output::json(&Replaced {
            node: new,
            replaced: old.id,
        }),
    }?;
    eprintln!(
        "note: if the old data directory still exists, delete it. The reports of erasures list it \
         until you confirm their row `node-files:{}`",
        old.id
    );
    Ok(())
}

/// Returns true if the leader can still reach the old node, at an address other than the new one.
/// The replacement cannot complete until that node is stopped.
fn blocks_replacement(status: &StatusReply, old: &Node, with: &str) -> bool {
    let is_running = |node: &Node| node.id == old.id && node.reachable && node.address != with;
    status.leader == status.node && status.nodes.iter().any(is_running)
}

fn state(status: &StatusReply, new: u64, old: u64) -> String {
    let learner = status.nodes.iter().find(|node| node.id == new);
    match learner.and_then(|node| lag(status, node)) {
        Some(0..=1_000) => {
            format!("node {new} has caught up and is about to replace node {old}")
        }
        Some(behind) => format!("node {new} is {behind} entries behind"),
        None => format!("node {new} is catching up"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_the_leader_can_reach_blocks_its_replacement() {
        let node = |id, reachable| Node {
            id,
            reachable,
            address: format!("node-{id}:2113"),
            ..Node::default()
        };
        let status = |responder, reachable| StatusReply {
            node: responder,
            leader: 1,
            nodes: vec![node(1, true), node(2, reachable)],
            ..StatusReply::default()
        };
        let old = node(2, true);
        assert!(blocks_replacement(&status(1, true), &old, "node-4:2113"));
        assert!(
            !blocks_replacement(&status(1, false), &old, "node-4:2113"),
            "it is gone"
        );
        assert!(
            !blocks_replacement(&status(1, true), &old, "node-2:2113"),
            "that is the new one"
        );
        assert!(
            !blocks_replacement(&status(3, true), &old, "node-4:2113"),
            "a follower does not know"
        );
    }
}
