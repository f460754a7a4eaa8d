//! Retries failed partitions until they have caught up with the others.
//!
//! The source is read a second time, from the earliest event that one of these partitions lacks. Each
//! step records their progress and leaves the generation's checkpoint in place. A partition that reaches
//! the checkpoint is no longer failed.

use annals_background::Kind;
use annals_core::projection::{FailedPartition, Partition, Reason, Step};
use annals_core::{Position, Revision};
use annals_log::{Failure, blocking};
use annals_projector::messages::{EventKind, Fold, OnError, Only};

use super::pipeline::{FailedPartitions, Pipeline};
use super::proposer::Proposer;
use super::{Interruption, Turn};
use crate::blame::{BatchOutcome, EventFailure};
use crate::failures::{self, Disposal};
use crate::feed::{Feed, THROTTLED_INTERVAL};
use crate::source;

/// The second read of the live generation's source. It uses the folder of that generation's pipeline.
pub(super) struct Retrier {
    feed: Feed,
}

/// A partition that is being retried.
#[derive(Debug, PartialEq, Eq)]
struct RetriedPartition {
    partition: Partition,
    /// Its state includes all events up to this position, inclusive.
    through: Position,
}

impl Retrier {
    /// Opens the source at the partition that lags most. Returns `None` if none is to be retried.
    pub(super) async fn start(
        proposer: &Proposer,
        pipeline: &Pipeline,
    ) -> Result<Option<Retrier>, Interruption> {
        let retried = retried_partitions(
            &pipeline.failed_partitions,
            proposer.projection().definition,
        );
        let Some(earliest) = retried.iter().map(|retried| retried.through).min() else {
            return Ok(None);
        };
        let feed = Feed::open(
            proposer.projections(),
            &pipeline.definition,
            earliest,
            Kind::Projection,
        )
        .await?;
        Ok(Some(Retrier { feed }))
    }

    /// Takes one turn. Returns [`Turn::CaughtUp`] once every partition has caught up or failed again.
    pub(super) async fn advance(
        &mut self,
        proposer: &mut Proposer,
        pipeline: &mut Pipeline,
    ) -> Result<Turn, Interruption> {
        // The other partitions are folded by the same task, and must not wait for the budget.
        let checkpoint = proposer.projection().live.checkpoint.position;
        if self.feed.is_throttled(checkpoint) {
            tokio::time::sleep(THROTTLED_INTERVAL).await;
            return Ok(Turn::MoreWork);
        }
        self.fold_batch(proposer, pipeline).await?;

        // Near the checkpoint, finish within this turn. Otherwise the other partitions would move the
        // checkpoint between turns, and always stay slightly ahead.
        let is_near_checkpoint = self.feed.is_drained();
        loop {
            let definition = proposer.projection().definition;
            if retried_partitions(&pipeline.failed_partitions, definition).is_empty() {
                return Ok(Turn::CaughtUp);
            }
            if !is_near_checkpoint {
                return Ok(Turn::MoreWork);
            }
            self.fold_batch(proposer, pipeline).await?;
        }
    }

    /// Folds the next batch for the retried partitions, and commits their progress.
    async fn fold_batch(
        &mut self,
        proposer: &mut Proposer,
        pipeline: &mut Pipeline,
    ) -> Result<(), Interruption> {
        let checkpoint = proposer.projection().live.checkpoint.position;
        let retried = retried_partitions(
            &pipeline.failed_partitions,
            proposer.projection().definition,
        );

        // Read up to the checkpoint. Later events are left to the pipeline's own feed.
        let filled = self.feed.fill(checkpoint).await;
        filled.map_err(|failure| Interruption::from_read_error(pipeline.generation, failure))?;
        let record_progress = |step: &mut Step, through: Position| {
            step.first_missing = self.feed.first_missing(through);
            step.failures = progress_of(&retried, through, checkpoint);
        };

        // A page without events still moves the partitions forward.
        if self.feed.pending().is_empty() {
            let mut step = proposer.empty_step(pipeline.generation);
            record_progress(&mut step, self.feed.position());
            return pipeline.commit(proposer, step).await;
        }

        // Fold only for the retried partitions, and for each only the events that it lacks.
        let mut only = Only::default();
        for RetriedPartition { partition, through } in &retried {
            only.after
                .insert(partition.as_str().to_owned(), through.get());
        }
        let options = Fold {
            only: Some(only),
            ..Fold::default()
        };
        let outcome = pipeline
            .fold_and_commit(
                proposer,
                Some(&self.feed),
                usize::MAX,
                &options,
                record_progress,
            )
            .await?;

        let consumed = match outcome {
            BatchOutcome::Done(events) => events,
            BatchOutcome::EventFailed(failure) => {
                self.handle_failed_event(proposer, pipeline, &failure)
                    .await?;
                1
            }
        };
        self.feed.consume(consumed);
        Ok(())
    }

