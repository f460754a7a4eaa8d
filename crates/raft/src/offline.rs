//! Tools that work on a data directory while no node runs on it.
//!
//! - [`verify`] checks the directory's integrity.
//! - [`search`] finds the files that contain a string, to check an erasure.
//! - [`recover`] turns one surviving node into a cluster after the quorum is permanently lost.
//! - [`restore`] builds a new directory from the records of a backup.

pub mod recover;
pub mod restore;
pub mod search;
pub mod verify;
