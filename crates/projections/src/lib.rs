//! Projections: scripts that fold events into views, and emit events.
//!
//! The log records what a projection has done ([`annals_core::projection`]). This crate does the work.
//! The leader assigns each projection to a node (`placement`). On that node, one task (`runner`) reads
//! its events (`feed`), folds them (`folder`) and proposes the result (`step`). Every node stores the
//! views and serves reads of them ([`waiting`], [`select`]). To learn the crate, start with `runner`.
//!
//! # Invariants
//! - A runner keeps no state that outlives it. A step has an effect only if the projection is exactly where the
//!   step starts, so a second runner or a repeated step is harmless.
//! - Scripts run only in engine processes, whose number is bounded.
//! - A projection reads and writes with the current permissions of its owner.
//! - This crate knows no client protocol. The server runs [`Projections::run`], and checks the caller of each
//!   request with [`permissions`].
#![forbid(unsafe_code)]

mod assigned;
mod blame;
pub mod changes;
mod definition;
pub mod delegation;
mod disclosure;
mod emitted;
mod engines;
pub mod erasure;
mod failures;
mod feed;
#[cfg(test)]
mod fixtures;
mod folder;
mod handle;
pub mod holds;
mod host;
mod inline;
mod lineage;
mod log_cache;
mod owner;
pub mod permissions;
mod placement;
pub mod progress;
pub mod query;
pub mod recreated;
mod results;
mod runner;
pub mod select;
mod settings;
mod source;
mod states;
mod stats;
mod step;
mod supervisor;
mod uncaused;
pub mod unreadable;
mod used_names;
pub mod waiting;

pub use definition::Definition;
pub use engines::PROCESSES_MAX;
pub use failures::last_rejection;
pub use handle::Projections;
pub use handle::work_of;
pub use placement::node_of;
pub use settings::{Placement, ProjectionsOnError, SandboxPolicy, Settings};
pub use stats::{Stats, Tally};
pub use step::check_emitted;
pub use supervisor::EngineUsage;
