//! The buffers and caches of a state.

pub(crate) mod added_tags;
pub(crate) mod delta;
pub(crate) mod idempotency_window;
pub(crate) mod known_runs;
pub(crate) mod list_watch;
pub(crate) mod policies;
pub(crate) mod recent;
pub(crate) mod recent_tags;
pub(crate) mod saved_ids;
pub(crate) mod sealed;
