//! The runner: the task that serves one group and owns all of its state.
//!
//! The delivery rules are in [`annals_core::group`], which does no I/O. The runner connects them to
//! the source ([`Feed`]), the clock, the channels of the [`Consumers`], and the [`journal`] for
//! state that must outlive this node.
//!
//! The runner is an event loop ([`Runner::run`]). Each iteration delivers what it can and starts
//! the reads and writes that are due. It then waits for a request, a [`Completion`] of background
//! work, a new event in the source, or a tick.
//!
//! - [`gone`] discards the messages whose events were deleted, truncated or scavenged.
//! - [`halted`] responds to requests while the group is suspended, cancelled or paused.
//! - [`parked`] parks (dead-letters), replays and truncates messages.
//! - [`permissions`] decides which consumer may receive which message.
//! - [`redacted`] discards the messages of redacted events.
//! - [`withheld`] handles the messages that no consumer may receive.
//! - [`statistics`] reports progress.
//!
//! # Invariants
//! - At most one source read and one checkpoint write are in progress. They run in the background,
//!   and are retried after a delay if they fail.
//! - The loop itself waits for I/O only to handle an info, replay, truncate or close request.
//! - A runner that closes finishes its writes first, so that its final checkpoint includes them.
//! - If a checkpoint is rejected, the runner discards its state and restarts from the last stored
//!   checkpoint. Events may then be delivered again, but none is skipped.

mod gone;
mod halted;
mod parked;
mod permissions;
mod redacted;
mod statistics;
mod withheld;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::group::{ConsumerId, Delivery, Full, Group, Message, NackAction, Origin, Park};
use annals_core::{EventId, Position, Revision, StreamName};
use annals_log::{Caller, Failure, Log, blocking};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::backlog::Backlog;
use crate::buffers::{Buffer, Buffers};
use crate::consumers::Consumers;
use crate::definition::Definition;
use crate::feed::{Attempt, Feed};
use crate::handle::{Deliveries, Handle, Request, Who};
use crate::journal::{self, Checkpoint, Parking};
use crate::measured::Rate;
use crate::redactions::{RedactionBatch, RedactionMark};
use crate::replay::{Replay, ReplayBatch};
use crate::requests::Requests;
use crate::source::{Loaded, SourceBatch};
use crate::stats::GroupStats;
use crate::unread::{Counter, Unread};
use crate::visibility::RemovalMark;

/// The interval between checks for message timeouts, due retries and due checkpoints.
const TICK: Duration = Duration::from_millis(250);

/// The delay before a failed runner restarts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The interval at which delivery rates are measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The size of the loaded events at which a group stops reading. The last batch may exceed it.
const LOADED_BYTES: usize = 16 * 1024 * 1024;

/// The size of the events that a group loads while its consumers lack permission to read some, in bytes. It
/// is higher than usual, so that one large withheld event cannot block the rest.
/// Limit (consumer groups): the oldest are parked (dead-lettered), as described below.
const LOADED_BYTES_WITHHOLDING: usize = 4 * LOADED_BYTES;

/// What the runners of one leader share.
#[derive(Default)]
pub(crate) struct Shared {
    buffers: Buffers,
    counter: Arc<Counter>,
}

/// The result of background work.
enum Completion {
    /// The source was opened or read. The mark is that of the runner when the read started.
    Read(Box<Attempt>, RedactionMark),
    /// The next redactions were read.
    Redactions(Result<RedactionBatch, Failure>),
    /// A checkpoint for the place `at` was appended.
    Checkpoint {
        at: u64,
        result: Result<Revision, Failure>,
    },
    /// A message was appended to the parked stream.
    Park {
        park: Park,
        result: Result<Parking, Failure>,
    },
    /// Parked messages were read for a replay.
    ReplayRead {
        /// The mark of the runner when the read started.
        redactions: RedactionMark,
        result: Result<ReplayBatch, Failure>,
    },
    /// The replayed messages before the revision `end` were removed from the parked stream.
    ReplayDrop {
        end: u64,
        result: Result<(), Failure>,
    },
    /// The backlog statistics were read.
    Backlog(Result<Backlog, Failure>),
    /// The count of the unread events has advanced.
    Unread(Result<Unread, Failure>),
    /// The waiting messages were checked for events that are gone.
    Sweep(Result<Vec<Origin>, Failure>),
    /// The search for streams that no consumer may read has finished.
    Unreadable {
        /// The id of the next consumer when the search started.
        next_consumer: ConsumerId,
        result: Result<HashSet<StreamName>, Failure>,
    },
}

