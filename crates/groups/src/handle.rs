//! The handle through which request handlers communicate with the runner of a group.

use std::sync::Arc;

use annals_core::EventId;
use annals_core::group::{ConsumerId, NackAction, Origin, REASON_BYTES_MAX};
use annals_log::resumable::Halt;
use annals_log::{Caller, Failure};
use annals_reading::ResolvedEvent;
use annals_store::Record;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use crate::definition::Definition;
use crate::stats::GroupStats;
use crate::visibility::RemovalMark;

/// The number of requests that may wait for the task.
const REQUEST_QUEUE_LEN: usize = 1_024;

/// The maximum size of the ids and reasons in those requests, in bytes.
const QUEUED_ANSWER_BYTES_MAX: usize = 256 * 1024;

/// The maximum number of in-flight messages per consumer.
const SLOTS_MAX: usize = 10_000;

/// The receiving end of a consumer's channel.
pub type Deliveries = mpsc::Receiver<Result<Delivery, Failure>>;

/// A message for a consumer.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Its location in the source or in the parked stream.
    pub place: Origin,
    /// The event as it was loaded. It must be [checked](Delivery::checked) before it is sent.
    pub event: ResolvedEvent<Record>,
    /// The number of earlier deliveries that failed or timed out.
    pub retries: u32,
    /// The mark from before the event was read.
    pub read_at: RemovalMark,
}

/// A request to the task of a group.
pub(crate) enum Request {
    Join {
        slots: usize,
        who: Who,
        caller: Caller,
        reply: oneshot::Sender<Result<(ConsumerId, Deliveries), Failure>>,
    },
    Leave(ConsumerId),
    Answer {
        consumer: ConsumerId,
        ids: Vec<EventId>,
        nack: Option<(NackAction, String)>,
        /// Its part of [`QUEUED_ANSWER_BYTES_MAX`].
        _queued: OwnedSemaphorePermit,
    },
    Discard {
        consumer: ConsumerId,
        place: Origin,
    },
    Info(oneshot::Sender<Info>),
    Replay {
        before: Option<u64>,
        reply: oneshot::Sender<Result<(), Failure>>,
    },
    Truncate {
        before: Option<u64>,
        reply: oneshot::Sender<Result<u64, Failure>>,
    },
    /// Writes the checkpoint, disconnects the consumers, and ends the task.
    Close {
        why: Failure,
        reply: oneshot::Sender<()>,
    },
}

/// The identity of a consumer, as shown in statistics.
#[derive(Clone, Debug, Default)]
pub struct Who {
    /// The user's name.
    pub user: String,
    /// The name that the client gave its connection.
    pub connection: String,
}

