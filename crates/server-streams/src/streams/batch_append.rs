//! `BatchAppend`: many appends over one call.
//!
//! Pieces with the same correlation id are collected until one is final. The append is then
//! submitted to the node. Many appends are in flight at a time, and a [`Pipeline`] ensures that
//! they are applied in the order in which they became final. Each id gets exactly one response. A
//! failure that makes clients fail over to another node ends the call.
//!
//! When the credentials expire or are revoked, the call stops reading, responds to the appends in
//! flight, and ends with UNAUTHENTICATED. An append without a response was then not applied.
//!
//! No requests are read from a client that does not read its responses. An overloaded node also reads
//! more slowly ([`annals_server_common::overload`]). The appends in flight finish in any case, because a call
//! has its own task. Otherwise they would keep their places in queues that other calls need.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use annals_core::limits::{MESSAGE_BYTES_MAX, STREAM_NAME_BYTES_MAX};
use annals_core::{Append, Appended, Command, Expected, StreamName};
use annals_log::{Caller, Deadline, Failure};
use annals_proto::event_store::client::streams::batch_append_req::options::{
    DeadlineOption, ExpectedStreamPosition,
};
use annals_proto::event_store::client::streams::batch_append_req::{Options, ProposedMessage};
use annals_proto::event_store::client::streams::batch_append_resp::success::{
    CurrentRevisionOption, PositionOption,
};
use annals_proto::event_store::client::streams::batch_append_resp::{Result as Answered, Success};
use annals_proto::event_store::client::streams::{BatchAppendReq, BatchAppendResp};
use annals_proto::event_store::client::{AllStreamPosition, StreamIdentifier, Uuid as WireUuid};
use annals_raft::{Pipeline, Route};
use annals_server_common::authentication::CredentialsEnded;
use annals_server_common::consistency;
use annals_server_common::grpc::requests::Requests;
use annals_server_common::limits::Quota;
use annals_server_common::overload::{self, Flow};
use annals_server_common::records::convert;
use annals_server_common::status::{self, ToStatus as _};
use annals_server_config::Config;
use annals_server_monitoring::tasks;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, Streaming};
use uuid::Uuid;

use super::append::{EventBuffer, Writing, last_revision};
use crate::awaited::Awaited;
use crate::context::Context;

/// The maximum number of appends of one batch call in flight.
/// Limit (appends): the server stops reading from the call.
const IN_FLIGHT_MAX: usize = 4_096;

/// The number of appends that a call may have in flight even on an overloaded node, so that the
/// other calls of its account cannot starve it.
const IN_FLIGHT_MIN: usize = 16;

/// The maximum number of incomplete appends of one batch call.
/// Limit (appends): a `Server Is Too Busy` entry.
const GATHERING_MAX: usize = 1_024;

/// The number of responses that a call's task can hand to the connection at once.
const RESPONSES_QUEUED_MAX: usize = 256;

pub(super) async fn open(
    context: &Arc<Context>,
    mut request: Request<Streaming<BatchAppendReq>>,
) -> Result<BoxStream<'static, Result<BatchAppendResp, Status>>, Failure> {
    let caller = context.caller(&request).await?;
    let call = Call {
        context: context.clone(),
        quota: context.quota(&caller, request.extensions()),
        flow: overload::calls::batch_flow(&caller, request.extensions()),
        caller,
        route: consistency::route(context, request.metadata()),
        awaited: Awaited::of(request.metadata())?,
        credentials_ended: CredentialsEnded::of(request.extensions()),
        requests: Some(Requests::take(&mut request, MESSAGE_BYTES_MAX)),
        leaving: context.leaving.token(),
        gathering: HashMap::new(),
        in_flight: FuturesUnordered::new(),
        pipeline: Pipeline::default(),
        ready: Vec::new(),
        ending: None,
    };
    let (responses, mut queued) = mpsc::channel(RESPONSES_QUEUED_MAX);
    tasks::spawn(async move {
        tokio::select! {
            biased;
            () = responses.closed() => {}
            () = call.run(&responses) => {}
        }
    });
    Ok(stream::poll_fn(move |cx| queued.poll_recv(cx)).boxed())
}

/// A message of the call, or its status.
type Response = Result<BatchAppendResp, Status>;

/// The future response to one append. An error ends the whole call.
type PendingResponse = BoxFuture<'static, Result<BatchAppendResp, Failure>>;

