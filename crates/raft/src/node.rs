//! The node: the handle through which a process uses replication.
//!
//! For the path of an append, see `docs/architecture.md#the-write-path`.
//!
//! A node opens its data directory ([`open`]) and waits for an identity
//! ([`crate::membership::bootstrap`], [`crate::membership::admin`]). It then starts consensus
//! ([`start`], [`running`]), is supervised by [`monitors`], and stops in the reverse order of its
//! start ([`shutdown`]). An error that would leave it partly working ends the process.

pub(crate) mod monitors;
mod open;
mod report;
pub(crate) mod retention;
pub(crate) mod routing;
pub(crate) mod running;
pub(crate) mod scrub;
mod shutdown;
pub(crate) mod start;
pub(crate) mod survey;
mod waiting;

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use annals_core::Position;
use annals_proto::annals::internal::v1 as pb;
use annals_store::Store;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use uuid::Uuid;

use crate::config::Config;
use crate::error::{AdminError, BarrierError};
use crate::identity::peer_boots::PeerBoots;
use crate::identity::{self, Identity};
use crate::log::disk_space::DiskSpace;
use crate::log::store::LogStore;
use crate::membership::admin::{self, AdminRequest};
use crate::membership::bootstrap_list::BootstrapList;
use crate::membership::discovery::Census;
use crate::membership::reports::MemberReports;
use crate::network::address_book::AddressBook;
use crate::network::connector::Connector;
use crate::network::peer::Channels;
use crate::node::running::Running;
use crate::request::forward::Forwarder;
use crate::request::read_index::leader_of;
use crate::request::wall_clock::WallClock;
use crate::state::transfers::Transfers;
use crate::status::{Contact, Phase, Status};
use crate::stop::heard::LastHeard;
use crate::stop::intent::StopIntent;
use crate::tasks::Tasks;
use crate::types::NodeInfo;
pub(crate) use report::no_status;

/// The delay before an administrative request is retried when there is no leader.
const RETRY: Duration = Duration::from_millis(100);

/// How often a node without an identity logs that peers address it as a member.
const ADDRESSED_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A handle to a node. Clones share the node, which runs until [`Node::shutdown`].
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

/// The state that the clones of a node share.
pub(crate) struct Inner {
    pub(crate) config: Config,
    pub(crate) store: Store,
    pub(crate) log: LogStore,
    pub(crate) incarnation: Uuid,
    pub(crate) identity: OnceLock<Identity>,
    /// Clusters that this directory belonged to before it was recovered.
    pub(crate) former_clusters: Vec<Uuid>,
    pub(crate) founders: BootstrapList,
    pub(crate) memory: PeerBoots,
    pub(crate) member_reports: MemberReports,
    pub(crate) last_heard: LastHeard,
    pub(crate) stop_intent: StopIntent,
    pub(crate) clock: WallClock,
    /// Why this data directory must no longer be used. `None` until that is detected.
    pub(crate) outdated: watch::Sender<Option<String>>,
    /// The node id by which a cluster has addressed this node although it has no identity, and when
    /// that was last logged.
    pub(crate) turned_away: Mutex<Option<(u64, Instant)>>,
    /// Serializes adoptions.
    pub(crate) adoption: Semaphore,
    pub(crate) running: OnceLock<Running>,
    pub(crate) forwarder: Forwarder,
    /// Receives the id of a leader whose append stream broke.
    pub(crate) broken_streams: watch::Sender<u64>,
    pub(crate) connector: Connector,
    pub(crate) channels: Arc<Channels>,
    /// The nodes that have responded at `announce_to`.
    pub(crate) census: watch::Sender<Census>,
    /// Why the latest attempt to form or join a cluster did not succeed.
    pub(crate) join_state: Mutex<Option<String>>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) durable: AtomicU64,
    pub(crate) priority: watch::Sender<i32>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) contact: watch::Sender<Contact>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) stopping: CancellationToken,
    pub(crate) tasks: Tasks,
    /// The lock on the data directory, held until shutdown.
    pub(crate) lock: Mutex<Option<File>>,
}

