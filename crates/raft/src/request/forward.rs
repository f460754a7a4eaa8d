//! Forwards commands to the leader.
//!
//! A node that is not the leader sends a client's command to the leader over one long-lived stream
//! and returns the outcome. Two rules keep the result exact:
//!
//! - Nothing is sent before the leader has opened its side of the stream. A command that waits for
//!   a stream that never opens was definitely not applied.
//! - A command that was sent on a stream that breaks has an unknown outcome, and this node never
//!   resends it.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::Outcome;
use annals_proto::annals::internal::v1 as pb;
use annals_proto::annals::internal::v1::forward_reply::Result as Answer;
use annals_proto::annals::internal::v1::not_proposed::Reason;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::error::AppendError;
use crate::identity::Identity;
use crate::network::peer::Channels;
use crate::observer::Observer;
use crate::request::deadline::{unless, until};
use crate::request::pipeline::Turn;
use crate::tasks::Tasks;
use crate::types::NodeInfo;

/// The most commands that may be queued for one leader's stream.
const QUEUE: usize = 4_096;
/// The timeout for opening a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

type Reply = oneshot::Sender<Result<Outcome, AppendError>>;

struct Job {
    command: Bytes,
    deadline: Instant,
    reply: Reply,
}

/// The queue of one stream to a leader. The leader proposes its commands in the order of the queue.
pub(crate) struct LinkQueue(mpsc::Sender<Job>);

/// The streams to leaders. Usually there is only one.
pub(crate) struct Forwarder {
    channels: Arc<Channels>,
    observer: Arc<dyn Observer>,
    tasks: Tasks,
    stopping: CancellationToken,
    links: Mutex<HashMap<u64, mpsc::Sender<Job>>>,
    /// Limits the bytes of commands in flight, as the leader does.
    budget: Arc<Semaphore>,
    budget_bytes: usize,
}

impl Forwarder {
    pub(crate) fn new(
        channels: Arc<Channels>,
        observer: Arc<dyn Observer>,
        tasks: Tasks,
        stopping: CancellationToken,
        budget_bytes: usize,
    ) -> Self {
        let budget_bytes = budget_bytes.min(u32::MAX as usize / 2);
        let budget = Arc::new(Semaphore::new(budget_bytes));
        Forwarder {
            channels,
            observer,
            tasks,
            stopping,
            links: Mutex::default(),
            budget,
            budget_bytes,
        }
    }

    /// Forwards a command to the leader, and waits for the outcome until `given_up` completes. The
    /// leader itself waits until the deadline.
    pub(crate) async fn forward(
        &self,
        link: LinkQueue,
        command: Bytes,
        turn: Turn<'_>,
        deadline: Instant,
        given_up: impl Future<Output = ()>,
    ) -> Result<Outcome, AppendError> {
        let mut given_up = pin!(given_up);
        if command.len() > self.budget_bytes {
            return Err(AppendError::TooLarge {
                bytes: command.len(),
                max: self.budget_bytes,
            });
        }
        let permits = u32::try_from(command.len()).expect("the budget is below 2^31");
        let _permit = unless(&mut given_up, self.budget.acquire_many(permits))
            .await
            .ok_or(AppendError::Overloaded)?
            .expect("the budget is never closed");
        let (reply, outcome) = oneshot::channel();
        let job = Job {
            command,
            deadline,
            reply,
        };
        match unless(&mut given_up, link.0.send(job)).await {
            Some(Ok(())) => turn.queued(),
            // The stream ended before the command was put on it.
            Some(Err(_)) => return Err(AppendError::NotLeader { leader: None }),
            None => return Err(AppendError::Overloaded),
        }
        match unless(&mut given_up, outcome).await {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) => Err(AppendError::Unknown(
                "the connection to the leader broke".into(),
            )),
            None => Err(AppendError::Unknown(
                "the leader did not respond in time".into(),
            )),
        }
    }

    /// Returns the queue of the stream to a leader, and opens that stream if there is none.
    pub(crate) fn link(&self, own: Identity, leader: u64, node: &NodeInfo) -> LinkQueue {
        let mut links = self.links.lock();
        if let Some(link) = links.get(&leader)
            && !link.is_closed()
        {
            return LinkQueue(link.clone());
        }
        let (sender, jobs) = mpsc::channel(QUEUE);
        let link = Link {
            identity: own,
            channels: self.channels.clone(),
            observer: self.observer.clone(),
            leader,
            node: node.clone(),
        };
        // If the node stops, callers of commands in flight do not learn the outcome.
        self.tasks
            .spawn(until(self.stopping.clone(), link.run(jobs)));
        links.insert(leader, sender.clone());
        LinkQueue(sender)
    }
}

struct Link {
    identity: Identity,
    channels: Arc<Channels>,
    observer: Arc<dyn Observer>,
    leader: u64,
    node: NodeInfo,
}

impl Link {
    async fn run(self, mut jobs: mpsc::Receiver<Job>) {
        let mut pending: HashMap<u64, Reply> = HashMap::new();
        let end = match self.open().await {
            Ok((requests, responses)) => serve(requests, responses, &mut jobs, &mut pending).await,
            Err(status) => status,
        };
        self.observer.peer_call_failed(self.leader);
        tracing::debug!(leader = self.leader, %end, "the stream to the leader ended");
        for (_, reply) in pending {
            self.observer.proposal_failed();
            let _ = reply.send(Err(AppendError::Unknown(format!(
                "the connection to the leader broke: {end}"
            ))));
        }
        jobs.close();
        while let Some(job) = jobs.recv().await {
            let _ = job.reply.send(Err(AppendError::NotLeader { leader: None }));
        }
    }