struct Call {
    context: Arc<Context>,
    caller: Caller,
    /// The quota of its caller.
    quota: Option<Arc<Quota>>,
    /// The share of an overloaded node that this call uses.
    flow: Flow,
    route: Route,
    /// The projections that each append waits for. A batch response cannot report that they are
    /// behind.
    awaited: Option<Awaited>,
    /// None once the client has closed its side.
    requests: Option<Requests<BatchAppendReq>>,
    gathering: HashMap<Uuid, Batch>,
    in_flight: FuturesUnordered<PendingResponse>,
    /// The order of the appends in flight.
    pipeline: Pipeline,
    /// Responses that can be sent immediately.
    ready: Vec<BatchAppendResp>,
    /// The failure with which the call ends once the appends in flight have their responses.
    ending: Option<Failure>,
    /// Cancelled when the client should move to another node.
    leaving: CancellationToken,
    credentials_ended: CredentialsEnded,
}

/// An append whose pieces are coming in.
struct Batch {
    correlation: Correlation,
    stream: StreamName,
    expected: Expected,
    deadline: Deadline,
    begun: Instant,
    /// The time by which the next piece must have come.
    expires: Instant,
    events: EventBuffer,
}

/// The fields of a request that its response repeats, so that the client can match them.
#[derive(Clone)]
struct Correlation {
    correlation_id: WireUuid,
    stream_identifier: Option<StreamIdentifier>,
}

impl Call {
    /// Serves the call until it ends.
    async fn run(mut self, responses: &mpsc::Sender<Response>) {
        while let Some(slot) = self.wait_for_client(responses).await {
            match self.next().await {
                Ok(Some(answer)) => slot.send(Ok(answer)),
                Ok(None) => return,
                Err(failure) => {
                    slot.send(Err(consistency::reject_v1(&self.context, &failure)));
                    return;
                }
            }
        }
    }

