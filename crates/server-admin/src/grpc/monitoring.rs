//! `Monitoring`: periodic statistics of the called node.

use std::sync::Arc;
use std::time::Duration;

use annals_log::Failure;
use annals_proto::event_store::client::monitoring::monitoring_server::{
    Monitoring, MonitoringServer,
};
use annals_proto::event_store::client::monitoring::{StatsReq, StatsResp};
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use annals_server_common::limits::Seat;
use annals_server_monitoring::statistics::statistics;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use serde_json::Value;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tonic::{Request, Response, Status};

use crate::context::Context;

/// The bounds for the period that a client requests. Numbers do not change faster, and a client
/// that requests 0 must not keep a processor busy.
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(24 * 3600);

/// The service.
pub(crate) fn service(context: Arc<Context>) -> MonitoringServer<Service> {
    MonitoringServer::new(Service { context }).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

impl Service {
    /// Counts a call as a subscription, because it stays open and causes work in every period.
    async fn seat(&self, request: &Request<StatsReq>) -> Result<Seat, Failure> {
        let context = &self.context;
        let caller = context.authorize(request).await?.caller;
        let quota = context.quota(&caller, request.extensions());
        let seat = context.seat(quota.as_ref())?;
        context.consumer_seat(seat, &caller)
    }
}

#[tonic::async_trait]
impl Monitoring for Service {
    type StatsStream = BoxStream<'static, Result<StatsResp, Status>>;

    /// Sends the statistics immediately, then once per period. A request for metadata is ignored,
    /// because there is none.
    async fn stats(
        &self,
        request: Request<StatsReq>,
    ) -> Result<Response<Self::StatsStream>, Status> {
        let seat = self.seat(&request).await;
        let seat = seat.map_err(|failure| reject_v1(&self.context, &failure))?;
        let requested = Duration::from_millis(request.into_inner().refresh_time_period_in_ms);
        let mut period = interval(requested.clamp(PERIOD_MIN, PERIOD_MAX));
        // A slow client gets current numbers, not the ones that it missed.
        period.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Response::new(
            stats_stream(self.context.clone(), period, seat).boxed(),
        ))
    }
}

/// Returns a stream of statistics, one per period. It ends when clients should move to another
/// node, and never with OK.
fn stats_stream(
    context: Arc<Context>,
    period: Interval,
    seat: Seat,
) -> impl futures::Stream<Item = Result<StatsResp, Status>> + Send {
    let leaving = context.leaving.token();
    stream::unfold(Some((context, period, leaving, seat)), |state| async move {
        let (context, mut period, leaving, seat) = state?;
        tokio::select! {
            () = leaving.cancelled() => Some((Err(reject_v1(&context, &context.leaving.failure())), None)),
            _ = period.tick() => {
                let stats = statistics(&context.monitoring).into_iter().map(|(name, value)| (name, text(value))).collect();
                Some((Ok(StatsResp { stats }), Some((context, period, leaving, seat))))
            }
        }
    })
}

fn text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}
