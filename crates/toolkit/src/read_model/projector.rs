//! The handle on the task that keeps a read model up to date.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::worker::{Control, Worker};
use super::{ModelError, ReadModel, Target};
use crate::status::{spawn_watched, wait_for};
use crate::{Behind, Failure, Position, Status, Store};

/// The interval at which an observer reads the checkpoint.
const OBSERVE: Duration = Duration::from_millis(50);

/// A task that keeps a read model up to date. It stops when its last clone is dropped, which is
/// safe at any time.
///
/// It never skips an event automatically. It retries errors indefinitely, with exponential backoff
/// of up to 30 seconds, and reports them in [`Projector::status`] and as `tracing` warnings.
#[derive(Clone)]
#[must_use = "the projector stops when it is dropped"]
pub struct Projector {
    name: &'static str,
    status: watch::Receiver<Status>,
    controls: mpsc::Sender<(Control, oneshot::Sender<Result<(), ModelError>>)>,
}

impl Projector {
    /// Starts projecting from the model's checkpoint. Every instance of an application may do so
    /// concurrently.
    ///
    /// # Panics
    /// Outside of a tokio runtime, or as [`Decoder::new`](crate::Decoder::new).
    pub fn spawn<T: Target, M: ReadModel<T>>(store: impl Store, target: T, model: M) -> Self {
        let (report, status) = watch::channel(Status::new(full_name(M::NAME, M::VERSION)));
        let (controls, requests) = mpsc::channel(1);
        spawn_watched(
            &report,
            Worker::new(store, target, model, report.clone()).run(requests),
        );
        Projector {
            name: M::NAME,
            status,
            controls,
        }
    }

    /// Watches a model that another program projects, in order to wait for it. It cannot be controlled.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn observe(target: impl Target, name: &'static str, version: u32) -> Self {
        let model = full_name(name, version);
        let (report, status) = watch::channel(Status::new(model.clone()));
        spawn_watched(&report.clone(), async move {
            loop {
                let checkpoint = target.checkpoint(&model).await;
                report.send_modify(|status| match checkpoint {
                    Ok(position) => {
                        status.position = position;
                        status.failure = None;
                    }
                    Err(error) => status.failure = Some(Failure::of(error)),
                });
                tokio::time::sleep(OBSERVE).await;
            }
        });
        Projector {
            name,
            status,
            controls: mpsc::channel(1).0,
        }
    }

    /// Returns the name of the model.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns its progress.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Waits until the model contains all events up to a position, inclusive, and returns its
    /// current position. With `None` it only waits until the model exists, so
    /// [`Done::position`](crate::Done) can be passed directly.
    ///
    /// # Errors
    /// The timeout expires first.
    pub async fn wait_for(
        &self,
        position: impl Into<Option<Position>>,
        timeout: Duration,
    ) -> Result<Position, Behind> {
        wait_for(
            self.status.clone(),
            position.into().unwrap_or_default(),
            timeout,
        )
        .await
    }

    /// Empties the model, and returns without waiting for it to be rebuilt from the first event.
    /// Readers see incomplete data in the meantime. Other instances notice the rebuild within a
    /// second. To avoid downtime, build a new version instead.
    ///
    /// # Errors
    /// The target fails, or the store is unavailable for 30 seconds.
    pub async fn rebuild(&self) -> Result<(), ModelError> {
        self.control(Control::Rebuild).await
    }

    /// Skips the event at which the model is failing. The decision is written to the stream
    /// `skipped-<name>.v<version>`, and applies to every instance and rebuild in which the event
    /// fails.
    ///
    /// # Errors
    /// The model does not fail at this position, or the store fails.
    pub async fn skip(&self, position: Position) -> Result<(), ModelError> {
        self.control(Control::Skip(position)).await
    }

    /// Pauses this projector until it is resumed. Other instances continue.
    ///
    /// # Errors
    /// This projector only observes the model.
    pub async fn pause(&self) -> Result<(), ModelError> {
        self.control(Control::Pause).await
    }

    /// Resumes after a pause. After a failure, retries immediately.
    ///
    /// # Errors
    /// This projector only observes the model.
    pub async fn resume(&self) -> Result<(), ModelError> {
        self.control(Control::Resume).await
    }

    async fn control(&self, control: Control) -> Result<(), ModelError> {
        let (reply, result) = oneshot::channel();
        self.controls
            .send((control, reply))
            .await
            .map_err(|_| "this program does not project the model")?;
        result.await?
    }
}

fn full_name(name: &str, version: u32) -> String {
    format!("{name}.v{version}")
}
