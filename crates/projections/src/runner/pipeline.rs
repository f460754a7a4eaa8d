//! Moves one generation through its source: reads a batch, folds it, and commits the step.
//!
//! # Invariants
//! - The feed, the ledger and the map of failed partitions advance only after the step is committed.
//!   After an [`Interruption`] the pipeline must be dropped.
//! - If a batch is not committed, the engines discard the states that they computed for it.
//! - Every step passes through [`Pipeline::try_commit`], which looks up the owner's current permissions.

use std::collections::{BTreeMap, BTreeSet};

use annals_background::Kind;
use annals_core::projection::{
    FAILED_PARTITIONS_MAX, FailedPartition, Id, Partition, Reason, Step,
};
use annals_core::{Position, Revision};
use annals_log::{Failure, blocking};
use annals_projector::messages::{Define, Event, Fold, OnError};

use super::Interruption;
use super::proposer::{Proposer, REASON_NOT_LOGGED};
use crate::blame::{BatchOutcome, EventFailure, FailureKind};
use crate::definition::Definition;
use crate::emitted::{self, RecentTargets};
use crate::failures::Disposal;
use crate::feed::Feed;
use crate::folder::Folder;
use crate::lineage::{Ledger, Lineage};
use crate::settings::ProjectionsOnError;
use crate::states::StateSource;
use crate::{failures, owner, step};

/// The number of events that may be examined without moving the checkpoint. Each request for the
/// projection's progress reads these events again.
const UNCHECKPOINTED_MAX: usize = 1_000;

/// The failed partitions of a generation. They lag behind its checkpoint.
pub(super) type FailedPartitions = BTreeMap<Partition, FailedPartition>;

/// The state with which a runner folds one generation.
pub(super) struct Pipeline {
    /// The number of the generation.
    pub(super) generation: u32,
    pub(super) definition: Definition,
    pub(super) folder: Folder,
    pub(super) feed: Feed,
    /// A copy of what the store has, updated after each step.
    pub(super) failed_partitions: FailedPartitions,
    /// Counts written events, to detect feedback loops.
    pub(super) ledger: Ledger,
    /// The target streams that need no further [`emitted::prepare`].
    prepared_targets: RecentTargets,
    /// The number of events that were examined since the checkpoint last moved.
    uncheckpointed: usize,
}

impl Pipeline {
    /// Loads the definition with this revision, and resumes the generation at its checkpoint.
    pub(super) async fn start(
        proposer: &Proposer,
        generation: u32,
        revision: Revision,
    ) -> Result<Pipeline, Interruption> {
        let projections = proposer.projections();
        let projection = proposer.projection();

        // Load what the store has about the generation.
        let store = proposer.store().clone();
        let id = projection.id;
        let name = projection.name.clone();
        let (definition, failed_partitions) = blocking(move || {
            let definition = Definition::load(&store, &name, revision)?;
            let failed_partitions = store.failed_partitions(id, generation)?;
            Ok::<_, Failure>((definition, failed_partitions))
        })
        .await?;
        if definition.is_reclaimed {
            let reason = definition.empty_reason().to_owned();
            return Err(Interruption::Fault { generation, reason });
        }

        // Load the script into the engines. A rebuild replays history, so its clock follows the events.
        let is_rebuild = generation != projection.live.number;
        let define = Define {
            name: projection.name.to_string(),
            script: definition.query.clone(),
            emit_enabled: projection.emits,
            deterministic: is_rebuild,
            ..Define::default()
        };
        let engines = projections.engines.shared(id);
        let folder = Folder::new(define, engines, proposer.stats().clone())
            .await
            .map_err(|error| Interruption::from_fold_error(generation, error))?;

        let checkpoint = proposer.generation(generation).checkpoint.position;
        let feed = Feed::open(projections, &definition, checkpoint, Kind::Projection).await?;
        Ok(Pipeline {
            generation,
            definition,
            folder,
            feed,
            failed_partitions,
            ledger: Ledger::default(),
            prepared_targets: RecentTargets::default(),
            uncheckpointed: 0,
        })
    }

