//! The statistics of a group, for metrics and info requests.

use std::time::Duration;

use annals_core::group::Origin;
use annals_log::{Failure, blocking};

use super::{Completion, Runner};
use crate::backlog::Backlog;
use crate::handle::Info;
use crate::stats::GroupStats;

impl Runner {
    /// Publishes the progress of the group, and starts to refresh the backlog statistics.
    pub(super) fn publish(&mut self) {
        let (waiting, _, in_flight) = self.group.sizes();

        // Consumer lag, in events and in time.
        let source_end = self.backlog.known.map_or(0, |last| last + 1);
        let finished_end = self.group.finished_to().map_or(0, |last| last + 1);
        let first_unfinished = self
            .group
            .first_unfinished()
            .and_then(|at| self.loaded.get(&Origin::Source(at)));
        let lag = match first_unfinished {
            Some(loaded) => self.log.store().age(loaded.event.original().created()),
            None => Duration::ZERO,
        };

        self.stats.send_replace(GroupStats {
            lag_events: source_end.saturating_sub(finished_end),
            lag,
            waiting,
            in_flight,
            parked: self.parked_outside_replay(&self.backlog),
            oldest_parked: self.backlog.oldest_parked,
            consumers: self.consumers.len(),
            known: self.backlog.known,
            checkpoint: self.checkpoint_at(),
            counts: self.group.counts(),
        });

        if !self.reading_backlog {
            self.reading_backlog = true;
            let backlog = self.read_backlog();
            self.run_in_background(async move { Completion::Backlog(backlog.await) });
        }
    }

    pub(super) async fn info(&mut self) -> Info {
        let (waiting, retried, in_flight) = self.group.sizes();
        let backlog = self.read_backlog().await;
        let backlog = backlog.unwrap_or_else(|_| self.backlog.clone());
        Info {
            definition: self.definition.clone(),
            halt: None,
            stuck: self.feed.is_stuck(),
            live: self.feed.is_live(),
            replaying: self.replay.is_some(),
            withholds: self.group.withheld() > 0,
            delivered: self.group.counts().delivered,
            per_second: self.rate.per_second(),
            in_last: self.rate.in_last(),
            checkpoint: self.checkpoint_at(),
            known: backlog.known,
            waiting,
            retried,
            in_flight,
            parked: self.parked_outside_replay(&backlog),
            consumers: self.consumers.report(&self.group),
        }
    }

    fn read_backlog(&self) -> impl Future<Output = Result<Backlog, Failure>> + Send + use<> {
        let store = self.log.store().clone();
        let definition = self.definition.clone();
        let gaps = self.backlog.gaps.clone();
        blocking(move || Backlog::read(&store, &definition, gaps))
    }

    fn checkpoint_at(&self) -> Option<u64> {
        if self.has_checkpoint {
            self.group.checkpointed_at()
        } else {
            None
        }
    }
}
