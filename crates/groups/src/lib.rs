//! Consumer groups, which the protocol calls persistent subscriptions.
//!
//! The leader runs one task for each group (`runner`), and other nodes forward requests to it.
//! State that must outlive a leader is stored as events (`journal`): the definitions, and each
//! group's checkpoints and parked (dead-lettered) messages.
//!
//! A *place* is a revision if the group's source is a stream or an index, and a position if it is
//! `$all`.
//!
//! # Invariants
//! - Delivery is at least once. A new leader resumes at the last checkpoint, and delivers the
//!   events after it again unless the checkpoint lists them as done.
//! - A new leader starts serving only after a read barrier, so it has applied everything that
//!   earlier leaders wrote. It stops when it loses leadership.
//! - A runner on a deposed leader cannot write: its appends are not forwarded, and each checkpoint
//!   expects the revision of the previous one.
//! - A consumer receives only events that it has permission to read (`permission`).
//! - A loaded event is not sent after it was deleted, truncated or scavenged (`visibility`).
//! - A redacted event is not delivered or parked again (`redactions`).
//!
//! This crate knows no protocol. The server runs [`Groups::run`], and reaches each group through
//! [`Groups::leading`] and its [`Handle`].
#![forbid(unsafe_code)]

mod backlog;
mod buffers;
mod consumers;
mod definition;
mod definition_log;
mod feed;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod handle;
mod journal;
mod leader;
mod measured;
mod permission;
mod redactions;
mod registry;
mod replay;
mod requests;
mod runner;
mod settings;
mod source;
mod stats;
mod unread;
mod visibility;

pub use definition::{Definition, Selection};
pub use handle::{ConsumerInfo, Deliveries, Delivery, Handle, Info, Who};
pub use journal::written;
pub use permission::{
    consumer_verdict, leads_to, manager_verdict, may_consume, permit_consumer, permit_manager,
};
pub use registry::{Groups, Leading};
pub use source::{end, last_at, selected};
pub use stats::GroupStats;
pub use visibility::RemovalMark;
