//! Builds the [`Status`] that a node reports.

use std::time::Duration;

use openraft::Instant as _;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use uuid::Uuid;

use super::Node;
use super::running::Running;
use crate::status::{Contact, Member, Phase, Role, Status};
use crate::types::{Metrics, index_of};

/// A peer that has responded within this time counts as reachable.
const REACHABLE: Duration = Duration::from_secs(3);

impl Node {
    pub(crate) fn publish_status(&self) {
        let status = self.make_status();
        self.inner.status.send_if_modified(|current| {
            let changed = *current != status;
            *current = status;
            changed
        });
    }

    pub(super) fn make_status(&self) -> Status {
        let inner = &self.inner;
        let phase = *inner.phase.borrow();
        let identity = self.identity();
        let mut status = no_status(inner.incarnation);
        status.phase = phase;
        status.contact = *inner.contact.borrow();
        status.cluster = identity.map(|identity| identity.cluster);
        status.node = identity.map_or(0, |identity| identity.node);
        status.durable = self.durable().saturating_sub(1);
        let Some(running) = inner.running.get() else {
            return status;
        };
        let metrics = newest_metrics(running);
        let participates = !matches!(phase, Phase::Removed | Phase::Outdated | Phase::Stopped);
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();

        // A node that is cut off neither claims to be the leader nor names one.
        let is_cut_off = status.contact == Contact::Lost;
        status.role = match metrics.state {
            ServerState::Leader if participates && is_cut_off => Role::Follower,
            ServerState::Leader if participates => Role::Leader,
            ServerState::Follower if participates => Role::Follower,
            ServerState::Candidate if participates => Role::Candidate,
            ServerState::Leader
            | ServerState::Follower
            | ServerState::Candidate
            | ServerState::Learner
            | ServerState::Shutdown => Role::Learner,
        };
        status.term = metrics.current_term;
        if participates
            && !is_cut_off
            && let Some(leader) = metrics.current_leader
        {
            let info = metrics.membership_config.get_node(&leader);
            status.leader = info.map(|info| (leader, info.address.clone()));
        }

        // A leader that is cut off still reports which members it reaches, for the operator.
        let leads = participates && metrics.state == ServerState::Leader;
        status.members = metrics
            .membership_config
            .nodes()
            .map(|(id, node)| {
                // Only the leader knows how much of the log each member has.
                let matched = if !leads {
                    None
                } else if *id == running.identity.node {
                    metrics.last_log_index
                } else {
                    let matched = metrics
                        .replication
                        .as_ref()
                        .and_then(|all| all.get(id))
                        .and_then(Option::as_ref);
                    matched.map(|matched| matched.index())
                };

                // A follower knows only that it and its leader are reachable.
                let heard = metrics
                    .heartbeat
                    .as_ref()
                    .and_then(|all| all.get(id))
                    .and_then(Option::as_ref);
                let reachable = *id == running.identity.node
                    || heard.is_some_and(|heard| heard.elapsed() < REACHABLE)
                    || (!leads && !is_cut_off && metrics.current_leader == Some(*id));

                let mut member = Member {
                    id: *id,
                    address: node.address.clone(),
                    voter: voters.contains(id),
                    matched,
                    reachable,
                    name: node.display_name().to_owned(),
                    replica: node.replica,
                    replaces: Some(node.replaces)
                        .filter(|old| metrics.membership_config.get_node(old).is_some()),
                    version: None,
                    applied: None,
                    disk: None,
                    drain_waiting_seconds: 0,
                };

                // This node's details are at hand. Those of other members come from their reports.
                if *id == running.identity.node {
                    member.version =
                        Some(inner.config.version.clone()).filter(|version| !version.is_empty());
                    member.applied = Some(running.applied.borrow().saturating_sub(1));
                    member.disk = Some(inner.disk.status());
                    member.drain_waiting_seconds = inner.stop_intent.waiting_seconds();
                } else {
                    inner.member_reports.complete(&mut member);
                }
                member
            })
            .collect();

        status.last_log = metrics.last_log_index.unwrap_or(0);
        status.committed = index_of(metrics.cluster_committed.as_ref())
            .max(index_of(metrics.local_committed.as_ref()));
        status.applied = running.applied.borrow().saturating_sub(1);
        status.snapshot = index_of(metrics.snapshot.as_ref());
        status.purged = index_of(metrics.purged.as_ref());
        if leads {
            status.quorum_acked_ago = metrics.last_quorum_acked.map(|acked| acked.elapsed());
        }
        status
    }
}

/// Returns the metrics of the consensus library, with the latest role, leader and membership.
///
/// The library publishes those a moment before the rest. Requests are routed by them, and their change wakes the task
/// that publishes the status, so the status must not be older than they are.
fn newest_metrics(running: &Running) -> Metrics {
    let mut metrics = running.metrics();
    let server = running.raft.server_metrics().borrow_watched().clone();
    metrics.current_term = metrics.current_term.max(server.vote.leader_id.term);
    metrics.state = server.state;
    metrics.current_leader = server.current_leader;
    metrics.membership_config = server.membership_config;
    metrics
}

pub(crate) fn no_status(incarnation: Uuid) -> Status {
    Status {
        cluster: None,
        node: 0,
        incarnation,
        phase: Phase::Waiting,
        role: Role::Learner,
        term: 0,
        leader: None,
        contact: Contact::Current,
        members: Vec::new(),
        last_log: 0,
        committed: 0,
        applied: 0,
        durable: 0,
        snapshot: 0,
        purged: 0,
        quorum_acked_ago: None,
    }
}
