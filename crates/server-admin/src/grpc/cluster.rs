//! `annals.v1.Cluster`: cluster administration. Any node accepts requests, and the leader executes
//! the changes.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::{Kind, Permit, Task};
use annals_core::head::State;
use annals_core::scavenge::Phase;
use annals_core::{Head, Position, Scavenge, StreamName, Timestamp};
use annals_log::{Failure, blocking, blocking_in_turn};
use annals_proto::annals::v1::cluster_server::{Cluster, ClusterServer};
use annals_proto::annals::v1::{
    AddNodeRequest, Disk, HashReply, HashRequest, ListStreamsReply, ListStreamsRequest,
    Node as ProtoNode, NodeReply, NodeRequest, ProjectionDigest, RaiseClusterVersionReply,
    RaiseClusterVersionRequest, ScavengeReply, ScavengeStatusRequest, StartScavengeRequest,
    StatusReply, StatusRequest, StopScavengeRequest, TransferLeaderRequest, list_streams_reply,
    node, scavenge_reply,
};
use annals_quota::{Key, Pool};
use annals_raft::{AdminError, AdminRequest, Member, Role};
use annals_reading::ReadScope;
use annals_server_common::consistency;
use annals_server_common::consistency::{Freshness, reject_v1};
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use annals_server_common::limits::pools::key_of;
use annals_server_config::version;
use annals_store::{Store, ViewError};
use futures::{Stream, stream};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::context::Context;
use crate::scavenge;
use annals_server_common::authentication::Authorized;

/// The longest time that a change of the membership may take: adding a learner, replicating a
/// configuration, electing a leader.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest `host:port`, in bytes: a host name has at most 253 (RFC 1035). Longer ones would be
/// repeated in errors, whose headers have to be short.
const ADDRESS_BYTES_MAX: usize = 253 + ":65535".len();

