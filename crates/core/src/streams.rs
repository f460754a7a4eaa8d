//! The state of a stream, the naming conventions, and the ways to select events.

pub mod conventions;
pub mod filter;
pub mod head;
pub mod metadata;
pub mod query;
