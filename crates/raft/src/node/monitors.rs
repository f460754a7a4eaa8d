//! Background tasks that supervise a running node.

use std::time::Duration;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use super::Node;
use crate::error::OpenError;
use crate::identity;
use crate::state::machine::Raft;
use crate::status::{Phase, Role};
use crate::types::TypeConfig;

/// How often the status is refreshed even if nothing is known to have changed.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// Ends the process if the consensus library's core exits unexpectedly. A node that serves reads
/// but never learns of new entries is worse than one that is down.
pub(crate) async fn watch_core(node: Node, raft: Raft) {
    let mut metrics = raft.metrics();
    loop {
        let state = metrics.borrow_watched().running_state.clone();
        let stopped = match (state, metrics.changed().await) {
            (Err(fatal), _) => fatal.to_string(),
            (Ok(()), Err(_)) => "the consensus core has exited".to_owned(),
            (Ok(()), Ok(())) => continue,
        };
        // A process that is shutting down may drop the core before it drops this task. In that case
        // the sleep never returns.
        tokio::time::sleep(Duration::from_millis(200)).await;
        // A removed node stops its core itself.
        if node.stopping().is_cancelled() || node.running().is_none() {
            return;
        }
        crate::stop_process::stop_process("replication stopped", &std::io::Error::other(stopped));
    }
}

/// Marks the node as ready once everything that was committed at its start is applied.
pub(crate) async fn watch_recovery(node: Node, raft: Raft) {
    let mut metrics = raft.metrics();
    let target = loop {
        let target = {
            let metrics = metrics.borrow_watched();
            let committed = metrics
                .cluster_committed
                .as_ref()
                .map(|committed| committed.index() + 1);
            metrics.current_leader.and(committed)
        };
        match target {
            Some(target) => break target,
            None if metrics.changed().await.is_err() => return,
            None => {}
        }
    };
    let Some(running) = node.running() else {
        return;
    };
    let mut applied = running.applied.clone();
    if applied.wait_for(|applied| *applied >= target).await.is_ok() {
        node.inner.phase.send_if_modified(|phase| {
            let recovering = matches!(
                phase,
                Phase::Recovering | Phase::Bootstrapping | Phase::Waiting
            );
            if recovering {
                *phase = Phase::Ready;
            }
            recovering
        });
        node.publish_status();
    }
}

/// Stops consensus once this node is removed from the cluster.
pub(crate) async fn watch_removal(node: Node, mut removed: watch::Receiver<bool>) {
    if removed.wait_for(|removed| *removed).await.is_err() {
        return;
    }
    tracing::warn!("this node was removed from its cluster: it no longer participates");
    if let Err(error) = identity::mark_removed(&node.config().data) {
        tracing::error!(%error, "failed to record the removal in the data directory");
    }
    let raft = node.running().map(|running| running.raft.clone());
    node.inner.phase.send_replace(Phase::Removed);
    node.publish_status();
    if let Some(raft) = raft
        && let Err(error) = raft.shutdown().await
    {
        tracing::warn!(%error, "replication did not stop cleanly");
    }
}

/// Stops consensus once this node is known to run on an outdated copy of its disk. The node's owner
/// ends the process ([`Node::outdated`]).
pub(crate) async fn watch_outdated(node: Node) {
    let why = node.outdated().await;
    tracing::error!("{why}");
    node.rejected_as_outdated(why);
    let raft = node.running().map(|running| running.raft.clone());
    node.inner.phase.send_replace(Phase::Outdated);
    node.publish_status();
    if let Some(raft) = raft
        && let Err(error) = raft.shutdown().await
    {
        tracing::warn!(%error, "replication did not stop cleanly");
    }
}

impl Node {
    /// Records in the data directory why it must no longer be used, and returns that as an error.
    pub(crate) fn rejected_as_outdated(&self, why: String) -> OpenError {
        let path = self.inner.config.data.clone();
        if let Err(error) = identity::mark_outdated(&path, &why) {
            tracing::error!(%error, "failed to mark the data directory as outdated");
        }
        OpenError::Outdated { path, why }
    }
}

/// Returns when the vote, the role, the leader or the membership differs from `seen`, and updates that.
async fn role_changes(
    changes: &mut WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    seen: &mut Option<RaftServerMetrics<TypeConfig>>,
) {
    loop {
        // A removed node's replication has ended, so no more changes will arrive.
        if changes.changed().await.is_err() {
            return std::future::pending().await;
        }

        // The time of the leader's last request changes with every append, which must not wake all watchers.
        let mut latest = changes.borrow_watched().clone();
        latest.last_leader_contact = None;
        if seen.as_ref() != Some(&latest) {
            *seen = Some(latest);
            return;
        }
    }
}

pub(crate) async fn keep_status(node: Node) {
    let stopping = node.stopping().clone();
    let mut phase = node.inner.phase.subscribe();
    let observer = node.config().observer.clone();
    let mut before = node.make_status();
    // Reuse one receiver, because a new one immediately reports a change.
    let mut changes = None;
    let mut seen = None;
    loop {
        if changes.is_none() {
            changes = node
                .inner
                .running
                .get()
                .map(|running| running.raft.server_metrics());
        }
        tokio::select! {
            () = tokio::time::sleep(STATUS_INTERVAL) => {}
            _ = phase.changed() => {}
            () = async {
                match changes.as_mut() {
                    Some(changes) => role_changes(changes, &mut seen).await,
                    None => std::future::pending().await,
                }
            } => {}
            () = stopping.cancelled() => return,
        }
        node.publish_status();
        if let Some(running) = node.running() {
            let membership = running.metrics().membership_config;
            node.address_book()
                .set_members(running.identity.cluster, membership.membership());
        }
        let now = node.make_status();
        // Every election passes through a time without a leader, which is not a change of its own.
        if now.leader.is_some() && now.leader != before.leader {
            observer.leader_changed();
        }
        if now.role == Role::Candidate && before.role != Role::Candidate {
            observer.election_started();
        }
        before = now;
    }
}
