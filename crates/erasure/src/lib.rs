//! Erasure jobs: following redacted events into the copies that Annals has made, and reporting what is left.
//!
//! The rules are in [`annals_core::erasure`]. This crate has the work that continues after a request:
//!
//! | module | runs on | task |
//! |---|---|---|
//! | `leader`, `job`, `actors` | the leader | redacts derived events, and has projections correct their states |
//! | `search`, `derived` | the leader; for a preview, any node | finds the events that were derived from erased ones |
//! | `scrub` | every node | removes the replaced bytes from the node's files, and reports that |
//! | `resent` | every node | requests another scrub when a client sends erased content again |
//! | `report`, `kept`, `former_nodes`, `archive`, `connectors`, `preview` | any node | answers what is left, and what an erasure would do |
//! | `rows`, `confirmations` | any node | closes the manual rows that a person has confirmed |
//! | `disclosure`, `shares` | any node | limits what an ordinary account sees, and what it may use |
//! | `completion` | any node, and the leader | records when a report has become done |
//!
//! # Invariants
//! - All progress is in the log (`journal`). A job can start again at any point, on any node.
//! - A copy is reported as done only after the step that removes it was applied. Whatever cannot be
//!   reached is pending or manual, until a person confirms it.
//! - Nothing that this crate writes or logs contains the content of an event, or the name of a derived stream,
//!   which a script may have computed from that content.
#![forbid(unsafe_code)]

mod actors;
mod archive;
mod completion;
mod confirmations;
mod connectors;
mod derived;
mod disclosure;
mod former_nodes;
mod job;
mod journal;
mod kept;
mod leader;
mod preview;
mod report;
mod resent;
mod rows;
mod running_backups;
mod scrub;
mod search;
mod shares;
mod timers;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annals_log::{Failure, Log};
use annals_projections::Projections;
use uuid::Uuid;

pub use self::archive::open_archive;
pub use self::kept::{Kept, KeptEntry, KeptKind};
pub use self::preview::Preview;
pub use self::report::{Report, ReportPage};
pub use self::running_backups::{BackupRead, ContentRead};
pub use self::scrub::{ScrubProgress, check_held_states};
pub use self::shares::Turn;

/// The erasures of a cluster, as one node runs and reports them.
pub struct Erasures {
    log: Arc<Log>,
    projections: Arc<Projections>,
    /// What this node has read of `$scrubs`.
    scrubs: parking_lot::Mutex<scrub::Scrubs>,
    /// What this node has read of `$erasure-confirmations`.
    confirmations: parking_lot::Mutex<Arc<confirmations::Confirmations>>,
    backup_reads: running_backups::SharedReads,
    shares: shares::Shares,
    /// The jobs that are running or waiting on this node.
    unfinished_jobs: AtomicUsize,
}

impl Erasures {
    /// Creates the handle. The caller must run [`Erasures::run`].
    pub fn new(log: Arc<Log>, projections: Arc<Projections>) -> Erasures {
        Erasures {
            log,
            projections,
            scrubs: parking_lot::Mutex::default(),
            confirmations: parking_lot::Mutex::default(),
            backup_reads: parking_lot::Mutex::default(),
            shares: shares::Shares::new(),
            unfinished_jobs: AtomicUsize::new(0),
        }
    }

    /// Runs the jobs whenever this node leads, and scrubs its files on request. Returns when the process
    /// stops.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            leader::run(&self),
            scrub::run(&self),
            resent::run(&self),
            completion::run(&self)
        );
    }

    /// Returns the number of jobs that are running or waiting on this node. It is 0 on a follower.
    pub fn unfinished_jobs(&self) -> usize {
        self.unfinished_jobs.load(Ordering::Relaxed)
    }

    /// Returns true if there is an erasure with this id whose job has not finished. Blocking.
    ///
    /// # Errors
    /// The failure of a read.
    pub fn is_unfinished(&self, id: Uuid) -> Result<bool, Failure> {
        let recorded = journal::erasure(self.log.store(), id)?;
        Ok(recorded.is_some_and(|recorded| !recorded.progress.is_finished))
    }

    /// Returns the number of members that have not reported the latest scrub, as far as this node knows.
    pub fn unscrubbed_members(&self) -> usize {
        self.scrubs.lock().unscrubbed_members(&self.log.status())
    }
}
