//! The core of a node that participates in a cluster: consensus, and the tasks that use it.
//!
//! Both the product and the simulation assemble it here. They differ only in the disks, network and
//! clock underneath.

use std::sync::Arc;
use std::time::Instant;

use annals_core::Outcome;
use annals_store::Store;
use bytes::Bytes;
use futures::FutureExt;
use openraft::ConfigError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::network::{NetSnapshot, RaftNetworkFactory};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use tokio::sync::{OnceCell, watch};

use crate::error::{AdminError, AppendError, BarrierError};
use crate::identity::Identity;
use crate::log::store::LogStore;
use crate::membership::admin::{Actor, Admin, AdminRequest, Peers};
use crate::request::deadline::until;
use crate::request::pipeline::Turn;
use crate::request::proposer::{CommandKind, Deps, Proposer};
use crate::request::read_index::{ReadIndex, Round, request_from_leader};
use crate::state::event_store::{EventStore, SnapshotStorage};
use crate::state::machine::{Raft, StateMachine};
use crate::state::snapshot::CatchUps;
use crate::tasks::Tasks;
use crate::types::{Metrics, TypeConfig};

/// A running consensus instance, with handles to its tasks.
pub(crate) struct Running<S: EventStore = Store, L: SnapshotStorage = LogStore> {
    pub(crate) identity: Identity,
    pub(crate) raft: Raft<StateMachine<S, L>>,
    pub(crate) machine: StateMachine<S, L>,
    /// The number of applied entries.
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) proposer: Proposer,
    /// Confirms read indexes with a quorum, while this node is the leader.
    pub(crate) leader_reads: ReadIndex,
    /// Gets read indexes for local reads from the current leader.
    pub(crate) reads: ReadIndex,
    pub(crate) admin: Admin,
    /// Set once the log is known to have an event.
    version_settled: OnceCell<()>,
    pub(crate) catch_ups: Arc<CatchUps>,
    /// Set when this node is no longer a member.
    pub(crate) removed: watch::Sender<bool>,
}

/// The parts that consensus is started with.
pub(crate) struct Parts<S: EventStore, L: SnapshotStorage, N> {
    pub(crate) identity: Identity,
    pub(crate) config: openraft::Config,
    /// The state machine. Its snapshot must include the durable state.
    pub(crate) machine: StateMachine<S, L>,
    pub(crate) network: N,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) removed: watch::Sender<bool>,
    pub(crate) append_queue_bytes: usize,
    /// Confirms a read index with a quorum, as the leader.
    pub(crate) confirm_with_quorum: fn(Raft<StateMachine<S, L>>) -> Round,
}

/// Spawns the tasks of a node.
pub(crate) trait Spawn {
    /// Starts a task in the background.
    fn start(&self, task: impl Future<Output = ()> + Send + 'static);
}

impl Spawn for Tasks {
    fn start(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(task);
    }
}

impl<S: EventStore, L: SnapshotStorage + RaftLogStorage<TypeConfig>> Running<S, L> {
    /// Starts consensus and the tasks that use it.
    ///
    /// # Errors
    /// The consensus library failed to start.
    pub(crate) async fn start<N>(
        parts: Parts<S, L, N>,
        deps: impl FnOnce(Raft<StateMachine<S, L>>) -> Deps<StateMachine<S, L>>,
        tasks: &impl Spawn,
    ) -> Result<Self, RaftError<TypeConfig, ConfigError>>
    where
        N: RaftNetworkFactory<TypeConfig>,
        N::Network: NetSnapshot<
                TypeConfig,
                SnapshotData = <StateMachine<S, L> as RaftStateMachine<TypeConfig>>::SnapshotData,
            >,
    {
        let Parts {
            identity,
            config,
            machine,
            network,
            peers,
            removed,
            append_queue_bytes,
            confirm_with_quorum,
        } = parts;
        let raft = Raft::new(
            identity.node,
            Arc::new(config),
            network,
            machine.log().clone(),
            machine.clone(),
        )
        .await?;

        // The metrics show no members until openraft has published them once. It does that before
        // it answers its first request.
        raft.with_raft_state(|_| ()).await?;

        let deps = deps(raft.clone());
        let stop = deps.stopping.clone();
        let (proposer, proposing) = Proposer::new(append_queue_bytes, deps);
        let (leader_reads, quorum_rounds) = ReadIndex::new({
            let raft = raft.clone();
            move || confirm_with_quorum(raft.clone())
        });
        let (reads, leader_rounds) = ReadIndex::new({
            let raft = raft.clone();
            let own = leader_reads.clone();
            let peers = peers.clone();
            move || {
                request_from_leader(raft.clone(), identity.node, own.clone(), peers.clone()).boxed()
            }
        });
        let store = machine.store().clone();
        let versions = Box::new(move || store.cluster_versions());
        let (admin, administering) = Admin::new(Actor {
            raft: raft.clone(),
            identity,
            proposer: proposer.clone(),
            peers,
            versions,
        });
        // The proposer exits on its own once its proposals have their outcomes.
        tasks.start(proposing);
        tasks.start(until(stop.clone(), quorum_rounds));
        tasks.start(until(stop.clone(), leader_rounds));
        tasks.start(until(stop, administering));
        Ok(Running {
            identity,
            applied: machine.watch_applied(),
            raft,
            machine,
            proposer,
            leader_reads,
            reads,
            admin,
            version_settled: OnceCell::new(),
            catch_ups: Arc::default(),
            removed,
        })
    }

