//! The services that nodes offer to each other.
//!
//! Every request is first admitted ([`crate::identity`],
//! [`crate::identity::peer_boots`]), and every response carries this node's lineage. The
//! exceptions are `Probe`, `Join` and `Adopt`, through which nodes get an identity. The handlers
//! decide nothing themselves: they delegate to the consensus library, the proposer or the admin
//! actor.

use std::pin::Pin;
use std::time::{Duration, Instant};

use annals_background::{Ceiling, Kind, Task};
use annals_core::cluster_version::ClusterVersion;
use annals_proto::annals::internal::v1 as pb;
use annals_proto::annals::internal::v1::coordination_server::{Coordination, CoordinationServer};
use annals_proto::annals::internal::v1::replication_server::{Replication, ReplicationServer};
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::storage::RaftStateMachine;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, RoutesBuilder};
use tonic::{Extensions, Request, Response, Status, Streaming};
use uuid::Uuid;

use crate::codec;
use crate::config::{ADDRESS_BYTES_MAX, is_address};
use crate::error::BarrierError;
use crate::identity::{self, Identity, REMOVED_HEADER};
use crate::leadership::leader_loss;
use crate::membership::admin::{self, AdminRequest};
use crate::membership::second_cluster::{self, CallerRole};
use crate::network::peer::{MESSAGE_BYTES_MAX, outdated_copy};
use crate::node::Node;
use crate::node::running::Running;
use crate::offline::recover;
use crate::request::deadline::until;
use crate::request::forward::encode_reply;
use crate::request::pipeline::Pipeline;
use crate::state::machine::Raft;
use crate::state::snapshot::{Leader, Receiver, send_records};
use crate::transport::NodeNames;
use crate::types::{TypeConfig, index_of};

/// The most forwarded commands of one peer that are in progress at a time.
/// Limit (internal): the node stops reading from the peer.
const FORWARDED: usize = 8_192;

/// The longest wait for the leader on behalf of a node that wants to join.
const JOIN_MAX: Duration = Duration::from_secs(30);

type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The services of one node, to be mounted on the process's listener.
#[derive(Clone)]
pub struct NodeServices {
    node: Node,
}

impl NodeServices {
    pub(crate) fn new(node: Node) -> Self {
        NodeServices { node }
    }

    /// Adds `annals.internal.v1.Replication` and `annals.internal.v1.Coordination`. Every request
    /// passes through `guard`, which must reject clients: any caller that passes is treated as a
    /// peer. If connections are authenticated, the guard also puts the [`NodeNames`] into the
    /// request's extensions.
    pub fn add_to<G>(self, routes: &mut RoutesBuilder, guard: G)
    where
        G: Interceptor + Clone + Send + Sync + 'static,
    {
        let replication = ReplicationServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let coordination = CoordinationServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        routes.add_service(InterceptedService::new(replication, guard.clone()));
        routes.add_service(InterceptedService::new(coordination, guard));
    }

    /// Returns the running parts of this node and the caller's id. The caller's boot is
    /// remembered durably before this returns.
    async fn admit(
        &self,
        headers: &MetadataMap,
        proved: &Extensions,
    ) -> Result<(&Running, u64), Status> {
        let Some(running) = self.node.running() else {
            self.node.turned_away(headers);
            return Err(Status::unavailable(
                "this node is not an active member of a cluster",
            ));
        };

        // The sender must be in this cluster, and be the node that it claims to be.
        if let Some(rejection) =
            recover::of_former_cluster(self.node.former_clusters(), &running.identity, headers)
        {
            return Err(rejection);
        }
        second_cluster::stop_if_claimed(&self.node, headers, CallerRole::Member);
        let from = admit(&running.identity, &running.raft, headers)?;
        if let Some(names) = proved.get::<NodeNames>() {
            check_certificate(names, from, running)?;
        }

        // It must not run on an outdated copy of its disk.
        let Err(unacceptable) = self
            .node
            .memory()
            .verify_and_record(from, &identity::lineage(headers))
            .await
        else {
            self.node.last_heard().note(from);
            return Ok((running, from));
        };
        if self.node.memory().should_log(from) {
            tracing::error!(from, "{unacceptable}");
            self.node.config().observer.peer_outdated(from);
        }
        Err(unacceptable.status())
    }

