//! Folds batches of events in engine processes, and recovers when a process fails.
//!
//! [`Folder::fold`] either folds a non-empty prefix of its events, or reports that the very first event
//! fails. It handles everything else internally: a later event that fails, a process that is killed, and
//! parallel engines that stop at different events. An interrupted batch has no effect, so it can safely
//! be sent again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annals_core::projection::{Inline, Schema};
use annals_log::Failure;
use annals_projector::messages::{
    Call, Define, DropProjection, Event, Fold, Folded, Forget, Handling, OnError, Only,
    ProblemKind, Reply, Shard, Source,
};
use futures::future::join_all;
use prost::Message as _;
use tokio::time::Instant;

use crate::blame::{BatchOutcome, EventFailure, FailureKind};
use crate::host::{EngineHost, HostError};
use crate::inline;
use crate::states::StateSource;
use crate::stats::Stats;
use crate::supervisor::Unconfined;

/// The number of events in the first batch.
const BATCH_EVENTS_INITIAL: usize = 250;
/// The number of events up to which batches grow.
const BATCH_EVENTS_MAX: usize = 4_000;
/// The target size of a batch's output, in bytes. Appends wait while a step is written.
const BATCH_BYTES: u64 = 1024 * 1024;
/// The target engine time of a batch, in microseconds. It bounds the latency that batching adds.
const BATCH_MICROS: u64 = 20_000;
/// Parallel engines must all finish the same batch, so each may exceed both targets by this factor.
const PARALLEL_SLACK: u64 = 25;
/// The number of times that an event may crash the engine before it counts as failed.
const CRASHES_MAX: u32 = 3;
/// A script that skips failed events is throttled after a failure that took this long. Otherwise an
/// infinite loop would occupy a whole CPU for as long as there are events.
const SLOW_FAILURE: Duration = Duration::from_millis(50);
/// The pause after a slow failure, as a multiple of the time that the failure took.
const THROTTLE_FACTOR: u32 = 9;
const THROTTLE_MAX: Duration = Duration::from_secs(5);

/// A script that is loaded into its engines, or the operations of an inline projection.
pub(crate) struct Folder {
    definition: Define,
    source: Source,
    inline: Option<Arc<Inline>>,
    /// Empty for an inline projection. If there are several, each folds a share of the partitions.
    engines: Vec<Arc<EngineHost>>,
    stats: Arc<Stats>,
    /// The maximum number of events in the next batch. At least 1.
    batch_size: usize,
    /// The position of an event that has crashed an engine. It is sent in a batch of its own.
    suspect: Option<u64>,
    throttled_until: Option<Instant>,
}

/// An error that prevents folding, whatever the events are.
#[derive(Debug)]
pub(crate) enum FoldError {
    /// The script cannot be loaded.
    InvalidScript(String),
    /// The script defines nothing. A projection can be created with it, but is faulted.
    EmptyScript(String),
    /// An error for which the script is not to blame.
    Infrastructure(Failure),
}

impl From<Unconfined> for FoldError {
    /// This node may not run scripts. The projection is retried, not faulted.
    fn from(error: Unconfined) -> FoldError {
        FoldError::Infrastructure(Failure::ProjectionRejected(error.to_string()))
    }
}

impl From<FoldError> for Failure {
    /// Returns the error for a request that contains the script.
    fn from(error: FoldError) -> Failure {
        match error {
            FoldError::InvalidScript(reason) => Failure::invalid_script(reason),
            FoldError::EmptyScript(reason) => Failure::invalid("query", reason),
            FoldError::Infrastructure(failure) => failure,
        }
    }
}

/// The reason why the engines produced no outcome for a batch.
#[derive(Debug)]
enum EngineProblem {
    /// Parallel engines stopped at different events. The slowest one folded this many.
    Uneven(usize),
    /// An engine does not have the script, usually because its process is new.
    ScriptNotLoaded,
    /// An engine did not respond.
    Host(HostError),
}

