//! The history of a log across restores, exports, imports and point-in-time reads, with the real
//! binary.

mod boundaries;
mod conventions;
mod import_gaps;
mod import_times;
mod incomplete;
mod node;
mod reports;
mod resumed_scan;
mod select;
mod states;