struct Runner {
    log: Arc<Log>,
    definition: Definition,
    source: StreamName,
    /// The origin of [`Runner::now`], and so of every point in time that is a `Duration`.
    started: Instant,
    /// The delivery state. It identifies messages by place, and holds no event data.
    group: Group,
    feed: Feed,
    /// The events of the messages in `group`.
    loaded: HashMap<Origin, Loaded>,
    /// The total size of `loaded`.
    loaded_bytes: usize,
    /// `loaded_bytes` as it is charged to the account of the group.
    buffer: Buffer,
    /// No redaction up to this mark affects an event in `loaded`.
    redactions: RedactionMark,
    reading_redactions: bool,
    consumers: Consumers,
    /// The end of the log when the permissions of all consumers were last checked.
    permissions_as_of: Position,
    /// The time since which events have been withheld without being offered again.
    withheld_since: Option<Duration>,
    /// The time at which withheld events first filled the group.
    blocked_since: Option<Duration>,
    /// The earliest time of the next search for events that no consumer may read. `None` during a
    /// search.
    next_search: Option<Duration>,
    /// True while the waiting messages are checked for events that are gone.
    sweeping: bool,
    /// The mark at the start of the last such check.
    swept_at: RemovalMark,
    /// The revision of the checkpoint stream, which the next checkpoint expects.
    checkpoint_revision: Option<Revision>,
    /// True if a checkpoint was written. A group that starts in the middle of its source has a
    /// place but no checkpoint.
    has_checkpoint: bool,
    writing_checkpoint: bool,
    /// The messages that are being appended to the parked stream.
    parking: HashSet<Origin>,
    replay: Option<Replay>,
    /// Reads and writes in progress. Dropping the runner cancels them.
    background: FuturesUnordered<BoxFuture<'static, Completion>>,
    rate: Rate,
    reading_backlog: bool,
    backlog: Backlog,
    counter: Arc<Counter>,
    counting_unread: bool,
    /// `None` until the first step after the group has fallen behind.
    unread: Option<Unread>,
    stats: watch::Sender<GroupStats>,
}

/// Returns the handle of a new runner, and the task to spawn. This node must be the leader. Cancelling
/// `stop` ends the runner immediately, without a final checkpoint.
pub(crate) fn prepare(
    log: Arc<Log>,
    shared: Arc<Shared>,
    definition: Definition,
    stop: CancellationToken,
) -> (Handle, BoxFuture<'static, ()>) {
    let (handle, requests, stats) = Handle::new();
    let task = Box::pin(async move {
        tokio::select! {
            () = stop.cancelled() => {}
            () = keep_serving(log, shared, definition, requests, stats) => {}
        }
    });
    (handle, task)
}

/// Serves a group until it is closed. After a failure, restarts it from the last checkpoint.
async fn keep_serving(
    log: Arc<Log>,
    shared: Arc<Shared>,
    definition: Definition,
    requests: mpsc::Receiver<Request>,
    stats: watch::Sender<GroupStats>,
) {
    let mut requests = Requests::new(requests);
    let work = definition.work();
    loop {
        let serve = async {
            let runner =
                Runner::load(log.clone(), definition.clone(), &shared, stats.clone()).await?;
            runner.run(&mut requests).await
        };
        let attempted = log.attempt(&work, serve).await;
        let failure = match attempted {
            Ok(Ok(())) => return,
            Ok(Err(failure)) => failure,
            Err(halt) => {
                let flow = halted::respond(&log, &definition, &mut requests, &stats, halt).await;
                if flow.is_break() {
                    return;
                }
                continue;
            }
        };
        log.note_failure(&work, &failure);
        tracing::warn!(
            group = definition.name.to_string(),
            failure = failure.message(),
            "consumer group failed; restarting from its last checkpoint"
        );
        if requests.buffer_for(RETRY_DELAY).await.is_break() {
            return;
        }
    }
}

