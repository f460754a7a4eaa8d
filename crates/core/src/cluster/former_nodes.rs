//! The nodes that have left a cluster with a copy of its data, as the events of `$system` record them.
//!
//! No erasure can reach the disk of such a node, so reports list it until an administrator confirms that its data
//! directory was deleted. No rule reads these events.
//!
//! # Invariants
//! - A removal is recorded before the membership changes, so no crash can lose the record. The node may
//!   therefore still be a member, and readers must compare with the membership.
//! - Node ids start again in a restored cluster, so a node is identified together with its cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Identifies a node across restores and recoveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeKey {
    /// The id of the cluster of which it was a member.
    pub cluster: Uuid,
    /// Its id in that cluster.
    pub node: u64,
}

impl NodeKey {
    /// In place of a node id: all nodes of a cluster from which this one was restored. A backup does not
    /// record the members of its cluster. Real ids start at 1.
    pub const WHOLE_CLUSTER: u64 = 0;
}

/// The data of the event that a restore appends for each cluster whose backups it has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// The id of that cluster.
    pub former_cluster: Uuid,
}

impl Restore {
    /// The type of the event.
    pub const TYPE: &str = "$clusterRestored";
}

/// The data of the event that the leader appends before it removes or replaces a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The member.
    #[serde(flatten)]
    pub key: NodeKey,
    /// Its name. Empty if it has none.
    pub name: String,
    /// Its `host:port`.
    pub address: String,
}

impl Removal {
    /// The type of the event.
    pub const TYPE: &str = "$nodeRemoval";

    /// Returns the data of the event.
    pub fn to_json(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("a plain struct is always JSON");
        json.into()
    }
}

/// The type of the event that `annals node recover` appends.
pub const RECOVERY_TYPE: &str = "$clusterRecovered";

/// The part of that event's data which names the nodes that were left behind.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Recovery {
    former_cluster: Uuid,
    members_given_up: Vec<u64>,
}

/// What is known about a node that has left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormerNode {
    /// The record of its removal. `None` if a recovery or a restore left it behind.
    pub removal: Option<Removal>,
    /// The position of the latest record that it has left.
    pub recorded_at: u64,
}

/// The result of reading `$system` from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormerNodes {
    /// The nodes. Those whose removal has not completed are included.
    pub nodes: BTreeMap<NodeKey, FormerNode>,
    /// The position of the earliest record of a restore.
    pub first_restore: Option<u64>,
}

impl FormerNodes {
    /// Adds the next event of `$system`. Events of other types are ignored.
    ///
    /// # Errors
    /// The event has one of the types of this module, but not its data.
    pub fn add(
        &mut self,
        position: u64,
        event_type: &str,
        data: &[u8],
    ) -> Result<(), serde_json::Error> {
        match event_type {
            Removal::TYPE => {
                let removal: Removal = annals_json::from_slice(data)?;
                let key = removal.key;
                let former = FormerNode {
                    removal: Some(removal),
                    recorded_at: position,
                };
                self.nodes.insert(key, former);
            }
            RECOVERY_TYPE => {
                let recovery: Recovery = annals_json::from_slice(data)?;
                let cluster = recovery.former_cluster;
                for node in recovery.members_given_up {
                    self.leave_behind(NodeKey { cluster, node }, position);
                }
            }
            Restore::TYPE => {
                let restore: Restore = annals_json::from_slice(data)?;
                let key = NodeKey {
                    cluster: restore.former_cluster,
                    node: NodeKey::WHOLE_CLUSTER,
                };
                self.leave_behind(key, position);
                self.first_restore.get_or_insert(position);
            }
            _ => {}
        }
        Ok(())
    }

    fn leave_behind(&mut self, key: NodeKey, position: u64) {
        self.nodes.entry(key).or_default().recorded_at = position;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const CLUSTER: Uuid = Uuid::from_u128(7);

    fn removal(node: u64) -> (&'static str, Value) {
        let data = json!({"cluster": CLUSTER, "node": node, "name": "n", "address": "a:1"});
        (Removal::TYPE, data)
    }

    /// Returns the id of each former node after these events, with the position of its latest record.
    fn former_nodes(events: &[(&str, Value)]) -> Vec<(u64, u64)> {
        let mut former = FormerNodes::default();
        for (position, (event_type, data)) in (1..).zip(events) {
            let added = former.add(position, event_type, data.to_string().as_bytes());
            added.expect("the event is valid");
        }
        let nodes = former.nodes.iter();
        nodes
            .map(|(key, node)| (key.node, node.recorded_at))
            .collect()
    }

    #[test]
    fn a_repeated_removal_replaces_the_earlier_one() {
        assert_eq!(former_nodes(&[removal(2), removal(2)]), [(2, 2)]);
    }

    #[test]
    fn a_recovery_leaves_nodes_behind() {
        let data = json!({"formerCluster": CLUSTER, "node": 1, "membersGivenUp": [2, 3]});
        assert_eq!(former_nodes(&[(RECOVERY_TYPE, data)]), [(2, 1), (3, 1)]);
    }
}
