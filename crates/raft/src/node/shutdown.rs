//! Stops a node in the reverse order of its start, with as little disruption to its peers as
//! possible.

use std::time::{Duration, Instant};

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use super::Node;
use crate::blocking;
use crate::membership::admin::{self, AdminRequest};
use crate::membership::replica_reset;
use crate::node::running::Running;
use crate::status::Phase;

/// The timeout of the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time that a replica may take to leave the cluster.
const LEAVE: Duration = Duration::from_secs(3);

/// How long to wait for the outcomes of proposed commands.
const DRAIN: Duration = Duration::from_secs(1);

impl Node {
    /// Stops the node. It transfers leadership if it is the leader (within 2 s), stops consensus,
    /// flushes the state and closes its files. Later operations fail.
    pub async fn shutdown(&self) {
        if self.inner.stopping.is_cancelled() {
            return;
        }
        self.leave().await;

        // Reject new appends, and let another voter take over while consensus still runs.
        self.inner.phase.send_replace(Phase::ShuttingDown);
        self.publish_status();
        if let Some(running) = self.running() {
            self.hand_over(running).await;
            // Give the commands in flight a short time to get their outcomes.
            let _ = tokio::time::timeout(DRAIN, running.proposer.drained()).await;
        }

        // Stop consensus and all tasks.
        self.inner.stopping.cancel();
        if let Some(running) = self.running()
            && let Err(error) = running.raft.shutdown().await
        {
            tracing::warn!(%error, "replication did not stop cleanly");
        }
        if tokio::time::timeout(Duration::from_secs(5), self.inner.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!("some tasks did not end in time");
        }

        // Close the state and the log, and unlock the directory last.
        let store = self.inner.store.clone();
        match blocking::run(move || store.close()).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "the state could not be flushed; it will be applied again from the log")
            }
            Err(error) => tracing::error!(%error, "the state could not be flushed"),
        }
        self.inner.log.close().await;
        self.inner.phase.send_replace(Phase::Stopped);
        self.publish_status();
        drop(self.inner.lock.lock().take());
    }

    /// Leaves the cluster, if this node is a replica with `leave_on_shutdown`.
    async fn leave(&self) {
        let config = &self.inner.config;
        let status = self.status();
        let is_replica = status
            .members
            .iter()
            .any(|member| member.id == status.node && member.replica);
        if !config.leave_on_shutdown || !is_replica || status.phase == Phase::Removed {
            return;
        }
        if let Err(error) = replica_reset::announce(&config.data) {
            tracing::error!(%error, "failed to record the departure; this replica stays in its cluster");
            return;
        }
        let request = AdminRequest::Remove {
            node: status.node,
            force: false,
        };
        match self.administer(request, Instant::now() + LEAVE).await {
            Ok(_) => tracing::info!("this replica has left its cluster"),
            Err(error) => tracing::warn!(%error, "this replica could not leave its cluster"),
        }
    }

    async fn hand_over(&self, running: &Running) {
        let metrics = running.metrics();
        if metrics.state != ServerState::Leader {
            return;
        }
        let candidates = admin::other_voters(&metrics, running.identity.node);
        let Some(to) = admin::successor(&metrics, &candidates) else {
            return;
        };
        if running.raft.trigger().transfer_leader(to).await.is_err() {
            return;
        }
        let mut changes = running.raft.server_metrics();
        let handed_over = async {
            while changes.borrow_watched().current_leader == Some(running.identity.node) {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        if tokio::time::timeout(TRANSFER_TIMEOUT, handed_over)
            .await
            .is_err()
        {
            tracing::warn!(to, "leadership transfer timed out");
        }
    }
}
