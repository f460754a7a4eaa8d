//! A background task, and the permits for its steps.
//!
//! A task that follows a growing source must read new entries whether it is live or behind, and it
//! would never catch up if the budget allowed less than that. So it earns *credit* for each new
//! entry, and reads that many entries without the budget. Only reducing its lag is charged.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::budget::{Admission, Budget, Kind, QueueKey};

/// The bytes of a step at a share of 1, chosen so that steps are about 10 ms apart at any share.
/// Steps must be short as well as rare, because a request can wait for a whole step, and for
/// whatever the step's consumer does on the same machine.
const STEP_BYTES_PER_SHARE: f64 = 4.0 * 1024.0 * 1024.0;
/// The smallest step. Below it, the fixed cost of a step dominates.
const STEP_BYTES_MIN: usize = 32 * 1024;
/// An entry counts as this many bytes, so that a step over tiny entries is short, too.
const ENTRY_BYTES: usize = 256;

/// The least credit that is worth a step of its own.
const CREDIT_MIN: i64 = 128;
/// The most credit that a task saves, so that a consumer that was stalled for an hour does not
/// replay that hour without a limit.
const CREDIT_MAX: i64 = 250_000;

/// The limits of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepSize {
    /// The number of events or other entries. At least 1.
    pub entries: usize,
    /// Their size. Only the last entry of a step may exceed it.
    pub bytes: usize,
}

/// The place of a task in a source that may grow. Both values count entries from the same origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The entries that the task has passed.
    pub done: u64,
    /// The entries that the source has.
    pub end: u64,
}

/// Work that goes through history in steps. A clone is the same task at the same place.
#[derive(Clone)]
pub struct Task {
    budget: Arc<Budget>,
    queue: QueueKey,
    /// The progress that was last reported.
    reported: Option<Progress>,
    /// The entries that may be read without the budget. Negative after a step that passed more.
    credit: i64,
    /// True if the last step was paid with credit.
    is_on_credit: bool,
}

impl Task {
    /// Creates a task. `owner` is the account for which it runs, or any other name whose tasks
    /// should together get one turn.
    pub fn new(budget: &Arc<Budget>, kind: Kind, owner: &str) -> Task {
        Task {
            budget: budget.clone(),
            queue: (kind, Arc::from(owner)),
            reported: None,
            credit: 0,
            is_on_credit: false,
        }
    }

    /// Returns the owner with which it was created.
    pub fn owner(&self) -> &str {
        &self.queue.1
    }

    /// Waits until the budget allows a step. The future may be dropped at any time.
    pub async fn admit(&self) -> Permit {
        let admission = self.budget.admit(&self.queue).await;
        let size_max = match admission.share {
            Some(share) => {
                let bytes = ((share * STEP_BYTES_PER_SHARE) as usize).max(STEP_BYTES_MIN);
                let entries = bytes / ENTRY_BYTES;
                StepSize { entries, bytes }
            }
            None => Permit::ANY_SIZE,
        };
        let charge = Charge {
            budget: self.budget.clone(),
            kind: self.queue.0,
            admission,
        };
        Permit {
            size_max,
            charge: Some(charge),
        }
    }

    /// As [`Task::admit`], but does not wait for a step that only keeps up with the source's growth.
    pub async fn admit_at(&mut self, progress: Progress) -> Permit {
        self.report(progress);
        let backlog = signed(progress.end.saturating_sub(progress.done));

        // A live task does not touch the budget at all.
        if self.credit >= backlog || backlog == 0 {
            self.is_on_credit = true;
            return Permit::foreground();
        }
        // On an idle node, steps of the full size are cheaper than those that credit allows.
        if self.credit >= CREDIT_MIN && self.budget.is_limited() {
            self.is_on_credit = true;
            let size_max = StepSize {
                entries: self.credit as usize,
                bytes: usize::MAX,
            };
            return Permit {
                size_max,
                charge: None,
            };
        }
        self.admit().await
    }

    /// Credits the growth of the source, and debits the last step if it was paid with credit.
    fn report(&mut self, progress: Progress) {
        let before = self.reported.replace(progress).unwrap_or(progress);
        let growth = signed(progress.end.saturating_sub(before.end));
        let mut credit = self.credit.saturating_add(growth);
        if std::mem::take(&mut self.is_on_credit) {
            credit = credit.saturating_sub(signed(progress.done.saturating_sub(before.done)));
        }
        let has_caught_up = progress.done >= progress.end;
        self.credit = if has_caught_up {
            0
        } else {
            credit.min(CREDIT_MAX)
        };
    }
}

fn signed(entries: u64) -> i64 {
    i64::try_from(entries).unwrap_or(i64::MAX)
}

thread_local! {
    /// The time that this thread has spent in [`uncharged`].
    static UNCHARGED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs a wait for another machine within [`Permit::run`]. It takes nothing from this node, so it is not charged.
pub fn uncharged<T>(wait: impl FnOnce() -> T) -> T {
    let started = Instant::now();
    let result = wait();
    UNCHARGED.set(UNCHARGED.get() + started.elapsed());
    result
}

/// The permission for one step. If it is dropped unused, the step costs nothing.
#[must_use = "a step is charged only if it runs through its permit"]
pub struct Permit {
    size_max: StepSize,
    /// `None` if the step is free, or has been settled.
    charge: Option<Charge>,
}

struct Charge {
    budget: Arc<Budget>,
    kind: Kind,
    admission: Admission,
}

impl Permit {
    const ANY_SIZE: StepSize = StepSize {
        entries: usize::MAX,
        bytes: usize::MAX,
    };

    /// Returns a permit for foreground work, which is neither limited nor charged.
    pub fn foreground() -> Permit {
        Permit {
            size_max: Permit::ANY_SIZE,
            charge: None,
        }
    }

    /// True if the time of the step counts towards the budget.
    pub fn is_charged(&self) -> bool {
        self.charge.is_some()
    }

    /// Returns the size of the step, given the size that the task would use on an idle node.
    pub fn size(&self, wanted: StepSize) -> StepSize {
        StepSize {
            entries: wanted.entries.min(self.size_max.entries),
            bytes: wanted.bytes.min(self.size_max.bytes),
        }
    }

    /// Runs the step and charges the time that it takes. The step may wait for the disk, but not
    /// for a client.
    pub fn run<T>(self, step: impl FnOnce() -> T) -> T {
        if self.charge.is_none() {
            return step();
        }
        let started = Instant::now();
        let uncharged_before = UNCHARGED.get();
        let result = step();
        let uncharged = UNCHARGED.get() - uncharged_before;
        self.finish(started.elapsed().saturating_sub(uncharged));
        result
    }

    /// Charges a step that ran elsewhere and took this long.
    pub fn finish(mut self, took: Duration) {
        self.settle(took);
    }

    fn settle(&mut self, took: Duration) {
        if let Some(charge) = self.charge.take() {
            charge.budget.settle(charge.kind, charge.admission, took);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.settle(Duration::ZERO);
    }
}
