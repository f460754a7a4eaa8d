//! `Operations`: operating a node with an official client.
//!
//! Shutdown, resignation and priority apply to the called node. Everything else applies to the
//! cluster, and works the same on every node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::operations::operations_server::{
    Operations, OperationsServer,
};
use annals_proto::event_store::client::operations::scavenge_resp::ScavengeResult;
use annals_proto::event_store::client::operations::{
    ScavengeResp, SetNodePriorityReq, StartScavengeReq, StopScavengeReq,
};
use annals_raft::{AdminRequest, Role};
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::{MESSAGE_BYTES_MAX, RestartGroups};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::cluster;
use crate::context::Context;
use crate::scavenge;
use annals_server_common::authentication::Authorized;

/// The longest time that another voter may take to take over.
const HAND_OVER: Duration = Duration::from_secs(10);

/// The service.
pub(crate) fn service(
    context: Arc<Context>,
    restart_groups: RestartGroups,
) -> OperationsServer<Service> {
    OperationsServer::new(Service {
        context,
        restart_groups,
    })
    .max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
    restart_groups: RestartGroups,
}

impl Service {
    async fn authorize<T>(&self, request: &Request<T>) -> Result<Authorized, Status> {
        let call = self.context.authorize(request).await;
        call.map_err(|failure| reject_v1(&self.context, &failure))
    }
}

#[tonic::async_trait]
impl Operations for Service {
    /// Ignores the number of threads, because the pace of a scavenge is a setting. Rejects a first chunk,
    /// because the scavenge would remove events that the caller meant to leave out.
    async fn start_scavenge(
        &self,
        request: Request<StartScavengeReq>,
    ) -> Result<Response<ScavengeResp>, Status> {
        let caller = self.authorize(&request).await?.caller;
        if request
            .into_inner()
            .options
            .unwrap_or_default()
            .start_from_chunk
            != 0
        {
            let why = "start_from_chunk must be 0: the log has no chunks, and a scavenge covers all of it";
            return Err(Status::invalid_argument(why));
        }
        let id = Uuid::new_v4();
        let started = scavenge::start(&self.context, &caller, id).await;
        let answer = started.map_err(|failure| reject_v1(&self.context, &failure))?;
        let result = if answer.carried_out {
            ScavengeResult::Started
        } else {
            ScavengeResult::InProgress
        };
        let scavenge_id = answer.last.map_or(id, |last| last.id).to_string();
        Ok(Response::new(ScavengeResp {
            scavenge_id,
            scavenge_result: result.into(),
        }))
    }

    async fn stop_scavenge(
        &self,
        request: Request<StopScavengeReq>,
    ) -> Result<Response<ScavengeResp>, Status> {
        let caller = self.authorize(&request).await?.caller;
        let asked = request.into_inner().options.unwrap_or_default().scavenge_id;
        let stopped = match scavenge::parse_id(&asked) {
            Ok(id) => scavenge::stop(&self.context, &caller, id).await,
            Err(failure) => Err(failure),
        };
        let scavenge = stopped.map_err(|failure| reject_v1(&self.context, &failure))?;
        let scavenge_result = ScavengeResult::Stopped.into();
        Ok(Response::new(ScavengeResp {
            scavenge_id: scavenge.id.to_string(),
            scavenge_result,
        }))
    }

    /// Responds, then stops the process as SIGTERM does.
    async fn shutdown(&self, request: Request<Empty>) -> Result<Response<Empty>, Status> {
        let call = self.authorize(&request).await?;
        self.context
            .audit(&call, &self.context.config.own_address())
            .await;
        tracing::info!("shutdown requested by a client");
        self.context.shutdown_asked.cancel();
        Ok(Response::new(Empty {}))
    }

    /// Does nothing: indexes are kept in order as they are written.
    async fn merge_indexes(&self, request: Request<Empty>) -> Result<Response<Empty>, Status> {
        self.authorize(&request).await?;
        Ok(Response::new(Empty {}))
    }

    /// Returns when another node leads. Does nothing on a node that does not lead or is alone.
    async fn resign_node(&self, request: Request<Empty>) -> Result<Response<Empty>, Status> {
        let call = self.authorize(&request).await?;
        let status = self.context.node.status();
        if status.role == Role::Leader && status.members.len() > 1 {
            let request = AdminRequest::TransferLeadership { to: None };
            let resigned = self
                .context
                .node
                .administer(request, Instant::now() + HAND_OVER)
                .await;
            resigned.map_err(|error| cluster::rejected(&error))?;
            self.context
                .audit(&call, &self.context.config.own_address())
                .await;
        }
        Ok(Response::new(Empty {}))
    }

    /// Sets the priority until the process ends. The next start uses `node_priority` again.
    async fn set_node_priority(
        &self,
        request: Request<SetNodePriorityReq>,
    ) -> Result<Response<Empty>, Status> {
        let call = self.authorize(&request).await?;
        let priority = request.into_inner().priority;
        self.context.node.set_priority(priority);
        self.context.audit(&call, &priority.to_string()).await;
        Ok(Response::new(Empty {}))
    }

    /// The same as the persistent subscriptions' own `RestartSubsystem`.
    async fn restart_persistent_subscriptions(
        &self,
        request: Request<Empty>,
    ) -> Result<Response<Empty>, Status> {
        (self.restart_groups)(request).await
    }
}
