//! Explains to an operator what a node is waiting for.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use crate::node::Node;
use crate::status::{Contact, Phase, Status};

impl Node {
    /// Returns what replication is waiting for, followed by each peer that does not respond and the
    /// reason. The messages are for logs, and their wording may change.
    ///
    /// This opens a new connection to each peer, and takes a few seconds if one is unreachable.
    pub async fn waiting_for(&self) -> Vec<String> {
        let mut status = self.status();

        // Before there is a membership, the peers are the other initial members.
        let mut peers: BTreeSet<String> = status
            .members
            .iter()
            .map(|member| member.address.clone())
            .collect();
        if peers.is_empty() {
            peers.extend(self.founders().list());
        }
        peers.remove(&self.config().address);

        let checks = peers.iter().map(|address| async move {
            let why = self.connector().check(address).await.err()?;
            Some((address, why))
        });
        let unreachable: BTreeMap<&String, String> =
            join_all(checks).await.into_iter().flatten().collect();

        // A node that has just started still names the leader from before its restart.
        status
            .leader
            .take_if(|(_, address)| unreachable.contains_key(&*address));

        let mut reasons = Vec::from_iter(self.pending_step(&status));
        for (address, why) in unreachable {
            reasons.push(format!("cannot reach {address} ({why})"));
        }
        reasons
    }

    /// Describes the step that has to complete before this node can serve, if there is one.
    fn pending_step(&self, status: &Status) -> Option<String> {
        let is_serving = status.phase == Phase::Ready && status.contact == Contact::Current;
        if is_serving || matches!(status.phase, Phase::Removed | Phase::Outdated) {
            return None;
        }
        if let Some((leader, _)) = &status.leader {
            return Some(format!(
                "catching up with the leader, node {leader}: entry {} is applied, and the log ends \
                 at entry {}",
                status.applied, status.last_log
            ));
        }
        if !status.members.is_empty() {
            let voters = status.members.iter().filter(|member| member.voter).count();
            return Some(format!(
                "waiting for a leader, which needs {} of the {voters} voters",
                voters / 2 + 1
            ));
        }

        // This node has not received a log yet.
        let join_state = self.inner.join_state.lock().clone();
        if let Some(reason) = join_state.or_else(|| self.lost_disk_reason()) {
            return Some(reason);
        }
        Some(match (status.cluster, self.founders().list().first()) {
            (Some(_), _) => "waiting for the leader to send the log".to_owned(),
            (None, Some(coordinator)) => format!("waiting for {coordinator} to form the cluster"),
            (None, None) => "waiting to be added to a cluster (annals cluster add)".to_owned(),
        })
    }
}
