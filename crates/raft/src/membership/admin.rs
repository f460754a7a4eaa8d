//! Membership changes and other administrative requests.
//!
//! Each node has one actor that executes them, one at a time, while that node is the leader. Other
//! nodes forward them to the leader. Every step is idempotent, so a request with an unknown outcome
//! can simply be retried:
//!
//! - *Add*: the node at the address must be empty. It is given a new id from the log and its
//!   identity, and becomes a learner. It may be a replacement for a lost member. That intent is
//!   stored in the membership, so that any later leader completes it.
//! - *Promote*: a learner that has caught up becomes a voter, or replaces the member it was added
//!   for. The old member leaves and the new one enters in a single change.
//! - *Remove*: the node loses its vote and its membership, and is notified. Its id is never reused, and
//!   the log records that it has left with a copy of the data ([`annals_core::former_nodes`]).
//! - *Transfer*: leadership moves to another voter.
//! - *Lease*: one node at a time is allowed to restart ([`crate::leadership::lease`]).
//! - *Raise*: a new cluster version takes effect, because all members support it
//!   ([`annals_core::cluster_version`]).
//!
//! A change of the voters takes one entry if every old majority overlaps every new one. Otherwise, as
//! in the replacement of one of three voters, it takes two (joint consensus): first a membership in
//! which both the old and the new voters decide, then the new membership alone. If the leader that
//! wrote the first entry did not write the second, the current leader does. Otherwise the cluster
//! would continue to depend on machines that were being removed.

mod message;
mod peers;
mod removal_record;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::cluster_version::{ClusterVersion, ClusterVersions};
use annals_core::lease::Acquire;
use annals_core::{Command, Housekeeping, Proposal};
use annals_proto::annals::internal::v1 as pb;
use openraft::ChangeMembers;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::storage::RaftStateMachine;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

pub(crate) use self::message::{read_reply, read_request, write_reply, write_request};
pub(crate) use self::peers::{NetworkPeers, Peers};
use crate::error::{AdminError, AppendError};
use crate::identity::Identity;
use crate::leadership::lease::LeaseCondition;
use crate::request::proposer::{CommandKind, Proposer};
use crate::state::machine::{Raft, StateMachine};
use crate::types::{Membership, Metrics, NodeInfo, TypeConfig};

/// The capacity of the request queue.
const QUEUE: usize = 16;

/// The most entries by which a learner may lag and still count as caught up. It will have them long
/// before its vote is needed.
pub(crate) const LAG: u64 = 1_000;

/// How long another node may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the leader checks for an interrupted membership change.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for completing such a change.
const JOINT_CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The most attempts of one transfer of leadership. Each that fails blocks appends for an election.
/// Limit (internal): the transfer fails.
const TRANSFER_ATTEMPTS_MAX: u32 = 5;

/// A voter that has responded within this time counts as reachable.
const REACHABLE_WITHIN: Duration = Duration::from_secs(3);

/// An administrative request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Adopt the empty node at this `host:port` as a learner.
    AddNode {
        /// The node's address.
        address: String,
        /// The member that the new node replaces as soon as it has caught up. That member must be
        /// unreachable or have lost its disk. The new node may reuse its address.
        replaces: Option<u64>,
    },
    /// Make a learner that has caught up a voter.
    Promote {
        /// The learner.
        node: u64,
    },
    /// Remove a node from the cluster. Its id is never reused.
    Remove {
        /// The id of the node to remove.
        node: u64,
        /// Removes the node even if the reachable remaining voters are not a quorum. The cluster
        /// then accepts no appends until more of them return.
        force: bool,
    },
    /// Transfer leadership.
    TransferLeadership {
        /// The voter that takes over. `None` selects the one with the longest log.
        to: Option<u64>,
    },
    /// Grant or renew the maintenance lease.
    AcquireLease(Acquire, LeaseCondition),
    /// Raise the cluster version to the latest that all members support. Returns that version.
    RaiseClusterVersion,
}

/// A handle on the admin actor.
#[derive(Clone)]
pub(crate) struct Admin {
    requests: mpsc::Sender<Job>,
}

