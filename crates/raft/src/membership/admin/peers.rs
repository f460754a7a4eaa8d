//! The requests that a membership change sends to other nodes.

use std::sync::Arc;

use annals_proto::annals::internal::v1 as pb;
use futures::future::BoxFuture;
use tonic::{Response, Status};

use crate::identity::Identity;
use crate::network::peer::Channels;
use crate::types::NodeInfo;

/// A client for other nodes, which need not be members.
pub(crate) trait Peers: Send + Sync {
    /// Requests the identity and state of the node at an address.
    fn probe<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<pb::ProbeReply, Status>>;
    /// Gives an empty node its identity.
    fn adopt<'a>(
        &'a self,
        address: &'a str,
        request: pb::AdoptRequest,
    ) -> BoxFuture<'a, Result<pb::AdoptReply, Status>>;
    /// Requests the number of entries that a linearizable read must wait for.
    fn read_index<'a>(
        &'a self,
        leader: u64,
        info: &'a NodeInfo,
    ) -> BoxFuture<'a, Result<u64, Status>>;
    /// Notifies a node that it was removed.
    fn retire<'a>(&'a self, node: u64, info: &'a NodeInfo) -> BoxFuture<'a, Result<(), Status>>;
}

/// Peers that are reached through the network.
pub(crate) struct NetworkPeers {
    pub(crate) identity: Identity,
    pub(crate) channels: Arc<Channels>,
}

impl Peers for NetworkPeers {
    fn probe<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<pb::ProbeReply, Status>> {
        Box::pin(async move {
            let mut client = self.channels.coordination(address)?;
            client
                .probe(pb::ProbeRequest::default())
                .await
                .map(Response::into_inner)
        })
    }

    fn adopt<'a>(
        &'a self,
        address: &'a str,
        request: pb::AdoptRequest,
    ) -> BoxFuture<'a, Result<pb::AdoptReply, Status>> {
        Box::pin(async move {
            let mut client = self.channels.coordination(address)?;
            client.adopt(request).await.map(Response::into_inner)
        })
    }

    fn read_index<'a>(
        &'a self,
        leader: u64,
        info: &'a NodeInfo,
    ) -> BoxFuture<'a, Result<u64, Status>> {
        Box::pin(async move {
            let mut client = self.channels.coordination(&info.address)?;
            let reply = client
                .read_index(self.identity.sign(leader, info, pb::ReadIndexRequest {}))
                .await?;
            Ok(reply.into_inner().applied)
        })
    }

    fn retire<'a>(&'a self, node: u64, info: &'a NodeInfo) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let mut client = self.channels.coordination(&info.address)?;
            client
                .retire(self.identity.sign(node, info, pb::RetireRequest::default()))
                .await
                .map(|_| ())
        })
    }
}
