//! Admission control for background work.
//!
//! *Foreground* work is what a client is waiting for now: appends, short reads and live
//! subscriptions. It never waits here. *Background* work goes through history: catch-up reads,
//! projection rebuilds, scans, backups, scavenges and the catch-up of another node. All of it shares
//! one [`Budget`] per node.
//!
//! A background [`Task`] works in steps, and gets a [`Permit`] for each. The budget is the time that
//! steps may take per second, whether they compute or wait for the disk. It is called the *share*:
//! a share of 0.1 keeps one thread busy for a tenth of the time. A controller raises the share while
//! foreground latency stays close to its baseline, and lowers it otherwise.
//!
//! ```
//! # use std::sync::Arc;
//! # use annals_background::{Budget, Kind, Settings, StepSize, Task};
//! # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
//! let budget = Arc::new(Budget::new(Settings::default()));
//! let task = Task::new(&budget, Kind::Scan, "ann");
//!
//! let permit = task.admit().await;
//! let size = permit.size(StepSize { entries: 4_000, bytes: 1 << 20 });
//! let scanned = permit.run(|| size.entries);
//! assert_eq!(scanned, 4_000, "an idle node does not limit the step");
//! # });
//! ```
//!
//! # Invariants
//! - While the node has no foreground work, no step waits.
//! - The share never falls below [`Settings::share_min`].
//! - Tasks of one kind and one owner form a queue, and the queues take turns. The first task of a
//!   queue waits at most [`WAIT_MAX`], so no kind of work and no account is starved.
//! - A task that reports its [`Progress`] advances at least as fast as its source grows.
//!
//! The design follows the elastic CPU limiter of CockroachDB. Decision record 0019 lists the differences.
#![forbid(unsafe_code)]

mod budget;
mod ceiling;
mod controller;
mod latency;
mod task;
mod throughput;

pub use budget::{Budget, ClusterWideGuard, Kind, KindUsage, Usage, WAIT_MAX};
pub use ceiling::Ceiling;
pub use controller::{Settings, Signal};
pub use task::{Permit, Progress, StepSize, Task, uncharged};