    /// Folds and commits the next batch of at most `events_max` events, up to `until` inclusive. Returns
    /// the number of events that it consumed, which is 0 if the next page has none for the script.
    pub(super) async fn advance(
        &mut self,
        proposer: &mut Proposer,
        until: Position,
        events_max: usize,
    ) -> Result<usize, Interruption> {
        // Read the next page, unless events of the current one are still pending.
        let filled = self.feed.fill(until).await;
        self.uncheckpointed +=
            filled.map_err(|failure| Interruption::from_read_error(self.generation, failure))?;
        if self.feed.is_drained() {
            self.ledger.caught_up();
        }

        // Without events there is nothing to fold, but the checkpoint may have to move.
        if self.feed.pending().is_empty() {
            let is_gap_recorded = proposer.generation(self.generation).first_missing.is_some();
            let has_gap = self.feed.first_missing(self.feed.position()).is_some();
            let checkpoint = proposer.generation(self.generation).checkpoint.position;
            let idle = IdlePipeline {
                uncheckpointed: self.uncheckpointed,
                is_drained: self.feed.is_drained(),
                has_unrecorded_gap: has_gap && !is_gap_recorded,
                has_revocable_skip: self.feed.has_revocable_skip_after(checkpoint),
            };
            if idle.is_checkpoint_due() {
                self.checkpoint(proposer).await?;
            }
            return Ok(0);
        }

        // Fold for all partitions except the failed ones. Near the end of the source, every change of a
        // result is written. In a backlog, only the last one of each batch is.
        let failed_names = self.failed_partitions.keys().map(Partition::as_str);
        let options = Fold {
            blocked: failed_names.map(str::to_owned).collect(),
            every_result: self.feed.is_caught_up(),
            ..Fold::default()
        };
        let move_checkpoint = |step: &mut Step, through: Position| step.through = through;
        let outcome = self
            .fold_and_commit(proposer, None, events_max, &options, move_checkpoint)
            .await?;

        let consumed = match outcome {
            BatchOutcome::Done(events) => events,
            BatchOutcome::EventFailed(failure) => {
                self.handle_failed_event(proposer, &failure).await?;
                1
            }
        };
        self.feed.consume(consumed);
        Ok(consumed)
    }

    /// Folds some of the pending events and commits the step. Returns their number, or the failure of the
    /// *first* pending event. If a later event fails, the events before it are committed instead.
    ///
    /// The events come from `retry_feed` if there is one, and otherwise from the pipeline's feed. The
    /// caller consumes them. `record_progress` receives the step and the position that the batch reaches.
    pub(super) async fn fold_and_commit(
        &mut self,
        proposer: &mut Proposer,
        retry_feed: Option<&Feed>,
        events_max: usize,
        options: &Fold,
        record_progress: impl Fn(&mut Step, Position),
    ) -> Result<BatchOutcome<usize>, Interruption> {
        loop {
            // Fold as many events as the folder's batch size allows.
            let feed = retry_feed.unwrap_or(&self.feed);
            let pending = feed.pending();
            let events = &pending[..pending.len().min(events_max)];
            let projection = proposer.projection();
            let states = StateSource::Stored(proposer.store(), projection.id, self.generation);
            let folded = match self.folder.fold(events, options, states).await {
                Ok(BatchOutcome::Done(folded)) => folded,
                Ok(BatchOutcome::EventFailed(failure)) => {
                    return Ok(BatchOutcome::EventFailed(failure));
                }
                Err(error) => return Err(Interruption::from_fold_error(self.generation, error)),
            };
            let batch_len = folded.outcomes.len();

            // Build the step and commit it. Either can fail because of what one event produced.
            let generation = proposer.generation(self.generation);
            let source = self.folder.source();
            let built = step::build(projection, generation, source, &self.ledger, events, folded);
            let failure = match built {
                Ok((mut step, charges)) => {
                    record_progress(&mut step, feed.position_after(batch_len));
                    match self.try_commit(proposer, step).await? {
                        BatchOutcome::Done(()) => {
                            self.ledger.commit(charges);
                            return Ok(BatchOutcome::Done(batch_len));
                        }
                        BatchOutcome::EventFailed(failure) => failure,
                    }
                }
                Err(failure) => failure,
            };

            // Nothing was committed. Retry with a shorter batch until the failed event is the first.
            let shorter_len = failure.shorter_batch(batch_len);
            self.folder.roll_back(shorter_len).await;
            if shorter_len == 0 {
                return Ok(BatchOutcome::EventFailed(failure));
            }
        }
    }