struct Job {
    request: AdminRequest,
    deadline: Instant,
    reply: oneshot::Sender<Result<u64, AdminError>>,
}

/// The actor that executes the requests.
pub(crate) struct Actor<M: RaftStateMachine<TypeConfig> = StateMachine> {
    pub(crate) raft: Raft<M>,
    pub(crate) identity: Identity,
    pub(crate) proposer: Proposer,
    pub(crate) peers: Arc<dyn Peers>,
    /// Returns the current cluster version, and the latest one that this node supports.
    pub(crate) versions: Box<dyn Fn() -> ClusterVersions + Send + Sync>,
}

impl Admin {
    /// Returns the handle and the actor's task, which the caller must spawn.
    pub(crate) fn new<M: RaftStateMachine<TypeConfig>>(
        actor: Actor<M>,
    ) -> (Admin, impl Future<Output = ()>) {
        let (requests, mut jobs) = mpsc::channel::<Job>(QUEUE);
        let task = async move {
            let mut last_failure = String::new();
            loop {
                let job = tokio::select! {
                    // A fixed order keeps the simulation deterministic.
                    biased;
                    job = jobs.recv() => job,
                    () = tokio::time::sleep(CHECK_INTERVAL) => {
                        actor.complete_joint_change().await;
                        continue;
                    }
                };
                let Some(job) = job else { return };
                // A request runs to completion even if its caller was cancelled.
                let result = actor.execute(&job.request, job.deadline).await;
                match &result {
                    Ok(node) => {
                        tracing::info!(request = ?job.request, node, "administrative request completed")
                    }
                    Err(error) => {
                        // A joining node retries continually, so warn about a repeated failure only
                        // once. A node that waits for the lease logs the reason itself.
                        let failure = format!("{:?}: {error}", job.request);
                        let is_lease = matches!(job.request, AdminRequest::AcquireLease(..));
                        if is_lease || failure == last_failure {
                            tracing::debug!(request = ?job.request, %error, "administrative request failed");
                        } else {
                            tracing::warn!(request = ?job.request, %error, "administrative request failed");
                        }
                        last_failure = failure;
                    }
                }
                let _ = job.reply.send(result);
            }
        };
        (Admin { requests }, task)
    }

    /// Executes a request. Fails with [`AdminError::NoLeader`] unless this node is the leader.
    pub(crate) async fn execute(
        &self,
        request: AdminRequest,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        let (reply, result) = oneshot::channel();
        let job = Job {
            request,
            deadline,
            reply,
        };
        match tokio::time::timeout_at(deadline.into(), self.requests.send(job)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(AdminError::ShuttingDown),
            Err(_) => {
                return Err(AdminError::Rejected(
                    "another administrative request is in progress".into(),
                ));
            }
        }
        match tokio::time::timeout_at(deadline.into(), result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(AdminError::Unknown("the node shut down".into())),
            Err(_) => Err(AdminError::Unknown(
                "the request did not finish before the deadline".into(),
            )),
        }
    }
}

impl<M: RaftStateMachine<TypeConfig>> Actor<M> {
    async fn execute(&self, request: &AdminRequest, deadline: Instant) -> Result<u64, AdminError> {
        if self.metrics().current_leader != Some(self.identity.node) {
            return Err(AdminError::NoLeader);
        }
        match request {
            AdminRequest::AddNode { address, replaces } => {
                self.await_committed_membership(deadline).await?;
                self.add(address, *replaces, deadline).await
            }
            AdminRequest::Promote { node } => {
                self.await_committed_membership(deadline).await?;
                self.promote(*node, deadline).await
            }
            AdminRequest::Remove { node, force } => {
                self.await_committed_membership(deadline).await?;
                self.remove(*node, *force, deadline).await
            }
            AdminRequest::TransferLeadership { to } => self.transfer(*to, deadline).await,
            AdminRequest::AcquireLease(acquire, condition) => {
                self.acquire_lease(*acquire, *condition, deadline).await
            }
            AdminRequest::RaiseClusterVersion => self.raise_cluster_version(deadline).await,
        }
    }

