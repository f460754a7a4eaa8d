//! The history of a log through restores, exports, imports and reads of the past, with the real binary.

mod boundaries;
mod import_gaps;
mod import_times;
mod incomplete;
mod node;
mod states;
#[path = "../support/mod.rs"]
mod support;