impl Node {
    /// The event store, for reads. Reads are *local* unless [`Node::read_barrier`] was called
    /// first: that makes them linearizable.
    pub fn store(&self) -> &Store {
        &self.inner.store
    }

    /// Opens connections to other nodes. They present this node's certificate.
    pub fn connector(&self) -> &Connector {
        &self.inner.connector
    }

    /// Waits until the event at `at_least` is visible in [`Node::store`].
    ///
    /// # Errors
    /// [`BarrierError::TimedOut`] or [`BarrierError::ShuttingDown`].
    pub async fn wait_for(
        &self,
        at_least: Position,
        deadline: Instant,
    ) -> Result<(), BarrierError> {
        let mut tail = self.inner.store.watch_tail();
        tokio::select! {
            reached = tail.wait_for(|tail| *tail >= at_least) => reached.map(|_| ()).map_err(|_| BarrierError::ShuttingDown),
            () = tokio::time::sleep_until(deadline.into()) => Err(BarrierError::TimedOut),
            () = self.inner.stopping.cancelled() => Err(BarrierError::ShuttingDown),
        }
    }

    /// This node's priority. A leader transfers leadership to a voter with a higher priority.
    pub fn priority(&self) -> i32 {
        *self.inner.priority.borrow()
    }

    /// Sets [`Node::priority`] until the process exits. If this node is the leader, it immediately
    /// checks whether another voter should lead.
    pub fn set_priority(&self, priority: i32) {
        self.inner.priority.send_replace(priority);
        tracing::info!(priority, "set this node's leader priority");
    }

