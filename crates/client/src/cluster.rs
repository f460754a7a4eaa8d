//! Administration of an Annals cluster.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1::cluster_client::ClusterClient;
use annals_proto::annals::v1::{
    AddNodeRequest, HashReply, HashRequest, ListStreamsRequest, NodeRequest,
    RaiseClusterVersionRequest, ScavengeReply, ScavengeStatusRequest, StartScavengeRequest,
    StatusReply, StatusRequest, StopScavengeRequest, TransferLeaderRequest, list_streams_reply,
};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::gossip::gossip_client::GossipClient;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tonic::transport::Channel;

use crate::channel::{NEXT_HOST_DELAY, even_without_quorum};
use crate::client::{Deadline, rpc};
use crate::{Client, Error, Settings};

/// Operations on a cluster. Any node can serve them.
#[derive(Clone)]
pub struct Cluster {
    client: Client,
}

impl Client {
    /// Operations on the cluster. Annals only.
    pub fn cluster(&self) -> Cluster {
        Cluster {
            client: self.clone(),
        }
    }
}

impl Cluster {
    /// Drops the connection, so that the next request chooses a node again. Use it when the
    /// connected node is leaving the cluster.
    pub async fn disconnect(&self) {
        self.client.disconnect().await;
    }

    /// Returns the state of the cluster as the connected node sees it. If no preferred node can be
    /// reached, for example without a leader, any configured host responds.
    ///
    /// # Errors
    /// The node cannot be reached.
    pub async fn status(&self) -> Result<StatusReply, Error> {
        let settings = self.client.settings();
        let unreachable = match status(&self.client).await {
            Err(error @ (Error::NoLeader { .. } | Error::NoNode(_))) if settings.discover => error,
            result => return result,
        };

        // Ask each host directly, in their order. A silent one delays the next only briefly.
        let mut queries = FuturesUnordered::new();
        for (host, earlier_hosts) in settings.hosts.iter().zip(0_u32..) {
            let alone = Settings {
                hosts: vec![host.clone()],
                discover: false,
                ..settings.clone()
            };
            queries.push(async move {
                tokio::time::sleep(NEXT_HOST_DELAY * earlier_hosts).await;
                status(&Client::new(alone)).await
            });
        }
        while let Some(result) = queries.next().await {
            if result.is_ok() {
                return result;
            }
        }
        Err(unreachable)
    }

    /// Returns the current time of the serving node. It is taken from gossip, which needs no
    /// credentials.
    ///
    /// # Errors
    /// The node cannot be reached, or reports no time.
    pub async fn clock(&self) -> Result<SystemTime, Error> {
        let request = || even_without_quorum(self.client.request(Empty {}, Deadline::Default));
        let gossip = self
            .client
            .call(|channel| async move { GossipClient::new(channel).read(request()).await })
            .await?;
        let ticks = gossip
            .members
            .first()
            .and_then(|member| u64::try_from(member.time_stamp).ok());
        let ticks = ticks.ok_or(Error::Protocol("the gossip response has no members"))?;
        Ok(UNIX_EPOCH + Duration::from_micros(ticks / 10))
    }

    /// Adds the empty node at this `host:port` as a learner. Returns its id.
    ///
    /// # Errors
    /// No leader, the node cannot be reached, or it is not empty.
    pub async fn add(&self, address: &str) -> Result<u64, Error> {
        self.added(address, 0).await
    }

    /// Adds the empty node at this `host:port`. Once it has caught up, it replaces the failed
    /// member `old`. Returns the id of the new node.
    ///
    /// # Errors
    /// As for [`Cluster::add`], or the old node is still running with its data.
    pub async fn replace(&self, old: u64, address: &str) -> Result<u64, Error> {
        self.added(address, old).await
    }

    async fn added(&self, address: &str, replaces: u64) -> Result<u64, Error> {
        let message = AddNodeRequest {
            address: address.to_owned(),
            replaces,
        };
        let reply = rpc!(self.client, service.add_node(&message), Deadline::Long).await?;
        Ok(reply.node)
    }

    /// Promotes a learner that has caught up to a voter.
    ///
    /// # Errors
    /// No leader, no such learner, or it is too far behind.
    pub async fn promote(&self, node: u64) -> Result<u64, Error> {
        let reply = rpc!(
            self.client,
            service.promote(&NodeRequest { node, force: false }),
            Deadline::Long
        )
        .await?;
        Ok(reply.node)
    }

