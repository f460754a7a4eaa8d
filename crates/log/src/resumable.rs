//! Resumable work: work that a node starts because of what the log contains, without a request.
//!
//! If such work ends the process, the next leader resumes it and ends too, and so does every node after
//! a restart. To prevent that, all of it runs inside [`Log::attempt`], which halts work that keeps
//! crashing or failing. `docs/decisions/0029-suspending-resumable-work.md` has the reasons for the design.
//!
//! - `attempts` decides on each node which work is to blame. It uses a file, and not the log.
//! - `halts` records the result in the stream `$halts`, which every node obeys. Operators change it too.
//!
//! To add a kind of work, add a [`WorkKind`] with its row, and pass the work to [`Log::attempt`].
//!
//! # Invariants
//! - Halted work is neither finished nor changed. When it is released, it resumes as it would on a new leader.
//! - Nothing is written to the log until work is halted or paused.
//!
//! # Limitations
//! A crash is attributed only to code that the attempt's future runs, in a poll or through
//! [`crate::blocking()`]. Wrap a task that it spawns in [`inherit`].

mod attempts;
#[cfg(debug_assertions)]
mod crash_point;
mod halts;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use uuid::Uuid;

use self::attempts::Attempts;
pub use self::attempts::inherit;
pub(crate) use self::attempts::{Step, current_step};
pub(crate) use self::halts::Change;
pub use self::halts::Halts;
use crate::failure::Failure;
use crate::handle::Log;

/// The time within which work that resumes at a checkpoint reaches the place of its last crash.
const CHECKPOINT_PROBATION: Duration = Duration::from_secs(5 * 60);

/// The delay after a suspension or a pause could not be recorded.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A kind of resumable work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WorkKind {
    /// The job of an erasure, named by the erasure's id.
    Erasure,
    /// A scavenge, named by its id.
    Scavenge,
    /// The runner of a projection, named by the projection.
    Projection,
    /// The runner of a consumer group, named `SOURCE::GROUP`, with `%` and `:` in `GROUP` percent-encoded.
    Group,
    /// The firing of all timers, named `all`.
    Timers,
}

/// What a kind of work declares.
struct Row {
    /// Its name in commands, metrics and `$halts`.
    name: &'static str,
    /// How long an attempt is watched after a crash. `None` means to its end, for work that starts over.
    probation: Option<Duration>,
    /// True if operators may cancel it. Administrators always may.
    may_operators_cancel: bool,
}

impl WorkKind {
    /// All kinds.
    pub const ALL: [WorkKind; 5] = [
        WorkKind::Erasure,
        WorkKind::Scavenge,
        WorkKind::Projection,
        WorkKind::Group,
        WorkKind::Timers,
    ];

    fn row(self) -> Row {
        let (name, probation, may_operators_cancel) = match self {
            WorkKind::Erasure => ("erasure", None, false),
            WorkKind::Scavenge => ("scavenge", Some(CHECKPOINT_PROBATION), true),
            WorkKind::Projection => ("projection", Some(CHECKPOINT_PROBATION), true),
            WorkKind::Group => ("group", Some(CHECKPOINT_PROBATION), true),
            WorkKind::Timers => ("timers", Some(CHECKPOINT_PROBATION), true),
        };
        Row {
            name,
            probation,
            may_operators_cancel,
        }
    }

    /// Returns its name in commands and metrics.
    pub fn as_str(self) -> &'static str {
        self.row().name
    }

    /// Returns the kind with this name.
    pub fn named(name: &str) -> Option<WorkKind> {
        WorkKind::ALL.into_iter().find(|kind| kind.as_str() == name)
    }

    /// Returns true if operators may cancel work of this kind. Administrators always may.
    pub fn may_operators_cancel(self) -> bool {
        self.row().may_operators_cancel
    }
}

/// One piece of resumable work. It has the same name on every node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Work {
    /// Its kind.
    pub kind: WorkKind,
    /// Its name, in the form that [`WorkKind`] describes.
    pub name: String,
    /// Distinguishes it from deleted work of the same name, whose halt and crashes it must not inherit.
    pub incarnation: Uuid,
}

impl Work {
    /// Names a piece of work whose name is never used again.
    pub fn new(kind: WorkKind, name: impl fmt::Display) -> Work {
        Work {
            kind,
            name: name.to_string(),
            incarnation: Uuid::nil(),
        }
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.as_str(), self.name)
    }
}

/// The reason why work does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// It is suspended, because a node ended repeatedly while it was executing.
    Crashed,
    /// It is suspended, because it failed repeatedly.
    Failed,
    /// An operator has cancelled it.
    Cancelled,
    /// A member of the cluster has the option `pause_work`, so no node runs resumable work.
    Paused,
}

