//! Announces a node's new boot to all members.
//!
//! Consensus messages mostly travel between the leader and each follower. A follower may therefore
//! never learn another follower's latest boot, and could not detect an older copy of that node's
//! disk ([`crate::identity::lineage`]). So a starting node greets every member:
//!
//! - *before it participates*, concurrently and for at most [`GREETING_TIMEOUT`]. If a member
//!   remembers a boot that this node lacks, it rejects the greeting and the node does not start. No
//!   response is required: nodes that start at the same time all proceed, because none of them
//!   listens yet.
//! - *afterwards*, until each member has responded once, including members that join later.
//!
//! From then on every member that this node ever reached remembers this boot.
//!
//! The connection for a greeting also announces this node's IP address to the member
//! ([`crate::network::connector`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annals_proto::annals::internal::v1 as pb;
use futures::future::join_all;
use tonic::Status;

use crate::identity::peer_boots::PeerBoots;
use crate::identity::{self, Identity};
use crate::network::peer::{Channels, outdated_copy};
use crate::node::Node;
use crate::offline::recover;
use crate::types::{Membership, NodeInfo};

/// How long the start waits for members to respond.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay before members that have not responded are greeted again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Introduces this node to members.
#[derive(Clone)]
pub(crate) struct Announcement {
    pub(crate) identity: Identity,
    pub(crate) channels: Arc<Channels>,
    pub(crate) memory: PeerBoots,
}

impl Announcement {
    /// Greets all members that are not in `known`, and adds those that respond.
    ///
    /// # Errors
    /// The reason why this node must not participate: a member shows that it runs on an outdated
    /// copy of its disk, or that the cluster was recovered without it.
    pub(crate) async fn greet_all(
        &self,
        membership: &Membership,
        known: &mut BTreeSet<u64>,
    ) -> Result<(), String> {
        let ungreeted = membership
            .nodes()
            .filter(|(id, _)| **id != self.identity.node && !known.contains(id));
        let calls = ungreeted.map(|(id, node)| async move {
            let response = tokio::time::timeout(GREETING_TIMEOUT, self.greet(*id, node)).await;
            (
                *id,
                response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))),
            )
        });
        for (id, response) in join_all(calls).await {
            match response {
                Ok(()) => {
                    known.insert(id);
                }
                Err(status) => {
                    // Check against this node's lineage: the rejection may be meant for an earlier
                    // process.
                    let missed = identity::missed_boot(status.metadata());
                    if let Some(boot) = missed.filter(|boot| !self.identity.lineage.holds(boot)) {
                        let evidence = format!(
                            "node {id} remembers its boot {boot}, which this disk has no record of"
                        );
                        return Err(outdated_copy(self.identity.node, &evidence));
                    }
                    if let Some(why) = recover::abandoned_by(id, status.metadata()) {
                        return Err(why);
                    }
                    tracing::debug!(peer = id, %status, "failed to announce this boot to a member; will retry");
                }
            }
        }
        Ok(())
    }

    async fn greet(&self, id: u64, node: &NodeInfo) -> Result<(), Status> {
        let mut client = self.channels.coordination(&node.address)?;
        let response = client
            .greet(self.identity.sign(id, node, pb::GreetRequest {}))
            .await?;
        let lineage = identity::lineage(response.metadata());
        self.memory
            .verify_and_record(id, &lineage)
            .await
            .map_err(|unacceptable| Status::unavailable(unacceptable.to_string()))
    }
}

/// Keeps greeting members that have not responded, including those that join later.
pub(crate) async fn run(node: Node, announcement: Announcement, mut known: BTreeSet<u64>) {
    let mut hints = node.address_book().watch();
    // Hints may have arrived since the first greeting.
    hints.mark_changed();
    loop {
        tokio::select! {
            () = tokio::time::sleep(RETRY_DELAY) => {}
            _ = hints.changed() => {}
        }
        let Some(running) = node.running() else {
            return;
        };
        let membership = running.metrics().membership_config;
        if let Err(why) = announcement
            .greet_all(membership.membership(), &mut known)
            .await
        {
            node.inner.outdated.send_replace(Some(why));
            return;
        }
    }
}