    /// Waits until there is room for a response, and finishes appends meanwhile. None if the client has gone.
    async fn wait_for_client<'a>(
        &mut self,
        responses: &'a mpsc::Sender<Response>,
    ) -> Option<mpsc::Permit<'a, Response>> {
        loop {
            let answer = tokio::select! {
                biased; // there is usually room
                slot = responses.reserve() => return slot.ok(),
                Some(answer) = self.in_flight.next() => answer,
            };
            match completed(answer, &self.credentials_ended) {
                Ok(answer) => self.ready.extend(answer),
                Err(failure) => {
                    self.ending.get_or_insert(failure);
                }
            }
        }
    }

    /// Returns the next response. None when the client has closed its side and has every response.
    ///
    /// Clients report the status of the call for each append without a response. So a rejection ends the call
    /// only after the appends in flight, which may still be applied, have theirs.
    async fn next(&mut self) -> Result<Option<BatchAppendResp>, Failure> {
        let failure = match self.ending.take() {
            Some(failure) => failure,
            None => match self.serve().await {
                // These end the call like a broken connection, and there is no time or nobody to respond to.
                Err(failure @ (Failure::ShuttingDown | Failure::Received { .. })) => {
                    return Err(failure);
                }
                Err(failure) => failure,
                Ok(answer) => return Ok(answer),
            },
        };

        // An unfinished append will never be submitted, and its memory may be needed.
        self.gathering.clear();
        while self.ready.is_empty() {
            match self.in_flight.next().await {
                Some(answer) => self.ready.extend(answer.ok()),
                None => return Err(failure),
            }
        }
        self.ending = Some(failure);
        Ok(self.ready.pop())
    }

    /// Receives and submits appends until there is a response, or a reason to end the call.
    async fn serve(&mut self) -> Result<Option<BatchAppendResp>, Failure> {
        loop {
            if let Some(answer) = self.ready.pop() {
                return Ok(Some(answer));
            }
            let credentials_ended = self.credentials_ended.clone();
            let is_ending = credentials_ended.is_raised();
            if is_ending && self.in_flight.is_empty() {
                return Err(Failure::Unauthenticated);
            }
            if self.requests.is_none() && self.in_flight.is_empty() {
                return Ok(None);
            }
            let stopping = self.context.stopping.clone();
            let leaving = self.leaving.clone();
            let is_leaving = leaving.is_cancelled();
            if is_leaving && self.in_flight.is_empty() {
                return Err(self.context.leaving.failure());
            }
            let expiry = self.gathering.values().map(|batch| batch.expires).min();
            // During a drain, appends in flight still complete, but no new ones are received.
            let may_receive = !is_leaving && !is_ending && self.has_capacity();
            tokio::select! {
                biased; // responses first: they release the memory that receiving needs
                () = stopping.cancelled() => return Err(Failure::ShuttingDown),
                Some(answer) = self.in_flight.next() => {
                    self.ready.extend(completed(answer, &self.credentials_ended)?);
                }
                () = credentials_ended.raised(), if !is_ending => {}
                () = leaving.cancelled(), if !is_leaving => {}
                () = until(expiry) => self.expire(),
                piece = receive(&mut self.requests), if may_receive => match piece? {
                    Some(piece) => self.gather(piece).await?,
                    None => self.close(),
                },
            }
        }
    }

    /// Returns true if another append may start. If not, some are in flight, and the end of each
    /// wakes this call.
    fn has_capacity(&self) -> bool {
        match self.in_flight.len() {
            ..IN_FLIGHT_MIN => true,
            IN_FLIGHT_MIN..IN_FLIGHT_MAX => {
                let must_wait = self.context.overload.must_wait(&self.flow);
                if must_wait {
                    self.context.log.background().record_overload();
                }
                !must_wait
            }
            _ => false,
        }
    }

    /// Processes one piece. An error ends the call: the piece has no correlation id, or the client
    /// must fail over to another node.
    async fn gather(&mut self, piece: BatchAppendReq) -> Result<(), Failure> {
        let id = convert::uuid(piece.correlation_id.as_ref(), "correlation_id")?;
        let correlation_id = piece.correlation_id.expect("it was parsed");
        let mut batch = match (self.gathering.remove(&id), piece.options) {
            // Options that are repeated change nothing.
            (Some(batch), Some(_) | None) => batch,
            (None, Some(options)) => {
                let correlation = Correlation::new(correlation_id, &options);
                match self.begin(options, correlation.clone()) {
                    Ok(batch) => batch,
                    Err(failure) => return self.reject(correlation, &failure),
                }
            }
            // Already rejected, or never started: the client does not expect a response.
            (None, None) => return Ok(()),
        };
        let siblings = self.gathering.values().map(|other| &other.events.held);
        batch.events.held.set_siblings(siblings);
        for message in piece.proposed_messages {
            if let Err(failure) = self.keep(&mut batch, message).await? {
                return self.reject(batch.correlation, &failure);
            }
        }
        if piece.is_final {
            self.submit(batch);
        } else {
            batch.expires = batch
                .deadline
                .sooner(expiry(&self.context.config, batch.begun));
            self.gathering.insert(id, batch);
        }
        Ok(())
    }

    /// Keeps an event of a batch. The outer error ends the call.
    async fn keep(
        &mut self,
        batch: &mut Batch,
        message: ProposedMessage,
    ) -> Result<Result<(), Failure>, Failure> {
        let pushing = batch.push(&self.context, message);
        tokio::pin!(pushing);
        loop {
            tokio::select! {
                biased; // memory is usually available immediately
                pushed = &mut pushing => return Ok(pushed),
                // Appends of this very call may hold the memory that it waits for.
                Some(answer) = self.in_flight.next() => {
                    self.ready.extend(completed(answer, &self.credentials_ended)?);
                }
            }
        }
    }

    fn begin(&self, options: Options, correlation: Correlation) -> Result<Batch, Failure> {
        if self.gathering.len() >= GATHERING_MAX {
            return Err(Failure::Overloaded);
        }
        if self.quota.as_ref().is_some_and(|quota| !quota.may_call()) {
            return Err(Failure::TooManyCalls {
                per_second: self.context.config.calls_per_second_max,
            });
        }
        let stream = convert::writable(convert::stream(options.stream_identifier)?)?;
        let expected = match options.expected_stream_position {
            Some(ExpectedStreamPosition::StreamPosition(revision)) => convert::exactly(revision)?,
            Some(ExpectedStreamPosition::NoStream(())) => Expected::NoStream,
            Some(ExpectedStreamPosition::Any(())) => Expected::Any,
            Some(ExpectedStreamPosition::StreamExists(())) => Expected::Exists,
            None => return Err(convert::no_expectation()),
        };
        let patience = patience(options.deadline_option.as_ref(), SystemTime::now());
        if patience.is_zero() {
            return Err(Failure::TimedOut(
                "the deadline had passed when the append arrived".to_owned(),
            ));
        }
        let events = EventBuffer::new(&self.context, &self.caller);
        let deadline = Deadline::after(patience);
        let begun = Instant::now();
        Ok(Batch {
            correlation,
            stream,
            expected,
            deadline,
            begun,
            expires: begun,
            events,
        })
    }

    /// Hands a batch to the node.
    fn submit(&mut self, batch: Batch) {
        let context = self.context.clone();
        let caller = self.caller.clone();
        let route = self.route;
        let awaited = self.awaited.clone();
        let mut writing = Writing::new("batch_append", context.metrics.clone());
        writing.count(&batch.events.events);
        let Batch {
            correlation,
            stream,
            expected,
            deadline,
            events,
            ..
        } = batch;
        let patience = context.log.patience(deadline);
        let (events, held) = events.finish();
        let ticket = self.pipeline.next_ticket();
        let command = Command::Append(Append::single(stream, expected, events));
        let mut permit = context.overload.admit(self.flow.clone());
        permit.submit(command.encoded_len());
        let response: PendingResponse = Box::pin(async move {
            let outcome = context
                .log
                .append_in_order(&caller, command, route, patience, Some(&ticket))
                .await;
            permit.finish(&outcome);
            drop(ticket);
            drop(held);
            let result = match outcome.and_then(|outcome| Ok(outcome.into_append()?)) {
                Ok(Ok(appended)) => Ok(appended),
                Ok(Err(rejection)) => Err(Failure::from_rejection(rejection)),
                // It was still in a queue at its own deadline. Applications retry on a timeout.
                Err(Failure::Overloaded | Failure::NotReady) if deadline.has_passed() => {
                    Err(Failure::TimedOut(
                        "the append was not committed before its deadline".to_owned(),
                    ))
                }
                Err(failure) => Err(failure),
            };
            writing.finish(result.as_ref().map_or_else(Failure::label, |_| "ok"));
            match result {
                Ok(appended) => {
                    if let Some(awaited) = awaited {
                        Box::pin(awaited.reach(&context, &caller, appended.position, deadline))
                            .await;
                    }
                    Ok(correlation.answer(Answered::Success(success(&appended))))
                }
                Err(failure) => correlation.reject(&failure).ok_or(failure),
            }
        });
        self.in_flight.push(response);
    }

    fn reject(&mut self, correlation: Correlation, failure: &Failure) -> Result<(), Failure> {
        Writing::new("batch_append", self.context.metrics.clone()).finish(failure.label());
        let answer = correlation.reject(failure).ok_or_else(|| failure.clone())?;
        self.ready.push(answer);
        Ok(())
    }

    /// Rejects appends that did not become final in time.
    fn expire(&mut self) {
        let now = Instant::now();
        let late = self.gathering.extract_if(|_, batch| batch.expires <= now);
        let failure = Failure::TimedOut("the append did not become final in time".to_owned());
        self.ready
            .extend(late.filter_map(|(_, batch)| batch.correlation.reject(&failure)));
    }

    /// Rejects all appends that are not final: the client sends nothing more.
    fn close(&mut self) {
        self.requests = None;
        let failure = Failure::invalid(
            "is_final",
            "the call was closed before the append was final",
        );
        self.ready.extend(
            self.gathering
                .drain()
                .filter_map(|(_, batch)| batch.correlation.reject(&failure)),
        );
    }
}