    /// Waits until this node is found to run on an outdated copy of its disk, and returns the
    /// evidence. The node no longer participates, and the caller must end the process.
    pub async fn outdated(&self) -> String {
        let mut outdated = self.inner.outdated.subscribe();
        let why = outdated
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|why| why.clone());
        match why {
            Some(why) => why,
            // The sender is dropped only with the node, so there is nothing left to wait for.
            None => std::future::pending().await,
        }
    }

    /// The node's current status.
    pub fn status(&self) -> Status {
        self.make_status()
    }

    /// Watches the node's status. It is published on each significant change (phase, role, leader,
    /// members), and otherwise about twice a second.
    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.inner.status.subscribe()
    }

    /// Watches [`Status::contact`] alone, which rarely changes.
    pub fn watch_contact(&self) -> watch::Receiver<Contact> {
        self.inner.contact.subscribe()
    }

    /// Executes an administrative request. Any node accepts it and forwards it to the leader.
    /// Returns the id of the affected node.
    ///
    /// # Errors
    /// [`AdminError`]. Every request is safe to retry.
    pub async fn administer(
        &self,
        request: AdminRequest,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        loop {
            if self.inner.stopping.is_cancelled() {
                return Err(AdminError::ShuttingDown);
            }
            // Contact even a leader without a quorum, because it can explain what is missing.
            let leader = self.running().and_then(|running| leader_of(&running.raft));
            let result = match (self.running(), leader) {
                (Some(running), Some((id, _))) if id == running.identity.node => {
                    running.admin.execute(request.clone(), deadline).await
                }
                (Some(running), Some((id, node))) => {
                    self.administer_at(running, id, &node, &request, deadline)
                        .await
                }
                (None, _) | (_, None) => Err(AdminError::NoLeader),
            };
            match result {
                Err(AdminError::NoLeader) if Instant::now() + RETRY < deadline => {
                    tokio::time::sleep(RETRY).await;
                }
                result => return result,
            }
        }
    }

    /// Transfers the leadership of this node to `to`. Returns false if this node is not the leader.
    ///
    /// Unlike [`Node::administer`], it never forwards the request. Several tasks may decide at once
    /// that this node should not lead, and the later ones would depose its successor.
    pub(crate) async fn step_down(&self, to: u64, deadline: Instant) -> Result<bool, AdminError> {
        let Some(running) = self.running() else {
            return Ok(false);
        };
        let request = AdminRequest::TransferLeadership { to: Some(to) };
        match running.admin.execute(request, deadline).await {
            Ok(_) => Ok(true),
            Err(AdminError::NoLeader) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn administer_at(
        &self,
        running: &Running,
        leader: u64,
        node: &NodeInfo,
        request: &AdminRequest,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        let Ok(mut client) = self.inner.channels.coordination(&node.address) else {
            return Err(AdminError::NoLeader);
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let message = running
            .identity
            .sign(leader, node, admin::write_request(request, left));
        match tokio::time::timeout(left, client.administer(message)).await {
            Ok(Ok(reply)) => admin::read_reply(reply.into_inner()),
            // The request was rejected before it had any effect.
            Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                Err(AdminError::NoLeader)
            }
            Ok(Err(status)) => Err(AdminError::Unknown(status.message().to_owned())),
            Err(_) => Err(AdminError::Unknown(
                "the leader did not respond before the deadline".into(),
            )),
        }
    }
}

// Methods for the other modules of this crate.
impl Node {
    pub(crate) fn config(&self) -> &Config {
        &self.inner.config
    }

    /// Returns the budget that all background work of this node shares.
    pub fn background(&self) -> &Arc<annals_background::Budget> {
        &self.config().background
    }

    pub(crate) fn founders(&self) -> &BootstrapList {
        &self.inner.founders
    }

    pub(crate) fn memory(&self) -> &PeerBoots {
        &self.inner.memory
    }

    pub(crate) fn member_reports(&self) -> &MemberReports {
        &self.inner.member_reports
    }

    pub(crate) fn last_heard(&self) -> &LastHeard {
        &self.inner.last_heard
    }

    pub(crate) fn clock(&self) -> &WallClock {
        &self.inner.clock
    }

    pub(crate) fn watch_phase(&self) -> watch::Receiver<Phase> {
        self.inner.phase.subscribe()
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.inner.phase.borrow()
    }

    /// The id by which a cluster has addressed this node, as long as it has no identity.
    pub(crate) fn addressed_as(&self) -> Option<u64> {
        let (node, _) = (*self.inner.turned_away.lock())?;
        if self.identity().is_some() {
            return None;
        }
        Some(node)
    }

    /// If an existing cluster has addressed this empty node, returns why it must not form a new
    /// one.
    pub(crate) fn lost_disk_reason(&self) -> Option<String> {
        let member = self.addressed_as()?;
        Some(format!(
            "a cluster addresses this node as its node {member}, whose disk is lost: this node \
             will not form another cluster and waits to replace that member (annals cluster \
             replace {member} --with {})",
            self.config().address
        ))
    }

    pub(crate) fn log(&self) -> &LogStore {
        &self.inner.log
    }

    pub(crate) fn channels(&self) -> &Arc<Channels> {
        &self.inner.channels
    }

    /// Returns the IP address at which the member with this `host:port` was last found. `None` if it
    /// has not been found, or if its host is an IP address.
    pub fn ip_of(&self, address: &str) -> Option<std::net::IpAddr> {
        self.address_book().ip_of(address)
    }

    pub(crate) fn address_book(&self) -> &AddressBook {
        self.inner.connector.book()
    }

    pub(crate) fn transfers(&self) -> &Arc<Transfers> {
        &self.inner.transfers
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.inner.tasks
    }

    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.inner.stopping
    }

    pub(crate) fn disk(&self) -> &DiskSpace {
        &self.inner.disk
    }

    pub(crate) fn watch_priority(&self) -> watch::Receiver<i32> {
        self.inner.priority.subscribe()
    }

    /// The number of entries whose effects survive a crash without the log, as last measured.
    pub(crate) fn durable(&self) -> u64 {
        self.inner.durable.load(Ordering::Relaxed)
    }

    pub(crate) fn note_durable(&self, entries: u64) {
        self.inner.durable.store(entries, Ordering::Relaxed);
    }

    pub(crate) fn former_clusters(&self) -> &[Uuid] {
        &self.inner.former_clusters
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.inner.identity.get().copied()
    }

    /// The running parts of this node. `None` before it has an identity, and after it stopped
    /// participating.
    pub(crate) fn running(&self) -> Option<&Running> {
        match *self.inner.phase.borrow() {
            Phase::Removed | Phase::Outdated | Phase::Stopped => None,
            Phase::Waiting
            | Phase::Bootstrapping
            | Phase::Recovering
            | Phase::Ready
            | Phase::ShuttingDown => self.inner.running.get(),
        }
    }

    /// Records a peer request that arrived while consensus is not running. A node without an
    /// identity logs advice for the operator, because its disk may have been wiped or lost.
    pub(crate) fn turned_away(&self, headers: &MetadataMap) {
        let Some(node) = identity::addressee(headers) else {
            return;
        };
        if self.identity().is_some() {
            return;
        }
        let mut last = self.inner.turned_away.lock();
        if last.is_some_and(|(_, told)| told.elapsed() < ADDRESSED_LOG_INTERVAL) {
            return;
        }
        *last = Some((node, Instant::now()));
        tracing::warn!(
            "a cluster addresses this node as its node {node}, but the data directory {} is \
             empty: if its disk was lost, replace it with this node (annals cluster replace \
             {node} --with {}); otherwise restore its data directory",
            self.inner.config.data.display(),
            self.inner.config.address
        );
    }

    pub(crate) fn probe(&self) -> pb::ProbeReply {
        let config = &self.inner.config;
        let identity = self.identity();
        let applied = self
            .running()
            .map_or(0, |running| running.applied.borrow().saturating_sub(1));
        pb::ProbeReply {
            has_identity: identity.is_some(),
            cluster: identity
                .map(|identity| identity.cluster.as_bytes().to_vec())
                .unwrap_or_default()
                .into(),
            node: identity.map_or(0, |identity| identity.node),
            bootstrap: self.inner.founders.list(),
            initialized: !self.inner.log.is_pristine(),
            incarnation: self.inner.incarnation.as_bytes().to_vec().into(),
            priority: self.priority(),
            address: config.address.clone(),
            name: config.name.clone(),
            replica: config.replica,
            expect: u32::try_from(config.expect).unwrap_or(u32::MAX),
            version: config.version.clone(),
            applied,
            clock: self.store().steady_time().ticks(),
            disk: Some(self.disk().status().into()),
            cluster_version: config.store.newest_cluster_version.get().into(),
            announcement: None,
            stop: Some(self.stop_report()),
        }
    }

    /// True if the consensus library considers this node's log initialized.
    pub(crate) async fn is_initialized(&self) -> bool {
        match self.running() {
            Some(running) => running.raft.is_initialized().await.unwrap_or(false),
            None => false,
        }
    }

    /// True if this node's log holds a vote or an entry.
    pub(crate) fn has_log_data(&self) -> bool {
        !self.inner.log.is_pristine()
    }

    /// Initializes the log with these voters. Does nothing if it is already initialized.
    pub(crate) async fn initialize(&self, members: BTreeMap<u64, NodeInfo>) -> Result<(), String> {
        let running = self.running().ok_or("this node has no identity")?;
        match running.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns the leader to which appends go. A node that is cut off knows none, so it rejects an
    /// append instead of leaving its outcome unknown or redirecting the client to a former leader.
    pub(crate) fn known_leader(&self) -> Option<(u64, NodeInfo)> {
        if *self.inner.contact.borrow() == Contact::Lost {
            return None;
        }
        leader_of(&self.running()?.raft)
    }
}