    /// Starts an election immediately if this node is the only voter.
    pub(crate) async fn elect_if_alone(&self) -> Result<(), Fatal<TypeConfig>> {
        let voters: Vec<u64> = self.metrics().membership_config.voter_ids().collect();
        if voters == [self.identity.node] {
            self.raft.trigger().elect(false).await?;
        }
        Ok(())
    }
}

impl Running {
    /// Commits a command as the leader ([`Proposer::append_until`]). No command is proposed before the
    /// log has its first event, which records the cluster version.
    pub(crate) async fn append(
        &self,
        command: Bytes,
        turn: Turn<'_>,
        deadline: Instant,
        given_up: impl Future<Output = ()>,
    ) -> Result<Outcome, AppendError> {
        if !self.version_settled.initialized() {
            let settling = self.record_version(deadline);
            let settled = tokio::time::timeout_at(deadline.into(), settling).await;

            // If the log has an event, the failure does not matter: the proposer checks the leadership.
            if self.is_log_empty() {
                return Err(match settled {
                    Ok(Err(BarrierError::ShuttingDown)) => AppendError::ShuttingDown,
                    Ok(Err(BarrierError::NoLeader | BarrierError::NotLeader { .. })) => {
                        AppendError::NotLeader { leader: None }
                    }
                    Ok(Ok(()) | Err(BarrierError::TimedOut)) | Err(_) => {
                        AppendError::NotReady("the cluster has not recorded its version yet".into())
                    }
                });
            }
        }
        let kind = CommandKind::of(&command);
        self.proposer
            .append_until(command, kind, turn, given_up)
            .await
    }

    /// Runs [`Running::settle_version`] until it has succeeded once. Concurrent calls take turns.
    pub(crate) async fn record_version(&self, deadline: Instant) -> Result<(), BarrierError> {
        let settle = || self.settle_version(deadline);
        self.version_settled.get_or_try_init(settle).await?;
        Ok(())
    }

    /// Returns true if this node has applied no event.
    pub(crate) fn is_log_empty(&self) -> bool {
        self.machine.store().cluster_versions().is_log_empty
    }

    /// Writes the first event of a new cluster, unless the log has one. That event records the latest
    /// version that all members support, because there is no earlier release to roll back to.
    async fn settle_version(&self, deadline: Instant) -> Result<(), BarrierError> {
        // A leader that has just started may have applied nothing of a long log.
        let entries = self.leader_reads.get().await?;
        self.applied
            .clone()
            .wait_for(|now| *now >= entries)
            .await
            .map_err(|_| BarrierError::ShuttingDown)?;
        if !self.is_log_empty() {
            return Ok(());
        }
        match self
            .admin
            .execute(AdminRequest::RaiseClusterVersion, deadline)
            .await
        {
            Ok(version) => {
                tracing::info!(
                    version,
                    "the cluster starts with the latest cluster version"
                )
            }
            Err(AdminError::NoLeader) => return Err(BarrierError::NoLeader),
            Err(AdminError::ShuttingDown) => return Err(BarrierError::ShuttingDown),
            // The leader task or the next command tries again.
            Err(_) if self.is_log_empty() => return Err(BarrierError::TimedOut),
            Err(error) => {
                tracing::warn!(%error, "the cluster starts with an earlier cluster version; to raise it, run `annals cluster \
                     raise`")
            }
        }
        Ok(())
    }
}

impl<S: EventStore, L: SnapshotStorage> Running<S, L> {
    /// Returns a copy, because a borrow would block the consensus library's core.
    pub(crate) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }
}