impl Runner {
    /// Creates a runner that resumes after the group's last checkpoint, or at its start position if
    /// it has none.
    async fn load(
        log: Arc<Log>,
        definition: Definition,
        shared: &Shared,
        stats: watch::Sender<GroupStats>,
    ) -> Result<Runner, Failure> {
        let (checkpoint_revision, checkpoint) = {
            let store = log.store().clone();
            let definition = definition.clone();
            blocking(move || journal::load_checkpoint(&store, &definition)).await?
        };
        let redactions = {
            let store = log.store().clone();
            blocking(move || RedactionMark::current(&store)).await?
        };

        let settings = definition.settings;
        let started = Instant::now();
        let read_after = match &checkpoint {
            Some(checkpoint) => Some(checkpoint.at),
            None => definition.after,
        };
        let group = match &checkpoint {
            Some(Checkpoint { at, done_above }) => {
                Group::resumed(settings, *at, done_above, Duration::ZERO)
            }
            None => Group::new(settings, definition.after, Duration::ZERO),
        };
        let source = StreamName::new(definition.name.source.clone())?;
        let buffer = shared.buffers.open(definition.account.as_deref());

        Ok(Runner {
            log,
            definition,
            source,
            started,
            group,
            feed: Feed::new(read_after),
            loaded: HashMap::new(),
            loaded_bytes: 0,
            buffer,
            redactions,
            reading_redactions: false,
            consumers: Consumers::new(settings.extra_statistics),
            permissions_as_of: Position::START,
            withheld_since: None,
            blocked_since: None,
            next_search: Some(Duration::ZERO),
            sweeping: false,
            swept_at: RemovalMark::default(),
            checkpoint_revision,
            has_checkpoint: checkpoint.is_some(),
            writing_checkpoint: false,
            parking: HashSet::new(),
            replay: None,
            background: FuturesUnordered::new(),
            rate: Rate::new(started),
            reading_backlog: false,
            backlog: Backlog::default(),
            counter: shared.counter.clone(),
            counting_unread: false,
            unread: None,
            stats,
        })
    }

    /// Runs the event loop until the group is closed, its handles are dropped, or the store closes.
    ///
    /// # Errors
    /// A checkpoint was rejected, so the group must restart.
    async fn run(mut self, requests: &mut Requests) -> Result<(), Failure> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            // A branch that is always ready must not starve other tasks, nor keep this one from
            // being cancelled.
            tokio::task::consume_budget().await;

            // Act on the current state. None of these waits.
            if self.redactions.is_behind(self.log.store()) {
                self.read_redactions();
            }
            self.deliver();
            self.buffer.set(self.loaded_bytes);
            self.start_read();
            self.advance_replay();
            self.start_checkpoint();

