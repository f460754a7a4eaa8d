//! The rows of a report about nodes that have left the cluster. No scrub can reach their disks any more.
//!
//! The log does not show which events such a node has: even a later event may have been imported from it. So it
//! is listed in every report until it is forgotten, unless it had reported the scrub of that erasure.

use annals_core::erasure::{CopyKind, CopyState, CopyStatus};
use annals_core::former_nodes::{FormerNode, FormerNodes, NodeKey};
use annals_core::system_streams::names;
use annals_core::{Revision, StreamName};
use annals_log::Failure;
use annals_raft::Status;
use annals_store::Store;
use uuid::Uuid;

use crate::journal;
use crate::scrub;

/// The maximum number of former nodes that a report lists by name, of manual and of done ones each.
const LISTED_MAX: usize = 100;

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
                record.created_by(),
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
        let mut manual = Vec::new();
        let mut done = Vec::new();
        for (key, former) in &self.former.nodes {
            let name = self.name_of(*key, former);
            if has_scrubbed(*key) {
                done.push(row(name, CopyState::Done, scrub::DONE.to_owned()));
            } else if let Some(deletion) = &former.deletion {
                let detail = match &deletion.recorded_by {
                    Some(author) => format!("The data was recorded as deleted by {author}."),
                    None => "The data was recorded as deleted.".to_owned(),
                };
                done.push(row(name, CopyState::Done, detail));
            } else {
                manual.push(row(name, CopyState::Manual, self.instruction(*key)));
            }
        }

        let unlisted = manual.len().saturating_sub(LISTED_MAX);
        manual.truncate(LISTED_MAX);
        if unlisted > 0 {
            let detail = format!("{unlisted} more former nodes may have the content too.");
            manual.push(row(String::new(), CopyState::Manual, detail));
        }
        if self.is_incomplete {
            let detail = "The stream `$system` is tombstoned, or has events that cannot be read. Nodes that \
                          were removed may be missing from this report.";
            manual.push(row(String::new(), CopyState::Manual, detail.to_owned()));
        }
        done.truncate(LISTED_MAX);
        manual.extend(done);
        manual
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

    /// Returns what an operator has to do about a node that may have the content.
    fn instruction(&self, key: NodeKey) -> String {
        let NodeKey { cluster, node } = key;
        if node == NodeKey::WHOLE_CLUSTER {
            return format!(
                "The restore of this cluster found its backups. Its disks may have the content, and so may \
                 backups that are not listed here. Delete them, and then run `annals cluster forget --cluster {cluster}`."
            );
        }
        let mut command = format!("annals cluster forget {node}");
        if cluster != self.cluster {
            command.push_str(&format!(" --cluster {cluster}"));
        }
        format!(
            "It is no longer a member, and its files may have the content. Delete its data directory, \
             and then run `{command}`."
        )
    }
}

fn row(name: String, state: CopyState, detail: String) -> CopyStatus {
    CopyStatus::new(CopyKind::NodeFiles, name, state, detail)
}