    async fn admit_candidate(
        &self,
        request: &Request<pb::Message>,
    ) -> Result<(&Running, VoteRequest<TypeConfig>), Status> {
        let headers = request.metadata();
        let (running, _) = self.admit(headers, request.extensions()).await?;
        let candidacy = admit_candidate(
            &running.identity,
            &running.raft,
            headers,
            &request.get_ref().body,
        )?;
        Ok((running, candidacy))
    }
}

impl Node {
    /// The services that peers call. Mount them once.
    pub fn services(&self) -> NodeServices {
        NodeServices::new(self.clone())
    }
}

/// Rejects a member that presents the certificate of another host.
#[allow(clippy::result_large_err)]
fn check_certificate(names: &NodeNames, from: u64, running: &Running) -> Result<(), Status> {
    match running.metrics().membership_config.get_node(&from) {
        Some(known) if !names.cover_address(&known.address) => {
            Err(Status::permission_denied(format!(
                "node {from} is at {}, but the certificate of the connection names {names}",
                known.address
            )))
        }
        // A node of the same cluster that this node has not learned of yet.
        Some(_) | None => Ok(()),
    }
}

/// Admits a request and returns the sender's id.
#[allow(clippy::result_large_err)]
pub(crate) fn admit<M: RaftStateMachine<TypeConfig>>(
    identity: &Identity,
    raft: &Raft<M>,
    headers: &MetadataMap,
) -> Result<u64, Status> {
    let membership = raft.metrics().borrow_watched().membership_config.clone();
    identity.admit(headers, membership.membership())
}

/// As [`admit`], but also rejects a candidate that a newer membership has removed.
#[allow(clippy::result_large_err)]
pub(crate) fn admit_candidate<M: RaftStateMachine<TypeConfig>>(
    identity: &Identity,
    raft: &Raft<M>,
    headers: &MetadataMap,
    body: &[u8],
) -> Result<VoteRequest<TypeConfig>, Status> {
    let from = admit(identity, raft, headers)?;
    let candidacy = codec::decode_vote_request(body).map_err(invalid)?;
    let committed = raft
        .metrics()
        .borrow_watched()
        .committed_membership_config
        .clone();
    let is_member = committed.get_node(&from).is_some();
    // A candidate stands for election because a membership in its log includes it. If a later
    // committed membership does not, it was removed, and ids are never reused.
    if !is_member
        && index_of(committed.log_id().as_ref()) > index_of(candidacy.last_log_id.as_ref())
    {
        let mut status =
            Status::failed_precondition(format!("node {from} was removed from this cluster"));
        status
            .metadata_mut()
            .insert(REMOVED_HEADER, MetadataValue::from_static("1"));
        return Err(status);
    }
    Ok(candidacy)
}

