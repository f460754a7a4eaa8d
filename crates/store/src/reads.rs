//! Lookups in one state. They write nothing to the log.

pub(crate) mod boundaries;
pub mod index;
mod lookup;
pub(crate) mod moments;
pub mod read;
pub mod reclaim;
pub mod select;
pub(crate) mod skips;
pub(crate) mod stream_snapshot;
pub(crate) mod streams;
pub(crate) mod tags;
pub mod views;
