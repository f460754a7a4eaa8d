//! `event_store.client.gossip.Gossip`: the list of nodes, by which clients find them.
//!
//! A node that is partitioned from its cluster rejects the call. The Python client queries its
//! seeds in a fixed order and tries the next one only after an error, so a list without a leader
//! would prevent it from ever finding the majority.

use std::sync::Arc;

use annals_log::Failure;
use annals_proto::event_store::client::gossip::gossip_server::{Gossip, GossipServer};
use annals_proto::event_store::client::gossip::{ClusterInfo, EndPoint, MemberInfo};
use annals_proto::event_store::client::{Empty, Uuid, uuid};
use annals_raft::Contact;
use annals_server_common::consistency;
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use annals_server_monitoring::members::{self, GossipMember};
use tonic::{Request, Response, Status};

use crate::context::Context;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> GossipServer<Service> {
    GossipServer::new(Service { context }).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

#[tonic::async_trait]
impl Gossip for Service {
    async fn read(&self, request: Request<Empty>) -> Result<Response<ClusterInfo>, Status> {
        let is_cut_off = *self.context.node.watch_contact().borrow() == Contact::Lost;
        if is_cut_off && !consistency::asks_for_local(request.metadata()) {
            return Err(consistency::reject_v1(&self.context, &Failure::NotReady));
        }
        let members = members::gossip(&self.context.monitoring)
            .into_iter()
            .map(to_proto)
            .collect();
        Ok(Response::new(ClusterInfo { members }))
    }
}

fn to_proto(member: GossipMember) -> MemberInfo {
    let (high, low) = member.instance.as_u64_pair();
    let structured = uuid::Structured {
        most_significant_bits: high.cast_signed(),
        least_significant_bits: low.cast_signed(),
    };
    MemberInfo {
        instance_id: Some(Uuid {
            value: Some(uuid::Value::Structured(structured)),
        }),
        time_stamp: i64::try_from(member.seen.ticks()).unwrap_or(i64::MAX),
        state: member.state.into(),
        is_alive: member.alive,
        http_end_point: Some(EndPoint {
            address: member.host,
            port: u32::from(member.port),
        }),
    }
}
