//! One run of one simulated node: what [`crate::node`] puts together in a real
//! process, put together over a simulated disk and network.
//!
//! The parts are the real ones: the consensus library and its configuration,
//! the state machine, proposer, read index, admin actor, the receiver of
//! catch-ups, the bounds of a purge, the rules of admission.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use annals_core::{Batch, Outcome, Proposal, Timestamp};
use annals_proto::annals::internal::v1 as pb;
use bytes::Bytes;
use futures::FutureExt;
use openraft::ServerState;
use openraft::async_runtime::watch::{Watch, WatchReceiver, WatchSender};
use openraft::impls::ProgressResponder;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::log::SimulatedLog;
use super::network::{Dialer, Network, REJECTED, SimulatedPeers, address, call, host_at};
use super::oracle::Opening;
use super::plan::Mutation;
use super::random::Random;
use super::runtime::Process;
use super::store::{SimulatedStore, StoreView};
use super::watch::{OrderedWatch, Receiver, Sender};
use super::world::World;
use crate::config::Config;
use crate::error::{AdminError, AppendError, BarrierError};
use crate::identity::Identity;
use crate::log::disk_space::DiskSpace;
use crate::membership::admin::AdminRequest;
use crate::network::acks::AckTracker;
use crate::node::retention::{self, Limits, Unflushed};
use crate::node::routing::{self, Route, Router};
use crate::node::running::{Parts, Running};
use crate::node::start::raft_config;
use crate::request::deadline::{WaitLimits, unless};
use crate::request::forward::decode_reply;
use crate::request::pipeline::Turn;
use crate::request::proposer::{CommandKind, Deps};
use crate::request::read_index::{ReadIndex, confirm_with_quorum, leader_of};
use crate::request::wall_clock::WallClock;
use crate::state::event_store::PurgedLog;
use crate::state::machine::StateMachine;
use crate::state::transfers::Transfers;
use crate::types::{EncodedBatch, Metrics, NodeInfo, index_of};

type Machine = StateMachine<SimulatedStore, SimulatedLog>;
type Raft = crate::state::machine::Raft<Machine>;

/// One process of a simulated node.
pub(crate) struct SimulatedNode {
    pub(crate) host: u64,
    pub(crate) process: Arc<Process>,
    pub(super) world: Arc<World>,
    run: u64,
    pub(super) incarnation: Uuid,
    pub(super) identity: OnceLock<Identity>,
    pub(super) running: OnceLock<Running<SimulatedStore, SimulatedLog>>,
    /// The number of applied entries. Tokio's watch, which the product has, wakes those who wait
    /// in no fixed order.
    applied: (Sender<u64>, Receiver<u64>),
    transfers: Arc<Transfers>,
    removed: AtomicBool,
    pub(super) adoption: tokio::sync::Mutex<()>,
    random: Mutex<Random>,
}

impl SimulatedNode {
    pub(crate) fn new(world: &Arc<World>, host: u64, run: u64) -> Arc<SimulatedNode> {
        let disk = world.disk(host);
        let disk = disk.lock();
        let mut random = Random::new(world.seed).fork(1_000 * host + run);
        let process = Process::new(random.fork(random.clone().next()), world.plan.work);
        random.next();
        let identity = disk.identity.map_or_else(OnceLock::new, OnceLock::from);
        Arc::new(SimulatedNode {
            host,
            process,
            world: world.clone(),
            run,
            incarnation: disk.incarnation,
            identity,
            running: OnceLock::new(),
            applied: OrderedWatch::channel(0),
            transfers: Arc::default(),
            removed: AtomicBool::new(disk.removed),
            adoption: tokio::sync::Mutex::new(()),
            random: Mutex::new(random),
        })
    }

    /// Starts to participate, if the node has an identity.
    pub(crate) fn begin(self: &Arc<Self>) {
        let Some(identity) = self.identity() else {
            return;
        };
        if self.removed.load(Ordering::Relaxed) {
            return;
        }
        let node = self.clone();
        self.process.spawn(async move {
            if let Err(why) = node.participate(identity).await {
                node.world.oracle().fail(
                    "start",
                    format!("node {} does not start: {why}", identity.node),
                );
            }
        });
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity.get().copied()
    }

