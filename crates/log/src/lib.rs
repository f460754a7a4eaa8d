//! The handle of the replicated log: everything that the parts of a node need to read and write it.
//!
//! A [`Log`] holds the Raft node, its event store and the admission gate. Access control, consumer groups and
//! projections are crates on top of it. The types that the gate needs are here too: the [`Caller`] of a request,
//! the [`audit`] trail, and the [`Failure`] that all of these crates return. Accounts and tracing are supplied
//! from above, through [`Principals`] and [`ProposalTracer`].
//!
//! # Invariants
//! - Every command passes the admission gate ([`Log::propose`]). A [`Log`] does not expose its node, so code
//!   that has only a `Log` cannot bypass the gate.
//! - Permissions are checked against what this node has applied at the time of the check. Writes are checked
//!   again when they are applied.
//! - After [`Failure::TimedOut`] a command may have been applied. After any other failure it was not.
//! - This crate knows no client protocol.
#![forbid(unsafe_code)]

mod admission;
pub mod audit;
mod authorization;
mod blocking;
mod caller;
mod compaction;
mod deadline;
mod failure;
mod handle;
mod pacing;
mod read_loops;
pub mod resumable;
mod scrub;
pub mod stream_state;
mod tracer;

pub use admission::{
    Author, Component, Eraser, SchemaViolations, actor_of, check_erasure_request, is_closed_to_all,
};
pub use authorization::Principals;
pub use blocking::{blocking, blocking_in_turn, impatiently, is_impatient, wait_for_network};
pub use caller::{Caller, ExternalIdentity, Identity, IdentityKind, KeyDigest, SessionId};
pub use deadline::{Deadline, LEADERLESS_MAX};
pub use failure::{Failure, broken};
pub use handle::{Log, Settings};
pub use pacing::{PagePermit, ReadPacer};
pub use tracer::{ProposalSpan, ProposalTracer};
