//! `annals.v1.Maintenance`: draining and resuming the called node, and retrying or cancelling resumable work.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::lease::SECONDS_MAX;
use annals_core::{Lease, Timestamp};
use annals_log::Failure;
use annals_log::resumable::{Halt, Work, WorkKind};
use annals_proto::annals::v1::drain_request::Mode;
use annals_proto::annals::v1::info_reply::Check;
use annals_proto::annals::v1::maintenance_server::{Maintenance, MaintenanceServer};
use annals_proto::annals::v1::{
    self, DrainProgress, DrainRequest, InfoReply, InfoRequest, ListWorkReply, ListWorkRequest,
    MaintenanceLease, ResumeReply, ResumeRequest, WorkRequest,
};
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use annals_server_config::version;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::context::Context;
use crate::maintenance::{self, NotDrained, ProgressReporter, WaitLimits, stopping};
use crate::work;
use annals_server_common::authentication::Authorized;

/// The number of steps that may wait for the client. Later ones are dropped.
const STEPS: usize = 32;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> MaintenanceServer<Service> {
    MaintenanceServer::new(Service { context }).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

impl Service {
    /// Authorizes a request, and returns it with the kind and name of its work, once this node knows of all earlier changes.
    async fn work_request(
        &self,
        request: Request<WorkRequest>,
    ) -> Result<(Authorized, WorkKind, String), Failure> {
        let call = self.context.authorize(&request).await?;
        let WorkRequest { kind, name } = request.into_inner();
        let Some(kind) = WorkKind::named(&kind) else {
            let kinds = WorkKind::ALL.map(WorkKind::as_str).join(", ");
            let why = format!("the kind of work must be one of: {kinds}");
            return Err(Failure::invalid("kind", why));
        };
        let deadline = Instant::now() + self.context.config.request_timeout();
        self.context.log.read_barrier(deadline).await?;
        Ok((call, kind, name))
    }
}

/// Converts a piece of work. `halt` is `None` after a retry.
fn work_to_proto(work: Work, halt: Option<Halt>) -> v1::Work {
    v1::Work {
        kind: work.kind.as_str().to_owned(),
        name: work.name,
        state: halt.map_or("resumed", Halt::as_str).to_owned(),
        suspended: halt.is_some_and(Halt::is_suspension),
    }
}

#[tonic::async_trait]
impl Maintenance for Service {
    type DrainStream = BoxStream<'static, Result<DrainProgress, Status>>;

    async fn drain(
        &self,
        request: Request<DrainRequest>,
    ) -> Result<Response<Self::DrainStream>, Status> {
        let call = self.context.authorize(&request).await;
        let call = call.map_err(|failure| reject_v1(&self.context, &failure))?;
        let wait_limits = wait_limits(request.get_ref())?;
        let mode = Mode::try_from(request.get_ref().mode).map_err(|_| {
            Status::invalid_argument("this node does not know the mode of the drain")
        })?;
        let audited_mode = match mode {
            Mode::Normal => "",
            Mode::Stopping => "stopping",
            Mode::Force => "force",
            Mode::Removal => "removal",
        };
        self.context.audit(&call, audited_mode).await;
        let (steps, progress) = mpsc::channel(STEPS);
        let (ended, end) = oneshot::channel();
        let context = self.context.clone();
        // The drain runs in its own task, because it must continue without the client once it has
        // the lease.
        tokio::spawn(async move {
            let reporter = ProgressReporter::new(steps);
            let result = match mode {
                Mode::Normal => maintenance::drain(&context, wait_limits, &reporter).await,
                Mode::Stopping => stopping::stop(&context, wait_limits, &reporter).await,
                Mode::Removal => stopping::before_removal(&context, wait_limits, &reporter).await,
                Mode::Force => {
                    stopping::force(&context, wait_limits, &reporter).await;
                    Ok(())
                }
            };
            let _ = ended.send(result);
        });
        let end = async move {
            match end.await {
                Ok(Ok(())) => None,
                Ok(Err(NotDrained(why))) => {
                    Some(Err(Status::unavailable(format!("not drained: {why}"))))
                }
                Err(_) => Some(Err(Status::unavailable(
                    "the node stopped before it was drained",
                ))),
            }
        };
        let end = futures::stream::once(end).filter_map(std::future::ready);
        Ok(Response::new(
            ReceiverStream::new(progress).map(Ok).chain(end).boxed(),
        ))
    }

    async fn resume(
        &self,
        request: Request<ResumeRequest>,
    ) -> Result<Response<ResumeReply>, Status> {
        let call = self.context.authorize(&request).await;
        let call = call.map_err(|failure| reject_v1(&self.context, &failure))?;
        let was_drained = maintenance::resume(&self.context).await.ok_or_else(|| {
            Status::failed_precondition(
                "a drain is in progress: cancel the command that waits for it, or resume after it \
                 has finished",
            )
        })?;
        self.context.audit(&call, "").await;
        Ok(Response::new(ResumeReply {
            node: self.context.node.status().node,
            was_drained,
        }))
    }

    async fn list_work(
        &self,
        request: Request<ListWorkRequest>,
    ) -> Result<Response<ListWorkReply>, Status> {
        let reject = |failure: Failure| reject_v1(&self.context, &failure);
        let call = self.context.authorize(&request).await;
        call.map_err(reject)?;
        let halts = self.context.log.halts().await.map_err(reject)?;
        let halted = halts.all().into_iter();
        Ok(Response::new(ListWorkReply {
            work: halted
                .map(|(work, halt)| work_to_proto(work, Some(halt)))
                .collect(),
            paused_by: halts.paused_by().to_vec(),
        }))
    }

    async fn retry_work(
        &self,
        request: Request<WorkRequest>,
    ) -> Result<Response<v1::Work>, Status> {
        let log = &self.context.log;
        let reject = |failure: Failure| reject_v1(&self.context, &failure);
        let parsed = self.work_request(request).await;
        let (call, kind, name) = parsed.map_err(reject)?;
        let found = work::named(&self.context, kind, name).await;
        let halts = log.halts().await.map_err(reject)?;
        let halted = found
            .map_err(reject)?
            .filter(|work| halts.recorded(work).is_some());
        let Some(work) = halted else {
            return Err(Status::not_found(
                "no work of this kind and name is suspended or cancelled; see `annals work ls`",
            ));
        };
        let released = log.release_work(Some(&call.caller), &work).await;
        released.map_err(reject)?;
        Ok(Response::new(work_to_proto(work, None)))
    }

    async fn cancel_work(
        &self,
        request: Request<WorkRequest>,
    ) -> Result<Response<v1::Work>, Status> {
        let reject = |failure: Failure| reject_v1(&self.context, &failure);
        let parsed = self.work_request(request).await;
        let (call, kind, name) = parsed.map_err(reject)?;
        if !kind.may_operators_cancel() {
            let permitted = self.context.log.permit_admin(&call.caller, call.operation);
            permitted.map_err(reject)?;
        }
        let found = work::named(&self.context, kind, name).await;
        let Some(work) = found.map_err(reject)? else {
            return Err(Status::not_found(
                "there is no unfinished work of this kind and name; `annals work ls` lists the suspended work",
            ));
        };
        let cancelled = work::cancel(&self.context, &call.caller, &work).await;
        cancelled.map_err(reject)?;
        Ok(Response::new(work_to_proto(work, Some(Halt::Cancelled))))
    }

    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoReply>, Status> {
        let status = self.context.node.status();
        let checks = self.context.health.checks(&status);
        let check = |check: &annals_server_monitoring::health::Check| Check {
            name: check.name.to_owned(),
            failure: check.failure.clone().unwrap_or_default(),
            told_only: !check.counts,
        };
        Ok(Response::new(InfoReply {
            cluster: status
                .cluster
                .map(|cluster| cluster.to_string())
                .unwrap_or_default(),
            node: status.node,
            incarnation: status.incarnation.to_string(),
            boot: self
                .context
                .node
                .boot()
                .map(|boot| boot.to_string())
                .unwrap_or_default(),
            address: self.context.config.own_address(),
            version: version::VERSION.to_owned(),
            phase: status.phase.as_str().to_owned(),
            role: status.role.as_str().to_owned(),
            leader: status.leader.as_ref().map_or(0, |(leader, _)| *leader),
            term: status.term,
            committed_index: status.committed,
            applied_index: status.applied,
            last_log_index: status.last_log,
            tail: self.context.log.store().tail().get(),
            ready: self.context.health.is_ready(&status),
            drained: self.context.maintenance.is_drained(),
            checks: checks.iter().map(check).collect(),
            lease: self.context.node.held_lease().map(to_proto),
            uptime_seconds: self.context.health.uptime().as_secs(),
            authentication_disabled: !self.context.config.asks_who(),
        }))
    }
}

/// Converts a lease for the client.
pub(super) fn to_proto(lease: Lease) -> MaintenanceLease {
    let ticks = Timestamp::ticks;
    MaintenanceLease {
        node: lease.node,
        since: ticks(lease.since),
        until: ticks(lease.until),
    }
}

#[allow(clippy::result_large_err)]
fn wait_limits(request: &DrainRequest) -> Result<WaitLimits, Status> {
    let timeout = match request.timeout_seconds {
        0 => maintenance::TIMEOUT,
        seconds => Duration::from_secs(u64::from(seconds)),
    };
    let delay = Duration::from_secs(u64::from(request.delay_seconds));
    if timeout.max(delay) > maintenance::TIMEOUT_MAX {
        let max = maintenance::TIMEOUT_MAX.as_secs();
        return Err(Status::invalid_argument(format!(
            "the drain timeout and delay must be at most {max} s"
        )));
    }
    if !delay.is_zero() && matches!(request.mode(), Mode::Normal | Mode::Force) {
        return Err(Status::invalid_argument(
            "a delay requires the mode STOPPING or REMOVAL",
        ));
    }
    let lease_seconds = match request.lease_seconds {
        0 => maintenance::LEASE_SECONDS,
        seconds if seconds <= SECONDS_MAX => seconds,
        _ => {
            return Err(Status::invalid_argument(format!(
                "the lease duration must be at most {SECONDS_MAX} s"
            )));
        }
    };
    Ok(WaitLimits {
        until: Instant::now() + timeout,
        lease_seconds,
        delay,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_defaults_and_bounds() {
        let asked = |timeout_seconds, lease_seconds| {
            wait_limits(&DrainRequest {
                timeout_seconds,
                lease_seconds,
                ..DrainRequest::default()
            })
        };
        assert_eq!(
            asked(0, 0).expect("defaults").lease_seconds,
            maintenance::LEASE_SECONDS
        );
        assert_eq!(
            asked(3_600, SECONDS_MAX).expect("the bounds").lease_seconds,
            SECONDS_MAX
        );
        assert!(asked(3_601, 0).is_err());
        assert!(asked(0, SECONDS_MAX + 1).is_err());
    }

    #[test]
    fn only_a_mode_that_waits_accepts_a_delay() {
        let accepts = |mode: Mode| {
            let request = DrainRequest {
                mode: mode.into(),
                delay_seconds: 2,
                ..DrainRequest::default()
            };
            wait_limits(&request).is_ok()
        };
        assert!(accepts(Mode::Stopping) && accepts(Mode::Removal));
        assert!(!accepts(Mode::Normal) && !accepts(Mode::Force));
    }
}