    /// The running parts of this node; none before it has an identity or after it was removed.
    pub(crate) fn running(&self) -> Option<&Running<SimulatedStore, SimulatedLog>> {
        self.running
            .get()
            .filter(|_| !self.removed.load(Ordering::Relaxed))
    }

    pub(crate) fn metrics(&self) -> Option<Metrics> {
        self.running()
            .map(|running| running.raft.metrics().borrow_watched().clone())
    }

    fn config(&self) -> Config {
        let plan = &self.world.plan;
        Config {
            heartbeat: plan.heartbeat,
            election_min: plan.election_min,
            election_max: plan.election_max,
            ..Config::new("", address(self.host))
        }
    }

    pub(super) async fn participate(self: &Arc<Self>, identity: Identity) -> Result<(), String> {
        let world = &self.world;
        let fork = |name| self.random.lock().fork(name);
        let log =
            SimulatedLog::open(world, self.host, fork(1)).map_err(|error| error.to_string())?;
        let store = SimulatedStore::open(world, self.host, fork(2));
        let durable = store.durable_mark();
        world.oracle().opened(
            self.host,
            Opening {
                node: identity.node,
                run: self.run,
                vote: log.vote(),
                entries: &log.entries(),
                purged: log.purged().checked_sub(1),
                durable: durable.as_ref(),
                committed: log.committed(),
            },
        );
        self.process.spawn(log.clone().flush());

        let removed = watch::Sender::new(false);
        let observer: Arc<()> = Arc::new(());
        let machine = Machine::new(
            identity.node,
            store.clone(),
            log.clone(),
            observer.clone(),
            removed.clone(),
        )
        .map_err(|error| error.to_string())?;
        machine
            .bring_snapshot_up_to_date()
            .await
            .map_err(|error| error.to_string())?;
        let dialer = Arc::new(Dialer {
            world: world.clone(),
            host: self.host,
            identity,
            transfers: self.transfers.clone(),
            removed: removed.clone(),
            acks: AckTracker::default(),
        });
        let mut config =
            raft_config(&self.config(), identity).map_err(|error| error.to_string())?;
        config.max_payload_entries = world.plan.payload;
        if world.mutation.is_some_and(Mutation::breaks_promises) {
            // Disable the library's safety check, so that the oracle has to find these seeded bugs.
            config.allow_log_reversion = Some(true);
        }
        let parts = Parts {
            identity,
            config,
            machine: machine.clone(),
            network: Network(dialer.clone()),
            peers: Arc::new(SimulatedPeers(dialer)),
            removed: removed.clone(),
            append_queue_bytes: 64 * 1024,
            confirm_with_quorum: match world.mutation {
                Some(Mutation::ReadsWithoutQuorum) => |raft| skip_quorum(raft).boxed(),
                _ => |raft| confirm_with_quorum(raft).boxed(),
            },
        };
        let deps = |raft| Deps {
            raft,
            clock: WallClock::alone(super::clock),
            observer,
            disk: Arc::new(DiskSpace::new(0)),
            stopping: CancellationToken::new(),
        };
        let running = Running::start(parts, deps, &self.process)
            .await
            .map_err(|error| error.to_string())?;
        let raft = running.raft.clone();
        // One receiver of tokio's watch, so that their order cannot matter.
        let told = self.applied.0.clone();
        let mut progress = machine.watch_applied();
        progress.mark_changed();
        self.process.spawn(async move {
            while progress.changed().await.is_ok() {
                let now = *progress.borrow_and_update();
                told.send_if_modified(|before| std::mem::replace(before, now) != now);
            }
        });
        if self.running.set(running).is_err() {
            return Err("it takes part already".into());
        }
        self.process
            .spawn(watch_metrics(self.clone(), raft.clone()));
        self.process
            .spawn(watch_removal(self.clone(), removed.subscribe(), raft));
        self.process.spawn(flush_and_purge(self.clone()));

        let running = self.running.get().expect("it was set above");
        running
            .elect_if_alone()
            .await
            .map_err(|error| error.to_string())
    }
}