/// The number of streams in one message of a listing, and the default and the maximum for a whole
/// listing.
const LIST_PAGE: usize = 500;
const LIST_DEFAULT: usize = 1_000;
const LIST_MAX: usize = 10_000;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> ClusterServer<Service> {
    ClusterServer::new(Service { context }).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

type Streams = Pin<Box<dyn Stream<Item = Result<ListStreamsReply, Status>> + Send>>;

fn archive_status(context: &Context) -> Option<annals_proto::annals::v1::status_reply::Archive> {
    let archive = &context.monitoring.archive;
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let progress = archive.progress();
    Some(annals_proto::annals::v1::status_reply::Archive {
        location_digest: archive.location_digest()?,
        lag_ms: progress.map(|progress| millis(progress.lag)),
        since_failure_ms: archive.since_last_failure().map(millis),
        is_incomplete: archive.is_incomplete(),
        needs_earlier_archive: archive.needs_earlier_archive(),
        has_gap: progress.is_some_and(|progress| progress.has_gap),
    })
}

#[tonic::async_trait]
impl Cluster for Service {
    /// Needs no credentials, because gossip exposes the same information.
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        let status = self.context.node.status();
        let versions = self.context.log.store().cluster_versions();
        let nodes = status
            .members
            .iter()
            .map(|member| to_proto(&status, member, self.context.node.ip_of(&member.address)))
            .collect();
        Ok(Response::new(StatusReply {
            cluster: status
                .cluster
                .map(|cluster| cluster.to_string())
                .unwrap_or_default(),
            node: status.node,
            version: version::VERSION.to_owned(),
            term: status.term,
            leader: status.leader.as_ref().map_or(0, |(leader, _)| *leader),
            nodes,
            tail: self.context.log.store().tail().get(),
            applied_index: status.applied,
            committed_index: status.committed,
            last_log_index: status.last_log,
            durable_index: status.durable,
            snapshot_index: status.snapshot,
            purged_index: status.purged,
            lease: self
                .context
                .node
                .held_lease()
                .map(super::maintenance::to_proto),
            voters_max: self.context.config.voters_max,
            newest_created: self.context.log.store().newest_time().ticks(),
            cluster_version: versions.log.get().into(),
            cluster_version_max: versions.newest.get().into(),
            sql_address: self.context.config.sql_address.clone().unwrap_or_default(),
            archive: archive_status(&self.context),
        }))
    }

    async fn add_node(
        &self,
        request: Request<AddNodeRequest>,
    ) -> Result<Response<NodeReply>, Status> {
        let call = self.authorize(&request).await?;
        let AddNodeRequest { address, replaces } = request.into_inner();
        let replaces = Some(replaces).filter(|old| *old != 0);
        let port = address
            .rsplit_once(':')
            .filter(|(host, _)| !host.is_empty())
            .map(|(_, port)| port.parse::<u16>());
        if address.len() > ADDRESS_BYTES_MAX || !matches!(port, Some(Ok(1..))) {
            let shown: String = address.chars().take(100).collect();
            return Err(Status::invalid_argument(format!(
                "the address \"{shown}\" is not host:port"
            )));
        }
        self.administer(
            &call,
            &address.clone(),
            AdminRequest::AddNode { address, replaces },
        )
        .await
    }

    async fn promote(&self, request: Request<NodeRequest>) -> Result<Response<NodeReply>, Status> {
        let call = self.authorize(&request).await?;
        if request.get_ref().force {
            return Err(Status::invalid_argument("a promotion cannot be forced"));
        }
        let node = named(request.into_inner())?;
        self.administer(&call, &node.to_string(), AdminRequest::Promote { node })
            .await
    }

    async fn remove(&self, request: Request<NodeRequest>) -> Result<Response<NodeReply>, Status> {
        let call = self.authorize(&request).await?;
        let request = request.into_inner();
        let force = request.force;
        let node = named(request)?;
        self.administer(
            &call,
            &node.to_string(),
            AdminRequest::Remove { node, force },
        )
        .await
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<NodeReply>, Status> {
        let call = self.authorize(&request).await?;
        let to = Some(request.into_inner().node).filter(|node| *node != 0);
        let on = to.map(|node| node.to_string()).unwrap_or_default();
        self.administer(&call, &on, AdminRequest::TransferLeadership { to })
            .await
    }

    async fn raise_cluster_version(
        &self,
        request: Request<RaiseClusterVersionRequest>,
    ) -> Result<Response<RaiseClusterVersionReply>, Status> {
        let call = self.authorize(&request).await?;
        let raised = self
            .administer(&call, "", AdminRequest::RaiseClusterVersion)
            .await?;
        let version =
            u32::try_from(raised.into_inner().node).expect("a cluster version has 16 bits");
        Ok(Response::new(RaiseClusterVersionReply { version }))
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashReply>, Status> {
        // A hash depends on events that the caller may not read, and takes up to a thousand of them to compute.
        self.authorize(&request).await?;
        let store = self.context.log.store().clone();
        let views = request.get_ref().views;
        let projections = blocking(move || digests(&store, views))
            .await
            .map_err(|error| broken(&error))?;

        let store = self.context.log.store().clone();
        let at = match request.into_inner().position {
            0 => store.tail(),
            position => Position::new(position),
        };
        let tail = store.tail();
        let hash = blocking(move || store.chain(at))
            .await
            .map_err(|error| broken(&error))?;
        match hash {
            Some(hash) => Ok(Response::new(HashReply {
                position: at.get(),
                hash: hash.to_string(),
                node: self.context.node.status().node,
                projections,
            })),
            None => Err(Status::out_of_range(format!(
                "this node has no event at {at} yet: its latest event is at {tail}"
            ))),
        }
    }

    async fn start_scavenge(
        &self,
        request: Request<StartScavengeRequest>,
    ) -> Result<Response<ScavengeReply>, Status> {
        let caller = self.authorize(&request).await?.caller;
        let started = scavenge::start(&self.context, &caller, Uuid::new_v4()).await;
        let answer = started.map_err(|failure| consistency::reject_v1(&self.context, &failure))?;
        Ok(Response::new(
            self.scavenge_to_proto(answer.last, answer.carried_out),
        ))
    }

    async fn stop_scavenge(
        &self,
        request: Request<StopScavengeRequest>,
    ) -> Result<Response<ScavengeReply>, Status> {
        let caller = self.authorize(&request).await?.caller;
        let stopped = match scavenge::parse_id(&request.into_inner().scavenge) {
            Ok(id) => scavenge::stop(&self.context, &caller, id).await,
            Err(failure) => Err(failure),
        };
        let scavenge =
            stopped.map_err(|failure| consistency::reject_v1(&self.context, &failure))?;
        Ok(Response::new(self.scavenge_to_proto(Some(scavenge), true)))
    }

    async fn scavenge_status(
        &self,
        request: Request<ScavengeStatusRequest>,
    ) -> Result<Response<ScavengeReply>, Status> {
        self.authorize(&request).await?;
        Ok(Response::new(
            self.scavenge_to_proto(scavenge::last(&self.context), false),
        ))
    }

    type ListStreamsStream = Streams;

    async fn list_streams(
        &self,
        request: Request<ListStreamsRequest>,
    ) -> Result<Response<Streams>, Status> {
        let caller = self.authorize(&request).await?.caller;

        // A listing needs no leader, but it has the streams up to a position that the client names.
        let reject = |failure: Failure| reject_v1(&self.context, &failure);
        let wanted = Freshness::from_headers(request.metadata()).map_err(reject)?;
        if let Some(position) = wanted.min_position() {
            let covering = Freshness::default().covering(Some(position));
            covering.reach(&self.context).await.map_err(reject)?;
        }

        let scope = self.context.log.read_scope(&caller).map_err(reject)?;
        let request = request.into_inner();
        let limit = match request.limit as usize {
            0 => LIST_DEFAULT,
            limit => limit.min(LIST_MAX),
        };
        let listing = Listing {
            store: self.context.log.store().clone(),
            scope,
            task: Task::new(self.context.log.background(), Kind::Scan, caller.name()),
            turns: self.context.pools.search_steps.clone(),
            key: key_of(&caller),
            request,
            left: limit,
            page: Vec::new(),
        };
        let pages = stream::try_unfold(listing, Listing::next_page);
        Ok(Response::new(Box::pin(pages)))
    }
}

impl Service {
    async fn authorize<T>(&self, request: &Request<T>) -> Result<Authorized, Status> {
        let call = self.context.authorize(request).await;
        call.map_err(|failure| reject_v1(&self.context, &failure))
    }

    fn scavenge_to_proto(&self, scavenge: Option<Scavenge>, carried_out: bool) -> ScavengeReply {
        let columns = self.context.log.store().statistics().columns;
        let file_bytes = columns
            .iter()
            .find(|column| column.name == "records")
            .map_or(0, |column| column.file_bytes);
        let node = self.context.node.status().node;
        let to_give_back = self.context.log.store().pending_compaction().unwrap_or(0);
        let reply = ScavengeReply {
            carried_out,
            node,
            file_bytes,
            to_give_back,
            is_scheduled: self.context.config.scavenge_schedule.is_some(),
            ..ScavengeReply::default()
        };
        let Some(scavenge) = scavenge else {
            return reply;
        };
        let phase = match scavenge.phase {
            Phase::Running => scavenge_reply::Phase::Running,
            Phase::Completed => scavenge_reply::Phase::Completed,
            Phase::Stopped => scavenge_reply::Phase::Stopped,
        };
        ScavengeReply {
            scavenge: scavenge.id.to_string(),
            phase: phase.into(),
            point: scavenge.point.get(),
            cursor: scavenge.cursor.get(),
            events: scavenge.events,
            bytes: scavenge.bytes,
            started: scavenge.started.ticks(),
            ended: scavenge.ended.map_or(0, Timestamp::ticks),
            ..reply
        }
    }

    async fn administer(
        &self,
        call: &Authorized,
        on: &str,
        request: AdminRequest,
    ) -> Result<Response<NodeReply>, Status> {
        let deadline = Instant::now() + ADMIN_TIMEOUT;
        let done = self.context.node.administer(request, deadline).await;
        if done.is_ok() {
            self.context.audit(call, on).await;
        }
        match done {
            Ok(node) => Ok(Response::new(NodeReply { node })),
            Err(error) => Err(rejected(&error)),
        }
    }
}

/// A listing of the streams that the caller may read. A page is read when the client is ready for it, so a
/// client that does not read holds no thread and no turn. Other streams affect neither the limit nor the pages.
struct Listing {
    store: Store,
    scope: ReadScope,
    task: Task,
    turns: Pool,
    key: Key,
    /// Its `after` is the last name that was examined.
    request: ListStreamsRequest,
    /// The number of streams that may still be listed, or 0 after the last name.
    left: usize,
    /// The streams of the next page that were found so far.
    page: Vec<list_streams_reply::Stream>,
}

impl Listing {
    /// Returns the next page and the rest of the listing, or `None` at its end.
    async fn next_page(mut self) -> Result<Option<(ListStreamsReply, Listing)>, Status> {
        if self.left == 0 {
            return Ok(None);
        }

        let turns = self.turns.clone();
        let key = self.key.clone();

        // One step suffices unless it meets unreadable streams. Skipping those is background work.
        let mut permit = Permit::foreground();
        let mut names_max = self.left.min(LIST_PAGE);
        loop {
            let step = blocking_in_turn(&turns, &key, move || {
                let examined = permit.run(|| self.examine(names_max));
                examined.map(|()| self)
            });
            self = step.await.map_err(|error| broken(&error))?;
            if self.is_page_complete() {
                break;
            }
            permit = self.task.admit().await;
            names_max = LIST_PAGE;
        }
        let streams = std::mem::take(&mut self.page);
        Ok(Some((ListStreamsReply { streams }, self)))
    }

    fn is_page_complete(&self) -> bool {
        self.left == 0 || self.page.len() == LIST_PAGE
    }

    /// Examines at most `names_max` names, and stops when the page is complete. Blocking.
    fn examine(&mut self, names_max: usize) -> Result<(), annals_store::Error> {
        let request = &self.request;
        let streams =
            self.store
                .list_streams(&request.prefix, &request.after, names_max, request.system)?;
        let has_last_name = streams.len() < names_max;

        for (name, head) in streams {
            name.as_str().clone_into(&mut self.request.after);
            let is_readable = self
                .scope
                .includes(&self.store, &name)
                .map_err(Failure::from)
                .unwrap_or(false);
            if is_readable {
                self.page.push(listing((name, head)));
                self.left -= 1;
                if self.is_page_complete() {
                    return Ok(());
                }
            }
        }
        if has_last_name {
            self.left = 0;
        }
        Ok(())
    }
}

fn listing((name, head): (StreamName, Head)) -> list_streams_reply::Stream {
    let state = head.state();
    list_streams_reply::Stream {
        name: name.as_str().to_owned(),
        last_revision: head.last.map(annals_core::Revision::get),
        soft_deleted: matches!(state, State::SoftDeleted(_)),
        tombstoned: matches!(state, State::Tombstoned),
    }
}

fn to_proto(status: &annals_raft::Status, member: &Member, ip: Option<IpAddr>) -> ProtoNode {
    let own = member.id == status.node;
    let leads = status
        .leader
        .as_ref()
        .is_some_and(|(leader, _)| *leader == member.id);
    let role = if leads {
        node::Role::Leader
    } else if !member.voter {
        node::Role::Learner
    } else if own && status.role == Role::Candidate {
        node::Role::Candidate
    } else {
        node::Role::Follower
    };
    ProtoNode {
        id: member.id,
        address: member.address.clone(),
        role: role.into(),
        voter: member.voter,
        matched_index: member.matched,
        reachable: member.reachable || own,
        name: member.name.clone(),
        replica: member.replica,
        version: member.version.clone().unwrap_or_default(),
        applied_index: member.applied,
        replaces: member.replaces.unwrap_or(0),
        drain_waiting_seconds: member.drain_waiting_seconds,
        ip: ip.map(|ip| ip.to_string()).unwrap_or_default(),
        disk: member.disk.map(|disk| Disk {
            free_bytes: disk.free,
            reserve_bytes: disk.reserve,
            rejects_appends: disk.rejects_appends,
        }),
    }
}

fn named(request: NodeRequest) -> Result<u64, Status> {
    match request.node {
        0 => Err(Status::invalid_argument(
            "a node id is required; ids start at 1",
        )),
        node => Ok(node),
    }
}

pub(super) fn rejected(error: &AdminError) -> Status {
    let text = error.to_string();
    match error {
        AdminError::NoLeader => annals_proto::ErrorCode::NoLeader.attach(Status::unavailable(text)),
        AdminError::Unreachable(_) | AdminError::ShuttingDown => Status::unavailable(text),
        AdminError::NotFound(_) => Status::not_found(text),
        AdminError::Rejected(_) => Status::failed_precondition(text),
        AdminError::Unknown(_) => Status::deadline_exceeded(text),
    }
}

fn broken(error: &annals_store::Error) -> Status {
    tracing::error!(%error, "a read of the store failed");
    Status::internal("this node cannot read its store; see its log")
}

/// Returns the digest of each generation of all projections and, if `with_views`, the hash of its
/// views. Blocking.
fn digests(store: &Store, with_views: bool) -> Result<Vec<ProjectionDigest>, annals_store::Error> {
    let mut digests = Vec::new();
    for projection in store.projections().iter() {
        for generation in projection.generations() {
            let mut checkpoint = generation.checkpoint;
            let mut views = String::new();
            if with_views {
                match store.hash_views(projection.id, generation.number) {
                    Ok((hashed_at, hash)) if hashed_at.digest == checkpoint.digest => {
                        checkpoint = hashed_at;
                        views = format!("{hash:032x}");
                    }
                    Err(ViewError::Store(error)) => return Err(error),
                    // The projection has advanced, or its views are not available here yet.
                    Ok(_) | Err(ViewError::Gone { .. } | ViewError::Behind { .. }) => {}
                }
            }
            digests.push(ProjectionDigest {
                id: projection.id.get(),
                name: projection.name.to_string(),
                generation: generation.number,
                position: checkpoint.position.get(),
                digest: checkpoint.digest.to_string(),
                version: projection.version,
                views,
            });
        }
    }
    Ok(digests)
}
