//! Starts a node's participation in a cluster: everything that needs an identity.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::SnapshotPolicy;
use openraft::storage::StorageHelper;
use tokio::sync::{oneshot, watch};
use uuid::Uuid;

use crate::blocking;
use crate::config::Config;
use crate::error::OpenError;
use crate::identity::Identity;
use crate::identity::lineage::Lineage;
use crate::leadership::leader_loss;
use crate::membership::admin::NetworkPeers;
use crate::membership::announce::{self, Announcement};
use crate::membership::bootstrap;
use crate::network::acks::AckTracker;
use crate::network::peer::{Dialer, Network};
use crate::node::monitors::{watch_core, watch_outdated, watch_recovery, watch_removal};
use crate::node::running::{Parts, Running};
use crate::node::{Node, retention};
use crate::request::deadline::until;
use crate::request::proposer::Deps;
use crate::request::read_index::confirm_with_quorum;
use crate::state::machine::{Raft, StateMachine};
use crate::status::Phase;
use crate::types::Membership;

impl Node {
    /// Starts everything that needs an identity.
    #[inline(never)]
    pub(crate) fn participate(&self, identity: Identity) -> BoxFuture<'_, Result<(), OpenError>> {
        // Boxed, or every crate that opens a node would compile the start of consensus again.
        Box::pin(self.start_consensus(identity))
    }

    async fn start_consensus(&self, identity: Identity) -> Result<(), OpenError> {
        let inner = &self.inner;
        let config = &inner.config;
        let failed = |error: &dyn std::fmt::Display| OpenError::Raft(error.to_string());
        let removed = watch::Sender::new(false);

        // Open the state machine. Its snapshot must include the durable state.
        let machine = StateMachine::new(
            identity.node,
            inner.store.clone(),
            inner.log.clone(),
            config.observer.clone(),
            removed.clone(),
        )
        .map_err(|error| failed(&error))?;
        machine
            .bring_snapshot_up_to_date()
            .await
            .map_err(|error| failed(&error))?;
        inner
            .store
            .flush_sooner(retention::flush_offset(identity.node));

        // Before this node can vote, check its address and let its peers check its lineage.
        let membership = StorageHelper::new(&mut inner.log.clone(), &mut machine.clone())
            .get_membership()
            .await;
        let membership = membership
            .map_err(|error| failed(&error))?
            .effective()
            .membership()
            .clone();
        check_address(config, identity.node, &membership)?;
        if let Some(member) = membership.get_node(&identity.node)
            && !config.name.is_empty()
            && config.name != member.name
        {
            tracing::warn!(
                configured = %config.name,
                "node_name has no effect: a member keeps the name with which it joined, and a restored or \
                 recovered node is named after its host"
            );
        }
        self.address_book()
            .set_members(identity.cluster, &membership);
        let announcement = Announcement {
            identity,
            channels: inner.channels.clone(),
            memory: inner.memory.clone(),
        };
        let mut known = BTreeSet::new();
        announcement
            .greet_all(&membership, &mut known)
            .await
            .map_err(|why| self.rejected_as_outdated(why))?;

        // Start consensus.
        let dialer = Dialer {
            identity,
            address: config.address.clone(),
            channels: inner.channels.clone(),
            transfers: inner.transfers.clone(),
            observer: config.observer.clone(),
            removed: removed.clone(),
            outdated: inner.outdated.clone(),
            memory: inner.memory.clone(),
            acks: AckTracker::default(),
        };
        let parts = Parts {
            identity,
            config: raft_config(config, identity).map_err(|error| failed(&error))?,
            machine,
            network: Network::new(Arc::new(dialer)),
            peers: Arc::new(NetworkPeers {
                identity,
                channels: inner.channels.clone(),
            }),
            removed: removed.clone(),
            append_queue_bytes: config.append_queue_bytes,
            confirm_with_quorum: |raft| confirm_with_quorum(raft).boxed(),
        };
        let deps = |raft: Raft| Deps {
            raft,
            clock: inner.clock.clone(),
            observer: config.observer.clone(),
            disk: inner.disk.clone(),
            stopping: inner.stopping.clone(),
        };
        let running = Running::start(parts, deps, &inner.tasks)
            .await
            .map_err(|error| failed(&error))?;
        let raft = running.raft.clone();
        let is_founding = inner.log.is_pristine() && inner.founders.is_written();
        let phase = if is_founding {
            Phase::Bootstrapping
        } else {
            Phase::Recovering
        };
        inner.phase.send_replace(phase);
        if inner.running.set(running).is_err() {
            unreachable!("a node starts participating only once");
        }

        // Start the tasks that supervise it.
        let stop = inner.stopping.clone();
        let tasks = &inner.tasks;
        let broken = inner.broken_streams.subscribe();
        tasks.spawn(until(stop.clone(), watch_core(self.clone(), raft.clone())));
        tasks.spawn(until(stop.clone(), watch_recovery(self.clone(), raft)));
        tasks.spawn(until(
            stop.clone(),
            watch_removal(self.clone(), removed.subscribe()),
        ));
        tasks.spawn(until(stop.clone(), watch_outdated(self.clone())));
        tasks.spawn(bootstrap::record_version(self.clone()));
        tasks.spawn(until(stop.clone(), leader_loss::run(self.clone(), broken)));
        tasks.spawn(until(
            stop,
            announce::run(self.clone(), announcement, known),
        ));

        let running = inner.running.get().expect("it was set above");
        running
            .elect_if_alone()
            .await
            .map_err(|error| failed(&error))?;
        Ok(())
    }

    /// Takes an identity and starts to participate, as one of the `founders` of a cluster or, if
    /// that list is empty, as a new node of an existing one. Does nothing if the node already has
    /// this identity. Returns the data directory's incarnation.
    ///
    /// The adoption completes even if the caller stops waiting. Otherwise a request that times out
    /// could leave the node with an identity but without consensus, and its retry would succeed.
    ///
    /// # Errors
    /// A message that explains why the node was not adopted.
    pub(crate) async fn adopt(
        &self,
        cluster: Uuid,
        node: u64,
        address: &str,
        founders: &[String],
    ) -> Result<Uuid, String> {
        let own = self.clone();
        let address = address.to_owned();
        let founders = founders.to_vec();
        let (reply, adopted) = oneshot::channel();
        self.inner.tasks.spawn(async move {
            let result = own.run_adoption(cluster, node, &address, &founders).await;
            let _ = reply.send(result);
        });
        adopted
            .await
            .map_err(|_| "the adoption was interrupted".to_owned())?
    }

    /// The body of [`Node::adopt`]. It must not be cancelled.
    async fn run_adoption(
        &self,
        cluster: Uuid,
        node: u64,
        address: &str,
        founders: &[String],
    ) -> Result<Uuid, String> {
        let _permit = self
            .inner
            .adoption
            .acquire()
            .await
            .map_err(|_| "the node is shutting down".to_owned())?;

        // Adoption is idempotent, but an identity never changes.
        if let Some(identity) = self.identity() {
            return if (identity.cluster, identity.node) == (cluster, node) {
                Ok(identity.incarnation)
            } else {
                Err(format!(
                    "this is node {} of cluster {}",
                    identity.node, identity.cluster
                ))
            };
        }
        if address != self.inner.config.address {
            return Err(format!(
                "this node's address is {}, not {address}",
                self.inner.config.address
            ));
        }
        if node == 0 {
            return Err("0 is not a valid node id".into());
        }
        if !founders.is_empty()
            && let Some(why) = self.lost_disk_reason()
        {
            return Err(why);
        }

        // Make the identity durable. A founder freezes its bootstrap list first.
        let lineage = Lineage::default();
        let identity = Identity {
            cluster,
            node,
            incarnation: self.inner.incarnation,
            lineage,
        }
        .started();
        let own = self.clone();
        let founders = founders.to_vec();
        let write = move || {
            let data = &own.inner.config.data;
            if !founders.is_empty() {
                own.inner.founders.freeze(data, &founders)?;
            }
            identity
                .store(data)
                .map_err(|error| format!("the identity could not be written: {error}"))
        };
        blocking::run(write)
            .await
            .map_err(|error| error.to_string())??;
        if self.inner.identity.set(identity).is_err() {
            unreachable!("one adoption at a time, and there was no identity before");
        }
        tracing::info!(%cluster, node, "this node has an identity now");

        self.participate(identity)
            .await
            .map_err(|error| error.to_string())?;
        self.publish_status();
        Ok(identity.incarnation)
    }
}

