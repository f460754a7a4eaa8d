//! Builds a second generation, and switches to it once it has caught up with the live one.
//!
//! A rebuild emits nothing. It never overtakes the live generation, which has emitted for everything up
//! to its own position. The live generation gets no turn during the final batches, so that both reach
//! the same checkpoint. If events of its source are missing, the rebuild keeps following the live
//! generation until an operator confirms the switch.

use std::num::NonZero;
use std::time::Duration;

use annals_core::projection::{Change, Rebuild};
use tokio::time::Instant;

use super::pipeline::Pipeline;
use super::proposer::Proposer;
use super::{Interruption, Turn};
use crate::feed::THROTTLED_INTERVAL;

/// The number of batches into which a rate limit divides one second.
const BATCHES_PER_SECOND: u32 = 10;

/// The interval between the turns of a rebuild that has caught up and awaits confirmation.
const UNCONFIRMED_INTERVAL: Duration = Duration::from_secs(1);

/// The runner's state for a rebuild.
pub(super) struct Rebuilder {
    pipeline: Pipeline,
    next_turn: Instant,
}

impl Rebuilder {
    /// Resumes the projection's rebuild at its checkpoint. Returns `None` if no rebuild is running.
    pub(super) async fn start(proposer: &Proposer) -> Result<Option<Rebuilder>, Interruption> {
        let Some(rebuild) = proposer.projection().running_rebuild() else {
            return Ok(None);
        };
        let pipeline =
            Pipeline::start(proposer, rebuild.generation.number, rebuild.definition).await?;
        Ok(Some(Rebuilder {
            pipeline,
            next_turn: Instant::now(),
        }))
    }

    /// Returns the earliest time for the next turn.
    pub(super) fn next_turn(&self) -> Instant {
        self.next_turn
    }

    /// Takes a turn if one is due. `live` is `None` while the live generation is faulted.
    pub(super) async fn advance(
        &mut self,
        proposer: &mut Proposer,
        live: Option<&mut Pipeline>,
    ) -> Result<Turn, Interruption> {
        let now = Instant::now();
        if now < self.next_turn {
            return Ok(Turn::MoreWork);
        }

        // Fold one batch, within the rate limit and no further than the live generation.
        let live_position = match &live {
            Some(live) => live.feed.position(),
            None => proposer.projection().live.checkpoint.position,
        };
        if self.pipeline.feed.is_throttled(live_position) {
            // The live generation runs in the same task, and must not wait for the budget.
            self.next_turn = now + THROTTLED_INTERVAL;
            return Ok(Turn::MoreWork);
        }
        let rate_limit = RateLimit::new(self.pipeline.definition.rebuild_rate);
        let events_max = rate_limit.batch_size();
        let events = self
            .pipeline
            .advance(proposer, live_position, events_max)
            .await?;
        self.next_turn = now + rate_limit.time_for(events);

        // The rebuild can be ahead after a restart, because the live feed resumes at its checkpoint and
        // reads unselected events again.
        let is_ahead = live.is_some() && self.pipeline.feed.position() > live_position;
        if !self.pipeline.feed.is_drained() || is_ahead {
            return Ok(Turn::MoreWork);
        }

        // Close the remaining distance within this turn, while the live generation cannot move.
        while self.pipeline.feed.position() < live_position {
            self.pipeline
                .advance(proposer, live_position, usize::MAX)
                .await?;
        }
        self.pipeline.checkpoint(proposer).await?;

        let rebuild = proposer.projection().rebuild.as_ref();
        if rebuild.is_some_and(Rebuild::needs_confirmation) {
            self.next_turn = Instant::now() + UNCONFIRMED_INTERVAL;
            return Ok(Turn::CaughtUp);
        }

        // The log accepts the switch only if both generations have the same checkpoint.
        if let Some(live) = live {
            live.checkpoint(proposer).await?;
        }
        let switch = Change::Switch {
            name: proposer.projection().name.clone(),
            version: proposer.projection().version,
        };
        Err(proposer.change(switch).await)
    }
}

/// The limit on the throughput of a rebuild.
#[derive(Clone, Copy)]
struct RateLimit {
    /// At least 1.
    events_per_second: u32,
}

impl RateLimit {
    /// `None` means no limit.
    fn new(events_per_second: Option<NonZero<u32>>) -> RateLimit {
        RateLimit {
            events_per_second: events_per_second.map_or(u32::MAX, NonZero::get),
        }
    }

    /// Returns the maximum number of events in a batch, which is at least 1.
    fn batch_size(self) -> usize {
        self.events_per_second.div_ceil(BATCHES_PER_SECOND) as usize
    }

    /// Returns the time from the start of a batch with this many events to the start of the next one.
    fn time_for(self, events: usize) -> Duration {
        Duration::from_secs(events as u64) / self.events_per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_limit_is_spread_over_each_second() {
        let limit = RateLimit::new(NonZero::new(500));
        assert_eq!(limit.batch_size(), 50);
        assert_eq!(limit.time_for(50), Duration::from_millis(100));
        assert_eq!(limit.time_for(0), Duration::ZERO);
    }

    #[test]
    fn the_lowest_rate_limit_still_makes_progress() {
        let limit = RateLimit::new(NonZero::new(1));
        assert_eq!(limit.batch_size(), 1);
        assert_eq!(limit.time_for(1), Duration::from_secs(1));
    }

    #[test]
    fn a_rebuild_without_a_limit_does_not_wait() {
        let limit = RateLimit::new(None);
        assert!(limit.batch_size() > 1_000_000);
        assert!(limit.time_for(4_000) < Duration::from_micros(1));
    }
}
