//! The cluster under test, with process faults and network faults.
//!
//! Every node is a real process in its own network namespace, and the clients share another
//! namespace. There is no route out of these namespaces, so a fault affects exactly the intended
//! nodes, and a run uses none of the machine's addresses.
//!
//! ```text
//!   an<pid>-load        an<pid>-n1       an<pid>-n2       an<pid>-n3
//!   198.18.0.2, .3      198.18.0.11      198.18.0.12      198.18.0.13
//!        │                   │                │                │
//!        └───────────────────┴── bridge in an<pid>-br ─────────┘
//! ```
//!
//! Clients connect from `.2`. The test bed connects from `.3`, which is exempt from all network
//! faults except bandwidth limits, so that the nemesis (the fault injector) can observe the effect
//! of its faults.
//!
//! Read in this order: [`namespaces`], [`network`], [`process`], [`testbed`],
//! [`cluster`], [`nemesis`].
//!
//! Out of scope: disk faults, which are in `annals-disks`, and verifying a run, which is the
//! checker's job.

#![forbid(unsafe_code)]

pub mod namespaces;
pub mod network;

pub mod clock;
pub mod cluster;
mod delay;
pub mod nemesis;
pub mod process;
pub mod testbed;
mod tls;

use std::sync::Arc;

pub use annals_checker::history::{Fault, Installed, Nanos, NodeNumber};

pub use crate::network::{Cut, Partition};
pub use crate::process::ProcessState;
pub use crate::testbed::{NodeSpec, Options, Testbed};

/// Returns the time in nanoseconds since the start of the run.
pub type Clock = Arc<dyn Fn() -> Nanos + Send + Sync>;
