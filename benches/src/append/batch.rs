//! Pipelines many appends on one streaming call.
//!
//! A client has one call, with one lane for each append that may be in flight. A lane is a worker:
//! it sends an append and waits for the response that has its number. Responses arrive in any
//! order, and one task per client routes them to the lanes. When a call fails, that task opens a
//! new one, and every waiting lane retries its append.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use annals_client::{Error, Kind};
use annals_proto::event_store::client::streams::batch_append_req::Options;
use annals_proto::event_store::client::streams::batch_append_req::options::{
    DeadlineOption, ExpectedStreamPosition,
};
use annals_proto::event_store::client::streams::batch_append_resp::success::CurrentRevisionOption;
use annals_proto::event_store::client::streams::{
    BatchAppendReq, BatchAppendResp, batch_append_resp,
};
use annals_proto::event_store::client::{StreamIdentifier, Uuid, uuid};
use anyhow::{Context as _, anyhow, bail};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::overload::Appender;
use super::writer::{Expected, Turn, Writer};
use crate::load::Worker;
use crate::open_loop::{Attempt, Outcome};
use crate::outage::GaveUp;
use crate::wire::{Connection, Frame};

/// Upper half of the correlation ids. The value is arbitrary; it only keeps an id from being nil.
const CORRELATION: i64 = 0x6265_6e63_6800_4000;

/// The deadline that the official clients use. A server may time out earlier.
const DEADLINE: prost_types::Duration = prost_types::Duration {
    seconds: 10,
    nanos: 0,
};

/// Sends one append at a time on a call that other lanes share.
pub(crate) struct Lane {
    number: usize,
    /// The send queue of the current call.
    call: watch::Receiver<mpsc::Sender<Frame>>,
    answers: mpsc::Receiver<BatchAppendResp>,
    /// The error that ended the last call.
    ended: Arc<OnceLock<anyhow::Error>>,
}

/// Opens a call with this many lanes.
pub(crate) fn open(connection: Connection, lanes: usize) -> Vec<Lane> {
    let (frames, outgoing) = mpsc::channel(lanes);
    let (calls, call) = watch::channel(frames);
    let ended = Arc::new(OnceLock::new());
    let mut hand_out = Vec::with_capacity(lanes);
    let lanes = (0..lanes).map(|number| {
        let (answer, answers) = mpsc::channel(1);
        hand_out.push(answer);
        Lane {
            number,
            call: call.clone(),
            answers,
            ended: ended.clone(),
        }
    });
    let lanes = lanes.collect();
    tokio::spawn(async move {
        tokio::select! {
            result = serve(connection, &calls, outgoing, &hand_out) => if let Err(error) = result {
                // Only this task sets the error.
                let _ = ended.set(error);
            },
            // All lanes were dropped.
            () = calls.closed() => {}
        }
        // Notifies waiting lanes that the call has ended.
        drop(hand_out);
    });
    lanes
}

/// Reopens the call after each retryable failure, until it ends without an error.
async fn serve(
    mut connection: Connection,
    calls: &watch::Sender<mpsc::Sender<Frame>>,
    mut outgoing: mpsc::Receiver<Frame>,
    lanes: &[mpsc::Sender<BatchAppendResp>],
) -> anyhow::Result<()> {
    let mut answered = true;
    let mut begun = Instant::now();
    while let Err(error) = call(&mut connection, outgoing, lanes, &mut answered).await {
        if std::mem::take(&mut answered) {
            begun = Instant::now();
        }
        connection.recover(error, begun).await?;
        let (frames, next) = mpsc::channel(lanes.len());
        outgoing = next;
        calls.send_replace(frames);
    }
    Ok(())
}

/// Routes the responses of a call to the lanes until it ends. Sets `answered` when one arrives.
async fn call(
    connection: &mut Connection,
    outgoing: mpsc::Receiver<Frame>,
    lanes: &[mpsc::Sender<BatchAppendResp>],
    answered: &mut bool,
) -> anyhow::Result<()> {
    let mut answers = connection
        .batch_append(ReceiverStream::new(outgoing))
        .await?;
    while let Some(answer) = answers.message().await.map_err(Error::from)? {
        if let Some(error) = unanswered(&answer) {
            return Err(error.into());
        }
        *answered = true;
        let lane = number(answer.correlation_id.as_ref()).and_then(|number| lanes.get(number));
        let lane =
            lane.ok_or_else(|| anyhow!("unknown correlation id: {:?}", answer.correlation_id))?;
        // A lane has one append in flight, so its queue is full only after a duplicate response. A
        // lane that was dropped needs no response.
        if let Err(mpsc::error::TrySendError::Full(answer)) = lane.try_send(answer) {
            bail!("duplicate response to append {:?}", answer.correlation_id);
        }
    }
    Ok(())
}