impl Folder {
    /// Loads a script into as many of these engines as it requests. `engines` must not be empty.
    pub(crate) async fn new(
        definition: Define,
        mut engines: Vec<Arc<EngineHost>>,
        stats: Arc<Stats>,
    ) -> Result<Folder, FoldError> {
        // Engines are shared, so each folder needs its own id in them.
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let definition = Define {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            ..definition
        };
        let mut folder = Folder {
            definition,
            source: Source::default(),
            inline: None,
            engines: Vec::new(),
            stats,
            batch_size: BATCH_EVENTS_INITIAL,
            suspect: None,
            throttled_until: None,
        };

        // An inline projection needs no engine.
        if Inline::is_definition(&folder.definition.script) {
            let operations = Inline::parse(&folder.definition.script)
                .map_err(|error| FoldError::InvalidScript(error.to_string()))?;
            folder.source = inline::source(&operations);
            folder.inline = Some(Arc::new(operations));
            return Ok(folder);
        }

        // The first engine reports how many engines the script wants. The others load it on demand.
        folder.engines.push(engines[0].clone());
        folder.load_script().await?;
        engines.truncate(folder.source.engines.max(1) as usize);
        folder.engines = engines;
        Ok(folder)
    }

    /// Returns the description of what the script reads and produces.
    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// Returns the columns and indexes that the script declares.
    ///
    /// # Errors
    /// [`FoldError::InvalidScript`]: the declaration is not valid.
    pub(crate) fn schema(&self) -> Result<Option<Schema>, FoldError> {
        if let Some(inline) = &self.inline {
            return Ok(inline.schema().cloned());
        }
        Schema::declared(
            self.source.columns.as_deref(),
            self.source.indexes.as_deref(),
        )
        .map_err(|error| FoldError::InvalidScript(format!("Invalid value of option {error}")))
    }

    /// Returns the operations, if this is an inline projection.
    pub(crate) fn inline(&self) -> Option<&Arc<Inline>> {
        self.inline.as_ref()
    }

    /// Returns true if the event is to blame for its failure ([`crate::blame`]), and the script does not
    /// demand to stop at every failure.
    pub(crate) fn should_reject(&self, event: &Event, failure: &EventFailure) -> bool {
        self.source.on_error() != OnError::Stop
            && failure.is_due_to(event, &self.definition.script, &self.source)
    }

    /// Folds a non-empty prefix of `events`, or returns the failure of the first one. `events` must not be
    /// empty. `options` selects the partitions to fold and the results to report.
    ///
    /// The engines cache the new states. If these are not saved to `states`, call [`Folder::roll_back`].
    pub(crate) async fn fold(
        &mut self,
        events: &[Event],
        options: &Fold,
        states: StateSource<'_>,
    ) -> Result<BatchOutcome<Folded>, FoldError> {
        assert!(!events.is_empty(), "a batch has at least one event");
        if let Some(operations) = &self.inline {
            let (folded, missed) = inline::fold(operations, events, options, states)
                .await
                .map_err(FoldError::Infrastructure)?;
            self.stats.missed.add(missed);
            return Ok(BatchOutcome::Done(folded));
        }

        if let Some(end) = self.throttled_until.take() {
            tokio::time::sleep_until(end).await;
        }
        let started = Instant::now();
        let outcome = self.fold_in_engines(events, options, states).await?;

        let has_failed = matches!(outcome, BatchOutcome::EventFailed(_));
        if has_failed && self.source.on_error() == OnError::Skip {
            self.throttled_until =
                throttle_after(started.elapsed()).map(|pause| Instant::now() + pause);
        }
        Ok(outcome)
    }

