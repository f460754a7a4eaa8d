//! The content of the replicated log, and the outcomes of applying it. The rules are in [`crate::decide`].

pub mod command;
pub mod housekeeping;
pub mod import;
pub mod origin;
pub mod outcome;
pub mod proposal;
pub mod reserve;