/// The statistics of a consumer.
#[derive(Clone, Debug)]
pub struct ConsumerInfo {
    /// The user and the connection.
    pub who: Who,
    /// The number of free slots.
    pub free: usize,
    /// The number of its messages that are not yet acknowledged.
    pub in_flight: usize,
    /// The number of deliveries since it connected.
    pub delivered: u64,
    /// Deliveries per second.
    pub per_second: u64,
    /// Deliveries in the last sampling interval, which is about one second.
    pub in_last: u64,
    /// Named statistics of the processing latency, in milliseconds. Empty unless the group has
    /// extra statistics enabled.
    pub measured: Vec<(&'static str, u64)>,
}

/// The state and statistics of a group.
#[derive(Clone, Debug)]
pub struct Info {
    /// The definition that the runner uses.
    pub definition: Definition,
    /// The reason why the group does not run, if it is suspended, cancelled or paused.
    pub halt: Option<Halt>,
    /// True if the last attempt to read the source failed.
    pub stuck: bool,
    /// True if it has read to the end of its source.
    pub live: bool,
    /// True while parked messages are being replayed.
    pub replaying: bool,
    /// True if it has events that none of its consumers may read.
    pub withholds: bool,
    /// The number of deliveries since its task started.
    pub delivered: u64,
    /// Deliveries per second.
    pub per_second: u64,
    /// Deliveries in the last sampling interval, which is about one second.
    pub in_last: u64,
    /// The revision or position of the last checkpoint.
    pub checkpoint: Option<u64>,
    /// The revision or position of the last known event.
    pub known: Option<u64>,
    /// The number of messages that wait for a consumer.
    pub waiting: usize,
    /// The number of messages that wait for a retry.
    pub retried: usize,
    /// The number of delivered messages that are not yet acknowledged.
    pub in_flight: usize,
    /// The number of parked (dead-lettered) messages.
    pub parked: u64,
    /// The connected consumers.
    pub consumers: Vec<ConsumerInfo>,
}

/// A handle to the runner of a group. Requests fail with [`Failure::NotReady`] if the runner has
/// stopped or cannot restart.
#[derive(Clone)]
pub struct Handle {
    sender: mpsc::Sender<Request>,
    queued_answer_bytes: Arc<Semaphore>,
    stats: watch::Receiver<GroupStats>,
}

impl Handle {
    /// Returns a new handle, and the runner's ends of its channels.
    #[expect(
        clippy::disallowed_methods,
        reason = "it bounds the queue of one group, which its consumers share anyway"
    )]
    pub(crate) fn new() -> (Handle, mpsc::Receiver<Request>, watch::Sender<GroupStats>) {
        let (sender, receiver) = mpsc::channel(REQUEST_QUEUE_LEN);
        let (stats_sender, stats) = watch::channel(GroupStats::default());
        let handle = Handle {
            sender,
            queued_answer_bytes: Arc::new(Semaphore::new(QUEUED_ANSWER_BYTES_MAX)),
            stats,
        };
        (handle, receiver, stats_sender)
    }

    /// Returns the progress of the group, at most about a second old.
    pub(crate) fn stats(&self) -> GroupStats {
        *self.stats.borrow()
    }

    /// True if both handles send their requests to the same runner.
    pub(crate) fn has_runner_of(&self, other: &Handle) -> bool {
        self.sender.same_channel(&other.sender)
    }

    /// Sends a request and waits for the reply.
    async fn request<T>(
        &self,
        build: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, Failure> {
        let (reply, response) = oneshot::channel();
        let sent = self.sender.send(build(reply)).await;
        sent.map_err(|_| Failure::NotReady)?;
        response.await.map_err(|_| Failure::NotReady)
    }

    /// Adds a consumer that can have `slots` messages in flight. `slots` is clamped to 1..=10,000.
    ///
    /// # Errors
    /// [`Failure::MaximumSubscribers`] if the group has reached its consumer limit.
    pub async fn join(
        &self,
        slots: usize,
        who: Who,
        caller: Caller,
    ) -> Result<(ConsumerId, Deliveries), Failure> {
        let slots = slots.clamp(1, SLOTS_MAX);
        self.request(|reply| Request::Join {
            slots,
            who,
            caller,
            reply,
        })
        .await?
    }

    /// Removes a consumer.
    pub async fn leave(&self, consumer: ConsumerId) {
        let _ = self.sender.send(Request::Leave(consumer)).await;
    }

    /// Acknowledges messages of a consumer, or nacks them if `nack` has an action and a reason.
    ///
    /// As many ids as a consumer can have in flight are queued together, so cancelling this does not apply a part of them.
    /// Further ones wait for room. Meanwhile they stay with the caller, who is charged for them.
    pub async fn answer(
        &self,
        consumer: ConsumerId,
        ids: &[EventId],
        nack: Option<(NackAction, &str)>,
    ) {
        let nack = nack.map(|(action, reason)| {
            (
                action,
                &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)],
            )
        });
        for ids in ids.chunks(SLOTS_MAX) {
            let bytes = size_of_val(ids) + nack.map_or(0, |(_, reason)| reason.len());
            assert!(bytes <= QUEUED_ANSWER_BYTES_MAX, "a piece fits");
            let room = self.queued_answer_bytes.clone();
            let queued = room.acquire_many_owned(bytes as u32).await;
            let answer = Request::Answer {
                consumer,
                ids: ids.to_vec(),
                nack: nack.map(|(action, reason)| (action, reason.to_owned())),
                _queued: queued.expect("it is never closed"),
            };
            let _ = self.sender.send(answer).await;
        }
    }

    /// Completes a message that was not sent to its consumer, because its event is gone.
    pub async fn discard(&self, consumer: ConsumerId, place: Origin) {
        let _ = self.sender.send(Request::Discard { consumer, place }).await;
    }

    /// Returns the state and statistics of the group.
    pub async fn info(&self) -> Result<Info, Failure> {
        self.request(Request::Info).await
    }

    /// Delivers parked messages again. With `before`, only those before this revision.
    pub async fn replay(&self, before: Option<u64>) -> Result<(), Failure> {
        self.request(|reply| Request::Replay { before, reply })
            .await?
    }

    /// Drops parked messages, and returns their number. With `before`, only those before this
    /// revision. Fails during a replay.
    pub async fn truncate(&self, before: Option<u64>) -> Result<u64, Failure> {
        self.request(|reply| Request::Truncate { before, reply })
            .await?
    }

    /// Stops the runner. Its consumers receive the failure `why`.
    pub(crate) async fn close(&self, why: Failure) {
        let _ = self.request(|reply| Request::Close { why, reply }).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_large_nack_is_queued_as_the_runner_makes_room() {
        let (handle, mut requests, _stats) = Handle::new();
        let ids: Vec<_> = (1..=100_000)
            .filter_map(|number| EventId::new(uuid::Uuid::from_u128(number)))
            .collect();
        let reason = "x".repeat(4_000_000);
        let mut answer = pin!(handle.answer(1, &ids, Some((NackAction::Park, &reason))));
        let mut context = Context::from_waker(Waker::noop());

        let mut received = Vec::new();
        let mut is_done = false;
        while !is_done {
            is_done = answer.as_mut().poll(&mut context).is_ready();
            let mut queued_bytes = 0;
            while let Ok(Request::Answer { ids, nack, .. }) = requests.try_recv() {
                let (_, reason) = nack.expect("it is a nack");
                assert_eq!(reason.len(), REASON_BYTES_MAX);
                assert_eq!(ids.len(), SLOTS_MAX);
                queued_bytes += size_of_val(&ids[..]) + reason.capacity();
                received.extend(ids);
            }
            assert!((1..=QUEUED_ANSWER_BYTES_MAX).contains(&queued_bytes));
        }
        assert_eq!(received, ids);
    }
}
