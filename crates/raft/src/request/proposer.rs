//! Batches commands and proposes them on the leader.
//!
//! One task collects the waiting commands into a batch, timestamps it
//! ([`crate::request::wall_clock`]) and proposes it as one entry. Several entries are in flight at
//! a time, to hide disk and network latency. But an entry costs every node the same whether it
//! carries one command or fifty, and small entries halve the throughput of a busy cluster.
//!
//! A batch is therefore proposed immediately if nothing is in flight. Otherwise it is proposed when
//! it is large enough or its first command has waited long enough ([`Gathered::is_due`]). On a busy
//! node that is as long as a commit takes ([`linger`]). The busier and slower the node, the larger
//! the batches.
//!
//! A caller's result is exact. Each command is *claimed* once: either by this task right before it
//! proposes, or by its caller after a timeout. In the second case the command was definitely not
//! applied.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use annals_core::{Batch, Outcome, Proposal};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::storage::RaftStateMachine;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::error::AppendError;
use crate::log::disk_space::DiskSpace;
use crate::observer::Observer;
use crate::request::deadline::unless;
use crate::request::pipeline::Turn;
use crate::request::wall_clock::WallClock;
use crate::state::machine::{Raft, StateMachine};
use crate::types::{EncodedBatch, TypeConfig};

/// The maximum size of a batch that holds more than one command.
const BATCH_BYTES: usize = 1024 * 1024;
/// The most commands in one batch.
const BATCH_COMMANDS: usize = 1_024;
/// The most batches in flight. A limit of two halves the throughput; eight are enough.
const IN_FLIGHT: usize = 16;
/// A batch with this many commands, or bytes, is proposed without waiting for more.
const ENOUGH_COMMANDS: usize = 64;
const ENOUGH_BYTES: usize = 64 * 1024;
/// How long a command waits for others while a batch is in flight. The timer may add a millisecond.
/// This is about the commit latency on a good disk.
const LINGER: Duration = Duration::from_millis(1);
/// With this many commands in flight a node is busy, and later commands linger for as long as a
/// recent commit took. Otherwise entries would be small on a slow machine, where each costs the
/// most. With fewer in flight, low latency matters more.
const BUSY_COMMANDS: usize = 16;
/// The longest linger time, so that one stalled sync does not delay later commands further.
const LINGER_MAX: Duration = Duration::from_millis(8);
/// The capacity of the command queue. Its bytes are bounded by the memory budget.
const QUEUE: usize = 65_536;
/// The maximum number of appends that wait to enter the queue of proposals. Further ones are rejected
/// immediately, because they would wait longer than any caller's timeout.
/// Limit (appends): UNAVAILABLE `Server Is Too Busy` immediately, guaranteed not applied.
const WAITING_MAX: usize = 4_096;
/// The memory charged for a command in addition to its bytes.
const OVERHEAD: usize = 256;

/// A handle on the proposer's task.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Waiting>,
    budget: Arc<Semaphore>,
    budget_bytes: usize,
    /// Limits the number of commands that wait for the memory budget.
    waiter_slots: Arc<Semaphore>,
}

struct Waiting {
    command: Bytes,
    claimed: Arc<AtomicBool>,
    reply: oneshot::Sender<Result<Outcome, AppendError>>,
    _permit: OwnedSemaphorePermit,
}

/// The kind of a command, which decides whether it is rejected when too many commands wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandKind {
    /// A client's command, which may add data.
    Append,
    /// The cluster's own housekeeping, which always waits for its turn.
    Housekeeping,
}

impl CommandKind {
    /// The kind of an encoded command that came from a client.
    pub(crate) fn of(command: &[u8]) -> CommandKind {
        if Proposal::is_housekeeping(command) {
            CommandKind::Housekeeping
        } else {
            CommandKind::Append
        }
    }
}

/// The parts of the node that the task works with.
pub(crate) struct Deps<M: RaftStateMachine<TypeConfig> = StateMachine> {
    pub(crate) raft: Raft<M>,
    /// The clock that timestamps entries.
    pub(crate) clock: WallClock,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) stopping: CancellationToken,
}

impl Proposer {
    /// Returns the handle and the proposer's task, which the caller must spawn.
    pub(crate) fn new<M: RaftStateMachine<TypeConfig>>(
        budget_bytes: usize,
        deps: Deps<M>,
    ) -> (Proposer, impl Future<Output = ()>) {
        // Semaphore permits are acquired as a `u32`.
        let budget_bytes = budget_bytes
            .min(u32::MAX as usize / 2)
            .min(Semaphore::MAX_PERMITS);
        let (queue, waiting) = mpsc::channel(QUEUE);
        let proposer = Proposer {
            queue,
            budget: Arc::new(Semaphore::new(budget_bytes)),
            budget_bytes,
            waiter_slots: Arc::new(Semaphore::new(WAITING_MAX)),
        };
        let task = Task {
            waiting,
            gathered: Gathered::default(),
            in_flight: FuturesUnordered::new(),
            commands_in_flight: 0,
            recent_commit: LINGER,
            deps,
        };
        (proposer, task.run())
    }

