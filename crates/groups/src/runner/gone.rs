//! Discarding the messages whose events are gone (see [`crate::visibility`]).
//!
//! A *sweep* discards waiting messages, so that the lag and the checkpoint follow without a consumer. It may
//! miss one, which the check before sending then finds. It leaves messages in flight alone: discarding one
//! would free its slot, and let the next message of its key overtake it.

use annals_background::{Kind, Task};
use annals_core::group::{ConsumerId, Origin};
use annals_log::{Failure, blocking};
use annals_reading::ResolvedEvent;
use annals_store::{Record, Store};

use super::{Completion, Runner};
use crate::visibility::{RemovalMark, Visibility, hideable, is_known_to_be_shown};

impl Runner {
    /// Discards a message that was assigned to a consumer and was not sent, unless it was reassigned.
    pub(super) fn discard_unsent(&mut self, consumer: ConsumerId, place: Origin) {
        if self.group.in_flight_at(place) == Some(consumer) {
            self.group.discard(place);
            self.release_finished();
        }
    }

    /// Starts a sweep if a waiting message may be gone, unless one is in progress.
    pub(super) fn start_sweep(&mut self) {
        let removals = RemovalMark::current(self.log.store());
        if self.sweeping || (removals == self.swept_at && !self.may_have_hidden_events()) {
            return;
        }
        let stored_at = std::mem::replace(&mut self.swept_at, removals);
        let mut messages = Vec::new();
        for (place, loaded) in &self.loaded {
            if self.group.is_waiting(*place) {
                messages.push((*place, loaded.event.clone()));
            }
        }
        if messages.is_empty() {
            return;
        }

        // A sweep serves the statistics, so it takes turns with the counts of unread events.
        self.sweeping = true;
        let is_of_log = self.definition.name.is_all();
        let log = self.log.clone();
        let counter = self.counter.clone();
        self.run_in_background(async move {
            let task = Task::new(log.background(), Kind::Group, "");
            let permit = task.admit().await;
            let step = move || permit.run(|| sweep(log.store(), is_of_log, messages, stored_at));
            Completion::Sweep(counter.in_turn(blocking(step)).await)
        });
    }

    /// A stream hides its oldest events first, so the first unfinished one decides.
    fn may_have_hidden_events(&self) -> bool {
        let first = self.group.first_unfinished();
        let Some(loaded) = first.and_then(|at| self.loaded.get(&Origin::Source(at))) else {
            return false;
        };
        hideable(&loaded.event, self.definition.name.is_all())
            .is_some_and(|record| !is_known_to_be_shown(self.log.store(), record))
    }

    /// Discards the messages that a sweep has found to be gone, if they are still waiting.
    pub(super) fn finish_sweep(&mut self, gone: Result<Vec<Origin>, Failure>) {
        self.sweeping = false;

        // After an error, the messages only continue to count as lag.
        for place in gone.unwrap_or_default() {
            if self.group.is_waiting(place) {
                self.group.discard(place);
            }
        }
        self.release_finished();
    }
}

/// Returns the places of the messages that are gone. Blocking.
fn sweep(
    store: &Store,
    is_of_log: bool,
    messages: Vec<(Origin, ResolvedEvent<Record>)>,
    stored_at: RemovalMark,
) -> Result<Vec<Origin>, Failure> {
    let mut visibility = Visibility::new(store, is_of_log);
    let mut gone = Vec::new();
    for (place, event) in messages {
        if visibility.is_gone(&event, stored_at)? {
            gone.push(place);
        }
    }
    Ok(gone)
}
