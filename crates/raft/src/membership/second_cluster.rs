//! Stops a node that has founded a second cluster in the place of a member of an existing one.
//!
//! A node that lost its disk is indistinguishable from a new one. If its bootstrap list names no
//! surviving member, and none of them contacts it in time ([`crate::membership::bootstrap`]), it
//! founds a cluster. Clients of the old cluster then reach two logs through one list of addresses.
//! The first request from the old cluster reveals this. The node stops, and its data directory is
//! marked so that a restart does not bring it back.
//!
//! Invariants
//! - Only founders stop. A node that joined or was restored got its identity from a running cluster
//!   or from an operator.
//! - The request must be meant for this node's own address. A request that arrives through a stale
//!   DNS record or a reused IP address names another address, and stops nothing.
//! - A cluster of several voters yields only to a leader. A forgotten node of a former cluster
//!   cannot win an election alone, so starting it does not stop production.

use tonic::metadata::MetadataMap;

use crate::identity;
use crate::node::Node;

/// The role that a request proves its sender to have in the sender's cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallerRole {
    /// The request carries entries or a heartbeat.
    Leader,
    /// Any other request between members.
    Member,
}

/// Stops this node permanently if the request shows that another cluster has a member at its
/// address. The request itself is rejected by the usual admission check.
pub(crate) fn stop_if_claimed(node: &Node, headers: &MetadataMap, caller: CallerRole) {
    let Some(running) = node.running() else {
        return;
    };
    let address = &node.config().address;
    let Some(cluster) = identity::sender_cluster(headers, address) else {
        return;
    };
    let Some(member) = identity::addressee(headers) else {
        return;
    };
    if cluster == running.identity.cluster {
        return;
    }

    // After a recovery it is the other cluster that has to stop.
    let is_founder = node.founders().is_written() && node.former_clusters().is_empty();
    let is_only_voter = running
        .metrics()
        .membership_config
        .voter_ids()
        .all(|id| id == running.identity.node);
    if !is_founder || (caller == CallerRole::Member && !is_only_voter) {
        return;
    }

    let why = format!(
        "this node has started a second cluster, {own}, but cluster {cluster} addresses {address} \
         as its node {member}. If this node lost its disk, the events that it has acknowledged \
         since are missing in that cluster: follow \"A node that started a second cluster\" in \
         docs/guides/lifecycle.md. If cluster {cluster} is obsolete, stop its nodes, delete the \
         file {marker} and start this node again",
        own = running.identity.cluster,
        marker = node.config().data.join(identity::OUTDATED).display(),
    );
    node.inner.outdated.send_replace(Some(why));
}