fn invalid(error: codec::CodecError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl Replication for NodeServices {
    type AppendStream = ReplyStream<pb::AppendResponse>;
    type OfferSnapshotStream = ReplyStream<pb::SnapshotProgress>;
    type PullRecordsStream = ReplyStream<pb::RecordChunk>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        second_cluster::stop_if_claimed(&self.node, request.metadata(), CallerRole::Leader);
        let (running, from) = self.admit(request.metadata(), request.extensions()).await?;
        // A leader's stream lasts as long as its leadership. End it in both directions when this
        // node stops, so that it does not delay the listener's shutdown.
        let stopping = self.node.stopping().clone();
        let incoming = Box::pin(
            request
                .into_inner()
                .take_until(stopping.clone().cancelled_owned()),
        );
        let node = self.node.clone();
        let requests =
            leader_loss::Requests::new(incoming, from, self.node.inner.broken_streams.clone())
                .scan((), move |(), request| {
                    node.last_heard().note(from);
                    std::future::ready(read_append(request, from))
                });
        // The responses end with the request stream, or at the first one that is not a plain
        // success.
        let responses = running
            .raft
            .stream_append(requests)
            .map(|response| match response {
                Ok(response) => Ok(pb::AppendResponse {
                    body: codec::encode_append_response(&response),
                }),
                Err(fatal) => Err(stopped(fatal)),
            });
        Ok(running
            .identity
            .respond(Box::pin(responses.take_until(stopping.cancelled_owned()))))
    }

    async fn vote(&self, request: Request<pb::Message>) -> Result<Response<pb::Message>, Status> {
        let (running, candidacy) = self.admit_candidate(&request).await?;
        let response = running.raft.vote(candidacy).await.map_err(stopped)?;
        Ok(running.identity.respond(pb::Message {
            body: codec::encode_vote_response(&response),
        }))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::Message>,
    ) -> Result<Response<pb::Message>, Status> {
        let (running, candidacy) = self.admit_candidate(&request).await?;
        let response = running.raft.pre_vote(candidacy).await.map_err(stopped)?;
        Ok(running.identity.respond(pb::Message {
            body: codec::encode_vote_response(&response),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::Message>,
    ) -> Result<Response<pb::Message>, Status> {
        let (running, _) = self.admit(request.metadata(), request.extensions()).await?;
        let transfer = codec::decode_transfer_request(&request.get_ref().body).map_err(invalid)?;
        let response = running
            .raft
            .handle_transfer_leader(transfer)
            .await
            .map_err(stopped)?;
        Ok(running.identity.respond(pb::Message {
            body: codec::encode_transfer_response(&response),
        }))
    }

    async fn offer_snapshot(
        &self,
        request: Request<pb::SnapshotOffer>,
    ) -> Result<Response<Self::OfferSnapshotStream>, Status> {
        let (running, from) = self.admit(request.metadata(), request.extensions()).await?;
        let receiver = Receiver {
            raft: running.raft.clone(),
            store: self.node.store().clone(),
            source: Box::new(Leader {
                identity: running.identity,
                channels: self.node.channels().clone(),
                node: from,
            }),
            catch_ups: running.catch_ups.clone(),
            from,
        };
        let (progress, updates) = mpsc::channel(4);
        let stopping = self.node.stopping().clone();
        self.node.tasks().spawn(until(
            stopping,
            receiver.receive(request.into_inner(), progress),
        ));
        Ok(running
            .identity
            .respond(Box::pin(ReceiverStream::new(updates))))
    }

    async fn pull_records(
        &self,
        request: Request<pb::PullRequest>,
    ) -> Result<Response<Self::PullRecordsStream>, Status> {
        let (running, from) = self.admit(request.metadata(), request.extensions()).await?;
        let (chunks, sent) = mpsc::channel(2);
        let stopping = self.node.stopping().clone();
        let task = Task::new(self.node.background(), Kind::NodeCatchUp, &from.to_string());
        let ceiling = Ceiling::new(self.node.config().catch_up_bytes_per_second);
        let sending = send_records(
            self.node.store().clone(),
            request.into_inner(),
            task,
            ceiling,
            chunks,
        );
        self.node.tasks().spawn(until(stopping, sending));
        Ok(running
            .identity
            .respond(Box::pin(ReceiverStream::new(sent))))
    }
}

/// Decodes one append request from the leader. `None` ends the stream.
pub(crate) fn read_append(
    request: Result<pb::AppendRequest, Status>,
    from: u64,
) -> Option<AppendEntriesRequest<TypeConfig>> {
    let request = match request {
        Ok(request) => request,
        Err(status) => {
            tracing::debug!(from, %status, "the leader's append stream broke");
            return None;
        }
    };
    match codec::decode_append(&request.header, request.entries) {
        Ok(request) => Some(request),
        Err(error) => {
            tracing::error!(from, %error, "failed to decode an append request from the leader");
            None
        }
    }
}

/// Proposes the commands that a peer forwards, in order, and returns each outcome when it is ready.
async fn serve_forwarded(
    node: Node,
    mut commands: Streaming<pb::ForwardRequest>,
    replies: mpsc::Sender<Result<pb::ForwardReply, Status>>,
) {
    let mut in_flight = FuturesUnordered::new();
    let arrival_order = Pipeline::default();
    loop {
        tokio::select! {
            Some(reply) = in_flight.next() => {
                if replies.send(Ok(reply)).await.is_err() {
                    return;
                }
            }
            // Commands are forwarded at most once: a node that is not the leader rejects them.
            request = commands.message(), if in_flight.len() < FORWARDED => match request {
                Ok(Some(request)) => {
                    let node = node.clone();
                    let ticket = arrival_order.next_ticket();
                    in_flight.push(async move {
                        let timeout = Duration::from_millis(u64::from(request.timeout_ms));
                        let deadline = Instant::now() + timeout;
                        let result = node.append_as_leader(request.command, deadline, ticket).await;
                        encode_reply(request.id, result)
                    });
                }
                // The other node is gone, so no caller waits for the outcomes.
                Ok(None) | Err(_) => return,
            },
            () = replies.closed() => return,
        }
    }
}

#[tonic::async_trait]
impl Coordination for NodeServices {
    type ForwardStream = ReplyStream<pb::ForwardReply>;

    async fn forward(
        &self,
        request: Request<Streaming<pb::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let (running, _) = self.admit(request.metadata(), request.extensions()).await?;
        let node = self.node.clone();
        let commands = request.into_inner();
        let (replies, responses) = mpsc::channel(256);
        let serve = serve_forwarded(node, commands, replies);
        self.node
            .tasks()
            .spawn(until(self.node.stopping().clone(), serve));
        Ok(running
            .identity
            .respond(Box::pin(ReceiverStream::new(responses))))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexReply>, Status> {
        let (running, _) = self.admit(request.metadata(), request.extensions()).await?;
        match running.leader_reads.get().await {
            Ok(applied) => Ok(running.identity.respond(pb::ReadIndexReply { applied })),
            Err(error @ BarrierError::NotLeader { .. }) => {
                Err(Status::failed_precondition(error.to_string()))
            }
            Err(
                error @ (BarrierError::NoLeader
                | BarrierError::TimedOut
                | BarrierError::ShuttingDown),
            ) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn probe(
        &self,
        request: Request<pb::ProbeRequest>,
    ) -> Result<Response<pb::ProbeReply>, Status> {
        let mut reply = self.node.probe();
        if let Some(announcement) = &request.get_ref().announcement {
            let book = self.node.address_book();
            book.learn(announcement, request.extensions().get::<NodeNames>());
            reply.announcement = Some(book.announcement());
        }
        Ok(Response::new(reply))
    }

    /// Called by nodes that have no identity yet. Over TLS, the caller's certificate must name the
    /// host of the address with which it joins.
    async fn join(
        &self,
        request: Request<pb::JoinRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        if self.node.running().is_none() {
            return Err(Status::unavailable(
                "this node is not an active member of a cluster",
            ));
        }
        let names = request.extensions().get::<NodeNames>().cloned();
        let request = request.into_inner();
        if request.address.len() > ADDRESS_BYTES_MAX || !is_address(&request.address) {
            return Err(Status::invalid_argument(
                "the address of the joining node is not host:port",
            ));
        }
        if let Some(names) = names.filter(|names| !names.cover_address(&request.address)) {
            return Err(Status::permission_denied(format!(
                "a node requests to join at {}, but the certificate of the connection names \
                 {names}",
                request.address
            )));
        }
        let timeout = Duration::from_millis(u64::from(request.timeout_ms)).min(JOIN_MAX);
        let add = AdminRequest::AddNode {
            address: request.address,
            replaces: None,
        };
        let added = self.node.administer(add, Instant::now() + timeout).await;
        Ok(Response::new(admin::write_reply(added)))
    }

    async fn adopt(
        &self,
        request: Request<pb::AdoptRequest>,
    ) -> Result<Response<pb::AdoptReply>, Status> {
        let request = request.into_inner();
        let cluster = Uuid::from_slice(&request.cluster)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let known = self.node.config().store.newest_cluster_version;
        let oldest = ClusterVersion::OLDEST;
        if !(u32::from(oldest.get())..=u32::from(known.get())).contains(&request.cluster_version) {
            return Err(Status::failed_precondition(format!(
                "this node supports cluster versions from {oldest} up to {known}, but the cluster version is {}",
                request.cluster_version
            )));
        }
        let adopted = self
            .node
            .adopt(cluster, request.node, &request.address, &request.founders)
            .await;
        let incarnation = adopted.map_err(Status::failed_precondition)?;
        Ok(Response::new(pb::AdoptReply {
            incarnation: incarnation.as_bytes().to_vec().into(),
        }))
    }

    async fn greet(
        &self,
        request: Request<pb::GreetRequest>,
    ) -> Result<Response<pb::GreetReply>, Status> {
        let (running, _) = self.admit(request.metadata(), request.extensions()).await?;
        Ok(running.identity.respond(pb::GreetReply {}))
    }

    async fn lost_leader(
        &self,
        request: Request<pb::LostLeaderRequest>,
    ) -> Result<Response<pb::LostLeaderReply>, Status> {
        let (running, _) = self.admit(request.metadata(), request.extensions()).await?;
        Ok(running.identity.respond(
            leader_loss::probe_for_peer(&self.node, running, request.get_ref().leader).await,
        ))
    }

    async fn administer(
        &self,
        request: Request<pb::AdminRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let (running, _) = self.admit(request.metadata(), request.extensions()).await?;
        let request = request.into_inner();
        let deadline = Instant::now() + Duration::from_millis(u64::from(request.timeout_ms));
        let request = admin::read_request(request)
            .ok_or_else(|| Status::invalid_argument("the request is empty"))?;
        Ok(running.identity.respond(admin::write_reply(
            running.admin.execute(request, deadline).await,
        )))
    }

    async fn retire(
        &self,
        request: Request<pb::RetireRequest>,
    ) -> Result<Response<pb::RetireReply>, Status> {
        let (running, from) = self.admit(request.metadata(), request.extensions()).await?;
        let notice = request.into_inner();
        let own = running.identity;
        if !notice.missing_boot.is_empty() {
            // Check against this node's lineage: the report may be meant for an earlier process.
            if notice
                .missing_boot
                .parse()
                .is_ok_and(|boot| !own.lineage.holds(&boot))
            {
                let boot = notice.missing_boot;
                let evidence = format!(
                    "node {from} remembers its boot {boot}, which this disk has no record of"
                );
                self.node
                    .inner
                    .outdated
                    .send_replace(Some(outdated_copy(own.node, &evidence)));
            }
        } else if !notice.missing_entries.is_empty() {
            // The leader found acknowledged entries missing. Ignore a report about another boot.
            let newest = own.lineage.newest();
            if notice.boot.is_empty() || notice.boot.parse().ok() == newest {
                self.node
                    .inner
                    .outdated
                    .send_replace(Some(outdated_copy(own.node, &notice.missing_entries)));
            }
        } else {
            tracing::warn!(
                from,
                "a peer reports that this node was removed from its cluster"
            );
            running.removed.send_replace(true);
        }
        Ok(own.respond(pb::RetireReply {}))
    }
}