            // Wait for something that changes the state.
            tokio::select! {
                request = requests.next() => match request {
                    Some(Request::Close { why, reply }) => {
                        self.close(&why).await;
                        let _ = reply.send(());
                        return Ok(());
                    }
                    Some(request) => self.handle_request(request).await,
                    None => return Ok(()),
                },
                Some(completion) = self.background.next() => self.handle_completion(completion)?,
                Some(store_is_open) = self.feed.changed() => {
                    if !store_is_open {
                        return Ok(());
                    }
                }
                _ = ticks.tick() => self.tick(),
            }
        }
    }

    /// Returns the time on the clock of [`Group`], which starts with this runner.
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Runs `work` in the background. The event loop polls it and handles its result.
    fn run_in_background(&mut self, work: impl Future<Output = Completion> + Send + 'static) {
        self.background.push(Box::pin(work));
    }

    /// Sends waiting messages to consumers that have free slots and may read them.
    fn deliver(&mut self) {
        for Delivery { consumer, message } in self.permitted_deliveries() {
            if let Some(loaded) = self.loaded.get(&message.place) {
                self.consumers.send(consumer, &message, loaded);
            }
        }
    }

    /// Returns true if the group can buffer another batch from its source.
    fn has_room(&self) -> bool {
        self.group.room() >= self.definition.settings.read_batch && self.has_memory()
    }

    /// True if the size of the loaded events allows another batch, from the source or of a replay.
    fn has_memory(&self) -> bool {
        let bytes_max = if self.group.withheld() > 0 {
            LOADED_BYTES_WITHHOLDING
        } else {
            LOADED_BYTES
        };
        self.loaded_bytes < bytes_max && self.buffer.has_room(self.consumers.len() > 0)
    }

    /// Starts to read the next batch, if there is one and the group can buffer it.
    fn start_read(&mut self) {
        if self.has_room()
            && let Some(read) = self.feed.read(&self.log, &self.definition)
        {
            let redactions = self.redactions;
            self.run_in_background(
                async move { Completion::Read(Box::new(read.await), redactions) },
            );
        }
    }

    /// Starts to write a checkpoint, if one is due and none is being written.
    fn start_checkpoint(&mut self) {
        if self.writing_checkpoint {
            return;
        }
        let Some(at) = self.group.checkpoint(self.now()) else {
            return;
        };
        self.writing_checkpoint = true;

        let log = self.log.clone();
        let definition = self.definition.clone();
        let expected = self.checkpoint_revision;
        let checkpoint = self.checkpoint_for(at);
        self.run_in_background(async move {
            let result = journal::save_checkpoint(&log, &definition, expected, checkpoint).await;
            let result = delay_on_error(result).await;
            Completion::Checkpoint { at, result }
        });
    }

    fn checkpoint_for(&self, at: u64) -> Checkpoint {
        Checkpoint {
            at,
            done_above: self.group.done_above(at),
        }
    }

    /// Handles the result of a checkpoint write.
    ///
    /// # Errors
    /// The log rejected the checkpoint, so the group must restart from the stored one.
    fn finish_checkpoint(
        &mut self,
        at: u64,
        result: Result<Revision, Failure>,
    ) -> Result<(), Failure> {
        match result {
            Ok(revision) => {
                self.checkpoint_revision = Some(revision);
                self.has_checkpoint = true;

                // A checkpoint at the same place does not get past a message that crashes the node.
                if self.group.checkpointed_at() < Some(at) {
                    self.log.note_progress(&self.definition.work());
                }
                self.group.checkpointed(at, self.now());
            }
            Err(failure @ Failure::Conflict(_)) => return Err(failure),
            Err(Failure::Decided { failure, .. }) => return Err(*failure),
            // The write is retried. Its outcome may be unknown: if it did commit, the retry
            // conflicts and the group restarts.
            Err(_) => {}
        }
        self.writing_checkpoint = false;
        Ok(())
    }

    /// Frees the events of messages that have left the group.
    fn release_finished(&mut self) {
        for place in self.group.take_left() {
            if let Some(loaded) = self.loaded.remove(&place) {
                self.loaded_bytes -= loaded.bytes;
            }
        }
    }

    /// Adds a batch from the source to the group.
    fn accept_batch(&mut self, batch: SourceBatch) {
        for (at, loaded) in batch.events {
            match batch.undecided.get(&at) {
                None => self.enqueue(Origin::Source(at), loaded),
                Some(filter_error) => self.set_aside(at, loaded, filter_error),
            }
        }
        // Let the checkpoint advance over the events that the filter excluded.
        if let Some(passed) = batch.passed {
            self.group.passed(passed);
        }
    }

    /// Queues an event for delivery.
    fn enqueue(&mut self, place: Origin, loaded: Loaded) {
        let message = Message {
            place,
            id: loaded.id,
            key: loaded.key,
            retries: 0,
        };
        self.group.push(message);

        // The group ignores a message that it already holds or knows to be done.
        if self.group.holds(place) && !self.loaded.contains_key(&place) {
            self.loaded_bytes += loaded.bytes;
            self.loaded.insert(place, loaded);
        }
    }

    /// Handles the result of background work.
    ///
    /// # Errors
    /// As [`Runner::finish_checkpoint`].
    fn handle_completion(&mut self, completion: Completion) -> Result<(), Failure> {
        match completion {
            Completion::Read(attempt, redactions) => {
                self.recheck_redactions_after(redactions);
                let store = self.log.store();
                if let Some(batch) = self.feed.finish(*attempt, store, &self.definition.name) {
                    self.accept_batch(batch);
                }
            }
            Completion::Checkpoint { at, result } => self.finish_checkpoint(at, result)?,
            Completion::Park { park, result } => self.finish_parking(park, result),
            Completion::Redactions(result) => self.discard_redacted(result),
            Completion::ReplayRead { redactions, result } => {
                self.recheck_redactions_after(redactions);
                self.finish_replay_read(result);
            }
            Completion::ReplayDrop { end, result } => self.finish_replay_round(end, &result),
            Completion::Unreadable {
                next_consumer,
                result,
            } => self.park_unreadable(next_consumer, result),
            Completion::Sweep(result) => self.finish_sweep(result),
            Completion::Unread(result) => {
                self.counting_unread = false;
                self.unread = result.ok().or(self.unread);
            }
            Completion::Backlog(result) => {
                self.reading_backlog = false;
                // After an error, the previous statistics remain until the next read.
                if let Ok(backlog) = result {
                    self.backlog = backlog;
                }
            }
        }
        Ok(())
    }

    /// Handles a request. A reply is discarded if its caller has stopped waiting.
    async fn handle_request(&mut self, request: Request) {
        match request {
            Request::Join {
                slots,
                who,
                caller,
                reply,
            } => {
                let joined = self.join(slots, who, caller);
                // If the caller has stopped waiting, nothing would read this consumer's messages.
                if let Err(undelivered) = reply.send(joined)
                    && let Ok((consumer, _)) = undelivered
                {
                    self.leave(consumer);
                }
            }
            Request::Leave(consumer) => self.leave(consumer),
            Request::Answer {
                consumer,
                ids,
                nack,
                ..
            } => self.acknowledge(consumer, ids, nack.as_ref()),
            Request::Discard { consumer, place } => self.discard_unsent(consumer, place),
            Request::Info(reply) => {
                let info = self.info().await;
                let _ = reply.send(info);
            }
            Request::Replay { before, reply } => {
                let result = self.start_replay(before).await;
                let _ = reply.send(result);
            }
            Request::Truncate { before, reply } => {
                let result = self.truncate(before).await;
                let _ = reply.send(result);
            }
            // The event loop handles this, because it ends the loop.
            Request::Close { .. } => {}
        }
    }

    /// Applies a consumer's acks, or its nacks if `nack` has an action and a reason.
    fn acknowledge(
        &mut self,
        consumer: ConsumerId,
        ids: Vec<EventId>,
        nack: Option<&(NackAction, String)>,
    ) {
        // A consumer that has lost its permission must not finish messages. Disconnecting it is
        // enough, because the group ignores the acks and nacks of a consumer that has left.
        self.disconnect_if_denied(consumer);

        let now = self.now();
        for id in ids {
            if self.consumers.measures_latency() {
                let delivered_at = self.group.in_flight_since(consumer, id);
                let latency = delivered_at.map(|delivered_at| now.saturating_sub(delivered_at));
                self.consumers.record_latency(consumer, latency);
            }
            match nack {
                None => self.group.ack(consumer, id),
                Some((action, reason)) => {
                    if let Some(park) = self.group.nack(consumer, id, *action, reason, now) {
                        self.park(park);
                    }
                }
            }
        }
        self.release_finished();
    }

    fn join(
        &mut self,
        slots: usize,
        who: Who,
        caller: Caller,
    ) -> Result<(ConsumerId, Deliveries), Failure> {
        if let Err(Full) = self.group.join(self.consumers.next(), slots) {
            return Err(Failure::MaximumSubscribers(self.definition.name.clone()));
        }
        Ok(self.consumers.add(slots, who, caller))
    }

    fn leave(&mut self, consumer: ConsumerId) {
        self.consumers.remove(consumer);
        self.group.leave(consumer);
    }

    /// Does the periodic work.
    fn tick(&mut self) {
        let now = self.now();

        // Remove the consumers whose clients have disconnected.
        for consumer in self.consumers.closed() {
            self.leave(consumer);
        }

        // Check permissions before timeouts, so that the messages of a consumer that has lost its
        // permission are reassigned without counting as a retry.
        self.search_unreadable();
        self.recheck_permissions();

        // Retry the messages that have timed out, and park those that have no retries left.
        for park in self.group.expire(now) {
            self.park(park);
        }

        // Update the statistics.
        if self.rate.since().elapsed() >= MEASURE_INTERVAL {
            let delivered = self.group.counts().delivered;
            self.rate.measure(delivered, Instant::now());
            self.consumers.measure(Instant::now());
            self.publish();
            self.start_sweep();
        }
    }

    /// Writes a final checkpoint, and disconnects all consumers.
    async fn close(&mut self, why: &Failure) {
        if self.finish_writes().await.is_ok()
            && let Some(at) = self.group.last_checkpoint()
        {
            // If this fails, more events are delivered again, but none is lost.
            let checkpoint = self.checkpoint_for(at);
            let expected = self.checkpoint_revision;
            let _ =
                journal::save_checkpoint(&self.log, &self.definition, expected, checkpoint).await;
        }
        self.consumers.disconnect_all(why);
    }

    /// Waits for the checkpoint and the parked messages that are being written, so that the final
    /// checkpoint can include them. Failed writes are not retried.
    ///
    /// # Errors
    /// The checkpoint has failed, so the revision that the next one must expect is unknown.
    async fn finish_writes(&mut self) -> Result<(), Failure> {
        while self.writing_checkpoint || !self.parking.is_empty() {
            let completion = self.background.next().await;
            match completion.expect("a write is in progress") {
                Completion::Park {
                    park,
                    result: Err(_) | Ok(Parking::Fenced),
                } => {
                    self.parking.remove(&park.message.place);
                }
                Completion::Checkpoint {
                    result: Err(failure),
                    ..
                } => return Err(failure),
                completion => self.handle_completion(completion)?,
            }
        }
        Ok(())
    }
}

/// Delays an error by [`TICK`]. The runner retries immediately, and a deposed leader rejects
/// immediately, so without the delay the runner would spin.
async fn delay_on_error<T>(result: Result<T, Failure>) -> Result<T, Failure> {
    if result.is_err() {
        tokio::time::sleep(TICK).await;
    }
    result
}
