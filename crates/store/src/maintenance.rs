//! Work on a running store that finds expired events, or removes old data from its files.

pub(crate) mod expiry;
pub(crate) mod scrub;
