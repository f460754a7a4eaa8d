//! The work on the live generation, whose states clients read.
//!
//! Besides folding new events, this retries failed partitions, keeps the result streams up to date,
//! completes one-time projections, and hands inline projections over to `apply`.

use annals_core::projection::{Ending, Mode, Step, inline};
use annals_core::{Position, Revision};
use annals_log::{Failure, blocking};

use super::pipeline::Pipeline;
use super::proposer::Proposer;
use super::retry::{self, Retrier};
use super::{Interruption, Turn};
use crate::feed::NO_END;
use crate::results::{self, ResultCursor};

/// The runner's state for the live generation.
pub(super) struct LiveGeneration {
    pipeline: Pipeline,
    /// `None` if no failed partition is being retried.
    retrier: Option<Retrier>,
    /// Where the comparison of states with result streams continues.
    result_cursor: ResultCursor,
    /// The last position to fold, inclusive. [`NO_END`] for a continuous projection.
    end: Position,
}

impl LiveGeneration {
    /// Resumes the live generation at its checkpoint.
    pub(super) async fn start(proposer: &mut Proposer) -> Result<LiveGeneration, Interruption> {
        let projection = proposer.projection().clone();
        let mut pipeline =
            Pipeline::start(proposer, projection.live.number, projection.definition).await?;

        // Results from before a reset must be gone before new ones are written.
        let was_reset = projection.epoch > 0;
        if was_reset && pipeline.folder.source().produces_results {
            truncate_results(proposer, &mut pipeline).await?;
        }

        let end = end_position(proposer).await?;
        retry::record_skips(proposer, &mut pipeline).await?;
        let retrier = Retrier::start(proposer, &pipeline).await?;
        Ok(LiveGeneration {
            pipeline,
            retrier,
            result_cursor: ResultCursor::Views(None),
            end,
        })
    }

    pub(super) fn pipeline_mut(&mut self) -> &mut Pipeline {
        &mut self.pipeline
    }

    /// Takes one turn. After [`Turn::CaughtUp`] there is nothing to do until another event arrives.
    pub(super) async fn advance(&mut self, proposer: &mut Proposer) -> Result<Turn, Interruption> {
        // Fold a batch of new events. If an updated script emits or has a shared state, the order across
        // partitions matters, so new events wait until the retried ones are done.
        let order_matters = proposer.projection().emits || self.pipeline.folder.source().bi_state;
        let waits_for_retry = self.retrier.is_some() && order_matters;
        if !waits_for_retry {
            self.pipeline
                .advance(proposer, self.end, usize::MAX)
                .await?;
            let turn = if self.pipeline.feed.is_drained() {
                Turn::CaughtUp
            } else {
                Turn::MoreWork
            };
            proposer.end_turn(turn);
        }

        // Fold a batch for the partitions that are being retried.
        if let Some(retrier) = &mut self.retrier {
            let turn = retrier.advance(proposer, &mut self.pipeline).await?;
            proposer.end_turn(turn);
            if turn == Turn::CaughtUp {
                self.retrier = None;
            }
        }

        // Update a page of result streams, if an earlier generation wrote them.
        if self.are_results_due(proposer) {
            self.write_results(proposer).await?;
            proposer.end_turn(Turn::MoreWork);
            return Ok(Turn::MoreWork);
        }
        if self.retrier.is_some() || !self.pipeline.feed.is_drained() {
            return Ok(Turn::MoreWork);
        }

        // Everything is folded. A projection with an end is complete once it has reached that.
        if self.pipeline.feed.position() >= self.end {
            self.pipeline.checkpoint(proposer).await?;
            let generation = self.pipeline.generation;
            return Err(proposer.end(generation, Ending::Completed).await);
        }
        self.attach_if_inline(proposer).await
    }

    /// Returns true if the result streams may be stale, and the states have caught up far enough to
    /// replace them.
    fn are_results_due(&self, proposer: &Proposer) -> bool {
        let live = &proposer.projection().live;
        live.results_due
            && self.pipeline.folder.source().produces_results
            && self.pipeline.feed.position() >= live.quiet_through
    }

    /// Compares one page of states with their result streams, and writes the results that differ.
    async fn write_results(&mut self, proposer: &mut Proposer) -> Result<(), Interruption> {
        let store = proposer.store().clone();
        let projection = proposer.projection().clone();
        let source = self.pipeline.folder.source().clone();
        let cursor = self.result_cursor.clone();
        let (step, next_cursor) =
            blocking(move || results::compare(&store, &projection, &source, cursor)).await?;

        if step.completes_results || !step.results.is_empty() {
            self.pipeline.commit(proposer, step).await?;
        }
        self.result_cursor = next_cursor;
        Ok(())
    }

    /// Hands an inline projection that has caught up over to `apply`, which folds it from then on.
    async fn attach_if_inline(&mut self, proposer: &mut Proposer) -> Result<Turn, Interruption> {
        let Some(operations) = self.pipeline.folder.inline().cloned() else {
            return Ok(Turn::CaughtUp);
        };
        if proposer.projection().rebuild.is_some() {
            return Ok(Turn::CaughtUp);
        }
        let attached = proposer.store().projections().inline().len();
        if attached >= inline::PROJECTIONS_MAX {
            return Err(self.pipeline.fault(format!(
                "the limit of {} inline projections is reached",
                inline::PROJECTIONS_MAX
            )));
        }

        let step = Step {
            through: self.pipeline.feed.position(),
            attach: Some(operations),
            ..proposer.empty_step(self.pipeline.generation)
        };
        self.pipeline.commit(proposer, step).await?;
        if proposer.projection().inline.is_some() {
            return Err(Interruption::Changed);
        }
        // `apply` could not take over yet, and treated the step as an ordinary one.
        Ok(Turn::MoreWork)
    }
}

/// Returns the last position that the projection folds. One-time and transient projections end at the
/// event that defined them.
async fn end_position(proposer: &Proposer) -> Result<Position, Failure> {
    let projection = proposer.projection();
    if projection.mode == Mode::Continuous {
        return Ok(NO_END);
    }
    let store = proposer.store().clone();
    let definitions = projection.name.definitions();
    let revision = projection.definition;
    let record = blocking(move || store.record_at(&definitions, revision)).await?;
    Ok(record.ok_or(Failure::Broken)?.position())
}

/// Truncates the result streams that still contain results from before a reset.
async fn truncate_results(
    proposer: &mut Proposer,
    pipeline: &mut Pipeline,
) -> Result<(), Interruption> {
    let mut next_page = Some(Revision::FIRST);
    while let Some(from) = next_page {
        let store = proposer.store().clone();
        let projection = proposer.projection().clone();
        let source = pipeline.folder.source().clone();
        let (step, following) =
            blocking(move || results::truncate(&store, &projection, &source, from)).await?;
        if !step.truncated.is_empty() {
            pipeline.commit(proposer, step).await?;
        }
        next_page = following;
    }
    Ok(())
}