    /// Proposes a command and waits for its outcome until a deadline.
    pub(crate) async fn append(
        &self,
        command: Bytes,
        kind: CommandKind,
        deadline: Instant,
    ) -> Result<Outcome, AppendError> {
        self.append_until(
            command,
            kind,
            Turn::ANY_TIME,
            tokio::time::sleep_until(deadline.into()),
        )
        .await
    }

    /// Proposes a command and waits for its outcome until `given_up` completes.
    pub(crate) async fn append_until(
        &self,
        command: Bytes,
        kind: CommandKind,
        turn: Turn<'_>,
        given_up: impl Future<Output = ()>,
    ) -> Result<Outcome, AppendError> {
        let cost = command.len() + OVERHEAD;
        if cost > self.budget_bytes {
            return Err(AppendError::TooLarge {
                bytes: command.len(),
                max: self.budget_bytes - OVERHEAD,
            });
        }
        let cost = u32::try_from(cost).expect("the budget is below 2^31");
        let mut given_up = pin!(given_up);
        // Reserve memory before queueing, so that backpressure reaches the client. Usually some is
        // free and no timer is needed. The fast path is fair, because released memory goes to
        // waiting commands first.
        let permit = match self.budget.clone().try_acquire_many_owned(cost) {
            Ok(permit) => permit,
            Err(_) => {
                let _place = match kind {
                    CommandKind::Append => Some(
                        self.waiter_slots
                            .try_acquire()
                            .map_err(|_| AppendError::Overloaded)?,
                    ),
                    CommandKind::Housekeeping => None,
                };
                unless(&mut given_up, self.budget.clone().acquire_many_owned(cost))
                    .await
                    .ok_or(AppendError::Overloaded)?
                    .expect("the budget is never closed")
            }
        };

        // Queue the command.
        let (reply, mut outcome) = oneshot::channel();
        let claimed = Arc::new(AtomicBool::new(false));
        let waiting = Waiting {
            command,
            claimed: claimed.clone(),
            reply,
            _permit: permit,
        };
        match self.queue.try_send(waiting) {
            Ok(()) => {}
            Err(TrySendError::Closed(_)) => return Err(AppendError::ShuttingDown),
            Err(TrySendError::Full(waiting)) => {
                match unless(&mut given_up, self.queue.send(waiting)).await {
                    Some(Ok(())) => {}
                    Some(Err(_)) => return Err(AppendError::ShuttingDown),
                    None => return Err(AppendError::Overloaded),
                }
            }
        }
        turn.queued();

        // Wait for the outcome. If the caller claims the command first, it is never proposed.
        match unless(&mut given_up, &mut outcome).await {
            Some(Ok(outcome)) => outcome,
            // The task is gone. A command that it had not claimed was never proposed.
            Some(Err(_)) if !claimed.swap(true, Ordering::AcqRel) => Err(AppendError::ShuttingDown),
            Some(Err(_)) => Err(AppendError::Unknown("the node shut down".into())),
            None if !claimed.swap(true, Ordering::AcqRel) => Err(AppendError::Overloaded),
            None => Err(AppendError::Unknown("it was not committed in time".into())),
        }
    }
}

impl Proposer {
    /// Returns when no command waits or is in flight.
    pub(crate) async fn drained(&self) {
        let all = u32::try_from(self.budget_bytes).expect("the budget is below 2^31");
        let _ = self.budget.acquire_many(all).await;
    }
}

type Reply = oneshot::Sender<Result<Outcome, AppendError>>;
type Proposed = (
    Result<ClientWriteResult<TypeConfig>, ()>,
    Vec<(Reply, OwnedSemaphorePermit)>,
    Instant,
);

struct Task<M: RaftStateMachine<TypeConfig>> {
    waiting: mpsc::Receiver<Waiting>,
    gathered: Gathered,
    in_flight: FuturesUnordered<BoxFuture<'static, Proposed>>,
    commands_in_flight: usize,
    /// The moving average of the time that a commit takes.
    recent_commit: Duration,
    deps: Deps<M>,
}