    /// Waits until the membership in this leader's log is committed. Before that, another leader can undo it, so
    /// a retry must not conclude from it that its change is done.
    async fn await_committed_membership(&self, deadline: Instant) -> Result<(), AdminError> {
        loop {
            let metrics = self.metrics();
            if metrics.current_leader != Some(self.identity.node) {
                return Err(AdminError::NoLeader);
            }
            if is_committed(&metrics) {
                return Ok(());
            }
            if tokio::time::Instant::now() >= deadline.into() {
                return Err(AdminError::Unknown(
                    "the last change of the membership is not committed yet".into(),
                ));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Raises the cluster version one step at a time. No member with an older release can join
    /// meanwhile: this actor executes one request at a time, and [`Actor::add`] rejects such a
    /// node.
    async fn raise_cluster_version(&self, deadline: Instant) -> Result<u64, AdminError> {
        // A new leader may not have applied all entries yet. The command's outcome then corrects
        // the version.
        let ClusterVersions {
            log: mut version,
            newest,
            is_log_empty,
        } = (self.versions)();

        // The first event of a log records the newest version, or else the oldest: a member that is
        // unreachable or has an earlier release must not keep the cluster from starting.
        if is_log_empty {
            let is_supported = newest == version || self.check_all_support(newest).await.is_ok();
            let first = if is_supported { newest } else { version };
            version = self.propose_cluster_version(first, deadline).await?;
        }
        while version < newest {
            let to = version.next();
            self.check_all_support(to).await?;
            version = self.propose_cluster_version(to, deadline).await?;
        }
        Ok(u64::from(version.get()))
    }

    /// Proposes to raise the cluster version. Returns the version after the command.
    async fn propose_cluster_version(
        &self,
        to: ClusterVersion,
        deadline: Instant,
    ) -> Result<ClusterVersion, AdminError> {
        let command = Proposal::of_node(Command::Housekeeping(Housekeeping::RaiseClusterVersion {
            to,
        }))
        .encode();
        let appended = self
            .proposer
            .append(command, CommandKind::Housekeeping, deadline);
        match appended.await {
            Ok(outcome) => outcome
                .into_cluster_version()
                .map_err(|error| AdminError::Unknown(error.to_string())),
            Err(AppendError::NotLeader { .. }) => Err(AdminError::NoLeader),
            Err(error) => Err(AdminError::Unknown(error.to_string())),
        }
    }

    /// Fails if a member does not support this version, because it would have to stop at the entry
    /// that raises it.
    async fn check_all_support(&self, version: ClusterVersion) -> Result<(), AdminError> {
        let metrics = self.metrics();
        for (id, node) in metrics
            .membership_config
            .nodes()
            .filter(|(id, _)| **id != self.identity.node)
        {
            let probe = self.probe(&node.address).await?;
            if probe.node != *id || probe.cluster[..] != self.identity.cluster.as_bytes()[..] {
                return Err(AdminError::Rejected(format!(
                    "the node at {} is no longer node {id}",
                    node.address
                )));
            }
            let known = probe.cluster_version;
            if known < u32::from(version.get()) {
                return Err(AdminError::Rejected(format!(
                    "node {id} runs annals {}, which supports cluster versions up to {known}: \
                     upgrade it first",
                    probe.version
                )));
            }
        }
        Ok(())
    }

    /// Adopts the node at `address` and adds it as a learner. Returns its id.
    async fn add(
        &self,
        address: &str,
        replaces: Option<u64>,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        let probe = self.probe(address).await?;
        self.check_supports_cluster_version(address, &probe)?;
        if replaces.is_some() {
            self.await_majority(deadline).await;
        }
        let metrics = self.metrics();
        let members: BTreeMap<u64, NodeInfo> = metrics
            .membership_config
            .nodes()
            .map(|(id, node)| (*id, node.clone()))
            .collect();
        let mut at_address = members.iter().filter(|(_, node)| node.address == address);

        // An empty replica at the address of a former replica: remove that one, and start over.
        if probe.replica && !probe.has_identity && replaces.is_none() {
            let is_former_replica = |(id, node): &(&u64, &NodeInfo)| {
                node.replica
                    && node.incarnation[..] != probe.incarnation[..]
                    && !is_voter(&metrics, **id)
            };
            if let Some((former, _)) = at_address.clone().find(is_former_replica) {
                // A replica's acknowledgements never counted, so it does not matter whether it left
                // or lost its disk.
                tracing::info!(
                    former,
                    address,
                    "a replica returned with an empty data directory; removing its former \
                     membership"
                );
                self.remove(*former, false, deadline).await?;
                return Box::pin(self.add(address, None, deadline)).await;
            }
        }

        // The node is already a member, so this is a retry or only adds the intent to replace.
        if let Some((id, node)) = at_address
            .clone()
            .find(|(_, node)| node.incarnation[..] == probe.incarnation[..])
        {
            let Some(old) = replaces.filter(|old| node.replaces != *old) else {
                return Ok(*id);
            };
            return self
                .record_replacement(*id, node, old, &metrics, deadline)
                .await;
        }

        // The address belongs to another member, which is allowed only if that one is replaced.
        if let Some((id, node)) = at_address.find(|(id, _)| replaces != Some(**id)) {
            return Err(AdminError::Rejected(format!(
                "node {id} has the address {address} with another data directory: if that \
                 directory is lost, run `annals cluster replace {} --with {address}`; otherwise \
                 restore the node's data directory",
                handle(*id, node, &members)
            )));
        }
        if let Some(old) = replaces {
            self.may_replace(old, address, probe.replica, &metrics)?;
        }

        // Resume with the id from an earlier attempt, or allocate one.
        let node = if probe.has_identity {
            // An earlier attempt may have stopped after the adoption and before the membership
            // change. That is resumed, but a node that has ever participated is rejected.
            if probe.cluster[..] != self.identity.cluster.as_bytes()[..] {
                return Err(AdminError::Rejected(format!(
                    "the node at {address} belongs to another cluster"
                )));
            }
            if probe.initialized {
                return Err(AdminError::Rejected(format!(
                    "the node at {address} was node {} of this cluster: empty its data directory first",
                    probe.node
                )));
            }
            probe.node
        } else {
            let highest_member = members.keys().copied().max().unwrap_or(0);
            self.allocate_id(highest_member, deadline).await?
        };

        // Check again: by now this leader has applied all entries of earlier leaders.
        self.check_supports_cluster_version(address, &probe)?;

        // Give the node its identity, then add it to the membership as a learner.
        let incarnation = self.adopt(address, node).await?;
        let info = NodeInfo {
            address: address.to_owned(),
            incarnation,
            name: probe.name,
            replica: probe.replica,
            replaces: replaces.unwrap_or(0),
        };
        let added = self.raft.add_learner(node, info, false);
        self.written(tokio::time::timeout_at(deadline.into(), added).await)?;
        Ok(node)
    }

    /// Allocates a node id through the log. It is greater than `above` and than all earlier ones.
    async fn allocate_id(&self, above: u64, deadline: Instant) -> Result<u64, AdminError> {
        let command =
            Proposal::of_node(Command::Housekeeping(Housekeeping::AllocateNode { above })).encode();
        let result = self
            .proposer
            .append(command, CommandKind::Housekeeping, deadline)
            .await;
        match result {
            Ok(outcome) => outcome
                .into_node()
                .map_err(|error| AdminError::Unknown(error.to_string())),
            Err(AppendError::NotLeader { .. }) => Err(AdminError::NoLeader),
            // An id that is allocated and not used is simply skipped.
            Err(error) => Err(AdminError::Unreachable(format!(
                "no node id could be allocated: {error}"
            ))),
        }
    }

    /// Gives the node at `address` its identity, which it makes durable before it responds.
    /// Returns its incarnation.
    async fn adopt(&self, address: &str, node: u64) -> Result<[u8; 16], AdminError> {
        let request = pb::AdoptRequest {
            cluster: self.identity.cluster.as_bytes().to_vec().into(),
            node,
            address: address.to_owned(),
            founders: Vec::new(),
            cluster_version: (self.versions)().log.get().into(),
        };
        let adoption = self.peers.adopt(address, request);
        let reply = match tokio::time::timeout(RESPONSE_TIMEOUT, adoption).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                return Err(AdminError::Rejected(status.message().to_owned()));
            }
            Ok(Err(status)) => return Err(unreachable_error(address, &status)),
            Err(_) => {
                return Err(AdminError::Unreachable(format!(
                    "the node at {address} did not respond"
                )));
            }
        };
        reply.incarnation[..].try_into().map_err(|_| {
            AdminError::Rejected(format!(
                "the node at {address} sent an unreadable incarnation"
            ))
        })
    }

    /// Rejects a node that does not support the cluster version.
    fn check_supports_cluster_version(
        &self,
        address: &str,
        probe: &pb::ProbeReply,
    ) -> Result<(), AdminError> {
        let version = (self.versions)().log;
        let known = probe.cluster_version;
        if known >= u32::from(version.get()) {
            return Ok(());
        }
        Err(AdminError::Rejected(format!(
            "the node at {address} runs annals {}, which supports cluster versions up to {known}, \
             but the cluster version is {version}: start it with a newer release",
            probe.version
        )))
    }

    /// Records that an existing learner will replace member `old`.
    async fn record_replacement(
        &self,
        id: u64,
        node: &NodeInfo,
        old: u64,
        metrics: &Metrics,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        if id == old
            || metrics
                .membership_config
                .voter_ids()
                .any(|voter| voter == id)
        {
            return Err(AdminError::Rejected(format!(
                "node {id} at {} is already a member in its own right: remove the node that \
                 should leave (`annals cluster remove`)",
                node.address
            )));
        }
        self.may_replace(old, &node.address, node.replica, metrics)?;
        // Its address and incarnation, which identify it to its peers, stay unchanged.
        let info = NodeInfo {
            replaces: old,
            ..node.clone()
        };
        self.change(
            ChangeMembers::SetNodes(BTreeMap::from([(id, info)])),
            deadline,
        )
        .await?;
        Ok(id)
    }

    /// Checks that a new node may replace member `old`.
    fn may_replace(
        &self,
        old: u64,
        address: &str,
        replica: bool,
        metrics: &Metrics,
    ) -> Result<(), AdminError> {
        let membership = metrics.membership_config.membership();
        let Some(info) = membership.get_node(&old) else {
            return Err(AdminError::NotFound(format!("there is no node {old}")));
        };
        // If a different data directory is at its address, the old node is not coming back.
        let is_gone = old != self.identity.node
            && (info.address == address || !self.is_present(metrics, old));
        if !is_gone {
            return Err(AdminError::Rejected(format!(
                "node {old} is running with its data: stop it before replacing it, or add the new \
                 node and then remove node {old}"
            )));
        }

        // Replacing a voter needs a node that can vote, and a quorum that includes it.
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        if !voters.contains(&old) {
            return Ok(());
        }
        if replica {
            return Err(AdminError::Rejected(format!(
                "the node at {address} is a replica, which never votes, but node {old} is a voter"
            )));
        }
        let others = voters
            .iter()
            .filter(|id| **id != old && self.is_present(metrics, **id))
            .count();
        if (others + 1) * 2 <= voters.len() {
            return Err(AdminError::Rejected(format!(
                "of the {} voters only {others} can be reached: together with a new one they \
                 would not form a quorum",
                voters.len()
            )));
        }
        Ok(())
    }

    async fn promote(&self, node: u64, deadline: Instant) -> Result<u64, AdminError> {
        // Wait until the learner has caught up. The membership may change meanwhile.
        let replaces = loop {
            let metrics = self.metrics();
            let membership = metrics.membership_config.membership();
            let Some(info) = membership.get_node(&node) else {
                return Err(AdminError::NotFound(format!("there is no node {node}")));
            };
            let replaces = Some(info.replaces).filter(|old| membership.get_node(old).is_some());
            if info.replica && replaces.is_none() {
                return Err(AdminError::Rejected(format!(
                    "node {node} is a replica, which never votes"
                )));
            }
            if membership.voter_ids().any(|id| id == node) && !is_joint(&metrics) {
                return Ok(node);
            }
            let last = metrics.last_log_index.unwrap_or(0);
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|replication| replication.get(&node))
                .cloned()
                .flatten();
            match matched {
                Some(matched) if matched.index() + LAG >= last => break replaces,
                _ if tokio::time::Instant::now() + Duration::from_millis(100)
                    >= deadline.into() =>
                {
                    let behind =
                        matched.map_or(last, |matched| last.saturating_sub(matched.index()));
                    return Err(AdminError::Rejected(format!(
                        "node {node} is still {behind} entries behind: wait until it has caught up"
                    )));
                }
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        };

        match replaces {
            Some(old) => self.replace_member(node, old, deadline).await?,
            None => {
                self.change(ChangeMembers::AddVoterIds(BTreeSet::from([node])), deadline)
                    .await?
            }
        }
        Ok(node)
    }

    /// Replaces member `old` with a learner that has caught up.
    async fn replace_member(
        &self,
        node: u64,
        old: u64,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        if old == self.identity.node {
            return Err(AdminError::Rejected(format!(
                "node {old}, which node {node} was to replace, is back and is the leader: remove \
                 the node that should leave"
            )));
        }
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let Some(info) = membership.get_node(&old).cloned() else {
            return Ok(());
        };
        self.reserve_id(old, membership, deadline).await?;
        self.record_removal(old, &info, deadline).await?;
        let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
        if voters.remove(&old) {
            // The number of voters never changes, and at no point does the old node count without
            // the new one.
            voters.insert(node);
            self.change(ChangeMembers::ReplaceAllVoters(voters), deadline)
                .await?;
        } else {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([old])), deadline)
                .await?;
        }
        tracing::info!(node, old, "replaced a member");
        self.retire(old, &info).await;
        Ok(())
    }

    /// Waits briefly until a majority of the voters is reachable. A leader that was just elected,
    /// or whose machine was paused, has to hear from them first.
    async fn await_majority(&self, deadline: Instant) {
        let wait_until = tokio::time::Instant::now() + REACHABLE_WITHIN;
        loop {
            let metrics = self.metrics();
            let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
            let present = voters
                .iter()
                .filter(|id| self.is_present(&metrics, **id))
                .count();
            if present * 2 > voters.len()
                || tokio::time::Instant::now() >= wait_until.min(deadline.into())
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn remove(&self, node: u64, force: bool, deadline: Instant) -> Result<u64, AdminError> {
        self.await_majority(deadline).await;
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership().clone();
        let Some(info) = membership.get_node(&node).cloned() else {
            return Err(AdminError::NotFound(format!("there is no node {node}")));
        };

        // A voter may leave only if the remaining voters can form a quorum.
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        if voters.contains(&node) {
            let left: BTreeSet<u64> = voters.iter().copied().filter(|id| *id != node).collect();
            if left.is_empty() {
                return Err(AdminError::Rejected(format!(
                    "node {node} is the only voter"
                )));
            }
            let present = left
                .iter()
                .filter(|id| self.is_present(&metrics, **id))
                .count();
            if present * 2 <= left.len() && !force {
                return Err(AdminError::Rejected(format!(
                    "of the {} voters that would be left only {present} can be reached: they \
                     would not form a quorum",
                    left.len()
                )));
            }
            if node == self.identity.node {
                // A leader does not remove itself. The caller retries with the new leader.
                self.transfer(None, deadline).await?;
                return Err(AdminError::NoLeader);
            }
            self.reserve_id(node, &membership, deadline).await?;
            self.record_removal(node, &info, deadline).await?;
            self.change(
                ChangeMembers::RemoveVoters(BTreeSet::from([node])),
                deadline,
            )
            .await?;
        } else {
            self.reserve_id(node, &membership, deadline).await?;
            self.record_removal(node, &info, deadline).await?;
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([node])), deadline)
                .await?;
        }
        self.retire(node, &info).await;
        Ok(node)
    }

    /// Ensures that the id of a departing node is never allocated again. The log knows the ids that
    /// it has allocated, and `add` knows those of current members, but the log did not allocate the
    /// ids of the initial members.
    async fn reserve_id(
        &self,
        node: u64,
        membership: &Membership,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        if membership.nodes().any(|(id, _)| *id > node) {
            return Ok(());
        }
        let command = Proposal::of_node(Command::Housekeeping(Housekeeping::AllocateNode {
            above: node - 1,
        }))
        .encode();
        match self
            .proposer
            .append(command, CommandKind::Housekeeping, deadline)
            .await
        {
            Ok(_) => Ok(()),
            Err(AppendError::NotLeader { .. }) => Err(AdminError::NoLeader),
            // The membership is unchanged.
            Err(error) => Err(AdminError::Unreachable(format!(
                "id {node} could not be reserved against reuse: {error}"
            ))),
        }
    }

    /// Notifies a node that it was removed. This is best effort: a node that was offline finds out
    /// when it requests votes.
    async fn retire(&self, node: u64, info: &NodeInfo) {
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.peers.retire(node, info)).await {
            Ok(Ok(())) => {}
            Ok(Err(status)) => tracing::info!(node, %status, "failed to notify the removed node"),
            Err(_) => tracing::info!(node, "failed to notify the removed node: no response"),
        }
    }

    async fn transfer(&self, to: Option<u64>, deadline: Instant) -> Result<u64, AdminError> {
        let me = self.identity.node;
        let mut candidates = other_voters(&self.metrics(), me);
        match to {
            Some(to) if to == me => return Ok(me),
            Some(to) if !candidates.contains(&to) => {
                return Err(AdminError::NotFound(format!("there is no voter {to}")));
            }
            Some(to) => candidates = vec![to],
            None if candidates.is_empty() => {
                let why = "there is no other voter that could take over";
                return Err(AdminError::Rejected(why.into()));
            }
            None => {}
        }
        let target = match to {
            Some(to) => format!("node {to}"),
            None => "another voter".to_owned(),
        };

        // Wait until another node leads. If the target is too slow to take over, this node can win the
        // election that follows, and then chooses and asks again.
        let mut changes = self.raft.server_metrics();
        let mut asked_under = None;
        let mut attempts = 0;
        loop {
            let server = changes.borrow_watched().clone();
            if let Some(leader) = server.current_leader.filter(|leader| *leader != me) {
                if to.is_some_and(|to| to != leader) {
                    return Err(AdminError::Rejected(format!(
                        "{target} has not taken over: node {leader} has won the election"
                    )));
                }
                return Ok(leader);
            }
            if server.current_leader == Some(me) && asked_under != Some(server.vote) {
                let mut chosen = None;
                if attempts < TRANSFER_ATTEMPTS_MAX {
                    chosen = self.await_successor(&candidates).await;
                }
                let Some(chosen) = chosen else {
                    return Err(AdminError::Rejected(format!(
                        "{target} cannot be reached, or is too slow to take over"
                    )));
                };
                attempts += 1;
                asked_under = Some(server.vote);
                let transfer = self.raft.trigger().transfer_leader(chosen).await;
                transfer.map_err(|_| AdminError::ShuttingDown)?;
            }
            match tokio::time::timeout_at(deadline.into(), changes.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(AdminError::ShuttingDown),
                Err(_) => {
                    return Err(AdminError::Unknown(format!(
                        "{target} has not taken over before the deadline"
                    )));
                }
            }
        }
    }

    /// Returns the [`successor`], if a candidate responds soon. A leader that was just elected has not heard from
    /// anyone yet.
    async fn await_successor(&self, candidates: &[u64]) -> Option<u64> {
        let wait_until = tokio::time::Instant::now() + REACHABLE_WITHIN;
        loop {
            let chosen = successor(&self.metrics(), candidates);
            if chosen.is_some() || tokio::time::Instant::now() >= wait_until {
                return chosen;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn is_present(&self, metrics: &Metrics, node: u64) -> bool {
        node == self.identity.node || recent_silence(metrics, node).is_some()
    }

    async fn probe(&self, address: &str) -> Result<pb::ProbeReply, AdminError> {
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.peers.probe(address)).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(status)) => Err(unreachable_error(address, &status)),
            Err(_) => Err(AdminError::Unreachable(format!(
                "the node at {address} did not respond"
            ))),
        }
    }

    async fn change(
        &self,
        change: ChangeMembers<u64, NodeInfo>,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let changed = self.raft.change_membership(change, false);
        self.written(tokio::time::timeout_at(deadline.into(), changed).await)
    }

    /// Completes a change of the voters that was interrupted in the joint membership.
    async fn complete_joint_change(&self) {
        let metrics = self.metrics();
        if metrics.current_leader != Some(self.identity.node)
            || !is_joint(&metrics)
            || !is_committed(&metrics)
        {
            return;
        }
        tracing::info!(membership = %metrics.membership_config, "completing an interrupted membership change");
        // Any change to the voters of a joint membership ends with the new voters alone.
        let nothing_more = ChangeMembers::AddVoterIds(BTreeSet::new());
        if let Err(error) = self
            .change(nothing_more, Instant::now() + JOINT_CHANGE_TIMEOUT)
            .await
        {
            tracing::warn!(%error, "failed to complete the interrupted membership change");
        }
    }

    /// Converts the result of a membership write into that of the request.
    fn written<T>(
        &self,
        result: Result<
            Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>,
            tokio::time::error::Elapsed,
        >,
    ) -> Result<(), AdminError> {
        match result {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(AdminError::NoLeader)
            }
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
                Err(AdminError::Rejected(error.to_string()))
            }
            Ok(Err(RaftError::APIError(
                error @ (ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::PreconditionFailed(_)),
            ))) => Err(AdminError::Unknown(error.to_string())),
            Ok(Err(RaftError::Fatal(_))) => Err(AdminError::ShuttingDown),
            Err(_) => Err(AdminError::Unknown(
                "the change was not committed before the deadline".into(),
            )),
        }
    }

    fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }
}

