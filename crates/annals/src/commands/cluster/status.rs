//! `annals cluster show`.

use std::time::Duration;

use annals_proto::annals::v1::node::Role;
use annals_proto::annals::v1::{Node, StatusReply};
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::node::{Lease, lease_text};
use crate::duration;
use crate::output::{self, Format};

pub(super) fn print(status: &StatusReply, format: Format) -> std::io::Result<()> {
    match format {
        Format::Json => output::json(&Status::from(status)),
        Format::Table => table(status),
    }
}

/// Returns a node's replication lag in log entries, if the responding node knows it.
pub(super) fn lag(status: &StatusReply, node: &Node) -> Option<u64> {
    match node.matched_index {
        Some(matched) => Some(status.last_log_index.saturating_sub(matched)),
        None => Some(status.committed_index.saturating_sub(node.applied_index?)),
    }
}

fn role(node: &Node) -> &'static str {
    match node.role() {
        Role::Unspecified => "unknown",
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Learner if node.replica => "replica",
        Role::Learner => "learner",
        Role::Candidate => "candidate",
    }
}

/// A cluster, as seen by one of its nodes.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Status {
    /// Id of the cluster; empty if the responding node has not joined one yet.
    cluster: String,
    /// Id of the responding node.
    node: u64,
    /// Release that the responding node runs.
    version: String,
    /// Current Raft term.
    term: u64,
    /// Id of the leader; null if none is known.
    leader: Option<u64>,
    /// Position of the latest event that this node has applied; 0 if there is none.
    tail: u64,
    /// The index of the last entry of this node's log.
    last_log_index: u64,
    /// The index of the last entry known to be on a majority of the voters.
    committed_index: u64,
    /// The index of the last entry that this node has applied.
    applied_index: u64,
    /// The index of the last entry that this node has flushed to its state files.
    durable_index: u64,
    /// Index of the last entry in this node's snapshot; 0 if there is none.
    snapshot_index: u64,
    /// Index of the last entry that was removed from this node's log; 0 if there is none.
    purged_index: u64,
    /// Maximum number of voters. Learners are promoted automatically up to this number.
    voters_max: u32,
    /// The cluster version.
    cluster_version: u32,
    /// The maintenance lease; null if no node holds it.
    lease: Option<Lease>,
    /// The members.
    nodes: Vec<Member>,
}

/// A member of a cluster.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    /// Id of the node. Ids are never reused.
    id: u64,
    /// Name of the node.
    name: String,
    /// Address for clients and peers, HOST:PORT.
    address: String,
    /// Role of the node.
    #[schemars(extend("enum" = ["leader", "follower", "learner", "replica", "candidate", "unknown"]))]
    role: &'static str,
    /// True if it votes.
    voter: bool,
    /// True if it is a read replica, which never votes.
    replica: bool,
    /// Id of the member that it is about to replace.
    replaces: Option<u64>,
    /// Index of the last log entry that it is known to have; only the leader knows it.
    matched_index: Option<u64>,
    /// Index of the last entry that it has applied, as last reported.
    applied_index: Option<u64>,
    /// Replication lag in log entries; null if the responding node does not know it.
    lag: Option<u64>,
    /// True if the responding node is in contact with it. Only the leader is in contact with all
    /// nodes.
    reachable: bool,
    /// Release that it runs, as last reported.
    version: Option<String>,
    /// Free bytes on the disk with its data, as last reported.
    disk_free_bytes: Option<u64>,
    /// True if it rejects appends as leader because its disk is nearly full (ANN-2010); null if it
    /// has not reported recently.
    rejects_appends: Option<bool>,
    /// Seconds for which a drain or a stop hook has been waiting on it, as last reported; 0 if none
    /// is waiting.
    drain_waiting_seconds: u64,
}

impl Member {
    fn of(status: &StatusReply, node: &Node) -> Self {
        Member {
            id: node.id,
            name: node.name.clone(),
            address: node.address.clone(),
            role: role(node),
            voter: node.voter,
            replica: node.replica,
            replaces: (node.replaces != 0).then_some(node.replaces),
            matched_index: node.matched_index,
            applied_index: node.applied_index,
            lag: lag(status, node),
            reachable: node.reachable,
            version: (!node.version.is_empty()).then(|| node.version.clone()),
            disk_free_bytes: node.disk.map(|disk| disk.free_bytes),
            rejects_appends: node.disk.map(|disk| disk.rejects_appends),
            drain_waiting_seconds: node.drain_waiting_seconds,
        }
    }
}