/// Fails if the configured address differs from the one in the membership. Peers and clients would
/// not find the node, and if two nodes' disks were swapped, each would be mistaken for the other.
fn check_address(config: &Config, node: u64, membership: &Membership) -> Result<(), OpenError> {
    let configured = &config.address;
    let Some(known) = membership
        .get_node(&node)
        .map(|known| &known.address)
        .filter(|known| *known != configured)
    else {
        return Ok(());
    };
    let whose = membership
        .nodes()
        .find(|(_, member)| member.address == *configured)
        .map(|(id, _)| *id);
    if whose.is_none() && membership.nodes().count() == 1 {
        // A single node has no peers that depend on its address.
        tracing::warn!(%known, %configured, "the only node of this cluster is served at a different address than it was created \
             with");
        return Ok(());
    }
    Err(OpenError::OtherAddress {
        node,
        known: known.clone(),
        configured: configured.clone(),
        whose: whose
            .map(|id| format!(", the address of node {id}"))
            .unwrap_or_default(),
    })
}

pub(crate) fn raft_config(
    config: &Config,
    identity: Identity,
) -> Result<openraft::Config, openraft::ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    openraft::Config {
        cluster_name: identity.cluster.to_string(),
        heartbeat_interval: millis(config.heartbeat),
        // A follower waits for the leader's lease, which is as long as the longest election
        // timeout, and then for its own timeout. Halving both keeps the sum within the configured
        // range.
        election_timeout_min: millis(config.election_min / 2),
        election_timeout_max: millis(config.election_max / 2),
        // `limited_get_log_entries` bounds the size of a request in bytes.
        max_payload_entries: 4_096,
        snapshot_policy: SnapshotPolicy::Never,
        // Only `log::retention` decides what is purged.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // A leader that restarts must win a new election.
        enable_leader_restore: Some(false),
        // A follower whose log got shorter has broken a promise, which is never tolerated.
        allow_log_reversion: Some(false),
        ..openraft::Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_adoption_completes_although_its_request_is_cancelled() {
        const ADDRESS: &str = "127.0.0.1:1";
        let directory = tempfile::tempdir().expect("a directory");
        let mut config = Config::new(directory.path(), ADDRESS);
        config.disk_reserve_bytes = 0;
        let node = Node::open(config).await.expect("the node opens");
        let cluster = Uuid::new_v4();

        // Cancel the request as soon as the node has its identity.
        let mut request = Box::pin(node.adopt(cluster, 2, ADDRESS, &[]));
        while node.identity().is_none() {
            if let Some(result) = request.as_mut().now_or_never() {
                result.expect("the node is adopted");
            }
            tokio::task::yield_now().await;
        }
        drop(request);

        let retried = node.adopt(cluster, 2, ADDRESS, &[]).await;
        retried.expect("the retry succeeds");
        assert!(node.running().is_some(), "the node participates");
        node.shutdown().await;
    }

    #[tokio::test]
    async fn the_leader_records_the_version_if_the_founder_gets_no_further_than_the_membership() {
        const ADDRESS: &str = "127.0.0.1:1";
        let directory = tempfile::tempdir().expect("a directory");
        let mut config = Config::new(directory.path(), ADDRESS);
        config.disk_reserve_bytes = 0;
        let newest = config.store.newest_cluster_version;
        let node = Node::open(config).await.expect("the node opens");

        // Take the steps of a founder that is killed once it has initialized the log.
        let adopted = node.adopt(Uuid::new_v4(), 1, ADDRESS, &[]).await;
        let member = crate::types::NodeInfo {
            address: ADDRESS.to_owned(),
            incarnation: *adopted.expect("the node is adopted").as_bytes(),
            ..Default::default()
        };
        let initialized = node.initialize([(1, member)].into()).await;
        initialized.expect("the log is initialized");

        let mut registers = node.store().watch_registers();
        let raised = registers.wait_for(|registers| registers.raised_version == Some(newest));
        let timeout = Duration::from_secs(20);
        let is_recorded = matches!(tokio::time::timeout(timeout, raised).await, Ok(Ok(_)));
        assert!(is_recorded, "the version is recorded without an append");
        node.shutdown().await;
    }
}
