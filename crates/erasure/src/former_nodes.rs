//! The rows of a report about nodes that have left the cluster. No scrub can reach their disks any more.
//!
//! The log does not show which events such a node has: even a later event may have been imported from it. So it
//! is listed in every report until its deletion is confirmed, unless it had reported the scrub of that erasure.

use annals_core::erasure::{CopyKind, CopyScope, CopyState, CopyStatus};
use annals_core::former_nodes::{FormerNode, FormerNodes, NodeKey};
use annals_core::system_streams::names;
use annals_core::{Revision, StreamName};
use annals_log::Failure;
use annals_raft::Status;
use annals_store::Store;
use uuid::Uuid;

use crate::journal;
use crate::scrub;

/// The nodes that are no longer members.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    /// The id of the current cluster.
    cluster: Uuid,
    former: FormerNodes,
    /// True if `$system` may lack records, because events were removed from it or it is tombstoned.
    is_incomplete: bool,
}

impl Departures {
    /// Reads `$system`. Blocking.
    pub(crate) fn read(store: &Store, status: &Status) -> Result<Departures, Failure> {
        let stream = StreamName::new(names::RECOVERIES)?;
        let mut former = FormerNodes::default();
        let mut is_incomplete = store.head(&stream)?.tombstoned;
        for revision in 0..journal::length(store, &stream)? {
            let Some(record) = store.record_at(&stream, Revision::saturating(revision))? else {
                is_incomplete = true;
                continue;
            };
            let added = former.add(
                record.position().get(),
                record.event_type(),
                record.data_slice(),
            );
            is_incomplete |= added.is_err();
        }

        // A removal may not have completed.
        let cluster = status.cluster.unwrap_or_default();
        for member in &status.members {
            let node = member.id;
            former.nodes.remove(&NodeKey { cluster, node });
        }
        Ok(Departures {
            cluster,
            former,
            is_incomplete,
        })
    }

    /// Returns the position at which this log first records a restore.
    pub(crate) fn first_restore(&self) -> Option<u64> {
        self.former.first_restore
    }

    /// Returns the rows for one erasure. `has_scrubbed` is true for a node that has reported its scrub.
    pub(crate) fn rows(&self, has_scrubbed: impl Fn(NodeKey) -> bool) -> Vec<CopyStatus> {
        let mut rows = Vec::new();
        for (key, former) in &self.former.nodes {
            let name = self.name_of(*key, former);
            let mut row = if has_scrubbed(*key) {
                CopyStatus::new(CopyKind::NodeFiles, name, CopyState::Done, scrub::DONE)
            } else {
                CopyStatus::new(
                    CopyKind::NodeFiles,
                    name,
                    CopyState::Manual,
                    instruction(*key),
                )
            };
            row.key = self.key_of(*key);

            // A confirmation before the latest record was premature, because the node was still a member.
            let identity = format!("{}/{}@{}", key.cluster, key.node, former.recorded_at);
            rows.push(row.scoped(CopyScope::Deleted(identity)));
        }

        if self.is_incomplete {
            let detail = "The stream `$system` is tombstoned, or has events that cannot be read. Nodes that \
                          were removed may be missing from this report.";
            let row = CopyStatus::new(CopyKind::NodeFiles, "", CopyState::Manual, detail);
            rows.push(row.keyed("unrecorded"));
        }
        rows
    }

    /// Returns the key of a node's row. That of a whole cluster has another prefix, so that a routine confirmation
    /// of all former nodes does not cover it.
    fn key_of(&self, key: NodeKey) -> String {
        let NodeKey { cluster, node } = key;
        let kind = CopyKind::NodeFiles.as_str();
        if node == NodeKey::WHOLE_CLUSTER {
            format!("former-cluster:{cluster}")
        } else if cluster == self.cluster {
            format!("{kind}:{node}")
        } else {
            format!("{kind}:{node}@{cluster}")
        }
    }

    fn name_of(&self, key: NodeKey, former: &FormerNode) -> String {
        let NodeKey { cluster, node } = key;
        let mut name = match &former.removal {
            _ if node == NodeKey::WHOLE_CLUSTER => "the nodes".to_owned(),
            Some(removal) => format!("node {node} ({})", removal.address),
            None => format!("node {node}"),
        };
        if cluster != self.cluster {
            name.push_str(&format!(" of the former cluster {cluster}"));
        }
        name
    }
}

/// Returns what an operator has to do about a node that may have the content.
fn instruction(key: NodeKey) -> &'static str {
    if key.node == NodeKey::WHOLE_CLUSTER {
        "The restore of this cluster found its backups. Its disks may have the content, and so may backups that are \
         not listed here. Delete them, and then confirm this row. That closes it in all reports, also in later ones."
    } else {
        "It is no longer a member, and its files may have the content. Delete its data directory, and then confirm \
         this row. That closes it in all reports, also in later ones."
    }
}

#[cfg(test)]
mod tests;