    /// Handles the failure of the first pending event: either its partition fails again, or the event is
    /// omitted. If the script cannot determine the partition, this applies to all that could be meant.
    async fn handle_failed_event(
        &self,
        proposer: &mut Proposer,
        pipeline: &mut Pipeline,
        failure: &EventFailure,
    ) -> Result<(), Interruption> {
        let reason = Reason::new(&failure.reason);
        let event = &self.feed.pending()[0];
        let before_event = self.feed.position();
        let event_partition = pipeline.partition_of(event).await?;

        // An event without a known partition would stop every retried partition, so it may be rejected.
        let is_rejected =
            event_partition.is_none() && pipeline.should_reject(proposer, event, failure);
        let disposal = if is_rejected {
            Disposal::Rejected
        } else if pipeline.folder.source().on_error() == OnError::Skip {
            Disposal::Skipped
        } else {
            Disposal::Stopped
        };

        // Write a dead letter in every case.
        let mut step = proposer.empty_step(pipeline.generation);
        step.notes.extend(failures::dead_letter(
            proposer.projection(),
            &mut pipeline.ledger,
            event,
            event_partition.as_ref().map(Partition::as_str),
            &reason,
            disposal,
        ));
        if is_rejected {
            step.first_missing = Some(Position::new(event.position));
        }

        let definition = proposer.projection().definition;
        let is_omitted = disposal != Disposal::Stopped;
        let new_entry = if is_omitted {
            // The retry continues after the event. A partition without `failed_with` is still being retried.
            FailedPartition {
                through: before_event.next(),
                reason,
                failed_with: None,
            }
        } else {
            // The retry ends before the event, until somebody requests another or changes the definition.
            FailedPartition {
                through: before_event,
                reason,
                failed_with: Some(definition),
            }
        };
        for retried in retried_partitions(&pipeline.failed_partitions, definition) {
            let lacks_event = retried.through <= before_event;
            let may_own_event = match &event_partition {
                Some(partition) => *partition == retried.partition,
                None => true,
            };
            if lacks_event && may_own_event {
                step.failures
                    .push((retried.partition, Some(new_entry.clone())));
            }
        }
        pipeline.commit(proposer, step).await
    }
}

/// Writes a dead letter for each event that an operator has skipped in a partition. Without it, a query for past
/// states could not distinguish a skip from a retry that has succeeded.
pub(super) async fn record_skips(
    proposer: &mut Proposer,
    pipeline: &mut Pipeline,
) -> Result<(), Interruption> {
    let reason = Reason::new(failures::SKIPPED_BY_OPERATOR);
    let mut step = proposer.empty_step(pipeline.generation);
    for (partition, failure) in pipeline.failed_partitions.clone() {
        let Some(position) = failures::pending_skip(&failure) else {
            continue;
        };
        let store = proposer.store().clone();
        let record = blocking(move || Ok::<_, Failure>(store.stored_record(position)?)).await?;

        // An event that no longer exists is never folded again.
        if let Some(record) = record.filter(|record| !record.is_reclaimed()) {
            step.notes.extend(failures::dead_letter(
                proposer.projection(),
                &mut pipeline.ledger,
                &source::event(&record, EventKind::Recorded),
                Some(partition.as_str()),
                &reason,
                Disposal::Skipped,
            ));
        }
        let retried = FailedPartition {
            failed_with: None,
            ..failure
        };
        step.failures.push((partition, Some(retried)));
    }
    if step.failures.is_empty() {
        return Ok(());
    }
    pipeline.commit(proposer, step).await
}

/// Returns the failed partitions that are being retried: because a user requested it, or because they
/// failed with a definition other than the current one.
fn retried_partitions(failed: &FailedPartitions, definition: Revision) -> Vec<RetriedPartition> {
    let mut retried = Vec::new();
    for (partition, failure) in failed {
        if failure.is_retried(definition) {
            retried.push(RetriedPartition {
                partition: partition.clone(),
                through: failure.through,
            });
        }
    }
    retried
}

/// Returns the [`Step::failures`] for a retry that has folded everything up to `through`.
fn progress_of(
    retried: &[RetriedPartition],
    through: Position,
    checkpoint: Position,
) -> Vec<(Partition, Option<FailedPartition>)> {
    // At the checkpoint, a partition's entry is removed.
    let new_entry = if through < checkpoint {
        Some(FailedPartition {
            through,
            reason: Reason::new(""),
            failed_with: None,
        })
    } else {
        None
    };

    // A partition that failed at a later position must not move backwards.
    retried
        .iter()
        .filter(|retried| retried.through <= through)
        .map(|retried| (retried.partition.clone(), new_entry.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{failed_partition, partition};

    const CHECKPOINT: Position = Position::new(100);

    fn retried(name: &str, through: u64) -> RetriedPartition {
        RetriedPartition {
            partition: partition(name),
            through: Position::new(through),
        }
    }

    #[test]
    fn a_partition_is_retried_on_request_or_with_a_new_definition() {
        let old = Revision::FIRST;
        let current = old.next();
        let failed = FailedPartitions::from([
            (partition("a-requested"), failed_partition(10, None)),
            (partition("b-updated"), failed_partition(20, Some(old))),
            (partition("c-failed"), failed_partition(30, Some(current))),
        ]);
        assert_eq!(
            retried_partitions(&failed, current),
            [retried("a-requested", 10), retried("b-updated", 20)]
        );
    }

    #[test]
    fn progress_never_moves_a_partition_backwards() {
        let partitions = [retried("early", 10), retried("late", 60)];
        assert_eq!(
            progress_of(&partitions, Position::new(50), CHECKPOINT),
            [(partition("early"), Some(failed_partition(50, None)))]
        );
    }

    #[test]
    fn partitions_that_reach_the_checkpoint_are_no_longer_failed() {
        let partitions = [retried("early", 10), retried("late", 60)];
        assert_eq!(
            progress_of(&partitions, CHECKPOINT, CHECKPOINT),
            [(partition("early"), None), (partition("late"), None)]
        );
    }
}