    /// Removes a node from the cluster permanently. With `force`, it does so even if the remaining
    /// live voters are not a quorum.
    ///
    /// # Errors
    /// There is no leader, the node does not exist, or the removal would lose the quorum and
    /// `force` is not set.
    pub async fn remove(&self, node: u64, force: bool) -> Result<u64, Error> {
        let reply = rpc!(
            self.client,
            service.remove(&NodeRequest { node, force }),
            Deadline::Long
        )
        .await?;
        Ok(reply.node)
    }

    /// Transfers leadership to this voter, or to the most up-to-date one. Returns the new leader's
    /// id.
    ///
    /// # Errors
    /// No leader, or the voter cannot take over.
    pub async fn transfer_leader(&self, to: Option<u64>) -> Result<u64, Error> {
        let message = TransferLeaderRequest {
            node: to.unwrap_or(0),
        };
        let reply = rpc!(
            self.client,
            service.transfer_leader(&message),
            Deadline::Long
        )
        .await?;
        Ok(reply.node)
    }

    /// Raises the cluster version to the latest that all members support, and returns it.
    ///
    /// # Errors
    /// There is no leader, or a member is unreachable or does not support the leader's version.
    pub async fn raise_cluster_version(&self) -> Result<u32, Error> {
        let reply = rpc!(
            self.client,
            service.raise_cluster_version(&RaiseClusterVersionRequest {}),
            Deadline::Long
        )
        .await?;
        Ok(reply.version)
    }

    /// Returns the chain hash of the connected node, up to a position or to its last event. Requires
    /// operator permissions.
    ///
    /// # Errors
    /// The node has not reached that position.
    pub async fn hash(&self, position: Option<u64>) -> Result<HashReply, Error> {
        self.request_hash(
            HashRequest {
                position: position.unwrap_or(0),
                views: false,
            },
            Deadline::Default,
        )
        .await
    }

    /// Like [`Cluster::hash`], but also hashes all projection states.
    ///
    /// # Errors
    /// The node has not reached that position.
    pub async fn hash_with_views(&self, position: Option<u64>) -> Result<HashReply, Error> {
        self.request_hash(
            HashRequest {
                position: position.unwrap_or(0),
                views: true,
            },
            Deadline::Long,
        )
        .await
    }

    async fn request_hash(
        &self,
        message: HashRequest,
        deadline: Deadline,
    ) -> Result<HashReply, Error> {
        rpc!(self.client, service.hash(&message), deadline).await
    }

    /// Starts a scavenge (compaction), which reclaims the space of deleted events, unless one is
    /// running.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn start_scavenge(&self) -> Result<ScavengeReply, Error> {
        rpc!(
            self.client,
            service.start_scavenge(&StartScavengeRequest {})
        )
        .await
    }

    /// Stops the running scavenge. With an id, stops only that one.
    ///
    /// # Errors
    /// There is no leader, or that scavenge is not running.
    pub async fn stop_scavenge(&self, id: Option<&str>) -> Result<ScavengeReply, Error> {
        let message = StopScavengeRequest {
            scavenge: id.unwrap_or_default().to_owned(),
        };
        rpc!(self.client, service.stop_scavenge(&message)).await
    }

    /// Returns the status of the latest scavenge on the connected node.
    ///
    /// # Errors
    /// The node cannot be reached.
    pub async fn scavenge_status(&self) -> Result<ScavengeReply, Error> {
        rpc!(
            self.client,
            service.scavenge_status(&ScavengeStatusRequest {})
        )
        .await
    }

    /// Returns at most `limit` streams whose names start with `prefix` and sort after `after`, in
    /// byte order. `system` includes system streams.
    ///
    /// # Errors
    /// The node cannot be reached.
    pub async fn list_streams(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        system: bool,
    ) -> Result<Vec<list_streams_reply::Stream>, Error> {
        let message = ListStreamsRequest {
            prefix: prefix.to_owned(),
            after: after.to_owned(),
            limit,
            system,
        };
        let mut replies = rpc!(self.client, service.list_streams(&message), Deadline::Long).await?;
        let mut streams = Vec::new();
        while let Some(reply) = replies.message().await? {
            streams.extend(reply.streams);
        }
        Ok(streams)
    }
}

async fn status(client: &Client) -> Result<StatusReply, Error> {
    rpc!(client, service.status(&StatusRequest {})).await
}

fn service(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel)
}
