//! Fires timers ([`annals_core::timer`]).
//!
//! A leader task walks through the store's index of timers in the order of their times (`queue`). For each one that
//! is due and still pending, it proposes one ordinary append (`firing`).
//!
//! # Invariants
//! - A timer fires at most once, because that append expects the revision of the event that has set it. This also
//!   settles a race with a cancellation, with a redaction or with another leader.
//! - A timer is never lost, because the checkpoint passes only timers that have ended, and none that may still be set.
//! - No timer fires before its time, by the clock of the log.
//! - The timers that one account has set on one stream fire in the order of their times.
//! - The timers of other accounts pass the backlog of an account.
//! - The memory of the task does not depend on the number of timers.

#![forbid(unsafe_code)]

mod firing;
mod queue;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::{Kind, Permit, Task};
use annals_core::Timestamp;
use annals_log::resumable::{Work, WorkKind};
use annals_log::{Author, Component, Failure, Log, blocking};
use annals_raft::{LeaderTask, Leadership, Pipeline, Role, Route, Ticket};
use futures::future::join_all;
use parking_lot::Mutex;

use self::firing::{Attempt, Firing};
use self::queue::Queue;

/// The longest time to wait for one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest sleep while a timer is waiting. The clock of the log can step, and imported timers can be released.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Returns the name under which operators suspend and resume the firing of all timers.
pub fn work() -> Work {
    Work::new(WorkKind::Timers, "all")
}

/// The timers of a cluster, as one node fires them.
pub struct Timers {
    log: Arc<Log>,
    /// The time of the earliest timer that this node was about to fire when it last led.
    next_due: Mutex<Option<Timestamp>>,
}

impl Timers {
    /// Creates the handle. No timer fires until [`Timers::run`] is polled.
    pub fn new(log: Arc<Log>) -> Timers {
        Timers {
            log,
            next_due: Mutex::new(None),
        }
    }

    /// Returns for how long the earliest timer has been due without firing. Zero on a follower.
    pub fn lag(&self) -> Duration {
        let next_due = *self.next_due.lock();
        match next_due {
            Some(due) if self.log.status().role == Role::Leader => {
                self.log.store().now().since(due)
            }
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Fires timers whenever this node leads. Returns when the process stops.
    pub async fn run(self: Arc<Self>) {
        let task = LeaderTask {
            name: "timers",
            stop: self.log.stopping().clone(),
            // A drained node that still leads continues: there may be no other node.
            drained: None,
        };
        let timers = &*self;
        let lead = |leadership: Leadership| async move {
            let result = leadership.stop.run_until_cancelled(timers.lead()).await;
            match result {
                Some(failure) => Err(failure),
                None => Ok(()),
            }
        };
        task.run(self.log.watch_status(), lead).await;
    }

    /// Fires timers unless that work is halted. Returns only with a failure.
    async fn lead(&self) -> Failure {
        let work = work();
        loop {
            match self.log.attempt(&work, self.fire_all(&work)).await {
                Ok(Err(failure)) => {
                    self.log.note_failure(&work, &failure);
                    return failure;
                }
                Err(halt) => tokio::select! {
                    _ = self.log.halt_changed(&work, Some(halt)) => {}
                    Err(failure) = self.track_lag() => return failure,
                },
            }
        }
    }

    /// Keeps [`Timers::lag`] current while the work is halted. It reads no event, because one may be the reason. So
    /// a timer counts even if it is cancelled meanwhile.
    async fn track_lag(&self) -> Result<Infallible, Failure> {
        let from = self.log.store().lowest_future_timer();
        let at_halt = *self.next_due.lock();
        loop {
            let store = self.log.store().clone();
            let first = blocking(move || store.timer_keys(from, 1)).await?.pop();
            *self.next_due.lock() = at_halt.into_iter().chain(first.map(|key| key.time)).min();
            tokio::time::sleep(SLEEP_MAX).await;
        }
    }

    async fn fire_all(&self, work: &Work) -> Result<Infallible, Failure> {
        let log = &self.log;
        let task = Task::new(log.background(), Kind::Timers, "");
        let mut new_timers = log.store().watch_timers();
        let store = log.store().clone();
        let mut queue = blocking(move || Queue::resume(&store)).await?;

        loop {
            // Find the timers that are due.
            new_timers.look();
            let permit = if queue.has_backlog() {
                task.admit().await
            } else {
                Permit::foreground()
            };
            let store = log.store().clone();
            let (advanced, page) = blocking(move || {
                let page = permit.run(|| queue.next_page(&store, store.now()));
                (queue, page)
            })
            .await;
            queue = advanced;
            let page = page?;
            *self.next_due.lock() = page.next_due.into_iter().chain(page.awaiting_import).min();

            // Propose them together, in the order of their times.
            let pipeline = Pipeline::default();
            let mut proposals = Vec::new();
            for firing in page.firings {
                proposals.push(self.propose(firing, pipeline.next_ticket()));
            }
            let has_proposed = !proposals.is_empty();
            for attempt in join_all(proposals).await {
                match attempt? {
                    Some(again) => queue.retry(again),
                    None => log.note_progress(work),
                }
            }

            drop(page.shares);

            if let Some(checkpoint) = queue.checkpoint_if_due() {
                let author = Author::Component(Component::Timers);
                let deadline = Instant::now() + COMMAND_TIMEOUT;
                log.propose(author, checkpoint, Route::LeaderOnly, deadline)
                    .await?;
            }
            if has_proposed {
                continue;
            }

            // Wait for the next timer, or for an earlier one to be set.
            let until_due = page.next_due.map(|due| due.since(log.store().now()));
            match until_due {
                Some(Duration::ZERO) => {}
                None if page.awaiting_import.is_none() && !page.awaits_clock => {
                    new_timers.changed().await
                }
                Some(_) | None => {
                    let sleep = until_due.unwrap_or(SLEEP_MAX).min(SLEEP_MAX);
                    let _ = tokio::time::timeout(sleep, new_timers.changed()).await;
                }
            }
        }
    }

    /// Proposes the append that ends a timer. Returns the next attempt if it was rejected.
    async fn propose(&self, firing: Firing, ticket: Ticket) -> Result<Option<Attempt>, Failure> {
        let author = Author::Timer {
            set_by: &firing.set_by,
            validated_at: firing.validated_at,
        };
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let route = Route::LeaderOnly;
        let result = self
            .log
            .propose_in_order(author, firing.command, route, deadline, &ticket)
            .await;
        let outcome = match result {
            // The gate would reject every attempt with this event.
            Err(Failure::Invalid { .. } | Failure::SchemaMismatch(_)) if !firing.is_skipped => {
                return Ok(Some(Attempt::after_invalid(firing.key)));
            }
            result => result?,
        };
        Ok(match outcome.into_append()? {
            Ok(_) => None,
            Err(rejection) => Some(Attempt::after(firing.key, &rejection)),
        })
    }
}
