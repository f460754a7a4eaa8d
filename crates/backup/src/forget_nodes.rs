//! Records in `$system` that the data directories of former nodes were deleted, so that the reports of erasures
//! can be completed.
//!
//! As for [backups](crate::forget), the record is an administrator's statement, and nothing checks it.

use std::collections::BTreeSet;

use annals_client::{Client, Expected, NewEvent};
pub use annals_core::former_nodes::NodeKey;
use annals_core::former_nodes::{DATA_DELETED_TYPE, FormerNodes};
use annals_core::system_streams::names;
use uuid::Uuid;

use crate::error::Error;
use crate::history;

/// The former nodes to forget.
#[derive(Clone, Debug)]
pub enum Selection {
    /// The single nodes that were not forgotten yet. A cluster that a restore has left behind must be named,
    /// so that a routine cleanup does not cover it.
    All,
    /// All that have left the cluster with this id, or that a restore or a recovery has left behind in it.
    OfCluster(Uuid),
    /// Those with these ids.
    Ids {
        /// The cluster of which they were members; the current one if `None`.
        cluster: Option<Uuid>,
        /// The ids.
        ids: BTreeSet<u64>,
    },
}

/// A failure of [`forget_nodes`].
#[derive(Debug, thiserror::Error)]
pub enum ForgetError {
    /// The node with this id has not left the cluster.
    #[error("node {0} is a member: remove or replace it first. Nothing was done")]
    Member(u64),
    /// A node is unknown ([`Error::NotFound`]), or a request has failed.
    #[error(transparent)]
    Other(#[from] Error),
}

/// Records the deletion for all selected nodes, or for none. Returns them.
///
/// # Errors
/// [`ForgetError`].
pub async fn forget_nodes(
    client: &Client,
    selection: &Selection,
) -> Result<Vec<NodeKey>, ForgetError> {
    let (former, revision) = read_former_nodes(client).await?;
    let (current_cluster, members) = read_membership(client).await?;
    let is_member = |key: &NodeKey| key.cluster == current_cluster && members.contains(&key.node);

    // Choose the nodes.
    let mut keys = Vec::new();
    match selection {
        Selection::All => {
            for (key, node) in &former.nodes {
                let is_single = key.node != NodeKey::WHOLE_CLUSTER;
                if is_single && node.deletion.is_none() && !is_member(key) {
                    keys.push(*key);
                }
            }
        }
        Selection::OfCluster(cluster) => {
            keys.extend(
                former
                    .nodes
                    .keys()
                    .filter(|key| key.cluster == *cluster && !is_member(key)),
            );
            if keys.is_empty() {
                let message =
                    format!("there is no record of former nodes of the cluster {cluster}");
                return Err(Error::NotFound(message).into());
            }
        }
        Selection::Ids { cluster, ids } => {
            let cluster = cluster.unwrap_or(current_cluster);
            for &node in ids {
                let key = NodeKey { cluster, node };
                if is_member(&key) {
                    return Err(ForgetError::Member(node));
                }
                if !former.nodes.contains_key(&key) {
                    let message = format!(
                        "there is no record that a node {node} has left the cluster {cluster}. Nothing was done"
                    );
                    return Err(Error::NotFound(message).into());
                }
                keys.push(key);
            }
        }
    }
    if keys.is_empty() {
        return Ok(keys);
    }
    let revision = revision.expect("a former node has a record");

    // The expected revision rejects the statement if another removal was recorded since the read.
    let mut events = Vec::with_capacity(keys.len());
    for key in &keys {
        let data = serde_json::to_vec(key).expect("a plain struct is always JSON");
        events.push(NewEvent::new(DATA_DELETED_TYPE, true, data));
    }
    let appended = client.append(names::RECOVERIES, Expected::Exactly(revision), events);
    appended.await.map_err(Error::from)?;
    Ok(keys)
}

/// Reads `$system`. Also returns its last revision, if it has events.
async fn read_former_nodes(client: &Client) -> Result<(FormerNodes, Option<u64>), Error> {
    let mut former = FormerNodes::default();
    let mut revision = None;
    history::for_each_event(&client.linearizable(), names::RECOVERIES, |event| {
        // An invalid record names no node. The reports of erasures show that there is one.
        let _ = former.add(
            event.position,
            &event.event_type,
            &event.data,
            event.created_by.as_deref(),
        );
        revision = Some(event.revision);
    })
    .await?;
    Ok((former, revision))
}

/// Returns the id of the cluster, and those of its members.
async fn read_membership(client: &Client) -> Result<(Uuid, Vec<u64>), Error> {
    let status = client.cluster().status().await?;
    let no_cluster = annals_client::Error::Protocol("the status has no cluster id");
    let cluster = Uuid::parse_str(&status.cluster).map_err(|_| no_cluster)?;
    let members = status.nodes.iter().map(|node| node.id).collect();
    Ok((cluster, members))
}
