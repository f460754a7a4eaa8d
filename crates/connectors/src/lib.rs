//! The rules of connectors. Workers run them in another process, and report their progress in streams.
//!
//! | module | task |
//! |---|---|
//! | `definitions` | creates, changes and deletes connectors |
//! | `status` | combines a definition with the last report |
//! | `dead_letters` | replays, skips and drops parked events |
//! | [`erasure`] | derives the rows of connectors in the report of an erasure |
//!
//! # Invariants
//! - All state is in the streams of [`annals_core::system_streams::connectors`]. This crate has no task.
//! - [`Connectors`] reads and writes them with its caller's permissions, so their ACLs apply, and the admission gate
//!   audits each change.
//! - Each write expects the revision that was read, so any node can serve a request.
//! - Workers write reports and parked events, so those may contain anything.
//!
//! This crate knows no protocol. Only the leader serves the consumer groups that elect the owners of connectors, so
//! the server creates, deletes and inspects those.
#![forbid(unsafe_code)]

mod dead_letters;
mod definitions;
mod documents;
pub mod erasure;
mod status;
mod streams;

use std::time::Instant;

use annals_log::{Caller, Failure, Log};

pub use self::streams::Entries;

/// The connectors of a cluster, for the duration of one request.
pub struct Connectors<'a> {
    log: &'a Log,
    caller: &'a Caller,
}

impl<'a> Connectors<'a> {
    /// Waits until this node has applied every write that was acknowledged before the call.
    ///
    /// # Errors
    /// No leader was confirmed in time.
    pub async fn open(log: &'a Log, caller: &'a Caller) -> Result<Connectors<'a>, Failure> {
        log.read_barrier(Instant::now() + log.request_timeout())
            .await?;
        Ok(Connectors { log, caller })
    }
}

fn invalid(why: impl Into<String>) -> Failure {
    Failure::invalid("connector", why)
}
