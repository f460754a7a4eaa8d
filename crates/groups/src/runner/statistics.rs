//! The statistics of a group, for metrics and info requests.

use std::time::Duration;

use annals_core::group::Origin;
use annals_log::{Failure, blocking};

use super::{Completion, Runner};
use crate::backlog::Backlog;
use crate::handle::Info;
use crate::stats::GroupStats;
use crate::unread::Unread;

impl Runner {
    /// Publishes the progress of the group, and starts to refresh the backlog statistics.
    pub(super) fn publish(&mut self) {
        let (waiting, _, in_flight) = self.group.sizes();

        // Consumer lag, in events and in time.
        let unread = self.count_unread();
        let places = self.loaded.keys();
        let unfinished = places.filter(|place| matches!(place, Origin::Source(_)));
        let lag_events = unfinished.count() as u64 + unread;
        let first_unfinished = self
            .group
            .first_unfinished()
            .and_then(|at| self.loaded.get(&Origin::Source(at)));
        let lag = match first_unfinished {
            Some(loaded) => self.log.store().age(loaded.event.original().created()),
            None => Duration::ZERO,
        };

        self.stats.send_replace(GroupStats {
            lag_events,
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

    /// Returns the number of unread events, or an upper bound. Starts the next step of their count.
    fn count_unread(&mut self) -> u64 {
        if self.feed.is_live() {
            self.unread = None;
            return 0;
        }

        let read_to = self.group.read_to();
        let upper_bound = Unread::not_counted(read_to, self.backlog.known);
        let unread = self.unread.unwrap_or(upper_bound);
        if !self.counting_unread {
            self.counting_unread = true;
            let log = self.log.clone();
            let counter = self.counter.clone();
            let count = unread.advance(log, counter, self.definition.clone(), read_to);
            self.run_in_background(async move { Completion::Unread(count.await) });
        }
        unread.events()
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

    pub(super) fn read_backlog(
        &self,
    ) -> impl Future<Output = Result<Backlog, Failure>> + Send + use<> {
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
