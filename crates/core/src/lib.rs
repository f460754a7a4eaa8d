//! The types of an event log and the rules that decide its appends.
//!
//! Everything here is a pure function of its arguments: no I/O, no async, no clock, no randomness.
//! This is why replicas agree: each node runs [`decide::decide`] over the same commands in the same
//! order and produces the same events.
//!
//! The crate has these layers, from the lowest. A layer does not import the ones after it.
//!
//! | layer | contents |
//! |---|---|
//! | `values` | [`position`], [`revision`], [`stream_name`], [`event`] and their [`limits`] |
//! | [`access`] | principals and their permissions |
//! | `streams` | the [`head`] and [`metadata`] of a stream, [`conventions`], and [`query`] and [`filter`] |
//! | `cluster` | the [`registers`]: [`cluster_version`], [`lease`] and [`scavenge`] |
//! | [`group`], [`projection`], [`share`], [`erasure`] | the types of these features |
//! | `commands` | a [`proposal`], its [`command`] and its [`outcome`] |
//! | [`decide`], [`clock`] | the rules that turn a command into events; start reading here |
#![forbid(unsafe_code)]

pub mod access;
pub mod clock;
mod cluster;
mod commands;
pub mod decide;
pub mod erasure;
pub mod group;
pub mod projection;
pub mod share;
mod streams;
mod values;

// The folders are private: other crates import these modules from the root.
pub use cluster::{archive, backup, cluster_version, former_nodes, lease, registers, scavenge};
pub use commands::{command, housekeeping, import, origin, outcome, proposal, reserve};
pub use streams::{conventions, filter, head, metadata, query};
pub use values::{
    event, expected, limits, moment, position, revision, snapshot, stream_name, tag, timer,
};

pub use access::{Acl, Denied, Permission, Principal, Proof};
pub use annals_system_streams as system_streams;
pub use annals_time::{Timestamp, rfc3339};
pub use cluster::lease::Lease;
pub use cluster::registers::Registers;
pub use cluster::scavenge::{Reclaim, Scavenge};
pub use commands::command::{Append, Command, Role, Target};
pub use commands::housekeeping::Housekeeping;
pub use commands::import::{Import, Imported};
pub use commands::outcome::{Actual, Appended, Outcome, Rejection, UnexpectedOutcome, Violation};
pub use commands::proposal::{AuditEntries, Batch, Proposal};
pub use projection::Projection;
pub use streams::head::{Head, State};
pub use streams::metadata::Metadata;
pub use values::event::{Content, Event, EventId, EventType, Properties};
pub use values::expected::Expected;
pub use values::moment::{Cut, Period, PointInTime};
pub use values::position::Position;
pub use values::revision::Revision;
pub use values::stream_name::StreamName;
pub use values::wire::DecodeError;