impl Batch {
    async fn push(&mut self, context: &Context, message: ProposedMessage) -> Result<(), Failure> {
        let (event, size) = convert::proposed(
            &self.stream,
            message.id.as_ref(),
            message.metadata,
            message.custom_metadata,
            message.data,
        )?;
        self.events.push(context, &self.stream, event, size).await
    }
}

impl Correlation {
    /// Omits a stream name that is too long to be valid. Responses are not charged, so they must be small.
    fn new(correlation_id: WireUuid, options: &Options) -> Self {
        let stream = options.stream_identifier.as_ref();
        let stream = stream.filter(|stream| stream.stream_name.len() <= STREAM_NAME_BYTES_MAX);
        Correlation {
            correlation_id,
            stream_identifier: stream.cloned(),
        }
    }

    fn answer(self, result: Answered) -> BatchAppendResp {
        BatchAppendResp {
            correlation_id: Some(self.correlation_id),
            stream_identifier: Some(self.stream_identifier.unwrap_or_default()),
            result: Some(result),
            expected_stream_position: None,
        }
    }

    /// Returns the response for a failure. None if the failure ends the call.
    fn reject(self, failure: &Failure) -> Option<BatchAppendResp> {
        failure
            .entry()
            .map(|error| self.answer(Answered::Error(error)))
    }
}

