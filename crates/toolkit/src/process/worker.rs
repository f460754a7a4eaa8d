//! The task behind a runner. After any error it restarts from the stored agenda.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::agenda::{Agenda, AgendaEvent, Timers};
use super::{Action, Input, Process, RunnerOptions};
use crate::backoff::{Backoff, with_retries};
use crate::repository::PAGE;
use crate::status::catch_panic;
use crate::{
    BoxError, Decider as _, Decoder, Envelope, Expected, Failure, NewEvent, Part, Position,
    Recorded, Repository, Status, Store, StoreError, SubscriptionItem, Time,
};

/// The interval at which timers are checked.
const TICK: Duration = Duration::from_millis(100);

/// The maximum time for which timers are held back while the runner catches up after a start.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The number of items without a step after which a checkpoint is written, so that a restart does
/// not read them again.
const CHECKPOINT_EVERY: u32 = 1_000;

/// The maximum timer delay. Times are stored with four-digit years.
const TIMER_MAX: Duration = Duration::from_secs(1_000 * 365 * 86_400);

type Executor<C> =
    Box<dyn Fn(String, C, Envelope) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

pub(super) struct Worker<P: Process, S> {
    store: S,
    options: RunnerOptions,
    execute: Executor<P::Command>,
    decoder: Decoder<P::Event>,
    step_type: String,
    timer_type: String,
    status: watch::Sender<Status>,
}

/// The reaction of an instance to one input.
#[derive(Default, Serialize, Deserialize)]
struct Step<P, C> {
    id: String,
    /// The position of the input.
    input: Position,
    state: P,
    timers: Timers,
    commands: C,
    /// The metadata for its commands. The step event does not carry it, because a step is not part
    /// of the business flow.
    metadata: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct DueTimer {
    id: String,
    name: String,
    at: Time,
}

/// The progress in the stored agenda, as far as it has been read. Other runners may be ahead of
/// this one.
struct StoredProgress {
    revision: u64,
    position: Position,
}

enum Cause<E> {
    Event(E),
    Timer(DueTimer),
}

impl<P: Process, S: Store> Worker<P, S> {
    pub(super) fn new(
        store: S,
        options: RunnerOptions,
        execute: Executor<P::Command>,
        status: watch::Sender<Status>,
    ) -> Self {
        let step_type = format!("es.Step.{}", P::NAME);
        let timer_type = format!("es.Timer.{}", P::NAME);
        Worker {
            store,
            options,
            execute,
            decoder: Decoder::new(P::upcasts()),
            step_type,
            timer_type,
            status,
        }
    }

    pub(super) async fn run(self) {
        let mut backoff = Backoff::long();
        loop {
            let Err(failure) = self.follow().await;
            failure.report(&self.status, &mut backoff).await;
        }
    }

    /// Follows the log from the agenda's checkpoint. Returns only on failure.
    async fn follow(&self) -> Result<Infallible, Failure> {
        // Subscribe to the inputs of the process, and to its own steps and timers.
        let (mut agenda, mut stored) = self.open().await.map_err(Failure::of)?;
        self.status
            .send_modify(|status| status.position = status.position.max(Some(agenda.position)));
        let mut types: Vec<&str> = self.decoder.types();
        types.extend([self.step_type.as_str(), self.timer_type.as_str()]);
        let mut subscription = self.store.follow(agenda.position, &types);

        // Hold timers back until the subscription is idle for the first time, because their events
        // may be in the log already.
        let first_tick_by = Instant::now() + CATCH_UP;
        let mut next_tick = first_tick_by;
        let mut has_ticked = false;
        let mut items_since_checkpoint = 0;
        loop {
            if Instant::now() >= next_tick {
                self.append_due_timers(&mut agenda)
                    .await
                    .map_err(Failure::of)?;
                next_tick = Instant::now() + TICK;
                has_ticked = true;
            }

            // Handle the next item, unless the next tick comes first.
            let Ok(item) = timeout_at(next_tick, subscription.next()).await else {
                continue;
            };
            let item = item.ok_or_else(|| Failure::of("the subscription has ended"))?;
            let item = item.map_err(Failure::of)?;
            let position = item.position();
            let timers = match &item {
                SubscriptionItem::Event(event) => catch_panic(self.handle(event, &mut stored))
                    .await
                    .map_err(|error| Failure::at(event, &error))?,
                SubscriptionItem::Checkpoint(_) => None,
            };

            // Checkpoint after each step, and periodically between steps. Skip the write if another
            // runner is known to have made it.
            items_since_checkpoint += 1;
            if timers.is_some() || items_since_checkpoint == CHECKPOINT_EVERY {
                let reached = AgendaEvent::Reached { position, timers };
                if stored.position < position {
                    self.write_checkpoint(&reached, Expected::Any)
                        .await
                        .map_err(Failure::of)?;
                }
                agenda.evolve(&reached);
                items_since_checkpoint = 0;
            }
            self.status.send_modify(|status| status.reach(position));

            // The runner is still catching up, so postpone the first tick.
            if !has_ticked {
                next_tick = first_tick_by.min(Instant::now() + TICK);
            }
        }
    }