// Requests of clients.
impl SimulatedNode {
    /// As [`crate::Node::append`].
    pub(crate) async fn append(
        &self,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Outcome, AppendError> {
        let leader = deadline.saturating_duration_since(Instant::now());
        let timeout = WaitLimits {
            outcome: deadline.into_std(),
            leader,
        };
        routing::append(
            self,
            || command.clone(),
            Route::Forward,
            timeout,
            Turn::ANY_TIME,
        )
        .await
    }

    pub(super) async fn append_here(
        &self,
        running: &Running<SimulatedStore, SimulatedLog>,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Outcome, AppendError> {
        if self.world.mutation == Some(Mutation::AckBeforeCommit)
            && let Ok(decoded) = Proposal::decode(command.clone())
            && running.raft.metrics().borrow_watched().state == ServerState::Leader
        {
            let outcome = running.machine.store().predict(&decoded);
            let payload = EncodedBatch::new(Batch::encode(super::clock(), &[command]));
            let (responder, _) = ProgressResponder::complete_only();
            let _ = running.raft.client_write_ff(payload, Some(responder)).await;
            return Ok(outcome);
        }
        running
            .proposer
            .append(command, CommandKind::Append, deadline.into_std())
            .await
    }

    /// As [`crate::Node::read_barrier`], and what is seen after it.
    pub(crate) async fn read(
        &self,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<StoreView, BarrierError> {
        let linearizable = linearizable && self.world.mutation != Some(Mutation::LocalReads);
        if linearizable {
            routing::read_barrier(self, deadline).await?;
        }
        Ok(self
            .running()
            .ok_or(BarrierError::NoLeader)?
            .machine
            .store()
            .view())
    }

    /// Executes a membership change, if this node is the leader.
    pub(crate) async fn administer(
        &self,
        request: AdminRequest,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        let running = self.running().ok_or(AdminError::NoLeader)?;
        running.admin.execute(request, deadline.into_std()).await
    }

    /// Initializes the log with these voters.
    pub(crate) async fn initialize(
        &self,
        members: std::collections::BTreeMap<u64, NodeInfo>,
    ) -> Result<(), String> {
        let running = self.running().ok_or("it is not participating")?;
        running
            .raft
            .initialize(members)
            .await
            .map_err(|error| error.to_string())
    }
}

impl Router for SimulatedNode {
    fn own_id(&self) -> Option<u64> {
        self.running()
            .and(self.identity())
            .map(|identity| identity.node)
    }

    fn leader(&self) -> Option<(u64, NodeInfo)> {
        leader_of(&self.running()?.raft)
    }

    /// Consensus rejects the command then.
    fn lacks_quorum(&self) -> bool {
        false
    }

    /// A simulated process is killed.
    fn is_stopping(&self) -> bool {
        false
    }

    async fn stopped(&self) {
        std::future::pending().await
    }

    async fn given_up(&self, _leader: u64, _leader_by: Instant, deadline: Instant) {
        tokio::time::sleep_until(deadline).await;
    }

    async fn propose(
        &self,
        command: Bytes,
        _turn: Turn<'_>,
        deadline: Instant,
        _given_up: impl Future<Output = ()> + Send,
    ) -> Result<Outcome, AppendError> {
        let running = self
            .running()
            .ok_or(AppendError::NotLeader { leader: None })?;
        self.append_here(running, command, deadline).await
    }

    /// As [`crate::request::forward`]: a command that was sent and got no response has an unknown
    /// outcome.
    async fn forward(
        &self,
        leader: u64,
        node: &NodeInfo,
        command: Bytes,
        _turn: Turn<'_>,
        deadline: Instant,
        given_up: impl Future<Output = ()> + Send,
    ) -> Result<Outcome, AppendError> {
        let Some(identity) = self.identity() else {
            return Err(AppendError::NotLeader { leader: None });
        };
        let headers = identity.sign(leader, node, ()).into_parts().0;
        let request = pb::ForwardRequest {
            id: 1,
            command,
            timeout_ms: 0,
        };
        let carried_out = call(
            &self.world,
            self.host,
            &node.address,
            "forward",
            move |leader| {
                Box::pin(async move { leader.serve_forward(&headers, request, deadline).await })
            },
        );
        match unless(&mut pin!(given_up), carried_out).await {
            Some(Ok(reply)) => {
                let reply = pb::ForwardReply::decode(reply)
                    .map_err(|error| AppendError::Unknown(error.to_string()))?;
                decode_reply(reply.result)
            }
            // The stream was never opened.
            Some(Err(status))
                if status.message() == REJECTED
                    || status.code() == tonic::Code::FailedPrecondition =>
            {
                Err(AppendError::NotLeader { leader: None })
            }
            Some(Err(status)) => Err(AppendError::Unknown(status.to_string())),
            None => Err(AppendError::Unknown(
                "the leader did not respond before the deadline".into(),
            )),
        }
    }

    fn reads(&self) -> Option<&ReadIndex> {
        self.running().map(|running| &running.reads)
    }

    async fn wait_applied(&self, entries: u64, deadline: Instant) -> Result<(), BarrierError> {
        let mut applied = self.applied.1.clone();
        let reached = tokio::time::timeout_at(deadline, applied.wait_until_ge(&entries)).await;
        reached
            .map_err(|_| BarrierError::TimedOut)?
            .map(|_| ())
            .map_err(|_| BarrierError::ShuttingDown)
    }
}

// --------------------------------------------------------------- watching --

/// Reports leaders to the oracle, and checks that replication has not stopped.
async fn watch_metrics(node: Arc<SimulatedNode>, raft: Raft) {
    let mut metrics = raft.metrics();
    let mut told = None;
    loop {
        let now = metrics.borrow_watched().clone();
        if let Err(fatal) = &now.running_state
            && node.running().is_some()
        {
            node.world.oracle().fail(
                "start",
                format!("replication stopped on h{}: {fatal}", node.host),
            );
            return;
        }
        let lengths = [
            now.purged.as_ref(),
            now.snapshot.as_ref(),
            now.last_applied.as_ref(),
            now.local_committed.as_ref(),
        ]
        .map(|log_id| log_id.map(|log_id| log_id.index()));
        let last = now.last_log_index;
        if lengths.is_sorted() && lengths[3] <= last {
        } else {
            let what = format!(
                "h{}: purged, snapshot, applied, committed {lengths:?}, last {last:?}",
                node.host
            );
            node.world.oracle().fail("order of marks", what);
        }
        let state = (now.state, now.vote);
        if told != Some(state) {
            told = Some(state);
            node.world.note(format_args!(
                "h{} is {:?} in {}",
                node.host, now.state, now.vote
            ));
            if now.state == ServerState::Leader && now.vote.committed {
                node.world.oracle().leads(node.host, &now.vote);
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// A copy of [`crate::node::monitors::watch_removal`]. Most of it is where the removal is noted,
/// and that differs.
async fn watch_removal(node: Arc<SimulatedNode>, mut removed: watch::Receiver<bool>, raft: Raft) {
    if removed.wait_for(|removed| *removed).await.is_err() {
        return;
    }
    node.world.note(format_args!("h{} was removed", node.host));
    node.world.disk(node.host).lock().removed = true;
    node.removed.store(true, Ordering::Relaxed);
    let _ = raft.shutdown().await;
}

/// Runs log retention more often than a real node does, and keeps fewer entries.
async fn flush_and_purge(node: Arc<SimulatedNode>) {
    let plan = &node.world.plan;
    let limits = Limits {
        keep_entries: plan.keep,
        keep_bytes: u64::MAX,
        flush_entries: plan.flush_entries,
        flush_bytes: u64::MAX,
        step: 1,
    };
    let mut unflushed = Unflushed::default();
    loop {
        tokio::time::sleep(plan.maintenance).await;
        let Some(running) = node.running() else {
            return;
        };
        retention::flush_and_purge(
            &running.raft,
            &running.machine,
            &node.transfers,
            &limits,
            &mut unflushed,
        )
        .await;
    }
}

// ------------------------------------------------------------------ reads --

/// A seeded bug: returns a read index without confirming leadership with a quorum.
async fn skip_quorum(raft: Raft) -> Result<u64, BarrierError> {
    let metrics = raft.metrics().borrow_watched().clone();
    if metrics.state != ServerState::Leader {
        return Err(BarrierError::NoLeader);
    }
    Ok(index_of(metrics.local_committed.as_ref()) + 1)
}

/// The wall clock that the proposer reads.
pub(crate) fn clock_at(elapsed: Duration, skew: i64) -> Timestamp {
    const BEGINNING: u64 = 16_000_000_000_000_000;
    let ticks = BEGINNING + u64::try_from(elapsed.as_nanos() / 100).unwrap_or(u64::MAX / 2);
    Timestamp::from_ticks(ticks.saturating_add_signed(skew))
}

/// The machine of a member.
pub(crate) fn host_of(node: &NodeInfo) -> u64 {
    host_at(&node.address).unwrap_or(0)
}
