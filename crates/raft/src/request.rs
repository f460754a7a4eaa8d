//! The path of an append or a linearizable read, from any node to the leader.
//!
//! - [`crate::node::routing`] finds the leader and retries until the request's [`deadline`].
//! - [`pipeline`] preserves the order of commands that one caller sends concurrently.
//! - [`forward`] sends commands from a follower to the leader.
//! - [`proposer`] batches commands into log entries, which [`wall_clock`] timestamps.
//! - [`read_index`] finds the log index that a linearizable read must wait for.
//!
//! See `docs/architecture.md#the-write-path`.

pub(crate) mod deadline;
pub(crate) mod forward;
pub(crate) mod pipeline;
pub(crate) mod proposer;
pub(crate) mod read_index;
pub(crate) mod wall_clock;