    /// Loads the agenda. For a new process it creates one first, so that later runs agree on the
    /// start position.
    async fn open(&self) -> Result<(Agenda, StoredProgress), BoxError> {
        let first = AgendaEvent::Reached {
            position: self.options.after,
            timers: None,
        };
        self.write_checkpoint(&first, Expected::NoStream).await?;
        let agendas =
            Repository::<Agenda, _>::new(self.store.clone()).snapshots(CHECKPOINT_EVERY.into());
        let loaded = agendas.load(P::NAME).await?;
        let stream = Agenda::stream(P::NAME);
        let revision = loaded
            .revision
            .ok_or_else(|| format!("the events of {stream} are truncated, expired or deleted"))?;
        agendas.save_if_due(&stream, loaded.replayed);
        let stored = StoredProgress {
            revision,
            position: loaded.state.position,
        };
        Ok((loaded.state, stored))
    }

    /// True if any runner has recorded a step as done. A lagging runner must not repeat its
    /// commands long afterwards.
    async fn is_done(&self, step: Position, stored: &mut StoredProgress) -> Result<bool, BoxError> {
        let stream = Agenda::stream(P::NAME);
        while stored.position < step {
            let notes =
                with_retries(|| self.store.read(&stream, stored.revision + 1, PAGE)).await?;
            for note in &notes {
                if note.is_erased() {
                    stored.revision = note.revision;
                    continue;
                }
                let AgendaEvent::Reached { position, .. } =
                    Decoder::new(Agenda::upcasts()).decode(note)?;
                *stored = StoredProgress {
                    revision: note.revision,
                    position: position.max(stored.position),
                };
            }
            if notes.len() < PAGE {
                break;
            }
        }
        Ok(stored.position >= step)
    }

    /// Reacts to an input, or executes the commands of a step. For a step, returns the instance and
    /// its timers.
    async fn handle(
        &self,
        recorded: &Recorded,
        stored: &mut StoredProgress,
    ) -> Result<Option<(String, Timers)>, BoxError> {
        if recorded.event_type == self.step_type {
            let step: Step<IgnoredAny, Vec<P::Command>> = recorded.body()?;
            for (number, command) in (0_u32..).zip(step.commands) {
                if self.is_done(recorded.position, stored).await? {
                    break;
                }

                // The id is deterministic, so that the receiver can deduplicate a repeated command.
                let id = Uuid::new_v5(&recorded.id, &number.to_be_bytes());
                let envelope = Envelope {
                    metadata: step.metadata.clone(),
                    ..Envelope::once(id)
                };
                (self.execute)(step.id.clone(), command, envelope).await?;
            }
            return Ok(Some((step.id, step.timers)));
        }
        if recorded.event_type == self.timer_type {
            let timer: DueTimer = recorded.body()?;
            self.react(&timer.id.clone(), &Cause::Timer(timer), recorded)
                .await?;
        } else if P::selects(recorded) {
            let event = self.decoder.decode(recorded)?;
            if let Some(id) = P::id(&event, recorded) {
                self.react(&id, &Cause::Event(event), recorded).await?;
            }
        }
        Ok(None)
    }