impl<M: RaftStateMachine<TypeConfig>> Task<M> {
    async fn run(mut self) {
        let stopping = self.deps.stopping.clone();
        loop {
            self.gather();
            debug_assert!(
                !self.in_flight.is_empty() || self.commands_in_flight == 0,
                "no commands are in flight without a batch"
            );

            // Propose the next batch if it is due and a slot is free.
            let has_room = self.in_flight.len() < IN_FLIGHT;
            let linger = linger(self.commands_in_flight, self.recent_commit);
            if has_room && self.gathered.is_due(!self.in_flight.is_empty(), linger) {
                self.propose_gathered().await;
                continue;
            }

            // Otherwise wait for an outcome, another command or the end of the linger time.
            let linger_deadline = if has_room {
                self.gathered.since.map(|since| since + linger)
            } else {
                None
            };
            tokio::select! {
                // Outcomes first: each frees a slot for another batch.
                biased;
                Some((result, replies, started)) = self.in_flight.next() => self.complete_batch(result, replies, started),
                () = stopping.cancelled() => break,
                waiting = self.waiting.recv(), if !self.gathered.is_full() => match waiting {
                    Some(waiting) => self.gathered.push(waiting),
                    None => break,
                },
                () = sleep_until_or_forever(linger_deadline) => {}
            }
        }

        // Shut down: reject what was not proposed, and wait for the outcomes of the rest.
        self.waiting.close();
        for waiting in std::mem::take(&mut self.gathered).commands {
            reject(waiting, AppendError::ShuttingDown);
        }
        while let Some(waiting) = self.waiting.recv().await {
            reject(waiting, AppendError::ShuttingDown);
        }
        while let Some((result, replies, started)) = self.in_flight.next().await {
            self.complete_batch(result, replies, started);
        }
    }

    /// Moves queued commands into the next batch until it is full.
    fn gather(&mut self) {
        while !self.gathered.is_full() {
            let Ok(waiting) = self.waiting.try_recv() else {
                break;
            };
            self.gathered.push(waiting);
        }
    }

    async fn propose_gathered(&mut self) {
        let (batch, bytes) = self.gathered.take();
        let disk = self.deps.disk.clone();
        let mut commands = Vec::with_capacity(batch.len());
        let mut replies = Vec::with_capacity(batch.len());

        // Claim the commands. One that is already claimed has timed out, and is dropped.
        for waiting in batch {
            if !disk.takes(&waiting.command) {
                reject(waiting, AppendError::DiskFull { free: disk.free() });
            } else if !waiting.claimed.swap(true, Ordering::AcqRel) {
                commands.push(waiting.command);
                replies.push((waiting.reply, waiting._permit));
            }
        }
        if commands.is_empty() {
            return;
        }
        self.deps.observer.proposed(commands.len(), bytes);

        // Propose them as one entry. The outcome arrives later, through `in_flight`.
        let timestamp = self.deps.clock.stamp().await;
        let payload = EncodedBatch::new(Batch::encode(timestamp, &commands));
        // The batch is a copy. Free the commands before the log copies the batch.
        drop(commands);
        let started = Instant::now();
        let (responder, outcome) = ProgressResponder::complete_only();
        if self
            .deps
            .raft
            .client_write_ff(payload, Some(responder))
            .await
            .is_err()
        {
            self.deps.observer.settled();
            for (reply, _) in replies {
                let _ = reply.send(Err(AppendError::ShuttingDown));
            }
            return;
        }
        self.commands_in_flight += replies.len();
        self.in_flight.push(Box::pin(async move {
            (outcome.await.map_err(|_| ()), replies, started)
        }));
    }

    fn complete_batch(
        &mut self,
        result: Result<ClientWriteResult<TypeConfig>, ()>,
        replies: Vec<(Reply, OwnedSemaphorePermit)>,
        started: Instant,
    ) {
        self.commands_in_flight -= replies.len();
        let observer = &self.deps.observer;
        observer.settled();
        let error = match result {
            Ok(Ok(written)) => {
                let took = started.elapsed();
                observer.committed(took);
                self.recent_commit = (self.recent_commit * 7 + took) / 8;
                let outcomes = written.data.0;
                assert_eq!(
                    outcomes.len(),
                    replies.len(),
                    "one outcome for each command of a batch"
                );
                for ((reply, _), outcome) in replies.into_iter().zip(outcomes) {
                    // A caller that timed out has already returned an unknown outcome.
                    let _ = reply.send(Ok(outcome));
                }
                return;
            }
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => AppendError::NotLeader {
                leader: forward
                    .leader_id
                    .zip(forward.leader_node.map(|node| node.address)),
            },
            Ok(Err(ClientWriteError::PreconditionFailed(error))) => {
                AppendError::NotReady(error.to_string())
            }
            Ok(Err(
                error @ (ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)),
            )) => AppendError::Unknown(error.to_string()),
            Err(()) => AppendError::Unknown(
                "the node stopped participating before it was committed".into(),
            ),
        };
        for (reply, _) in replies {
            if matches!(error, AppendError::Unknown(_)) {
                observer.proposal_failed();
            }
            let _ = reply.send(Err(error.clone()));
        }
    }
}