/// Returns the response to an append that was in flight, if it gets one. An error ends the call.
fn completed(
    answer: Result<BatchAppendResp, Failure>,
    credentials_ended: &CredentialsEnded,
) -> Result<Option<BatchAppendResp>, Failure> {
    match answer {
        // Other appends may have been admitted before, and must get their responses first.
        Err(Failure::Unauthenticated) => {
            credentials_ended.raise();
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

async fn receive(
    requests: &mut Option<Requests<BatchAppendReq>>,
) -> Result<Option<BatchAppendReq>, Failure> {
    match requests {
        Some(requests) => requests
            .message()
            .await
            .map_err(|status| status::received(&status)),
        None => std::future::pending().await,
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}

fn success(appended: &Appended) -> Success {
    let current = match last_revision(appended) {
        Some(revision) => CurrentRevisionOption::CurrentRevision(revision.get()),
        None => CurrentRevisionOption::NoStream(()),
    };
    let position = appended.position.get();
    let position = AllStreamPosition {
        commit_position: position,
        prepare_position: position,
    };
    Success {
        current_revision_option: Some(current),
        position_option: Some(PositionOption::Position(position)),
    }
}

/// Returns the time at which an unfinished append expires unless another piece arrives. The total
/// time is bounded too, because a client could otherwise hold memory forever by sending slowly.
fn expiry(config: &Config, begun: Instant) -> Instant {
    (begun + config.request_timeout_max()).min(Instant::now() + config.write_timeout())
}

/// Returns the client's timeout for an append. Some clients send years, which is not an error.
pub(super) fn patience(deadline: Option<&DeadlineOption>, now: SystemTime) -> Duration {
    /// In seconds: far above any real timeout, and far below an overflow.
    const YEARS: u64 = 1 << 40;
    // By hand: the conversions of the protobuf types overflow on the numbers
    // that a hostile client sends.
    let span = |seconds: i64, nanos: i32| match u64::try_from(seconds) {
        Ok(seconds) => Duration::new(
            seconds.min(YEARS),
            u32::try_from(nanos).unwrap_or(0).min(999_999_999),
        ),
        Err(_) => Duration::ZERO,
    };
    match deadline {
        None => Duration::from_secs(YEARS),
        Some(DeadlineOption::Deadline(duration)) => span(duration.seconds, duration.nanos),
        Some(DeadlineOption::Deadline21100(at)) => span(at.seconds, at.nanos)
            .saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_clamped_and_never_rejected() {
        let now = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let years = Duration::from_secs(1 << 40);
        let duration = |seconds, nanos| {
            Some(DeadlineOption::Deadline(prost_types::Duration {
                seconds,
                nanos,
            }))
        };
        let at = |seconds, nanos| {
            Some(DeadlineOption::Deadline21100(prost_types::Timestamp {
                seconds,
                nanos,
            }))
        };
        for (deadline, expected) in [
            (None, years),
            (
                duration(315_576_000_000, 0),
                Duration::from_secs(315_576_000_000),
            ),
            (
                duration(1_700_000_010, 0),
                Duration::from_secs(1_700_000_010),
            ),
            (
                duration(i64::MAX, 999_999_999),
                years + Duration::from_nanos(999_999_999),
            ),
            (duration(0, 500_000_000), Duration::from_millis(500)),
            (duration(0, 0), Duration::ZERO),
            (duration(-1, 0), Duration::ZERO),
            (duration(i64::MIN, i32::MIN), Duration::ZERO),
            (at(1_700_000_003, 0), Duration::from_secs(3)),
            (at(i64::MAX, 0), years - Duration::from_secs(1_700_000_000)),
            (at(0, 0), Duration::ZERO),
            (at(i64::MIN, i32::MIN), Duration::ZERO),
        ] {
            assert_eq!(patience(deadline.as_ref(), now), expected, "{deadline:?}");
        }
    }
}