/// Returns the error in a response if the append has to be retried.
fn unanswered(answer: &BatchAppendResp) -> Option<Error> {
    let Some(batch_append_resp::Result::Error(error)) = &answer.result else {
        return None;
    };
    let error = Error::from(Status::new(
        Code::from_i32(error.code),
        error.message.clone(),
    ));
    (error.kind() == Kind::Unavailable).then_some(error)
}

fn correlation(lane: usize) -> Uuid {
    let structured = uuid::Structured {
        most_significant_bits: CORRELATION,
        least_significant_bits: lane as i64,
    };
    Uuid {
        value: Some(uuid::Value::Structured(structured)),
    }
}

/// Returns the number of the lane that a response belongs to.
fn number(correlation: Option<&Uuid>) -> Option<usize> {
    match correlation?.value.as_ref()? {
        uuid::Value::Structured(id) if id.most_significant_bits == CORRELATION => {
            usize::try_from(id.least_significant_bits).ok()
        }
        uuid::Value::Structured(_) | uuid::Value::String(_) => None,
    }
}

impl Lane {
    pub(crate) fn worker(self, writer: Writer) -> Batched {
        Batched { lane: self, writer }
    }

    async fn exchange(&mut self, frame: Frame) -> anyhow::Result<BatchAppendResp> {
        loop {
            let frames = self.call.borrow_and_update().clone();
            // If this fails, the call has ended. The code below waits for the next one, if any.
            let _ = frames.send(frame.clone()).await;
            tokio::select! {
                answer = self.answers.recv() => match answer {
                    Some(answer) => return Ok(answer),
                    None => break,
                },
                changed = self.call.changed() => {
                    // The previous call may have delivered the response before it ended. It
                    // delivers nothing after that.
                    if let Ok(answer) = self.answers.try_recv() {
                        return Ok(answer);
                    }
                    if changed.is_err() {
                        break;
                    }
                }
            }
        }
        match self.ended.get() {
            Some(error) if error.is::<GaveUp>() => Err(anyhow!("{error:#}").context(GaveUp)),
            Some(error) => bail!("the batch append call failed: {error:#}"),
            None => bail!("the batch append call ended unexpectedly"),
        }
    }
}

/// A lane with a writer.
pub(crate) struct Batched {
    lane: Lane,
    writer: Writer,
}

impl Batched {
    fn head(&self, turn: Turn) -> BatchAppendReq {
        let options = Options {
            stream_identifier: Some(StreamIdentifier {
                stream_name: self.writer.streams().name(turn.stream).clone(),
            }),
            expected_stream_position: Some(match self.writer.expected(turn) {
                Expected::Any => ExpectedStreamPosition::Any(()),
                Expected::NoStream => ExpectedStreamPosition::NoStream(()),
                Expected::Revision(revision) => ExpectedStreamPosition::StreamPosition(revision),
            }),
            deadline_option: Some(DeadlineOption::Deadline(DEADLINE)),
        };
        BatchAppendReq {
            correlation_id: Some(correlation(self.lane.number)),
            options: Some(options),
            proposed_messages: Vec::new(),
            is_final: true,
        }
    }

    fn revision(answer: BatchAppendResp) -> anyhow::Result<Option<u64>> {
        match answer.result {
            Some(batch_append_resp::Result::Success(success)) => {
                Ok(match success.current_revision_option {
                    Some(CurrentRevisionOption::CurrentRevision(revision)) => Some(revision),
                    Some(CurrentRevisionOption::NoStream(())) | None => None,
                })
            }
            Some(batch_append_resp::Result::Error(error)) => {
                bail!("rejected: {} (code {})", error.message, error.code)
            }
            None => bail!("the response has no result"),
        }
    }
}

impl Worker for Batched {
    async fn request(&mut self) -> anyhow::Result<u64> {
        let turn = self.writer.turn();
        let frame = Frame::Batch(self.head(turn), self.writer.events(turn));
        let answer = self.lane.exchange(frame).await?;
        let events =
            Self::revision(answer).and_then(|revision| self.writer.answered(turn, revision));
        events.with_context(|| format!("an append to {}", self.writer.name(turn)))
    }
}

impl Attempt for Batched {
    /// An overloaded server reads a call more slowly instead of rejecting its appends. Any retry
    /// appears in the report as a repeated request.
    async fn attempt(&mut self) -> anyhow::Result<Outcome> {
        self.request().await.map(Outcome::Accepted)
    }
}

impl Appender for Batched {
    fn writer(&self) -> &Writer {
        &self.writer
    }
}