    /// Sends batches to the engines until one succeeds, or the first event is known to fail.
    async fn fold_in_engines(
        &mut self,
        events: &[Event],
        options: &Fold,
        states: StateSource<'_>,
    ) -> Result<BatchOutcome<Folded>, FoldError> {
        let mut batch_len = if self.suspect == Some(events[0].position) {
            1
        } else {
            events.len().min(self.batch_size)
        };
        let mut crashes = 0;
        loop {
            let batch = &events[..batch_len];
            let problem = match self.send_batch(batch, options, states).await {
                Ok(BatchOutcome::Done(folded)) => {
                    self.record_batch(batch_len, &folded);
                    return Ok(BatchOutcome::Done(folded));
                }
                // If a later event has failed, fold the events before it first.
                Ok(BatchOutcome::EventFailed(failure)) => {
                    self.discard_states().await;
                    batch_len = failure.shorter_batch(batch_len);
                    if batch_len == 0 {
                        return Ok(BatchOutcome::EventFailed(failure));
                    }
                    continue;
                }
                Err(problem) => problem,
            };

            // The batch has no outcome, but some engines may have folded part of it.
            self.discard_states().await;
            let crash = match problem {
                EngineProblem::Uneven(shortest) => {
                    batch_len = shortest.div_ceil(2);
                    self.batch_size = batch_len;
                    continue;
                }
                EngineProblem::ScriptNotLoaded => {
                    self.load_script().await?;
                    continue;
                }
                EngineProblem::Host(HostError::States(failure)) => {
                    return Err(FoldError::Infrastructure(failure));
                }
                EngineProblem::Host(HostError::Unconfined(error)) => return Err(error.into()),
                EngineProblem::Host(error @ HostError::NotStarted(_)) => {
                    let failure = Failure::broken("folding events", &error);
                    return Err(FoldError::Infrastructure(failure));
                }
                EngineProblem::Host(crash) => crash,
            };

            // The process died during the batch. One crash may have an external cause, such as another
            // script. A timeout is always caused by this script.
            tracing::warn!(
                projection = self.definition.name,
                error = %crash,
                "projection engine terminated"
            );
            self.stats.engines_killed.add(1);
            let is_timeout = matches!(crash, HostError::TooLong);
            crashes += if is_timeout { CRASHES_MAX } else { 1 };
            if crashes == 1 {
                continue;
            }

            // Protect other projections from further crashes, then look for the event that causes them.
            self.move_to_quarantine();
            if batch_len > 1 {
                batch_len = self.find_suspect(batch, options, states).await?;
                crashes = 0;
            } else if crashes >= CRASHES_MAX {
                let failure = EventFailure::new(FailureKind::Limit, crash.to_string());
                return Ok(BatchOutcome::EventFailed(failure));
            }
        }
    }

    /// Returns the partition of an event without folding it, or `None` if the script cannot determine one.
    pub(crate) async fn partition_of(
        &mut self,
        event: &Event,
    ) -> Result<Option<String>, FoldError> {
        // If no partition is to be folded, the engine holds the event and reports its partition.
        let no_partitions = Fold {
            only: Some(Only::default()),
            ..Fold::default()
        };
        let no_states = BTreeMap::new();
        let batch = std::slice::from_ref(event);
        let outcome = self
            .fold(batch, &no_partitions, StateSource::Memory(&no_states))
            .await?;

        let BatchOutcome::Done(mut folded) = outcome else {
            return Ok(None);
        };
        match folded.outcomes.pop() {
            Some(held) if held.handling() == Handling::Held => Ok(Some(held.partition)),
            Some(_) | None => Ok(None),
        }
    }

    /// Undoes a batch that was folded but not saved, and limits the size of the next one.
    pub(crate) async fn roll_back(&mut self, next_batch_size: usize) {
        self.batch_size = next_batch_size.max(1);
        self.discard_states().await;
    }

    /// Makes the engines drop their cached states, so that they load the saved ones again.
    async fn discard_states(&self) {
        for engine in &self.engines {
            let forget_all = Forget {
                id: self.definition.id,
                partitions: Vec::new(),
            };
            engine.notify(Call::Forget(forget_all)).await;
        }
    }

    /// Loads the script into all engines of this folder, and stores its description.
    async fn load_script(&mut self) -> Result<(), FoldError> {
        let no_states = BTreeMap::new();
        for engine in &self.engines {
            let request = Call::Define(self.definition.clone());
            match engine.call(request, StateSource::Memory(&no_states)).await {
                Ok(Reply::Defined(source)) => self.source = source,
                Ok(Reply::Rejected(problem)) if problem.kind() == ProblemKind::Empty => {
                    return Err(FoldError::EmptyScript(problem.to_string()));
                }
                Ok(Reply::Rejected(problem)) => {
                    return Err(FoldError::InvalidScript(problem.to_string()));
                }
                Ok(Reply::Lacks(_) | Reply::Folded(_) | Reply::Failed(_) | Reply::Undefined(_)) => {
                    return Err(FoldError::Infrastructure(Failure::Broken));
                }
                Err(error @ HostError::TooLong) => {
                    return Err(FoldError::InvalidScript(error.to_string()));
                }
                Err(HostError::Unconfined(error)) => return Err(error.into()),
                Err(error @ HostError::TooLarge) => {
                    // Other scripts may have used the memory, so this one is not faulted.
                    let failure = Failure::QuotaExceeded(error.to_string());
                    return Err(FoldError::Infrastructure(failure));
                }
                Err(error) => {
                    tracing::warn!(
                        projection = self.definition.name,
                        ?error,
                        "failed to load a script into a projection engine"
                    );
                    return Err(FoldError::Infrastructure(Failure::Broken));
                }
            }
        }
        Ok(())
    }

