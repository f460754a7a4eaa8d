//! Runs selects: waits for the projection, and paces the steps of the store's [`Selection`].
//!
//! A snapshot borrows the database, so one blocking thread holds it from the first step to the last. That
//! thread only waits for the next step. Everything else is async and can be cancelled, which ends it.
//!
//! # Invariants
//! - A thread starts only with a turn, which it holds until its first step has ended.
//! - The first step is foreground work. A select that needs another one is *long*: it takes one of a
//!   limited number of turns, and each further step waits for the background budget.
//! - The caller's permission is checked by the server, around [`Select::begin`].

use std::sync::Arc;

use annals_background::{Kind, Permit, StepSize, Task};
use annals_core::projection::Projection;
use annals_core::projection::select::Request;
use annals_log::Failure;
use annals_quota::Guard;
use annals_store::{
    PageLimit, SelectError, SelectPage, SelectSummary, Selection, Store, ViewError,
};
use tokio::sync::{mpsc, oneshot};

use crate::engines::{key_of, try_turn};
use crate::handle::Projections;
use crate::waiting::{self, AtLeast};

/// The states that one step examines on an idle node.
const STEP: StepSize = StepSize {
    entries: 4_000,
    bytes: 2 * 1024 * 1024,
};

/// A request to the thread of a select, to take one step.
struct StepRequest {
    permit: Permit,
    page: oneshot::Sender<Result<SelectPage, SelectError>>,
}

/// A running select. Dropping it releases its snapshot.
pub struct Select {
    projections: Arc<Projections>,
    /// The login name of the caller, or `None` without authentication.
    account: Option<String>,
    summary: SelectSummary,
    stalled: Option<String>,
    steps: mpsc::Sender<StepRequest>,
    is_first_step: bool,
    /// The turn of a long select.
    turn: Option<Guard>,
}

impl Select {
    /// Waits until a projection has reached a position, and then takes the snapshot for a select.
    ///
    /// # Errors
    /// The request is not valid, or as [`waiting::all`]. With `allow_stalled`, a projection that will
    /// not reach the position is read as it is.
    pub async fn begin(
        projections: &Arc<Projections>,
        account: Option<String>,
        name: &str,
        request: Request,
        wanted: AtLeast,
        allow_stalled: bool,
    ) -> Result<Select, Failure> {
        let request = Arc::new(request);
        let key = key_of(account.as_deref());
        loop {
            let reached = waiting::settle(projections, name, wanted, allow_stalled).await?;
            let turn = projections.starting_selects.take(&key, 1).await;
            let store = projections.log.store().clone();
            let (steps, requested_steps) = mpsc::channel(1);
            let projection = reached.projection;
            match spawn(store, projection, request.clone(), requested_steps, turn).await {
                None => return Err(Failure::ShuttingDown),
                Some(Ok(mut summary)) => {
                    summary.as_of = summary.as_of.max(reached.through);
                    return Ok(Select {
                        projections: projections.clone(),
                        account,
                        summary,
                        stalled: reached.stalled,
                        steps,
                        is_first_step: true,
                        turn: None,
                    });
                }
                // A rebuild or a reset has replaced the generation.
                Some(Err(SelectError::View(ViewError::Gone { .. }))) => {
                    waiting::pause(wanted, reached.through).await?;
                }
                Some(Err(error)) => return Err(error.into()),
            }
        }
    }

    /// Returns what is read, and how.
    pub fn summary(&self) -> &SelectSummary {
        &self.summary
    }

    /// Returns the reason why the projection or one of its partitions is before the requested position.
    pub fn stalled(&self) -> Option<&str> {
        self.stalled.as_deref()
    }

    /// Takes a turn as a long select, unless it has one. The owner of a select that is not complete
    /// must call this before it waits for its client.
    ///
    /// # Errors
    /// [`Failure::QuotaExceeded`]: the account or the node runs too many long selects.
    pub fn become_long(&mut self) -> Result<(), Failure> {
        if self.turn.is_none() {
            let turns = &self.projections.long_selects;
            self.turn = Some(try_turn(turns, self.account.as_deref(), "long selects")?);
        }
        Ok(())
    }

    /// Takes the next step. It must not be called after the last page, or after an error.
    ///
    /// # Errors
    /// The store cannot be read, or a limit is exceeded.
    pub async fn step(&mut self) -> Result<SelectPage, Failure> {
        let permit = if std::mem::take(&mut self.is_first_step) {
            Permit::foreground()
        } else {
            self.become_long()?;
            let account = self.account.as_deref().unwrap_or_default();
            let task = Task::new(self.projections.log.background(), Kind::Scan, account);
            task.admit().await
        };
        let (page, answered) = oneshot::channel();
        let sent = self.steps.send(StepRequest { permit, page }).await;
        sent.map_err(|_| Failure::ShuttingDown)?;
        Ok(answered.await.map_err(|_| Failure::ShuttingDown)??)
    }
}

/// Starts the thread of a select, and returns the result of its planning. Returns `None` if the runtime
/// is shutting down.
async fn spawn(
    store: Store,
    projection: Arc<Projection>,
    request: Arc<Request>,
    steps: mpsc::Receiver<StepRequest>,
    turn: Guard,
) -> Option<Result<SelectSummary, SelectError>> {
    let (planned, mut summary) = mpsc::channel(1);
    // Not `blocking`: its few permits are for work that waits for nothing but the disk.
    tokio::task::spawn_blocking(move || {
        let generation = projection.live.number;
        let ran = store.select(projection.id, generation, &request, |selection| {
            // If nobody listens any more, there will be no step either.
            let _ = planned.try_send(Ok(selection.summary().clone()));
            serve_steps(selection, steps, turn);
        });
        if let Err(error) = ran {
            let _ = planned.try_send(Err(error));
        }
    });
    summary.recv().await
}

/// Takes each requested step, until the select is complete or was dropped. Blocking.
fn serve_steps(mut selection: Selection<'_>, mut steps: mpsc::Receiver<StepRequest>, turn: Guard) {
    let mut starting_turn = Some(turn);
    while let Some(StepRequest { permit, page }) = steps.blocking_recv() {
        let size = permit.size(STEP);
        let limit = PageLimit {
            records: size.entries,
            bytes: size.bytes,
        };
        let stepped = permit.run(|| selection.step(limit));
        drop(starting_turn.take());
        let continues = stepped.as_ref().is_ok_and(|stepped| !stepped.is_last);
        if page.send(stepped).is_err() || !continues {
            return;
        }
    }
}
