//! The bytes of keys and values, and what follows from an event alone. Nothing here does I/O.

pub(crate) mod applied_state;
pub mod chain;
pub(crate) mod correlation;
pub(crate) mod eviction;
pub(crate) mod heads;
pub(crate) mod keys;
pub mod record;
pub(crate) mod reserved_keys;
pub(crate) mod tags;
pub(crate) mod timer;
