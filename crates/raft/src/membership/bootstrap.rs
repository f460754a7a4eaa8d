//! Forms a new cluster, exactly once.
//!
//! If two nodes each form a cluster, the two can never be merged. Bootstrap therefore requires a
//! list of all initial members that is identical on all of them
//! ([`crate::membership::bootstrap_list`]), and all of them must be reachable and empty at the same
//! time. The operator configures the list, or the nodes discover it through seeds
//! ([`crate::membership::join`]). The node whose address sorts first coordinates:
//!
//! 1. *Probe* all nodes. Each must be reachable, have the same list, and be empty or already
//!    adopted into the cluster that this coordinator started.
//! 2. Freeze the list and take an identity. Node ids are the positions in the sorted list. From
//!    here on these nodes cannot form any other cluster.
//! 3. *Adopt* the others. Each freezes the list, if it is still the same, and writes its identity
//!    before it responds.
//! 4. Initialize the log with all of them as voters.
//!
//! Whichever node then leads writes the first event ([`record_version`]), so that does not depend on the coordinator.
//!
//! Every step is idempotent, so bootstrap resumes after a crash at any point. A coordinator that is
//! wiped after it adopted others does not start over, because they already belong to a cluster.
//!
//! The nodes of a list may all have lost their disks while their cluster has other members. Those
//! members send them requests, and a node that has received one forms no cluster. A list of one
//! node would succeed immediately, so that node first listens for such requests. If they arrive
//! only later, [`crate::membership::second_cluster`] stops it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annals_core::cluster_version::ClusterVersion;
use annals_proto::annals::internal::v1 as pb;
use uuid::Uuid;

use crate::leadership::task::{LeaderTask, Leadership};
use crate::membership::bootstrap_list::joined;
use crate::node::Node;
use crate::types::NodeInfo;

const RETRY_DELAY: Duration = Duration::from_millis(300);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit of one attempt to record the version of a new cluster.
const RAISE_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of one attempt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// The cluster exists.
    Done,
    /// The cluster cannot be formed yet, for this reason.
    Wait(String),
}

