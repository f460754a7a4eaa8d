//! The Raft log and vote: how entries become durable.
//!
//! - [`store`] implements the consensus library's log storage. Its flusher is the only writer.
//! - [`state`] is the in-memory view that readers and the flusher share, and [`cache`] holds the
//!   latest entries.
//! - [`placeholder`] keeps a backlog of committed entries out of memory.
//! - [`segments`] is the file format: segments, frames and records, and recovery after a crash.
//! - [`witness`] records what the node has acknowledged, so that a shortened log is detected.
//! - [`disk_space`] rejects commands before the disk is full.
//!
//! [`crate::node::retention`] decides when entries are purged.

pub(crate) mod cache;
pub(crate) mod disk_space;
pub(crate) mod placeholder;
pub(crate) mod segments;
pub(crate) mod state;
pub(crate) mod store;
pub(crate) mod witness;