    /// Handles the failure of the first pending event. Either commits a step that moves the checkpoint
    /// past it, or faults the generation with the checkpoint directly before it.
    async fn handle_failed_event(
        &mut self,
        proposer: &mut Proposer,
        failure: &EventFailure,
    ) -> Result<(), Interruption> {
        let projection = proposer.projection().clone();
        let event = self.feed.pending()[0].clone();
        let reason = Reason::new(&failure.reason);

        // Find the policy, and the event's partition if the policy needs it.
        let settings = &proposer.projections().settings;
        let on_error = failures::on_error(settings, &projection, self.folder.source());
        let partition = if on_error == OnError::Stop {
            None
        } else {
            self.partition_of(&event).await?
        };

        // Decide what happens to the event.
        let is_live = self.generation == projection.live.number;
        let action = choose_action(
            on_error,
            partition.clone(),
            &self.failed_partitions,
            is_live,
        );
        let is_rejected = matches!(action, FailureAction::RejectOrFault)
            && self.should_reject(proposer, &event, failure);
        let disposal = if is_rejected {
            Disposal::Rejected
        } else if action == FailureAction::Skip {
            Disposal::Skipped
        } else {
            Disposal::Stopped
        };

        // Prepare a step that moves past the event and writes a dead letter for it.
        let mut step = Step {
            through: self.feed.position_after(1),
            ..proposer.empty_step(self.generation)
        };
        let generation = proposer.generation(self.generation);
        if !step::is_quiet(&projection, generation, Position::new(event.position)) {
            let partition_name = partition.as_ref().map(Partition::as_str);
            let dead_letter = failures::dead_letter(
                &projection,
                &mut self.ledger,
                &event,
                partition_name,
                &reason,
                disposal,
            );
            step.notes.extend(dead_letter);
        }

        match action {
            FailureAction::LeaveForRetry => step.notes.clear(),
            FailureAction::Skip => {}
            FailureAction::Isolate(partition) => {
                tracing::warn!(
                    projection = %projection.name,
                    position = event.position,
                    reason = REASON_NOT_LOGGED,
                    "projection partition faulted"
                );
                let failed = FailedPartition {
                    through: self.feed.position(),
                    reason,
                    failed_with: Some(projection.definition),
                };
                step.failures.push((partition, Some(failed)));
            }
            FailureAction::RejectOrFault => {
                if !is_rejected {
                    self.checkpoint(proposer).await?;
                    let reason = failures::fault_reason(&projection, &event, &failure.reason);
                    return Err(self.fault(reason));
                }
                tracing::warn!(
                    projection = %projection.name,
                    position = event.position,
                    reason = REASON_NOT_LOGGED,
                    "projection rejected an event"
                );
                self.feed.reject_next();
            }
        }
        self.commit(proposer, step).await
    }

    /// Returns true if a failed event should be rejected instead of faulting the whole projection,
    /// because the script is not to blame ([`crate::blame`]).
    pub(super) fn should_reject(
        &self,
        proposer: &Proposer,
        event: &Event,
        failure: &EventFailure,
    ) -> bool {
        if proposer.projections().settings.on_error == ProjectionsOnError::Stop {
            return false;
        }
        if self.folder.should_reject(event, failure) {
            return true;
        }

        // Another account must not be able to fault this projection by feeding its output back to it.
        let is_loop = matches!(failure.kind, FailureKind::Loop(_));
        let script_demands_stop = self.folder.source().on_error() == OnError::Stop;
        is_loop && !script_demands_stop && self.involves_other_owner(proposer, event)
    }

    /// Returns true if a projection of another account is part of the chain that led to an event.
    fn involves_other_owner(&self, proposer: &Proposer, event: &Event) -> bool {
        let mut others: Vec<Id> = Lineage::of(event).projections().collect();
        others.retain(|id| *id != proposer.projection().id);
        others.sort_unstable();
        others.dedup();

        let store = proposer.store();
        let registry = store.projections();
        others.into_iter().any(|id| match registry.get(id) {
            Some(other) => Definition::load(store, &other.name, other.definition)
                .is_ok_and(|definition| definition.run_as != self.definition.run_as),
            // The other projection was deleted, which has ended the loop.
            None => true,
        })
    }

    /// Returns the partition of an event, or `None` if the script cannot determine a valid one.
    pub(super) async fn partition_of(
        &mut self,
        event: &Event,
    ) -> Result<Option<Partition>, Interruption> {
        match self.folder.partition_of(event).await {
            Ok(name) => Ok(name.and_then(|name| Partition::new(name).ok())),
            Err(error) => Err(Interruption::from_fold_error(self.generation, error)),
        }
    }

    /// Moves the checkpoint up to the feed's position, past events that the script does not select.
    pub(super) async fn checkpoint(&mut self, proposer: &mut Proposer) -> Result<(), Interruption> {
        let step = Step {
            through: self.feed.position(),
            ..proposer.empty_step(self.generation)
        };
        if step.through <= step.after {
            return Ok(());
        }
        self.commit(proposer, step).await
    }