/// Forms the cluster of the bootstrap list if this node is the coordinator. Returns when nothing is
/// left to do.
pub(crate) async fn run(node: Node) {
    let list = node.founders().list();
    if list.first() != Some(&node.config().address) {
        // Another node coordinates, and this one only waits to be adopted.
        return;
    }
    let stopping = node.stopping().clone();
    let mut logged = String::new();
    loop {
        match attempt(&node, &list).await {
            Attempt::Done => return,
            Attempt::Wait(why) => {
                if why != logged {
                    *node.inner.join_state.lock() =
                        Some(format!("waiting to form the cluster: {why}"));
                    tracing::info!(%why, "waiting to form the cluster");
                    logged = why;
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(RETRY_DELAY) => {}
            () = stopping.cancelled() => return,
        }
    }
}

/// Makes one attempt to form the cluster, as the coordinator.
pub(crate) async fn attempt(node: &Node, list: &[String]) -> Attempt {
    if node.is_initialized().await {
        return Attempt::Done;
    }

    // A single empty node first listens for requests from an existing cluster.
    if list.len() == 1 && node.identity().is_none() && node.addressed_as().is_none() {
        tokio::time::sleep(node.config().heartbeat * node.config().bootstrap_wait_heartbeats).await;
    }
    if node.identity().is_some() && !node.founders().is_written() {
        // An existing cluster has adopted this node.
        return Attempt::Done;
    }

    // Probe all nodes, and check that they may form a cluster together.
    let mut probes = Vec::new();
    for address in list {
        let probe = if *address == node.config().address {
            node.probe()
        } else {
            match probe(node, address).await {
                Ok(probe) => probe,
                Err(why) => {
                    return Attempt::Wait(format!(
                        "the node at {address} cannot be reached: {why}"
                    ));
                }
            }
        };
        probes.push(probe);
    }
    if let Err(why) = check_can_form(list, &probes) {
        return Attempt::Wait(why);
    }
    if let Some(why) = node.lost_disk_reason() {
        return Attempt::Wait(why);
    }

    // Adopt all nodes, this one first. A resumed attempt keeps its cluster id.
    let cluster = match node.identity() {
        Some(identity) => identity.cluster,
        None => Uuid::new_v4(),
    };
    let mut members = BTreeMap::new();
    for ((id, address), probe) in (1..).zip(list).zip(probes) {
        let incarnation = if *address == node.config().address {
            node.adopt(cluster, id, address, list).await
        } else {
            adopt(node, address, cluster, id, list).await
        };
        match incarnation {
            Ok(incarnation) => {
                let incarnation = *incarnation.as_bytes();
                let info = NodeInfo {
                    address: address.clone(),
                    incarnation,
                    name: probe.name,
                    ..NodeInfo::default()
                };
                members.insert(id, info)
            }
            Err(why) => {
                return Attempt::Wait(format!("the node at {address} could not be adopted: {why}"));
            }
        };
    }

    // Initialize the log with all of them as voters.
    match node.initialize(members).await {
        Ok(()) => {
            tracing::info!(%cluster, members = list.len(), "the cluster is formed");
            Attempt::Done
        }
        Err(why) => Attempt::Wait(why),
    }
}

/// Writes the first event of a new cluster, which records its version, until the node stops.
pub(crate) async fn record_version(node: Node) {
    let task = LeaderTask {
        name: "cluster version",
        stop: node.stopping().clone(),
        drained: None,
    };
    let record = |leadership: Leadership| {
        let node = node.clone();
        async move {
            let Some(running) = node.running() else {
                return Ok(());
            };
            if !running.is_log_empty() {
                return Ok(());
            }
            let recording = running.record_version(Instant::now() + RAISE_TIMEOUT);
            let result = leadership.stop.run_until_cancelled(recording).await;
            result.unwrap_or(Ok(()))
        }
    };
    task.run(node.watch_status(), record).await;
}

/// Checks that these nodes, the coordinator first, may form a cluster together.
fn check_can_form(list: &[String], probes: &[pb::ProbeReply]) -> Result<(), String> {
    for (address, probe) in list.iter().zip(probes) {
        if probe.cluster_version < u32::from(ClusterVersion::OLDEST.get()) {
            return Err(format!(
                "{address} runs annals {}, whose formats this release does not read: upgrade it first",
                probe.version
            ));
        }
    }

    let coordinator = &probes[0];
    for ((id, address), probe) in (1..).zip(list).zip(probes) {
        if probe.address != *address {
            return Err(format!(
                "the node that responds at {address} has the address {}",
                probe.address
            ));
        }
        if probe.bootstrap != list {
            return Err(format!(
                "the node at {address} intends to form a cluster with {}, this one with {}",
                joined(&probe.bootstrap),
                joined(list)
            ));
        }
        let adopted_by_this =
            coordinator.has_identity && probe.cluster == coordinator.cluster && probe.node == id;
        if probe.has_identity && !adopted_by_this {
            return Err(format!(
                "the node at {address} already belongs to a cluster, as node {}: add this node to that cluster instead",
                probe.node
            ));
        }
        if probe.initialized {
            return Err(format!("the node at {address} already has a log"));
        }
    }
    Ok(())
}

pub(crate) async fn probe(node: &Node, address: &str) -> Result<pb::ProbeReply, String> {
    let mut client = node
        .channels()
        .coordination(address)
        .map_err(|status| status.to_string())?;
    match tokio::time::timeout(RESPONSE_TIMEOUT, client.probe(pb::ProbeRequest::default())).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("no response".into()),
    }
}

async fn adopt(
    node: &Node,
    address: &str,
    cluster: Uuid,
    id: u64,
    founders: &[String],
) -> Result<Uuid, String> {
    let mut client = node
        .channels()
        .coordination(address)
        .map_err(|status| status.to_string())?;
    let request = pb::AdoptRequest {
        cluster: cluster.as_bytes().to_vec().into(),
        node: id,
        address: address.to_owned(),
        founders: founders.to_vec(),
        cluster_version: ClusterVersion::OLDEST.get().into(),
    };
    match tokio::time::timeout(RESPONSE_TIMEOUT, client.adopt(request)).await {
        Ok(Ok(reply)) => {
            Uuid::from_slice(&reply.into_inner().incarnation).map_err(|error| error.to_string())
        }
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("no response".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> Vec<String> {
        ["a:1", "b:1", "c:1"].map(String::from).to_vec()
    }

    fn empty() -> pb::ProbeReply {
        pb::ProbeReply {
            bootstrap: list(),
            cluster_version: ClusterVersion::OLDEST.get().into(),
            ..Default::default()
        }
    }

    fn adopted(cluster: u8, node: u64) -> pb::ProbeReply {
        pb::ProbeReply {
            has_identity: true,
            cluster: vec![cluster; 16].into(),
            node,
            ..empty()
        }
    }

    /// Checks the probes of the nodes in the list. A probe without an address gets that of its node.
    fn check(mut probes: [pb::ProbeReply; 3]) -> Result<(), String> {
        for (probe, address) in probes.iter_mut().zip(list()) {
            if probe.address.is_empty() {
                probe.address = address;
            }
        }
        check_can_form(&list(), &probes)
    }

    #[test]
    fn a_newer_release_may_bootstrap_but_one_with_older_formats_may_not() {
        let supporting = |version: u16| pb::ProbeReply {
            cluster_version: version.into(),
            ..empty()
        };
        let next = ClusterVersion::NEWEST.next().get();
        assert_eq!(check([empty(), supporting(next), empty()]), Ok(()));
        for older in [0, ClusterVersion::OLDEST.get() - 1] {
            let why = check([empty(), supporting(older), empty()]).expect_err("too old");
            assert!(why.starts_with("b:1 runs annals"), "{why}");
        }
    }

    #[test]
    fn empty_nodes_with_the_same_list_may_bootstrap() {
        assert_eq!(check([empty(), empty(), empty()]), Ok(()));
    }

    #[test]
    fn an_interrupted_bootstrap_resumes() {
        assert_eq!(check([adopted(1, 1), adopted(1, 2), empty()]), Ok(()));
    }

    #[test]
    fn a_node_that_belongs_to_a_cluster_prevents_bootstrap() {
        // The coordinator's disk was wiped: the others remember.
        assert!(check([empty(), adopted(1, 2), adopted(1, 3)]).is_err());
        assert!(check([adopted(1, 1), adopted(2, 2), empty()]).is_err());
        assert!(check([adopted(1, 1), adopted(1, 3), empty()]).is_err());
    }

    #[test]
    fn an_address_that_leads_to_another_node_prevents_bootstrap() {
        let lost = pb::ProbeReply {
            address: "c:1".into(),
            ..empty()
        };
        let rejected = check([empty(), lost, empty()]).expect_err("b:1 is not c:1");
        assert_eq!(
            rejected,
            "the node that responds at b:1 has the address c:1"
        );
    }

    #[test]
    fn a_differing_list_or_a_log_prevents_bootstrap() {
        let other = pb::ProbeReply {
            bootstrap: vec!["a:1".into()],
            ..empty()
        };
        assert!(check([empty(), other, empty()]).is_err());
        let logged = pb::ProbeReply {
            initialized: true,
            ..adopted(1, 2)
        };
        assert!(check([adopted(1, 1), logged, empty()]).is_err());
    }
}
