//! Events in requests and responses, and the memory that they hold.

pub mod answers;
pub mod convert;
pub mod frames;
#[cfg(feature = "micro")]
pub mod micro;
pub mod page_budget;
pub mod read_memory;
pub mod span;