    /// Commits a step that has no batch to shorten. A rejection faults the generation.
    pub(super) async fn commit(
        &mut self,
        proposer: &mut Proposer,
        step: Step,
    ) -> Result<(), Interruption> {
        match self.try_commit(proposer, step).await? {
            BatchOutcome::Done(()) => Ok(()),
            BatchOutcome::EventFailed(failure) => Err(self.fault(failure.reason)),
        }
    }

    /// Adds the bookkeeping that every step needs, and proposes it with the owner's permissions.
    async fn try_commit(
        &mut self,
        proposer: &mut Proposer,
        mut step: Step,
    ) -> Result<BatchOutcome<()>, Interruption> {
        debug_assert_eq!(step.generation, self.generation);
        let owner = owner::owner(proposer.projections(), self.definition.run_as.as_deref())
            .map_err(|failure| Interruption::from_read_error(self.generation, failure))?;

        // The checkpoint must not pass the first missing event without recording it.
        let is_gap_recorded = proposer.generation(self.generation).first_missing.is_some();
        if !is_gap_recorded && step.first_missing.is_none() {
            step.first_missing = self.feed.first_missing(step.through);
        }

        // Before the first write to a stream, track that stream, and truncate it if there was a reset.
        let tracks_streams = self.definition.track_emitted_streams;
        let was_reset = proposer.projection().epoch > 0;
        let new_targets = if tracks_streams || was_reset {
            self.prepared_targets.new_in(&step)
        } else {
            BTreeSet::new()
        };
        if !new_targets.is_empty() {
            let store = proposer.store().clone();
            let projection = proposer.projection().clone();
            let targets = new_targets.clone();
            step = blocking(move || {
                emitted::prepare(&store, &projection, tracks_streams, &targets, &mut step)?;
                Ok::<_, Failure>(step)
            })
            .await?;
        }

        // Add the index keys, so that `apply` neither parses nor reads a state.
        let projection = proposer.projection();
        if let Some(schema) = projection.indexed_schema(self.generation).cloned()
            && !step.views.is_empty()
        {
            let store = proposer.store().clone();
            step = blocking(move || {
                step.keys = step::key_changes(&store, &schema, &step)?;
                Ok::<_, Failure>(step)
            })
            .await?;
        }

        step.failed = failed_count_after(&step, &self.failed_partitions);
        let partition_changes = step.failures.clone();
        let moves_checkpoint = step.through > step.after;
        if let BatchOutcome::EventFailed(failure) = proposer.commit_step(step, owner).await? {
            return Ok(BatchOutcome::EventFailed(failure));
        }

        // The step is applied on this node. Bring the pipeline's own state in line with it.
        for (partition, change) in partition_changes {
            match change {
                Some(failed) => self.failed_partitions.insert(partition, failed),
                None => self.failed_partitions.remove(&partition),
            };
        }
        self.prepared_targets.extend(new_targets);
        if moves_checkpoint {
            self.uncheckpointed = 0;
        }
        Ok(BatchOutcome::Done(()))
    }

    /// Returns the interruption that faults this generation.
    pub(super) fn fault(&self, reason: String) -> Interruption {
        Interruption::Fault {
            generation: self.generation,
            reason,
        }
    }
}

/// The situation of a pipeline whose current page has no events for the script.
#[derive(Clone, Copy)]
struct IdlePipeline {
    /// The number of events that were examined since the checkpoint last moved.
    uncheckpointed: usize,
    /// True if the page reached the end of the source.
    is_drained: bool,
    /// True if the feed has passed a missing event, and the generation has recorded none yet.
    has_unrecorded_gap: bool,
    /// True if an event after the checkpoint was skipped for a reason that can change. Once it has, the
    /// search for the projection's progress would stop at that event, which the runner never reads again.
    has_revocable_skip: bool,
}

impl IdlePipeline {
    /// Returns true if a step that only moves the checkpoint is worth a write to the log. At the end of
    /// the source it rarely is: otherwise every unrelated append would cause a step.
    fn is_checkpoint_due(self) -> bool {
        self.uncheckpointed >= UNCHECKPOINTED_MAX
            || !self.is_drained
            || self.has_unrecorded_gap
            || self.has_revocable_skip
    }
}

/// What a pipeline does with an event that has failed.
#[derive(Debug, PartialEq, Eq)]
enum FailureAction {
    /// Its partition has already failed at an earlier event, and reaches this one when it is retried.
    LeaveForRetry,
    /// Write a dead letter and continue, as the script requests.
    Skip,
    /// Write a dead letter and stop this partition. The others continue.
    Isolate(Partition),
    /// Reject the event if it is to blame. Otherwise fault the generation.
    RejectOrFault,
}