    async fn open(
        &self,
    ) -> Result<
        (
            mpsc::Sender<pb::ForwardRequest>,
            Streaming<pb::ForwardReply>,
        ),
        Status,
    > {
        let (requests, outgoing) = mpsc::channel(64);
        let mut client = self.channels.coordination(&self.node.address)?;
        let call = client.forward(self.identity.sign(
            self.leader,
            &self.node,
            ReceiverStream::new(outgoing),
        ));
        let responses = tokio::time::timeout(OPEN_TIMEOUT, call)
            .await
            .map_err(|_| Status::deadline_exceeded("the leader did not open the stream"))??;
        Ok((requests, responses.into_inner()))
    }
}

/// Sends jobs and dispatches responses until the stream ends. Returns the reason why it ended.
async fn serve(
    requests: mpsc::Sender<pb::ForwardRequest>,
    mut responses: Streaming<pb::ForwardReply>,
    jobs: &mut mpsc::Receiver<Job>,
    pending: &mut HashMap<u64, Reply>,
) -> Status {
    let mut id = 0;
    let mut next: Option<Job> = None;
    let end = loop {
        tokio::select! {
            response = responses.message() => match response {
                Ok(Some(response)) => {
                    if let Some(reply) = pending.remove(&response.id) {
                        let _ = reply.send(decode_reply(response.result));
                    }
                }
                Ok(None) => break Status::unavailable("the leader closed the stream"),
                Err(status) => break status,
            },
            job = jobs.recv(), if next.is_none() => match job {
                Some(job) => next = Some(job),
                None => break Status::cancelled("the forwarder was dropped"),
            },
            permit = requests.reserve(), if next.is_some() => {
                let Ok(permit) = permit else { break Status::unavailable("the stream is closed") };
                let job = next.take().expect("checked by the branch");
                let left = job.deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    let _ = job.reply.send(Err(AppendError::Overloaded));
                    continue;
                }
                id += 1;
                pending.insert(id, job.reply);
                // Rounded up: the leader must not report a timeout before the caller's deadline.
                let timeout_ms = u32::try_from(left.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX);
                permit.send(pb::ForwardRequest { id, command: job.command, timeout_ms });
            }
        }
    };
    if let Some(job) = next {
        // Never put on the stream.
        let _ = job.reply.send(Err(AppendError::NotLeader { leader: None }));
    }
    end
}

pub(crate) fn decode_reply(response: Option<Answer>) -> Result<Outcome, AppendError> {
    match response {
        Some(Answer::Outcome(bytes)) => Outcome::decode(bytes).map_err(|error| {
            AppendError::Unknown(format!(
                "the leader's response could not be decoded: {error}"
            ))
        }),
        Some(Answer::NotProposed(rejection)) => Err(match rejection.reason() {
            Reason::NotLeader => AppendError::NotLeader { leader: None },
            Reason::Overloaded => AppendError::Overloaded,
            Reason::NotReady | Reason::Invalid => AppendError::NotReady(rejection.message),
            // The leader is shutting down, not this node. Another leader will follow.
            Reason::ShuttingDown => AppendError::NotLeader { leader: None },
            Reason::DiskFull => AppendError::DiskFull {
                free: rejection.bytes,
            },
            Reason::TooLarge => AppendError::TooLarge {
                bytes: usize::try_from(rejection.bytes).unwrap_or(usize::MAX),
                max: usize::try_from(rejection.bytes_max).unwrap_or(usize::MAX),
            },
        }),
        Some(Answer::Unknown(why)) => Err(AppendError::Unknown(why)),
        None => Err(AppendError::Unknown(
            "the leader sent an empty response".into(),
        )),
    }
}

/// Encodes the leader's response.
pub(crate) fn encode_reply(id: u64, result: Result<Outcome, AppendError>) -> pb::ForwardReply {
    let rejection = |reason: Reason, message: String, bytes: u64, bytes_max: u64| {
        Answer::NotProposed(pb::NotProposed {
            reason: reason.into(),
            message,
            bytes,
            bytes_max,
        })
    };
    let response = match result {
        Ok(outcome) => Answer::Outcome(outcome.encode()),
        Err(AppendError::NotLeader { .. }) => rejection(Reason::NotLeader, String::new(), 0, 0),
        Err(AppendError::Overloaded) => rejection(Reason::Overloaded, String::new(), 0, 0),
        Err(AppendError::NotReady(why)) => rejection(Reason::NotReady, why, 0, 0),
        Err(AppendError::ShuttingDown) => rejection(Reason::ShuttingDown, String::new(), 0, 0),
        Err(AppendError::DiskFull { free }) => rejection(Reason::DiskFull, String::new(), free, 0),
        Err(AppendError::TooLarge { bytes, max }) => {
            rejection(Reason::TooLarge, String::new(), bytes as u64, max as u64)
        }
        Err(AppendError::Unknown(why)) => Answer::Unknown(why),
    };
    pb::ForwardReply {
        id,
        result: Some(response),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarding_preserves_rejections_and_unknown_outcomes() {
        let errors = [
            AppendError::Overloaded,
            AppendError::NotReady("x".into()),
            AppendError::DiskFull { free: 7 },
            AppendError::TooLarge { bytes: 9, max: 8 },
            AppendError::Unknown("y".into()),
        ];
        for error in errors {
            assert_eq!(
                decode_reply(encode_reply(1, Err(error.clone())).result),
                Err(error)
            );
        }
        for error in [
            AppendError::ShuttingDown,
            AppendError::NotLeader {
                leader: Some((1, "a:1".into())),
            },
        ] {
            assert_eq!(
                decode_reply(encode_reply(1, Err(error)).result),
                Err(AppendError::NotLeader { leader: None })
            );
        }
        assert_eq!(
            decode_reply(encode_reply(1, Ok(Outcome::Node(3))).result),
            Ok(Outcome::Node(3))
        );
    }
}
