//! The task behind a projector. It has no state of its own: after any error it restarts from the
//! checkpoint.

use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use super::{ModelError, ReadModel, Target};
use crate::backoff::{Backoff, with_retries};
use crate::status::catch_panic;
use crate::{
    Decoder, Expected, Failure, NewEvent, Part, Position, Recorded, Status, Store, Subscription,
    SubscriptionItem,
};

/// The limits of one transaction: the number of subscription items, and the size at which no more
/// are added.
const BATCH_MAX: usize = 1_000;
const BATCH_BYTES: usize = 8 << 20;

/// The interval at which the checkpoint is moved over events of other types, or checked for a rebuild.
const IDLE: Duration = Duration::from_millis(500);

pub(super) enum Control {
    Rebuild,
    Skip(Position),
    Pause,
    Resume,
}

pub(super) struct Worker<S, T: Target, M: ReadModel<T>> {
    store: S,
    target: T,
    model: M,
    name: String,
    decoder: Decoder<M::Event>,
    status: watch::Sender<Status>,
}

#[derive(Serialize, Deserialize)]
struct Skipped {
    position: Position,
    error: String,
}

/// The outcome of one transaction.
enum Written {
    /// The checkpoint is at this position now.
    Through(Position),
    /// The checkpoint has moved backwards: the model is being rebuilt, or the database was
    /// restored.
    Rewound,
    /// The transaction failed, possibly because of one of its events.
    Failed(ModelError),
}

impl<S: Store, T: Target, M: ReadModel<T>> Worker<S, T, M> {
    pub(super) fn new(store: S, target: T, model: M, status: watch::Sender<Status>) -> Self {
        let name = status.borrow().name.clone();
        Worker {
            store,
            target,
            model,
            name,
            decoder: Decoder::new(M::upcasts()),
            status,
        }
    }

    pub(super) async fn run(
        self,
        mut requests: mpsc::Receiver<(Control, oneshot::Sender<Result<(), ModelError>>)>,
    ) {
        let mut backoff = Backoff::long();
        loop {
            let is_paused = self.status.borrow().paused;
            let project = async {
                let ended = if is_paused {
                    self.watch().await
                } else {
                    self.project().await
                };
                if let Err(failure) = ended {
                    failure.report(&self.status, &mut backoff).await;
                }
            };
            let request = tokio::select! {
                () = project => continue,
                request = requests.recv() => request,
            };
            let Some((control, reply)) = request else {
                return;
            };
            // The caller may have stopped waiting.
            let _ = reply.send(self.apply_control(control).await);
        }
    }

    async fn apply_control(&self, control: Control) -> Result<(), ModelError> {
        match control {
            Control::Pause => self.status.send_modify(|status| status.paused = true),
            Control::Resume => self.status.send_modify(|status| status.paused = false),
            Control::Rebuild => {
                let log = with_retries(|| self.store.log_id()).await?;
                self.status.send_modify(|status| {
                    status.position = None;
                    status.failure = None;
                });
                self.open(log, true).await?;
            }
            Control::Skip(position) => {
                // Only the event that is currently failing can be skipped.
                let failure = self.status.borrow().failure.clone();
                let error = match failure {
                    Some(failure) if failure.position == Some(position) => failure.error,
                    Some(_) | None => {
                        let name = &self.name;
                        return Err(format!("{name} is not failing at position {position}").into());
                    }
                };
                let event = NewEvent::json("es.Skipped", &Skipped { position, error })?;
                let parts = [Part::new(self.skips(), Expected::Any, vec![event])];
                with_retries(|| self.store.append(&parts)).await?;
            }
        }
        Ok(())
    }

    /// Returns the checkpoint. Resets the model first if it has none, or is to be rebuilt.
    /// `log` is the id of the store's log.
    async fn open(&self, log: Option<String>, rebuild: bool) -> Result<Position, ModelError> {
        // This call lets the target initialize itself.
        self.target.checkpoint(&self.name).await?;
        let (mut tx, stored) = self.target.begin(&self.name).await?;
        let kept = if rebuild { None } else { stored };

        // A checkpoint is meaningless in a different log.
        if let Some(log) = log
            && let Some(before) = T::replace_log(&mut tx, &self.name, &log).await?
            && before != log
            && kept.is_some()
        {
            self.status.send_modify(|status| status.position = None);
            return Err(format!(
                "the model was built from the log {before}, but this is {log}: connect to the original log, or rebuild the model"
            )
            .into());
        }
        if kept.is_none() {
            catch_panic(self.model.reset(&mut tx)).await?;
        }
        let checkpoint = kept.unwrap_or_default();
        self.target
            .commit(tx, &self.name, stored, checkpoint)
            .await?;
        self.status
            .send_modify(|status| status.position = Some(checkpoint));
        Ok(checkpoint)
    }

    /// Reads the checkpoint once. Other instances move it while this one is paused.
    async fn watch(&self) -> Result<(), Failure> {
        let checkpoint = self
            .target
            .checkpoint(&self.name)
            .await
            .map_err(Failure::of)?;
        self.status
            .send_modify(|status| status.position = checkpoint);
        tokio::time::sleep(IDLE).await;
        Ok(())
    }

