//! The write path of a sink: a connector that delivers events from the log to a target.
//!
//! An attempt ([`ConnectorSink::run`]) connects, fences the previous owner, recovers the checkpoint, runs
//! `on_erase` (`erase`), delivers the requested replays (`replay`), and then follows the log:
//!
//! 1. `feed` reads the events after the checkpoint, and `mapping` turns each into a message or a row.
//! 2. `batch` groups them. HTTP has no batches, and continues in `keyed` instead.
//! 3. The target (`targets`) writes the batch. If it can, it stores the checkpoint in the same transaction.
//! 4. On success the checkpoint moves in the connector's state (`state`).
//! 5. On a rejection, `bisection` isolates the bad event, which is parked (`parking`). The others are written.
//! 6. `progress` stores the state as a report in the log, in the background.
//!
//! Any other error ends the attempt, and `owner` starts the next one after a backoff. A write may have succeeded
//! despite such an error, so every attempt starts by reading the target's checkpoint. A redaction ends the attempt
//! too (`erasure`).

mod erase;
mod keyed;
mod replay;

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annals_client::connectors::{self, ConnectorEntry, ConnectorMark, millis};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::bisection::{Bisection, Verdict};
use crate::checkpoint::{self, TargetCheckpoint};
use crate::definition::ConnectorDefinition;
use crate::erasure::RedactionWatch;
use crate::fault::{ConnectorFault, RejectionReason, Result, unreachable};
use crate::feed::{self, SinkFeed};
use crate::mapping::{EventMapping, Outbound};
use crate::metrics::METRICS;
use crate::parking::{self, ParkingRule};
use crate::progress::ConnectorProgress;
use crate::state::Transition;
use crate::targets::{self, SinkTarget};
use crate::window::REJECTED_RETRY_DELAY;

/// If the target stores no checkpoint, a report is stored after this many events. That bounds the duplicates after
/// a crash.
const UNREPORTED_EVENTS_MAX: usize = 1_000;

/// The interval at which a sink checks, between its writes, that its target was not restored.
const TARGET_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// One version of a sink. It is kept across attempts.
pub(crate) struct ConnectorSink<'a> {
    progress: &'a ConnectorProgress,
    definition: &'a Arc<ConnectorDefinition>,
    entry: &'a ConnectorEntry,
    mapping: EventMapping<'a>,
    /// The checkpoint at which this generation starts.
    initial: TargetCheckpoint,
    parking: ParkingRule<'a>,
    /// The events written since the sink last forced a report.
    unreported_events: usize,
    /// True from the start of a write until a write succeeds.
    has_unfinished_write: bool,
}

/// Where the events of a batch come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventSource {
    Log,
    /// They were parked before. Parking them again never stops the connector.
    Replay,
}

/// The target's response to a write.
enum WriteOutcome {
    Written,
    /// At least one of the events is invalid, for this reason. Any of them can be written again without a duplicate.
    Rejected(RejectionReason),
}

impl<'a> ConnectorSink<'a> {
    pub(crate) fn new(
        progress: &'a ConnectorProgress,
        definition: &'a Arc<ConnectorDefinition>,
        entry: &'a ConnectorEntry,
        mapping: EventMapping<'a>,
    ) -> Self {
        let initial = TargetCheckpoint {
            connector: definition.name.clone(),
            cluster: progress.cluster.clone(),
            generation: entry.generation,
            version: entry.version,
            erased_before: None,
            mark: ConnectorMark::at(entry.after),
        };
        ConnectorSink {
            progress,
            definition,
            entry,
            mapping,
            initial,
            parking: ParkingRule::new(definition, entry),
            unreported_events: 0,
            has_unfinished_write: false,
        }
    }

    /// Makes one attempt: delivers events until `stop` is cancelled and the batch in flight is done. After an error,
    /// call it again.
    pub(crate) async fn run(&mut self, stop: &CancellationToken) -> Result<()> {
        let progress = self.progress;
        let connecting = targets::connect(self.mapping.target, &self.definition.access);
        let mut connection = progress.watchdog.watch(connecting).await?;
        let target = &mut *connection;

        // Fence the previous owner, and find the checkpoint at which to resume.
        self.take_over(target).await?;

        // No earlier write can take effect any more, so this removes the last copy of each redacted event.
        let redactions = &mut RedactionWatch::start(progress).await?;
        self.erase_redacted(target, redactions).await?;

        // Events after that checkpoint may already be parked. Only a replay may deliver those.
        let done = progress.checkpoint().position;
        let parked = parking::reconcile(
            &progress.client,
            &progress.name,
            self.entry.generation,
            done,
        )
        .await?;

        // Replays come first, so that a replayed event is not overtaken by even more events.
        self.replay_requested(target, redactions).await?;

        // The sink counts as lagging until the feed has reached the end of the log.
        progress.apply(Transition::LagUnknown {
            now: millis(SystemTime::now()),
        });

        // There may be nothing to write for a long time, so connecting counts as success. That does not apply if the
        // previous attempt failed in a write, which is likely to fail again.
        if !self.has_unfinished_write {
            progress.apply(Transition::Running);
        }

        self.follow_log(target, redactions, parked, stop).await
    }