    /// Sends a batch to all engines once, and merges their replies. Any of its events may be the failed one.
    async fn send_batch(
        &self,
        events: &[Event],
        options: &Fold,
        states: StateSource<'_>,
    ) -> Result<BatchOutcome<Folded>, EngineProblem> {
        // Every engine receives all events, and folds those of its own share of the partitions.
        let count = u32::try_from(self.engines.len()).expect("a node has only a few engines");
        let is_parallel = count > 1;
        let slack = if is_parallel { PARALLEL_SLACK } else { 1 };
        let mut calls = Vec::new();
        for (index, engine) in (0..count).zip(&self.engines) {
            let shard = if is_parallel {
                Some(Shard { index, count })
            } else {
                None
            };
            let request = Fold {
                id: self.definition.id,
                events: events.to_vec(),
                output_bytes_max: Some(BATCH_BYTES * slack),
                micros_max: Some(BATCH_MICROS * slack),
                shard,
                ..options.clone()
            };
            calls.push(engine.call(Call::Fold(request), states));
        }

        let mut replies = Vec::new();
        for reply in join_all(calls).await {
            replies.push(reply.map_err(EngineProblem::Host)?);
        }
        merge_replies(replies, events.len(), self.definition.emit_enabled)
    }

    /// Updates the statistics for a successful batch of `sent` events, and sizes the next one.
    fn record_batch(&mut self, sent: usize, folded: &Folded) {
        self.stats.engine_micros.add(folded.cpu_micros);
        for line in &folded.log {
            tracing::debug!(
                projection = self.definition.name,
                line = line.text,
                "script log output"
            );
        }
        self.batch_size = next_batch_size(self.batch_size, sent, folded, self.engines.len());
    }

    /// Sends events one at a time to find the one that crashes the engine, and discards the output.
    /// Returns the length of the next batch: the events before the suspect, or half of them if there is
    /// no suspect, and at least 1.
    async fn find_suspect(
        &mut self,
        events: &[Event],
        options: &Fold,
        states: StateSource<'_>,
    ) -> Result<usize, FoldError> {
        self.load_script().await?;
        let mut harmless = events.len() / 2;
        for (index, event) in events.iter().enumerate() {
            let outcome = self
                .send_batch(std::slice::from_ref(event), options, states)
                .await;
            if !matches!(outcome, Ok(BatchOutcome::Done(_))) {
                harmless = index;
                self.suspect = Some(event.position);
                break;
            }
        }
        self.discard_states().await;
        Ok(harmless.max(1))
    }

    /// Moves the script from the shared engines to those for scripts that have crashed an engine.
    fn move_to_quarantine(&mut self) {
        let Some(quarantine) = self.engines[0].quarantine() else {
            return;
        };
        let quarantined = quarantine.least_used(self.engines.len());
        let shared = std::mem::replace(&mut self.engines, quarantined);
        unload_script(self.definition.id, shared);
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        unload_script(self.definition.id, std::mem::take(&mut self.engines));
    }
}

/// Frees the memory of a script in the background.
fn unload_script(id: u64, engines: Vec<Arc<EngineHost>>) {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else {
        return;
    };
    for engine in engines {
        // An engine without other users is killed when it is dropped here.
        if Arc::strong_count(&engine) > 1 {
            runtime.spawn(async move { engine.notify(Call::Drop(DropProjection { id })).await });
        }
    }
}