/// Chooses the action for a failed event. `partition` is `None` if it is unknown.
fn choose_action(
    on_error: OnError,
    partition: Option<Partition>,
    failed_partitions: &FailedPartitions,
    is_live: bool,
) -> FailureAction {
    // A rebuild replaces the live states completely or not at all, so it has no failed partitions.
    let can_isolate = is_live && failed_partitions.len() < FAILED_PARTITIONS_MAX;
    match (on_error, partition) {
        (_, Some(partition)) if failed_partitions.contains_key(&partition) => {
            FailureAction::LeaveForRetry
        }
        (OnError::Skip, _) => FailureAction::Skip,
        (OnError::Isolate, Some(partition)) if can_isolate => FailureAction::Isolate(partition),
        (OnError::Isolate | OnError::Stop | OnError::Unset, _) => FailureAction::RejectOrFault,
    }
}

/// Returns the number of failed partitions once a step is applied. `step.failed` is the number before.
fn failed_count_after(step: &Step, failed_before: &FailedPartitions) -> u32 {
    let mut count = step.failed;
    for (partition, change) in &step.failures {
        if change.is_some() {
            count += 1;
        }
        if failed_before.contains_key(partition) {
            count = count.saturating_sub(1);
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{failed_partition, partition};

    fn failed(names: &[&str]) -> FailedPartitions {
        let entry = |name: &&str| (partition(name), failed_partition(5, None));
        names.iter().map(entry).collect()
    }

    #[test]
    fn an_idle_pipeline_checkpoints_only_for_a_reason() {
        let at_the_end = IdlePipeline {
            uncheckpointed: UNCHECKPOINTED_MAX - 1,
            is_drained: true,
            has_unrecorded_gap: false,
            has_revocable_skip: false,
        };
        assert!(!at_the_end.is_checkpoint_due());

        let after_many_events = IdlePipeline {
            uncheckpointed: UNCHECKPOINTED_MAX,
            ..at_the_end
        };
        let in_a_backlog = IdlePipeline {
            is_drained: false,
            ..at_the_end
        };
        let after_a_gap = IdlePipeline {
            has_unrecorded_gap: true,
            ..at_the_end
        };
        assert!(after_many_events.is_checkpoint_due());
        assert!(in_a_backlog.is_checkpoint_due());
        assert!(after_a_gap.is_checkpoint_due());
    }

    #[test]
    fn an_event_of_a_failed_partition_waits_for_the_retry() {
        for on_error in [OnError::Skip, OnError::Isolate] {
            let action = choose_action(on_error, Some(partition("a")), &failed(&["a"]), true);
            assert_eq!(action, FailureAction::LeaveForRetry);
        }
    }

    #[test]
    fn skipping_needs_no_partition() {
        let action = choose_action(OnError::Skip, None, &failed(&[]), false);
        assert_eq!(action, FailureAction::Skip);
    }

    #[test]
    fn only_a_known_partition_of_the_live_generation_is_isolated() {
        let action = |name: Option<&str>, is_live| {
            choose_action(
                OnError::Isolate,
                name.map(partition),
                &failed(&["b"]),
                is_live,
            )
        };
        assert_eq!(
            action(Some("a"), true),
            FailureAction::Isolate(partition("a"))
        );
        assert_eq!(action(Some("a"), false), FailureAction::RejectOrFault);
        assert_eq!(action(None, true), FailureAction::RejectOrFault);
    }

    #[test]
    fn no_partition_is_isolated_beyond_the_limit() {
        let full: FailedPartitions = (0..FAILED_PARTITIONS_MAX)
            .map(|number| (partition(&number.to_string()), failed_partition(5, None)))
            .collect();
        let action = choose_action(OnError::Isolate, Some(partition("a")), &full, true);
        assert_eq!(action, FailureAction::RejectOrFault);
    }

    #[test]
    fn a_step_counts_each_failed_partition_once() {
        let before = failed(&["a", "b"]);
        let count_after = |name: &str, change: Option<FailedPartition>| {
            let step = Step {
                failed: 2,
                failures: vec![(partition(name), change)],
                ..Step::new(Id::new(1), 1, Position::START, Position::START)
            };
            failed_count_after(&step, &before)
        };
        assert_eq!(
            count_after("c", Some(failed_partition(9, None))),
            3,
            "newly failed"
        );
        assert_eq!(
            count_after("a", Some(failed_partition(9, None))),
            2,
            "advanced"
        );
        assert_eq!(count_after("a", None), 1, "caught up");
    }
}