    /// Follows the log until something fails, or the checkpoint goes back.
    async fn project(&self) -> Result<(), Failure> {
        let log = self.store.log_id().await.map_err(Failure::of)?;
        let mut stored = self.open(log, false).await.map_err(Failure::of)?;
        // Wait for the first item, so that an earlier failure is not cleared before the store
        // responds.
        let (first, rest) = self
            .store
            .follow(stored, &self.decoder.types())
            .into_future()
            .await;
        let mut subscription = stream::iter(first).chain(rest).boxed();
        let mut through = stored;
        let mut idle_at = Instant::now() + IDLE;
        loop {
            let events = Self::next_batch(&mut subscription, idle_at, &mut through).await?;
            if !events.is_empty() || Instant::now() >= idle_at {
                let Some(checkpoint) = self.write_all(&events, stored, through).await? else {
                    return Ok(());
                };
                stored = checkpoint;
                idle_at = Instant::now() + IDLE;
            }
            self.status
                .send_modify(|status| status.reach(through.max(stored)));
        }
    }

    /// Waits for one item until the deadline, then also takes those that are ready. Returns the
    /// selected events, and advances `through` to the last item.
    async fn next_batch(
        subscription: &mut Subscription,
        deadline: Instant,
        through: &mut Position,
    ) -> Result<Vec<Recorded>, Failure> {
        let mut events = Vec::new();
        let mut items = 0;
        let mut bytes = 0;
        let mut next = timeout_at(deadline, subscription.next()).await.ok();
        while let Some(item) = next.take() {
            let item = item
                .ok_or_else(|| Failure::of("the subscription has ended"))?
                .map_err(Failure::of)?;
            *through = item.position();
            items += 1;
            if let SubscriptionItem::Event(event) = item
                && M::selects(&event)
            {
                bytes += event.data.len() + event.metadata.len();
                events.push(event);
            }
            if items < BATCH_MAX && bytes < BATCH_BYTES {
                next = subscription.next().now_or_never();
            }
        }
        Ok(events)
    }

    /// Writes events, and returns the new checkpoint, or `None` if it has moved backwards. A
    /// failing batch is bisected until the failing event is isolated and all events before it are
    /// committed.
    async fn write_all(
        &self,
        mut events: &[Recorded],
        mut stored: Position,
        through: Position,
    ) -> Result<Option<Position>, Failure> {
        // There is nothing to write. Only check whether the model was rewound.
        if through <= stored {
            let checkpoint = self
                .target
                .checkpoint(&self.name)
                .await
                .map_err(Failure::of)?;
            return Ok(checkpoint.filter(|checkpoint| *checkpoint >= stored));
        }
        let mut size = events.len();
        while stored < through {
            let (batch, rest) = events.split_at(size.min(events.len()));

            // The last batch also moves the checkpoint past the trailing events of other types.
            let end = match batch.last() {
                Some(last) if !rest.is_empty() => last.position,
                Some(_) | None => through,
            };
            let written = self.write(batch, stored, end).await.map_err(Failure::of)?;
            match written {
                Written::Through(checkpoint) => {
                    stored = checkpoint;
                    events = rest;
                    self.status.send_modify(|status| status.reach(checkpoint));
                }
                Written::Rewound => return Ok(None),
                Written::Failed(error) => match batch {
                    // No event can have caused it.
                    [] => return Err(Failure::of(error)),
                    // The failing event is isolated. Continue only if an operator has skipped it.
                    [event] => {
                        if !self.is_skipped(event).await.map_err(Failure::of)? {
                            return Err(Failure::at(event, &error));
                        }
                        events = rest;
                        size = rest.len();
                    }
                    _ => size = batch.len() / 2,
                },
            }
        }
        Ok(Some(stored))
    }

    /// Runs one transaction. `events` are all selected events after `known` and up to `through`.
    async fn write(
        &self,
        events: &[Recorded],
        known: Position,
        through: Position,
    ) -> Result<Written, ModelError> {
        let (mut tx, stored) = self.target.begin(&self.name).await?;
        let Some(stored) = stored.filter(|stored| *stored >= known) else {
            return Ok(Written::Rewound);
        };
        let write = async {
            // Another instance may have applied some of the events already.
            let applied = events.partition_point(|event| event.position <= stored);
            let mut new = Vec::new();
            for event in &events[applied..] {
                new.push((self.decoder.decode(event)?, event));
            }
            if !new.is_empty() {
                self.model.apply_all(&mut tx, new).await?;
            }
            self.target
                .commit(tx, &self.name, Some(stored), through.max(stored))
                .await?;
            Ok(Written::Through(through.max(stored)))
        };
        Ok(catch_panic(write).await.unwrap_or_else(Written::Failed))
    }

    async fn is_skipped(&self, event: &Recorded) -> Result<bool, ModelError> {
        let skips = self.store.read(&self.skips(), 0, usize::MAX).await?;
        Ok(skips.iter().any(|skip| {
            skip.body()
                .is_ok_and(|skip: Skipped| skip.position == event.position)
        }))
    }

    fn skips(&self) -> String {
        format!("skipped-{}", self.name)
    }
}