/// True if the latest membership in the log is committed.
pub(crate) fn is_committed(metrics: &Metrics) -> bool {
    metrics.committed_membership_config.log_id() == metrics.membership_config.log_id()
}

/// How the command line refers to a member: by its name, or by its id if the name is ambiguous.
fn handle(id: u64, node: &NodeInfo, members: &BTreeMap<u64, NodeInfo>) -> String {
    let is_only = members
        .values()
        .filter(|other| other.display_name() == node.display_name())
        .count()
        == 1;
    if is_only {
        node.display_name().to_owned()
    } else {
        id.to_string()
    }
}

fn is_voter(metrics: &Metrics, node: u64) -> bool {
    metrics
        .membership_config
        .voter_ids()
        .any(|voter| voter == node)
}

pub(crate) fn is_joint(metrics: &Metrics) -> bool {
    metrics.membership_config.get_joint_config().len() > 1
}

/// Returns the time since the leader has heard from a member, or `None` if that member counts as unreachable.
fn recent_silence(metrics: &Metrics, node: u64) -> Option<Duration> {
    let heard = metrics.heartbeat.as_ref()?.get(&node)?.as_ref()?;
    Some(heard.elapsed()).filter(|silence| *silence < REACHABLE_WITHIN)
}

pub(crate) fn other_voters(metrics: &Metrics, me: u64) -> Vec<u64> {
    let voters = metrics.membership_config.voter_ids();
    voters.filter(|id| *id != me).collect()
}

/// Returns the reachable candidate with the longest log. In an idle cluster all logs are equal, so the one that has
/// responded last is preferred: another may just have failed.
pub(crate) fn successor(metrics: &Metrics, candidates: &[u64]) -> Option<u64> {
    let replication = metrics.replication.as_ref()?;
    let ranked = candidates.iter().filter_map(|id| {
        let silence = recent_silence(metrics, *id)?;
        let matched = replication.get(id)?.as_ref().map(|last| last.index());
        Some((matched, Reverse(silence), *id))
    });
    ranked.max().map(|(_, _, id)| id)
}

fn unreachable_error(address: &str, status: &Status) -> AdminError {
    AdminError::Unreachable(format!(
        "the node at {address} cannot be reached: {}",
        status.message()
    ))
}
