//! The parked (dead-lettered) messages of a group: parking, replay and truncation.

use annals_core::filter::TooCostly;
use annals_core::group::{Message, Origin, Park};
use annals_log::{Failure, blocking};

use super::{Completion, Runner, TICK, delay_on_error};
use crate::backlog::Backlog;
use crate::journal::{self, Parking};
use crate::replay::{self, Replay, ReplayBatch, ReplayStep};
use crate::source::Loaded;

impl Runner {
    /// Starts to append a message to the parked stream, unless that is already in progress. The
    /// message stays in the group until the append has committed.
    pub(super) fn park(&mut self, park: Park) {
        let place = park.message.place;
        let Some(loaded) = self.loaded.get(&place).cloned() else {
            return;
        };
        if !self.parking.insert(place) {
            return;
        }
        let log = self.log.clone();
        let definition = self.definition.clone();
        let redactions = self.redactions;
        self.run_in_background(async move {
            let result =
                journal::park(&log, &definition, place, &loaded, &park.reason, redactions).await;

            // The runner retries immediately, and must process the redactions first.
            if !matches!(result, Ok(Parking::Committed)) {
                tokio::time::sleep(TICK).await;
            }
            Completion::Park { park, result }
        });
    }

    /// Parks an event on which the group's filter is too costly to evaluate. There is no caller to
    /// return that error to.
    pub(super) fn set_aside(&mut self, at: u64, loaded: Loaded, why: &TooCostly) {
        let message = Message {
            place: Origin::Source(at),
            id: loaded.id,
            key: loaded.key,
            retries: 0,
        };
        let Some(park) = self.group.set_aside(message, why.to_string()) else {
            return;
        };
        tracing::warn!(group = %self.definition.name, position = at, %why, "parking an event on which the filter cannot be evaluated");
        self.loaded_bytes += loaded.bytes;
        self.loaded.insert(message.place, loaded);
        self.park(park);
    }

    /// Handles the result of parking a message. A failure is retried.
    pub(super) fn finish_parking(&mut self, park: Park, written: Result<Parking, Failure>) {
        self.parking.remove(&park.message.place);
        match written {
            // This does nothing if the message was discarded meanwhile.
            Ok(Parking::Fenced) => {
                self.read_redactions();
                self.park(park);
            }
            Ok(Parking::Committed) => {
                self.group.parked(park.message.place);
                self.release_finished();
            }
            Err(failure) => {
                tracing::warn!(group = %self.definition.name, failure = failure.message(), "cannot park a message; retrying");
                self.park(park);
            }
        }
    }

    /// Starts the next step of a replay.
    pub(super) fn advance_replay(&mut self) {
        self.replay.take_if(|replay| replay.is_finished());
        let has_memory = self.has_memory();
        let Some(replay) = &mut self.replay else {
            return;
        };
        let room = if has_memory { self.group.room() } else { 0 };
        let batch = self.definition.settings.read_batch;
        let Some(step) = replay.step(room, batch, |before| self.group.has_replayed(before)) else {
            return;
        };
        let log = self.log.clone();
        let definition = self.definition.clone();
        let redactions = self.redactions;
        match step {
            ReplayStep::Read { from, end } => self.run_in_background(async move {
                let store = log.store().clone();
                let result = blocking(move || replay::read(&store, &definition, from, end)).await;
                let result = delay_on_error(result).await;
                Completion::ReplayRead { redactions, result }
            }),
            ReplayStep::Drop(end) => self.run_in_background(async move {
                let result = journal::drop_parked(&log, &definition, end).await;
                let result = delay_on_error(result).await;
                Completion::ReplayDrop { end, result }
            }),
        }
    }

    /// Queues the parked messages that were read for a replay.
    pub(super) fn finish_replay_read(&mut self, read: Result<ReplayBatch, Failure>) {
        match read {
            Ok(batch) => {
                if let Some(replay) = &mut self.replay {
                    replay.read_to(batch.end);
                }
                for (at, loaded) in batch.messages {
                    self.enqueue(Origin::Parked(at), loaded);
                }
            }
            Err(failure) => {
                tracing::warn!(group = %self.definition.name, failure = failure.message(), "cannot read parked messages; retrying");
                if let Some(replay) = &mut self.replay {
                    replay.end_step();
                }
            }
        }
    }

    /// Handles the result of removing the replayed messages before `end` from the parked stream.
    pub(super) fn finish_replay_round(&mut self, end: u64, removed: &Result<(), Failure>) {
        let Some(replay) = &mut self.replay else {
            return;
        };
        if removed.is_ok() {
            replay.removed_before(end);
        }
        replay.end_step();
    }

    /// Replays the parked messages before a revision, or all of them. Messages of a replay in
    /// progress are not delivered twice.
    pub(super) async fn start_replay(&mut self, before: Option<u64>) -> Result<(), Failure> {
        let (first, end) = self.parked().await?;
        let end = before.map_or(end, |before| before.min(end));
        match &mut self.replay {
            Some(replay) => replay.extend_to(end),
            None => self.replay = Replay::begin(first, end),
        }
        Ok(())
    }

    /// Drops the parked messages before a revision, or all, and returns their number.
    ///
    /// Fails during a replay. Only the oldest messages can be dropped, and those belong to the
    /// replay: they would still be delivered, but no longer be stored if the leader failed.
    pub(super) async fn truncate(&mut self, before: Option<u64>) -> Result<u64, Failure> {
        let (first, end) = self.parked().await?;
        let end = before.map_or(end, |before| before.min(end));
        if first >= end {
            return Ok(0);
        }
        if let Some(replay) = &self.replay
            && !replay.is_finished()
        {
            let why = "nothing was dropped, because parked events are being retried; wait until a \
                consumer has processed them, or end the retry with `annals work cancel` and then \
                `annals work retry`, which leaves them parked";
            return Err(Failure::GroupFailed {
                name: self.definition.name.clone(),
                why: why.to_owned(),
            });
        }
        let backlog = self.read_backlog().await?;
        journal::drop_parked(&self.log, &self.definition, end).await?;
        Ok(backlog.gaps.messages_in(first..end))
    }

    async fn parked(&mut self) -> Result<(u64, u64), Failure> {
        let store = self.log.store().clone();
        let definition = self.definition.clone();
        blocking(move || journal::parked(&store, &definition)).await
    }

    /// Returns how many of the stored parked messages are not part of a replay.
    pub(super) fn parked_outside_replay(&self, backlog: &Backlog) -> u64 {
        let replayed = match &self.replay {
            Some(replay) => backlog.gaps.messages_in(replay.revisions()),
            None => 0,
        };
        backlog.parked.saturating_sub(replayed)
    }
}