    /// Takes over the target, and moves the checkpoint to the last event that the target has.
    async fn take_over(&self, target: &mut dyn SinkTarget) -> Result<()> {
        let progress = self.progress;

        // Ownership is confirmed after the takeover. A worker that was replaced earlier, and has just taken the
        // target from its successor, then stops before it writes an event that the successor may park.
        let taking_over = target.take_over(&self.initial, self.entry.truncate, progress);
        let in_target = progress.watchdog.watch(taking_over).await;
        let in_target = in_target.inspect_err(|fault| self.doubt_files(target, fault))?;
        progress.confirm_ownership().await?;

        // The checkpoint may move backwards, so first finish the cleanup that the report calls for.
        self.remove_replayed().await?;

        // A restore of the target may have brought erased events back.
        let reported = progress.snapshot().written;
        let is_behind = in_target.is_some_and(|in_target| in_target < reported);
        match target.erased_before() {
            Some(revision) => progress.apply(Transition::ErasedAtMostBefore(revision)),
            None if is_behind => progress.apply(Transition::ErasedAtMostBefore(0)),
            None => {}
        }

        // If the target has no checkpoint, the one in the report applies.
        let Some(in_target) = in_target else {
            return Ok(());
        };
        progress.apply(Transition::TargetAt(in_target));
        checkpoint::check_replays_kept(reported, in_target)
    }

    /// Delivers the events after the checkpoint, except those at the `parked` positions.
    async fn follow_log(
        &mut self,
        target: &mut dyn SinkTarget,
        redactions: &mut RedactionWatch<'_>,
        parked: HashSet<u64>,
        stop: &CancellationToken,
    ) -> Result<()> {
        let report = self.progress.snapshot();
        let start = report.done;
        let skipped = self.entry.skipped.clone();
        let is_excluded = move |position| {
            report.is_done(position) || parked.contains(&position) || skipped.contains(&position)
        };

        let (reader, mut feed) = feed::open(
            self.progress,
            self.definition.clone(),
            start,
            redactions.min_position,
        );
        let reading = AbortOnDropHandle::new(tokio::spawn(reader.run(is_excluded.clone())));
        let writing = async {
            if let Some(receiver) = target.as_receiver() {
                return self
                    .deliver_by_key(receiver, redactions, &mut feed, &is_excluded, stop)
                    .await;
            }
            self.deliver_batches(target, redactions, &mut feed, stop)
                .await
        };

        // The reader is checked first, because the writer must not continue with a feed that has ended.
        tokio::select! {
            biased;
            result = reading => result.map_err(unreachable)?,
            result = writing => result,
        }
    }