/// Returns the pause after a skipped event whose failure took this long, if there is to be one.
fn throttle_after(elapsed: Duration) -> Option<Duration> {
    if elapsed < SLOW_FAILURE {
        return None;
    }
    Some((THROTTLE_FACTOR * elapsed).min(THROTTLE_MAX))
}

/// Returns the batch size after a batch of `sent` events. It shrinks if that batch exceeded a target, and
/// grows if the batch was full and met them all.
fn next_batch_size(current: usize, sent: usize, folded: &Folded, engines: usize) -> usize {
    let ended_early = folded.outcomes.len() < sent;
    let took_too_long = folded.cpu_micros > BATCH_MICROS * engines as u64;
    if ended_early || took_too_long || folded.encoded_len() as u64 > BATCH_BYTES {
        (sent * 3).div_ceil(4)
    } else if sent == current {
        (sent * 3).div_ceil(2).min(BATCH_EVENTS_MAX)
    } else {
        current
    }
}

/// Validates the engines' replies to a batch of `sent` events, and merges them in order. The first
/// problem decides.
fn merge_replies(
    replies: Vec<Reply>,
    sent: usize,
    may_emit: bool,
) -> Result<BatchOutcome<Folded>, EngineProblem> {
    let mut merged: Option<Folded> = None;
    for reply in replies {
        // An engine runs untrusted code, so an impossible reply is treated like a crash.
        let shard = match reply {
            Reply::Folded(folded) if (1..=sent).contains(&folded.outcomes.len()) => folded,
            Reply::Failed(failed) if (failed.event as usize) < sent => {
                let mut failure = EventFailure::from_problem(&failed.problem, may_emit);
                failure.has_used_chance = failed.has_used_chance;
                return Ok(BatchOutcome::EventFailed(failure.at(failed.event as usize)));
            }
            Reply::Undefined(_) => return Err(EngineProblem::ScriptNotLoaded),
            Reply::Folded(_)
            | Reply::Failed(_)
            | Reply::Defined(_)
            | Reply::Rejected(_)
            | Reply::Lacks(_) => {
                let error = HostError::Exited(std::io::ErrorKind::InvalidData.into());
                return Err(EngineProblem::Host(error));
            }
        };

        let Some(all) = &mut merged else {
            merged = Some(shard);
            continue;
        };
        if all.outcomes.len() != shard.outcomes.len() {
            return Err(EngineProblem::Uneven(
                all.outcomes.len().min(shard.outcomes.len()),
            ));
        }
        if let Err(failure) = merge_shard(all, shard) {
            return Ok(BatchOutcome::EventFailed(failure));
        }
    }
    Ok(BatchOutcome::Done(
        merged.expect("a script has at least one engine"),
    ))
}

/// Adds one engine's output to that of the others, for the same events.
fn merge_shard(all: &mut Folded, shard: Folded) -> Result<(), EventFailure> {
    assert_eq!(all.outcomes.len(), shard.outcomes.len());
    for (index, (merged, outcome)) in all.outcomes.iter_mut().zip(shard.outcomes).enumerate() {
        // The engines must agree on the partition, or the event could be folded twice or not at all.
        let was_passed_over = merged.handling() == Handling::PassedOver;
        let is_passed_over = outcome.handling() == Handling::PassedOver;
        if merged.partition != outcome.partition || was_passed_over != is_passed_over {
            let reason = "partitionBy chose two partitions for it, in two engines";
            return Err(EventFailure::new(FailureKind::Setup, reason).at(index));
        }
        if outcome.handling() == Handling::Folded {
            *merged = outcome;
        }
    }
    all.changes.extend(shard.changes);
    all.log.extend(shard.log);
    all.cpu_micros += shard.cpu_micros;
    all.has_used_chance |= shard.has_used_chance;
    Ok(())
}

#[cfg(test)]
mod tests {
    use annals_projector::messages::{Change, Failed, Outcome};

    use super::*;

    /// Returns the output for a batch, with the partition and the handling of each event.
    fn folded(events: &[(&str, Handling)]) -> Folded {
        let outcomes = events.iter().map(|(partition, handling)| Outcome {
            handling: (*handling).into(),
            partition: (*partition).to_owned(),
            ..Outcome::default()
        });
        Folded {
            outcomes: outcomes.collect(),
            ..Folded::default()
        }
    }