impl From<&StatusReply> for Status {
    fn from(status: &StatusReply) -> Self {
        Status {
            cluster: status.cluster.clone(),
            node: status.node,
            version: status.version.clone(),
            term: status.term,
            leader: (status.leader != 0).then_some(status.leader),
            tail: status.tail,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            durable_index: status.durable_index,
            snapshot_index: status.snapshot_index,
            purged_index: status.purged_index,
            voters_max: status.voters_max,
            cluster_version: status.cluster_version,
            lease: status.lease.as_ref().map(Lease::from),
            nodes: status
                .nodes
                .iter()
                .map(|node| Member::of(status, node))
                .collect(),
        }
    }
}

fn table(status: &StatusReply) -> std::io::Result<()> {
    let named = |id: u64| {
        let node = status.nodes.iter().find(|node| node.id == id);
        node.map_or_else(
            || format!("node {id}"),
            |node| format!("{} (node {id})", node.name),
        )
    };
    let leader = if status.leader == 0 {
        "none".to_owned()
    } else {
        named(status.leader)
    };
    let cluster = if status.cluster.is_empty() {
        "none: this node has not joined a cluster yet"
    } else {
        &status.cluster
    };
    output::line(&format!("cluster   {cluster}"))?;
    output::line(&format!("leader    {leader}, term {}", status.term))?;
    if let Some(lease) = &status.lease {
        output::line(&format!("lease      {}", lease_text(lease)))?;
    }
    output::line(&format!(
        "server    node {} (annals {}): latest event {}, log {} committed {} applied {} flushed {}",
        status.node,
        status.version,
        status.tail,
        status.last_log_index,
        status.committed_index,
        status.applied_index,
        status.durable_index
    ))?;

    // Call out mixed releases and full disks, which are easy to miss in the table.
    let mut versions: Vec<&str> = status
        .nodes
        .iter()
        .map(|node| node.version.as_str())
        .collect();
    versions.retain(|version| !version.is_empty());
    versions.sort_unstable();
    versions.dedup();
    if versions.len() > 1 {
        output::line(&format!("versions  DIFFER: {}", versions.join(", ")))?;
    }
    for (node, disk) in status
        .nodes
        .iter()
        .filter_map(|node| Some((node, node.disk?)))
    {
        if disk.rejects_appends {
            let free = gib(disk.free_bytes);
            let name = named(node.id);
            output::line(&format!(
                "disk      NEARLY FULL: {name} has {free} left and rejects appends (ANN-2010)"
            ))?;
        }
    }
    for node in &status.nodes {
        if node.drain_waiting_seconds > 0 {
            let waited = duration::text(Duration::from_secs(node.drain_waiting_seconds));
            let name = named(node.id);
            output::line(&format!(
                "drain     WAITING: {name} has waited {waited} for its turn to stop; its log says why"
            ))?;
        }
    }
    output::line("")?;
    let is_leader = status.leader == status.node;
    let rows = status.nodes.iter().map(|node| {
        // Only the leader is in contact with all nodes.
        let reachable = match (node.reachable, is_leader) {
            (true, _) => "yes",
            (false, true) => "NO",
            (false, false) => "?",
        };
        let role = match node.replaces {
            0 => role(node).to_owned(),
            old => format!("{}, replacing node {old}", role(node)),
        };
        vec![
            node.id.to_string(),
            node.name.clone(),
            node.address.clone(),
            role,
            if node.voter { "yes" } else { "no" }.to_owned(),
            reachable.to_owned(),
            lag(status, node).map_or_else(|| "?".to_owned(), |lag| lag.to_string()),
            node.disk
                .map_or_else(|| "?".to_owned(), |disk| gib(disk.free_bytes)),
            if node.version.is_empty() {
                "?".to_owned()
            } else {
                node.version.clone()
            },
        ]
    });
    output::table(
        &[
            "NODE",
            "NAME",
            "ADDRESS",
            "ROLE",
            "VOTER",
            "REACHABLE",
            "LAG",
            "DISK FREE",
            "VERSION",
        ],
        rows.collect(),
    )
}

#[expect(clippy::cast_precision_loss, reason = "printed with one digit")]
fn gib(bytes: u64) -> String {
    format!("{:.1} GiB", bytes as f64 / 1024.0 / 1024.0 / 1024.0)
}