impl Halt {
    /// Returns its name in responses and in `$halts`.
    pub fn as_str(self) -> &'static str {
        match self {
            Halt::Crashed => "crashed",
            Halt::Failed => "failed",
            Halt::Cancelled => "cancelled",
            Halt::Paused => "paused",
        }
    }

    /// Returns its word in the status of a projection or a group, which clients parse.
    pub fn as_status(self) -> &'static str {
        match self {
            Halt::Crashed | Halt::Failed | Halt::Cancelled => "Suspended",
            Halt::Paused => "Paused",
        }
    }

    /// Returns true if the server has halted the work, and no operator has responded yet.
    pub fn is_suspension(self) -> bool {
        match self {
            Halt::Crashed | Halt::Failed => true,
            Halt::Cancelled | Halt::Paused => false,
        }
    }
}

/// A clause about the work, with the remedy.
impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self {
            Halt::Crashed => "it is suspended, because it crashed a node repeatedly",
            Halt::Failed => "it is suspended, because it failed repeatedly",
            Halt::Cancelled => "it was cancelled",
            Halt::Paused => return f.write_str("it is paused by a node's option pause_work"),
        };
        write!(f, "{state}; `annals work retry` resumes it")
    }
}

/// A node's state of all resumable work.
pub struct Resumable {
    attempts: Arc<Attempts>,
    /// What this node has read of `$halts`.
    halts: watch::Sender<Halts>,
}

impl Resumable {
    /// Reads how the previous process on a data directory ended, and records that this one runs. The
    /// caller must hold the directory's lock. Blocking.
    pub fn open(data: &Path, is_paused: bool) -> Resumable {
        if is_paused {
            tracing::warn!(
                "pause_work is set: the cluster runs no erasures, scavenges, projections, consumer groups or timers"
            );
        }
        Resumable {
            attempts: Attempts::open(data),
            halts: watch::Sender::new(Halts::new(is_paused)),
        }
    }
}

impl Log {
    /// Runs one attempt at a piece of work. `future` must be safe to drop at any time, and the caller must
    /// keep polling the attempt, because other work may wait for its turn.
    ///
    /// # Errors
    /// The work is halted, so `future` was not started or was dropped. Await [`Log::halt_changed`] before
    /// the next attempt.
    pub async fn attempt<F: Future>(&self, work: &Work, future: F) -> Result<F::Output, Halt> {
        self.admit_work(work).await?;

        let future = Box::pin(async {
            #[cfg(debug_assertions)]
            crash_point::pass(work).await;
            future.await
        });
        tokio::select! {
            biased;
            Some(halt) = self.halt_changed(work, None) => Err(halt),
            output = self.resumable.attempts.run(work, future) => Ok(output),
        }
    }

    /// Checks that work may start, and suspends it if this node has seen it crash or fail too often.
    async fn admit_work(&self, work: &Work) -> Result<(), Halt> {
        self.read_halts().await;
        if let Some(halt) = self.halt_of(work) {
            return Err(halt);
        }
        let Some(halt) = self.resumable.attempts.verdict(work) else {
            return Ok(());
        };

        // Until the log has the suspension, every attempt on this node ends here.
        match self.suspend(work, halt).await {
            Ok(()) => {
                self.resumable.attempts.forget_failures(work);
                tracing::error!(%work, reason = halt.as_str(), "work was suspended; see `annals work ls`");
            }
            Err(failure) => {
                tracing::warn!(%work, %failure, "cannot record the suspension of work; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        Err(halt)
    }

    /// Notes that work has committed a result, so that its next attempt would start at a later place. This
    /// clears it of all earlier crashes and failures, so a result that an attempt can repeat does not count.
    pub fn note_progress(&self, work: &Work) {
        self.resumable.attempts.note_progress(work);
    }

    /// Notes that an attempt has failed. Failures that say nothing about the work, such as a lost quorum,
    /// are ignored.
    pub fn note_failure(&self, work: &Work, failure: &Failure) {
        self.resumable.attempts.note_failure(work, failure);
    }

    /// Returns the reason why this node would not run a piece of work, if there is one.
    pub fn halt_of(&self, work: &Work) -> Option<Halt> {
        self.resumable.halts.borrow().of(work)
    }

    /// Waits until [`Log::halt_of`] differs from `known`, and returns it. Cancel safe.
    pub async fn halt_changed(&self, work: &Work, known: Option<Halt>) -> Option<Halt> {
        let mut halts = self.watch_halts();
        loop {
            let current = self.halt_of(work);
            if current != known {
                return current;
            }
            halts.changed().await.expect("the log has the sender");
        }
    }

    /// Subscribes to the work that is suspended or cancelled.
    pub fn watch_halts(&self) -> watch::Receiver<Halts> {
        self.resumable.halts.subscribe()
    }

    /// Records that this process is stopping in an orderly way, so that the next one suspects nothing.
    pub fn note_orderly_stop(&self) {
        self.resumable.attempts.close();
    }
}