    fn cheap_batch(events: usize) -> Folded {
        folded(&vec![("a", Handling::Folded); events])
    }

    #[test]
    fn only_a_full_batch_grows_the_batch_size() {
        assert_eq!(next_batch_size(100, 100, &cheap_batch(100), 1), 150);
        assert_eq!(next_batch_size(100, 10, &cheap_batch(10), 1), 100);
        assert_eq!(next_batch_size(1, 1, &cheap_batch(1), 1), 2);
        assert_eq!(
            next_batch_size(3_000, 3_000, &cheap_batch(3_000), 1),
            BATCH_EVENTS_MAX
        );
    }

    #[test]
    fn a_batch_that_exceeds_a_target_shrinks_the_batch_size() {
        assert_eq!(
            next_batch_size(100, 100, &cheap_batch(99), 1),
            75,
            "ended early"
        );

        let mut slow = cheap_batch(100);
        slow.cpu_micros = BATCH_MICROS + 1;
        assert_eq!(next_batch_size(100, 100, &slow, 1), 75);
        assert_eq!(
            next_batch_size(100, 100, &slow, 2),
            150,
            "the target is per engine"
        );

        let mut large = cheap_batch(1);
        large.changes.push(Change {
            state: vec![b'0'; BATCH_BYTES as usize].into(),
            ..Change::default()
        });
        assert_eq!(
            next_batch_size(100, 1, &large, 1),
            1,
            "never below one event"
        );
    }

    #[test]
    fn slow_failures_are_throttled_up_to_a_limit() {
        assert_eq!(throttle_after(Duration::from_millis(49)), None);
        assert_eq!(
            throttle_after(Duration::from_millis(100)),
            Some(Duration::from_millis(900))
        );
        assert_eq!(throttle_after(Duration::from_secs(2)), Some(THROTTLE_MAX));
    }

    #[test]
    fn parallel_engines_each_contribute_their_partitions() {
        let replies = vec![
            Reply::Folded(folded(&[("a", Handling::Folded), ("b", Handling::Held)])),
            Reply::Folded(folded(&[("a", Handling::Held), ("b", Handling::Folded)])),
        ];
        let Ok(BatchOutcome::Done(merged)) = merge_replies(replies, 2, false) else {
            panic!("the engines agree");
        };
        assert_eq!(
            merged,
            folded(&[("a", Handling::Folded), ("b", Handling::Folded)])
        );
    }

    #[test]
    fn an_event_fails_if_engines_disagree_on_its_partition() {
        let replies = vec![
            Reply::Folded(folded(&[("a", Handling::Folded), ("b", Handling::Held)])),
            Reply::Folded(folded(&[("a", Handling::Held), ("c", Handling::Held)])),
        ];
        let Ok(BatchOutcome::EventFailed(failure)) = merge_replies(replies, 2, false) else {
            panic!("the engines disagree");
        };
        assert_eq!(failure.kind, FailureKind::Setup);
        assert_eq!(failure.shorter_batch(2), 1);
    }

    #[test]
    fn engines_that_stop_at_different_events_have_no_outcome() {
        let replies = vec![Reply::Folded(cheap_batch(5)), Reply::Folded(cheap_batch(3))];
        assert!(matches!(
            merge_replies(replies, 5, false),
            Err(EngineProblem::Uneven(3))
        ));
    }

    #[test]
    fn a_failure_keeps_the_use_of_the_clock() {
        let reply = Reply::Failed(Failed {
            has_used_chance: true,
            ..Failed::default()
        });
        assert!(matches!(
            merge_replies(vec![reply], 1, false),
            Ok(BatchOutcome::EventFailed(failure)) if failure.has_used_chance
        ));
    }

    #[test]
    fn an_impossible_reply_counts_as_a_crash() {
        let beyond_the_batch = Failed {
            event: 2,
            ..Failed::default()
        };
        for reply in [
            Reply::Folded(cheap_batch(0)),
            Reply::Folded(cheap_batch(3)),
            Reply::Failed(beyond_the_batch),
        ] {
            assert!(matches!(
                merge_replies(vec![reply], 2, false),
                Err(EngineProblem::Host(_))
            ));
        }
    }
}