    /// Delivers one batch at a time. `stop` interrupts the wait for a batch, but never a write.
    async fn deliver_batches(
        &mut self,
        target: &mut dyn SinkTarget,
        redactions: &mut RedactionWatch<'_>,
        feed: &mut SinkFeed<'_>,
        stop: &CancellationToken,
    ) -> Result<()> {
        let limits = target.batch_limits();
        let mut target_check_at = Instant::now() + TARGET_CHECK_INTERVAL;
        loop {
            redactions.check_while_waiting().await?;
            let (batch, through) = {
                let mut next_batch = pin!(feed.next_batch(limits));
                loop {
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => return Ok(()),
                        () = tokio::time::sleep_until(target_check_at) => {
                            self.confirm_unchanged(target).await?;
                            self.erase_in_restored_files(target, redactions).await?;
                            target_check_at = Instant::now() + TARGET_CHECK_INTERVAL;
                        }
                        next = &mut next_batch => break next,
                        fault = redactions.until_fault() => return Err(fault),
                    }
                }
            };
            self.deliver(target, redactions, &batch, EventSource::Log)
                .await?;

            // Every event is now written or parked. The checkpoint also passes the unselected events after them.
            self.progress.apply(Transition::Processed(through));
        }
    }

    async fn confirm_unchanged(&self, target: &dyn SinkTarget) -> Result<()> {
        let confirming = target.confirm_unchanged();
        self.progress.watchdog.watch(confirming).await
    }

    /// Writes or parks every event of a batch, in order.
    async fn deliver(
        &mut self,
        target: &mut dyn SinkTarget,
        redactions: &mut RedactionWatch<'_>,
        batch: &[Outbound],
        source: EventSource,
    ) -> Result<()> {
        // An event that could not be mapped is a part of its own, so the events before it are written first.
        let parts = batch
            .chunk_by(|event, next| event.mapping_error.is_none() && next.mapping_error.is_none());
        let mut bisection = Bisection::new(parts, self.definition.errors.attempts());

        while let Some(part) = bisection.next_part() {
            // Mapping is deterministic, so a retry would not help.
            let first = &part.items[0];
            if let Some(error) = &first.mapping_error {
                assert_eq!(
                    part.items.len(),
                    1,
                    "an unmapped event is alone in its part"
                );
                let reason = RejectionReason::of_expression(error);
                self.park(redactions, first, &reason, source, first.mark)
                    .await?;
                continue;
            }

            redactions.check_before_write().await?;
            match self.write(target, part.items).await? {
                WriteOutcome::Written => {}
                WriteOutcome::Rejected(reason) => match bisection.rejected(part) {
                    Verdict::Split => {}
                    Verdict::Retry => tokio::time::sleep(REJECTED_RETRY_DELAY).await,
                    Verdict::Isolated(bad) => {
                        self.park(redactions, bad, &reason, source, bad.mark)
                            .await?
                    }
                },
            }
        }
        Ok(())
    }

    /// Writes at least one event to the target, and on success moves the checkpoint to the last of them.
    async fn write(
        &mut self,
        target: &mut dyn SinkTarget,
        events: &[Outbound],
    ) -> Result<WriteOutcome> {
        let progress = self.progress;
        let labels = [progress.name.as_str()];
        progress.confirm_ownership_if_due().await?;

        // Write the events. The timer records the latency of failed writes too, when it is dropped.
        let timer = METRICS
            .batch_seconds
            .with_label_values(&labels)
            .start_timer();
        self.has_unfinished_write = true;
        let writing = target.write(events, &self.initial, progress);
        match progress.watchdog.watch(writing).await {
            Ok(()) => {}
            Err(ConnectorFault::Rejected(reason)) => return Ok(WriteOutcome::Rejected(reason)),
            Err(fault) => return Err(fault),
        }
        self.has_unfinished_write = false;
        timer.observe_duration();

        // The events are durable in the target, so the checkpoint can pass them.
        progress.apply(Transition::TargetAt(targets::last_mark(events)));
        progress.apply(Transition::Running);
        METRICS
            .written
            .with_label_values(&labels)
            .inc_by(events.len() as u64);
        self.warn_of_column_errors(events);

        // Without a checkpoint in the target, a crash repeats everything after the last report.
        self.unreported_events += events.len();
        if !target.stores_checkpoint() && self.unreported_events >= UNREPORTED_EVENTS_MAX {
            progress.store().await?;
            self.unreported_events = 0;
        }
        Ok(WriteOutcome::Written)
    }

    /// Logs and reports columns that were written as null. Only the rows have the reasons, which may quote them.
    fn warn_of_column_errors(&self, events: &[Outbound]) {
        let mut affected = events
            .iter()
            .filter(|outbound| outbound.column_errors.is_some());
        let Some(first) = affected.next() else {
            return;
        };
        let rows = 1 + affected.count();
        let warning = format!(
            "see column_errors of {rows} rows, such as {}",
            first.origin()
        );
        self.progress
            .apply(Transition::Warned(self.definition.redact(&warning)));
    }

    /// Parks an event and moves the checkpoint to `done`, atomically. Fails if the error policy stops the connector.
    async fn park(
        &mut self,
        redactions: &mut RedactionWatch<'_>,
        outbound: &Outbound,
        reason: &RejectionReason,
        source: EventSource,
        done: ConnectorMark,
    ) -> Result<()> {
        let origin = outbound.origin();
        redactions.check_before_write().await?;
        if source == EventSource::Log {
            self.parking
                .admit(&origin, reason, std::time::Instant::now())?;
        }

        // The record only refers to the event. A replay reads it from the log again.
        let metadata = serde_json::json!({ "origin": origin, "position": outbound.event.position });
        let data = origin.clone().into();
        let record = self.parking.record(
            Uuid::new_v4(),
            connectors::PARKED_EVENT,
            data,
            metadata,
            reason,
        );

        // The reason may quote the event, so it must not be appended after the event's redaction.
        loop {
            let fence = redactions.fence();
            let checked = redactions.checked;
            match self
                .progress
                .store_parked(record.clone(), done, fence)
                .await
            {
                Ok(()) => break,
                Err(ConnectorFault::Redacted) => redactions.check().await?,
                Err(fault) => return Err(fault),
            }
            if redactions.checked == checked {
                let reason = "the latest redaction cannot be read";
                return Err(ConnectorFault::Misconfigured(reason.to_owned()));
            }
        }
        self.parking.observe(&origin, reason);
        Ok(())
    }
}