/// The commands collected for the next batch.
#[derive(Default)]
struct Gathered {
    commands: VecDeque<Waiting>,
    bytes: usize,
    /// When the first of them started to wait.
    since: Option<tokio::time::Instant>,
}

impl Gathered {
    fn push(&mut self, waiting: Waiting) {
        self.since.get_or_insert_with(tokio::time::Instant::now);
        self.bytes += waiting.command.len();
        self.commands.push_back(waiting);
    }

    fn is_full(&self) -> bool {
        self.commands.len() >= BATCH_COMMANDS || self.bytes >= BATCH_BYTES
    }

    /// True if the batch should be proposed now. `beside_others` is true if other batches are in
    /// flight.
    fn is_due(&self, beside_others: bool, linger: Duration) -> bool {
        let Some(since) = self.since else {
            return false;
        };
        let is_large_enough = self.commands.len() >= ENOUGH_COMMANDS || self.bytes >= ENOUGH_BYTES;
        !beside_others || is_large_enough || since.elapsed() >= linger
    }

    /// Removes the next batch and returns it with its size. Commands that do not fit keep waiting.
    fn take(&mut self) -> (Vec<Waiting>, usize) {
        let mut batch = Vec::with_capacity(self.commands.len());
        let mut bytes = 0;
        while let Some(next) = self.commands.front() {
            if !batch.is_empty() && bytes + next.command.len() > BATCH_BYTES {
                break;
            }
            bytes += next.command.len();
            batch.extend(self.commands.pop_front());
        }
        self.bytes -= bytes;
        if self.commands.is_empty() {
            self.since = None;
        }
        (batch, bytes)
    }
}

/// How long a command waits for others while a batch is in flight.
fn linger(commands_in_flight: usize, commit: Duration) -> Duration {
    if commands_in_flight < BUSY_COMMANDS {
        LINGER
    } else {
        commit.clamp(LINGER, LINGER_MAX)
    }
}

/// Sleeps until the deadline, or forever if there is none.
async fn sleep_until_or_forever(at: Option<tokio::time::Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn reject(waiting: Waiting, error: AppendError) {
    if !waiting.claimed.swap(true, Ordering::AcqRel) {
        let _ = waiting.reply.send(Err(error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gathered(sizes: impl IntoIterator<Item = usize>) -> Gathered {
        let budget = Arc::new(Semaphore::new(1_000_000));
        let mut gathered = Gathered::default();
        for size in sizes {
            gathered.push(Waiting {
                command: vec![0; size].into(),
                claimed: Arc::default(),
                reply: oneshot::channel().0,
                _permit: budget
                    .clone()
                    .try_acquire_owned()
                    .expect("a permit is free"),
            });
        }
        gathered
    }

    fn sizes(batch: &[Waiting]) -> Vec<usize> {
        batch.iter().map(|waiting| waiting.command.len()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_only_beside_others_and_never_long() {
        assert!(!gathered([]).is_due(false, LINGER));
        let one = gathered([100]);
        assert!(one.is_due(false, LINGER));
        assert!(!one.is_due(true, LINGER));
        tokio::time::advance(LINGER).await;
        assert!(one.is_due(true, LINGER));
    }

    #[test]
    fn a_busy_node_waits_as_long_as_a_commit_takes_within_bounds() {
        let took = Duration::from_millis(3);
        assert_eq!(linger(BUSY_COMMANDS - 1, took), LINGER);
        assert_eq!(linger(BUSY_COMMANDS, took), took);
        assert_eq!(linger(BUSY_COMMANDS, Duration::from_secs(5)), LINGER_MAX);
        assert_eq!(linger(BUSY_COMMANDS, Duration::from_micros(200)), LINGER);
    }

    #[tokio::test(start_paused = true)]
    async fn enough_commands_or_bytes_do_not_wait() {
        assert!(gathered([100; ENOUGH_COMMANDS]).is_due(true, LINGER));
        assert!(!gathered([100; ENOUGH_COMMANDS - 1]).is_due(true, LINGER));
        assert!(gathered([ENOUGH_BYTES]).is_due(true, LINGER));
    }

    #[tokio::test]
    async fn what_does_not_fit_into_a_batch_waits_on_and_a_large_command_goes_alone() {
        let mut gathered = gathered([BATCH_BYTES - 1, 2, 2 * BATCH_BYTES]);
        let (batch, bytes) = gathered.take();
        assert_eq!(
            (sizes(&batch), bytes),
            (vec![BATCH_BYTES - 1], BATCH_BYTES - 1)
        );
        let (batch, _) = gathered.take();
        assert_eq!(sizes(&batch), [2]);
        assert!(gathered.since.is_some(), "it waits on");
        let (batch, _) = gathered.take();
        assert_eq!(sizes(&batch), [2 * BATCH_BYTES]);
        assert_eq!((gathered.bytes, gathered.since), (0, None));
    }
}