    /// Appends the step for an input, unless it already exists.
    async fn react(
        &self,
        id: &str,
        cause: &Cause<P::Event>,
        recorded: &Recorded,
    ) -> Result<(), BoxError> {
        let stream = format!("process-{}@{id}", P::NAME);
        // After a conflict, the second attempt finds the step that another runner has written.
        for _ in 0..2 {
            // If the latest steps were erased, the instance continues from the step before them.
            let end = with_retries(|| self.store.end(&stream)).await?;
            let before = match &end.last {
                Some(last) => last.body()?,
                None => Step::default(),
            };
            let Some(step) = self.next_step(id, before, cause, recorded) else {
                return Ok(());
            };
            let event = NewEvent::json(&self.step_type, &step)?;

            // Verify that the step can be decoded. One that cannot would block the process permanently.
            annals_json::from_slice::<Step<P, Vec<P::Command>>>(&event.data)?;

            let expected = Expected::at(end.revision());
            if self.append(&stream, expected, event).await? {
                return Ok(());
            }
        }
        Err(
            format!("the last event of {stream} is hidden, or another writer is appending to it")
                .into(),
        )
    }

    /// Computes the step for an input. Returns `None` if the input was already handled, or is a
    /// timer that is no longer set.
    fn next_step(
        &self,
        id: &str,
        before: Step<P, IgnoredAny>,
        cause: &Cause<P::Event>,
        recorded: &Recorded,
    ) -> Option<Step<P, Vec<P::Command>>> {
        let Step {
            input: last_input,
            mut state,
            mut timers,
            metadata,
            ..
        } = before;
        if recorded.position <= last_input {
            return None;
        }
        let input = match cause {
            Cause::Event(event) => Input::Event(event),
            Cause::Timer(timer) => {
                // The timer may have been cancelled or rescheduled since its event was appended.
                let due_at = timers.remove(&timer.name);
                if due_at != Some(timer.at) {
                    return None;
                }
                Input::Timer(&timer.name)
            }
        };

        // Run the process, and collect its commands and timer changes.
        let mut commands = Vec::new();
        for action in state.react(input) {
            match action {
                Action::Do(command) => commands.push(command),
                Action::SetTimer { name, after } => {
                    let now = (self.options.clock)();
                    timers.insert(name, Time(now + after.min(TIMER_MAX)));
                }
                Action::SetTimerAt { name, at } => {
                    timers.insert(name, at);
                }
                Action::CancelTimer { name } => {
                    timers.remove(&name);
                }
            }
        }

        // The commands name the input as their cause.
        let envelope = Envelope {
            metadata,
            ..Envelope::default()
        };
        let metadata = envelope.caused_by(recorded).metadata;
        Some(Step {
            id: id.to_owned(),
            input: recorded.position,
            state,
            timers,
            commands,
            metadata,
        })
    }

    /// Appends an event for each timer that is due, earliest first. The stored agenda keeps a timer
    /// until its step is done, so it may fire twice. The duplicate is ignored.
    async fn append_due_timers(&self, agenda: &mut Agenda) -> Result<(), BoxError> {
        let now = Time((self.options.clock)());
        let mut due = Vec::new();
        for (id, timers) in &mut agenda.timers {
            for (name, at) in timers.extract_if(.., |_, at| *at <= now) {
                let id = id.clone();
                due.push(DueTimer { id, name, at });
            }
        }
        due.sort_by_key(|timer| timer.at);
        for timer in due {
            let stream = format!("timers-{}", P::NAME);
            let event = NewEvent::json(&self.timer_type, &timer)?;
            self.append(&stream, Expected::Any, event).await?;
        }
        Ok(())
    }

    async fn write_checkpoint(
        &self,
        event: &AgendaEvent,
        expected: Expected,
    ) -> Result<bool, BoxError> {
        let stream = Agenda::stream(P::NAME);
        let event = NewEvent::encode(event)?;
        Ok(self.append(&stream, expected, event).await?)
    }

    /// Appends one event. Returns false if another runner appended first.
    async fn append(
        &self,
        stream: &str,
        expected: Expected,
        event: NewEvent,
    ) -> Result<bool, StoreError> {
        let parts = [Part::new(stream, expected, vec![event])];
        match with_retries(|| self.store.append(&parts)).await {
            Err(StoreError::Conflict(_)) => Ok(false),
            result => result.map(|_| true),
        }
    }
}
