//! Applying entries of the replicated log to a state.

pub(crate) mod apply;
pub(crate) mod conventions;
pub(crate) mod effects;
pub(crate) mod resent;
pub(crate) mod view_writes;
